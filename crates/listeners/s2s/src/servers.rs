//! The service that receives all stanzas for remote domains.
//!
//! Stanzas are queued in order until there is a stream, and bounce if none can be established.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{
    DomainService, FederationBlockUpdate, RejectedStanza, ResponsibleClusterNode, ServiceStanza,
    UnreachableReason,
};
use rookery_lifecycle::{DrainSignal, DrainTrigger, ReloadableSettings};
use rookery_stanza::{BareJid, Jid, Stanza};
use tokio::time::{Instant, sleep};

use crate::config::FederationConfig;
use crate::context::S2sContext;
use crate::link::RemoteServerQueue;
use crate::metrics::S2sMetrics;
use crate::pair::{DomainPair, OutboundQueueKey};
use crate::queues::OutboundQueues;
use crate::suspension;
use crate::webhook_checks::CHECK_TIMEOUT;

/// How often shutdown checks whether the queues have drained.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The federation service. Cheap to clone.
#[derive(Clone)]
pub struct FederationService {
    shared: Arc<FederationSharedState>,
}

pub(crate) struct FederationSharedState {
    pub(crate) context: OnceLock<Arc<S2sContext>>,
    pub(crate) metrics: S2sMetrics,
    pub(crate) settings: ReloadableSettings<FederationConfig>,
    pub(crate) queues: Mutex<OutboundQueues>,
    /// Closes the listeners, and the streams that receive stanzas. It fires after the node has drained its clients.
    drain: DrainTrigger,
    pub(crate) signal: DrainSignal,
}

// === impl FederationService ===

impl FederationService {
    pub(crate) fn new(config: &FederationConfig, metrics: S2sMetrics) -> Self {
        let (drain, signal) = DrainTrigger::new();
        Self {
            shared: Arc::new(FederationSharedState {
                context: OnceLock::new(),
                metrics,
                settings: ReloadableSettings::new(config.clone()),
                queues: Mutex::default(),
                drain,
                signal,
            }),
        }
    }

    pub(crate) fn shared(&self) -> &FederationSharedState {
        &self.shared
    }

    /// Sends the queued stanzas, such as clients' last presence, and closes the streams that receive stanzas, within
    /// `time_limit`. Then waits for the webhook checks of received stanzas. Stanzas can still be sent until [`Self::stop_sending`].
    pub async fn stop_receiving(&self, time_limit: Duration) {
        let Some(context) = self.shared.context.get() else {
            return;
        };
        let share = time_limit / 5;
        // Keep accepting connections while the queues empty: to authenticate a new outbound stream,
        // the remote server may connect back for dialback.
        poll_until(2 * share, || self.is_all_sent()).await;
        self.shared.drain.start();
        let has_visitors = || {
            context
                .admission
                .inbound_connections()
                .iter()
                .any(|it| !it.pairs.is_empty())
        };
        poll_until(share, || {
            !has_visitors() && !self.is_any_queue(|link| link.is_bidirectional)
        })
        .await;
        // A peer without stream management would not send these stanzas again.
        if !context.checks.is_empty() {
            poll_until(CHECK_TIMEOUT, || context.checks.is_empty()).await;
        }
    }

    fn is_any_queue(&self, is: fn(&RemoteServerQueue) -> bool) -> bool {
        self.shared.queues.lock().all().any(|(_, link)| is(link))
    }

    fn is_all_sent(&self) -> bool {
        !self.is_any_queue(|link| link.stanzas() > link.probably_delivered())
    }

    /// Sends the queued stanzas and closes the remaining streams, within `time_limit`. Bounces the unsent ones.
    pub async fn stop_sending(&self, time_limit: Duration) {
        let Some(context) = self.shared.context.get() else {
            return;
        };
        let share = time_limit / 5;
        poll_until(share, || self.is_all_sent()).await;
        self.shared.queues.lock().close();
        poll_until(share, || !self.is_any_queue(|link| link.peer.is_some())).await;
        let left = self.shared.queues.lock().each(|_, link| link.take_all());
        let left: Vec<_> = left.into_iter().flatten().collect();
        if !left.is_empty() {
            tracing::info!(
                stanzas = left.len(),
                "stanzas for remote servers were still queued at shutdown; they are bounced to their senders"
            );
        }
        self.bounce(context, left, UnreachableReason::NoAnswer)
            .await;
    }
}

impl DomainService for FederationService {
    /// Returns no domains, because remote domains are not listed in service discovery.
    fn domains(&self) -> Vec<String> {
        Vec::new()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let refused = |outward, why| {
            Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }))
        };
        let (Some(context), Some(from), Some(to)) = (
            self.shared.context.get(),
            &outward.stanza.from,
            &outward.stanza.to,
        ) else {
            return refused(outward, UnreachableReason::NoServer);
        };
        if !context.connector.policy.federates_with(to.domain()) {
            return refused(outward, UnreachableReason::NoServer);
        }
        let pair = DomainPair::new(from.domain(), to.domain());
        let (limits, now) = (self.shared.settings.get(), context.clock.now());
        let mut queues = self.shared.queues.lock();
        let route = queues.route(pair);
        let has_rooms = |domain: &str| context.inlet.has_rooms(domain);
        let Some(mut outward) = queues.abandon_if_closed(outward, &limits, has_rooms) else {
            return Ok(());
        };
        if queues.occupants.is_duplicate(&outward.stanza, has_rooms) {
            queues.with(&route, |link| link.adopt_original(&mut outward));
            drop(queues);
            context.inlet.written(outward.stanza.kind);
            return Ok(());
        }
        let is_new = match queues.push(&route, outward, &limits, now) {
            Ok(is_new) => is_new,
            Err(untaken) => {
                queues
                    .occupants
                    .forget(untaken.service_stanza.stanza.to.as_ref());
                context.metrics.bounced.increment();
                if queues.replace_result(&route, &untaken.service_stanza.stanza, &limits, now) {
                    context.metrics.queued.add(1);
                }
                return Err(untaken);
            }
        };
        let running = self.clone().run(Arc::clone(context), route.clone());
        if is_new && context.scope.spawn("s2s-out", running).is_err() {
            // The task for this outbound queue could not be started, so nothing would send the stanza: bounce it.
            let left = queues
                .with(&route, RemoteServerQueue::take_all)
                .unwrap_or_default();
            queues.remove_if_done(&route);
            context.metrics.bounced.increment();
            if let Some(outward) = left.into_iter().next() {
                return refused(outward, UnreachableReason::NoAnswer);
            }
        }
        context.metrics.queued.add(1);
        Ok(())
    }

    /// Chooses the cluster node that sends to a remote domain. All stanzas for that domain go
    /// through the same node, so that they stay in order.
    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        BareJid::parse(to.domain()).map_or(
            ResponsibleClusterNode::AnyNode,
            ResponsibleClusterNode::Home,
        )
    }

    fn reveals_unknown_account(&self, message: &Stanza) -> bool {
        let context = self.shared.context.get();
        context.is_none_or(|context| suspension::should_report_unknown_recipient(context, message))
    }

    fn is_blocked(&self, sender: &Jid) -> bool {
        let policy = self
            .shared
            .context
            .get()
            .map(|context| &context.connector.policy);
        policy.is_some_and(|policy| {
            !policy.federates_with(sender.domain()) || policy.is_on_block_list(sender)
        })
    }

    fn notify(&self, notice: &FederationBlockUpdate) {
        let Some(context) = self.shared.context.get() else {
            return;
        };
        match notice {
            FederationBlockUpdate::Suspended(name) => {
                let suspended = &context.connector.policy.suspended;
                suspended.suspend(name.as_str(), context.clock.now());
            }
            // Apply a page of a block list that another cluster node forwarded. Discard the
            // returned request for the next page, because the other node already sends that
            // request.
            FederationBlockUpdate::BlockList(stanza) => {
                drop(context.lists.apply_stanza(stanza));
            }
        }
    }

    fn nodes_changed(&self) {
        let Some(context) = self.shared.context.get() else {
            return;
        };
        context.lists.schedule_refetch();
        let has_moved = |domain: &str| {
            let nodes = context.nodes.as_ref().zip(BareJid::parse(domain).ok());
            nodes.is_some_and(|(nodes, domain)| nodes.home(&domain).is_some())
        };
        let unstarted = self.shared.queues.lock().take_unstarted(has_moved);
        if !unstarted.is_empty() {
            context.metrics.queued.add(-count(unstarted.len()));
            context.inlet.not_owner(unstarted);
        }
    }

    fn take_overdue(&self) -> Vec<ServiceStanza> {
        let mut queues = self.shared.queues.lock();
        let overdue = queues.each(|_, link| link.take_overdue());
        drop(queues);
        let overdue: Vec<_> = overdue.into_iter().flatten().collect();
        if let Some(context) = self.shared.context.get() {
            context.metrics.queued.add(-count(overdue.len()));
        }
        overdue
    }
}

impl fmt::Debug for FederationService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queues = self.shared.queues.lock();
        let ways = queues.all().map(|(route, _)| route);
        f.debug_set().entries(ways).finish()
    }
}

/// Polls until the condition holds or the timeout expires.
async fn poll_until(time_limit: Duration, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + time_limit;
    while Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
        if holds() {
            return;
        }
    }
}

pub(crate) fn count(stanzas: usize) -> i64 {
    i64::try_from(stanzas).unwrap_or(i64::MAX)
}

// === impl FederationSharedState ===

impl FederationSharedState {
    /// Runs `act` on the outbound queue with this key; `None` if there is no such queue.
    pub(crate) fn with<T>(
        &self,
        route: &OutboundQueueKey,
        act: impl FnOnce(&mut RemoteServerQueue) -> T,
    ) -> Option<T> {
        self.queues.lock().with(route, act)
    }
}

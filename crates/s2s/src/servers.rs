//! The service that receives all stanzas for remote domains.
//!
//! Stanzas are queued in order until there is a stream, and bounce if none can be established.

use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{Notice, Placement, RejectedStanza, Service, ServiceStanza, Unreachable};
use rookery_lifecycle::{Drain, DrainSignal, Settings};
use rookery_stanza::{BareJid, Jid, Stanza};
use tokio::time::{Instant, sleep};

use crate::block_list::BlockListFiles;
use crate::config::Federation;
use crate::context::S2sContext;
use crate::link::Link;
use crate::metrics::Metrics;
use crate::pair::{Pair, Route};
use crate::pubsub_block_lists;
use crate::queues::Queues;
use crate::suspension;

/// How often shutdown checks whether the queues have drained.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The federation service. Cheap to clone.
#[derive(Clone)]
pub struct Servers {
    shared: Arc<SharedState>,
}

pub(crate) struct SharedState {
    pub(crate) running: OnceLock<Arc<S2sContext>>,
    pub(crate) metrics: Metrics,
    pub(crate) settings: Settings<Federation>,
    pub(crate) block_lists: Arc<BlockListFiles>,
    pub(crate) queues: Mutex<Queues>,
    /// Closes the streams. It starts after the node's drain, during which clients and rooms still send stanzas.
    drain: Drain,
    pub(crate) signal: DrainSignal,
}

// === impl Servers ===

impl Servers {
    pub(crate) fn new(config: &Federation, metrics: Metrics, block_lists: BlockListFiles) -> Self {
        let (drain, signal) = Drain::new();
        Self {
            shared: Arc::new(SharedState {
                running: OnceLock::new(),
                metrics,
                settings: Settings::new(config.clone()),
                block_lists: Arc::new(block_lists),
                queues: Mutex::default(),
                drain,
                signal,
            }),
        }
    }

    pub(crate) fn shared(&self) -> &SharedState {
        &self.shared
    }

    /// Sends the queued stanzas, such as clients' last presence, and closes the streams. Bounces what remains after
    /// `time_limit`.
    pub async fn stop(&self, time_limit: Duration) {
        let Some(context) = self.shared.running.get() else {
            return;
        };
        let is_any =
            |is: fn(&Link) -> bool| self.shared.queues.lock().all().any(|(_, link)| is(link));
        let (share, is_sent) = (time_limit / 5, || !is_any(|link| link.stanzas() > 0));
        // Keep accepting connections while the queues empty: a new outbound stream may need a dialback connection.
        until(2 * share, is_sent).await;
        self.shared.drain.start();
        let has_visitors = || {
            context
                .admission
                .inbound_connections()
                .iter()
                .any(|it| !it.pairs.is_empty())
        };
        until(share, || {
            !has_visitors() && !is_any(|link| link.is_bidirectional)
        })
        .await;
        // Send the replies to the last stanzas that the other servers sent.
        until(share, is_sent).await;
        self.shared.queues.lock().close();
        until(share, || !is_any(|link| link.peer.is_some())).await;
        let left = self.shared.queues.lock().each(|_, link| link.abandon());
        let left: Vec<_> = left.into_iter().flatten().collect();
        if !left.is_empty() {
            tracing::info!(
                stanzas = left.len(),
                "undelivered s2s stanzas bounced at shutdown"
            );
        }
        self.bounce(context, left, Unreachable::NoAnswer).await;
    }
}

impl Service for Servers {
    /// Returns no domains, because remote domains are not listed in service discovery.
    fn domains(&self) -> Vec<String> {
        Vec::new()
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let refused = |outward, why| Err(Box::new(RejectedStanza { outward, why }));
        let (Some(context), Some(from), Some(to)) = (
            self.shared.running.get(),
            &outward.stanza.from,
            &outward.stanza.to,
        ) else {
            return refused(outward, Unreachable::NoServer);
        };
        if !context.connector.policy.federates_with(to.domain()) {
            return refused(outward, Unreachable::NoServer);
        }
        let pair = Pair::new(from.domain(), to.domain());
        let (limits, now) = (self.shared.settings.get(), context.clock.now());
        let mut queues = self.shared.queues.lock();
        let route = queues.route(pair);
        let has_rooms = |domain: &str| context.inlet.has_rooms(domain);
        if queues.occupants.is_duplicate(&outward.stanza, has_rooms) {
            drop(queues);
            context.inlet.written(outward.stanza.kind);
            return Ok(());
        }
        let is_new = match queues.push(&route, outward, &limits, now) {
            Ok(is_new) => is_new,
            Err(untaken) => {
                queues.occupants.forget(untaken.outward.stanza.to.as_ref());
                context.metrics.returned.increment();
                return Err(untaken);
            }
        };
        let running = self.clone().run(Arc::clone(context), route.clone());
        if is_new && context.scope.spawn("s2s-out", running).is_err() {
            // The route's task could not be started, so nothing would send the stanza: bounce it.
            let left = queues.with(&route, Link::abandon).unwrap_or_default();
            queues.remove_if_done(&route);
            context.metrics.returned.increment();
            if let Some(outward) = left.into_iter().next() {
                return refused(outward, Unreachable::NoAnswer);
            }
        }
        context.metrics.queued.add(1);
        Ok(())
    }

    /// All stanzas for one domain go through one node, to keep their order.
    fn placement(&self, to: &Jid) -> Placement {
        BareJid::parse(to.domain()).map_or(Placement::AnyNode, Placement::Home)
    }

    fn is_told(&self, message: &Stanza) -> bool {
        let context = self.shared.running.get();
        context.is_none_or(|context| suspension::is_told(context, message))
    }

    fn is_blocked(&self, sender: &Jid) -> bool {
        let policy = self
            .shared
            .running
            .get()
            .map(|context| &context.connector.policy);
        policy.is_some_and(|policy| !policy.federates_with(sender.domain()) || policy.lists(sender))
    }

    fn notify(&self, notice: &Notice) {
        let Some(context) = self.shared.running.get() else {
            return;
        };
        match notice {
            Notice::Suspended(name) => {
                let suspended = &context.connector.policy.suspended;
                suspended.suspend(name.as_str(), context.clock.now());
            }
            // Drop the follow-up requests: the node that received the stanza from the service asks for the next page.
            Notice::BlockList(stanza) => drop(pubsub_block_lists::apply_stanza(context, stanza)),
        }
    }

    fn nodes_changed(&self) {
        let Some(context) = self.shared.running.get() else {
            return;
        };
        context.connector.policy.published.ask_anew();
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

    fn take_overdue(&self, before: std::time::Instant) -> Vec<ServiceStanza> {
        let mut queues = self.shared.queues.lock();
        let overdue = queues.each(|_, link| link.take_overdue(before));
        drop(queues);
        let overdue: Vec<_> = overdue.into_iter().flatten().collect();
        if let Some(context) = self.shared.running.get() {
            context.metrics.queued.add(-count(overdue.len()));
        }
        overdue
    }
}

impl fmt::Debug for Servers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let queues = self.shared.queues.lock();
        let ways = queues.all().map(|(route, _)| route);
        f.debug_set().entries(ways).finish()
    }
}

/// Polls until the condition holds or the timeout expires.
async fn until(time_limit: Duration, holds: impl Fn() -> bool) {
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

// === impl SharedState ===

impl SharedState {
    /// Runs `act` on the outbound queue of a route; `None` if the route has no queue.
    pub(crate) fn with<T>(&self, route: &Route, act: impl FnOnce(&mut Link) -> T) -> Option<T> {
        self.queues.lock().with(route, act)
    }
}

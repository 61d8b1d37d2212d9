//! The task that empties one outbound s2s queue: picks or opens a stream, retries, and bounces undeliverable stanzas.

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{ServiceStanza, UnreachableReason};
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, timeout, timeout_at};

use crate::bidi::BidiStreams;
use crate::connect;
use crate::connection::S2sConnection;
use crate::context::S2sContext;
use crate::link::{RemoteServerQueue, S2sResumptionState};
use crate::metrics::S2sDirection;
use crate::outbound::{OutboundStreamOutcome, SendQueuedStanzasRequest};
use crate::pair::{DomainPair, OutboundQueueKey};
use crate::received::settled;
use crate::servers::{FederationService, FederationSharedState, count};

/// Number of reconnect attempts to a remote server that was reachable recently.
const RETRIES: u32 = 8;
/// Delay between reconnect attempts. The first attempt is made at once.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How long a stopping node tries to open a stream. Its rooms and the other nodes wait for the queued stanzas.
const SHUTDOWN_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to pause connection attempts after a remote server could not be reached. During the
/// pause, stanzas for that server bounce at once.
const BACK_OFF: Duration = Duration::from_secs(10);
/// How long to wait for a peer to resume its broken stream. Resending on a new stream instead could cause duplicates.
const RESUME_WAIT: Duration = Duration::from_secs(3);
/// How long a remote server counts as recently reachable after its stream has ended. Such a server
/// gets several reconnect attempts instead of one.
const RECENTLY_REACHABLE_TTL: Duration = Duration::from_secs(60);

// === impl FederationService ===

impl FederationService {
    /// Sends the stanzas of one outbound queue, until the queue has been idle for a while.
    pub(crate) async fn run(self, context: Arc<S2sContext>, route: OutboundQueueKey) {
        let Some(wake) = self.shared().with(&route, |link| Arc::clone(&link.wake)) else {
            return;
        };
        // Number of reconnect attempts left; `None` until the remote server has been reached once.
        let mut retries = None;
        loop {
            let why = match self.send_queued(&context, &route).await {
                Ok(OutboundStreamOutcome::Closed)
                    if self.shared().queues.lock().remove_if_done(&route) =>
                {
                    return;
                }
                Ok(end) => {
                    if !self.shared().wait_for_more_stanzas(&route, &wake).await {
                        return;
                    }
                    if matches!(
                        end,
                        OutboundStreamOutcome::Progress | OutboundStreamOutcome::Closed
                    ) {
                        retries = Some(RETRIES);
                        continue;
                    }
                    retries.get_or_insert(RETRIES);
                    UnreachableReason::NoAnswer
                }
                Err(why) => why,
            };
            if let Some(left @ 1..) = &mut retries
                && !context.drain.is_draining()
            {
                if *left < RETRIES {
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                *left -= 1;
                continue;
            }
            let left = self.shared().with(&route, |link| {
                link.backoff_reason = Some(why);
                link.take_all()
            });
            self.bounce(&context, left.unwrap_or_default(), why).await;
            if !self
                .shared()
                .back_off(&route, &wake, &context.bidi_streams)
                .await
            {
                return;
            }
            retries = None;
        }
    }

    /// Sends the queued stanzas on the peer's bidirectional stream (XEP-0288), or on a new one.
    async fn send_queued(
        &self,
        context: &Arc<S2sContext>,
        route: &OutboundQueueKey,
    ) -> Result<OutboundStreamOutcome, UnreachableReason> {
        let earlier = self
            .shared()
            .with(route, RemoteServerQueue::stream_to_resume)
            .flatten();
        let local = match &earlier {
            // Only the domain that opened the stream may resume it.
            Some(S2sResumptionState::ByUs { local, .. }) => Some(local.clone()),
            _ => self
                .shared()
                .with(route, |link| link.first_sender())
                .flatten(),
        };
        let Some(local) = local else {
            self.shared().with(route, |link| link.needs_resume = false);
            return Ok(OutboundStreamOutcome::Closed);
        };
        let pair = DomainPair::new(&local, &route.remote);
        let (told, ended) = oneshot::channel();
        let order = SendQueuedStanzasRequest {
            servers: self.clone(),
            route: route.clone(),
            local,
            ended: told,
        };
        let is_separate = self.shared().with(route, |link| link.needs_own_stream) == Some(true);
        let carried = match earlier {
            // Resuming a stream that we opened needs a new connection. First wait for the stanzas
            // received on the old one to be processed.
            Some(S2sResumptionState::ByUs { received, .. }) => {
                settled(&received).await;
                Err(order)
            }
            Some(S2sResumptionState::ByThem(id)) => {
                let returned = context.bidi_streams.free(&route.remote, Some(&id));
                let has_returned = timeout(RESUME_WAIT, returned).await.is_ok();
                if is_separate && !has_returned {
                    Err(order)
                } else {
                    let id = Some(&*id).filter(|_| has_returned);
                    context.bidi_streams.assign(&pair, id, order)
                }
            }
            None if is_separate => Err(order),
            None => context.bidi_streams.assign(&pair, None, order),
        };
        if let Err(order) = carried
            && !self.connect(context, &pair, order).await?
        {
            return Ok(OutboundStreamOutcome::Closed);
        }
        // The outcome channel closes without a value if the node is stopping.
        Ok(ended.await.unwrap_or(OutboundStreamOutcome::NoProgress))
    }

    /// Opens a stream for `pair`. Returns false if the peer rejects only this local domain; the domain's stanzas then
    /// move to a queue and stream of their own.
    async fn connect(
        &self,
        context: &Arc<S2sContext>,
        pair: &DomainPair,
        order: SendQueuedStanzasRequest,
    ) -> Result<bool, UnreachableReason> {
        let wants_bidi = !context.drain.is_draining();
        // Boxed, because the future is large and not needed once the stream is open.
        let opening = Box::pin(connect::open(&context.connector, pair, wants_bidi));
        let deadline = async {
            context.drain.clone().draining().await;
            tokio::time::sleep(SHUTDOWN_CONNECT_TIMEOUT).await;
        };
        let result = tokio::select! {
            result = opening => result,
            () = deadline => return Err(UnreachableReason::NoAnswer),
        };
        let (socket, stream) = match result {
            Ok(opened) => opened,
            Err(failure) => {
                context
                    .metrics
                    .count_outgoing(&pair.remote, Some((failure.metric_outcome(), &failure)));
                tracing::info!(domain = pair.remote, %failure, "cannot open an s2s stream to a remote domain; its stanzas bounce unless a retry succeeds");
                return if order.route.dedicated_local.is_none() && failure.is_about_sender() {
                    self.shared().with(&order.route, |link| {
                        link.resumable = None;
                        link.send_again();
                    });
                    self.move_to_own_route(context, &order.route, &pair.local);
                    Ok(false)
                } else {
                    Err(failure.bounce_reason())
                };
            }
        };
        context.metrics.count_outgoing(&pair.remote, None);
        let connection = S2sConnection::opened(context, socket, stream, order);
        let metrics = context.metrics.clone();
        let running = async move {
            let connections = metrics.connections.of(S2sDirection::Out);
            connections.add(1);
            connection.run().await;
            connections.add(-1);
        };
        if context.scope.spawn("s2s-out-stream", running).is_err() {
            tracing::debug!("outbound s2s stream dropped: the node is stopping");
        }
        Ok(true)
    }

    /// Moves a local domain to a separate queue and stream, because the peer rejects that domain on
    /// the stream that the local domains share.
    pub(crate) fn move_to_own_route(
        &self,
        context: &Arc<S2sContext>,
        route: &OutboundQueueKey,
        local: &str,
    ) {
        if route.dedicated_local.is_some() {
            return;
        }
        let mut queues = self.shared().queues.lock();
        if let Some((own, is_new)) = queues.move_to_own_route(route, local, context.clock.now())
            && is_new
        {
            let running = self.clone().run(Arc::clone(context), own);
            if context.scope.spawn("s2s-out", running).is_err() {
                tracing::debug!("queued s2s stanzas will bounce: the node is stopping");
            }
        }
    }

    pub(crate) async fn bounce(
        &self,
        context: &S2sContext,
        left: Vec<ServiceStanza>,
        why: UnreachableReason,
    ) {
        if left.is_empty() {
            return;
        }
        context.metrics.queued.add(-count(left.len()));
        for _ in &left {
            context.metrics.bounced.increment();
        }
        context.inlet.returned(left, why).await;
    }
}

// === impl FederationSharedState ===

impl FederationSharedState {
    /// Waits up to `RECENTLY_REACHABLE_TTL` for new stanzas after a stream has ended. If none
    /// arrive, removes the queue and returns false.
    ///
    /// Waiting keeps the knowledge that the remote server was reachable. If that server is only
    /// restarting, new stanzas then get several reconnect attempts instead of one.
    async fn wait_for_more_stanzas(&self, route: &OutboundQueueKey, wake: &Arc<Notify>) -> bool {
        let over = Instant::now() + RECENTLY_REACHABLE_TTL;
        while self.with(route, |link| link.is_idle()) == Some(true) {
            if timeout_at(over, wake.notified()).await.is_err() {
                break;
            }
        }
        !self.queues.lock().remove_if_done(route)
    }

    /// Waits until the reconnect back-off expires or an operator ends it. False if the queue is empty by then.
    async fn back_off(
        &self,
        route: &OutboundQueueKey,
        wake: &Arc<Notify>,
        bidi_streams: &BidiStreams,
    ) -> bool {
        let over = Instant::now() + BACK_OFF;
        // Check that the queue still belongs to this task. During the wait, the queue may be
        // evicted and replaced by a new one, which has its own task.
        let is_own = |link: &mut RemoteServerQueue| Arc::ptr_eq(&link.wake, wake);
        while self.with(route, |link| is_own(link) && link.backoff_reason.is_some()) == Some(true) {
            let woken = async {
                tokio::select! {
                    () = wake.notified() => false,
                    // The remote server has opened a bidirectional stream to us, so it is reachable again.
                    () = bidi_streams.free(&route.remote, None) => true,
                }
            };
            if timeout_at(over, woken).await.unwrap_or(true) {
                break;
            }
        }
        let mut queues = self.queues.lock();
        let is_own = queues.with(route, |link| {
            let is_own = is_own(link);
            if is_own {
                link.backoff_reason = None;
            }
            is_own
        });
        is_own == Some(true) && !queues.remove_if_done(route)
    }
}

//! The sending half of an s2s stream: writes the queued stanzas, and bounces those that the peer refuses.

mod stream_management;

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{RoutedPayload, RoutedStanzas, ServiceStanza, UnreachableReason};
use rookery_stanza::{Condition, IqType, StanzaType, StreamCondition, StreamError};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::context::S2sContext;
use crate::envelope::error_in_place_of;
use crate::large_stanzas::is_about_size;
use crate::link::{ACK_REQUEST, RemoteServerQueue, S2sResumptionState, StanzaWriteBatch};
use crate::metrics::S2sDirection;
use crate::pair::{DomainPair, OutboundQueueKey};
use crate::servers::{FederationService, count};
use crate::socket::BufferedTlsSocket;
use crate::stream::{S2sStream, S2sStreamEffect};

/// How long a remote server may stall our writes, or leave a stream management or dialback request unanswered.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks an s2s stream to send the stanzas that are queued for a remote domain.
#[derive(Debug)]
pub(crate) struct SendQueuedStanzasRequest {
    pub(crate) servers: FederationService,
    pub(crate) route: OutboundQueueKey,
    /// The local domain that has stanzas queued.
    pub(crate) local: String,
    /// Receives the outcome when the stream stops sending for this outbound queue.
    pub(crate) ended: oneshot::Sender<OutboundStreamOutcome>,
}

/// How an s2s stream ended. The task of the outbound queue uses this to decide whether to
/// reconnect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutboundStreamOutcome {
    /// The queue was empty and this server closed the stream.
    Closed,
    /// The stream ended after the peer had received at least one stanza.
    Progress,
    /// The stream ended before the peer had received any stanza.
    NoProgress,
}

/// The sending half of an s2s stream. It sends the stanzas of one outbound queue, which is for one remote domain.
pub(crate) struct StreamSendHalf {
    context: Arc<S2sContext>,
    request: SendQueuedStanzasRequest,
    wake: Arc<Notify>,
    /// Whether our `<resume/>` (XEP-0198) awaits a response.
    is_resuming: bool,
    /// Whether our `<enable/>` (XEP-0198) awaits a response.
    is_enabling: bool,
    /// Stream management is enabled.
    has_stream_management: bool,
    /// When this server started to wait for the pending stream management response, if any.
    response_pending_since: Option<Instant>,
    /// When this server started to wait for the pending dialback result, if any.
    dialback_pending_since: Option<Instant>,
    /// When stanzas were last written to the stream.
    pub(crate) last_write_at: Instant,
    end: OutboundStreamOutcome,
}

// === impl StreamSendHalf ===

impl StreamSendHalf {
    pub(crate) fn new(
        context: &Arc<S2sContext>,
        order: SendQueuedStanzasRequest,
        socket: &BufferedTlsSocket,
        stream: &S2sStream,
    ) -> Self {
        let wake = order.servers.shared().with(&order.route, |link| {
            (link.peer, link.was_reachable) = (socket.peer, true);
            link.ascii_domain = stream.ascii_peer().map(str::to_owned);
            Arc::clone(&link.wake)
        });
        Self {
            context: Arc::clone(context),
            wake: wake.unwrap_or_default(),
            request: order,
            is_resuming: false,
            is_enabling: false,
            has_stream_management: false,
            response_pending_since: None,
            dialback_pending_since: None,
            last_write_at: context.clock.now(),
            end: OutboundStreamOutcome::NoProgress,
        }
    }

    /// Returns the signal that fires when the outbound queue has stanzas to send.
    pub(crate) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Writes the next batch of queued stanzas once the previous batch is written. If the stream is closing, the
    /// stanzas stay queued for the next stream.
    pub(crate) fn write(
        &mut self,
        stream: &mut S2sStream,
        socket: &mut BufferedTlsSocket,
        leaves: bool,
    ) {
        if self.is_resuming || self.is_enabling || socket.unwritten() > 0 {
            return;
        }
        if !self.has_stream_management && socket.is_fully_flushed() {
            let now = self.context.clock.now();
            let through = if leaves {
                self.link(RemoteServerQueue::mark_all_delivered)
            } else {
                self.link(|link| flush(link, stream, now))
            };
            self.mark_delivered(&through.unwrap_or_default());
        }
        if leaves {
            return;
        }
        let remote = self.request.route.remote.clone();
        let piece = self.link(|link| {
            link.has_stream_management = self.has_stream_management;
            let has_to_go = link.needs_own_stream && !stream.is_outbound();
            let is_authenticated = |local: &str| stream.may_send_as(local, &remote);
            let write = |link: &mut RemoteServerQueue| {
                link.write(
                    is_authenticated,
                    |bytes| stream.accepts_size(bytes),
                    self.context.clock.now(),
                )
            };
            (!has_to_go).then(|| write(link))
        });
        let piece = piece.flatten();
        let StanzaWriteBatch {
            mut bytes,
            unauthenticated,
            too_large: refused,
        } = piece.unwrap_or_default();
        if !bytes.is_empty() {
            self.last_write_at = self.context.clock.now();
            if self.has_stream_management {
                bytes.extend_from_slice(ACK_REQUEST);
                self.response_pending_since
                    .get_or_insert(self.last_write_at);
            }
        }
        if !refused.is_empty() {
            self.bounce(refused, UnreachableReason::TooLarge);
        }
        self.dialback_pending_since = self
            .dialback_pending_since
            .filter(|_| stream.is_dialback_pending());
        for local in unauthenticated {
            self.authenticate_domain(&DomainPair::new(&local, &remote), stream, &mut bytes);
        }
        socket.queue_write(&bytes);
    }

    /// Bounces stanzas that the peer does not accept.
    fn bounce(&self, refused: Vec<ServiceStanza>, why: UnreachableReason) {
        let (servers, context) = (self.request.servers.clone(), Arc::clone(&self.context));
        let stanzas = refused.iter().map(|outward| &outward.stanza);
        let results = stanzas.filter(|stanza| stanza.kind == StanzaType::Iq(IqType::Result));
        let errors = results.map(|result| RoutedStanzas {
            content: RoutedPayload::One(
                error_in_place_of(result, Condition::PolicyViolation),
                None,
            ),
            permit: None,
        });
        let errors: Vec<_> = errors.collect();
        let giving = async move {
            servers.bounce(&context, refused, why).await;
            if let Some(passing) = context.inlet.submit_with_backpressure(errors) {
                passing.await;
            }
        };
        if self.context.scope.spawn("s2s-refused", giving).is_err() {
            tracing::debug!("cannot bounce stanzas that the peer refused: the node is stopping");
        }
    }

    /// Handles a stream error from the peer: bounces the stanza that caused the error, if it can be identified.
    pub(crate) fn handle_stream_error(&mut self, error: &StreamError) {
        let now = self.context.clock.now();
        let too_large = |link: &mut RemoteServerQueue| {
            is_about_size(error).then(|| link.take_too_large(now))?
        };
        let objected = |link: &mut RemoteServerQueue| {
            link.has_unacknowledged()
                .then(|| link.record_stream_error())?
        };
        if let Some((refused, through)) = self.link(too_large).flatten() {
            self.mark_delivered(&through);
            self.bounce(vec![refused], UnreachableReason::TooLarge);
        } else if self.has_stream_management
            && may_be_about_a_stanza(error.condition)
            && let Some(refused) = self.link(objected).flatten()
        {
            self.bounce(vec![refused], UnreachableReason::Refused);
        } else {
            return;
        }
        // Report progress, because the stanza that caused the stream error has been bounced. The
        // queue then does not count this stream as a failed connection attempt.
        self.end = OutboundStreamOutcome::Progress;
    }

    /// Until when the peer may still reject a large stanza that was sent to it. After that time,
    /// the stanza counts as delivered.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.link(|link| link.held_until()).flatten()
    }

    /// Authenticates one more local domain on this stream. If that is not possible, gives the domain its own stream.
    fn authenticate_domain(
        &mut self,
        pair: &DomainPair,
        stream: &mut S2sStream,
        out: &mut Vec<u8>,
    ) {
        let mut effects = Vec::new();
        if !stream.is_outbound() {
            self.link(|link| link.needs_own_stream = true);
        } else if stream.request_piggyback(pair, &mut effects) {
            self.dialback_pending_since
                .get_or_insert(self.context.clock.now());
        } else {
            self.move_to_own_route(pair);
        }
        for effect in effects {
            if let S2sStreamEffect::Send(key) = effect {
                out.extend(key);
            }
        }
    }

    /// Moves a local domain to a separate queue and stream, because the peer rejects that domain on
    /// the stream that the local domains share.
    pub(crate) fn move_to_own_route(&self, pair: &DomainPair) {
        let SendQueuedStanzasRequest { servers, route, .. } = &self.request;
        servers.move_to_own_route(&self.context, route, &pair.local);
    }

    /// Whether the peer has acknowledged everything written.
    pub(crate) fn is_all_acknowledged(&self) -> bool {
        self.link(|link| !link.has_unacknowledged()).unwrap_or(true)
    }

    /// Whether this stream should stop sending the stanzas of its outbound queue, because the queue
    /// is closing or needs a different stream. Never true while a stanza is unacknowledged.
    pub(crate) fn should_release_route(&self, stream: &S2sStream) -> bool {
        let is_over = self.link(|link| {
            let has_to_go = link.needs_own_stream && !stream.is_outbound();
            link.stanzas() == 0 && link.close_when_empty || has_to_go && !link.has_unacknowledged()
        });
        is_over.unwrap_or(true)
    }

    /// The time at which the oldest unanswered stream management or dialback request times out.
    pub(crate) fn response_deadline(&self) -> Option<Instant> {
        let due = [self.response_pending_since, self.dialback_pending_since]
            .into_iter()
            .flatten()
            .min()?;
        Some(due + RESPONSE_TIMEOUT)
    }

    /// Whether a dialback result is overdue.
    pub(crate) fn is_dialback_overdue(&self, now: Instant) -> bool {
        self.dialback_pending_since
            .is_some_and(|claimed| claimed + RESPONSE_TIMEOUT <= now)
    }

    pub(crate) fn is_response_overdue(&self, now: Instant) -> bool {
        self.response_pending_since
            .is_some_and(|asked| asked + RESPONSE_TIMEOUT <= now)
    }

    /// Number of stanzas that the peer has acknowledged.
    pub(crate) fn acknowledged_count(&self) -> u32 {
        self.link(|link| link.acknowledged()).unwrap_or_default()
    }

    /// How many stanzas were written to the other server.
    pub(crate) fn written(&self) -> u32 {
        self.link(|link| link.written()).unwrap_or_default()
    }

    /// Stops waiting for the peer's dialback results. Each local domain that was waiting gets its own stream instead.
    pub(crate) fn abandon_dialback(&mut self, stream: &mut S2sStream) {
        self.dialback_pending_since = None;
        for pair in stream.disable_piggybacking() {
            self.move_to_own_route(&pair);
        }
    }

    /// Counts these stanzas as delivered.
    fn mark_delivered(&mut self, stanzas: &[ServiceStanza]) {
        if !stanzas.is_empty() {
            self.end = OutboundStreamOutcome::Progress;
        }
        let metrics = &self.context.metrics;
        metrics.queued.add(-count(stanzas.len()));
        for ServiceStanza { stanza, .. } in stanzas {
            let sent = metrics.stanzas.of(S2sDirection::Out, stanza.kind.into());
            sent.increment();
            if let (true, Some(to), Some(from)) = (stanza.is_error(), &stanza.to, &stanza.from) {
                let sender = rookery_delivery::Sender::Domain(to.clone(), from.clone());
                metrics
                    .shared
                    .traffic
                    .record(sender, rookery_delivery::Usage::errors(1));
            }
            self.context.inlet.written(stanza.kind);
        }
    }

    /// Stops sending, and reports the outcome to the task of the outbound queue. `how` is `Closed` if this server
    /// closed the stream.
    pub(crate) fn finish(mut self, how: OutboundStreamOutcome) {
        self.link(|link| (link.peer, link.is_bidirectional) = (None, false));
        let through = self
            .link(RemoteServerQueue::release_flushed)
            .unwrap_or_default();
        self.mark_delivered(&through);
        if how == OutboundStreamOutcome::Closed {
            self.end = how;
            self.link(|link| link.resumable = None);
        }
        if self.request.ended.send(self.end).is_err() {
            tracing::debug!(
                "an outbound s2s stream ended while the node is stopping; its queued stanzas are not retried"
            );
        }
    }

    /// Records in the outbound queue that the stream has ended. `is_over` is true for a graceful
    /// close. `is_missed` is true if the peer may have more stanzas for us, so that we must
    /// reconnect.
    pub(crate) fn record_stream_end(&self, is_over: bool, is_missed: bool) {
        self.link(|link| {
            link.needs_resume = is_missed;
            if let Some(S2sResumptionState::ByThem(_)) = link.resumable
                && is_over
            {
                link.resumable = None;
            }
        });
    }

    fn link<T>(&self, act: impl FnOnce(&mut RemoteServerQueue) -> T) -> Option<T> {
        self.request.servers.shared().with(&self.request.route, act)
    }
}

/// See [`RemoteServerQueue::flush`]. A queue that has to move to its own stream does not wait for a slow peer.
fn flush(link: &mut RemoteServerQueue, stream: &S2sStream, now: Instant) -> Vec<ServiceStanza> {
    let mut delivered = link.flush(now);
    if link.needs_own_stream && !stream.is_outbound() && link.probably_delivered() > 0 {
        delivered.extend(link.mark_all_delivered());
    }
    delivered
}

/// Whether a stanza of ours may have caused this stream error. False for errors about the peer or the connection.
fn may_be_about_a_stanza(condition: StreamCondition) -> bool {
    !matches!(
        condition,
        StreamCondition::SystemShutdown
            | StreamCondition::ConnectionTimeout
            | StreamCondition::Conflict
            | StreamCondition::Reset
            | StreamCondition::SeeOtherHost
    )
}

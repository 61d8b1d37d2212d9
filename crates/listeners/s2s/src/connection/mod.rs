//! The I/O loop of an established s2s stream: receives the peer's stanzas and sends the queued ones.

mod closing;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{Condition, StreamCondition, StreamError, ns};
use rookery_tls::PeerCertificateChain;
use rookery_xml::Element;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};

use crate::admission::InboundConnectionGuard;
use crate::bidi::BidiStream;
use crate::connect;
use crate::context::S2sContext;
use crate::dialback::DialbackVerdict;
use crate::failure_log;
use crate::inbound::StreamReceiveHalf;
use crate::metrics::S2sConnectOutcome;
use crate::outbound::{SendQueuedStanzasRequest, StreamSendHalf};
use crate::socket::{BufferedTlsSocket, S2sSocketEvent};
use crate::stream::{DialbackRequest, S2sStream, S2sStreamEffect, StreamManagementElement};

/// A channel to an s2s connection's task. It is created on demand, because it is large and most connections need none.
type OnDemandConnectionChannel<T> = Option<(mpsc::Sender<T>, mpsc::Receiver<T>)>;

/// An established s2s connection, inbound or outbound.
pub(crate) struct S2sConnection {
    context: Arc<S2sContext>,
    config: Arc<rookery_stream::ClientStreamConfig>,
    socket: BufferedTlsSocket,
    stream: S2sStream,
    inbound: StreamReceiveHalf,
    outbound: Option<StreamSendHalf>,
    /// A placeholder signal that never fires. While the connection has no outbound queue, the I/O
    /// loop waits on this instead of the queue's wake-up signal.
    idle_signal: Arc<Notify>,
    /// Counts an inbound connection against the connection limits; `None` for an outbound one.
    slot: Option<InboundConnectionGuard>,
    /// The certificate of an inbound peer that has not authenticated yet. It is kept to log why authentication failed.
    identity: Option<PeerCertificateChain>,
    /// Requests from outbound queues to send their stanzas on this inbound bidirectional stream (XEP-0288).
    send_requests: OnDemandConnectionChannel<SendQueuedStanzasRequest>,
    is_offered: bool,
    /// Number of our stanzas that the peer has acknowledged on this stream.
    peer_acked_count: u32,
    /// A pending `<resume/>`: the stream id, and how many of our stanzas the peer has handled on it.
    pending_resume: Option<(String, u32)>,
    verdicts: OnDemandConnectionChannel<(DialbackRequest, DialbackVerdict)>,
    /// The deadline for the peer to authenticate or, while the stream is closing, to close its side.
    deadline: Option<Instant>,
    /// When a write last made progress, or the write buffer was last empty.
    last_write_progress: Instant,
    /// The deadline for closing the stream gracefully; `None` unless such a close is scheduled.
    close_by: Option<Instant>,
    is_closing: bool,
    /// Whether the stream has ended, so that nothing more is read.
    has_ended: bool,
    /// The last bytes to send after a graceful close.
    final_bytes: Option<Vec<u8>>,
}

// === impl S2sConnection ===

impl S2sConnection {
    /// Creates an inbound connection.
    pub(crate) fn accepted(
        context: &Arc<S2sContext>,
        socket: BufferedTlsSocket,
        stream: S2sStream,
        place: InboundConnectionGuard,
        identity: PeerCertificateChain,
    ) -> Self {
        let mut connection = Self::new(context, socket, stream);
        let time_limit = Duration::from_secs(connection.config.negotiation_timeout_seconds);
        connection.deadline = Some(connection.last_write_progress + time_limit);
        connection.inbound.peer = Some(place.peer().ip());
        connection.slot = Some(place);
        connection.identity = Some(identity);
        connection
    }

    /// Creates an outbound connection. `order` identifies the queue whose stanzas it will send.
    pub(crate) fn opened(
        context: &Arc<S2sContext>,
        socket: BufferedTlsSocket,
        stream: S2sStream,
        order: SendQueuedStanzasRequest,
    ) -> Self {
        let mut connection = Self::new(context, socket, stream);
        let mut outbound =
            StreamSendHalf::new(context, order, &connection.socket, &connection.stream);
        let Self {
            inbound,
            socket,
            stream,
            ..
        } = &mut connection;
        outbound.begin(stream, inbound, socket);
        connection.outbound = Some(outbound);
        connection
    }

    fn new(context: &Arc<S2sContext>, socket: BufferedTlsSocket, stream: S2sStream) -> Self {
        Self {
            context: Arc::clone(context),
            config: context.connector.stream.snapshot(),
            inbound: StreamReceiveHalf::new(context, socket.peer.map(|it| it.ip())),
            socket,
            stream,
            outbound: None,
            idle_signal: Arc::default(),
            slot: None,
            identity: None,
            send_requests: None,
            is_offered: false,
            peer_acked_count: 0,
            pending_resume: None,
            verdicts: None,
            deadline: None,
            last_write_progress: context.clock.now(),
            close_by: None,
            is_closing: false,
            has_ended: false,
            final_bytes: None,
        }
    }

    /// Runs the connection until it ends, and returns the outcome for the metrics.
    pub(crate) async fn run(mut self) -> S2sConnectOutcome {
        let mut drain = self.context.drain.clone();
        let leave = self
            .slot
            .as_ref()
            .map(InboundConnectionGuard::close_signal)
            .unwrap_or_default();
        let mut effects = Vec::new();
        // Process bytes that arrived together with the end of the negotiation.
        self.stream.receive(&[], &mut effects);
        loop {
            self.apply_effects(effects);
            self.resume().await;
            self.exchange();
            if self.has_ended {
                return self.end().await;
            }
            effects = Vec::new();
            if self.close_if_due(&mut effects) {
                continue;
            }
            let (next, wake, taken) = (
                self.next_timer(),
                self.wake(),
                self.inbound.resumed_elsewhere_signal(),
            );
            let is_staying = self.close_by.is_none() && self.receives_stanzas();
            let may_read = self.inbound.may_read(self.stream.is_bidirectional());
            tokio::select! {
                moved = self.socket.next(may_read) => match moved {
                    Ok(moved) => self.handle_socket_event(moved, &mut effects),
                    Err(_) => self.has_ended = true,
                },
                () = self.inbound.may_dispatch() => {}
                () = wake.notified() => {}
                () = taken.notified() => self.has_ended = true,
                Some(order) = next_of(&mut self.send_requests), if self.outbound.is_none() && !self.is_closing => self.start_sending(order),
                Some((claim, verdict)) = next_of(&mut self.verdicts) => {
                    self.stream.apply_verdict(&claim, verdict, &mut effects);
                }
                () = sleep_until(next) => self.handle_timer(&mut effects),
                () = drain.draining(), if is_staying => self.schedule_close(),
                () = leave.notified(), if is_staying => self.schedule_close(),
            }
        }
    }

    /// Whether the other server may send stanzas.
    fn receives_stanzas(&self) -> bool {
        self.slot.is_some() || self.stream.is_bidirectional()
    }

    fn wake(&self) -> Arc<Notify> {
        let outbound = self.outbound.as_ref().map(StreamSendHalf::wake);
        outbound.unwrap_or_else(|| Arc::clone(&self.idle_signal))
    }

    fn handle_socket_event(&mut self, moved: S2sSocketEvent, effects: &mut Vec<S2sStreamEffect>) {
        match moved {
            S2sSocketEvent::Read(received) if received.is_empty() => self.has_ended = true,
            S2sSocketEvent::Read(received) => {
                self.stream.receive(&received, effects);
                let is_stanza = |it: &&S2sStreamEffect| {
                    matches!(it, S2sStreamEffect::Stanza(_) | S2sStreamEffect::Fault(_))
                };
                let stanzas = effects.iter().filter(is_stanza).count();
                self.inbound.charge_rate_limits(received.len(), stanzas);
            }
            S2sSocketEvent::Written => self.last_write_progress = self.context.clock.now(),
            S2sSocketEvent::TrustChanged => {
                if let (None, Some(domain)) = (self.close_by, self.stream.distrusted_domain()) {
                    tracing::info!(
                        domain,
                        "closing an s2s stream: the peer no longer has a valid certificate, and must authenticate again"
                    );
                    self.schedule_close();
                }
            }
        }
    }

    fn apply_effects(&mut self, effects: Vec<S2sStreamEffect>) {
        if self.socket.is_fully_flushed() {
            self.last_write_progress = self.context.clock.now();
        }
        for effect in effects {
            match effect {
                S2sStreamEffect::Send(bytes) => self.socket.queue_write(&bytes),
                S2sStreamEffect::Stanza(stanza) => self.inbound.enqueue(Ok(stanza)),
                S2sStreamEffect::Fault(fault) => self.inbound.enqueue(Err(fault)),
                S2sStreamEffect::Verify(claim) => self.verify(claim),
                S2sStreamEffect::Failed(cause) => self.log_failure(&cause),
                S2sStreamEffect::Rejected(cause) => {
                    self.context.metrics.rejected.increment();
                    tracing::info!(
                        domain = self.stream.peer(),
                        cause,
                        "s2s stanza rejected: a remote server sent a stanza that cannot be accepted"
                    );
                }
                S2sStreamEffect::Authenticated(pair) => {
                    (self.deadline, self.identity) = (None, None);
                    self.withdraw_offer();
                    if let Some(place) = &self.slot {
                        place.record_authenticated(pair);
                    }
                }
                S2sStreamEffect::AuthRefused(pair, verdict) => {
                    tracing::debug!(
                        domain = pair.remote,
                        ?verdict,
                        "the remote server refused to authenticate one of our domains"
                    );
                    if let Some(outbound) = &self.outbound {
                        outbound.move_to_own_route(&pair);
                    }
                }
                S2sStreamEffect::StreamManagement(management) => {
                    if let Err(error) = self.handle_stream_management(management) {
                        let mut last = Vec::new();
                        self.stream.fail(&error, &mut last);
                        return self.apply_effects(last);
                    }
                }
                S2sStreamEffect::End(last) => {
                    (self.has_ended, self.final_bytes) = (true, Some(last));
                }
                S2sStreamEffect::StartTls => {}
            }
        }
    }

    fn peer_address(&self) -> Option<SocketAddr> {
        self.slot
            .as_ref()
            .map(InboundConnectionGuard::peer)
            .or(self.socket.peer)
    }

    /// Logs a stream failure. If the peer has not authenticated, adds why its certificate was not
    /// accepted.
    fn log_failure(&self, cause: &str) {
        let domain = self.stream.peer();
        let unproven = self.identity.as_ref().zip(domain);
        let unproven = unproven.and_then(|(identity, domain)| identity.verify_domain(domain).err());
        let detail = unproven.map(|reason| format!("; peer certificate not accepted: {reason}"));
        let cause = format_args!("{cause}{}", detail.as_deref().unwrap_or_default());
        failure_log::log(self.peer_address(), domain, cause);
    }

    /// Handles a stream management element (XEP-0198).
    fn handle_stream_management(
        &mut self,
        management: StreamManagementElement,
    ) -> Result<(), StreamError> {
        let (socket, inbound, stream) = (&mut self.socket, &mut self.inbound, &self.stream);
        match (management, &mut self.outbound) {
            (StreamManagementElement::AckRequest, _) => inbound.record_ack_request(),
            (StreamManagementElement::Enable { .. }, _) if inbound.has_stream_management => {
                socket.queue_write(&failed_element(Condition::UnexpectedRequest));
            }
            (StreamManagementElement::Enable { can_resume }, outbound) => {
                socket.queue_write(&inbound.enable(stream, can_resume));
                if let Some(outbound) = outbound {
                    outbound.handle_peer_enable(inbound.resumable());
                }
            }
            (StreamManagementElement::Resume(id, read), _) => {
                self.pending_resume = Some((id, read));
            }
            (StreamManagementElement::Acknowledged(count), Some(outbound)) => {
                if !outbound.handle_ack(count) {
                    return Err(handled_count_too_high(count, outbound.written()));
                }
            }
            (StreamManagementElement::Enabled(id), Some(outbound)) => {
                outbound.handle_enabled(id, inbound);
            }
            (StreamManagementElement::Resumed(count), Some(outbound)) => {
                outbound.handle_resumed(count);
            }
            (StreamManagementElement::Failed(count), Some(outbound)) => {
                inbound.reset_after_failed_resume();
                outbound.handle_failed(count, socket);
            }
            // Ignore an unsolicited stream management response: this server sends no stanzas on
            // this stream, so it made no request.
            (_, None) => {}
        }
        Ok(())
    }

    /// Answers the peer's request to resume an earlier stream (XEP-0198 §5).
    async fn resume(&mut self) {
        let Some((id, read)) = self.pending_resume.take() else {
            return;
        };
        let resumed = self.inbound.resume(&self.stream, &id).await;
        if resumed.is_some() {
            self.peer_acked_count = read;
        }
        let answer = resumed.unwrap_or_else(|| failed_element(Condition::ItemNotFound));
        self.socket.queue_write(&answer);
    }

    /// Moves stanzas in both directions: routes the received ones, acknowledges those that are
    /// fully processed, and writes the queued ones.
    fn exchange(&mut self) {
        if !self.inbound.dispatch() {
            self.has_ended = true;
            return;
        }
        if let Some(acknowledgement) = self.inbound.acknowledgement() {
            self.socket.queue_write(acknowledgement.as_bytes());
        }
        self.offer_for_sending();
        if let Some(outbound) = &mut self.outbound {
            outbound.write(&mut self.stream, &mut self.socket, self.close_by.is_some());
        }
    }

    /// Lets our outbound queues send on this inbound bidirectional stream (XEP-0288). Does nothing
    /// until the peer has sent a stanza or enabled stream management.
    fn offer_for_sending(&mut self) {
        let is_free = !self.is_offered && self.outbound.is_none() && self.close_by.is_none();
        if !is_free || !self.stream.is_bidirectional() || !self.inbound.has_begun() {
            return;
        }
        let Some(peer) = self
            .stream
            .authenticated_peer()
            .filter(|_| self.slot.is_some())
        else {
            return;
        };
        let (orders, _) = self.send_requests.get_or_insert_with(|| mpsc::channel(1));
        let pairs = self.stream.pairs().iter();
        let pairs = pairs.filter(|(_, remote)| *remote == peer);
        let carrier = BidiStream {
            id: self.inbound.resumable().map(str::to_owned),
            local_domains: pairs.map(|(local, _)| local.to_owned()).collect(),
            send_requests: orders.clone(),
        };
        self.context.bidi_streams.add(peer, carrier);
        self.is_offered = true;
    }

    fn withdraw_offer(&mut self) {
        if std::mem::take(&mut self.is_offered)
            && let (Some(peer), Some((orders, _))) =
                (self.stream.authenticated_peer(), &self.send_requests)
        {
            self.context.bidi_streams.remove(peer, orders);
        }
    }

    fn start_sending(&mut self, order: SendQueuedStanzasRequest) {
        let mut outbound = StreamSendHalf::new(&self.context, order, &self.socket, &self.stream);
        outbound.start_on_inbound_stream(&self.inbound, self.peer_acked_count);
        self.outbound = Some(outbound);
        self.is_offered = false;
    }

    /// Starts to verify a dialback key with the authoritative server of the claimed domain.
    fn verify(&mut self, claim: DialbackRequest) {
        let (verdicts, _) = self.verdicts.get_or_insert_with(|| mpsc::channel(16));
        let (context, verdicts) = (Arc::clone(&self.context), verdicts.clone());
        let peer = self.socket.peer.map(|peer| peer.ip());
        let (id, turn) = (
            self.stream.id(),
            peer.and_then(|it| context.admission.reserve_verification(it)),
        );
        let address = self.peer_address();
        let verifying = async move {
            let verdict = if turn.is_some() {
                let verified = connect::verify(&context.connector, &claim, id).await;
                verified.unwrap_or_else(|failure| {
                    let cause = format_args!("dialback key cannot be verified: {failure}");
                    failure_log::log(address, Some(&claim.remote), cause);
                    DialbackVerdict::Error(failure.condition())
                })
            } else {
                DialbackVerdict::Error(Condition::ResourceConstraint)
            };
            drop(turn);
            // Sending the result fails only if the connection has ended meanwhile.
            drop(verdicts.send((claim, verdict)).await);
        };
        if self.context.scope.spawn("s2s-verify", verifying).is_err() {
            tracing::debug!("dialback key not verified: the node is stopping");
        }
    }
}

/// Receives from the channel; never completes if there is none.
async fn next_of<T>(channel: &mut OnDemandConnectionChannel<T>) -> Option<T> {
    match channel {
        Some((_, receiver)) => receiver.recv().await,
        None => pending().await,
    }
}

/// The stream error for a peer that acknowledges more stanzas than were sent (XEP-0198 §6).
fn handled_count_too_high(read: u32, sent: u32) -> StreamError {
    let too_high = Element::new("handled-count-too-high", ns::STREAM_MANAGEMENT)
        .with_attribute("h", read.to_string())
        .with_attribute("send-count", sent.to_string());
    StreamError::new(StreamCondition::UndefinedCondition).with_application(too_high)
}

/// Serialises the `<failed/>` element of XEP-0198.
fn failed_element(condition: Condition) -> Vec<u8> {
    let (namespace, conditions) = (ns::STREAM_MANAGEMENT, ns::STANZA_ERRORS);
    let condition = condition.as_str();
    format!("<failed xmlns='{namespace}'><{condition} xmlns='{conditions}'/></failed>").into()
}

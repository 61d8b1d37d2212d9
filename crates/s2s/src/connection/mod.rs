//! The I/O loop of an established s2s stream: receives the peer's stanzas and sends the queued ones.

mod closing;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{Condition, StreamCondition, StreamError, ns};
use rookery_tls::ServerIdentity;
use rookery_xml::Element;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};

use crate::admission::ConnectionSlot;
use crate::bidi::BidiStream;
use crate::connect;
use crate::context::S2sContext;
use crate::dialback::Verdict;
use crate::failure_log;
use crate::inbound::InboundHalf;
use crate::metrics::Attempt;
use crate::outbound::{OutboundHalf, SendOrder};
use crate::socket::{BufferedSocket, SocketEvent};
use crate::stream::{Claim, Effect, Stream, StreamManagement};

/// A channel to the connection, created on demand because it is large and most connections need none.
type Channel<T> = Option<(mpsc::Sender<T>, mpsc::Receiver<T>)>;

/// An established s2s connection, inbound or outbound.
pub(crate) struct Connection {
    context: Arc<S2sContext>,
    config: Arc<rookery_stream::Config>,
    socket: BufferedSocket,
    stream: Stream,
    inbound: InboundHalf,
    outbound: Option<OutboundHalf>,
    /// A signal that never fires. The I/O loop waits on it while the connection serves no outbound queue.
    nothing: Arc<Notify>,
    /// Counts an inbound connection against the connection limits; `None` for an outbound one.
    place: Option<ConnectionSlot>,
    /// The certificate of an incoming peer until it has authenticated, to explain a failure.
    identity: Option<ServerIdentity>,
    /// Requests to send our stanzas on this inbound stream. `read` counts those that the peer has acknowledged.
    orders: Channel<SendOrder>,
    is_offered: bool,
    read: u32,
    /// A pending `<resume/>`: the stream id, and how many of our stanzas the peer has handled on it.
    resumes: Option<(String, u32)>,
    verdicts: Channel<(Claim, Verdict)>,
    /// The time by which the peer must have authenticated, or have closed its side of a closing stream.
    deadline: Option<Instant>,
    /// When a write last made progress, or the write buffer was last empty.
    took: Instant,
    /// Set if the stream is to close gracefully: the latest time to do so.
    leaves: Option<Instant>,
    has_left: bool,
    /// Reading has stopped. After a graceful close, `last` holds the final bytes to send.
    has_ended: bool,
    last: Option<Vec<u8>>,
}

// === impl Connection ===

impl Connection {
    /// Creates an inbound connection.
    pub(crate) fn accepted(
        context: &Arc<S2sContext>,
        socket: BufferedSocket,
        stream: Stream,
        place: ConnectionSlot,
        identity: ServerIdentity,
    ) -> Self {
        let mut connection = Self::new(context, socket, stream);
        let time_limit = Duration::from_secs(connection.config.negotiation_timeout_seconds);
        connection.deadline = Some(connection.took + time_limit);
        connection.place = Some(place);
        connection.identity = Some(identity);
        connection
    }

    /// Creates an outbound connection that sends the queued stanzas of the route named in `order`.
    pub(crate) fn opened(
        context: &Arc<S2sContext>,
        socket: BufferedSocket,
        stream: Stream,
        order: SendOrder,
    ) -> Self {
        let mut connection = Self::new(context, socket, stream);
        let mut outbound =
            OutboundHalf::new(context, order, &connection.socket, &connection.stream);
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

    fn new(context: &Arc<S2sContext>, socket: BufferedSocket, stream: Stream) -> Self {
        Self {
            context: Arc::clone(context),
            config: context.connector.stream.keep(),
            socket,
            stream,
            inbound: InboundHalf::new(context),
            outbound: None,
            nothing: Arc::default(),
            place: None,
            identity: None,
            orders: None,
            is_offered: false,
            read: 0,
            resumes: None,
            verdicts: None,
            deadline: None,
            took: context.clock.now(),
            leaves: None,
            has_left: false,
            has_ended: false,
            last: None,
        }
    }

    /// Runs the connection until it ends, and returns the outcome for the metrics.
    pub(crate) async fn run(mut self) -> Attempt {
        let mut drain = self.context.drain.clone();
        let leave = self
            .place
            .as_ref()
            .map(ConnectionSlot::leave)
            .unwrap_or_default();
        let mut effects = Vec::new();
        // Process bytes that arrived together with the end of the negotiation.
        self.stream.receive(&[], &mut effects);
        loop {
            self.carry_out(effects);
            self.resume().await;
            self.exchange();
            if self.has_ended {
                return self.end().await;
            }
            effects = Vec::new();
            if self.leave_if_due(&mut effects) {
                continue;
            }
            let (next, wake, taken) = (self.next_timer(), self.wake(), self.inbound.taken());
            let is_staying = self.leaves.is_none() && self.takes_stanzas();
            let may_read = self.inbound.may_read(self.stream.is_bidirectional());
            tokio::select! {
                moved = self.socket.next(may_read) => match moved {
                    Ok(moved) => self.moved(moved, &mut effects),
                    Err(_) => self.has_ended = true,
                },
                () = self.inbound.may_dispatch() => {}
                () = wake.notified() => {}
                () = taken.notified() => self.has_ended = true,
                Some(order) = next_of(&mut self.orders), if self.outbound.is_none() && !self.has_left => self.join(order),
                Some((claim, verdict)) = next_of(&mut self.verdicts) => {
                    self.stream.verified(&claim, verdict, &mut effects);
                }
                () = sleep_until(next) => self.handle_timer(&mut effects),
                () = drain.draining(), if is_staying => self.leave_soon(),
                () = leave.notified(), if is_staying => self.leave_soon(),
            }
        }
    }

    /// Whether the other server may send stanzas.
    fn takes_stanzas(&self) -> bool {
        self.place.is_some() || self.stream.is_bidirectional()
    }

    fn wake(&self) -> Arc<Notify> {
        let outbound = self.outbound.as_ref().map(OutboundHalf::wake);
        outbound.unwrap_or_else(|| Arc::clone(&self.nothing))
    }

    fn moved(&mut self, moved: SocketEvent, effects: &mut Vec<Effect>) {
        match moved {
            SocketEvent::Read(received) if received.is_empty() => self.has_ended = true,
            SocketEvent::Read(received) => {
                self.stream.receive(&received, effects);
                let is_stanza = |it: &&Effect| matches!(it, Effect::Stanza(_) | Effect::Fault(_));
                let stanzas = effects.iter().filter(is_stanza).count();
                self.inbound.spend(received.len(), stanzas);
            }
            SocketEvent::Written => self.took = self.context.clock.now(),
        }
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        if self.socket.is_quiet() {
            self.took = self.context.clock.now();
        }
        for effect in effects {
            match effect {
                Effect::Send(bytes) => self.socket.queue_write(&bytes),
                Effect::Stanza(stanza) => self.inbound.take(Ok(stanza)),
                Effect::Fault(fault) => self.inbound.take(Err(fault)),
                Effect::Verify(claim) => self.verify(claim),
                Effect::Failed(cause) => self.log_failure(&cause),
                Effect::Rejected(cause) => {
                    self.context.metrics.rejected.increment();
                    tracing::info!(domain = self.stream.peer(), cause, "s2s stanza rejected");
                }
                Effect::Proved(pair) => {
                    (self.deadline, self.identity) = (None, None);
                    self.withdraw();
                    if let Some(place) = &self.place {
                        place.proved(pair);
                    }
                }
                Effect::AuthRefused(pair, verdict) => {
                    tracing::debug!(
                        domain = pair.remote,
                        ?verdict,
                        "the peer refused to authenticate a local domain"
                    );
                    if let Some(outbound) = &self.outbound {
                        outbound.move_to_own_route(&pair);
                    }
                }
                Effect::StreamManagement(management) => {
                    if let Err(error) = self.manage(management) {
                        let mut last = Vec::new();
                        self.stream.fail(&error, &mut last);
                        return self.carry_out(last);
                    }
                }
                Effect::End(last) => (self.has_ended, self.last) = (true, Some(last)),
                Effect::StartTls => {}
            }
        }
    }

    fn peer_address(&self) -> Option<SocketAddr> {
        self.place
            .as_ref()
            .map(ConnectionSlot::peer)
            .or(self.socket.peer)
    }

    /// Logs a failure, with what is wrong with the certificate of a peer that has not authenticated.
    fn log_failure(&self, cause: &str) {
        let domain = self.stream.peer();
        let unproven = self.identity.as_ref().zip(domain);
        let unproven = unproven.and_then(|(identity, domain)| identity.proves(domain).err());
        let detail = unproven.map(|reason| format!("; peer certificate not accepted: {reason}"));
        let cause = format_args!("{cause}{}", detail.as_deref().unwrap_or_default());
        failure_log::log(self.peer_address(), domain, cause);
    }

    /// Handles a stream management element (XEP-0198).
    fn manage(&mut self, management: StreamManagement) -> Result<(), StreamError> {
        let (socket, inbound, stream) = (&mut self.socket, &mut self.inbound, &self.stream);
        match (management, &mut self.outbound) {
            (StreamManagement::Ask, _) => inbound.ask(),
            (StreamManagement::Enable { .. }, _) if inbound.is_managed => {
                socket.queue_write(&failed(Condition::UnexpectedRequest));
            }
            (StreamManagement::Enable { can_resume }, outbound) => {
                socket.queue_write(&inbound.enable(stream, can_resume));
                if let Some(outbound) = outbound {
                    outbound.managed(inbound.resumable());
                }
            }
            (StreamManagement::Resume(id, read), _) => self.resumes = Some((id, read)),
            (StreamManagement::Acknowledged(count), Some(outbound)) => {
                if !outbound.acknowledged(count) {
                    return Err(too_high(count, outbound.written()));
                }
            }
            (StreamManagement::Enabled(id), Some(outbound)) => outbound.enabled(id, inbound),
            (StreamManagement::Resumed(count), Some(outbound)) => outbound.resumed(count),
            (StreamManagement::Failed(count), Some(outbound)) => {
                inbound.begin();
                outbound.failed(count, socket);
            }
            // The peer's response is unsolicited, because this server sends no stanzas on this stream.
            (_, None) => {}
        }
        Ok(())
    }

    /// Answers the peer's request to resume an earlier stream (XEP-0198 §5).
    async fn resume(&mut self) {
        let Some((id, read)) = self.resumes.take() else {
            return;
        };
        let resumed = self.inbound.resume(&self.stream, &id).await;
        if resumed.is_some() {
            self.read = read;
        }
        let answer = resumed.unwrap_or_else(|| failed(Condition::ItemNotFound));
        self.socket.queue_write(&answer);
    }

    /// Dispatches received stanzas, acknowledges those that are delivered, stored or bounced, and writes queued ones.
    fn exchange(&mut self) {
        if !self.inbound.dispatch() {
            self.has_ended = true;
            return;
        }
        if let Some(acknowledgement) = self.inbound.acknowledgement() {
            self.socket.queue_write(acknowledgement.as_bytes());
        }
        self.offer();
        if let Some(outbound) = &mut self.outbound {
            outbound.write(&mut self.stream, &mut self.socket, self.leaves.is_some());
        }
    }

    /// Offers an inbound bidirectional stream for our stanzas, once the peer has begun to use it (XEP-0288).
    fn offer(&mut self) {
        let is_free = !self.is_offered && self.outbound.is_none() && self.leaves.is_none();
        if !is_free || !self.stream.is_bidirectional() || !self.inbound.has_begun() {
            return;
        }
        let Some(peer) = self.stream.proven_peer().filter(|_| self.place.is_some()) else {
            return;
        };
        let (orders, _) = self.orders.get_or_insert_with(|| mpsc::channel(1));
        let pairs = self.stream.pairs().iter();
        let pairs = pairs.filter(|(_, remote)| *remote == peer);
        let carrier = BidiStream {
            id: self.inbound.resumable().map(str::to_owned),
            locals: pairs.map(|(local, _)| local.to_owned()).collect(),
            orders: orders.clone(),
        };
        self.context.bidi_streams.add(peer, carrier);
        self.is_offered = true;
    }

    fn withdraw(&mut self) {
        if std::mem::take(&mut self.is_offered)
            && let (Some(peer), Some((orders, _))) = (self.stream.proven_peer(), &self.orders)
        {
            self.context.bidi_streams.remove(peer, orders);
        }
    }

    fn join(&mut self, order: SendOrder) {
        let mut outbound = OutboundHalf::new(&self.context, order, &self.socket, &self.stream);
        outbound.join(&self.inbound, self.read);
        self.outbound = Some(outbound);
        self.is_offered = false;
    }

    /// Starts to verify a dialback key with the authoritative server of the claimed domain.
    fn verify(&mut self, claim: Claim) {
        let (verdicts, _) = self.verdicts.get_or_insert_with(|| mpsc::channel(16));
        let (context, verdicts) = (Arc::clone(&self.context), verdicts.clone());
        let peer = self.socket.peer.map(|peer| peer.ip());
        let (id, turn) = (
            self.stream.id(),
            peer.and_then(|it| context.admission.verification(it)),
        );
        let address = self.peer_address();
        let verifying = async move {
            let verdict = if turn.is_some() {
                let verified = connect::verify(&context.connector, &claim, id).await;
                verified.unwrap_or_else(|failure| {
                    let cause = format_args!("dialback key cannot be verified: {failure}");
                    failure_log::log(address, Some(&claim.remote), cause);
                    Verdict::Error(failure.condition())
                })
            } else {
                Verdict::Error(Condition::ResourceConstraint)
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
async fn next_of<T>(channel: &mut Channel<T>) -> Option<T> {
    match channel {
        Some((_, receiver)) => receiver.recv().await,
        None => pending().await,
    }
}

/// The stream error for a peer that acknowledges more stanzas than were sent (XEP-0198 §6).
fn too_high(read: u32, sent: u32) -> StreamError {
    let too_high = Element::new("handled-count-too-high", ns::STREAM_MANAGEMENT)
        .with_attribute("h", read.to_string())
        .with_attribute("send-count", sent.to_string());
    StreamError::new(StreamCondition::UndefinedCondition).with_application(too_high)
}

/// Serialises the `<failed/>` element of XEP-0198.
fn failed(condition: Condition) -> Vec<u8> {
    let (namespace, conditions) = (ns::STREAM_MANAGEMENT, ns::STANZA_ERRORS);
    let condition = condition.as_str();
    format!("<failed xmlns='{namespace}'><{condition} xmlns='{conditions}'/></failed>").into()
}

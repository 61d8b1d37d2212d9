//! An open stream with another server: what that one says is taken, and what this one has for it is sent.

mod ending;

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{Condition, StreamCondition, StreamError, ns};
use rookery_tls::ServerIdentity;
use rookery_xml::Element;
use tokio::sync::{Notify, mpsc};
use tokio::time::{Instant, sleep_until};

use crate::admission::Place;
use crate::connect;
use crate::dialback::Verdict;
use crate::failure_log;
use crate::line::{Line, Moved};
use crate::metrics::Attempt;
use crate::sending::{Order, Sending};
use crate::stream::{Claim, Effect, Management, Stream};
use crate::taking::Taking;
use crate::two_way::Carrier;
use crate::world::World;

/// A channel to the connection. Most need none, and it takes much memory.
type Channel<T> = Option<(mpsc::Sender<T>, mpsc::Receiver<T>)>;

/// The connection.
pub(crate) struct Connection {
    world: Arc<World>,
    config: Arc<rookery_stream::Config>,
    line: Line,
    stream: Stream,
    taking: Taking,
    sending: Option<Sending>,
    /// Wakes nobody.
    nothing: Arc<Notify>,
    /// Its place among those of other servers, if it is one.
    place: Option<Place>,
    /// The certificate of an incoming peer until it has authenticated, to explain a failure.
    identity: Option<ServerIdentity>,
    /// Ways that a stream of the other server is to carry, and how many stanzas of ours that one has read on it.
    orders: Channel<Order>,
    is_offered: bool,
    read: u32,
    /// The stream that the other server wants to take up again, and how many stanzas of ours it has read on that.
    resumes: Option<(String, u32)>,
    verdicts: Channel<(Claim, Verdict)>,
    /// By when the other server has to have proved a domain, or to end its side of the stream.
    deadline: Option<Instant>,
    /// When it last took something of what is written, or had taken everything.
    took: Instant,
    /// The stream is to end in order, at the latest then.
    leaves: Option<Instant>,
    has_left: bool,
    /// Nothing more is read. These are the last words if the stream has ended in order.
    has_ended: bool,
    last: Option<Vec<u8>>,
}

// === impl Connection ===

impl Connection {
    /// Of another server.
    pub(crate) fn accepted(
        world: &Arc<World>,
        line: Line,
        stream: Stream,
        place: Place,
        identity: ServerIdentity,
    ) -> Self {
        let mut connection = Self::new(world, line, stream);
        let patience = Duration::from_secs(connection.config.negotiation_timeout_seconds);
        connection.deadline = Some(connection.took + patience);
        connection.place = Some(place);
        connection.identity = Some(identity);
        connection
    }

    /// Of this one, for what the order says.
    pub(crate) fn opened(world: &Arc<World>, line: Line, stream: Stream, order: Order) -> Self {
        let mut connection = Self::new(world, line, stream);
        let mut sending = Sending::new(world, order, &connection.line, &connection.stream);
        let Self {
            taking,
            line,
            stream,
            ..
        } = &mut connection;
        sending.begin(stream, taking, line);
        connection.sending = Some(sending);
        connection
    }

    fn new(world: &Arc<World>, line: Line, stream: Stream) -> Self {
        Self {
            world: Arc::clone(world),
            config: world.reach.stream.keep(),
            line,
            stream,
            taking: Taking::new(world),
            sending: None,
            nothing: Arc::default(),
            place: None,
            identity: None,
            orders: None,
            is_offered: false,
            read: 0,
            resumes: None,
            verdicts: None,
            deadline: None,
            took: world.clock.now(),
            leaves: None,
            has_left: false,
            has_ended: false,
            last: None,
        }
    }

    /// Talks with the other server to the end, and says how far it has come.
    pub(crate) async fn run(mut self) -> Attempt {
        let mut drain = self.world.drain.clone();
        let leave = self.place.as_ref().map(Place::leave).unwrap_or_default();
        let mut effects = Vec::new();
        // What came with the last word of the negotiation.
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
            let (next, wake, taken) = (self.next_look(), self.wake(), self.taking.taken());
            let is_staying = self.leaves.is_none() && self.takes_stanzas();
            let may_read = self.taking.may_read(self.stream.is_two_way());
            tokio::select! {
                moved = self.line.next(may_read) => match moved {
                    Ok(moved) => self.moved(moved, &mut effects),
                    Err(_) => self.has_ended = true,
                },
                () = self.taking.may_hand_over() => {}
                () = wake.notified() => {}
                () = taken.notified() => self.has_ended = true,
                Some(order) = next_of(&mut self.orders), if self.sending.is_none() && !self.has_left => self.join(order),
                Some((claim, verdict)) = next_of(&mut self.verdicts) => {
                    self.stream.verified(&claim, verdict, &mut effects);
                }
                () = sleep_until(next) => self.look(&mut effects),
                () = drain.draining(), if is_staying => self.leave_soon(),
                () = leave.notified(), if is_staying => self.leave_soon(),
            }
        }
    }

    /// Whether the other server may send stanzas.
    fn takes_stanzas(&self) -> bool {
        self.place.is_some() || self.stream.is_two_way()
    }

    fn wake(&self) -> Arc<Notify> {
        let sending = self.sending.as_ref().map(Sending::wake);
        sending.unwrap_or_else(|| Arc::clone(&self.nothing))
    }

    fn moved(&mut self, moved: Moved, effects: &mut Vec<Effect>) {
        match moved {
            Moved::Read(received) if received.is_empty() => self.has_ended = true,
            Moved::Read(received) => {
                self.stream.receive(&received, effects);
                let is_stanza = |it: &&Effect| matches!(it, Effect::Stanza(_) | Effect::Fault(_));
                let stanzas = effects.iter().filter(is_stanza).count();
                self.taking.spend(received.len(), stanzas);
            }
            Moved::Written => self.took = self.world.clock.now(),
        }
    }

    fn carry_out(&mut self, effects: Vec<Effect>) {
        if self.line.is_quiet() {
            self.took = self.world.clock.now();
        }
        for effect in effects {
            match effect {
                Effect::Send(bytes) => self.line.say(&bytes),
                Effect::Stanza(stanza) => self.taking.take(Ok(stanza)),
                Effect::Fault(fault) => self.taking.take(Err(fault)),
                Effect::Verify(claim) => self.verify(claim),
                Effect::Failed(cause) => self.log_failure(&cause),
                Effect::Rejected(cause) => {
                    self.world.metrics.rejected.increment();
                    tracing::info!(domain = self.stream.peer(), cause, "s2s stanza rejected");
                }
                Effect::Proved(pair) => {
                    (self.deadline, self.identity) = (None, None);
                    self.withdraw();
                    if let Some(place) = &self.place {
                        place.proved(pair);
                    }
                }
                Effect::Disbelieved(pair, verdict) => {
                    tracing::debug!(
                        domain = pair.remote,
                        ?verdict,
                        "one of our domains is not believed"
                    );
                    if let Some(sending) = &self.sending {
                        sending.set_apart(&pair);
                    }
                }
                Effect::Management(management) => {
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
        self.place.as_ref().map(Place::peer).or(self.line.peer)
    }

    /// Logs a failure, with what is wrong with the certificate of a peer that has not authenticated.
    fn log_failure(&self, cause: &str) {
        let domain = self.stream.peer();
        let unproven = self.identity.as_ref().zip(domain);
        let unproven = unproven.and_then(|(identity, domain)| identity.proves(domain).err());
        let detail = unproven.map(|reason| format!("; its certificate: {reason}"));
        let cause = format_args!("{cause}{}", detail.as_deref().unwrap_or_default());
        failure_log::log(self.peer_address(), domain, cause);
    }

    /// Carries out what is said about acknowledgements (XEP-0198).
    fn manage(&mut self, management: Management) -> Result<(), StreamError> {
        let (line, taking, stream) = (&mut self.line, &mut self.taking, &self.stream);
        match (management, &mut self.sending) {
            (Management::Ask, _) => taking.ask(),
            (Management::Enable { .. }, _) if taking.is_managed => {
                line.say(&failed(Condition::UnexpectedRequest));
            }
            (Management::Enable { can_resume }, sending) => {
                line.say(&taking.enable(stream, can_resume));
                if let Some(sending) = sending {
                    sending.managed(taking.resumable());
                }
            }
            (Management::Resume(id, read), _) => self.resumes = Some((id, read)),
            (Management::Acknowledged(count), Some(sending)) => {
                if !sending.acknowledged(count) {
                    return Err(too_high(count, sending.written()));
                }
            }
            (Management::Enabled(id), Some(sending)) => sending.enabled(id, taking),
            (Management::Resumed(count), Some(sending)) => sending.resumed(count),
            (Management::Failed(count), Some(sending)) => {
                taking.begin();
                sending.failed(count, line);
            }
            // It was not asked for that.
            (_, None) => {}
        }
        Ok(())
    }

    /// The other server goes on where an earlier connection broke (XEP-0198 §5), if that can be.
    async fn resume(&mut self) {
        let Some((id, read)) = self.resumes.take() else {
            return;
        };
        let resumed = self.taking.resume(&self.stream, &id).await;
        if resumed.is_some() {
            self.read = read;
        }
        let answer = resumed.unwrap_or_else(|| failed(Condition::ItemNotFound));
        self.line.say(&answer);
    }

    /// Hands over what was taken, acknowledges what is settled, and sends what waits.
    fn exchange(&mut self) {
        if !self.taking.hand_over() {
            self.has_ended = true;
            return;
        }
        if let Some(acknowledgement) = self.taking.acknowledgement() {
            self.line.say(acknowledgement.as_bytes());
        }
        self.offer();
        if let Some(sending) = &mut self.sending {
            sending.write(&mut self.stream, &mut self.line, self.leaves.is_some());
        }
    }

    /// Lets a stream of the other server carry our stanzas, once that one has begun to use it (XEP-0288).
    fn offer(&mut self) {
        let is_free = !self.is_offered && self.sending.is_none() && self.leaves.is_none();
        if !is_free || !self.stream.is_two_way() || !self.taking.has_begun() {
            return;
        }
        let Some(peer) = self.stream.proven_peer().filter(|_| self.place.is_some()) else {
            return;
        };
        let (orders, _) = self.orders.get_or_insert_with(|| mpsc::channel(1));
        let pairs = self.stream.pairs().iter();
        let pairs = pairs.filter(|(_, remote)| *remote == peer);
        let carrier = Carrier {
            id: self.taking.resumable().map(str::to_owned),
            locals: pairs.map(|(local, _)| local.to_owned()).collect(),
            orders: orders.clone(),
        };
        self.world.two_way.add(peer, carrier);
        self.is_offered = true;
    }

    fn withdraw(&mut self) {
        if std::mem::take(&mut self.is_offered)
            && let (Some(peer), Some((orders, _))) = (self.stream.proven_peer(), &self.orders)
        {
            self.world.two_way.remove(peer, orders);
        }
    }

    fn join(&mut self, order: Order) {
        let mut sending = Sending::new(&self.world, order, &self.line, &self.stream);
        sending.join(&self.taking, self.read);
        self.sending = Some(sending);
        self.is_offered = false;
    }

    /// Asks the server of a domain whether the other one speaks for it.
    fn verify(&mut self, claim: Claim) {
        let (verdicts, _) = self.verdicts.get_or_insert_with(|| mpsc::channel(16));
        let (world, verdicts) = (Arc::clone(&self.world), verdicts.clone());
        let peer = self.line.peer.map(|peer| peer.ip());
        let (id, turn) = (
            self.stream.id(),
            peer.and_then(|it| world.admission.verification(it)),
        );
        let address = self.peer_address();
        let verifying = async move {
            let verdict = if turn.is_some() {
                let verified = connect::verify(&world.reach, &claim, id).await;
                verified.unwrap_or_else(|failure| {
                    let cause = format_args!("dialback key cannot be verified: {failure}");
                    failure_log::log(address, Some(&claim.remote), cause);
                    Verdict::Error(failure.condition())
                })
            } else {
                Verdict::Error(Condition::ResourceConstraint)
            };
            drop(turn);
            // The connection may have ended.
            drop(verdicts.send((claim, verdict)).await);
        };
        if self.world.scope.spawn("s2s-verify", verifying).is_err() {
            tracing::debug!("the node ends, and a key is not verified");
        }
    }
}

/// What comes by a channel.
async fn next_of<T>(channel: &mut Channel<T>) -> Option<T> {
    match channel {
        Some((_, receiver)) => receiver.recv().await,
        None => pending().await,
    }
}

/// The other server has read more stanzas than were sent (XEP-0198 §6).
fn too_high(read: u32, sent: u32) -> StreamError {
    let too_high = Element::new("handled-count-too-high", ns::STREAM_MANAGEMENT)
        .with_attribute("h", read.to_string())
        .with_attribute("send-count", sent.to_string());
    StreamError::new(StreamCondition::UndefinedCondition).with_application(too_high)
}

/// A request of XEP-0198 that is refused.
fn failed(condition: Condition) -> Vec<u8> {
    let (namespace, conditions) = (ns::STREAM_MANAGEMENT, ns::STANZA_ERRORS);
    let condition = condition.as_str();
    format!("<failed xmlns='{namespace}'><{condition} xmlns='{conditions}'/></failed>").into()
}

//! The sending half of a stream: writes the queued stanzas and processes the peer's acks (XEP-0198).

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{Routed, ServiceStanza, Stanzas, Unreachable};
use rookery_stanza::{Condition, IqType, Kind, StreamCondition, StreamError, ns};
use rookery_xml::escape_attribute;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::context::S2sContext;
use crate::envelope::error_in_place_of;
use crate::inbound::InboundHalf;
use crate::large_stanzas::is_about_size;
use crate::link::{ACK_REQUEST, Link, Resumable, WriteBatch};
use crate::metrics::Direction;
use crate::pair::{Pair, Route};
use crate::servers::{Servers, count};
use crate::socket::BufferedSocket;
use crate::stream::{Effect, Stream};

/// How long the peer may stop reading, or take to respond.
pub(crate) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Asks a stream to send the queued stanzas of a route.
#[derive(Debug)]
pub(crate) struct SendOrder {
    pub(crate) servers: Servers,
    pub(crate) route: Route,
    /// The local domain that has stanzas queued.
    pub(crate) local: String,
    /// Receives the outcome when the stream stops carrying the route.
    pub(crate) ended: oneshot::Sender<End>,
}

/// How a stream ended, as reported to the task whose queued stanzas it was sending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The queue was empty and this server closed the stream.
    Over,
    /// The peer received some stanzas.
    Progress,
    /// The peer received no stanzas.
    Nothing,
}

/// The sending half of a stream. It sends the queued stanzas of one route (a remote domain).
pub(crate) struct OutboundHalf {
    context: Arc<S2sContext>,
    order: SendOrder,
    wake: Arc<Notify>,
    /// Waiting for the response to `<resume/>` or `<enable/>`.
    is_resuming: bool,
    is_enabling: bool,
    /// Stream management is enabled.
    is_managed: bool,
    /// Since when this server has waited for a stream management response, and for a dialback result.
    asked: Option<Instant>,
    claimed: Option<Instant>,
    /// When stanzas were last written to the stream.
    pub(crate) wrote: Instant,
    end: End,
}

// === impl OutboundHalf ===

impl OutboundHalf {
    pub(crate) fn new(
        context: &Arc<S2sContext>,
        order: SendOrder,
        socket: &BufferedSocket,
        stream: &Stream,
    ) -> Self {
        let wake = order.servers.shared().with(&order.route, |link| {
            (link.peer, link.is_there) = (socket.peer, true);
            link.ascii_domain = stream.ascii_peer().map(str::to_owned);
            Arc::clone(&link.wake)
        });
        Self {
            context: Arc::clone(context),
            wake: wake.unwrap_or_default(),
            order,
            is_resuming: false,
            is_enabling: false,
            is_managed: false,
            asked: None,
            claimed: None,
            wrote: context.clock.now(),
            end: End::Nothing,
        }
    }

    /// On an outbound stream: resumes the previous stream, or enables stream management.
    pub(crate) fn begin(
        &mut self,
        stream: &Stream,
        inbound: &mut InboundHalf,
        socket: &mut BufferedSocket,
    ) {
        let previous = self.link(|link| {
            (link.is_missed, link.is_bidirectional) = (false, stream.is_bidirectional());
            link.resumable.take()
        });
        if !stream.acknowledges() {
            self.link(|link| link.begin(None, 0));
        } else if let Some(Some(Resumable::ByUs {
            id,
            local,
            received,
        })) = previous
        {
            let count = inbound.take_over(&received);
            let namespace = ns::STREAM_MANAGEMENT;
            let mut resume =
                format!("<resume xmlns='{namespace}' h='{count}' previd='").into_bytes();
            escape_attribute(&id, &mut resume);
            resume.extend_from_slice(b"'/>");
            socket.queue_write(&resume);
            let received = Arc::clone(&inbound.received);
            self.link(|link| {
                link.resumable = Some(Resumable::ByUs {
                    id,
                    local,
                    received,
                });
            });
            self.is_resuming = true;
            self.asked = Some(self.context.clock.now());
        } else {
            self.enable(socket);
        }
    }

    fn enable(&mut self, socket: &mut BufferedSocket) {
        let namespace = ns::STREAM_MANAGEMENT;
        socket.queue_write(format!("<enable xmlns='{namespace}' resume='true'/>").as_bytes());
        (self.is_resuming, self.is_enabling) = (false, true);
        self.asked = Some(self.context.clock.now());
    }

    /// Handles `<enabled/>`.
    pub(crate) fn enabled(&mut self, id: Option<String>, inbound: &mut InboundHalf) {
        if std::mem::take(&mut self.is_enabling) {
            let received = inbound.count_anew();
            (self.is_managed, self.asked) = (true, None);
            let local = self.order.local.clone();
            let resumable = id.map(|id| Resumable::ByUs {
                id,
                local,
                received,
            });
            self.link(|link| link.begin(resumable, 0));
        }
    }

    /// Starts counting acks after the peer has enabled stream management on its own stream. Stanzas written earlier
    /// count as delivered.
    pub(crate) fn managed(&mut self, id: Option<&str>) {
        let through = self.link(Link::all_written).unwrap_or_default();
        self.through(&through);
        self.is_managed = true;
        let resumable = id.map(|id| Resumable::ByThem(id.to_owned()));
        self.link(|link| link.begin(resumable, 0));
    }

    /// Continues on a resumed stream: drops the `count` stanzas that the peer has handled, and resends the rest.
    pub(crate) fn resumed(&mut self, count: u32) {
        (self.is_resuming, self.is_managed, self.asked) = (false, true, None);
        self.acknowledged(count);
        self.link(Link::send_again);
    }

    /// Handles `<failed/>` in response to `<resume/>` or `<enable/>`.
    pub(crate) fn failed(&mut self, count: Option<u32>, socket: &mut BufferedSocket) {
        if let Some(count) = count.filter(|_| self.is_resuming) {
            self.acknowledged(count);
        }
        if self.is_resuming {
            self.enable(socket);
        } else if std::mem::take(&mut self.is_enabling) {
            self.asked = None;
            self.link(|link| link.begin(None, 0));
        }
    }

    /// Starts to send on an inbound stream, possibly a resumed one, on which the peer has handled `read` stanzas.
    pub(crate) fn join(&mut self, inbound: &InboundHalf, read: u32) {
        let id = inbound.resumable();
        let same = |link: &mut Link| match &link.resumable {
            Some(Resumable::ByThem(before)) => id == Some(before),
            _ => false,
        };
        if self.link(same) == Some(true) {
            return self.resumed(read);
        }
        let resumable = id.map(|id| Resumable::ByThem(id.to_owned()));
        self.is_managed = inbound.is_managed;
        self.link(|link| link.begin(resumable, read));
    }

    /// The signal that there are stanzas to send.
    pub(crate) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Writes the next batch once the previous one is written. A closing stream leaves the queue to the next stream.
    pub(crate) fn write(&mut self, stream: &mut Stream, socket: &mut BufferedSocket, leaves: bool) {
        if self.is_resuming || self.is_enabling || socket.unwritten() > 0 {
            return;
        }
        if !self.is_managed && socket.is_quiet() {
            let now = self.context.clock.now();
            let through = if leaves {
                self.link(Link::all_written)
            } else {
                self.link(|link| link.flush(now))
            };
            self.through(&through.unwrap_or_default());
        }
        if leaves {
            return;
        }
        let remote = self.order.route.remote.clone();
        let piece = self.link(|link| {
            link.is_managed = self.is_managed;
            let has_to_go = link.is_separate && !stream.is_ours();
            let is_authenticated = |local: &str| stream.may_send_as(local, &remote);
            let write = |link: &mut Link| link.write(is_authenticated, |bytes| stream.takes(bytes));
            (!has_to_go).then(|| write(link))
        });
        let piece = piece.flatten();
        let WriteBatch {
            mut bytes,
            unauthenticated,
            refused,
        } = piece.unwrap_or_default();
        if !bytes.is_empty() {
            self.wrote = self.context.clock.now();
            if self.is_managed {
                bytes.extend_from_slice(ACK_REQUEST);
                self.asked.get_or_insert(self.wrote);
            }
        }
        if !refused.is_empty() {
            self.bounce(refused, Unreachable::TooLarge);
        }
        self.claimed = self.claimed.filter(|_| stream.is_asked());
        for local in unauthenticated {
            self.claim(&Pair::new(&local, &remote), stream, &mut bytes);
        }
        socket.queue_write(&bytes);
    }

    /// Bounces stanzas that the peer does not accept.
    fn bounce(&self, refused: Vec<ServiceStanza>, why: Unreachable) {
        let (servers, context) = (self.order.servers.clone(), Arc::clone(&self.context));
        let stanzas = refused.iter().map(|outward| &outward.stanza);
        let results = stanzas.filter(|stanza| stanza.kind == Kind::Iq(IqType::Result));
        let errors = results.map(|result| Routed {
            content: Stanzas::One(error_in_place_of(result, Condition::PolicyViolation), None),
            permit: None,
        });
        let errors: Vec<_> = errors.collect();
        let giving = async move {
            servers.bounce(&context, refused, why).await;
            if let Some(passing) = context.inlet.pass(errors) {
                passing.await;
            }
        };
        if self.context.scope.spawn("s2s-refused", giving).is_err() {
            tracing::debug!("refused stanzas not bounced: the node is stopping");
        }
    }

    /// Handles a stream error from the peer: bounces the stanza that caused the error, if it can be identified.
    pub(crate) fn rejected(&mut self, error: &StreamError) {
        let now = self.context.clock.now();
        let too_large = |link: &mut Link| is_about_size(error).then(|| link.take_too_large(now))?;
        let objected = |link: &mut Link| link.has_unread().then(|| link.objected())?;
        if let Some((refused, through)) = self.link(too_large).flatten() {
            self.through(&through);
            self.bounce(vec![refused], Unreachable::TooLarge);
        } else if self.is_managed
            && may_be_about_a_stanza(error.condition)
            && let Some(refused) = self.link(objected).flatten()
        {
            self.bounce(vec![refused], Unreachable::Refused);
        } else {
            return;
        }
        // Bouncing the stanza counts as progress, so that this failed stream does not use up a reconnect attempt.
        self.end = End::Progress;
    }

    /// When a large written stanza counts as accepted, unless the peer refuses it before then.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.link(|link| link.held_until()).flatten()
    }

    /// Authenticates one more local domain on this stream, or moves it to another stream.
    fn claim(&mut self, pair: &Pair, stream: &mut Stream, out: &mut Vec<u8>) {
        let mut effects = Vec::new();
        if !stream.is_ours() {
            self.link(|link| link.is_separate = true);
        } else if stream.claim(pair, &mut effects) {
            self.claimed.get_or_insert(self.context.clock.now());
        } else {
            self.move_to_own_route(pair);
        }
        for effect in effects {
            if let Effect::Send(key) = effect {
                out.extend(key);
            }
        }
    }

    /// Moves a local domain that the peer rejects here to its own stream, where it may be accepted.
    pub(crate) fn move_to_own_route(&self, pair: &Pair) {
        let SendOrder { servers, route, .. } = &self.order;
        servers.move_to_own_route(&self.context, route, &pair.local);
    }

    /// Whether the peer has acknowledged everything written.
    pub(crate) fn is_read(&self) -> bool {
        self.link(|link| !link.has_unread()).unwrap_or(true)
    }

    /// Whether the stream should stop sending for its route now, which it does only with no stanza unacknowledged.
    pub(crate) fn is_dismissed(&self, stream: &Stream) -> bool {
        let is_over = self.link(|link| {
            let has_to_go = link.is_separate && !stream.is_ours();
            link.stanzas() == 0 && link.is_dismissed || has_to_go && !link.has_unread()
        });
        is_over.unwrap_or(true)
    }

    /// When the oldest outstanding response times out.
    pub(crate) fn due(&self) -> Option<Instant> {
        let due = [self.asked, self.claimed].into_iter().flatten().min()?;
        Some(due + RESPONSE_TIMEOUT)
    }

    /// Whether a dialback result is overdue.
    pub(crate) fn is_doubted(&self, now: Instant) -> bool {
        self.claimed
            .is_some_and(|claimed| claimed + RESPONSE_TIMEOUT <= now)
    }

    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.asked
            .is_some_and(|asked| asked + RESPONSE_TIMEOUT <= now)
    }

    /// Number of stanzas that the peer has acknowledged.
    pub(crate) fn read(&self) -> u32 {
        self.link(|link| link.acknowledged()).unwrap_or_default()
    }

    /// How many stanzas were written to the other server.
    pub(crate) fn written(&self) -> u32 {
        self.link(|link| link.written()).unwrap_or_default()
    }

    /// Stops waiting for dialback results, and moves those domains to their own streams.
    pub(crate) fn give_up(&mut self, stream: &mut Stream) {
        self.claimed = None;
        for pair in stream.give_up() {
            self.move_to_own_route(&pair);
        }
    }

    /// Applies an ack; false if `count` exceeds the number written.
    pub(crate) fn acknowledged(&mut self, count: u32) -> bool {
        let acknowledged = self.link(|link| (link.acknowledge(count), link.has_unread()));
        let (through, has_unread) = acknowledged.unwrap_or_default();
        let Some(through) = through else {
            return false;
        };
        if !has_unread {
            self.asked = None;
        } else if !through.is_empty() {
            // The remaining stanzas belong to a later ack request, so restart the timeout.
            self.asked = Some(self.context.clock.now());
        }
        self.through(&through);
        true
    }

    /// Counts these stanzas as delivered.
    fn through(&mut self, stanzas: &[ServiceStanza]) {
        if !stanzas.is_empty() {
            self.end = End::Progress;
        }
        let metrics = &self.context.metrics;
        metrics.queued.add(-count(stanzas.len()));
        for ServiceStanza { stanza, .. } in stanzas {
            let sent = metrics.stanzas.of(Direction::Out, stanza.kind.into());
            sent.increment();
            self.context.inlet.written(stanza.kind);
        }
    }

    /// Stops sending and reports the outcome to the route's task. `how` is `Over` if this server closed the stream.
    pub(crate) fn finish(mut self, how: End) {
        self.link(|link| (link.peer, link.is_bidirectional) = (None, false));
        let through = self.link(Link::release_flushed).unwrap_or_default();
        self.through(&through);
        if how == End::Over {
            self.end = how;
            self.link(|link| link.resumable = None);
        }
        if self.order.ended.send(self.end).is_err() {
            tracing::debug!("s2s stream outcome dropped: the node is stopping");
        }
    }

    /// Records the end of the stream. `is_missed`: the peer may have more stanzas, so this server must reconnect.
    pub(crate) fn broken(&self, is_over: bool, is_missed: bool) {
        self.link(|link| {
            link.is_missed = is_missed;
            if let Some(Resumable::ByThem(_)) = link.resumable
                && is_over
            {
                link.resumable = None;
            }
        });
    }

    fn link<T>(&self, act: impl FnOnce(&mut Link) -> T) -> Option<T> {
        self.order.servers.shared().with(&self.order.route, act)
    }
}

/// False for stream errors that are about the peer or the connection.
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

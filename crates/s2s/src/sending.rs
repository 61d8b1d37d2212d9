//! What this server sends by an open stream: what waits for the other one, and what that one has not acknowledged (XEP-0198).

use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{ForService, Routed, Stanzas, Unreachable};
use rookery_stanza::{Condition, IqType, Kind, StreamCondition, StreamError, ns};
use rookery_xml::escape_attribute;
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

use crate::envelope::error_in_place_of;
use crate::large_stanzas::is_about_size;
use crate::line::Line;
use crate::link::{ACK_REQUEST, Link, Piece, Resumable};
use crate::metrics::Direction;
use crate::pair::{Pair, Way};
use crate::servers::{Servers, count};
use crate::stream::{Effect, Stream};
use crate::taking::Taking;
use crate::world::World;

/// How long the other server may take nothing of what is written, or give no answer.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Has a stream carry what waits for its server.
#[derive(Debug)]
pub(crate) struct Order {
    pub(crate) servers: Servers,
    pub(crate) way: Way,
    /// The domain of ours for which there is something.
    pub(crate) local: String,
    /// Told what has become of it.
    pub(crate) ended: oneshot::Sender<End>,
}

/// What has become of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// Nothing was left to say, and this server has ended it.
    Over,
    /// The other server has got something.
    Progress,
    /// It has got nothing.
    Nothing,
}

/// One way, carried by a stream.
pub(crate) struct Sending {
    world: Arc<World>,
    order: Order,
    wake: Arc<Notify>,
    /// What the other server is to say first: whether it goes on with a stream, or acknowledges.
    is_resuming: bool,
    is_enabling: bool,
    /// The other server says what it has read.
    is_managed: bool,
    /// Since when it is to say something, and whether it believes us.
    asked: Option<Instant>,
    claimed: Option<Instant>,
    /// When something was last written.
    pub(crate) wrote: Instant,
    end: End,
}

// === impl Sending ===

impl Sending {
    pub(crate) fn new(world: &Arc<World>, order: Order, line: &Line, stream: &Stream) -> Self {
        let wake = order.servers.shared().with(&order.way, |link| {
            (link.peer, link.is_there) = (line.peer, true);
            link.ascii_domain = stream.ascii_peer().map(str::to_owned);
            Arc::clone(&link.wake)
        });
        Self {
            world: Arc::clone(world),
            wake: wake.unwrap_or_default(),
            order,
            is_resuming: false,
            is_enabling: false,
            is_managed: false,
            asked: None,
            claimed: None,
            wrote: world.clock.now(),
            end: End::Nothing,
        }
    }

    /// On a stream of this server: takes up the one whose connection broke, or begins another one.
    pub(crate) fn begin(&mut self, stream: &Stream, taking: &mut Taking, line: &mut Line) {
        let previous = self.link(|link| {
            (link.is_missed, link.is_two_way) = (false, stream.is_two_way());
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
            let count = taking.go_on(&received);
            let namespace = ns::STREAM_MANAGEMENT;
            let mut resume =
                format!("<resume xmlns='{namespace}' h='{count}' previd='").into_bytes();
            escape_attribute(&id, &mut resume);
            resume.extend_from_slice(b"'/>");
            line.say(&resume);
            let received = Arc::clone(&taking.received);
            self.link(|link| {
                link.resumable = Some(Resumable::ByUs {
                    id,
                    local,
                    received,
                });
            });
            self.is_resuming = true;
            self.asked = Some(self.world.clock.now());
        } else {
            self.enable(line);
        }
    }

    fn enable(&mut self, line: &mut Line) {
        let namespace = ns::STREAM_MANAGEMENT;
        line.say(format!("<enable xmlns='{namespace}' resume='true'/>").as_bytes());
        (self.is_resuming, self.is_enabling) = (false, true);
        self.asked = Some(self.world.clock.now());
    }

    /// The other server acknowledges from now on, as this one has asked.
    pub(crate) fn enabled(&mut self, id: Option<String>, taking: &mut Taking) {
        if std::mem::take(&mut self.is_enabling) {
            let received = taking.count_anew();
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

    /// The other server has asked for acknowledgements on its own stream. What was written before does not count.
    pub(crate) fn managed(&mut self, id: Option<&str>) {
        let through = self.link(Link::all_written).unwrap_or_default();
        self.through(&through);
        self.is_managed = true;
        let resumable = id.map(|id| Resumable::ByThem(id.to_owned()));
        self.link(|link| link.begin(resumable, 0));
    }

    /// The other server goes on with an earlier stream, of which it has read so many stanzas.
    pub(crate) fn resumed(&mut self, count: u32) {
        (self.is_resuming, self.is_managed, self.asked) = (false, true, None);
        self.acknowledged(count);
        self.link(Link::send_again);
    }

    /// It does not, or does not acknowledge at all.
    pub(crate) fn failed(&mut self, count: Option<u32>, line: &mut Line) {
        if let Some(count) = count.filter(|_| self.is_resuming) {
            self.acknowledged(count);
        }
        if self.is_resuming {
            self.enable(line);
        } else if std::mem::take(&mut self.is_enabling) {
            self.asked = None;
            self.link(|link| link.begin(None, 0));
        }
    }

    /// On a stream of the other server, on which it has read so many stanzas. It may have taken it up again by this name.
    pub(crate) fn join(&mut self, taking: &Taking, read: u32) {
        let id = taking.resumable();
        let same = |link: &mut Link| match &link.resumable {
            Some(Resumable::ByThem(before)) => id == Some(before),
            _ => false,
        };
        if self.link(same) == Some(true) {
            return self.resumed(read);
        }
        let resumable = id.map(|id| Resumable::ByThem(id.to_owned()));
        self.is_managed = taking.is_managed;
        self.link(|link| link.begin(resumable, read));
    }

    /// Wakes whoever takes care of the stream when there is something to send.
    pub(crate) fn wake(&self) -> Arc<Notify> {
        Arc::clone(&self.wake)
    }

    /// Writes the next piece of what waits, when the last one is written. What waits when the stream is to end goes by the next one.
    pub(crate) fn write(&mut self, stream: &mut Stream, line: &mut Line, leaves: bool) {
        if self.is_resuming || self.is_enabling || line.unwritten() > 0 {
            return;
        }
        if !self.is_managed && line.is_quiet() {
            let now = self.world.clock.now();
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
        let remote = self.order.way.remote.clone();
        let piece = self.link(|link| {
            link.is_managed = self.is_managed;
            let has_to_go = link.is_separate && !stream.is_ours();
            let is_believed = |local: &str| stream.speaks_for(local, &remote);
            let write = |link: &mut Link| link.write(is_believed, |bytes| stream.takes(bytes));
            (!has_to_go).then(|| write(link))
        });
        let piece = piece.flatten();
        let Piece {
            mut bytes,
            unbelieved,
            refused,
        } = piece.unwrap_or_default();
        if !bytes.is_empty() {
            self.wrote = self.world.clock.now();
            if self.is_managed {
                bytes.extend_from_slice(ACK_REQUEST);
                self.asked.get_or_insert(self.wrote);
            }
        }
        if !refused.is_empty() {
            self.give_back(refused, Unreachable::TooLarge);
        }
        self.claimed = self.claimed.filter(|_| stream.is_asked());
        for local in unbelieved {
            self.claim(&Pair::new(&local, &remote), stream, &mut bytes);
        }
        line.say(&bytes);
    }

    /// Bounces stanzas that the peer does not accept.
    fn give_back(&self, refused: Vec<ForService>, why: Unreachable) {
        let (servers, world) = (self.order.servers.clone(), Arc::clone(&self.world));
        let stanzas = refused.iter().map(|outward| &outward.stanza);
        let results = stanzas.filter(|stanza| stanza.kind == Kind::Iq(IqType::Result));
        let errors = results.map(|result| Routed {
            content: Stanzas::One(error_in_place_of(result, Condition::PolicyViolation), None),
            permit: None,
        });
        let errors: Vec<_> = errors.collect();
        let giving = async move {
            servers.give_back(&world, refused, why).await;
            if let Some(passing) = world.inlet.pass(errors) {
                passing.await;
            }
        };
        if self.world.scope.spawn("s2s-refused", giving).is_err() {
            tracing::debug!("refused stanzas not bounced: the node is stopping");
        }
    }

    /// The peer has closed the stream with an error. Bounces the stanza that caused it, if that is known.
    pub(crate) fn rejected(&mut self, error: &StreamError) {
        let now = self.world.clock.now();
        let too_large = |link: &mut Link| is_about_size(error).then(|| link.take_too_large(now))?;
        let objected = |link: &mut Link| link.has_unread().then(|| link.objected())?;
        if let Some((refused, through)) = self.link(too_large).flatten() {
            self.through(&through);
            self.give_back(vec![refused], Unreachable::TooLarge);
        } else if self.is_managed
            && may_be_about_a_stanza(error.condition)
            && let Some(refused) = self.link(objected).flatten()
        {
            self.give_back(vec![refused], Unreachable::Refused);
        } else {
            return;
        }
        // The queue has moved, so this stream does not use up a retry.
        self.end = End::Progress;
    }

    /// When the hold of a large stanza ends.
    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.link(|link| link.held_until()).flatten()
    }

    /// Has the other server believe us for one more domain, or has that go by another stream.
    fn claim(&mut self, pair: &Pair, stream: &mut Stream, out: &mut Vec<u8>) {
        let mut effects = Vec::new();
        if !stream.is_ours() {
            self.link(|link| link.is_separate = true);
        } else if stream.claim(pair, &mut effects) {
            self.claimed.get_or_insert(self.world.clock.now());
        } else {
            self.set_apart(pair);
        }
        for effect in effects {
            if let Effect::Send(key) = effect {
                out.extend(key);
            }
        }
    }

    /// The other server does not believe that this one speaks for a domain of ours; on a stream of its own it may.
    pub(crate) fn set_apart(&self, pair: &Pair) {
        let Order { servers, way, .. } = &self.order;
        servers.set_apart(&self.world, way, &pair.local);
    }

    /// Whether the other server has read all that was written.
    pub(crate) fn is_read(&self) -> bool {
        self.link(|link| !link.has_unread()).unwrap_or(true)
    }

    /// Whether the stream is not to carry this way any more, and nothing of it is left to say.
    pub(crate) fn is_dismissed(&self, stream: &Stream) -> bool {
        let is_over = self.link(|link| {
            let has_to_go = link.is_separate && !stream.is_ours();
            link.stanzas() == 0 && link.is_dismissed || has_to_go && !link.has_unread()
        });
        is_over.unwrap_or(true)
    }

    /// By when the other server has to say something.
    pub(crate) fn due(&self) -> Option<Instant> {
        let due = [self.asked, self.claimed].into_iter().flatten().min()?;
        Some(due + PATIENCE)
    }

    /// Whether the other server does not say if it believes us.
    pub(crate) fn is_doubted(&self, now: Instant) -> bool {
        self.claimed
            .is_some_and(|claimed| claimed + PATIENCE <= now)
    }

    pub(crate) fn is_late(&self, now: Instant) -> bool {
        self.asked.is_some_and(|asked| asked + PATIENCE <= now)
    }

    /// How many stanzas the other server has read.
    pub(crate) fn read(&self) -> u32 {
        self.link(|link| link.acknowledged()).unwrap_or_default()
    }

    /// How many stanzas were written to the other server.
    pub(crate) fn written(&self) -> u32 {
        self.link(|link| link.written()).unwrap_or_default()
    }

    /// Does not wait any more for the other server to say whether it believes us.
    pub(crate) fn give_up(&mut self, stream: &mut Stream) {
        self.claimed = None;
        for pair in stream.give_up() {
            self.set_apart(&pair);
        }
    }

    /// The other server has read so many stanzas; false if there were never so many.
    pub(crate) fn acknowledged(&mut self, count: u32) -> bool {
        let acknowledged = self.link(|link| (link.acknowledge(count), link.has_unread()));
        let (through, has_unread) = acknowledged.unwrap_or_default();
        let Some(through) = through else {
            return false;
        };
        if !has_unread {
            self.asked = None;
        } else if !through.is_empty() {
            // What is left was asked for later.
            self.asked = Some(self.world.clock.now());
        }
        self.through(&through);
        true
    }

    /// The other server has these.
    fn through(&mut self, stanzas: &[ForService]) {
        if !stanzas.is_empty() {
            self.end = End::Progress;
        }
        let metrics = &self.world.metrics;
        metrics.queued.add(-count(stanzas.len()));
        for ForService { stanza, .. } in stanzas {
            let sent = metrics.stanzas.of(Direction::Out, stanza.kind.into());
            sent.increment();
            self.world.inlet.written(stanza.kind);
        }
    }

    /// The stream carries this way no more. `how` is `Over` if this server has ended it.
    pub(crate) fn finish(mut self, how: End) {
        self.link(|link| (link.peer, link.is_two_way) = (None, false));
        let through = self.link(Link::release_flushed).unwrap_or_default();
        self.through(&through);
        if how == End::Over {
            self.end = how;
            self.link(|link| link.resumable = None);
        }
        if self.order.ended.send(self.end).is_err() {
            tracing::debug!("the node ends, and nobody asks what became of a stream");
        }
    }

    /// The stream has ended, in order or not. The other server may have something to say: then this one has to come back.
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
        self.order.servers.shared().with(&self.order.way, act)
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

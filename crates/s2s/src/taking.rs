//! What another server sends by an open stream: it goes to the homes, and what is settled is acknowledged (XEP-0198).

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_delivery::{Credit, InFlight, Load, Routed, Stanzas};
use rookery_lifecycle::{Rate, TokenBucket};
use rookery_stanza::{Stanza, StanzaFault, ns};
use rookery_xml::escape_attribute;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep_until};

use crate::metrics::Direction;
use crate::published;
use crate::received::{RESUMABLE, Received, settled};
use crate::stream::Stream;
use crate::world::World;

/// How much is read of a stream for both ways when no more may be under way: behind it, the other server says what it has read of ours.
const HELD: usize = 1024 * 1024;

/// So many stanzas are handed over together, so that an open stream overdraws its credit by few.
const AT_ONCE: usize = 64;

/// For how long a server that has said something is expected to say more.
const RECENT: Duration = Duration::from_secs(60);

/// What was taken.
pub(crate) struct Taking {
    world: Arc<World>,
    credit: Arc<Credit>,
    /// Whether the other server hears what is settled, and by what name it can take up the stream again.
    pub(crate) is_managed: bool,
    resumable: Option<String>,
    pub(crate) received: Arc<Mutex<Received>>,
    /// Which stream this is among all.
    number: u64,
    /// Read, and not handed over yet.
    held: VecDeque<Heard>,
    held_bytes: usize,
    /// What it has left of its rates, and until when nothing is read from it.
    stanzas: Option<TokenBucket>,
    bytes: Option<TokenBucket>,
    paused: Option<Instant>,
    /// When it last sent a stanza.
    pub(crate) heard: Instant,
}

/// A stanza of another server, or one that is refused by itself.
pub(crate) type Heard = Result<Stanza, Box<StanzaFault>>;

// === impl Taking ===

impl Taking {
    pub(crate) fn new(world: &Arc<World>) -> Self {
        let limits = world.settings.get();
        let in_flight = Load {
            stanzas: limits.in_flight_stanzas,
            bytes: limits.in_flight_bytes,
        };
        Self {
            world: Arc::clone(world),
            credit: Credit::new(in_flight),
            is_managed: false,
            resumable: None,
            received: Arc::default(),
            number: world.repeats.stream(),
            held: VecDeque::new(),
            held_bytes: 0,
            stanzas: None,
            bytes: None,
            paused: None,
            heard: world.clock.now(),
        }
    }

    pub(crate) fn resumable(&self) -> Option<&str> {
        self.resumable.as_deref()
    }

    /// Ends when more may be read; never while too much is held.
    pub(crate) fn may_read(&self, is_two_way: bool) -> impl Future<Output = ()> + use<> {
        let paused = self.paused;
        let has_room = self.held.is_empty() || (is_two_way && self.held_bytes < HELD);
        async move {
            if !has_room {
                return std::future::pending().await;
            }
            if let Some(until) = paused {
                sleep_until(until).await;
            }
        }
    }

    /// Ends when what is held can be handed over; never if nothing is.
    pub(crate) fn may_hand_over(&self) -> impl Future<Output = ()> + use<> {
        let held = (!self.held.is_empty()).then(|| Arc::clone(&self.credit));
        async move {
            match held {
                Some(credit) => available(&credit).await,
                None => std::future::pending().await,
            }
        }
    }

    /// Reads nothing for a while from who sends more than it may.
    pub(crate) fn spend(&mut self, bytes: usize, stanzas: usize) {
        let (limits, now) = (self.world.settings.get(), self.world.clock.now());
        let spend = |bucket: &mut Option<TokenBucket>, most: u32, tokens| {
            let rate = Rate::new(most, most.saturating_mul(2))?;
            let bucket = bucket.get_or_insert_with(|| TokenBucket::new(rate, now));
            bucket.spend(rate, tokens, now)
        };
        let for_stanzas = spend(&mut self.stanzas, limits.stanzas_per_second, stanzas);
        let pause = for_stanzas.max(spend(&mut self.bytes, limits.bytes_per_second, bytes));
        self.paused = pause.map(|pause| now + pause);
        if pause.is_some() {
            self.world.metrics.paused.increment();
        }
    }

    /// The other server has said this.
    pub(crate) fn take(&mut self, said: Heard) {
        self.heard = self.world.clock.now();
        self.held_bytes += size(&said);
        self.held.push_back(said);
    }

    /// Hands over what was said, until as much is under way as may be. False if another connection has the stream.
    pub(crate) fn hand_over(&mut self) -> bool {
        while !self.held.is_empty() && self.credit.is_within_limit() {
            if !self.hand_over_first(AT_ONCE) {
                return false;
            }
        }
        true
    }

    fn hand_over_first(&mut self, most: usize) -> bool {
        let mut stanzas = Vec::new();
        for _ in 0..most {
            let Some(said) = self.held.pop_front() else {
                break;
            };
            self.held_bytes -= size(&said);
            match said {
                Ok(stanza) => stanzas.push(stanza),
                Err(fault) => {
                    // What came before counts before.
                    if !self.submit(std::mem::take(&mut stanzas))
                        || !self.received.lock().take(1, Vec::new())
                    {
                        return false;
                    }
                    self.answer(fault.reply());
                }
            }
        }
        if self.held.is_empty() {
            // An idle stream keeps no large list.
            self.held = VecDeque::new();
        }
        self.submit(stanzas)
    }

    fn submit(&self, mut stanzas: Vec<Stanza>) -> bool {
        if stanzas.is_empty() {
            return true;
        }
        for stanza in &stanzas {
            let metrics = &self.world.metrics.stanzas;
            metrics.of(Direction::In, stanza.kind.into()).increment();
        }
        let all = stanzas.len();
        published::leave_out(&self.world, &mut stanzas);
        let (way, new) = (InFlight::default(), stanzas.len());
        let mut received = self.received.lock();
        if received.is_taken() {
            // The other server has come back by another connection, and sends them there again.
            return false;
        }
        let by = (self.number, self.heard);
        let (mut brought, mut settling) = (self.world.repeats).leave_out(stanzas, &way, by);
        settling.push(way.settling());
        received.take(all, settling);
        drop(received);
        (brought.len()..new).for_each(|_| self.world.metrics.repeated.increment());
        if self.world.nodes.is_none() {
            // Nothing has come to another one.
            for (_, id) in &mut brought {
                *id = None;
            }
        }
        let load = Load {
            stanzas: brought.len(),
            bytes: brought.iter().map(|(stanza, _)| stanza.size()).sum(),
        };
        // Not since it was read: it may have been held for long, and the homes refuse what is overdue.
        let permit = self.credit.take(load, self.world.clock.now().into_std());
        let permit = permit.by(&way);
        drop(way);
        self.world.inlet.submit(brought, permit);
        true
    }

    /// An answer to another server goes the way of all stanzas for it.
    fn answer(&self, reply: Option<Stanza>) {
        let Some(reply) = reply else { return };
        let routed = Routed {
            content: Stanzas::One(reply, None),
            permit: None,
        };
        if let Some(passing) = self.world.inlet.pass(vec![routed])
            && self.world.scope.spawn("s2s-answer", passing).is_err()
        {
            tracing::debug!("the node ends, and a faulty stanza is not answered");
        }
    }

    /// The other server asks what is settled (§4).
    pub(crate) fn ask(&self) {
        self.received.lock().ask(self.held.len());
    }

    /// Whether an acknowledgement would cover everything that was read, or the stream has none.
    pub(crate) fn is_settled(&self) -> bool {
        !self.is_managed || self.held.is_empty() && self.received.lock().is_settled()
    }

    pub(crate) fn is_asked(&self) -> bool {
        self.received.lock().is_asked()
    }

    /// Tells it, once everything is that there was when it asked.
    pub(crate) fn acknowledgement(&self) -> Option<String> {
        self.received.lock().answer().map(acknowledgement)
    }

    /// Nothing more comes. The rest is handed over at once, whatever the credit, since the next stream must not overtake it. Waits a
    /// little until all is settled, so that nothing comes again by that stream, and gives the last acknowledgement.
    pub(crate) async fn finish(&mut self) -> Option<String> {
        // A node that ends may have no time to settle the rest. The other server sends again what is not acknowledged.
        let is_left = self.is_managed && self.world.drain.is_draining();
        if !(is_left || self.hand_over_first(usize::MAX)) || !self.is_managed {
            return None;
        }
        settled(&self.received).await;
        let mut received = self.received.lock();
        (!received.is_taken()).then(|| acknowledgement(received.settled()))
    }

    /// Acknowledges from now on (§3), as the other server wants. It may be able to take up the stream again.
    pub(crate) fn enable(&mut self, stream: &Stream, can_resume: bool) -> Vec<u8> {
        let (namespace, id) = (ns::STREAM_MANAGEMENT, stream.id());
        if let Some(earlier) = self.resumable.take() {
            self.world.streams.left(&earlier, &self.received, true);
        }
        self.count_anew();
        let received = Arc::clone(&self.received);
        let peer = stream.proven_peer().filter(|_| can_resume);
        let keep = |peer: &str| (self.world.streams).keep(id.clone(), peer.to_owned(), received);
        if !peer.is_some_and(keep) {
            return format!("<enabled xmlns='{namespace}'/>").into();
        }
        let max = RESUMABLE.as_secs();
        let enabled = format!("<enabled xmlns='{namespace}' id='{id}' resume='true' max='{max}'/>");
        self.resumable = Some(id);
        enabled.into()
    }

    /// Acknowledges from now on, since the other server does.
    pub(crate) fn count_anew(&mut self) -> Arc<Mutex<Received>> {
        // What came before is not counted.
        self.hand_over_first(usize::MAX);
        self.received = Arc::new(Mutex::new(Received::of(self.number)));
        self.is_managed = true;
        Arc::clone(&self.received)
    }

    /// Goes on where an earlier connection broke (§5): how many stanzas came by it.
    pub(crate) fn go_on(&mut self, earlier: &Mutex<Received>) -> u32 {
        let mut received = earlier.lock().go_on();
        let count = received.settled();
        self.number = received.number;
        self.received = Arc::new(Mutex::new(received));
        self.is_managed = true;
        count
    }

    /// The other server does not go on with an earlier stream: what comes now may have come by that.
    pub(crate) fn begin(&mut self) {
        (self.is_managed, self.number) = (false, self.world.repeats.stream());
    }

    /// The other server goes on so, once what came is settled. None: there is no such stream.
    pub(crate) async fn resume(&mut self, stream: &Stream, id: &str) -> Option<Vec<u8>> {
        let (namespace, world) = (ns::STREAM_MANAGEMENT, Arc::clone(&self.world));
        let streams = &world.streams;
        let peer = stream.proven_peer().unwrap_or_default().to_owned();
        let earlier = streams.resume(id, &peer)?;
        // The connection that had it takes nothing more.
        earlier.lock().release();
        settled(&earlier).await;
        let count = self.go_on(&earlier);
        if streams.keep(id.to_owned(), peer, Arc::clone(&self.received)) {
            self.resumable = Some(id.to_owned());
        }
        let mut out = format!("<resumed xmlns='{namespace}' h='{count}' previd='").into_bytes();
        escape_attribute(id, &mut out);
        out.extend_from_slice(b"'/>");
        Some(out)
    }

    /// Wakes the connection when another one takes up the stream.
    pub(crate) fn taken(&self) -> Arc<Notify> {
        self.received.lock().taken()
    }

    /// Whether the other server has begun to use the stream.
    pub(crate) fn has_begun(&self) -> bool {
        self.is_managed || self.received.lock().has_any()
    }

    /// Whether it may have more to say.
    pub(crate) fn expects(&self) -> bool {
        let silence = self.world.clock.now().saturating_duration_since(self.heard);
        self.is_managed && self.received.lock().has_any() && silence < RECENT
    }

    /// The stream is over in order, or its connection has broken.
    pub(crate) fn left(&self, stream: &Stream, is_over: bool) {
        let is_known = || {
            let mut received = self.received.lock();
            !received.is_taken() && received.is_settled()
        };
        if is_over && !stream.was_refused() && is_known() {
            self.world.repeats.end(self.number, stream.pairs());
        }
        if let Some(id) = &self.resumable {
            self.world.streams.left(id, &self.received, is_over);
        }
    }
}

fn acknowledgement(count: u32) -> String {
    let namespace = ns::STREAM_MANAGEMENT;
    format!("<a xmlns='{namespace}' h='{count}'/>")
}

fn size(said: &Heard) -> usize {
    said.as_ref().unwrap_or_else(|fault| &fault.stanza).size()
}

/// Waits until there is credit for more.
async fn available(credit: &Credit) {
    let has_credit = |cx: &mut Context<'_>| {
        if credit.available(cx.waker()) {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    };
    poll_fn(has_credit).await;
}

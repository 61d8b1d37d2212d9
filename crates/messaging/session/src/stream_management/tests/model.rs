//! Property tests of stream management: random exchanges between a client and a server, with lost connections and saved
//! sessions.
//!
//! Invariants: the client handles each of the server's stanzas exactly once and in order, and neither side's count
//! covers a stanza that was not handled.

use std::collections::VecDeque;
use std::time::Duration;

use proptest::prelude::*;
use rookery_storage::record::VersionedRecord;
use tokio::time::Instant;

use super::super::inbound::{SavedInboundCounts, wire_count};
use super::super::{
    AckTimerAction, EnabledSmState, InboundStanzaCounter, SmServerElement, StreamManagement,
    StreamManagementEffect, UnacknowledgedQueue, UnacknowledgedStanza,
};
use super::{delivery, enabled};

/// One randomly chosen step of the simulated exchange between client and server.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The server sends a stanza. `awaited` makes it a stored message, for which the server needs an acknowledgement.
    Send { awaited: bool },
    /// The server finishes sending a batch of stanzas, and sends `<r/>` if one is due.
    Flush,
    /// The client reads the next element, and acknowledges if it is `<r/>`.
    ClientRead,
    /// The client acknowledges without having been asked.
    Acknowledge,
    /// The client sends a stanza.
    Receive,
    /// The client sends `<r/>`.
    Request,
    /// The server finishes processing one of the client's stanzas, chosen by this index.
    Settle(prop::sample::Index),
    /// The connection is lost with all data in transit, and the client resumes. If `written` is set, the server's state
    /// is serialised and restored in between.
    Disconnect { written: bool },
    /// The clock advances by this many seconds.
    AdvanceClock(u64),
}

/// An element in transit to the client.
#[derive(Clone, Copy, Debug)]
enum ElementInTransit {
    Stanza(u64),
    Request,
}

struct StreamSimulation {
    server: StreamManagement,
    now: Instant,
    /// The initial value of the inbound and outbound stanza counts: 0, or near 2^32 so that they wrap around.
    start: u64,
    wire: VecDeque<ElementInTransit>,
    /// Number of stanzas that the server has sent. The client has received `handled` of them, and the server has seen
    /// `confirmed` acknowledged.
    sent: u64,
    handled: u64,
    confirmed: u64,
    /// Sequence numbers of the client's stanzas that the server is still processing. `received` counts all of the
    /// client's stanzas, and `last_ack` is the last `h` sent to the client.
    unsettled: Vec<u64>,
    received: u64,
    last_ack: u32,
    open_requests: usize,
}

impl StreamSimulation {
    fn new(start: u64) -> Self {
        let mut server = enabled();
        let EnabledSmState {
            inbound, outbound, ..
        } = server.managed.as_mut().unwrap();
        let counts = SavedInboundCounts {
            received: start,
            settled: start,
            asked: start,
            answered: start,
        };
        *inbound = InboundStanzaCounter::restore(counts, &[]).unwrap();
        *outbound = UnacknowledgedQueue::restore(start, Vec::new());
        Self {
            server,
            now: Instant::now(),
            start,
            wire: VecDeque::new(),
            sent: 0,
            handled: 0,
            confirmed: 0,
            unsettled: Vec::new(),
            received: 0,
            last_ack: wire_count(start),
            open_requests: 0,
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Send { awaited } => {
                self.sent += 1;
                let stanza = delivery(self.sent, awaited.then_some(self.sent));
                self.server.sent(&stanza, self.sent);
                self.wire.push_back(ElementInTransit::Stanza(self.sent));
            }
            Event::Flush => {
                let reply = self.server.flushed(self.now);
                self.reply(reply);
            }
            Event::ClientRead => self.take(),
            Event::Acknowledge => self.acknowledge(),
            Event::Receive => {
                let number = self.server.received().unwrap();
                self.received += 1;
                assert_eq!(number, self.start + self.received);
                self.unsettled.push(number);
            }
            Event::Request => {
                let reply = self.server.on_ack_request();
                self.reply(reply);
            }
            Event::Settle(index) => {
                if !self.unsettled.is_empty() {
                    let number = self
                        .unsettled
                        .swap_remove(index.index(self.unsettled.len()));
                    let reply = self.server.settled(number);
                    self.reply(reply);
                }
            }
            Event::Disconnect { written } => self.disconnect(written),
            Event::AdvanceClock(seconds) => self.advance_clock(seconds),
        }
        assert_eq!(
            self.server.unacknowledged_size().0 as u64,
            self.sent - self.confirmed
        );
    }

    /// Lets the client read the next element.
    fn take(&mut self) {
        match self.wire.pop_front() {
            Some(ElementInTransit::Stanza(number)) => {
                self.handled += 1;
                assert_eq!(number, self.handled, "exactly once, and in order");
            }
            Some(ElementInTransit::Request) => self.acknowledge(),
            None => {}
        }
    }

    /// Sends `<a/>` from the client. Even an unsolicited one answers an open `<r/>`.
    fn acknowledge(&mut self) {
        self.open_requests = 0;
        let handled = wire_count(self.start + self.handled);
        let effects = self.server.on_ack(handled, self.now);
        self.effects(effects);
        assert_eq!(self.confirmed, self.handled);
    }

    fn effects(&mut self, effects: Vec<StreamManagementEffect>) {
        for effect in effects {
            match effect {
                StreamManagementEffect::Reply(reply) => self.reply(Some(reply)),
                StreamManagementEffect::Confirmed(stanzas) => self.confirm(&stanzas),
                StreamManagementEffect::Fail(error) => panic!("{error}"),
            }
        }
    }

    fn confirm(&mut self, stanzas: &[UnacknowledgedStanza]) {
        for stanza in stanzas {
            self.confirmed += 1;
            let id = stanza.delivery.stanza.id.as_deref();
            assert_eq!(id, Some(&*self.confirmed.to_string()), "in order");
        }
        assert!(self.confirmed <= self.handled, "the client has it");
    }

    fn reply(&mut self, reply: Option<SmServerElement>) {
        match reply {
            None => {}
            Some(SmServerElement::AckRequest) => {
                self.open_requests += 1;
                assert_eq!(self.open_requests, 1, "one request at a time");
                self.wire.push_back(ElementInTransit::Request);
            }
            Some(SmServerElement::Ack(last_ack)) => self.check_ack(last_ack),
            Some(reply) => panic!("{reply:?}"),
        }
    }

    /// Checks an `h` sent to the client: it must cover exactly the stanzas before the first one that is still being
    /// processed.
    fn check_ack(&mut self, last_ack: u32) {
        let first = self.unsettled.iter().min();
        let settled = first.map_or(self.start + self.received, |first| first - 1);
        assert_eq!(last_ack, wire_count(settled));
        self.last_ack = last_ack;
    }

    fn disconnect(&mut self, written: bool) {
        self.wire.clear();
        self.open_requests = 0;
        assert!(self.server.detach(0));
        if written {
            self.server = StreamManagement::from_record(&self.server.to_record()).unwrap();
        }
        let handled = wire_count(self.start + self.handled);
        if !self.unsettled.is_empty() {
            assert!(self.server.resume(handled).is_err(), "unsettled");
            for number in self.unsettled.drain(..) {
                let _told = self.server.settled(number);
            }
        }
        let resumed = self.server.resume(handled).unwrap();
        self.confirm(&resumed.confirmed);
        assert_eq!(self.confirmed, self.handled);
        match resumed.reply {
            SmServerElement::Resumed { handled, .. } => self.check_ack(handled),
            reply => panic!("{reply:?}"),
        }
        for delivery in resumed.to_resend {
            let number = delivery.stanza.id.unwrap().parse().unwrap();
            self.wire.push_back(ElementInTransit::Stanza(number));
        }
    }

    fn advance_clock(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        match self.server.due(self.now) {
            AckTimerAction::Nothing => {}
            AckTimerAction::RequestAck => self.reply(Some(SmServerElement::AckRequest)),
            AckTimerAction::TimedOut => {
                assert_eq!(self.open_requests, 1, "a request is open");
                self.disconnect(false);
            }
        }
    }

    /// Delivers everything in transit. Then checks that the client has acknowledged all of the server's stanzas, and
    /// that the server acknowledges all of the client's.
    fn finish(mut self) {
        while let Some(number) = self.unsettled.pop() {
            let reply = self.server.settled(number);
            self.reply(reply);
        }
        self.handle(Event::Request);
        assert_eq!(self.last_ack, wire_count(self.start + self.received));
        self.handle(Event::Send { awaited: true });
        self.handle(Event::Flush);
        while !self.wire.is_empty() {
            self.take();
        }
        self.handle(Event::AdvanceClock(10));
        while !self.wire.is_empty() {
            self.take();
        }
        assert_eq!((self.handled, self.confirmed), (self.sent, self.sent));
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        4 => any::<bool>().prop_map(|awaited| Event::Send { awaited }),
        2 => Just(Event::Flush),
        6 => Just(Event::ClientRead),
        1 => Just(Event::Acknowledge),
        3 => Just(Event::Receive),
        1 => Just(Event::Request),
        3 => any::<prop::sample::Index>().prop_map(Event::Settle),
        1 => any::<bool>().prop_map(|written| Event::Disconnect { written }),
        1 => (0_u64..100).prop_map(Event::AdvanceClock),
    ]
}

proptest! {
    #[test]
    fn every_stanza_is_handled_once_and_in_order_in_random_runs(
        start in prop_oneof![Just(0_u64), (0_u64..20).prop_map(|before| (1 << 32) - before)],
        events in prop::collection::vec(event(), 0..120),
    ) {
        let mut simulation = StreamSimulation::new(start);
        for event in events {
            simulation.handle(event);
        }
        simulation.finish();
    }
}

//! Stream management (XEP-0198): counts are correct for any input, and resumption delivers each stanza once, in order.
//!
//! Each line of the input is an element from the client, or one of these events:
//!
//! * `>`: the server sends a stanza
//! * `<`: the server receives a stanza
//! * `*`: the server finishes processing the oldest pending stanza
//! * `+`: the server finishes processing the newest pending stanza
//! * `!`: the connection is lost
//!
//! Every `<resume/>` is treated as having the right id.

use std::collections::BTreeSet;
use std::time::Duration;

use rookery_delivery::SessionDelivery;
use rookery_session::stream_management::{
    ResumptionId, SmClientElement, SmResumeError, SmResumptionOffer, SmServerElement,
    StreamManagement, StreamManagementEffect, StreamManagementLimits, UnacknowledgedStanza,
};
use rookery_stanza::{MessageType, Stanza};
use rookery_xml::Element;
use tokio::time::Instant;

/// Input lines beyond this number are ignored.
const MAX_LINES: usize = 400;

/// The stream management state under test, and a model of its counters.
struct SmHarness {
    management: StreamManagement,
    now: Instant,
    /// Number of stanzas sent to the client since `<enable/>`.
    sent: u64,
    /// Number of sent stanzas that the client has acknowledged.
    confirmed: u64,
    /// Number of stanzas received from the client since `<enable/>`.
    received: u64,
    /// Sequence numbers of the received stanzas that the server is still processing.
    unsettled: BTreeSet<u64>,
    /// The last `h` value sent to the client.
    last_reported: u32,
}

/// Runs the fuzzer's input as a stream management session, and checks the stanza counts after each step.
pub fn check(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return;
    };
    let mut harness = SmHarness {
        management: StreamManagement::new(limits()),
        now: Instant::now(),
        sent: 0,
        confirmed: 0,
        received: 0,
        unsettled: BTreeSet::new(),
        last_reported: 0,
    };
    for line in text.lines().take(MAX_LINES) {
        if !harness.step(line) {
            break;
        }
        harness.assert_invariants();
    }
    let left = harness.management.into_unacknowledged();
    assert!(
        left.iter()
            .map(number)
            .eq(harness.confirmed + 1..=harness.sent),
        "exactly the unacknowledged stanzas must be returned for rerouting"
    );
}

fn limits() -> StreamManagementLimits {
    StreamManagementLimits {
        stanzas: 20,
        bytes: 4000,
        request_ack_after_stanzas: 3,
        request_ack_after_bytes: 1000,
        ack_timeout: Duration::from_secs(60),
        ack_request_interval: Duration::from_secs(10),
    }
}

/// The sequence number that the harness gave to a stanza when sending it.
fn number(stanza: &UnacknowledgedStanza) -> u64 {
    number_of(&stanza.delivery)
}

fn number_of(delivery: &SessionDelivery) -> u64 {
    let number = delivery.stanza.id.as_ref().and_then(|id| id.parse().ok());
    number.unwrap_or_default()
}

// === impl SmHarness ===

impl SmHarness {
    /// Applies one line of input. Returns false if the stream has ended.
    fn step(&mut self, line: &str) -> bool {
        self.now += Duration::from_secs(1);
        match line {
            ">" => self.send(),
            "<" => {
                if let Some(number) = self.management.received() {
                    self.received += 1;
                    self.unsettled.insert(number);
                }
            }
            "*" => self.settle(self.unsettled.first().copied()),
            "+" => self.settle(self.unsettled.last().copied()),
            "!" => drop(self.management.detach(1)),
            _ => return self.handle_element(line),
        }
        true
    }

    fn send(&mut self) {
        let number = self.sent + 1;
        let message = Stanza::message(MessageType::Chat).with_id(number.to_string());
        let delivery = SessionDelivery::from(message);
        if self.management.is_enabled() && self.management.has_room(std::slice::from_ref(&delivery))
        {
            self.management.sent(&delivery, number);
            self.sent = number;
            self.management.flushed(self.now);
        }
    }

    fn settle(&mut self, number: Option<u64>) {
        let Some(number) = number else { return };
        self.unsettled.remove(&number);
        if let Some(reply) = self.management.settled(number) {
            self.check_reply(&reply);
        }
    }

    fn handle_element(&mut self, line: &str) -> bool {
        let Ok(element) = Element::parse_str(line) else {
            return true;
        };
        let effects = match SmClientElement::parse(&element) {
            Ok(Some(SmClientElement::Enable(enable))) => {
                let offer = SmResumptionOffer {
                    id: ResumptionId::new("id"),
                    max: 300,
                    location: None,
                };
                self.management.enable(enable, true, Some(offer))
            }
            Ok(Some(SmClientElement::Resume(resume))) => return self.resume(resume.handled),
            Ok(Some(SmClientElement::AckRequest)) => {
                let reply = self.management.on_ack_request();
                reply
                    .into_iter()
                    .map(StreamManagementEffect::Reply)
                    .collect()
            }
            Ok(Some(SmClientElement::Ack(handled))) => self.management.on_ack(handled, self.now),
            Ok(None) => Vec::new(),
            Err(error) => vec![StreamManagement::malformed(error)],
        };
        effects.into_iter().all(|effect| match effect {
            StreamManagementEffect::Reply(reply) => {
                self.check_reply(&reply);
                true
            }
            StreamManagementEffect::Confirmed(stanzas) => {
                self.confirm(&stanzas);
                true
            }
            StreamManagementEffect::Fail(_) => false,
        })
    }

    fn resume(&mut self, handled: u32) -> bool {
        match self.management.resume(handled) {
            Ok(resumed) => {
                self.confirm(&resumed.confirmed);
                assert!(
                    resumed
                        .to_resend
                        .iter()
                        .map(number_of)
                        .eq(self.confirmed + 1..=self.sent),
                    "exactly the unacknowledged stanzas must be resent"
                );
                self.check_reply(&resumed.reply);
                assert!(self.unsettled.is_empty(), "resumed with unsettled stanzas");
                true
            }
            Err(SmResumeError::TooHigh(_)) => {
                assert!(u64::from(handled) > self.sent || u64::from(handled) < self.confirmed);
                false
            }
            Err(SmResumeError::Unsettled(count)) => {
                assert_eq!(count, self.received - self.counted());
                true
            }
            Err(SmResumeError::NotResumable) => {
                assert!(self.management.id().is_none());
                true
            }
        }
    }

    /// Checks that newly acknowledged stanzas follow the earlier ones in the order of sending, without gaps.
    fn confirm(&mut self, stanzas: &[UnacknowledgedStanza]) {
        for stanza in stanzas {
            self.confirmed += 1;
            assert_eq!(number(stanza), self.confirmed);
        }
    }

    /// Checks that a server reply parses, and that its `h` stops before the first stanza that is still being processed.
    fn check_reply(&mut self, reply: &SmServerElement) {
        let written = reply.to_element().to_bytes("");
        let read = std::str::from_utf8(&written).ok();
        assert!(read.is_some_and(|text| Element::parse_str(text).is_ok()));
        if let SmServerElement::Ack(handled) | SmServerElement::Resumed { handled, .. } = reply {
            assert_eq!(u64::from(*handled), self.counted(), "{:?}", self.unsettled);
            assert!(*handled >= self.last_reported, "the count decreased");
            self.last_reported = *handled;
        }
    }

    /// The `h` that the server should report: the number of received stanzas before the first that is still being
    /// processed.
    fn counted(&self) -> u64 {
        let first = self.unsettled.first();
        first.map_or(self.received, |first| first - 1)
    }

    fn assert_invariants(&self) {
        let waiting = self.management.unacknowledged().map(number);
        assert!(waiting.eq(self.confirmed + 1..=self.sent));
        let (stanzas, bytes) = self.management.unacknowledged_size();
        assert!(stanzas <= limits().stanzas && bytes <= limits().bytes);
    }
}

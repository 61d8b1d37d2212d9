//! The record of the messages between one sender and its recipient, kept across reconnects and restarts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rookery_xml::Element;

use crate::managed::ResumeState;
use crate::support::number;

const SID: &str = "urn:xmpp:sid:0";

/// Records the fate of each numbered message from one sender to its recipient.
#[derive(Clone, Debug, Default)]
pub(super) struct PairLedger {
    /// Sequence number of the last message sent.
    pub(super) sent: u64,
    /// Sequence numbers of the messages that the server acknowledged.
    acknowledged: BTreeSet<u64>,
    /// Sequence numbers of the messages that bounced with an error.
    refused: BTreeSet<u64>,
    /// Sequence numbers of the received messages, in order of first receipt.
    received: Vec<u64>,
    /// The stanza id (XEP-0359) of each received message, by sequence number.
    ids: BTreeMap<u64, String>,
    numbers: BTreeMap<String, u64>,
    /// Descriptions of violations of the delivery guarantee.
    violations: Vec<String>,
    /// Number of successful stream resumptions.
    pub(super) resumed: u64,
    /// Number of stream resumptions that the server refused.
    pub(super) failed: u64,
    /// Number of duplicate deliveries.
    pub(super) duplicates: u64,
    /// Resumption state of the recipient's last stream.
    pub(super) recipient: Option<ResumeState>,
    /// Resumption state and send window of the sender's last stream.
    pub(super) sender: Option<(ResumeState, SenderWindow)>,
}

/// The unacknowledged messages of a sender's stream.
#[derive(Clone, Debug, Default)]
pub(super) struct SenderWindow {
    /// The server's latest `h` count.
    pub(super) acknowledged: u64,
    /// Messages that the `h` of `<resumed/>` covers. They can still bounce after `<resumed/>`, so
    /// they count as acknowledged only at the next `<a/>`.
    settled: Vec<u64>,
    /// Number and size of each message that `h` does not cover yet, in send order.
    pub(super) waiting: VecDeque<(u64, usize)>,
}

// === impl SenderWindow ===

impl SenderWindow {
    /// Advances the window to the server's `h` count.
    pub(super) fn settle(&mut self, count: u64) {
        while self.acknowledged < count {
            let (number, _) = self.waiting.pop_front().unwrap();
            self.settled.push(number);
            self.acknowledged += 1;
        }
    }
}

// === impl PairLedger ===

impl PairLedger {
    /// Records a received message.
    pub(super) fn record(&mut self, message: &Element) {
        let number = number(message);
        let id = message
            .children()
            .find(|child| child.is("stanza-id", SID))
            .and_then(|id| id.attribute("id"))
            .unwrap_or_default()
            .to_owned();
        match self.ids.get(&number) {
            Some(first) if *first != id => self.violations.push(format!("{number} has two ids")),
            Some(_) => self.duplicates += 1,
            None => self.record_first(number, id),
        }
    }

    fn record_first(&mut self, number: u64, id: String) {
        // Without an archive, an unacknowledged message may have no stanza id.
        if !id.is_empty()
            && let Some(other) = self.numbers.insert(id.clone(), number)
        {
            self.violations
                .push(format!("{other} and {number} are {id}"));
        }
        if let Some(last) = self.received.last().filter(|last| **last > number) {
            let before = self.ids.get(last);
            self.violations
                .push(format!("{number} ({id}) comes after {last} ({before:?})"));
        }
        self.received.push(number);
        self.ids.insert(number, id);
    }

    /// Records the messages that an `<a/>` with this count acknowledges.
    pub(super) fn acknowledge(&mut self, window: &mut SenderWindow, count: u64) {
        window.settle(count);
        self.acknowledged.extend(window.settled.drain(..));
    }

    /// Records a bounce, after which the message need not be delivered. The bounce must arrive
    /// before the message is acknowledged.
    pub(super) fn refuse(&mut self, error: &Element) {
        let number = error.attribute("id").unwrap().parse().unwrap();
        if self.acknowledged.contains(&number) {
            let violation = format!("{number} came back after it was acknowledged");
            self.violations.push(violation);
        }
        self.refused.insert(number);
    }

    /// The acknowledged messages that neither bounced nor arrived.
    pub(super) fn missing(&self) -> Vec<u64> {
        let promised = self.acknowledged.difference(&self.refused);
        promised
            .filter(|number| !self.ids.contains_key(number))
            .copied()
            .collect()
    }

    /// Describes all violations of the id and order guarantees.
    pub(super) fn violations(&self) -> Vec<String> {
        let has_no_id = |number: &&u64| self.ids.get(number).is_some_and(String::is_empty);
        let without = self.acknowledged.iter().filter(has_no_id);
        let without = without.map(|number| format!("{number} has no id"));
        self.violations.iter().cloned().chain(without).collect()
    }

    pub(super) fn counts(&self) -> [u64; 3] {
        let counts = [
            self.acknowledged.len(),
            self.refused.len(),
            self.received.len(),
        ];
        counts.map(|count| count as u64)
    }
}

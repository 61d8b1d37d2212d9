//! XEP-0198 §4: counts the client's stanzas that the server has taken responsibility for.
//!
//! A stanza counts as handled ("settled") once it is stored, delivered or answered. That happens in any order, but the
//! count reported to the client stops before the first stanza that is not handled yet.

use std::collections::VecDeque;

/// Counts the stanzas that a client has sent since it enabled stream management. Counts wrap at 2^32 only on the wire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InboundStanzaCounter {
    /// Number of stanzas received.
    pub(super) received: u64,
    /// The handled count: all stanzas up to this number have been delivered, stored or bounced.
    pub(super) settled: u64,
    /// One flag for each stanza received after number `settled`: whether the server has finished processing it. The
    /// first flag is always false, or `settled` would have advanced.
    ahead: VecDeque<bool>,
    /// Number of stanzas that had been received when the client last sent `<r/>`.
    pub(super) asked: u64,
    /// The handled count that was last sent to the client.
    pub(super) answered: u64,
}

/// The counts of a saved [`InboundStanzaCounter`], not yet checked for consistency.
#[derive(Clone, Copy, Debug)]
pub(super) struct SavedInboundCounts {
    pub(super) received: u64,
    pub(super) settled: u64,
    pub(super) asked: u64,
    pub(super) answered: u64,
}

/// Maximum gap in a saved session between the oldest unhandled stanza and a later, handled one. A
/// larger gap means that the record is corrupt.
const MAX_UNSETTLED: u64 = 1 << 20;

/// Upper bound on a saved session's count of received stanzas. A record that reaches it is corrupt.
const MAX_COUNT: u64 = 1 << 62;

// === impl InboundStanzaCounter ===

impl InboundStanzaCounter {
    /// Counts a received stanza, and returns its number, starting at 1.
    pub fn received(&mut self) -> u64 {
        self.received += 1;
        self.received
    }

    /// Marks a stanza as delivered, stored or bounced. Returns true if an `<a/>` is due: the client has sent `<r/>`,
    /// and all its earlier stanzas are now handled.
    pub fn settle(&mut self, number: u64) -> bool {
        self.mark(number);
        let owes = self.answered < self.asked && self.asked <= self.settled;
        if owes {
            self.answered = self.settled;
        }
        owes
    }

    /// Marks a stanza as handled, and advances the handled count up to the first stanza that is still being processed.
    /// Ignores numbers that are already handled or not yet received.
    fn mark(&mut self, number: u64) {
        if number <= self.settled || number > self.received {
            return;
        }
        let place = usize::try_from(number - self.settled - 1).unwrap_or(usize::MAX);
        while self.ahead.len() <= place {
            self.ahead.push_back(false);
        }
        if let Some(mark) = self.ahead.get_mut(place) {
            *mark = true;
        }
        while self.ahead.front() == Some(&true) {
            self.ahead.pop_front();
            self.settled += 1;
        }
    }

    /// Handles `<r/>`, and returns the count to reply with. `None` defers the reply until the latest stanzas are
    /// handled, or until it is [overdue](Self::overdue).
    pub fn asked(&mut self) -> Option<u32> {
        let waits = self.answered < self.asked;
        self.asked = self.received;
        (waits || self.unsettled() == 0).then(|| self.report_count())
    }

    /// Called when the answer to a client's `<r/>` can be delayed no longer. Returns the count to
    /// send, or `None` if no answer is pending. Another `<a/>` follows once the remaining stanzas
    /// are handled.
    pub fn overdue(&mut self) -> Option<u32> {
        (self.answered < self.asked).then(|| self.report_count())
    }

    /// Returns the handled count, and records it as reported to the client.
    pub fn report_count(&mut self) -> u32 {
        self.answered = self.settled;
        self.handled()
    }

    /// The `h` of an acknowledgement: how many stanzas are delivered, stored or bounced without a gap, modulo 2^32.
    pub fn handled(&self) -> u32 {
        wire_count(self.settled)
    }

    /// Number of received stanzas that the handled count does not cover yet.
    pub fn unsettled(&self) -> u64 {
        self.received - self.settled
    }

    /// Sequence numbers, ascending, of the client's stanzas that were handled out of order: an
    /// earlier stanza is still being processed.
    pub(super) fn ahead(&self) -> impl Iterator<Item = u64> {
        let first = self.settled + 1;
        let marks = (first..).zip(&self.ahead);
        marks.filter_map(|(number, settled)| settled.then_some(number))
    }

    /// Restores the counts of a saved session; `None` if they are inconsistent.
    pub(super) fn restore(counts: SavedInboundCounts, ahead: &[u64]) -> Option<Self> {
        let SavedInboundCounts {
            received,
            settled,
            asked,
            answered,
        } = counts;
        let mut inbound = Self {
            received,
            settled,
            ahead: VecDeque::new(),
            asked,
            answered,
        };
        // Restoring allocates one flag per stanza, up to the last handled one. Bound that number, so that a corrupt
        // record cannot exhaust memory.
        let gaps_fit = ahead
            .last()
            .is_none_or(|last| last.saturating_sub(settled) <= MAX_UNSETTLED && *last <= received);
        let is_sound = received < MAX_COUNT
            && settled <= received
            && asked <= received
            && answered <= settled
            && gaps_fit;
        if !is_sound
            || !ahead.is_sorted()
            || ahead.first().is_some_and(|first| *first <= settled + 1)
        {
            return None;
        }
        for number in ahead {
            inbound.mark(*number);
        }
        Some(inbound)
    }
}

/// A count as it appears on the wire: modulo 2^32 (§4).
#[expect(
    clippy::cast_possible_truncation,
    reason = "counts are taken modulo 2^32 by XEP-0198 §4"
)]
pub(super) const fn wire_count(count: u64) -> u32 {
    count as u32
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn counts(received: u64, settled: u64, asked: u64, answered: u64) -> SavedInboundCounts {
        SavedInboundCounts {
            received,
            settled,
            asked,
            answered,
        }
    }

    #[test]
    fn a_stanza_counts_as_handled_when_all_earlier_ones_are_settled_s4() {
        let mut inbound = InboundStanzaCounter::default();
        assert_eq!(
            [inbound.received(), inbound.received(), inbound.received()],
            [1, 2, 3]
        );
        inbound.settle(3);
        inbound.settle(2);
        assert_eq!((inbound.handled(), inbound.unsettled()), (0, 3));
        inbound.settle(1);
        assert_eq!((inbound.handled(), inbound.unsettled()), (3, 0));
    }

    #[test]
    fn an_ack_request_is_answered_when_all_earlier_stanzas_are_settled_s4() {
        let mut inbound = InboundStanzaCounter::default();
        inbound.received();
        inbound.received();
        inbound.settle(1);
        assert_eq!(inbound.asked(), None);
        inbound.received();
        assert!(inbound.settle(2), "all before <r/> is settled");
        assert!(!inbound.settle(3), "no open request");
        assert_eq!(inbound.asked(), Some(3));
        assert!(!inbound.settle(3), "already answered");
        assert_eq!(inbound.overdue(), None);
    }

    #[test]
    fn an_overdue_ack_request_gets_the_current_count_and_a_later_update_s4() {
        let mut inbound = InboundStanzaCounter::default();
        inbound.received();
        inbound.received();
        inbound.settle(1);
        assert_eq!(inbound.asked(), None);
        assert_eq!(
            inbound.asked(),
            Some(1),
            "a repeated request is answered at once"
        );
        assert_eq!(inbound.overdue(), Some(1));
        assert!(inbound.settle(2));
    }

    #[test]
    fn settling_an_unknown_or_settled_number_changes_nothing() {
        let mut inbound = InboundStanzaCounter::default();
        inbound.received();
        for number in [0, 2, u64::MAX] {
            assert!(!inbound.settle(number));
        }
        assert_eq!(inbound.handled(), 0);
        inbound.settle(1);
        inbound.settle(1);
        assert_eq!(inbound.handled(), 1);
    }

    #[test]
    fn count_wraps_at_2_to_the_32_s4() {
        let near = u64::from(u32::MAX) - 1;
        let mut inbound =
            InboundStanzaCounter::restore(counts(near, near, near, near), &[]).unwrap();
        let mut heard = Vec::new();
        for _ in 0..3 {
            let number = inbound.received();
            inbound.settle(number);
            heard.extend(inbound.asked());
        }
        assert_eq!(heard, [u32::MAX, 0, 1]);
    }

    #[test]
    fn counts_that_contradict_each_other_are_refused() {
        assert!(InboundStanzaCounter::restore(counts(5, 3, 5, 3), &[5]).is_some());
        assert!(
            InboundStanzaCounter::restore(counts(3, 5, 0, 0), &[]).is_none(),
            "more settled than received"
        );
        assert!(
            InboundStanzaCounter::restore(counts(5, 3, 0, 0), &[4]).is_none(),
            "no gap before a number settled ahead"
        );
        assert!(
            InboundStanzaCounter::restore(counts(5, 3, 0, 0), &[6]).is_none(),
            "settled but never received"
        );
        assert!(
            InboundStanzaCounter::restore(counts(5, 0, 0, 0), &[4, 3]).is_none(),
            "out of order"
        );
        assert!(
            InboundStanzaCounter::restore(counts(u64::MAX, 0, 0, 0), &[u64::MAX]).is_none(),
            "too far ahead"
        );
        assert!(InboundStanzaCounter::restore(counts(u64::MAX, u64::MAX, 0, 0), &[]).is_none());
        assert!(InboundStanzaCounter::restore(counts(5, 3, 6, 0), &[]).is_none());
        assert!(InboundStanzaCounter::restore(counts(5, 3, 0, 4), &[]).is_none());
    }

    proptest! {
        #[test]
        fn handled_count_matches_a_set_based_model(settled in prop::collection::vec(0_u64..40, 0..60), received in 0_u64..30) {
            let mut inbound = InboundStanzaCounter::default();
            for _ in 0..received {
                inbound.received();
            }
            let mut model = BTreeSet::new();
            for number in settled {
                inbound.settle(number);
                if (1..=received).contains(&number) {
                    model.insert(number);
                }
                let count = (1..=received).take_while(|number| model.contains(number)).count();
                prop_assert_eq!(u64::from(inbound.handled()), count as u64);
                let beyond: Vec<u64> = model.iter().copied().filter(|number| *number > count as u64).collect();
                prop_assert_eq!(inbound.ahead().collect::<Vec<_>>(), beyond.clone());
                let again = InboundStanzaCounter::restore(counts(inbound.received, inbound.settled, inbound.asked, inbound.answered), &beyond);
                prop_assert_eq!(again, Some(inbound.clone()));
            }
        }
    }
}

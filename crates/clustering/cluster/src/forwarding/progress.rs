//! Tracks sequence numbers that complete out of order.

use std::collections::BTreeMap;
use std::ops::Range;

/// A set of completed sequence numbers, which start at 1. Stored as a contiguous prefix and the ranges beyond it.
#[derive(Debug, Default)]
pub(super) struct CompletedSequenceRanges {
    upto: u64,
    /// The ranges of completed sequence numbers that come after the first gap. Maps the start of
    /// each range to its exclusive end.
    beyond: BTreeMap<u64, u64>,
}

// === impl CompletedSequenceRanges ===

impl CompletedSequenceRanges {
    /// Marks a range as completed.
    pub(super) fn add(&mut self, numbers: Range<u64>) {
        if numbers.start > self.upto + 1 {
            let end = self.beyond.entry(numbers.start).or_default();
            *end = numbers.end.max(*end);
            return;
        }
        self.upto = self.upto.max(numbers.end.saturating_sub(1));
        while let Some(next) = self.beyond.first_entry() {
            if *next.key() > self.upto + 1 {
                break;
            }
            self.upto = self.upto.max(next.remove().saturating_sub(1));
        }
    }

    /// All completed ranges, as pairs of first and last number.
    pub(super) fn all(&self) -> Vec<u64> {
        let beyond = self
            .beyond
            .iter()
            .flat_map(|(start, end)| [*start, end - 1]);
        [1, self.upto].into_iter().chain(beyond).collect()
    }
}

/// Merges adjacent ranges, and returns pairs of first and last number.
pub(super) fn merge_ranges(mut ranges: Vec<Range<u64>>) -> Vec<u64> {
    ranges.sort_unstable_by_key(|range| range.start);
    let mut joined: Vec<u64> = Vec::new();
    for range in ranges.into_iter().filter(|range| !range.is_empty()) {
        match joined.last_mut() {
            Some(last) if *last + 1 >= range.start => *last = range.end - 1,
            _ => joined.extend([range.start, range.end - 1]),
        }
    }
    joined
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn completed_ranges_merge_in_any_order(order in Just((1..40_u64).collect::<Vec<_>>()).prop_shuffle()) {
            let mut done = CompletedSequenceRanges::default();
            let mut reported = Vec::new();
            for (at, number) in order.iter().enumerate() {
                done.add(*number..number + 1);
                let some = &order[..=at];
                let is_reported = |ranges: &[u64], number| {
                    ranges.chunks(2).any(|range| range[0] <= number && number <= range[1])
                };
                reported.push(*number..number + 1);
                let (all, joined) = (done.all(), merge_ranges(reported.clone()));
                for number in 1..40 {
                    prop_assert_eq!(is_reported(&all, number), some.contains(&number));
                    prop_assert_eq!(is_reported(&joined, number), some.contains(&number));
                }
            }
            prop_assert_eq!(done.all(), [1, 39]);
            prop_assert_eq!(merge_ranges(reported), [1, 39]);
        }
    }
}

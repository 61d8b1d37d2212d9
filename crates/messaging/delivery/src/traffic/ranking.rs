//! Ranks the senders of one period in bounded memory: whenever a table is full, its light senders are forgotten.

use std::cmp::Reverse;
use std::hash::Hash;

use foldhash::HashMap;

use super::Usage;

/// A table keeps this many of the heaviest senders by each measure.
const KEPT: usize = 256;
/// Maximum senders in a table.
const MAX_SENDERS: usize = 8 * KEPT;
/// Once a table has been full, it takes in one of this many records of light, unknown senders.
const SAMPLE: u64 = 16;

/// The usage of the heaviest senders. No count is too high. One is too low by what its sender did while it was unknown.
#[derive(Debug)]
pub(super) struct Ranking<K> {
    senders: HashMap<K, Usage>,
    /// By each measure, the count of the first sender outside the top at the last pruning.
    cuts: Option<[u64; 4]>,
    /// A Weyl sequence: unlike a counter, it does not keep missing a sender with a steady rate.
    lottery: u64,
}

impl<K> Default for Ranking<K> {
    fn default() -> Self {
        Self {
            senders: HashMap::default(),
            cuts: None,
            lottery: 0,
        }
    }
}

impl<K: Hash + Eq> Ranking<K> {
    pub(super) fn add(&mut self, sender: K, usage: Usage) {
        if let Some(total) = self.senders.get_mut(&sender) {
            return *total += usage;
        }
        if self.cuts.is_some_and(|cuts| !exceeds(usage, cuts)) {
            self.lottery = self.lottery.wrapping_add(0x9e37_79b9_7f4a_7c15);
            if self.lottery > u64::MAX / SAMPLE {
                return;
            }
        }
        if self.senders.len() >= MAX_SENDERS {
            self.prune();
        }
        self.senders.insert(sender, usage);
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, Usage)> {
        self.senders.iter().map(|(sender, usage)| (sender, *usage))
    }

    pub(super) fn forget(&mut self, is_meant: impl Fn(&K) -> bool) {
        self.senders.retain(|sender, _| !is_meant(sender));
    }

    /// Keeps the senders that exceed the first one outside the top, by any measure.
    fn prune(&mut self) {
        let measures = self.senders.values().map(|it| it.measures());
        let cuts = std::array::from_fn(|measure| {
            let counts = measures.clone().filter_map(|it| it.get(measure).copied());
            let mut counts: Vec<_> = counts.map(Reverse).collect();
            counts.select_nth_unstable(KEPT).1.0
        });
        self.senders.retain(|_, it| exceeds(*it, cuts));
        self.cuts = Some(cuts);
    }
}

fn exceeds(usage: Usage, cuts: [u64; 4]) -> bool {
    let mut pairs = usage.measures().into_iter().zip(cuts);
    pairs.any(|(count, cut)| count > cut)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heaviest_senders_by_each_measure_survive_any_number_of_light_ones() {
        let light = |it: u64| Usage {
            stanzas: 1,
            bytes: 100 + it % 50,
            ..Usage::default()
        };
        let mut ranking = Ranking::default();
        for round in 0..200_000_u64 {
            ranking.add(10 + round, light(round));
            if round % 100 == 0 {
                ranking.add(1, light(0));
            }
            if round > 50_000 && round % 16 == 0 {
                ranking.add(4, light(0));
            }
            if round == 5 {
                ranking.add(
                    2,
                    Usage {
                        errors: 1,
                        ..Usage::default()
                    },
                );
                ranking.add(
                    3,
                    Usage {
                        bytes: 9000,
                        ..Usage::default()
                    },
                );
            }
            assert!(ranking.senders.len() <= MAX_SENDERS);
        }
        let of = |sender| ranking.senders[&sender];
        assert_eq!((of(1).stanzas, of(2).errors, of(3).bytes), (2000, 1, 9000));
        assert!((9300..9375).contains(&of(4).stanzas), "a late sender");
    }
}

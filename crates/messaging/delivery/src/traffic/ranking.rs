//! Ranks the senders of one period in bounded memory: whenever a table is full, its light senders are forgotten.

use std::cmp::Reverse;
use std::hash::Hash;

use foldhash::HashMap;

use super::Usage;

/// A table keeps this many of the heaviest senders by each measure.
const KEPT: usize = 256;
/// Maximum senders in a table.
const MAX_SENDERS: usize = 8 * KEPT;

/// The usage of the heaviest senders. No count is too high. One is too low by what its sender did before it was forgotten.
#[derive(Debug)]
pub(super) struct Ranking<K>(HashMap<K, Usage>);

impl<K> Default for Ranking<K> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<K: Hash + Eq> Ranking<K> {
    pub(super) fn add(&mut self, sender: K, usage: Usage) {
        if self.0.len() >= MAX_SENDERS {
            self.prune();
        }
        *self.0.entry(sender).or_default() += usage;
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, Usage)> {
        self.0.iter().map(|(sender, usage)| (sender, *usage))
    }

    pub(super) fn forget(&mut self, is_meant: impl Fn(&K) -> bool) {
        self.0.retain(|sender, _| !is_meant(sender));
    }

    /// Keeps the senders that exceed the first one outside the top, by any measure.
    fn prune(&mut self) {
        let mut all: Vec<_> = self.0.values().map(|it| it.measures()).collect();
        let cuts: [u64; 4] = std::array::from_fn(|measure| {
            let key = |it: &[u64; 4]| Reverse(it.get(measure).copied());
            key(all.select_nth_unstable_by_key(KEPT, key).1)
                .0
                .unwrap_or(0)
        });
        self.0.retain(|_, it| {
            it.measures()
                .into_iter()
                .zip(cuts)
                .any(|(count, cut)| count > cut)
        });
    }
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
            assert!(ranking.0.len() <= MAX_SENDERS);
        }
        let of = |sender| ranking.0[&sender];
        assert_eq!((of(1).stanzas, of(2).errors, of(3).bytes), (2000, 1, 9000));
    }
}

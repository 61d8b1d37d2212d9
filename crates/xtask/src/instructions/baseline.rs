//! The benchmark baseline file: one line per case, with its cost and the reason for the last change.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::Deserialize;

use super::{BASELINE, InstructionCountError, RECORD, baseline_violation};
use crate::finding::CheckViolation;
use crate::repository::GitRepository;

const HEADER: &str = "\
# What each case of benches/instructions costs. `cargo xtask instructions` fails when one costs more than a tenth
# more; `cargo xtask instructions --record \"why\"` writes what changed by more than a tenth, with the reason.
";

/// An increase of up to this many instructions is never a regression. The C library's memory routines differ between
/// CPUs, which alone can add 10 % to a small benchmark case.
const MIN_TOLERANCE: u64 = 100;

/// The instructions and allocations of one iteration of a benchmark case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InstructionAndAllocCounts {
    pub(super) instructions: u64,
    pub(super) allocations: u64,
}

/// The recorded instruction and allocation counts of all benchmark cases.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct BenchmarkBaseline {
    /// The CPU architecture on which the costs were measured.
    pub(super) architecture: String,
    cases: BTreeMap<String, BaselineEntry>,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct BaselineEntry {
    instructions: u64,
    allocations: u64,
    because: String,
}

// === impl InstructionAndAllocCounts ===

impl InstructionAndAllocCounts {
    /// Whether this cost is more than 10 % above `other`, in instructions or in allocations.
    fn exceeds(self, other: Self) -> bool {
        let noise = MIN_TOLERANCE.max(other.instructions / 10);
        self.instructions > other.instructions + noise
            || self.allocations * 10 > other.allocations * 11
    }
}

// === impl BenchmarkBaseline ===

impl BenchmarkBaseline {
    /// Reads the baseline; a missing file counts as empty.
    pub(super) fn read(repository: &GitRepository) -> Result<Self, InstructionCountError> {
        if !repository.contains(BASELINE) {
            return Ok(Self {
                architecture: std::env::consts::ARCH.to_owned(),
                cases: BTreeMap::new(),
            });
        }
        let text = repository.text(BASELINE)?.unwrap_or_default();
        Ok(toml::from_str(&text)?)
    }

    /// The recorded instruction and allocation counts of a benchmark case.
    pub(super) fn cost(&self, case: &str) -> Option<InstructionAndAllocCounts> {
        self.cases.get(case).map(|entry| InstructionAndAllocCounts {
            instructions: entry.instructions,
            allocations: entry.allocations,
        })
    }

    /// Reports the benchmark cases that exceed the baseline by more than 10 %, are missing from it,
    /// or no longer exist.
    pub(super) fn compare(
        &self,
        costs: &BTreeMap<String, InstructionAndAllocCounts>,
    ) -> Vec<CheckViolation> {
        let mut findings = Vec::new();
        for (case, cost) in costs {
            match self.cost(case) {
                None => findings.push(baseline_violation(format!("no baseline for case {case:?}; {RECORD}"))),
                Some(before) if cost.exceeds(before) => findings.push(baseline_violation(format!(
                    "{case:?} costs {} instructions and {} allocations, recorded are {} and {}; fix that, or {RECORD}",
                    cost.instructions, cost.allocations, before.instructions, before.allocations
                ))),
                Some(_) => {}
            }
        }
        let gone = self.cases.keys().filter(|case| !costs.contains_key(*case));
        findings.extend(
            gone.map(|case| baseline_violation(format!("there is no case {case:?}; {RECORD}"))),
        );
        findings
    }

    /// The number of benchmark cases whose instruction or allocation count is more than 10 % below the baseline.
    pub(super) fn improved(&self, costs: &BTreeMap<String, InstructionAndAllocCounts>) -> usize {
        let improved = |(case, cost): &(&String, &InstructionAndAllocCounts)| {
            self.cost(case).is_some_and(|before| before.exceeds(**cost))
        };
        costs.iter().filter(improved).count()
    }

    /// Updates the baseline of the benchmark cases that are new or changed by more than 10 %, and
    /// returns how many there are.
    pub(super) fn update(
        &mut self,
        costs: &BTreeMap<String, InstructionAndAllocCounts>,
        reason: &str,
    ) -> usize {
        std::env::consts::ARCH.clone_into(&mut self.architecture);
        self.cases.retain(|case, _| costs.contains_key(case));
        let mut changed = 0;
        for (case, cost) in costs {
            let same = self
                .cost(case)
                .is_some_and(|before| !cost.exceeds(before) && !before.exceeds(*cost));
            if !same {
                changed += 1;
                let entry = BaselineEntry {
                    instructions: cost.instructions,
                    allocations: cost.allocations,
                    because: reason.trim().to_owned(),
                };
                self.cases.insert(case.clone(), entry);
            }
        }
        changed
    }

    /// Serialises the baseline.
    pub(super) fn text(&self) -> String {
        let mut text = format!(
            "{HEADER}architecture = {:?}\n\n[cases]\n",
            self.architecture
        );
        for (case, entry) in &self.cases {
            let BaselineEntry {
                instructions,
                allocations,
                because,
            } = entry;
            let because = toml::Value::from(because.as_str());
            // Writing to a `String` cannot fail.
            writeln!(
                text,
                "{case:?} = {{ instructions = {instructions}, allocations = {allocations}, because = {because} }}"
            )
            .unwrap_or_default();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn costs(instructions: u64, allocations: u64) -> BTreeMap<String, InstructionAndAllocCounts> {
        let cost = InstructionAndAllocCounts {
            instructions,
            allocations,
        };
        BTreeMap::from([("scan: a message".to_owned(), cost)])
    }

    fn recorded(instructions: u64, allocations: u64) -> BenchmarkBaseline {
        let mut baseline = BenchmarkBaseline {
            architecture: String::new(),
            cases: BTreeMap::new(),
        };
        assert_eq!(
            baseline.update(&costs(instructions, allocations), "first"),
            1
        );
        baseline
    }

    #[test]
    fn regression_above_ten_percent_is_reported() {
        let baseline = recorded(1000, 10);
        assert!(baseline.compare(&costs(1100, 11)).is_empty());
        assert_eq!(baseline.compare(&costs(1101, 10)).len(), 1);
        assert_eq!(baseline.compare(&costs(1000, 12)).len(), 1);
        assert_eq!(recorded(1000, 0).compare(&costs(1000, 1)).len(), 1);
    }

    #[test]
    fn small_benchmarks_get_an_absolute_tolerance() {
        let baseline = recorded(570, 0);
        assert!(baseline.compare(&costs(670, 0)).is_empty());
        assert_eq!(baseline.compare(&costs(671, 0)).len(), 1);
    }

    #[test]
    fn missing_and_stale_baseline_entries_are_reported() {
        let baseline = recorded(1000, 10);
        assert_eq!(baseline.compare(&BTreeMap::new()).len(), 1);
        let other = BTreeMap::from([("other".to_owned(), costs(1, 1)["scan: a message"])]);
        assert_eq!(baseline.compare(&other).len(), 2);
    }

    #[test]
    fn only_changed_entries_get_the_new_reason() {
        let mut baseline = recorded(1000, 10);
        assert_eq!(baseline.update(&costs(1050, 10), "noise"), 0);
        assert_eq!(baseline.cost("scan: a message").unwrap().instructions, 1000);
        assert_eq!(baseline.improved(&costs(800, 10)), 1);
        assert_eq!(baseline.update(&costs(800, 10), "a \"better\" scanner"), 1);
        let text = baseline.text();
        let read: BenchmarkBaseline = toml::from_str(&text).unwrap();
        assert_eq!(
            read.cases["scan: a message"].because,
            "a \"better\" scanner"
        );
        assert_eq!(read.text(), text);
    }
}

//! Decides from the latest attempts whether a fault is present. Times are Unix milliseconds.

use std::collections::VecDeque;

/// Number of attempts that are remembered.
const MAX_ATTEMPTS: usize = 32;
/// Fewer failures are no fault.
const MIN_FAILURES: usize = 3;
/// How long an attempt counts, unless it is a failure without a later success.
const RECENT_MS: u64 = 8000;
/// How long failures without a later success count, after the last of them. Alerts wait longer than this.
const STREAK_MS: u64 = 120_000;
/// A fault begins and ends after this many evaluations, one a second.
const EVALUATIONS: u8 = 10;

#[derive(Debug, Default)]
pub(super) struct Attempts {
    recent: VecDeque<Attempt>,
    /// Failures count as the server's own until a success after this time. One at that time may have begun earlier.
    pub(super) unproven_at: Option<u64>,
    /// Whether the fault is known without any attempt.
    pub(super) is_known: bool,
    /// The latest error.
    pub(super) detail: String,
    /// Rises while the attempts fail, and falls otherwise.
    score: u8,
    began: u64,
    is_present: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// The client or server that may itself be the cause. Only its latest attempt counts.
    pub(super) party: Option<u64>,
    pub(super) at: u64,
    pub(super) has_failed: bool,
}

impl Attempts {
    pub(super) fn add(&mut self, mut attempt: Attempt) {
        if self.unproven_at.is_some() && attempt.has_failed {
            attempt.party = None;
        } else if self.unproven_at.take_if(|it| *it < attempt.at).is_some() {
            self.recent.clear();
        }
        self.recent
            .retain(|it| it.party.is_none() || it.party != attempt.party);
        self.recent.truncate(MAX_ATTEMPTS - 1);
        self.recent.push_front(attempt);
    }

    /// Whether a success would change anything.
    pub(super) fn needs_successes(&self) -> bool {
        self.unproven_at.is_some() || self.recent.iter().any(|it| it.has_failed)
    }

    /// Updates the state. `threshold` is a percentage of the attempts.
    pub(super) fn evaluate(&mut self, threshold: usize, now: u64) {
        let is_within = |it: &Attempt, time| now.saturating_sub(it.at) < time;
        let mut is_streak = self
            .recent
            .front()
            .is_some_and(|it| is_within(it, STREAK_MS));
        self.recent.retain(|it| {
            is_streak &= it.has_failed;
            is_streak || is_within(it, RECENT_MS)
        });
        let failures = self.recent.iter().filter(|it| it.has_failed).count();
        let is_failing =
            failures >= MIN_FAILURES && failures * 100 >= self.recent.len() * threshold;
        if self.score == 0 {
            self.began = now;
        }
        self.score = if self.is_known || is_failing {
            EVALUATIONS.min(self.score + 1)
        } else {
            self.score.saturating_sub(1)
        };
        self.is_present = self.score == EVALUATIONS || self.is_present && self.score > 0;
    }

    /// When the fault began, if it is present.
    pub(super) fn since(&self) -> Option<u64> {
        self.is_present.then_some(self.began)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays the attempts of each second, as parties with whether they fail. Returns the seconds with a fault.
    fn play(
        mut attempts: Attempts,
        seconds: u64,
        of_second: impl Fn(u64) -> Vec<(Option<u64>, bool)>,
    ) -> Vec<u64> {
        let is_degraded = |second: &u64| {
            let at = second * 1000;
            for (party, has_failed) in of_second(*second) {
                attempts.add(Attempt {
                    party,
                    at,
                    has_failed,
                });
            }
            attempts.evaluate(25, at);
            attempts.since().is_some()
        };
        (0..seconds).filter(is_degraded).collect()
    }

    #[test]
    fn one_party_degrades_nothing_however_often_it_fails() {
        assert_eq!(
            play(Attempts::default(), 60, |_| vec![(Some(1), true); 1000]),
            [0; 0]
        );
        let parties = |_| (1..=3).map(|it| (Some(it), true)).collect();
        assert_eq!(play(Attempts::default(), 11, parties), [9, 10]);
    }

    #[test]
    fn a_fault_ends_soon_after_a_success_or_two_minutes_after_the_last_failure() {
        let recovers = play(Attempts::default(), 200, |it| {
            vec![(None, it < 30); usize::from(it <= 30)]
        });
        assert_eq!((recovers.first(), recovers.last()), (Some(&11), Some(&43)));
        let silent = play(Attempts::default(), 200, |it| {
            vec![(None, true); usize::from(it < 30)]
        });
        assert_eq!(silent.last(), Some(&157));
    }

    #[test]
    fn rare_attempts_show_an_outage() {
        let degraded = play(Attempts::default(), 600, |it| {
            vec![(None, true); usize::from(it % 90 == 0)]
        });
        assert_eq!(degraded, (189..600).collect::<Vec<_>>());
    }

    #[test]
    fn a_short_burst_or_a_small_share_of_failures_is_no_fault() {
        let burst = |it| {
            if it == 0 {
                vec![(None, true); 20]
            } else {
                vec![(None, false); usize::from(it == 1)]
            }
        };
        assert_eq!(play(Attempts::default(), 60, burst), [0; 0]);
        let share = |every: u64| move |_| (0..100).map(|it| (None, it % every == 0)).collect();
        assert_eq!(play(Attempts::default(), 60, share(10)), [0; 0]);
        assert_eq!(play(Attempts::default(), 60, share(3)).len(), 51);
    }

    #[test]
    fn one_party_counts_until_the_first_success() {
        let unproven = || Attempts {
            unproven_at: Some(0),
            ..Attempts::default()
        };
        assert_eq!(play(unproven(), 12, |_| vec![(Some(1), true)]), [11]);
        assert_eq!(play(unproven(), 13, |it| vec![(Some(1), it > 0)]), [12]);
        assert_eq!(
            play(unproven(), 60, |it| vec![(
                Some(u64::from(it == 5)),
                it != 5
            )]),
            [0; 0]
        );
    }
}

//! Token bucket rate limiting, which allows short bursts.

use std::time::Duration;

use tokio::time::Instant;

/// The parts of a token. A rate of one token per second adds one part per microsecond.
const PARTS: i64 = 1_000_000;

/// A refill rate in tokens per second, and a burst size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefillRate {
    per_second: u32,
    burst: u32,
}

/// A token bucket rate limiter.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    // The parts of tokens left; negative when the caller has overdrawn the bucket.
    left: i64,
    filled: Instant,
}

// === impl RefillRate ===

impl RefillRate {
    /// Creates a rate; `None` if `per_second` is 0, which means no limit.
    pub fn new(per_second: u32, burst: u32) -> Option<Self> {
        (per_second > 0).then_some(Self { per_second, burst })
    }

    fn capacity(self) -> i64 {
        i64::from(self.burst) * PARTS
    }
}

// === impl TokenBucket ===

impl TokenBucket {
    /// Creates a full token bucket.
    pub fn new(rate: RefillRate, now: Instant) -> Self {
        Self {
            left: rate.capacity(),
            filled: now,
        }
    }

    /// Spends tokens, overdrawing the bucket if necessary, and returns how long the caller must pause.
    ///
    /// A caller that always pauses for that time exceeds the rate by at most the burst size plus
    /// the tokens of one call.
    pub fn spend(&mut self, rate: RefillRate, tokens: usize, now: Instant) -> Option<Duration> {
        let elapsed = now.saturating_duration_since(self.filled).as_micros();
        self.filled = self.filled.max(now);
        let gained = i64::try_from(elapsed * u128::from(rate.per_second)).unwrap_or(i64::MAX);
        let cost = i64::try_from(tokens).map_or(i64::MAX, |it| it.saturating_mul(PARTS));
        let available = self.left.saturating_add(gained).min(rate.capacity());
        self.left = available.saturating_sub(cost);
        (self.left < 0).then(|| {
            Duration::from_micros(self.left.unsigned_abs().div_ceil(rate.per_second.into()))
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn burst_passes_without_delay_and_then_the_rate_applies() {
        let rate = RefillRate::new(100, 200).unwrap();
        let start = Instant::now();
        let mut bucket = TokenBucket::new(rate, start);
        assert_eq!(bucket.spend(rate, 200, start), None);
        let wait = bucket.spend(rate, 50, start).unwrap();
        assert!(wait >= Duration::from_millis(500) && wait < Duration::from_millis(501));
        assert_eq!(bucket.spend(rate, 1, start + Duration::from_secs(1)), None);
    }

    #[test]
    fn idleness_earns_no_more_than_a_burst() {
        let rate = RefillRate::new(100, 200).unwrap();
        let start = Instant::now();
        let mut bucket = TokenBucket::new(rate, start);
        bucket.spend(rate, 1, start);
        let late = start + Duration::from_secs(86_400);
        assert_eq!(bucket.spend(rate, 199, late), None);
        assert_eq!(bucket.spend(rate, 1, late), None);
        assert!(bucket.spend(rate, 1, late).is_some());
    }

    #[test]
    fn lowered_rate_applies_to_the_next_spend() {
        let start = Instant::now();
        let mut bucket = TokenBucket::new(RefillRate::new(100, 200).unwrap(), start);
        let wait = bucket
            .spend(RefillRate::new(10, 20).unwrap(), 30, start)
            .unwrap();
        assert!(wait >= Duration::from_secs(1) && wait < Duration::from_millis(1001));
    }

    #[test]
    fn rate_of_zero_disables_the_limit() {
        assert_eq!(RefillRate::new(0, 10), None);
    }

    proptest! {
        #[test]
        fn caller_that_honours_delays_stays_within_burst_and_rate_in_every_interval(
            spent in prop::collection::vec((1u64..500, prop_oneof![0u64..50, 0u64..2000]), 1..200),
        ) {
            let rate = RefillRate::new(1_000, 300).unwrap();
            let mut now = Instant::now();
            let mut bucket = TokenBucket::new(rate, now);
            // For each call, its time and the tokens since.
            let mut intervals = Vec::new();
            for (tokens, pause) in spent {
                now += Duration::from_millis(pause);
                intervals.push((now, 0));
                now += bucket.spend(rate, tokens.try_into().unwrap(), now).unwrap_or_default();
                for (start, total) in &mut intervals {
                    *total += u128::from(tokens);
                    prop_assert!(*total <= 300 + now.duration_since(*start).as_millis());
                }
            }
        }
    }
}

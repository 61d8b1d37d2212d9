//! Token bucket rate limiting, which allows short bursts.

use std::time::Duration;

use tokio::time::Instant;

/// A refill rate in tokens per second, and a burst size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RefillRate {
    per_second: u32,
    burst: u32,
}

/// A token bucket rate limiter. To keep spending cheap, it is refilled only when it runs empty.
#[derive(Clone, Copy, Debug)]
pub struct TokenBucket {
    // The tokens left; negative when the caller has overdrawn the bucket.
    left: i64,
    filled: Instant,
}

// === impl RefillRate ===

impl RefillRate {
    /// Creates a rate; `None` if `per_second` is 0, which means no limit.
    pub fn new(per_second: u32, burst: u32) -> Option<Self> {
        (per_second > 0).then_some(Self { per_second, burst })
    }

    fn gained_in(self, time: Duration) -> i64 {
        let gained = time.as_micros().saturating_mul(self.per_second.into()) / 1_000_000;
        i64::try_from(gained).unwrap_or(i64::MAX)
    }

    fn time_for(self, tokens: i64) -> Duration {
        let micros = tokens.unsigned_abs().saturating_mul(1_000_000) / u64::from(self.per_second);
        Duration::from_micros(micros.saturating_add(1))
    }
}

// === impl TokenBucket ===

impl TokenBucket {
    /// Creates a full token bucket.
    pub fn new(rate: RefillRate, now: Instant) -> Self {
        Self {
            left: rate.burst.into(),
            filled: now,
        }
    }

    /// Spends tokens, overdrawing the bucket if necessary, and returns how long the caller must pause.
    ///
    /// A caller that always pauses for that time exceeds the rate by at most the burst size plus
    /// the tokens of one call.
    pub fn spend(&mut self, rate: RefillRate, tokens: usize, now: Instant) -> Option<Duration> {
        let tokens = i64::try_from(tokens).unwrap_or(i64::MAX);
        // Cap the remaining tokens at the burst size, which a configuration reload may have lowered since the last
        // call.
        self.left = self.left.min(rate.burst.into()).saturating_sub(tokens);
        if self.left >= 0 {
            return None;
        }
        let gained = rate.gained_in(now.saturating_duration_since(self.filled));
        self.left = self.left.saturating_add(gained).min(rate.burst.into());
        self.filled = now;
        (self.left < 0).then(|| rate.time_for(self.left))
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
        bucket.spend(rate, 201, start);
        let late = start + Duration::from_secs(86_400);
        assert_eq!(bucket.spend(rate, 200, late), None);
        assert!(bucket.spend(rate, 300, late).is_some());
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
        fn caller_that_honours_delays_stays_within_burst_and_rate(
            spent in prop::collection::vec((1usize..500, 0u64..50), 1..200),
        ) {
            let rate = RefillRate::new(1_000, 300).unwrap();
            let start = Instant::now();
            let (mut bucket, mut now, mut total) = (TokenBucket::new(rate, start), start, 0);
            for (tokens, pause) in spent {
                now += Duration::from_millis(pause);
                total += tokens as u128;
                if let Some(wait) = bucket.spend(rate, tokens, now) {
                    now += wait;
                }
                let earned = now.duration_since(start).as_millis();
                prop_assert!(total <= 300 + earned + 1);
            }
        }
    }
}

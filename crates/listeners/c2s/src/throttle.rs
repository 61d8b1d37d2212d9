//! Read rate limit per client (RFC 6120 §13.12, rule 6).

use rookery_lifecycle::{RefillRate, TokenBucket};
use rookery_session::SessionLimitLabel;
use tokio::time::Instant;

use crate::config::ClientConnectionLimits;

/// The configured rate limits, which apply to every client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadRateLimits {
    pub(crate) bytes: Option<RefillRate>,
    pub(crate) stanzas: Option<RefillRate>,
}

/// Limits the bytes and stanzas per second that are read from one client, with one token bucket for
/// each. The buckets are created on first use. A read within the limits costs only two
/// subtractions.
#[derive(Debug, Default)]
pub(crate) struct ReadThrottle {
    /// End of the current read pause.
    paused_until: Option<Instant>,
    bytes: Option<TokenBucket>,
    stanzas: Option<TokenBucket>,
    /// Whether the rate limit warning was already logged.
    has_warned: bool,
}

// === impl ReadRateLimits ===

impl ReadRateLimits {
    /// Extracts the byte and stanza rates from the `[limits]` settings.
    pub(crate) fn of(limits: &ClientConnectionLimits) -> Self {
        Self {
            bytes: limits.bytes(),
            stanzas: limits.stanzas(),
        }
    }
}

// === impl ReadThrottle ===

impl ReadThrottle {
    /// Returns `true` on the first call only, so that the warning is logged once.
    pub(crate) fn should_warn(&mut self) -> bool {
        !std::mem::replace(&mut self.has_warned, true)
    }

    /// Counts a socket read against the rate limits. If it exceeds one, pauses reading and returns that limit.
    pub(crate) fn read(
        &mut self,
        rates: &ReadRateLimits,
        bytes: usize,
        stanzas: usize,
        now: Instant,
    ) -> Option<SessionLimitLabel> {
        let spend = |bucket: &mut Option<TokenBucket>, rate: Option<RefillRate>, tokens| {
            let rate = rate?;
            let bucket = bucket.get_or_insert_with(|| TokenBucket::new(rate, now));
            bucket.spend(rate, tokens, now)
        };
        let for_bytes = spend(&mut self.bytes, rates.bytes, bytes);
        let for_stanzas = spend(&mut self.stanzas, rates.stanzas, stanzas);
        let bytes = for_bytes.map(|time| (time, SessionLimitLabel::ReadBytes));
        let stanzas = for_stanzas.map(|time| (time, SessionLimitLabel::ReadStanzas));
        let longest = bytes
            .into_iter()
            .chain(stanzas)
            .max_by_key(|(time, _)| *time);
        let (time, limiter) = longest?;
        self.paused_until = now.checked_add(time);
        Some(limiter)
    }

    /// Pauses reading at least until then.
    pub(crate) fn pause_until(&mut self, end: Instant) {
        self.paused_until = self.paused_until.max(Some(end));
    }

    /// End of the current read pause, if any.
    pub(crate) fn paused_until(&self) -> Option<Instant> {
        self.paused_until
    }

    /// Ends the read pause if it has expired. Returns whether it did.
    pub(crate) fn resume(&mut self, now: Instant) -> bool {
        let is_over = self.paused_until.is_some_and(|until| until <= now);
        if is_over {
            self.paused_until = None;
        }
        is_over
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn longer_of_the_byte_and_stanza_pauses_applies() {
        let rates = ReadRateLimits {
            bytes: RefillRate::new(1_000, 2_000),
            stanzas: RefillRate::new(10, 20),
        };
        let now = Instant::now();
        let mut throttle = ReadThrottle::default();
        assert_eq!(throttle.read(&rates, 2_000, 20, now), None);
        assert_eq!(
            throttle.read(&rates, 1_000, 1, now),
            Some(SessionLimitLabel::ReadBytes)
        );
        let pause = |throttle: &ReadThrottle| (throttle.paused_until().unwrap() - now).as_secs();
        assert_eq!(pause(&throttle), 1);
        assert_eq!(
            throttle.read(&rates, 0, 19, now),
            Some(SessionLimitLabel::ReadStanzas)
        );
        assert_eq!(pause(&throttle), 2);
        assert!(!throttle.resume(now));
        assert!(throttle.resume(now + Duration::from_secs(3)));
        assert!(
            !throttle.resume(now + Duration::from_secs(4)),
            "a pause ends only once"
        );
    }

    #[test]
    fn reads_are_not_throttled_without_rate_limits() {
        let rates = ReadRateLimits {
            bytes: None,
            stanzas: None,
        };
        let mut throttle = ReadThrottle::default();
        let wait = throttle.read(&rates, usize::MAX, usize::MAX, Instant::now());
        assert!(wait.is_none());
    }
}

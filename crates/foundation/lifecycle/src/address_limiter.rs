//! Rate limiting by IP address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::network::ClientIpPrefix;

/// Limits the rate of events per client network: an IPv4 address or an IPv6 /64 prefix.
///
/// The caller decides what to count: failed logins, registrations or connections. Each network has
/// an expiry time, which each event moves `window / events` later. A network is blocked while
/// another event would put that time more than `window` ahead. At most `networks` are tracked;
/// beyond that, the half that expires soonest is dropped.
#[derive(Debug)]
pub struct IpRateLimiter {
    expires_at: HashMap<ClientIpPrefix, Instant>,
    cost: Duration,
    window: Duration,
    networks: usize,
}

// === impl IpRateLimiter ===

impl IpRateLimiter {
    /// Allows `events` per `window` from each network, and tracks at most `networks`.
    pub fn new(events: u32, window: Duration, networks: usize) -> Self {
        Self {
            expires_at: HashMap::new(),
            cost: window / events.max(1),
            window,
            networks: networks.max(1),
        }
    }

    /// Changes the limit to `events` per `window`. Existing counts are kept.
    pub fn set_limit(&mut self, events: u32, window: Duration) -> &mut Self {
        self.cost = window / events.max(1);
        self.window = window;
        self
    }

    /// Counts an event unless the address is blocked, and returns whether it was allowed.
    pub fn admit(&mut self, address: IpAddr, now: Instant) -> bool {
        let admitted = !self.is_blocked(address, now);
        if admitted {
            self.count(address, now);
        }
        admitted
    }

    /// Whether an address has reached its limit.
    pub fn is_blocked(&self, address: IpAddr, now: Instant) -> bool {
        let forgotten = self.expires_at.get(&ClientIpPrefix::of(address));
        forgotten.is_some_and(|at| at.saturating_duration_since(now) + self.cost > self.window)
    }

    /// Counts one event from an address.
    pub fn count(&mut self, address: IpAddr, now: Instant) {
        let network = ClientIpPrefix::of(address);
        if self.expires_at.len() >= self.networks && !self.expires_at.contains_key(&network) {
            self.make_room(now);
        }
        let at = self.expires_at.entry(network).or_insert(now);
        *at = (*at).max(now) + self.cost;
    }

    /// Number of networks that the limiter currently tracks.
    pub fn networks(&self) -> usize {
        self.expires_at.len()
    }

    /// Frees space by dropping expired networks. If none has expired, drops the half of them that expires soonest.
    fn make_room(&mut self, now: Instant) {
        self.expires_at.retain(|_, at| *at > now);
        if self.expires_at.len() < self.networks {
            return;
        }
        let mut times: Vec<_> = self.expires_at.values().copied().collect();
        let half = times.len() / 2;
        let (_, median, _) = times.select_nth_unstable(half);
        let median = *median;
        self.expires_at.retain(|_, at| *at > median);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW: Duration = Duration::from_secs(60);

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn address_over_the_limit_is_blocked_and_recovers_gradually() {
        let mut limiter = IpRateLimiter::new(3, WINDOW, 10);
        let now = Instant::now();
        let bad = address("192.0.2.1");
        for _ in 0..3 {
            assert!(!limiter.is_blocked(bad, now));
            limiter.count(bad, now);
        }
        assert!(limiter.is_blocked(bad, now));
        assert!(
            !limiter.is_blocked(address("192.0.2.2"), now),
            "other addresses are unaffected"
        );
        let later = now + Duration::from_secs(20);
        assert!(
            !limiter.is_blocked(bad, later),
            "one of three attempts has expired"
        );
        limiter.count(bad, later);
        assert!(limiter.is_blocked(bad, later));
        assert!(!limiter.is_blocked(bad, later + WINDOW));
    }

    #[test]
    fn rejected_attempts_are_not_counted() {
        let mut limiter = IpRateLimiter::new(2, WINDOW, 10);
        let (now, client) = (Instant::now(), address("192.0.2.1"));
        let admitted = (0..10).filter(|_| limiter.admit(client, now)).count();
        assert_eq!(admitted, 2);
        assert!(limiter.admit(client, now + WINDOW / 2));
    }

    #[test]
    fn changed_limit_applies_immediately() {
        let mut limiter = IpRateLimiter::new(1, WINDOW, 10);
        let (now, client) = (Instant::now(), address("192.0.2.1"));
        assert!(limiter.admit(client, now));
        assert!(!limiter.admit(client, now));
        assert!(limiter.set_limit(3, 2 * WINDOW).admit(client, now));
        assert!(!limiter.set_limit(1, WINDOW).admit(client, now));
    }

    #[test]
    fn full_limiter_evicts_expired_entries_first_and_worst_offenders_last() {
        let mut limiter = IpRateLimiter::new(10, WINDOW, 4);
        let now = Instant::now();
        let worst = address("192.0.2.1");
        for _ in 0..10 {
            limiter.count(worst, now);
        }
        for last in 2..=4 {
            limiter.count(address(&format!("192.0.2.{last}")), now);
        }
        limiter.count(address("192.0.2.5"), now);
        assert!(limiter.is_blocked(worst, now));
        assert_eq!(limiter.networks(), 2, "the worst and the newest");
        limiter.count(address("192.0.2.6"), now);
        limiter.count(address("192.0.2.7"), now);
        limiter.count(address("192.0.2.8"), now + WINDOW);
        assert_eq!(limiter.networks(), 1, "the others have expired");
    }

    proptest! {
        #[test]
        fn the_number_of_networks_is_bounded(
            failures in prop::collection::vec((0u32..40, 0u64..100), 0..200),
        ) {
            let mut limiter = IpRateLimiter::new(5, WINDOW, 8);
            let start = Instant::now();
            for (host, seconds) in failures {
                let now = start + Duration::from_secs(seconds);
                limiter.count(IpAddr::V4(host.into()), now);
                prop_assert!(limiter.networks() <= 8);
            }
        }
    }
}

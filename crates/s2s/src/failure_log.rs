//! Logs why streams with other servers fail. Anybody can cause a failure, so the lines are rate-limited.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{AddressLimiter, Clock};
use rookery_telemetry::Counter;

const WINDOW: Duration = Duration::from_secs(60);
/// Lines at level `info` per window, for one network and for all. Further ones have level `debug`.
const LINES_PER_NETWORK: u32 = 30;
const LINES: u32 = 300;
const MAX_NETWORKS: usize = 1024;

/// The key under which the total is counted.
const ANY: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

#[derive(Debug)]
pub(crate) struct FailureLog {
    per_network: Mutex<AddressLimiter>,
    total: Mutex<AddressLimiter>,
    clock: Clock,
    suppressed: Counter,
}

impl FailureLog {
    pub(crate) fn new(clock: Clock, suppressed: Counter) -> Self {
        Self {
            per_network: Mutex::new(AddressLimiter::new(LINES_PER_NETWORK, WINDOW, MAX_NETWORKS)),
            total: Mutex::new(AddressLimiter::new(LINES, WINDOW, 1)),
            clock,
            suppressed,
        }
    }

    /// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
    pub(crate) fn log(&self, peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
        let is_admitted = self.admit(peer.map_or(ANY, |peer| peer.ip()));
        let peer = peer.map(tracing::field::display);
        if is_admitted {
            tracing::info!(peer, domain, %cause, "s2s failure");
        } else {
            self.suppressed.increment();
            tracing::debug!(peer, domain, %cause, "s2s failure");
        }
    }

    fn admit(&self, address: IpAddr) -> bool {
        let now = self.clock.now();
        self.per_network.lock().admit(address, now) && self.total.lock().admit(ANY, now)
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::Registry;

    use super::*;
    use crate::metrics::Metrics;

    #[test]
    fn a_flood_is_limited_and_does_not_hide_other_peers() {
        let suppressed = Metrics::register(&Registry::new()).unlogged_failures;
        let log = FailureLog::new(Clock::system(), suppressed);
        let address = |number: u32| IpAddr::from(number.to_be_bytes());
        assert!((0..1000).filter(|_| log.admit(address(1))).count() < 40);
        assert!(log.admit(address(2)));
        assert!((3..1000).filter(|it| log.admit(address(*it))).count() < 320);
    }
}

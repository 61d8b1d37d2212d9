//! Connection limits for inbound s2s connections, and the list of those that are open.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{ClientIpPrefix, Clock, IpRateLimiter, ReloadableSettings};
use tokio::sync::Notify;

use crate::config::FederationConfig;
use crate::metrics::{S2sConnectOutcome, S2sDirection, S2sMetrics};
use crate::pair::DomainPair;

/// Maximum number of IPv4 addresses and IPv6 /64 prefixes that the connection rate limiter tracks.
const MAX_TRACKED_NETWORKS: usize = 4096;
const MINUTE: Duration = Duration::from_secs(60);

/// Maximum number of dialback keys that are verified at the same time.
const MAX_VERIFICATIONS: usize = 1024;
/// Maximum number of concurrent dialback verifications for one IPv4 address or IPv6 /64 prefix.
const MAX_VERIFICATIONS_PER_NETWORK: usize = 16;

/// Counts inbound connections against the configured limits.
#[derive(Debug)]
pub(crate) struct InboundConnectionLimiter {
    settings: ReloadableSettings<FederationConfig>,
    clock: Clock,
    metrics: S2sMetrics,
    rate_limiter: Mutex<IpRateLimiter>,
    inbound_connections: Mutex<InboundConnections>,
}

#[derive(Debug, Default)]
struct InboundConnections {
    last_id: u64,
    all: BTreeMap<u64, InboundConnection>,
    networks: HashMap<ClientIpPrefix, NetworkConnectionCounts>,
    verification_count: usize,
}

/// The numbers of open connections and running dialback verifications for one IPv4 address or IPv6
/// /64 prefix.
#[derive(Clone, Copy, Debug, Default)]
struct NetworkConnectionCounts {
    connections: usize,
    verifications: usize,
}

/// An open inbound connection.
#[derive(Clone, Debug)]
pub(crate) struct InboundConnection {
    pub(crate) peer: SocketAddr,
    /// Domain pairs authenticated on this connection.
    pub(crate) pairs: Vec<DomainPair>,
    /// Asks the connection to close gracefully.
    pub(crate) close_signal: Arc<Notify>,
}

/// Counts one inbound connection against the connection limits until it is dropped.
#[derive(Debug)]
pub(crate) struct InboundConnectionGuard {
    admission: Arc<InboundConnectionLimiter>,
    id: u64,
    peer: SocketAddr,
}

/// Counts one running dialback verification against the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct DialbackVerificationGuard(Arc<InboundConnectionLimiter>, ClientIpPrefix);

// === impl InboundConnectionLimiter ===

impl InboundConnectionLimiter {
    pub(crate) fn new(
        settings: ReloadableSettings<FederationConfig>,
        clock: Clock,
        metrics: S2sMetrics,
    ) -> Self {
        Self {
            settings,
            clock,
            metrics,
            rate_limiter: Mutex::new(IpRateLimiter::new(1, MINUTE, MAX_TRACKED_NETWORKS)),
            inbound_connections: Mutex::default(),
        }
    }

    pub(crate) fn admit(self: &Arc<Self>, peer: SocketAddr) -> Option<InboundConnectionGuard> {
        let place = self.reserve_slot(peer);
        let metrics = &self.metrics;
        if place.is_some() {
            metrics.connections.of(S2sDirection::In).add(1);
        } else {
            metrics
                .attempts
                .of(S2sDirection::In, S2sConnectOutcome::Limit)
                .increment();
        }
        place
    }

    fn reserve_slot(self: &Arc<Self>, peer: SocketAddr) -> Option<InboundConnectionGuard> {
        let (limits, now) = (self.settings.get(), self.clock.now());
        let rate = limits.connections_per_address_and_minute;
        if rate > 0
            && !self
                .rate_limiter
                .lock()
                .set_limit(rate, MINUTE)
                .admit(peer.ip(), now)
        {
            return None;
        }
        let network = ClientIpPrefix::of(peer.ip());
        let mut inbound_connections = self.inbound_connections.lock();
        let of_one = inbound_connections
            .networks
            .get(&network)
            .copied()
            .unwrap_or_default();
        if inbound_connections.all.len() >= limits.connections
            || of_one.connections >= limits.connections_per_address
        {
            return None;
        }
        inbound_connections.last_id += 1;
        let id = inbound_connections.last_id;
        let visitor = InboundConnection {
            peer,
            pairs: Vec::new(),
            close_signal: Arc::default(),
        };
        inbound_connections.all.insert(id, visitor);
        inbound_connections.update_usage(network, |count| count.connections += 1);
        Some(InboundConnectionGuard {
            admission: Arc::clone(self),
            id,
            peer,
        })
    }

    /// Reserves a slot to verify a dialback key from this address. `None` if a limit is reached.
    pub(crate) fn reserve_verification(
        self: &Arc<Self>,
        address: IpAddr,
    ) -> Option<DialbackVerificationGuard> {
        let network = ClientIpPrefix::of(address);
        let mut inbound_connections = self.inbound_connections.lock();
        let of_one = inbound_connections.networks.get(&network);
        let is_full = of_one.is_some_and(|it| it.verifications >= MAX_VERIFICATIONS_PER_NETWORK);
        if is_full || inbound_connections.verification_count >= MAX_VERIFICATIONS {
            return None;
        }
        inbound_connections.verification_count += 1;
        inbound_connections.update_usage(network, |count| count.verifications += 1);
        Some(DialbackVerificationGuard(Arc::clone(self), network))
    }

    /// Lists the open inbound connections.
    pub(crate) fn inbound_connections(&self) -> Vec<InboundConnection> {
        self.inbound_connections
            .lock()
            .all
            .values()
            .cloned()
            .collect()
    }
}

// === impl InboundConnections ===

impl InboundConnections {
    fn update_usage(
        &mut self,
        network: ClientIpPrefix,
        change: impl FnOnce(&mut NetworkConnectionCounts),
    ) {
        let count = self.networks.entry(network).or_default();
        change(count);
        if count.connections == 0 && count.verifications == 0 {
            self.networks.remove(&network);
        }
    }
}

// === impl InboundConnectionGuard ===

impl InboundConnectionGuard {
    /// The peer's address; behind a proxy, the one from the PROXY header.
    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Records that the peer has authenticated `pair`.
    pub(crate) fn record_authenticated(&self, pair: DomainPair) {
        if let Some(visitor) = self
            .admission
            .inbound_connections
            .lock()
            .all
            .get_mut(&self.id)
        {
            visitor.pairs.push(pair);
        }
    }

    /// The signal that asks this connection to close.
    pub(crate) fn close_signal(&self) -> Arc<Notify> {
        let inbound_connections = self.admission.inbound_connections.lock();
        let visitor = inbound_connections.all.get(&self.id);
        visitor
            .map(|it| Arc::clone(&it.close_signal))
            .unwrap_or_default()
    }
}

impl Drop for InboundConnectionGuard {
    fn drop(&mut self) {
        let mut inbound_connections = self.admission.inbound_connections.lock();
        inbound_connections.all.remove(&self.id);
        inbound_connections.update_usage(ClientIpPrefix::of(self.peer.ip()), |count| {
            count.connections -= 1;
        });
        let connections = &self.admission.metrics.connections;
        connections.of(S2sDirection::In).add(-1);
    }
}

impl Drop for DialbackVerificationGuard {
    fn drop(&mut self) {
        let mut inbound_connections = self.0.inbound_connections.lock();
        inbound_connections.verification_count -= 1;
        inbound_connections.update_usage(self.1, |count| count.verifications -= 1);
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;

    fn admission(change: impl FnOnce(&mut FederationConfig)) -> Arc<InboundConnectionLimiter> {
        let mut config = FederationConfig::default();
        change(&mut config);
        let metrics = S2sMetrics::register(&MetricRegistry::new());
        let admission = InboundConnectionLimiter::new(
            ReloadableSettings::new(config),
            Clock::system(),
            metrics,
        );
        Arc::new(admission)
    }

    fn admit(
        admission: &Arc<InboundConnectionLimiter>,
        address: &str,
    ) -> Option<InboundConnectionGuard> {
        admission.admit(SocketAddr::new(address.parse().unwrap(), 1))
    }

    #[test]
    fn connections_are_limited_per_network_rfc6120_s13_12() {
        let admission = admission(|config| config.connections_per_address = 2);
        let places = [(); 2].map(|()| admit(&admission, "2001:db8::1").unwrap());
        assert!(admit(&admission, "2001:db8::2").is_none());
        assert!(admit(&admission, "192.0.2.1").is_some());
        drop(places);
        assert!(admit(&admission, "2001:db8::2").is_some());
        assert!(admission.inbound_connections.lock().networks.is_empty());
    }

    #[test]
    fn rate_of_zero_disables_the_limit() {
        for (rate, admitted) in [(3, 3), (0, 10)] {
            let admission = admission(|config| config.connections_per_address_and_minute = rate);
            let places = (0..10).filter_map(|_| admit(&admission, "192.0.2.1"));
            assert_eq!(places.count(), admitted);
        }
    }

    #[test]
    fn dialback_verifications_are_limited_per_network() {
        let admission = admission(|_| {});
        let verify = |address: &str| admission.reserve_verification(address.parse().unwrap());
        let taken: Vec<_> = (0..100).map_while(|_| verify("192.0.2.1")).collect();
        assert_eq!(taken.len(), MAX_VERIFICATIONS_PER_NETWORK);
        assert!(verify("192.0.2.2").is_some());
        drop(taken);
        assert!(verify("192.0.2.1").is_some());
    }
}

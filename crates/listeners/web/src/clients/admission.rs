//! Limits on HTTP connections and large request bodies, in total and for each address.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;
use rookery_lifecycle::{ClientIpPrefix, ReloadableSettings};
use rookery_telemetry::Gauge;

use super::metrics::{HttpRejectionReason, WebMetrics};

/// One IP address may hold at most `1 / ADDRESS_SHARE` of the listener's connections, whatever the configured limit.
const ADDRESS_SHARE: usize = 4;

/// Maximum number of connections per address while the node is short of memory. It is enough for BOSH clients that are
/// already logged in to continue.
const LOW_MEMORY_CONNECTIONS: usize = 16;

/// How many BOSH requests larger than `stream.max_bytes_before_auth` may be in progress at one time.
const MAX_LARGE_BODIES: usize = 64;
const MAX_LARGE_BODIES_PER_ADDRESS: usize = 8;

/// The settings of `[limits]` and `[stream]` that also apply to HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WebLimits {
    /// The maximum number of connections from one address (`limits.connections_per_address`).
    pub connections_per_address: usize,
    /// The maximum number of unauthenticated connections from one address (`limits.unauthenticated_per_address`).
    pub unauthenticated_per_address: usize,
    /// The maximum size of a stanza (`stream.max_stanza_bytes`).
    pub max_stanza_bytes: usize,
    /// The maximum size of a request before login (`stream.max_bytes_before_auth`).
    pub max_bytes_before_auth: usize,
}

#[derive(Debug)]
pub(super) struct HttpConnectionLimiter {
    limits: ReloadableSettings<WebLimits>,
    capacity: usize,
    counts: HttpLimitCounters,
    metrics: WebMetrics,
}

/// Key of a counter that enforces an HTTP limit. It counts connections or large request bodies,
/// either in total or for one client network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum HttpLimitCounterKey {
    Connections,
    ConnectionsOf(ClientIpPrefix),
    UnauthenticatedOf(ClientIpPrefix),
    LargeBodies,
    LargeBodiesOf(ClientIpPrefix),
}

/// Current counts of HTTP connections and large request bodies, in total and per client network.
/// A counter is removed at zero, so the number of connections bounds the map's size.
#[derive(Clone, Debug, Default)]
struct HttpLimitCounters(Arc<Mutex<HashMap<HttpLimitCounterKey, usize>>>);

/// Counts one connection or large request body against a limit, until it is dropped.
#[derive(Debug)]
pub(super) struct HttpLimitCounterGuard {
    counts: HttpLimitCounters,
    key: HttpLimitCounterKey,
}

/// Counts one connection against the HTTP listener's capacity, until it is dropped.
#[derive(Debug)]
pub(super) struct ListenerConnectionSlot {
    _total: HttpLimitCounterGuard,
    gauge: Gauge,
}

/// Counts one connection against the limits of its client address, until it is dropped.
#[derive(Debug)]
pub(super) struct AddressConnectionSlot {
    _connection: HttpLimitCounterGuard,
    /// Counts the connection as unauthenticated. Set to `None` once it carries a BOSH session's
    /// request or a file transfer.
    pub(super) unauthenticated: Option<HttpLimitCounterGuard>,
}

// === impl HttpConnectionLimiter ===

impl HttpConnectionLimiter {
    pub(super) fn new(
        limits: ReloadableSettings<WebLimits>,
        capacity: usize,
        metrics: WebMetrics,
    ) -> Self {
        let reported = i64::try_from(capacity).unwrap_or(i64::MAX);
        metrics.capacity.set(reported);
        Self {
            limits,
            capacity,
            counts: HttpLimitCounters::default(),
            metrics,
        }
    }

    /// Counts a refused connection or request in the metrics.
    pub(super) fn count_rejection(&self, reason: HttpRejectionReason) {
        self.metrics.rejected.of(reason).increment();
    }

    pub(super) fn connection(&self) -> Option<ListenerConnectionSlot> {
        let total = self.acquire(
            HttpLimitCounterKey::Connections,
            self.capacity,
            HttpRejectionReason::MaxConnections,
        )?;
        let gauge = self.metrics.connections.clone();
        gauge.add(1);
        Some(ListenerConnectionSlot {
            _total: total,
            gauge,
        })
    }

    pub(super) fn address(
        &self,
        client: IpAddr,
        is_short_of_memory: bool,
    ) -> Option<AddressConnectionSlot> {
        let (limits, network) = (self.limits.get(), ClientIpPrefix::of(client));
        let share = self.capacity.div_ceil(ADDRESS_SHARE);
        let (max, reason) = match limits.connections_per_address.min(share) {
            max if is_short_of_memory => {
                (max.min(LOW_MEMORY_CONNECTIONS), HttpRejectionReason::Memory)
            }
            max => (max, HttpRejectionReason::AddressConnections),
        };
        let connection = self.acquire(HttpLimitCounterKey::ConnectionsOf(network), max, reason)?;
        let unauthenticated = self.acquire(
            HttpLimitCounterKey::UnauthenticatedOf(network),
            limits.unauthenticated_per_address,
            HttpRejectionReason::AddressUnauthenticated,
        )?;
        Some(AddressConnectionSlot {
            _connection: connection,
            unauthenticated: Some(unauthenticated),
        })
    }

    pub(super) fn large_body(&self, client: IpAddr) -> Option<[HttpLimitCounterGuard; 2]> {
        let (key, reason) = (
            HttpLimitCounterKey::LargeBodiesOf(ClientIpPrefix::of(client)),
            HttpRejectionReason::LargeBodies,
        );
        Some([
            self.acquire(key, MAX_LARGE_BODIES_PER_ADDRESS, reason)?,
            self.acquire(HttpLimitCounterKey::LargeBodies, MAX_LARGE_BODIES, reason)?,
        ])
    }

    fn acquire(
        &self,
        key: HttpLimitCounterKey,
        max: usize,
        reason: HttpRejectionReason,
    ) -> Option<HttpLimitCounterGuard> {
        let mut counts = self.counts.0.lock();
        if counts.get(&key).copied().unwrap_or(0) >= max {
            self.count_rejection(reason);
            return None;
        }
        *counts.entry(key).or_default() += 1;
        let counts = self.counts.clone();
        Some(HttpLimitCounterGuard { counts, key })
    }
}

// === impl HttpLimitCounterGuard ===

impl Drop for HttpLimitCounterGuard {
    fn drop(&mut self) {
        if let Entry::Occupied(mut count) = self.counts.0.lock().entry(self.key) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }
}

impl Drop for ListenerConnectionSlot {
    fn drop(&mut self) {
        self.gauge.add(-1);
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::iter::from_fn;

    use rookery_telemetry::MetricRegistry;

    use super::*;

    pub(crate) fn admission(capacity: usize) -> HttpConnectionLimiter {
        let limits = ReloadableSettings::new(WebLimits {
            connections_per_address: 50,
            unauthenticated_per_address: 3,
            max_stanza_bytes: 1000,
            max_bytes_before_auth: 100,
        });
        HttpConnectionLimiter::new(
            limits,
            capacity,
            WebMetrics::register(&MetricRegistry::new()),
        )
    }

    fn address(last: u8) -> IpAddr {
        IpAddr::from([192, 0, 2, last])
    }

    fn authenticated_connections(
        admission: &HttpConnectionLimiter,
        is_short_of_memory: bool,
    ) -> usize {
        let permits = from_fn(|| {
            let mut permit = admission.address(address(1), is_short_of_memory)?;
            permit.unauthenticated = None;
            Some(permit)
        });
        let permits: Vec<_> = permits.collect();
        assert!(admission.address(address(2), is_short_of_memory).is_some());
        permits.len()
    }

    #[test]
    fn one_address_gets_its_limit_and_at_most_a_quarter_of_the_capacity() {
        assert_eq!(authenticated_connections(&admission(1000), false), 50);
        assert_eq!(authenticated_connections(&admission(40), false), 10);
        assert_eq!(authenticated_connections(&admission(1000), true), 16);
    }

    #[test]
    fn limits_are_counted_and_dropped_permits_leave_nothing() {
        let admission = admission(40);
        let connections: Vec<_> = from_fn(|| admission.connection()).collect();
        let of_address: Vec<_> = from_fn(|| admission.address(address(1), false)).collect();
        assert_eq!((connections.len(), of_address.len()), (40, 3));
        let metrics = &admission.metrics;
        assert_eq!(metrics.connections.get(), 40);
        assert_eq!(
            metrics
                .rejected
                .of(HttpRejectionReason::MaxConnections)
                .get(),
            1
        );
        drop((connections, of_address));
        assert_eq!(metrics.connections.get(), 0);
        assert!(admission.counts.0.lock().is_empty());
    }

    #[test]
    fn large_bodies_are_limited_by_address_and_in_total() {
        let admission = &admission(40);
        let of = |last| from_fn(move || admission.large_body(address(last)));
        assert_eq!(of(1).collect::<Vec<_>>().len(), 8);
        assert_eq!((0..100).flat_map(of).collect::<Vec<_>>().len(), 64);
    }
}

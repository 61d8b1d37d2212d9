//! Admission control: limits client connections in total and per IP network, and rejects them when memory is low.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{ClientIpPrefix, IpRateLimiter, ReloadableSettings};
use tokio::time::Instant;

use crate::config::ClientConnectionLimits;
use crate::login_limit::ConcurrentLoginSlot;
use crate::metrics::ConnectionRejectReason;

/// Maximum number of networks that the connection rate limiter tracks.
const MAX_TRACKED_NETWORKS: usize = 65_536;
const MINUTE: Duration = Duration::from_secs(60);

/// Enforces the limits on client connections, in total and per IP network. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ClientConnectionLimiter {
    shared: Arc<ClientConnectionLimiterState>,
}

#[derive(Debug)]
struct ClientConnectionLimiterState {
    limits: ReloadableSettings<ClientConnectionLimits>,
    connections: AtomicUsize,
    short_of_memory: AtomicBool,
    draining: AtomicBool,
    // Connection counts by client network. Bounded: there is at most one entry per open connection.
    networks: Mutex<HashMap<ClientIpPrefix, SubnetConnectionCounts>>,
    rate_limiter: Mutex<IpRateLimiter>,
}

/// Connection counts of one client network: an IPv4 address or an IPv6 /64.
#[derive(Debug, Default)]
struct SubnetConnectionCounts {
    all: usize,
    unauthenticated: usize,
}

/// Counts one connection against the limits until it is dropped.
#[derive(Debug)]
pub(crate) struct ClientConnectionSlot {
    shared: Arc<ClientConnectionLimiterState>,
    // The client's network (IPv4 address or IPv6 /64), if this connection counts against its
    // limits.
    network: Option<ClientIpPrefix>,
    // The connection's slot in the limit on concurrent logins, held until the client has authenticated.
    login_permit: Option<ConcurrentLoginSlot>,
}

// === impl ClientConnectionLimiter ===

impl ClientConnectionLimiter {
    pub(crate) fn new(limits: ReloadableSettings<ClientConnectionLimits>) -> Self {
        let opened = limits.get().new_connections_per_address_and_minute;
        Self {
            shared: Arc::new(ClientConnectionLimiterState {
                limits,
                connections: AtomicUsize::new(0),
                short_of_memory: AtomicBool::new(false),
                draining: AtomicBool::new(false),
                networks: Mutex::default(),
                rate_limiter: Mutex::new(IpRateLimiter::new(opened, MINUTE, MAX_TRACKED_NETWORKS)),
            }),
        }
    }

    /// Number of open connections.
    pub(crate) fn connections(&self) -> usize {
        self.shared.connections.load(Ordering::Relaxed)
    }

    /// Whether new connections and logins are rejected because memory is low.
    pub(crate) fn is_short_of_memory(&self) -> bool {
        self.shared.short_of_memory.load(Ordering::Relaxed)
    }

    pub(crate) fn set_short_of_memory(&self, short: bool) {
        self.shared.short_of_memory.store(short, Ordering::Relaxed);
    }

    /// Sets whether new connections are rejected because the node is draining.
    pub(crate) fn set_draining(&self, draining: bool) {
        self.shared.draining.store(draining, Ordering::Relaxed);
    }

    /// Admits a connection from `address`, or returns the reason for rejecting it.
    pub(crate) fn admit(
        &self,
        address: IpAddr,
        turn: ConcurrentLoginSlot,
        now: Instant,
    ) -> Result<ClientConnectionSlot, ConnectionRejectReason> {
        let shared = &self.shared;
        if self.is_short_of_memory() {
            return Err(ConnectionRejectReason::Memory);
        }
        if shared.draining.load(Ordering::Relaxed) {
            return Err(ConnectionRejectReason::Draining);
        }
        let limits = shared.limits.get();
        if shared.connections.fetch_add(1, Ordering::Relaxed) >= limits.connections {
            shared.connections.fetch_sub(1, Ordering::Relaxed);
            return Err(ConnectionRejectReason::MaxConnections);
        }
        // The connection is now counted. If a later check rejects it, dropping `permit` undoes
        // that.
        let mut permit = ClientConnectionSlot {
            shared: Arc::clone(shared),
            network: None,
            login_permit: Some(turn),
        };
        let most = limits.new_connections_per_address_and_minute;
        if most > 0
            && !shared
                .rate_limiter
                .lock()
                .set_limit(most, MINUTE)
                .admit(address, now)
        {
            return Err(ConnectionRejectReason::AddressRate);
        }
        let network = ClientIpPrefix::of(address);
        shared.add_to_network(network, &limits)?;
        permit.network = Some(network);
        Ok(permit)
    }
}

// === impl ClientConnectionLimiterState ===

impl ClientConnectionLimiterState {
    /// Adds a connection to its network's count, unless the network has reached a limit.
    fn add_to_network(
        &self,
        network: ClientIpPrefix,
        limits: &ClientConnectionLimits,
    ) -> Result<(), ConnectionRejectReason> {
        let mut networks = self.networks.lock();
        let count = networks.entry(network).or_default();
        let full = if count.all >= limits.connections_per_address {
            Some(ConnectionRejectReason::AddressConnections)
        } else if count.unauthenticated >= limits.unauthenticated_per_address {
            Some(ConnectionRejectReason::AddressUnauthenticated)
        } else {
            None
        };
        if let Some(full) = full {
            if count.all == 0 {
                networks.remove(&network);
            }
            return Err(full);
        }
        count.all += 1;
        count.unauthenticated += 1;
        Ok(())
    }
}

// === impl ClientConnectionSlot ===

impl ClientConnectionSlot {
    /// Marks the connection as authenticated. It then no longer counts against the limits on concurrent logins and on
    /// unauthenticated connections per IP network.
    pub(crate) fn authenticated(&mut self) {
        if self.login_permit.take().is_some() {
            self.change(|count| count.unauthenticated = count.unauthenticated.saturating_sub(1));
        }
    }

    fn change(&self, change: impl FnOnce(&mut SubnetConnectionCounts)) {
        let Some(network) = self.network else { return };
        if let Entry::Occupied(mut count) = self.shared.networks.lock().entry(network) {
            change(count.get_mut());
            if count.get().all == 0 {
                count.remove();
            }
        }
    }
}

impl Drop for ClientConnectionSlot {
    fn drop(&mut self) {
        self.authenticated();
        self.change(|count| count.all = count.all.saturating_sub(1));
        self.shared.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use rookery_telemetry::MetricRegistry;

    use super::*;
    use crate::login_limit::ConcurrentLoginLimit;

    fn admission(change: impl FnOnce(&mut ClientConnectionLimits)) -> ClientConnectionLimiter {
        let mut limits = ClientConnectionLimits::default();
        change(&mut limits);
        ClientConnectionLimiter::new(ReloadableSettings::new(limits))
    }

    fn login_permit() -> ConcurrentLoginSlot {
        let login_limit = ConcurrentLoginLimit::new(1, &MetricRegistry::new());
        login_limit.enter().now_or_never().unwrap()
    }

    fn admit(
        admission: &ClientConnectionLimiter,
        address: &str,
    ) -> Result<ClientConnectionSlot, ConnectionRejectReason> {
        admission.admit(address.parse().unwrap(), login_permit(), Instant::now())
    }

    #[test]
    fn unauthenticated_connections_are_limited_per_network() {
        let admission = admission(|limits| limits.unauthenticated_per_address = 1);
        let mut first = admit(&admission, "2001:db8::1").unwrap();
        let second = admit(&admission, "2001:db8::2");
        assert_eq!(
            second.unwrap_err(),
            ConnectionRejectReason::AddressUnauthenticated
        );
        admit(&admission, "2001:db8:0:1::2").unwrap();
        first.authenticated();
        admit(&admission, "2001:db8::2").unwrap();
    }

    #[test]
    fn connections_are_limited_per_network_by_rfc6120_s13_12() {
        let admission = admission(|limits| limits.connections_per_address = 2);
        let mut permits = [(); 2].map(|()| admit(&admission, "192.0.2.1").unwrap());
        permits
            .iter_mut()
            .for_each(ClientConnectionSlot::authenticated);
        let third = admit(&admission, "192.0.2.1");
        assert_eq!(
            third.unwrap_err(),
            ConnectionRejectReason::AddressConnections
        );
        admit(&admission, "192.0.2.2").unwrap();
        drop(permits);
        admit(&admission, "192.0.2.1").unwrap();
    }

    #[test]
    fn connection_rate_is_limited_per_network_by_rfc6120_s13_12() {
        let admission = admission(|limits| limits.new_connections_per_address_and_minute = 3);
        for _ in 0..3 {
            drop(admit(&admission, "192.0.2.1").unwrap());
        }
        let fourth = admit(&admission, "192.0.2.1");
        assert_eq!(fourth.unwrap_err(), ConnectionRejectReason::AddressRate);
        let later = Instant::now() + MINUTE;
        admission
            .admit("192.0.2.1".parse().unwrap(), login_permit(), later)
            .unwrap();
    }

    #[test]
    fn changed_limits_apply_to_the_next_connection() {
        let limits = ReloadableSettings::new(ClientConnectionLimits::default());
        let admission = ClientConnectionLimiter::new(limits.clone());
        let _first = admit(&admission, "192.0.2.1").unwrap();
        limits.set(ClientConnectionLimits {
            connections: 1,
            ..ClientConnectionLimits::default()
        });
        let second = admit(&admission, "192.0.2.1");
        assert_eq!(second.unwrap_err(), ConnectionRejectReason::MaxConnections);
        limits.set(ClientConnectionLimits {
            new_connections_per_address_and_minute: 1,
            ..ClientConnectionLimits::default()
        });
        drop(admit(&admission, "192.0.2.1").unwrap());
        let fourth = admit(&admission, "192.0.2.1");
        assert_eq!(fourth.unwrap_err(), ConnectionRejectReason::AddressRate);
    }

    #[test]
    fn dropping_a_permit_frees_its_connection_slot() {
        let admission = admission(|limits| limits.connections = 1);
        let permit = admit(&admission, "192.0.2.1").unwrap();
        let full = admit(&admission, "192.0.2.2");
        assert_eq!(full.unwrap_err(), ConnectionRejectReason::MaxConnections);
        drop(permit);
        drop(admit(&admission, "192.0.2.1").unwrap());
        assert!(admission.shared.networks.lock().is_empty());
    }

    #[test]
    fn node_that_is_short_of_memory_rejects_connections() {
        let admission = admission(|_| {});
        admission.set_short_of_memory(true);
        assert_eq!(
            admit(&admission, "192.0.2.1").unwrap_err(),
            ConnectionRejectReason::Memory
        );
        admission.set_short_of_memory(false);
        admit(&admission, "192.0.2.1").unwrap();
    }
}

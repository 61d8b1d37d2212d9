//! Who may connect, and who has.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{AddressLimiter, Clock, Network, Settings};
use tokio::sync::Notify;

use crate::config::Federation;
use crate::metrics::{Attempt, Direction, Metrics};
use crate::pair::Pair;

/// How many networks are remembered that have opened connections of late.
const NETWORKS: usize = 4096;
const MINUTE: Duration = Duration::from_secs(60);

/// How many keys are verified at one time, in all and for one network.
const VERIFICATIONS: usize = 1024;
const VERIFICATIONS_OF_ONE: usize = 16;

/// The connections of other servers, counted against their limits.
#[derive(Debug)]
pub(crate) struct Admission {
    settings: Settings<Federation>,
    clock: Clock,
    metrics: Metrics,
    opened: Mutex<AddressLimiter>,
    visitors: Mutex<Visitors>,
}

#[derive(Debug, Default)]
struct Visitors {
    last: u64,
    all: BTreeMap<u64, Visitor>,
    networks: HashMap<Network, Count>,
    verifying: usize,
}

/// What one network has.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    connections: usize,
    verifications: usize,
}

/// A connection.
#[derive(Clone, Debug)]
pub(crate) struct Visitor {
    pub(crate) peer: SocketAddr,
    /// Whose stanzas are taken from it.
    pub(crate) pairs: Vec<Pair>,
    /// Ends it in order.
    pub(crate) leave: Arc<Notify>,
}

/// A connection's place; given back on drop.
#[derive(Debug)]
pub(crate) struct Place {
    admission: Arc<Admission>,
    id: u64,
    peer: SocketAddr,
}

/// A key that is being verified.
#[derive(Debug)]
pub(crate) struct Verification(Arc<Admission>, Network);

// === impl Admission ===

impl Admission {
    pub(crate) fn new(settings: Settings<Federation>, clock: Clock, metrics: Metrics) -> Self {
        Self {
            settings,
            clock,
            metrics,
            opened: Mutex::new(AddressLimiter::new(1, MINUTE, NETWORKS)),
            visitors: Mutex::default(),
        }
    }

    pub(crate) fn admit(self: &Arc<Self>, peer: SocketAddr) -> Option<Place> {
        let place = self.place(peer);
        let metrics = &self.metrics;
        if place.is_some() {
            metrics.connections.of(Direction::In).add(1);
        } else {
            metrics
                .attempts
                .of(Direction::In, Attempt::Limit)
                .increment();
        }
        place
    }

    fn place(self: &Arc<Self>, peer: SocketAddr) -> Option<Place> {
        let (limits, now) = (self.settings.get(), self.clock.now());
        let rate = limits.connections_per_address_and_minute;
        if rate > 0 && !self.opened.lock().bear(rate, MINUTE).admit(peer.ip(), now) {
            return None;
        }
        let network = Network::of(peer.ip());
        let mut visitors = self.visitors.lock();
        let of_one = visitors.networks.get(&network).copied().unwrap_or_default();
        if visitors.all.len() >= limits.connections
            || of_one.connections >= limits.connections_per_address
        {
            return None;
        }
        visitors.last += 1;
        let id = visitors.last;
        let visitor = Visitor {
            peer,
            pairs: Vec::new(),
            leave: Arc::default(),
        };
        visitors.all.insert(id, visitor);
        visitors.change(network, |count| count.connections += 1);
        Some(Place {
            admission: Arc::clone(self),
            id,
            peer,
        })
    }

    /// A place to verify a key of the server at this address, if there is one.
    pub(crate) fn verification(self: &Arc<Self>, address: IpAddr) -> Option<Verification> {
        let network = Network::of(address);
        let mut visitors = self.visitors.lock();
        let of_one = visitors.networks.get(&network);
        let is_full = of_one.is_some_and(|it| it.verifications >= VERIFICATIONS_OF_ONE);
        if is_full || visitors.verifying >= VERIFICATIONS {
            return None;
        }
        visitors.verifying += 1;
        visitors.change(network, |count| count.verifications += 1);
        Some(Verification(Arc::clone(self), network))
    }

    /// Those who are here.
    pub(crate) fn visitors(&self) -> Vec<Visitor> {
        self.visitors.lock().all.values().cloned().collect()
    }
}

// === impl Visitors ===

impl Visitors {
    fn change(&mut self, network: Network, change: impl FnOnce(&mut Count)) {
        let count = self.networks.entry(network).or_default();
        change(count);
        if count.connections == 0 && count.verifications == 0 {
            self.networks.remove(&network);
        }
    }
}

// === impl Place ===

impl Place {
    /// The peer's address; behind a proxy, the one from the PROXY header.
    pub(crate) fn peer(&self) -> SocketAddr {
        self.peer
    }

    /// Stanzas of these are taken from now on.
    pub(crate) fn proved(&self, pair: Pair) {
        if let Some(visitor) = self.admission.visitors.lock().all.get_mut(&self.id) {
            visitor.pairs.push(pair);
        }
    }

    /// Wakes the connection when it is to end.
    pub(crate) fn leave(&self) -> Arc<Notify> {
        let visitors = self.admission.visitors.lock();
        let visitor = visitors.all.get(&self.id);
        visitor.map(|it| Arc::clone(&it.leave)).unwrap_or_default()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut visitors = self.admission.visitors.lock();
        visitors.all.remove(&self.id);
        visitors.change(Network::of(self.peer.ip()), |count| count.connections -= 1);
        let connections = &self.admission.metrics.connections;
        connections.of(Direction::In).add(-1);
    }
}

impl Drop for Verification {
    fn drop(&mut self) {
        let mut visitors = self.0.visitors.lock();
        visitors.verifying -= 1;
        visitors.change(self.1, |count| count.verifications -= 1);
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::Registry;

    use super::*;

    fn admission(change: impl FnOnce(&mut Federation)) -> Arc<Admission> {
        let mut config = Federation::default();
        change(&mut config);
        let metrics = Metrics::register(&Registry::new());
        let admission = Admission::new(Settings::new(config), Clock::system(), metrics);
        Arc::new(admission)
    }

    fn admit(admission: &Arc<Admission>, address: &str) -> Option<Place> {
        admission.admit(SocketAddr::new(address.parse().unwrap(), 1))
    }

    #[test]
    fn one_network_does_not_take_all_places_rfc6120_s13_12() {
        let admission = admission(|config| config.connections_per_address = 2);
        let places = [(); 2].map(|()| admit(&admission, "2001:db8::1").unwrap());
        assert!(admit(&admission, "2001:db8::2").is_none());
        assert!(admit(&admission, "192.0.2.1").is_some());
        drop(places);
        assert!(admit(&admission, "2001:db8::2").is_some());
        assert!(admission.visitors.lock().networks.is_empty());
    }

    #[test]
    fn no_rate_is_no_limit() {
        for (rate, admitted) in [(3, 3), (0, 10)] {
            let admission = admission(|config| config.connections_per_address_and_minute = rate);
            let places = (0..10).filter_map(|_| admit(&admission, "192.0.2.1"));
            assert_eq!(places.count(), admitted);
        }
    }

    #[test]
    fn one_network_does_not_keep_others_from_being_verified() {
        let admission = admission(|_| {});
        let verify = |address: &str| admission.verification(address.parse().unwrap());
        let taken: Vec<_> = (0..100).map_while(|_| verify("192.0.2.1")).collect();
        assert_eq!(taken.len(), VERIFICATIONS_OF_ONE);
        assert!(verify("192.0.2.2").is_some());
        drop(taken);
        assert!(verify("192.0.2.1").is_some());
    }
}

//! Finds the socket address behind a node's advertised address.
//!
//! DNS alone is not enough. A restarted pod has a new IP address, and caches serve the old one, or "no such name", for up to a
//! minute. So there are two sources:
//!
//! * [`announcements`]: each node writes its current socket addresses to the shared store;
//! * [`dns`]: for nodes behind NAT, for nodes that announce nothing, and for times when the store is away.
//!
//! Either can be out of date, and the address may belong to another node by now. A candidate is used only after the node there has
//! confirmed its cluster and its advertised address.

pub(crate) mod announcements;
pub(crate) mod dns;

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_storage::ClusterBootstrapStore;
use rookery_wire::raft::StatusRequest;
use rookery_wire::raft::directory_client::DirectoryClient;
use tokio::time::{Instant, interval_at};

use crate::transport::PeerDialer;
use announcements::AddressAnnouncements;
use dns::DnsResolver;

/// Timeout for looking up a node's address in DNS or in the store.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// How often a peer's announced addresses are reread while it does not answer. It may be restarting at a new address.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Resolves advertised addresses. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct PeerAddressResolver {
    pub(crate) dialer: PeerDialer,
    pub(crate) dns: DnsResolver,
    pub(crate) announcements: AddressAnnouncements,
    /// For each advertised address, the socket address at which the node last confirmed its identity.
    confirmed: Arc<Mutex<HashMap<String, SocketAddr>>>,
}

// === impl PeerAddressResolver ===

impl PeerAddressResolver {
    /// Creates a resolver, and starts its task that reads announcements from the store in `scope`.
    pub(crate) fn start(
        store: Arc<dyn ClusterBootstrapStore>,
        dialer: PeerDialer,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        Ok(Self {
            dialer,
            announcements: AddressAnnouncements::start(store, scope)?,
            dns: DnsResolver::default(),
            confirmed: Arc::default(),
        })
    }

    /// Finds the socket address of the node of `cluster` that advertises `address`. The caller must apply a timeout.
    ///
    /// # Errors
    /// When no candidate socket address leads to that node. The error lists why each one failed.
    pub(crate) async fn locate(&self, cluster: &str, address: &str) -> io::Result<SocketAddr> {
        if let Ok(literal) = address.parse() {
            return Ok(literal);
        }
        let announced = || async { Ok(self.announcements.sockets_of(address).await) }.boxed();
        let mut lookups: FuturesUnordered<BoxFuture<'_, Result<Vec<SocketAddr>, String>>> = [
            announced(),
            self.dns.look_up(address, LOOKUP_TIMEOUT).boxed(),
        ]
        .into_iter()
        .collect();
        let mut recheck = interval_at(Instant::now() + RECHECK_INTERVAL, RECHECK_INTERVAL);
        let mut probes = FuturesUnordered::new();
        let (mut probing, mut failures) = (BTreeSet::new(), BTreeSet::new());
        while !lookups.is_empty() || !probes.is_empty() {
            tokio::select! {
                Some(found) = lookups.next() => match found {
                    Ok(found) => {
                        let new = found.into_iter().filter(|candidate| probing.insert(*candidate));
                        probes.extend(new.map(|candidate| self.probe(candidate, cluster, address)));
                    }
                    Err(reason) => drop(failures.insert(reason)),
                },
                Some((candidate, outcome)) = probes.next() => match outcome {
                    Ok(()) => {
                        self.confirmed.lock().insert(address.to_owned(), candidate);
                        return Ok(candidate);
                    }
                    Err(reason) => {
                        probing.remove(&candidate);
                        failures.insert(format!("{candidate}: {reason}"));
                    }
                },
                _ = recheck.tick() => lookups.push(announced()),
            }
        }
        let failures = Vec::from_iter(failures).join(", ");
        Err(io::Error::other(format!("{address} not found: {failures}")))
    }

    /// Checks that the node at `candidate` belongs to `cluster` and advertises `address`.
    async fn probe(
        &self,
        candidate: SocketAddr,
        cluster: &str,
        address: &str,
    ) -> (SocketAddr, Result<(), String>) {
        let mut client = DirectoryClient::new(self.dialer.channel_to(candidate));
        let answer = client.status(StatusRequest { about: 0 }).await;
        let outcome = match answer.map(tonic::Response::into_inner) {
            Ok(status) if status.cluster == cluster && status.address == address => Ok(()),
            Ok(status) => Err(format!(
                "a different node answers at this address: {} of cluster {}",
                status.address, status.cluster
            )),
            Err(status) => Err(status.message().to_owned()),
        };
        (candidate, outcome)
    }

    /// The socket address at which the node that advertises `address` was last reached.
    pub(crate) fn last_known(&self, address: &str) -> Option<SocketAddr> {
        let confirmed = || self.confirmed.lock().get(address).copied();
        address.parse().ok().or_else(confirmed)
    }

    /// Discards the cached lookup results of advertised addresses that are no longer in use.
    pub(crate) fn retain(&self, is_in_use: impl Fn(&str) -> bool) {
        self.confirmed
            .lock()
            .retain(|address, _| is_in_use(address));
        self.dns.retain(is_in_use);
    }
}

#[cfg(test)]
impl PeerAddressResolver {
    /// Creates a test resolver that uses no TLS and an empty in-memory store.
    pub(crate) fn for_tests() -> Self {
        let scope = TaskScope::new("test", tokio::runtime::Handle::current(), 2);
        let store = Arc::new(rookery_storage::memory::MemoryStore::new());
        Self::start(store, PeerDialer::default(), &scope).unwrap()
    }
}

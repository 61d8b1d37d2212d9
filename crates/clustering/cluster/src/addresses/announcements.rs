//! Address announcements: each node writes its current socket addresses to the shared store, keyed
//! by its advertised address, so that other nodes can find it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_storage::ClusterBootstrapStore;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::LOOKUP_TIMEOUT;
use super::dns::DnsResolver;

/// How long an address announcement stays in the store after its node last refreshed it.
const ANNOUNCEMENT_TTL: Duration = Duration::from_secs(60);

/// How often a node rewrites its address announcement, in case the store has lost it.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// Delay before retrying a failed write of this node's address announcement.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Minimum interval between two reads of the address announcements from the store.
const READ_INTERVAL: Duration = Duration::from_millis(50);

/// Maximum number of socket addresses that one node announces.
const MAX_SOCKETS: usize = 8;

/// The entry that a node writes to the shared store so that other nodes can find it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct AddressAnnouncement {
    pub(crate) sockets: Vec<SocketAddr>,
    /// The [`peers_digest`] of the node's `cluster.peers`. All nodes of one deployment have the same digest.
    pub(crate) peers_digest: String,
}

/// Announcements by advertised address.
type AnnouncementsByAddress = BTreeMap<String, AddressAnnouncement>;

/// A reader for the socket addresses that all nodes have announced in the store. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct AddressAnnouncements {
    store: Arc<dyn ClusterBootstrapStore>,
    /// Asks the reader task to reload the announcements from the store. Concurrent lookups share one read.
    read_requested: Arc<Notify>,
    last_read: watch::Receiver<AnnouncementsByAddress>,
}

/// The addresses of this node from which its announcement is built.
#[derive(Debug)]
pub(crate) struct OwnNodeAddresses {
    /// This node's advertised address, as `host:port`.
    pub(crate) address: String,
    /// The address of this node's cluster listener. The IP address may be a wildcard.
    pub(crate) listen: SocketAddr,
    /// This node's `cluster.peers` setting.
    pub(crate) peers: Vec<String>,
}

// === impl AddressAnnouncements ===

impl AddressAnnouncements {
    /// Starts the task that reads the announcements from the store on demand. The task runs in `scope`.
    pub(super) fn start(
        store: Arc<dyn ClusterBootstrapStore>,
        scope: &TaskScope,
    ) -> Result<Self, TaskSpawnError> {
        let (sender, last) = watch::channel(AnnouncementsByAddress::new());
        let wanted = Arc::<Notify>::default();
        scope.spawn(
            "address reader",
            read(Arc::clone(&store), Arc::clone(&wanted), sender),
        )?;
        Ok(Self {
            store,
            read_requested: wanted,
            last_read: last,
        })
    }

    /// Starts a task in `scope` that periodically writes this node's addresses to the store.
    pub(crate) fn announce(
        &self,
        own: OwnNodeAddresses,
        dns: &DnsResolver,
        scope: &TaskScope,
    ) -> Result<(), TaskSpawnError> {
        scope.spawn(
            "address announcer",
            announce(Arc::clone(&self.store), own, dns.clone()),
        )
    }

    /// Returns the address announcements of all nodes. If the store does not answer in time,
    /// returns those from the previous read.
    pub(crate) async fn all(&self) -> AnnouncementsByAddress {
        let mut last = self.last_read.clone();
        last.mark_unchanged();
        self.read_requested.notify_one();
        drop(timeout(LOOKUP_TIMEOUT, last.changed()).await);
        last.borrow().clone()
    }

    /// The socket addresses of the node with this advertised address.
    pub(crate) async fn sockets_of(&self, address: &str) -> Vec<SocketAddr> {
        self.all().await.remove(address).unwrap_or_default().sockets
    }
}

#[expect(clippy::infinite_loop, reason = "its scope ends it")]
async fn announce(store: Arc<dyn ClusterBootstrapStore>, own: OwnNodeAddresses, dns: DnsResolver) {
    loop {
        let sockets = own.sockets(&dns).await;
        let mut words: Vec<String> = sockets.iter().map(ToString::to_string).collect();
        words.push(format!("peers={}", peers_digest(&own.peers)));
        match store
            .announce(&own.address, &words.join(" "), ANNOUNCEMENT_TTL)
            .await
        {
            Ok(()) => sleep(REFRESH_INTERVAL).await,
            Err(error) => {
                tracing::debug!(%error, "cannot write this node's address to the store; retrying");
                sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

#[expect(clippy::infinite_loop, reason = "its scope ends it")]
async fn read(
    store: Arc<dyn ClusterBootstrapStore>,
    wanted: Arc<Notify>,
    last: watch::Sender<AnnouncementsByAddress>,
) {
    loop {
        wanted.notified().await;
        match store.announcements().await {
            Ok(all) => {
                let all = all.into_iter().map(|(name, value)| (name, parse(&value)));
                last.send_replace(all.collect());
            }
            Err(error) => {
                tracing::debug!(%error, "cannot read the nodes' addresses from the store");
                // The store read failed. Wake the waiting lookups, which then use the previously read announcements.
                last.send_modify(|_| {});
            }
        }
        sleep(READ_INTERVAL).await;
    }
}

/// Parses a node's address announcement: socket addresses and `peers=DIGEST`, separated by spaces.
/// Unknown words are ignored, so that later versions can add fields.
fn parse(value: &str) -> AddressAnnouncement {
    let sockets = value.split(' ').filter_map(|word| word.parse().ok());
    let peers = value
        .split(' ')
        .find_map(|word| word.strip_prefix("peers="));
    AddressAnnouncement {
        sockets: sockets.take(MAX_SOCKETS).collect(),
        peers_digest: peers.unwrap_or_default().to_owned(),
    }
}

/// Returns a checksum of a list of peers that does not depend on their order.
pub(crate) fn peers_digest(peers: &[String]) -> String {
    let mut peers = peers.to_vec();
    peers.sort_unstable();
    format!("{:08x}", crc32fast::hash(peers.join(" ").as_bytes()))
}

// === impl OwnNodeAddresses ===

impl OwnNodeAddresses {
    /// The socket addresses at which other nodes may reach this one.
    async fn sockets(&self, dns: &DnsResolver) -> Vec<SocketAddr> {
        if let Ok(literal) = self.address.parse() {
            return vec![literal];
        }
        if !self.listen.ip().is_unspecified() {
            return vec![self.listen];
        }
        let interfaces = if_addrs::get_if_addrs().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot list the network interfaces: other nodes find this one by DNS only");
            Vec::new()
        });
        let local: Vec<IpAddr> = interfaces.iter().map(if_addrs::Interface::ip).collect();
        let usable = select_sockets(self.listen, &local, &[]);
        if usable.len() < 2 {
            return usable;
        }
        let named = dns.look_up(&self.address, LOOKUP_TIMEOUT).await;
        select_sockets(self.listen, &local, &named.unwrap_or_default())
    }
}

/// Picks which of this machine's IP addresses (`local`) to announce for a wildcard listener.
///
/// If the advertised host name resolves to some of them (`named`), only those are picked, because
/// the operator has chosen that network.
fn select_sockets(listen: SocketAddr, local: &[IpAddr], named: &[SocketAddr]) -> Vec<SocketAddr> {
    let is_usable = |ip: &IpAddr| match ip {
        IpAddr::V4(ip) => !ip.is_loopback() && !ip.is_link_local(),
        IpAddr::V6(ip) => listen.is_ipv6() && !ip.is_loopback() && !ip.is_unicast_link_local(),
    };
    let usable = local.iter().copied().filter(is_usable);
    let (chosen, others): (Vec<_>, Vec<_>) =
        usable.partition(|ip| named.iter().any(|named| named.ip() == *ip));
    let picked = if chosen.is_empty() { others } else { chosen };
    let sockets = picked
        .into_iter()
        .map(|ip| SocketAddr::new(ip, listen.port()));
    sockets.take(MAX_SOCKETS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sockets(value: &str) -> Vec<SocketAddr> {
        parse(value).sockets
    }

    fn selected(listen: &str, local: &[&str], named: &str) -> Vec<SocketAddr> {
        let local: Vec<IpAddr> = local.iter().map(|ip| ip.parse().unwrap()).collect();
        select_sockets(listen.parse().unwrap(), &local, &sockets(named))
    }

    #[test]
    fn a_pod_announces_its_own_address_whatever_its_name_resolves_to() {
        let local = ["127.0.0.1", "10.1.2.3", "::1", "fe80::1", "fd00::3"];
        assert_eq!(
            selected("0.0.0.0:7280", &local, "10.1.9.9:7280"),
            sockets("10.1.2.3:7280")
        );
        assert_eq!(
            selected("[::]:7280", &local, ""),
            sockets("10.1.2.3:7280 [fd00::3]:7280")
        );
    }

    #[test]
    fn a_multihomed_host_announces_the_address_of_its_hostname() {
        let local = ["192.0.2.7", "10.0.0.7", "169.254.1.1"];
        assert_eq!(
            selected("0.0.0.0:7280", &local, "10.0.0.7:7280"),
            sockets("10.0.0.7:7280")
        );
    }

    #[test]
    fn an_announcement_is_bounded_and_ignores_unknown_fields() {
        assert_eq!(sockets("zone=a 10.0.0.7:7280").len(), 1);
        assert_eq!(sockets(&"10.0.0.7:7280 ".repeat(100)).len(), MAX_SOCKETS);
    }
}

//! Peer discovery: requests the status of the nodes listed in `cluster.peers`, and of those that
//! have announced their addresses in the store.
//!
//! A name may resolve to many addresses, as a Kubernetes headless service does. Each query resolves
//! it again and asks all of them. A lack of replies never proves that there are no other nodes.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_wire::VERSION;
use rookery_wire::raft::directory_client::DirectoryClient;
use rookery_wire::raft::{StatusRequest, StatusResponse};
use tonic::Status;

use crate::addresses::announcements::peers_digest;
use crate::addresses::{LOOKUP_TIMEOUT, PeerAddressResolver};
use crate::error::ClusterError;

/// Timeout of one status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Shorter DNS timeout, used when the store's announcements have already revealed other nodes.
const SHORT_LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// Discovers other nodes and queries their status.
#[derive(Clone, Debug)]
pub(crate) struct PeerDiscovery {
    peer_names: Vec<String>,
    own_address: String,
    resolver: PeerAddressResolver,
}

/// The replies and failures of one round of status requests.
#[derive(Debug, Default)]
pub(crate) struct PeerStatuses {
    answers: Vec<StatusResponse>,
    unreachable: Vec<(String, StatusRequestFailure)>,
}

/// Why a status request failed.
#[derive(Debug)]
enum StatusRequestFailure {
    /// No node is reachable at the address, or none yet.
    Unreachable(String),
    /// The TLS handshake failed: one side rejects the other's certificate.
    TlsMismatch(String),
}

// === impl PeerDiscovery ===

impl PeerDiscovery {
    /// Creates the peer discovery of this node. `names` are the configured peers, and `own` is this
    /// node's advertised address, all as `host:port`.
    pub(crate) fn new(names: &[String], own: &str, resolver: PeerAddressResolver) -> Self {
        Self {
            peer_names: names.to_vec(),
            own_address: own.to_owned(),
            resolver,
        }
    }

    /// The resolver that turns the nodes' advertised addresses into socket addresses.
    pub(crate) fn resolver(&self) -> &PeerAddressResolver {
        &self.resolver
    }

    /// Asks all peers for their status. Unless `about` is 0, also asks whether the member with that
    /// id was removed from the cluster.
    pub(crate) async fn query_peers(&self, about: u64) -> PeerStatuses {
        let mut announced = self.resolver.announcements.all().await;
        let own = announced
            .remove(&self.own_address)
            .unwrap_or_default()
            .sockets;
        // Use a node found through the store only if it has the same `cluster.peers` setting as
        // this node, or is listed in that setting. Another deployment may share this store by
        // mistake, and the two clusters must not merge.
        let peers = peers_digest(&self.peer_names);
        announced
            .retain(|address, it| it.peers_digest == peers || self.peer_names.contains(address));
        let limit = if announced.is_empty() {
            LOOKUP_TIMEOUT
        } else {
            SHORT_LOOKUP_TIMEOUT
        };
        let names = self
            .peer_names
            .iter()
            .filter(|name| **name != self.own_address);
        let lookups = names
            .clone()
            .map(|name| self.resolver.dns.look_up(name, limit));
        let mut unresolved = Vec::new();
        let mut configured = BTreeSet::new();
        for (name, found) in names.zip(join_all(lookups).await) {
            match found {
                Ok(found) => configured.extend(found),
                Err(reason) => {
                    unresolved.push((name.clone(), StatusRequestFailure::Unreachable(reason)));
                }
            }
        }
        configured.retain(|socket| !own.contains(socket) && socket.to_string() != self.own_address);
        let mut further: BTreeSet<SocketAddr> =
            announced.into_values().flat_map(|it| it.sockets).collect();
        further.retain(|socket| !configured.contains(socket) && !own.contains(socket));
        let (mut heard, further) = tokio::join!(
            self.query_sockets(&configured, about),
            self.query_sockets(&further, about)
        );
        heard.unreachable.extend(unresolved);
        heard.add_announced(further);
        heard
    }

    /// Checks that no running node has announced this node's advertised address.
    ///
    /// # Errors
    /// When a running node responds at a socket address announced for this node's advertised address.
    pub(crate) async fn check_address_is_free(&self) -> Result<(), ClusterError> {
        let announced = self
            .resolver
            .announcements
            .sockets_of(&self.own_address)
            .await;
        match self
            .find_running(announced, |status| status.address == self.own_address)
            .await
        {
            Some(socket) => Err(ClusterError::AddressInUse {
                address: self.own_address.clone(),
                socket,
            }),
            None => Ok(()),
        }
    }

    /// Finds a running node of `cluster` among all nodes announced in the store, whatever their `cluster.peers` are.
    pub(crate) async fn running_node_of(&self, cluster: &str) -> Option<SocketAddr> {
        let mut announced = self.resolver.announcements.all().await;
        announced.remove(&self.own_address);
        let sockets = announced.into_values().flat_map(|it| it.sockets).collect();
        self.find_running(sockets, |status| status.cluster == cluster)
            .await
    }

    /// Requests the status of the node at each of `sockets`, and returns the first address whose reply satisfies
    /// `is_wanted`. A failed TLS handshake also counts as a match, because that node cannot be ruled out.
    async fn find_running(
        &self,
        sockets: Vec<SocketAddr>,
        is_wanted: impl Fn(&StatusResponse) -> bool,
    ) -> Option<SocketAddr> {
        let answers = join_all(sockets.iter().map(|socket| self.status(*socket, 0))).await;
        let found = answers.iter().position(|answer| match answer {
            Ok(status) => is_wanted(status),
            Err(silence) => matches!(silence, StatusRequestFailure::TlsMismatch(_)),
        });
        sockets.get(found?).copied()
    }

    async fn query_sockets(&self, sockets: &BTreeSet<SocketAddr>, about: u64) -> PeerStatuses {
        let mut heard = PeerStatuses::default();
        let asked = sockets.iter().map(|socket| self.status(*socket, about));
        for (socket, answer) in sockets.iter().zip(join_all(asked).await) {
            match answer {
                Ok(status) => heard.answers.push(status),
                Err(silence) => heard.unreachable.push((socket.to_string(), silence)),
            }
        }
        heard
    }

    /// Requests the status of the node at `socket`.
    async fn status(
        &self,
        socket: SocketAddr,
        about: u64,
    ) -> Result<StatusResponse, StatusRequestFailure> {
        let dialer = &self.resolver.dialer;
        let mut client = DirectoryClient::new(dialer.channel_to(socket));
        // A node that is still discovering its peers accepts connections but does not reply yet.
        let answer =
            tokio::time::timeout(STATUS_TIMEOUT, client.status(StatusRequest { about })).await;
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(StatusRequestFailure::of(&status, dialer.is_plaintext())),
            Err(_) => Err(StatusRequestFailure::Unreachable(
                "does not answer yet".to_owned(),
            )),
        }
    }
}

// === impl PeerStatuses ===

impl PeerStatuses {
    /// Merges in the status replies of nodes that were found through the store rather than in `cluster.peers`.
    ///
    /// If a configured peer has replied, replies from other clusters are dropped, so that they cannot hide a wrong
    /// `cluster.peers`. A failed TLS handshake counts only as "unreachable", because the stored address may be stale.
    fn add_announced(&mut self, announced: Self) {
        let configured = self.clusters();
        let fits =
            |one: &StatusResponse| configured.is_empty() || configured.contains(&one.cluster);
        self.answers
            .extend(announced.answers.into_iter().filter(fits));
        for (
            address,
            StatusRequestFailure::Unreachable(reason) | StatusRequestFailure::TlsMismatch(reason),
        ) in announced.unreachable
        {
            self.unreachable
                .push((address, StatusRequestFailure::Unreachable(reason)));
        }
    }

    /// The statuses of the peers that replied.
    pub(crate) fn answers(&self) -> &[StatusResponse] {
        &self.answers
    }

    /// Cluster ids of the peers that replied.
    pub(crate) fn clusters(&self) -> BTreeSet<String> {
        let clusters = self.answers.iter().map(|one| one.cluster.clone());
        clusters.collect()
    }

    /// Discards the status replies of nodes that belong to `cluster`, a lost cluster that a new one has replaced.
    pub(crate) fn ignore(&mut self, cluster: &str) {
        let over = self.answers.extract_if(.., |one| one.cluster == cluster);
        self.unreachable.extend(over.map(|one| {
            let reason = "belongs to a cluster that was replaced".to_owned();
            (one.address, StatusRequestFailure::Unreachable(reason))
        }));
    }

    /// Checks that all peers that replied use this node's protocol version.
    ///
    /// # Errors
    /// When a peer uses another protocol version.
    pub(crate) fn check_versions(&self) -> Result<(), ClusterError> {
        let is_other = |status: &&StatusResponse| status.version != VERSION;
        match self.answers.iter().find(is_other) {
            Some(status) => Err(ClusterError::OtherVersion {
                address: status.address.clone(),
                theirs: status.version.max(1),
            }),
            None => Ok(()),
        }
    }

    /// The cluster id that all replying peers share.
    ///
    /// # Errors
    /// When the ids differ, when the only peers found fail the TLS handshake, or when a peer uses another protocol
    /// version.
    pub(crate) fn cluster(&self) -> Result<Option<&str>, ClusterError> {
        self.check_versions()?;
        let mut clusters = self.answers.iter().map(|status| status.cluster.as_str());
        let Some(first) = clusters.next() else {
            return self.check_tls_failures();
        };
        match clusters.find(|cluster| *cluster != first) {
            Some(other) => Err(ClusterError::DifferentClusters(
                first.to_owned(),
                other.to_owned(),
            )),
            None => Ok(Some(first)),
        }
    }

    /// Member id and address of this cluster's leader.
    pub(crate) fn leader(&self, cluster: &str) -> Option<(u64, &str)> {
        let members = self.answers.iter().filter(|one| one.cluster == cluster);
        let mut leaders = members.filter(|status| !status.leader_address.is_empty());
        // Several nodes may name a leader. Prefer the reply of a node that names itself.
        let own = leaders
            .clone()
            .find(|status| status.leader == status.member);
        let status = own.or_else(|| leaders.next())?;
        Some((status.leader, &status.leader_address))
    }

    /// Lists the peers that did not reply and why, for operators.
    pub(crate) fn unreachable(&self) -> String {
        let mut text = String::new();
        for (
            address,
            StatusRequestFailure::Unreachable(reason) | StatusRequestFailure::TlsMismatch(reason),
        ) in &self.unreachable
        {
            let comma = if text.is_empty() { "" } else { ", " };
            write!(text, "{comma}{address}: {reason}").unwrap_or_default();
        }
        text
    }

    /// Handles the case in which no peer has replied. Returns `Ok(None)`, meaning "no cluster
    /// found", unless a TLS handshake failed.
    ///
    /// # Errors
    /// When a peer failed the TLS handshake.
    fn check_tls_failures(&self) -> Result<Option<&str>, ClusterError> {
        let mut silent = self.unreachable.iter();
        let stranger = silent.find_map(|(address, silence)| match silence {
            StatusRequestFailure::TlsMismatch(reason) => Some(format!("{address}: {reason}")),
            StatusRequestFailure::Unreachable(_) => None,
        });
        stranger.map_or(Ok(None), |stranger| {
            Err(ClusterError::TlsMismatch(stranger))
        })
    }
}

// === impl StatusRequestFailure ===

impl StatusRequestFailure {
    fn of(status: &Status, is_plain: bool) -> Self {
        let mut reason = status.message().to_owned();
        let mut cause = status.source();
        let mut hangs_up = cause.is_some();
        while let Some(error) = cause {
            reason = error.to_string();
            // A failed TLS handshake appears in the error chain as an `InvalidData` I/O error.
            let failure = error.downcast_ref::<io::Error>();
            if failure.is_some_and(|failure| failure.kind() == io::ErrorKind::InvalidData) {
                return Self::TlsMismatch(reason);
            }
            hangs_up &= failure.is_none_or(|failure| is_closed_by_peer(failure.kind()));
            cause = error.source();
        }
        if hangs_up && is_plain {
            reason.push_str("; if the other nodes have cluster.tls, this one needs it too");
        }
        Self::Unreachable(reason)
    }
}

/// Whether the peer accepted the connection and then closed it.
fn is_closed_by_peer(failure: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        failure,
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

#[cfg(test)]
mod tests {
    use rookery_storage::ClusterBootstrapStore;
    use rookery_storage::memory::MemoryStore;
    use tokio::net::TcpListener;

    use super::*;
    use crate::reform::without_replaced_clusters;

    fn status(cluster: &str, member: u64, leader: u64) -> StatusResponse {
        StatusResponse {
            cluster: cluster.to_owned(),
            member,
            leader,
            leader_address: format!("node-{leader}:1"),
            version: VERSION,
            ..StatusResponse::default()
        }
    }

    /// Builds the peer discovery of a test node at `localhost:2`, with an empty store.
    fn directory(names: &[String]) -> PeerDiscovery {
        PeerDiscovery::new(names, "localhost:2", PeerAddressResolver::for_tests())
    }

    fn statuses(answers: Vec<StatusResponse>) -> PeerStatuses {
        PeerStatuses {
            answers,
            unreachable: Vec::new(),
        }
    }

    #[test]
    fn the_leaders_own_status_takes_precedence() {
        let statuses = statuses(vec![
            status("verona", 5, 1),
            status("padua", 2, 2),
            status("verona", 9, 9),
        ]);
        assert_eq!(statuses.leader("verona"), Some((9, "node-9:1")));
        assert!(statuses.cluster().is_err());
    }

    #[tokio::test]
    async fn nodes_of_a_replaced_cluster_are_ignored() {
        let store = MemoryStore::new();
        store.claim("cluster-over-padua", "over").await.unwrap();
        let both = statuses(vec![status("padua", 2, 2), status("verona", 1, 1)]);
        assert!(both.cluster().is_err());
        let living = without_replaced_clusters(&store, both).await;
        assert_eq!(living.cluster().unwrap(), Some("verona"));
        assert!(living.unreachable().contains("a cluster that was replaced"));
    }

    #[test]
    fn announced_nodes_supplement_but_never_override_configured_peers() {
        let cluster = |configured: Vec<StatusResponse>| {
            let mut all = statuses(configured);
            all.add_announced(statuses(vec![status("verona", 2, 2)]));
            (
                all.cluster().unwrap().unwrap().to_owned(),
                all.answers.len(),
            )
        };
        assert_eq!(cluster(vec![]), ("verona".to_owned(), 1));
        assert_eq!(
            cluster(vec![status("verona", 1, 2)]),
            ("verona".to_owned(), 2)
        );
        assert_eq!(
            cluster(vec![status("padua", 1, 1)]),
            ("padua".to_owned(), 1)
        );
    }

    #[test]
    fn a_protocol_version_mismatch_names_the_node() {
        let old = StatusResponse {
            version: 0,
            address: "node-2:7000".to_owned(),
            ..status("verona", 2, 2)
        };
        let statuses = statuses(vec![status("verona", 1, 2), old]);
        let refused = statuses.cluster().unwrap_err().to_string();
        let named = "the node at node-2:7000 speaks version 1 of the protocol between nodes";
        assert!(refused.contains(named), "{refused}");
    }

    #[tokio::test]
    async fn a_closed_plaintext_connection_suggests_configuring_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let names = [listener.local_addr().unwrap().to_string()];
        let directory = directory(&names);
        let hanging_up = async {
            loop {
                drop(listener.accept().await);
            }
        };
        let statuses = tokio::select! {
            statuses = directory.query_peers(0) => statuses,
            () = hanging_up => PeerStatuses::default(),
        };
        let words = statuses.unreachable();
        assert!(words.contains("cluster.tls"), "{words}");
    }

    #[tokio::test]
    async fn unreachable_peers_are_listed_with_their_errors() {
        let names = [
            "localhost:1".to_owned(),
            "no-such-name.invalid:1".to_owned(),
        ];
        let statuses = directory(&names).query_peers(0).await;
        assert!(matches!(statuses.cluster(), Ok(None)));
        let words = statuses.unreachable();
        assert!(words.contains("no-such-name.invalid:1: "), "{words}");
        assert!(words.contains("127.0.0.1:1: "), "{words}");
        assert!(!words.contains("cluster.tls"), "{words}");
    }
}

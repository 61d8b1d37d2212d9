//! Asks the nodes in `cluster.peers`, and those that the store announces, for their status.
//!
//! A name may stand for many addresses, such as that of a headless service of Kubernetes: all of them are asked, and looked
//! up anew each time. That nobody answers never means that nobody is there.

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

use crate::addresses::announcements::digest;
use crate::addresses::{LOOKUP_TIMEOUT, Resolver};
use crate::error::ClusterError;

/// How long somebody may take to answer.
const ANSWER: Duration = Duration::from_secs(1);

/// How long DNS is waited for when the store has named other nodes already.
const SHORT_LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);

/// Where others may be.
#[derive(Clone, Debug)]
pub(crate) struct Directory {
    names: Vec<String>,
    own: String,
    resolver: Resolver,
}

/// What came of asking everybody.
#[derive(Debug, Default)]
pub(crate) struct Heard {
    answers: Vec<StatusResponse>,
    silent: Vec<(String, Silence)>,
}

/// Why somebody did not answer.
#[derive(Debug)]
enum Silence {
    /// Nobody is there, or not yet.
    Absent(String),
    /// Somebody is there, and one side does not accept the other's certificate.
    Stranger(String),
}

// === impl Directory ===

impl Directory {
    /// Asks at these names, each `host:port`, for a node that is itself at `own`.
    pub(crate) fn new(names: &[String], own: &str, resolver: Resolver) -> Self {
        Self {
            names: names.to_vec(),
            own: own.to_owned(),
            resolver,
        }
    }

    /// The resolver that finds the nodes.
    pub(crate) fn resolver(&self) -> &Resolver {
        &self.resolver
    }

    /// Asks everybody, and whether this member was removed; 0 for none.
    pub(crate) async fn ask(&self, about: u64) -> Heard {
        let mut announced = self.resolver.announcements.all().await;
        let own = announced.remove(&self.own).unwrap_or_default().sockets;
        // Another deployment may have been given this store by mistake. It must not join through the store alone.
        let peers = digest(&self.names);
        announced.retain(|address, it| it.peers == peers || self.names.contains(address));
        let limit = if announced.is_empty() {
            LOOKUP_TIMEOUT
        } else {
            SHORT_LOOKUP_TIMEOUT
        };
        let names = self.names.iter().filter(|name| **name != self.own);
        let lookups = names
            .clone()
            .map(|name| self.resolver.dns.look_up(name, limit));
        let mut unresolved = Vec::new();
        let mut configured = BTreeSet::new();
        for (name, found) in names.zip(join_all(lookups).await) {
            match found {
                Ok(found) => configured.extend(found),
                Err(reason) => unresolved.push((name.clone(), Silence::Absent(reason))),
            }
        }
        configured.retain(|socket| !own.contains(socket) && socket.to_string() != self.own);
        let mut further: BTreeSet<SocketAddr> =
            announced.into_values().flat_map(|it| it.sockets).collect();
        further.retain(|socket| !configured.contains(socket) && !own.contains(socket));
        let (mut heard, further) = tokio::join!(
            self.ask_at(&configured, about),
            self.ask_at(&further, about)
        );
        heard.silent.extend(unresolved);
        heard.add_announced(further);
        heard
    }

    /// Checks that no running node has announced this node's advertised address.
    ///
    /// # Errors
    /// When one answers there.
    pub(crate) async fn check_address_is_free(&self) -> Result<(), ClusterError> {
        let announced = self.resolver.announcements.of(&self.own).await;
        match self
            .find_running(announced, |status| status.address == self.own)
            .await
        {
            Some(socket) => Err(ClusterError::AddressInUse {
                address: self.own.clone(),
                socket,
            }),
            None => Ok(()),
        }
    }

    /// Where a node of this cluster runs, among all that the store announces, whatever their peers are.
    pub(crate) async fn running_node_of(&self, cluster: &str) -> Option<SocketAddr> {
        let mut announced = self.resolver.announcements.all().await;
        announced.remove(&self.own);
        let sockets = announced.into_values().flat_map(|it| it.sockets).collect();
        self.find_running(sockets, |status| status.cluster == cluster)
            .await
    }

    /// The first of these sockets with a wanted node. A node with another certificate authority cannot be asked, and counts too.
    async fn find_running(
        &self,
        sockets: Vec<SocketAddr>,
        is_wanted: impl Fn(&StatusResponse) -> bool,
    ) -> Option<SocketAddr> {
        let answers = join_all(sockets.iter().map(|socket| self.status(*socket, 0))).await;
        let found = answers.iter().position(|answer| match answer {
            Ok(status) => is_wanted(status),
            Err(silence) => matches!(silence, Silence::Stranger(_)),
        });
        sockets.get(found?).copied()
    }

    async fn ask_at(&self, sockets: &BTreeSet<SocketAddr>, about: u64) -> Heard {
        let mut heard = Heard::default();
        let asked = sockets.iter().map(|socket| self.status(*socket, about));
        for (socket, answer) in sockets.iter().zip(join_all(asked).await) {
            match answer {
                Ok(status) => heard.answers.push(status),
                Err(silence) => heard.silent.push((socket.to_string(), silence)),
            }
        }
        heard
    }

    /// Asks whoever is at one address.
    async fn status(&self, socket: SocketAddr, about: u64) -> Result<StatusResponse, Silence> {
        let dialer = &self.resolver.dialer;
        let mut client = DirectoryClient::new(dialer.channel_to(socket));
        // A node that is itself looking for the others listens, and answers nothing yet.
        let answer = tokio::time::timeout(ANSWER, client.status(StatusRequest { about })).await;
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Silence::of(&status, dialer.is_plain())),
            Err(_) => Err(Silence::Absent("does not answer yet".to_owned())),
        }
    }
}

// === impl Heard ===

impl Heard {
    /// Adds the nodes that only the store names. They do not override `cluster.peers`: if those belong to another cluster, that
    /// is a configuration error and has to show. An announcement may be stale, so a stranger at its address is no error.
    fn add_announced(&mut self, announced: Self) {
        let configured = self.clusters();
        let fits =
            |one: &StatusResponse| configured.is_empty() || configured.contains(&one.cluster);
        self.answers
            .extend(announced.answers.into_iter().filter(fits));
        for (address, Silence::Absent(reason) | Silence::Stranger(reason)) in announced.silent {
            self.silent.push((address, Silence::Absent(reason)));
        }
    }

    /// Those who answered.
    pub(crate) fn answers(&self) -> &[StatusResponse] {
        &self.answers
    }

    /// The clusters that those belong to who answered.
    pub(crate) fn clusters(&self) -> BTreeSet<String> {
        let clusters = self.answers.iter().map(|one| one.cluster.clone());
        clusters.collect()
    }

    /// This cluster is over: what its nodes say does not count.
    pub(crate) fn ignore(&mut self, cluster: &str) {
        let over = self.answers.extract_if(.., |one| one.cluster == cluster);
        self.silent.extend(over.map(|one| {
            let reason = "belongs to a cluster that is over".to_owned();
            (one.address, Silence::Absent(reason))
        }));
    }

    /// # Errors
    /// When somebody speaks another version than this node.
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

    /// The cluster that everybody belongs to who answered.
    ///
    /// # Errors
    /// When there is more than one, when there are only strangers, or when somebody speaks another version.
    pub(crate) fn cluster(&self) -> Result<Option<&str>, ClusterError> {
        self.check_versions()?;
        let mut clusters = self.answers.iter().map(|status| status.cluster.as_str());
        let Some(first) = clusters.next() else {
            return self.strangers();
        };
        match clusters.find(|cluster| *cluster != first) {
            Some(other) => Err(ClusterError::DifferentClusters(
                first.to_owned(),
                other.to_owned(),
            )),
            None => Ok(Some(first)),
        }
    }

    /// Who leads this cluster, and where that is.
    pub(crate) fn leader(&self, cluster: &str) -> Option<(u64, &str)> {
        let members = self.answers.iter().filter(|one| one.cluster == cluster);
        let mut leaders = members.filter(|status| !status.leader_address.is_empty());
        // Who leads knows it best.
        let own = leaders
            .clone()
            .find(|status| status.leader == status.member);
        let status = own.or_else(|| leaders.next())?;
        Some((status.leader, &status.leader_address))
    }

    /// Why the others did not answer, for people.
    pub(crate) fn silent(&self) -> String {
        let mut text = String::new();
        for (address, Silence::Absent(reason) | Silence::Stranger(reason)) in &self.silent {
            let comma = if text.is_empty() { "" } else { ", " };
            write!(text, "{comma}{address}: {reason}").unwrap_or_default();
        }
        text
    }

    /// # Errors
    /// When somebody is there, and is a stranger.
    fn strangers(&self) -> Result<Option<&str>, ClusterError> {
        let mut silent = self.silent.iter();
        let stranger = silent.find_map(|(address, silence)| match silence {
            Silence::Stranger(reason) => Some(format!("{address}: {reason}")),
            Silence::Absent(_) => None,
        });
        stranger.map_or(Ok(None), |stranger| Err(ClusterError::Distrusted(stranger)))
    }
}

// === impl Silence ===

impl Silence {
    fn of(status: &Status, is_plain: bool) -> Self {
        let mut reason = status.message().to_owned();
        let mut cause = status.source();
        let mut hangs_up = cause.is_some();
        while let Some(error) = cause {
            reason = error.to_string();
            // What TLS refuses is invalid data to the layers above it.
            let failure = error.downcast_ref::<io::Error>();
            if failure.is_some_and(|failure| failure.kind() == io::ErrorKind::InvalidData) {
                return Self::Stranger(reason);
            }
            hangs_up &= failure.is_none_or(|failure| hung_up(failure.kind()));
            cause = error.source();
        }
        if hangs_up && is_plain {
            reason.push_str("; if the other nodes have cluster.tls, this one needs it too");
        }
        Self::Absent(reason)
    }
}

/// Whether somebody was reached, and did not like what he heard.
fn hung_up(failure: io::ErrorKind) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        failure,
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

#[cfg(test)]
mod tests {
    use rookery_storage::ClaimStore;
    use rookery_storage::memory::MemoryStore;
    use tokio::net::TcpListener;

    use super::*;
    use crate::reform::living;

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

    /// The directory of a node that is at `localhost:2`, with an empty store.
    fn directory(names: &[String]) -> Directory {
        Directory::new(names, "localhost:2", Resolver::for_tests())
    }

    fn heard(answers: Vec<StatusResponse>) -> Heard {
        Heard {
            answers,
            silent: Vec::new(),
        }
    }

    #[test]
    fn nobody_is_believed_about_who_leads_before_the_leader_itself() {
        let heard = heard(vec![
            status("verona", 5, 1),
            status("padua", 2, 2),
            status("verona", 9, 9),
        ]);
        assert_eq!(heard.leader("verona"), Some((9, "node-9:1")));
        assert!(heard.cluster().is_err());
    }

    #[tokio::test]
    async fn nodes_that_have_not_noticed_that_their_cluster_is_over_do_not_count() {
        let store = MemoryStore::new();
        store.claim("cluster-over-padua", "over").await.unwrap();
        let both = heard(vec![status("padua", 2, 2), status("verona", 1, 1)]);
        assert!(both.cluster().is_err());
        let living = living(&store, both).await;
        assert_eq!(living.cluster().unwrap(), Some("verona"));
        assert!(living.silent().contains("a cluster that is over"));
    }

    #[test]
    fn announced_nodes_fill_in_for_the_peers_and_never_contradict_them() {
        let cluster = |configured: Vec<StatusResponse>| {
            let mut all = heard(configured);
            all.add_announced(heard(vec![status("verona", 2, 2)]));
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
    fn a_node_of_another_version_is_named() {
        let old = StatusResponse {
            version: 0,
            address: "node-2:7000".to_owned(),
            ..status("verona", 2, 2)
        };
        let heard = heard(vec![status("verona", 1, 2), old]);
        let refused = heard.cluster().unwrap_err().to_string();
        let named = "the node at node-2:7000 speaks version 1 of the protocol between nodes";
        assert!(refused.contains(named), "{refused}");
    }

    #[tokio::test]
    async fn whoever_hangs_up_on_a_node_without_certificate_may_want_one() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let names = [listener.local_addr().unwrap().to_string()];
        let directory = directory(&names);
        let hanging_up = async {
            loop {
                drop(listener.accept().await);
            }
        };
        let heard = tokio::select! {
            heard = directory.ask(0) => heard,
            () = hanging_up => Heard::default(),
        };
        let words = heard.silent();
        assert!(words.contains("cluster.tls"), "{words}");
    }

    #[tokio::test]
    async fn silence_is_no_cluster_and_says_why() {
        let names = [
            "localhost:1".to_owned(),
            "no-such-name.invalid:1".to_owned(),
        ];
        let heard = directory(&names).ask(0).await;
        assert!(matches!(heard.cluster(), Ok(None)));
        let words = heard.silent();
        assert!(words.contains("no-such-name.invalid:1: "), "{words}");
        assert!(words.contains("127.0.0.1:1: "), "{words}");
        assert!(!words.contains("cluster.tls"), "{words}");
    }
}

//! Helpers that start and control in-process test nodes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_cluster::{
    AppliedRaftEntry, BootstrapMode, ClusterError, ClusterNode, ClusterNodeSettings, ClusterSecret,
    ProposalQueue,
};
use rookery_delivery::SessionId;
use rookery_lifecycle::{Clock, StartStopProgressReporter, TaskScope};
use rookery_routing::{
    BindConflictAction, ClusterRoutingTable, RouteChange, RouteChangeOutcome, RoutedSessionKey,
    RoutingCommandResult,
};
use rookery_storage::memory::MemoryStore;
use rookery_telemetry::MetricRegistry;
use rookery_testkit::FaultyTcpProxy;
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// A running node and its directory.
pub(crate) struct ClusterTestNode {
    pub(crate) node: ClusterNode,
    pub(crate) proposals: ProposalQueue,
    pub(crate) address: String,
    pub(crate) registry: MetricRegistry,
    pub(crate) scope: TaskScope,
    directory: TempDir,
}

/// A node that is not started yet. Its listener is bound, so its address is already known.
pub(crate) struct NodeBuilder {
    pub(crate) settings: ClusterNodeSettings,
    pub(crate) directory: TempDir,
    listener: TcpListener,
}

impl NodeBuilder {
    /// Prepares a node in this directory. Without peers it may bootstrap a cluster.
    pub(crate) async fn new(directory: TempDir, peers: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = ClusterNodeSettings {
            directory: directory.path().to_owned(),
            address: listener.local_addr().unwrap().to_string(),
            peers: peers.iter().map(|peer| (*peer).to_owned()).collect(),
            bootstrap: if peers.is_empty() {
                BootstrapMode::Auto
            } else {
                BootstrapMode::Never
            },
            claims: Arc::new(MemoryStore::new()),
            // Each test node has its own empty store. A joining node normally refuses to start with an empty store;
            // with `replaces` set, it writes the cluster id there instead.
            replaces: Some("nobody".to_owned()),
            secret: ClusterSecret([listener.local_addr().unwrap().port().to_le_bytes()[0]; 32]),
            clock: Clock::system(),
            registry: MetricRegistry::new(),
            tls: None,
            max_voters: 3,
            heartbeat: Duration::from_millis(200),
            failure_timeout: rookery_cluster::FailureTimeout::MAX,
            join_timeout: Duration::from_secs(120),
            wait: StartStopProgressReporter::default(),
        };
        Self {
            settings,
            directory,
            listener,
        }
    }

    /// Routes connections from other nodes through a test proxy.
    pub(crate) async fn behind_a_wire(&mut self) -> FaultyTcpProxy {
        let wire = FaultyTcpProxy::to(&self.settings.address).await.unwrap();
        self.settings.address = wire.address.to_string();
        wire
    }

    /// Replaces the node's listener and advertised address.
    pub(crate) fn move_to(&mut self, listener: TcpListener) {
        self.settings.address = listener.local_addr().unwrap().to_string();
        self.listener = listener;
    }

    pub(crate) async fn start(self) -> Result<ClusterTestNode, ClusterError> {
        let address = self.settings.address.clone();
        let registry = self.settings.registry.clone();
        let scope = TaskScope::new("node", Handle::current(), 16);
        let (applied, mut events) = mpsc::channel::<AppliedRaftEntry>(64);
        let listening = async move { while events.recv().await.is_some() {} };
        scope.spawn("events", listening).unwrap();
        let table = Arc::new(ClusterRoutingTable::new());
        let started =
            ClusterNode::start(self.settings, table, self.listener, applied, &scope).await;
        let node = match started {
            Ok(node) => node,
            Err(error) => {
                scope.close(Duration::ZERO).await;
                return Err(error);
            }
        };
        assert_eq!(node.serve().await, Ok(RoutingCommandResult::Done));
        let proposals = node.proposals(&scope)?;
        Ok(ClusterTestNode {
            node,
            proposals,
            address,
            registry,
            scope,
            directory: self.directory,
        })
    }
}

/// Starts a node in a directory. Without peers it bootstraps a cluster.
pub(crate) async fn start(
    directory: TempDir,
    peers: &[&str],
) -> Result<ClusterTestNode, ClusterError> {
    NodeBuilder::new(directory, peers).await.start().await
}

pub(crate) async fn new(peers: &[&str]) -> ClusterTestNode {
    start(tempfile::tempdir().unwrap(), peers).await.unwrap()
}

impl ClusterTestNode {
    /// Stops the node without notifying its peers, and returns its directory.
    pub(crate) async fn stop(self) -> TempDir {
        self.node.stop().await;
        self.scope.close(Duration::ZERO).await;
        self.directory
    }

    pub(crate) async fn bind(&self, account: &str, session: u64) -> RouteChangeOutcome {
        self.proposals.change(bind(account, session)).await.unwrap()
    }

    /// Makes the table large enough for a slow snapshot transfer, and purges the log.
    pub(crate) async fn fill_table(&self) {
        let names: Vec<String> = (0..2000)
            .map(|user| format!("user{user}@example.com"))
            .collect();
        join_all(names.iter().map(|name| self.bind(name, 1))).await;
        self.node.snapshot().await.unwrap();
        self.node.purge_log().await.unwrap();
    }

    /// The value of one of this node's metrics.
    pub(crate) fn metric(&self, series: &str) -> f64 {
        let text = self.registry.render();
        let mut values = text.lines().filter_map(|line| line.strip_prefix(series));
        values
            .next()
            .unwrap_or_default()
            .trim()
            .parse()
            .unwrap_or_default()
    }

    /// Waits until a condition holds for the table.
    pub(crate) async fn until(&self, what: &str, holds: impl Fn(&ClusterRoutingTable) -> bool) {
        let waiting = self.node.until(|node| holds(node.table()));
        let waited = tokio::time::timeout(Duration::from_secs(20), waiting).await;
        waited.unwrap_or_else(|_| panic!("{what}")).unwrap();
    }
}

pub(crate) fn bind(account: &str, session: u64) -> RouteChange {
    let named = RoutedSessionKey {
        account: account.parse().unwrap(),
        resource: "balcony".into(),
        session: SessionId(session),
    };
    RouteChange::Bind(named, BindConflictAction::Displace)
}

pub(crate) fn has(table: &ClusterRoutingTable, account: &str, session: u64) -> bool {
    let found = table.session(&account.parse().unwrap(), "balcony");
    found.is_some_and(|(place, _)| place.session.0 == session)
}

/// Waits until each of these nodes sees exactly these nodes as voters.
pub(crate) async fn wait_for_voters(nodes: &[&ClusterTestNode]) {
    let all: BTreeSet<_> = nodes.iter().map(|running| running.node.id()).collect();
    for running in nodes {
        let vote = |node: &ClusterNode| node.voters().into_iter().collect::<BTreeSet<_>>() == all;
        let waited = tokio::time::timeout(Duration::from_secs(20), running.node.until(vote)).await;
        waited.expect("all vote").unwrap();
    }
}

//! A cluster node for benchmarks. It has a routing table and a Raft log, but no clients.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::{
    AppliedRaftEntry, BootstrapMode, ClusterNode, ClusterNodeSettings, ClusterSecret,
};
use rookery_lifecycle::{Clock, StartStopProgressReporter, TaskScope};
use rookery_routing::ClusterRoutingTable;
use rookery_storage::memory::MemoryStore;
use rookery_telemetry::MetricRegistry;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Starts a node with its Raft log in `directory`. It joins the node at the address `founder`, or
/// founds the cluster if that is `None`.
pub(crate) async fn start(
    directory: &Path,
    listener: TcpListener,
    founder: Option<String>,
    scope: &TaskScope,
) -> Result<ClusterNode> {
    let settings = ClusterNodeSettings {
        directory: directory.to_owned(),
        address: listener.local_addr()?.to_string(),
        bootstrap: match founder {
            None => BootstrapMode::Auto,
            Some(_) => BootstrapMode::Never,
        },
        peers: founder.into_iter().collect(),
        claims: Arc::new(MemoryStore::new()),
        // Each benchmark node has its own empty store. A joining node normally refuses to start with an empty store;
        // any value of `replaces` turns that check off.
        replaces: Some("nobody".to_owned()),
        registry: MetricRegistry::new(),
        tls: None,
        max_voters: 3,
        heartbeat: Duration::from_millis(200),
        failure_timeout: rookery_cluster::FailureTimeout::MAX,
        join_timeout: Duration::from_secs(120),
        wait: StartStopProgressReporter::default(),
        clock: Clock::system(),
        secret: ClusterSecret([0; 32]),
    };
    let (applied, mut events) = mpsc::channel::<AppliedRaftEntry>(64);
    scope.spawn(
        "events",
        async move { while events.recv().await.is_some() {} },
    )?;
    let node = ClusterNode::start(
        settings,
        Arc::new(ClusterRoutingTable::new()),
        listener,
        applied,
        scope,
    )
    .await?;
    node.serve().await?;
    Ok(node)
}

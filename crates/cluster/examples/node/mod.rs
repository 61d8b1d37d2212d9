//! A node for benchmarks, with a table and a log but no clients.

use std::error::Error;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::{AppliedEntry, Bootstrap, Node, Secret, Settings};
use rookery_lifecycle::{Clock, TaskScope, WaitStatus};
use rookery_routing::Table;
use rookery_storage::memory::MemoryStore;
use rookery_telemetry::Registry;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

pub(crate) type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Starts a node that keeps its log in this directory and joins the one at the address of the founder, or founds the cluster.
pub(crate) async fn start(
    directory: &Path,
    listener: TcpListener,
    founder: Option<String>,
    scope: &TaskScope,
) -> Result<Node> {
    let settings = Settings {
        directory: directory.to_owned(),
        address: listener.local_addr()?.to_string(),
        bootstrap: match founder {
            None => Bootstrap::Auto,
            Some(_) => Bootstrap::Never,
        },
        peers: founder.into_iter().collect(),
        claims: Arc::new(MemoryStore::new()),
        // Each node has a store of its own here, and may claim it.
        replaces: Some("nobody".to_owned()),
        registry: Registry::new(),
        tls: None,
        max_voters: 3,
        heartbeat: Duration::from_millis(200),
        join_timeout: Duration::from_secs(120),
        wait: WaitStatus::default(),
        clock: Clock::system(),
        secret: Secret([0; 32]),
    };
    let (applied, mut events) = mpsc::channel::<AppliedEntry>(64);
    scope.spawn(
        "events",
        async move { while events.recv().await.is_some() {} },
    )?;
    let node = Node::start(settings, Arc::new(Table::new()), listener, applied, scope).await?;
    node.serve().await?;
    Ok(node)
}

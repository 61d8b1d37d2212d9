//! A test cluster of several server processes, which a test can use like a single server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::balancer::Balancer;
use crate::drain_loop::NodeDrainLoop;
use crate::network::NamespacedTestNetwork;
use crate::ports::free_address;
use crate::server::{Server, ServerOptions};
use crate::shared_store::SharedStore;

/// The environment variable that sets how many nodes [`Server::start_any`] starts.
const NODES: &str = "TEST_NODES";

/// If this environment variable is set, an extra node drains and undrains continuously, so that
/// accounts and rooms keep moving between nodes.
const MOVES: &str = "TEST_MOVES";

/// How many nodes [`Server::start_any`] starts: `TEST_NODES`, or 1.
pub fn nodes() -> usize {
    let count = variable(NODES).map_or(Some(1), |nodes| nodes.parse().ok());
    assert!(count > Some(0), "{NODES} must be a positive number");
    count.unwrap_or(1)
}

/// Whether `TEST_MOVES` is set, which keeps accounts and rooms moving between the nodes.
pub fn moves() -> bool {
    variable(MOVES).is_some()
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests are configured through the environment"
)]
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// An ephemeral port, for a listener that no test connects to.
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The nodes of a cluster, and the store that they share.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order in which they joined.
    pub nodes: Vec<Server>,
    /// The options with which the next added node starts.
    pub options: ServerOptions,
    founder: Option<SocketAddr>,
    /// The store that the next added node uses.
    pub store: SharedStore,
    /// The network between the nodes, if not loopback.
    pub network: Option<NamespacedTestNetwork>,
}

/// Keeps the rest of a cluster running (the other nodes, the store and the load balancers) while a test
/// uses the cluster as if it were a single server.
#[derive(Debug)]
pub(crate) struct BackgroundClusterNodes {
    pub(crate) nodes: Vec<Server>,
    _mover: Option<NodeDrainLoop>,
    _store: SharedStore,
    _balancers: [Balancer; 3],
}

// === impl Cluster ===

impl Cluster {
    /// Starts `nodes` nodes one after another, all with these options. The accounts are created once.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start(nodes: usize, options: ServerOptions) -> io::Result<Self> {
        Self::start_in(None, nodes, options).await
    }

    /// Starts `nodes` nodes that can be partitioned from each other and from the store.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start_in(
        network: Option<NamespacedTestNetwork>,
        nodes: usize,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let store = network
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST.into(), NamespacedTestNetwork::store);
        Self::start_on(SharedStore::start_at(store)?, network, nodes, options).await
    }

    /// Starts `nodes` nodes on this store.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start_on(
        store: SharedStore,
        network: Option<NamespacedTestNetwork>,
        nodes: usize,
        options: ServerOptions,
    ) -> io::Result<Self> {
        let mut cluster = Self {
            nodes: Vec::with_capacity(nodes),
            options,
            founder: None,
            store,
            network,
        };
        for _ in 0..nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// Starts one more node and adds it to the cluster.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn grow(&mut self) -> io::Result<&mut Server> {
        let mut options = self.options.clone();
        let mut listen = free_address()?;
        if let Some(network) = &mut self.network {
            let (address, under) = network.connect()?;
            listen.set_ip(address);
            (options.address, options.under) = (Some(address), under);
        }
        let is_first = self.founder.is_none();
        let founder = *self.founder.get_or_insert(listen);
        let peers = if is_first {
            String::new()
        } else {
            format!("\"{founder}\"")
        };
        if !is_first {
            options.accounts.clear();
            options.component = options.component.map(|_| ANY_PORT);
            options.authority = self.nodes.first().map(|node| node.data().join("tls"));
        }
        // All nodes share one upload directory.
        let files = self.store.directory().join("files");
        options.extra = format!(
            "{}{}\n[uploads]\ndirectory = \"{}\"\nshared = true\n[cluster]\nlisten = \"{listen}\"\npeers = [{peers}]\nplaintext = true\n",
            options.extra,
            self.store.configuration(),
            files.display()
        );
        let node = Server::start(options).await?;
        self.nodes.push(node);
        let last = self.nodes.last_mut();
        last.ok_or_else(|| io::Error::other("no node"))
    }

    /// Puts load balancers in front of all nodes. Returns the first node, with its client addresses
    /// replaced by those of the load balancers.
    fn behind_one_address(mut self, mover: Option<NodeDrainLoop>) -> io::Result<Server> {
        let balance = |address: fn(&Server) -> SocketAddr| {
            Balancer::start(self.nodes.iter().map(address).collect())
        };
        let c2s = balance(|node| node.c2s)?;
        let c2s_tls = balance(|node| node.c2s_tls)?;
        let http = balance(|node| node.http)?;
        let mut first = self.nodes.remove(0);
        (first.c2s, first.c2s_tls, first.http) = (c2s.address, c2s_tls.address, http.address);
        first.others = Some(BackgroundClusterNodes {
            nodes: self.nodes,
            _mover: mover,
            _store: self.store,
            _balancers: [c2s, c2s_tls, http],
        });
        Ok(first)
    }
}

impl Server {
    /// Starts a single server, or `TEST_NODES` nodes behind a round-robin load balancer.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn start_any(options: ServerOptions) -> io::Result<Self> {
        match nodes() {
            1 => Self::start(options).await,
            nodes => {
                let mut cluster = Cluster::start(nodes, options).await?;
                let mut mover = None;
                if moves() {
                    cluster.grow().await?;
                    mover = cluster.nodes.pop().map(NodeDrainLoop::start);
                }
                cluster.behind_one_address(mover)
            }
        }
    }
}

//! Several server processes that behave as one.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::balancer::Balancer;
use crate::mover::Mover;
use crate::network::Network;
use crate::redis::Redis;
use crate::server::{Options, Server, free_address};

/// Says how many nodes [`Server::start_any`] starts.
const NODES: &str = "TEST_NODES";

/// If this is set, those nodes have one more beside them that takes homes and gives them back all the time.
const MOVES: &str = "TEST_MOVES";

/// How many nodes a server of [`Server::start_any`] has: what `TEST_NODES` says, or 1.
pub fn nodes() -> usize {
    let nodes = variable(NODES);
    nodes.and_then(|nodes| nodes.parse().ok()).unwrap_or(1)
}

/// Whether homes move between those nodes all the time.
pub fn moves() -> bool {
    variable(MOVES).is_some()
}

#[expect(
    clippy::disallowed_methods,
    reason = "whoever runs the tests says where"
)]
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// For a listener that nobody looks for.
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The nodes of a cluster, and the store that they share.
#[derive(Debug)]
pub struct Cluster {
    /// The nodes, in the order in which they joined.
    pub nodes: Vec<Server>,
    /// What the next node is started with.
    pub options: Options,
    founder: Option<SocketAddr>,
    /// The store of the next node.
    pub redis: Redis,
    /// What joins them, if not loopback.
    pub network: Option<Network>,
}

/// What is behind the address of a server besides itself.
#[derive(Debug)]
pub(crate) struct Others {
    pub(crate) nodes: Vec<Server>,
    _mover: Option<Mover>,
    _redis: Redis,
    _balancers: [Balancer; 3],
}

// === impl Cluster ===

impl Cluster {
    /// Starts so many nodes, one after the other. All have these options; the accounts are made once.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start(nodes: usize, options: Options) -> io::Result<Self> {
        Self::start_in(None, nodes, options).await
    }

    /// Starts so many nodes that can be cut off from each other and from the store.
    ///
    /// # Errors
    /// When one of them does not start.
    pub async fn start_in(
        network: Option<Network>,
        nodes: usize,
        options: Options,
    ) -> io::Result<Self> {
        let store = network
            .as_ref()
            .map_or(Ipv4Addr::LOCALHOST.into(), Network::store);
        let mut cluster = Self {
            nodes: Vec::with_capacity(nodes),
            options,
            founder: None,
            redis: Redis::start_at(store)?,
            network,
        };
        for _ in 0..nodes {
            cluster.grow().await?;
        }
        Ok(cluster)
    }

    /// One more node joins.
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
        // All see the same files.
        let files = self.redis.directory().join("files");
        options.extra = format!(
            "{}{}\n[uploads]\ndirectory = \"{}\"\nshared = true\n[cluster]\nlisten = \"{listen}\"\npeers = [{peers}]\nplaintext = true\n",
            options.extra,
            self.redis.configuration(),
            files.display()
        );
        let node = Server::start(options).await?;
        self.nodes.push(node);
        let last = self.nodes.last_mut();
        last.ok_or_else(|| io::Error::other("no node"))
    }

    /// The nodes as one server: the first, with the others behind it.
    fn behind_one_address(mut self, mover: Option<Mover>) -> io::Result<Server> {
        let balance = |address: fn(&Server) -> SocketAddr| {
            Balancer::start(self.nodes.iter().map(address).collect())
        };
        let c2s = balance(|node| node.c2s)?;
        let c2s_tls = balance(|node| node.c2s_tls)?;
        let http = balance(|node| node.http)?;
        let mut first = self.nodes.remove(0);
        (first.c2s, first.c2s_tls, first.http) = (c2s.address, c2s_tls.address, http.address);
        first.others = Some(Others {
            nodes: self.nodes,
            _mover: mover,
            _redis: self.redis,
            _balancers: [c2s, c2s_tls, http],
        });
        Ok(first)
    }
}

impl Server {
    /// Starts what clients take for one server: a process, or, if `TEST_NODES` says so, as many nodes behind one
    /// address. Of those, each connection reaches the next.
    ///
    /// # Errors
    /// When it does not start.
    pub async fn start_any(options: Options) -> io::Result<Self> {
        match nodes() {
            1 => Self::start(options).await,
            nodes => {
                let mut cluster = Cluster::start(nodes, options).await?;
                let mut mover = None;
                if moves() {
                    cluster.grow().await?;
                    mover = cluster.nodes.pop().map(Mover::start);
                }
                cluster.behind_one_address(mover)
            }
        }
    }
}

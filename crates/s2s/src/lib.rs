//! Federation: streams between servers (RFC 6120), so that `juliet@capulet.example` writes to `romeo@montague.example`.
//!
//! * `stream`, `opening`: a stream, and how this server opens one, without I/O; `header`, `dialback`, `policy`: what they consist of.
//! * `resolver`, `targets`, `connect`: where the other server is, and how it is reached; `incoming`, `admission`: who comes from there.
//! * `connection`, `line`: an open stream; `taking`, `received`: what comes by it; `sending`: what goes by it.
//! * `servers`, `queues`, `link`, `reaching`, `two_way`: what is for others, and by which stream it goes.
//! * `large_stanzas`: the peer's size limit; `envelope`: the addresses of a rejected stanza; `failure_log`: why streams fail; `check`: `rookery s2s check`.
//!
//! This crate knows neither accounts nor rooms: the other servers are one [`Service`](rookery_delivery::Service) for every domain that
//! is not ours.

mod admission;
mod block_list;
mod check;
mod config;
mod connect;
mod connection;
mod dialback;
mod envelope;
mod failure_log;
mod header;
mod incoming;
mod large_stanzas;
mod line;
mod link;
mod metrics;
mod opening;
mod overview;
mod pair;
mod policy;
mod published;
mod queues;
mod reaching;
mod reading;
mod received;
mod repeats;
mod resolver;
mod sending;
mod servers;
mod stream;
mod suspended;
mod taking;
mod targets;
#[cfg(test)]
mod tests;
mod two_way;
mod world;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::{Nodes, ServiceInlet};
use rookery_lifecycle::{
    Accepting, Clock, ListenError, ScopeClosed, Settings, TaskScope, watch_files,
};
use rookery_telemetry::{FileKind, Registry, Reloads};
use rookery_tls::ServerTls;

pub use block_list::BlockListError;
pub use check::check;
pub use config::{ConfigError, Federation};
pub use overview::StreamOverview;
pub use servers::Servers;

use admission::Admission;
use block_list::{BlockList, BlockListFiles};
use metrics::Metrics;
use policy::Policy;
use received::Streams;
use repeats::Repeats;
use resolver::Resolver;
use two_way::TwoWay;
use world::{Reach, World};

const ACCEPTING: Accepting = Accepting {
    backlog: 1024,
    keepalive: Duration::from_secs(180),
};

/// Who this server is to others.
pub struct Identity {
    /// TLS with other servers.
    pub tls: ServerTls,
    /// The domains that are served here, prepared.
    pub domains: Vec<String>,
    /// What all nodes know, and nobody else.
    pub secret: Vec<u8>,
    /// `[stream]`: limits and timeouts, the same as for clients.
    pub stream: rookery_stream::Config,
}

/// What the streams work with.
pub struct Running {
    /// Who this server is.
    pub identity: Identity,
    /// Where stanzas go.
    pub inlet: Arc<dyn ServiceInlet>,
    /// The other nodes, if there are any.
    pub nodes: Option<Arc<dyn Nodes>>,
    /// The time.
    pub clock: Clock,
    /// Owns the connections.
    pub scope: TaskScope,
}

/// Why there is no federation.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The node ends.
    #[error(transparent)]
    Ended(#[from] ScopeClosed),
    /// A list of who is refused that cannot be used.
    #[error(transparent)]
    BlockList(#[from] BlockListError),
    /// No name servers are known, or the keys of the DNS cannot be read.
    #[error("{0}")]
    Dns(String),
}

/// The limits of `[stream]` as they apply to other servers.
///
/// A server relays the largest stanzas of its clients with more attributes and more escaping, so it gets twice the size. Prosody
/// and ejabberd have the same ratio.
fn server_limits(mut stream: rookery_stream::Config) -> rookery_stream::Config {
    stream.max_stanza_bytes = stream.max_stanza_bytes.saturating_mul(2);
    stream
}

// === impl Reach ===

impl Reach {
    fn new(
        config: &Federation,
        identity: Identity,
        blocked: Settings<BlockList>,
    ) -> Result<Self, OpenError> {
        let resolver = Resolver::new(config).map_err(|error| OpenError::Dns(error.to_string()))?;
        let policy = Policy::new(config, identity.domains, &identity.secret).blocking(blocked);
        Ok(Self {
            stream: Settings::new(server_limits(identity.stream)),
            policy: Arc::new(policy),
            resolver,
            tls: identity.tls,
        })
    }
}

// === impl Servers ===

impl Servers {
    /// Other servers as `[federation]` has them. They are reached once it is [open](Self::open).
    pub fn prepare(config: &Federation, registry: &Registry, clock: &Clock) -> Self {
        let files = Reloads::of(registry);
        files.all_good(FileKind::BlockLists, clock.unix_seconds());
        let lists = BlockListFiles::new(&config.block_lists, files, clock.clone());
        Self::new(config, Metrics::register(registry), lists)
    }

    /// Reads the files that `[federation]` names for lists and for the DNS, as [`open`](Self::open) does.
    ///
    /// # Errors
    /// The first one that cannot be used.
    pub fn check_files(config: &Federation) -> Result<(), OpenError> {
        let servers = Self::prepare(config, &Registry::new(), &Clock::system());
        servers.shared().block_lists.look()?;
        let keys = resolver::trusted_keys(config);
        keys.map(drop)
            .map_err(|error| OpenError::Dns(error.to_string()))
    }

    /// From now on these settings hold.
    pub fn configure(&self, config: &Federation, stream: &rookery_stream::Config) {
        self.shared().settings.set(config.clone());
        if let Some(world) = self.shared().running.get() {
            world.reach.policy.configure(config);
            world.reach.stream.set(server_limits(stream.clone()));
        }
    }

    /// From now on stanzas go to them: before any service says something, since a room drops an occupant whom it cannot reach.
    ///
    /// # Errors
    /// When a block list cannot be read, or the DNS not asked.
    pub fn open(&self, config: &Federation, running: Running) -> Result<(), OpenError> {
        let (metrics, settings) = (&self.shared().metrics, &self.shared().settings);
        let admission = Admission::new(settings.clone(), running.clock.clone(), metrics.clone());
        let world = Arc::new(World {
            reach: Reach::new(config, running.identity, self.shared().block_lists.holds())?,
            inlet: running.inlet,
            nodes: running.nodes,
            clock: running.clock,
            scope: running.scope,
            drain: self.shared().signal.clone(),
            metrics: metrics.clone(),
            settings: settings.clone(),
            admission: Arc::new(admission),
            streams: Streams::default(),
            repeats: Repeats::default(),
            two_way: TwoWay::default(),
        });
        self.follow_block_lists(&world)?;
        // Nobody opens it twice.
        drop(self.shared().running.set(world));
        Ok(())
    }

    /// From now on they can connect, at the addresses that this gives: after all services are there. At none unless it is open.
    ///
    /// # Errors
    /// When an address cannot be listened on.
    pub fn listen(&self, config: &Federation) -> Result<Vec<SocketAddr>, ListenError> {
        let Some(world) = self.shared().running.get() else {
            return Ok(Vec::new());
        };
        let following = published::follow(Arc::clone(world));
        world.scope.spawn("s2s-block-lists", following)?;
        let _runtime = world.scope.runtime().enter();
        let mut local = Vec::new();
        for (addresses, is_direct) in [(&config.address, false), (&config.tls_address, true)] {
            for listener in ACCEPTING.bind(addresses)? {
                local.extend(listener.local_addr());
                let keeping = incoming::keep(listener, is_direct, Arc::clone(world));
                world.scope.spawn("s2s-listener", keeping)?;
            }
        }
        Ok(local)
    }

    /// Reads the lists of whose stanzas are refused, now and whenever they change.
    fn follow_block_lists(&self, world: &World) -> Result<(), OpenError> {
        let lists = Arc::clone(&self.shared().block_lists);
        lists.look()?;
        if lists.is_empty() {
            return Ok(());
        }
        let look = move || {
            if let Err(error) = lists.look() {
                tracing::error!(%error, "the lists stay as they were");
            }
        };
        Ok(watch_files(
            "block_lists_watch",
            &world.scope,
            world.drain.clone(),
            look,
        )?)
    }
}

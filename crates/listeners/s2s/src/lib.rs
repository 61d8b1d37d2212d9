//! Federation: streams between servers (RFC 6120), so that `juliet@capulet.example` writes to
//! `romeo@montague.example`.
//!
//! * `stream`, `opening`: the stream and its outbound negotiation, without I/O. They use `header` and `dialback`.
//! * `resolver`, `targets`, `connect`: outbound connections. `incoming`, `admission`: inbound connections.
//! * `connection`, `socket`: an established stream. `inbound`, `received`, `duplicates`: receiving. `outbound`:
//!   sending.
//! * `servers`, `queues`, `link`, `route_task`, `bidi`: the outbound queues, and the choice of a stream for each.
//! * `large_stanzas`: the peer's size limit. `envelope`: the addresses of a rejected stanza.
//! * `policy`, `suspension`, `refusal`: which senders are refused, and how. `pubsub_block_lists`: the stanzas of the
//!   block lists on other servers. `webhook_checks`: the stanzas that wait for the provider's check.
//! * `failure_log`: why streams fail. `check`: `rookery s2s check`.
//!
//! This crate knows neither accounts nor rooms: it is one [`Service`](rookery_delivery::DomainService) for all remote
//! domains.

mod admission;
mod bidi;
mod check;
mod config;
mod connect;
mod connection;
mod context;
mod dialback;
mod duplicates;
mod envelope;
mod failure_log;
mod header;
mod inbound;
mod incoming;
mod large_stanzas;
mod link;
mod metrics;
mod opening;
mod outbound;
mod overview;
mod pair;
mod policy;
mod pubsub_block_lists;
mod queues;
mod read_buffer;
mod received;
mod refusal;
mod resolver;
mod route_task;
mod servers;
mod socket;
mod stream;
mod suspension;
mod targets;
#[cfg(test)]
mod tests;
mod webhook_checks;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rookery_abuse::SpamLists;
use rookery_delivery::{ClusterPeerRouting, Hooks, ServiceStanzaSink};
use rookery_lifecycle::{
    Clock, DomainSet, ListenError, ListenerOptions, ReloadableSettings, TaskScope, TaskSpawnError,
};
use rookery_spam_lists::ListRegistry;
use rookery_telemetry::MetricRegistry;
use rookery_tls::S2sTls;

pub use check::check;
pub use config::{FederationConfig, FederationConfigError};
pub use overview::S2sStreamSummary;
pub use servers::FederationService;

use admission::InboundConnectionLimiter;
use bidi::BidiStreams;
use context::{S2sConnector, S2sContext};
use duplicates::DuplicateMessageFilter;
use metrics::S2sMetrics;
use policy::FederationPolicy;
use received::ResumableS2sStreams;
use resolver::S2sResolver;
use webhook_checks::CheckQueues;

const LISTENER_OPTIONS: ListenerOptions = ListenerOptions {
    backlog: 1024,
    keepalive: Duration::from_secs(180),
};

/// This server's domains and credentials for federation.
pub struct FederationIdentity {
    /// TLS configuration for s2s connections.
    pub tls: S2sTls,
    /// The local domains, normalised.
    pub domains: DomainSet,
    /// The domain that answers a stream to no local domain.
    pub default_domain: String,
    /// The dialback secret, shared by all nodes.
    pub secret: Vec<u8>,
    /// `[stream]`: limits and timeouts, the same as for clients.
    pub stream: rookery_stream::ClientStreamConfig,
}

/// The components and credentials that the federation service is started with.
pub struct FederationDependencies {
    /// This server's domains and credentials.
    pub identity: FederationIdentity,
    /// Takes the stanzas received from remote servers, and routes them to their recipients.
    pub inlet: Arc<dyn ServiceStanzaSink>,
    /// The other nodes of the cluster; `None` on a single node.
    pub nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// The block lists.
    pub lists: Arc<ListRegistry>,
    /// Checks incoming stanzas.
    pub hooks: Hooks,
    /// The time source for timeouts and rate limits.
    pub clock: Clock,
    /// The task scope in which the connection tasks run.
    pub scope: TaskScope,
}

/// Why federation cannot start.
#[derive(Debug, thiserror::Error)]
pub enum FederationStartError {
    /// A federation task could not be spawned, because the node is stopping.
    #[error(transparent)]
    Ended(#[from] TaskSpawnError),
    /// No name servers are known, or the DNSSEC trust anchors cannot be read.
    #[error("{0}")]
    Dns(String),
}

/// Doubles the stanza size limit of `[stream]`, which is meant for clients, for use on s2s streams.
///
/// A client's stanza grows when its server relays it, through added attributes and escaping.
/// Prosody and ejabberd also allow twice the size.
fn server_limits(
    mut stream: rookery_stream::ClientStreamConfig,
) -> rookery_stream::ClientStreamConfig {
    stream.max_stanza_bytes = stream.max_stanza_bytes.saturating_mul(2);
    stream
}

// === impl S2sConnector ===

impl S2sConnector {
    fn new(
        config: &FederationConfig,
        identity: FederationIdentity,
        lists: SpamLists,
    ) -> Result<Self, FederationStartError> {
        let resolver = S2sResolver::new(config)
            .map_err(|error| FederationStartError::Dns(error.to_string()))?;
        let policy = FederationPolicy::new(
            config,
            identity.default_domain,
            identity.domains,
            &identity.secret,
        )
        .with_block_lists(lists);
        Ok(Self {
            stream: ReloadableSettings::new(server_limits(identity.stream)),
            policy: Arc::new(policy),
            resolver,
            tls: identity.tls,
        })
    }
}

// === impl FederationService ===

impl FederationService {
    /// Creates the federation service. It delivers nothing until it is [opened](Self::open).
    pub fn prepare(config: &FederationConfig, registry: &MetricRegistry, _clock: &Clock) -> Self {
        Self::new(config, S2sMetrics::register(registry))
    }

    /// Reads the DNSSEC file named in `[federation]`, as [`open`](Self::open) does.
    ///
    /// # Errors
    /// The first unusable file.
    pub fn check_files(config: &FederationConfig) -> Result<(), FederationStartError> {
        let keys = resolver::trusted_keys(config);
        keys.map(drop)
            .map_err(|error| FederationStartError::Dns(error.to_string()))
    }

    /// Applies reloaded settings.
    pub fn configure(
        &self,
        config: &FederationConfig,
        stream: &rookery_stream::ClientStreamConfig,
    ) {
        self.shared().settings.set(config.clone());
        if let Some(context) = self.shared().context.get() {
            context.connector.policy.configure(config);
            context.connector.tls.recheck_peers();
            context.connector.stream.set(server_limits(stream.clone()));
        }
    }

    /// Replaces the dialback secret of a running service.
    pub fn set_dialback_secret(&self, secret: &[u8]) {
        if let Some(context) = self.shared().context.get() {
            context.connector.policy.keys.set_secret(secret);
        }
    }

    /// Starts outbound federation. Call it before any other service sends stanzas; otherwise MUC
    /// rooms would find their remote occupants unreachable and remove them.
    ///
    /// # Errors
    /// If the DNS resolver cannot be created.
    pub fn open(
        &self,
        config: &FederationConfig,
        running: FederationDependencies,
    ) -> Result<(), FederationStartError> {
        let (metrics, settings) = (&self.shared().metrics, &self.shared().settings);
        let admission =
            InboundConnectionLimiter::new(settings.clone(), running.clock.clone(), metrics.clone());
        let lists = SpamLists::default();
        lists.set(running.lists.clone());
        let context = Arc::new(S2sContext {
            connector: S2sConnector::new(config, running.identity, lists)?,
            lists: running.lists,
            hooks: running.hooks,
            checks: CheckQueues::default(),
            inlet: running.inlet,
            nodes: running.nodes,
            clock: running.clock,
            scope: running.scope,
            drain: self.shared().signal.clone(),
            metrics: metrics.clone(),
            settings: settings.clone(),
            admission: Arc::new(admission),
            streams: ResumableS2sStreams::default(),
            duplicates: DuplicateMessageFilter::default(),
            bidi_streams: BidiStreams::default(),
        });
        // `open` is called only once, so the context is not set yet and this cannot fail.
        drop(self.shared().context.set(context));
        Ok(())
    }

    /// Starts the s2s listeners and returns their addresses. Does nothing if `open` has not been
    /// called. Call it after all services have started.
    ///
    /// # Errors
    /// When an address cannot be listened on.
    pub fn listen(&self, config: &FederationConfig) -> Result<Vec<SocketAddr>, ListenError> {
        let Some(context) = self.shared().context.get() else {
            return Ok(Vec::new());
        };
        let following = pubsub_block_lists::refresh_loop(Arc::clone(context));
        context.scope.spawn("s2s-block-lists", following)?;
        let _runtime = context.scope.runtime().enter();
        let mut local = Vec::new();
        for (addresses, is_direct) in [(&config.address, false), (&config.tls_address, true)] {
            for listener in LISTENER_OPTIONS.bind(addresses)? {
                local.extend(listener.local_addr());
                let keeping = incoming::accept_loop(listener, is_direct, Arc::clone(context));
                context.scope.spawn("s2s-listener", keeping)?;
            }
        }
        Ok(local)
    }
}

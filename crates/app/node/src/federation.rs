//! Sets up federation: this server's identity and its server-to-server listeners.

use std::sync::Arc;

use rookery_admin::FederationControl;
use rookery_admin::streams::{Direction, Stream};
use rookery_lifecycle::Clock;
use rookery_s2s::{FederationDependencies, FederationIdentity, FederationService};
use rookery_shards::AccountRouter;
use rookery_stanza::BareJid;
use rookery_telemetry::MetricRegistry;
use rookery_tls::{CertificateStore, S2sTls};

use crate::cluster::JoinedCluster;
use crate::context::NodeContext;
use crate::directory::DataDirectory;
use crate::error::NodeError;
use crate::hosts::{default_host, host_names};
use crate::{certificates as own, service_names};
use rookery_config::RookeryConfig;

/// Starts outbound federation, if `[federation]` enables it.
pub(crate) fn open(
    context: &NodeContext,
    certificates: &Arc<CertificateStore>,
    router: &AccountRouter,
    cluster: Option<&JoinedCluster>,
) -> Result<(), NodeError> {
    let config = &context.config.federation;
    if !config.is_enabled() {
        return Ok(());
    }
    let running = FederationDependencies {
        identity: FederationIdentity {
            tls: S2sTls::new(certificates, config.authorities.as_deref())?,
            domains: context.hosts.all_domains.clone(),
            default_domain: default_host(&context.config),
            secret: context.token_key.get().to_vec(),
            stream: context.config.stream.clone(),
        },
        inlet: Arc::new(router.clone()),
        nodes: cluster.map(JoinedCluster::nodes),
        lists: Arc::clone(&context.spam_lists),
        hooks: context.webhooks.hooks(),
        clock: context.clock.clone(),
        scope: context.scopes.federation.clone(),
    };
    let servers = context.federation.clone();
    context
        .settings
        .on_change(move |config| servers.configure(&config.federation, &config.stream));
    Ok(context.federation.open(config, running)?)
}

/// Starts the server-to-server listeners.
pub(crate) fn listen(context: &NodeContext) -> Result<(), NodeError> {
    let listening = context.federation.listen(&context.config.federation);
    let addresses = listening.map_err(|error| context.listen_error(error))?;
    if !addresses.is_empty() {
        tracing::info!(?addresses, "listening for server-to-server connections");
    }
    Ok(())
}

/// Test-loads the files named in `[federation]`.
///
/// # Errors
/// The first file that cannot be loaded.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    let federation = &config.federation;
    if !federation.is_enabled() {
        return Ok(());
    }
    S2sTls::check_authorities(federation.authorities.as_deref())?;
    Ok(FederationService::check_files(federation)?)
}

/// The domains besides the hosts that other servers exchange stanzas with: rooms, pubsub and components.
pub(crate) fn service_domains(config: &RookeryConfig) -> Vec<String> {
    let hosts = host_names(config);
    let components = config.component.iter();
    let components = components.filter_map(|component| BareJid::parse(&component.name).ok());
    let mut domains = service_names::rooms(config, &hosts);
    domains.extend(service_names::pubsub(config, &hosts));
    domains.extend(components.map(|jid| jid.domain().to_owned()));
    domains
}

/// Tests federation in both directions between `host` and the server of `domain`, and reports each step. `host`
/// defaults to the first configured host.
///
/// # Errors
/// When the local configuration prevents the test.
pub async fn check(
    config: &RookeryConfig,
    host: Option<String>,
    domain: &str,
    tell: impl Fn(String) + Sync,
) -> Result<Result<(), String>, NodeError> {
    let directory = DataDirectory::prepare(&config.data_dir)?;
    let (clock, registry) = (Clock::system(), MetricRegistry::new());
    let store = own::load(config, &directory, &clock, &registry)?;
    let host = host.unwrap_or_else(|| default_host(config));
    // `host` may be a stored host, which is not in the file.
    let domains = [
        host_names(config),
        service_domains(config),
        vec![host.clone()],
    ];
    let federation = &config.federation;
    let identity = FederationIdentity {
        tls: S2sTls::new(&store, federation.authorities.as_deref())?,
        domains: domains.into_iter().flatten().collect(),
        default_domain: host.clone(),
        secret: crate::identity::local_keys(&directory)?.token_key.to_vec(),
        stream: config.stream.clone(),
    };
    Ok(rookery_s2s::check(federation, identity, [&host, domain], tell).await)
}

/// Administration of server-to-server streams.
#[derive(Debug)]
pub(crate) struct FederationAdmin(pub(crate) FederationService);

// === impl FederationAdmin ===

impl FederationControl for FederationAdmin {
    fn list(&self, node: u64, domain: Option<&str>) -> Vec<Stream> {
        let streams = self.0.streams().into_iter().map(|stream| {
            let (domain, host) = stream.domains.unzip();
            Stream {
                domain,
                host,
                direction: if stream.is_outbound {
                    Direction::Out
                } else {
                    Direction::In
                },
                address: stream.peer.map(|peer| peer.to_string()),
                waiting: stream.waiting,
                node,
            }
        });
        let prepared = domain.and_then(|domain| BareJid::parse(domain).ok());
        let domain = prepared.as_ref().map(BareJid::domain).or(domain);
        let is_meant = |stream: &Stream| domain.is_none() || stream.domain.as_deref() == domain;
        let mut streams: Vec<_> = streams.filter(is_meant).collect();
        streams.sort();
        streams
    }

    fn close(&self, domain: &str) -> usize {
        self.0.end_streams(domain)
    }
}

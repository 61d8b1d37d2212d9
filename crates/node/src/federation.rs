//! Sets up federation: this server's identity and its server-to-server listeners.

use std::sync::Arc;

use rookery_admin::Streams;
use rookery_admin::streams::{Direction, Stream};
use rookery_lifecycle::Clock;
use rookery_s2s::{FederationDependencies, Identity, Servers};
use rookery_shards::Router;
use rookery_stanza::BareJid;
use rookery_telemetry::Registry;
use rookery_tls::{CertificateStore, ServerTls};

use crate::cluster::Cluster;
use crate::context::NodeContext;
use crate::directory::DataDirectory;
use crate::error::StartError;
use crate::{accounts, certificates as own, service_names};
use rookery_config::Config;

/// Starts outbound federation, if `[federation]` enables it.
pub(crate) fn open(
    context: &NodeContext,
    certificates: &Arc<CertificateStore>,
    router: &Router,
    cluster: Option<&Cluster>,
) -> Result<(), StartError> {
    let config = &context.config.federation;
    if !config.is_on() {
        return Ok(());
    }
    let hosts = context.hosts.iter().map(|host| host.name().to_owned());
    let others = context.services.domains().map(str::to_owned);
    let running = FederationDependencies {
        identity: Identity {
            tls: ServerTls::new(certificates, config.authorities.as_deref())?,
            domains: hosts.chain(others).collect(),
            secret: context.directory.secret()?.to_vec(),
            stream: context.config.stream.clone(),
        },
        inlet: Arc::new(router.clone()),
        nodes: cluster.map(Cluster::nodes),
        clock: context.clock.clone(),
        scope: context.scopes.servers.clone(),
    };
    let servers = context.servers.clone();
    context
        .settings
        .on_change(move |config| servers.configure(&config.federation, &config.stream));
    Ok(context.servers.open(config, running)?)
}

/// Starts the server-to-server listeners.
pub(crate) fn listen(context: &NodeContext) -> Result<(), StartError> {
    let listening = context.servers.listen(&context.config.federation);
    let addresses = listening.map_err(|error| context.not_listening(error))?;
    if !addresses.is_empty() {
        tracing::info!(?addresses, "listening for server-to-server connections");
    }
    Ok(())
}

/// Test-loads the files named in `[federation]`.
///
/// # Errors
/// The first file that cannot be loaded.
pub fn check_files(config: &Config) -> Result<(), StartError> {
    let federation = &config.federation;
    if !federation.is_on() {
        return Ok(());
    }
    ServerTls::check_authorities(federation.authorities.as_deref())?;
    Ok(Servers::check_files(federation)?)
}

/// The domains besides the hosts that other servers exchange stanzas with: rooms, pubsub and components.
pub(crate) fn service_domains(config: &Config) -> Vec<String> {
    let hosts = accounts::prepared(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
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
    config: &Config,
    host: Option<String>,
    domain: &str,
    tell: impl Fn(String) + Sync,
) -> Result<Result<(), String>, StartError> {
    let directory = DataDirectory::prepare(&config.data_dir)?;
    let (clock, registry) = (Clock::system(), Registry::new());
    let store = own::load(config, &directory, &clock, &registry)?;
    let hosts = accounts::prepared(config).map(|(jid, _)| jid.domain().to_owned());
    let domains: Vec<String> = hosts.chain(service_domains(config)).collect();
    let host = host
        .or_else(|| domains.first().cloned())
        .unwrap_or_default();
    let federation = &config.federation;
    let identity = Identity {
        tls: ServerTls::new(&store, federation.authorities.as_deref())?,
        domains,
        secret: directory.secret()?.to_vec(),
        stream: config.stream.clone(),
    };
    Ok(rookery_s2s::check(federation, identity, [&host, domain], tell).await)
}

/// Administration of server-to-server streams.
#[derive(Debug)]
pub(crate) struct StreamAdmin(pub(crate) Servers);

// === impl StreamAdmin ===

impl Streams for StreamAdmin {
    fn list(&self, domain: Option<&str>) -> Vec<Stream> {
        let streams = self.0.streams().into_iter().map(|stream| {
            let (domain, host) = stream.domains.unzip();
            Stream {
                domain,
                host,
                direction: if stream.is_ours {
                    Direction::Out
                } else {
                    Direction::In
                },
                address: stream.peer.map(|peer| peer.to_string()),
                waiting: stream.waiting,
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

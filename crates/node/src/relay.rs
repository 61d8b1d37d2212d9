//! Sets up the file transfer proxy with its advertised addresses, and the PASS service (XEP-0003).

use std::io;
use std::sync::Arc;

use rookery_delivery::ServiceStanzaSink;
use rookery_homes::ServiceActorDeps;
use rookery_lifecycle::ListenError;
use rookery_relay::{
    ProxyAcceptSocketDeps, ProxyAcceptSocketService, Socks5ProxyXmppService, Socks5Relay,
};
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::{accounts, files, service_names};
use rookery_config::RookeryConfig;

/// Creates the SOCKS5 file transfer proxy, with a domain for each host whose clients can reach it.
/// [`open`] starts it.
pub(crate) fn prepare(
    config: &RookeryConfig,
    control: &Handle,
    registry: &MetricRegistry,
) -> Socks5ProxyXmppService {
    let relay = Socks5Relay::new(config.listener.relay.clone(), control.clone(), registry);
    let hosts = accounts::normalized_hosts(config).map(|(jid, _)| jid.domain().to_owned());
    let hosts: Vec<String> = hosts.collect();
    let places = service_names::domains(config, &hosts, None, "proxy");
    let places = places.into_iter().filter_map(|domain| {
        let host = domain.split_once('.')?.1;
        let place = advertised_address(config, host)?;
        Some((domain, place))
    });
    let places: Vec<_> = places.collect();
    Socks5ProxyXmppService::new(relay, places, hosts)
}

/// The SOCKS5 proxy address that is advertised to a host's clients; `None` if they could not reach the proxy.
fn advertised_address(config: &RookeryConfig, host: &str) -> Option<(String, u16)> {
    let relay = &config.listener.relay;
    let address = relay.address.first()?;
    if let Some(named) = &relay.host {
        return Some((named.clone(), address.port()));
    }
    if !address.ip().is_loopback() {
        return Some((host.to_owned(), address.port()));
    }
    files::is_loopback_only(config).then(|| (address.ip().to_string(), address.port()))
}

/// Starts the SOCKS5 proxy (`[listener.relay]`). If its default address is in use, the server runs without it.
pub(crate) fn open(
    context: &NodeContext,
    inlet: Arc<dyn ServiceStanzaSink>,
) -> Result<(), NodeError> {
    let config = &context.config.listener.relay;
    let scope = &context.scopes.listeners;
    match context
        .built_in
        .relay
        .relay()
        .listen(scope, &context.drain_signal)
    {
        Ok(_) => {
            context
                .built_in
                .relay
                .open(inlet, context.scopes.accounts.clone());
            Ok(())
        }
        Err(ListenError::Bind { address, source })
            if source.kind() == io::ErrorKind::AddrInUse
                && config.address == rookery_relay::RelayConfig::default().address =>
        {
            tracing::warn!(%address, "address already in use: the file transfer proxy is disabled; set listener.relay.address");
            Ok(())
        }
        Err(error) => Err(context.listen_error(error)),
    }
}

/// Creates the PASS service, with the domain `pass.HOST` for each host if it is on. [`open_pass`] starts it.
pub(crate) fn prepare_pass(config: &RookeryConfig) -> ProxyAcceptSocketService {
    let hosts = accounts::normalized_hosts(config).filter(|_| config.listener.pass.is_enabled());
    let hosts: Vec<String> = hosts.map(|(jid, _)| jid.domain().to_owned()).collect();
    ProxyAcceptSocketService::new(&service_names::domains(config, &hosts, None, "pass"))
}

pub(crate) fn open_pass(context: &NodeContext, routing: &ServiceActorDeps) {
    context.built_in.pass.open(ProxyAcceptSocketDeps {
        config: context.config.listener.pass.clone(),
        hosts: context
            .hosts
            .iter()
            .map(|host| host.name().to_owned())
            .collect(),
        relay: context.built_in.relay.relay().clone(),
        clients: context.sessions.clone(),
        router: Arc::clone(&routing.inlet),
        nodes: routing.nodes.clone(),
        scope: context.scopes.pass.clone(),
    });
}

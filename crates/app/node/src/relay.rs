//! Sets up the file transfer proxy with its advertised addresses, and the PASS service (XEP-0003).

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use rookery_delivery::ServiceStanzaSink;
use rookery_homes::ServiceActorDeps;
use rookery_lifecycle::ListenError;
use rookery_relay::ProxyAcceptSocketDeps;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::{files, service_names};
use rookery_config::RookeryConfig;

/// The domain and advertised address of the SOCKS5 file transfer proxy, for each host whose clients can reach it.
pub(crate) fn stream_hosts(
    config: &RookeryConfig,
    hosts: &[String],
) -> BTreeMap<String, (String, u16)> {
    let places = service_names::domains(config, hosts, None, "proxy");
    let places = places.into_iter().filter_map(|domain| {
        let host = domain.split_once('.')?.1;
        let place = advertised_address(config, host)?;
        Some((domain, place))
    });
    places.collect()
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

/// The domain `pass.HOST` for each host, if the PASS service is on.
pub(crate) fn pass_domains(config: &RookeryConfig, hosts: &[String]) -> Vec<String> {
    let hosts = if config.listener.pass.is_enabled() {
        hosts
    } else {
        &[]
    };
    service_names::domains(config, hosts, None, "pass")
}

pub(crate) fn open_pass(context: &NodeContext, routing: &ServiceActorDeps) {
    context.built_in.pass.open(ProxyAcceptSocketDeps {
        config: context.config.listener.pass.clone(),
        hosts: context.hosts.names.clone(),
        relay: context.built_in.relay.relay().clone(),
        clients: context.sessions.clone(),
        router: Arc::clone(&routing.inlet),
        nodes: routing.nodes.clone(),
        scope: context.scopes.pass.clone(),
    });
}

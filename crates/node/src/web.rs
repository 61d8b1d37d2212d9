//! Sets up the HTTP listener for clients. Its streams are handled like those over TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_c2s::{Listener, WebClients, WebPermit};
use rookery_cluster::PeerSessions;
use rookery_delivery::NodeId;
use rookery_files::Files;
use rookery_lifecycle::ListenError;
use rookery_tls::CertificateStore;
use rookery_web::{
    Binding, BoshForwarder, HttpListener, NotAdmitted, StreamPermit, Streams, Upgraded, WebLimits,
    WebListener, WebMetrics, WebSources,
};
use tokio::io::DuplexStream;

use crate::context::NodeContext;
use crate::error::StartError;
use crate::{accounts, acme, clients as edge};
use rookery_config::Config;

/// Admits WebSocket and BOSH streams as client connections.
struct HttpStreams(WebClients);

/// The client connection slot that one WebSocket or BOSH stream occupies.
struct HttpSlot(WebPermit);

#[async_trait]
impl Streams for HttpStreams {
    async fn admit(
        &self,
        binding: Binding,
        client: SocketAddr,
        is_https: bool,
    ) -> Result<Box<dyn StreamPermit>, NotAdmitted> {
        let listener = match binding {
            Binding::Websocket => Listener::Websocket,
            Binding::Bosh => Listener::Bosh,
        };
        match self.0.admit(listener, client, is_https).await {
            Ok(place) => Ok(Box::new(HttpSlot(place))),
            Err(reason) => {
                tracing::debug!(%client, ?reason, "HTTP client refused: no connection slot");
                Err(NotAdmitted)
            }
        }
    }

    fn is_short_of_memory(&self) -> bool {
        self.0.is_short_of_memory()
    }
}

impl StreamPermit for HttpSlot {
    fn pipe(self: Box<Self>) -> Result<DuplexStream, NotAdmitted> {
        self.0.pipe().ok_or(NotAdmitted)
    }

    fn upgrade(self: Box<Self>, connection: Upgraded) {
        let Upgraded {
            socket,
            tls,
            subprotocol,
        } = connection;
        if !self.0.upgrade(socket, tls, subprotocol) {
            tracing::debug!("HTTP client dropped: the node is shutting down");
        }
    }
}

/// Forwards BOSH requests to the node that has the session.
struct PeerBoshForwarder(PeerSessions);

#[async_trait]
impl BoshForwarder for PeerBoshForwarder {
    fn own(&self) -> u64 {
        self.0.own().0
    }

    async fn ask(&self, node: u64, request: Bytes) -> Option<Bytes> {
        self.0.relay(NodeId(node), request).await
    }
}

fn limits(config: &Config) -> WebLimits {
    WebLimits {
        connections_per_address: config.limits.connections_per_address,
        unauthenticated_per_address: config.limits.unauthenticated_per_address,
        max_stanza_bytes: config.stream.max_stanza_bytes,
        max_bytes_before_auth: config.stream.max_bytes_before_auth,
    }
}

fn upload_urls(config: &Config) -> Vec<String> {
    let url = |host: &str| Some(super::files::of_host(config, host)?.url);
    let hosts = accounts::prepared(config);
    hosts.filter_map(|(jid, _)| url(jid.domain())).collect()
}

/// Starts `[listener.http]`.
///
/// If its address is the default and is already in use, the server runs without HTTP.
pub(crate) fn listen(
    context: &NodeContext,
    clients: WebClients,
    certificates: &Arc<CertificateStore>,
    files: Option<Files>,
    others: Option<PeerSessions>,
) -> Result<Option<WebListener>, StartError> {
    let mut config = context.config.listener.http.clone();
    config.page.get_or_insert(context.is_development);
    let metrics = WebMetrics::register(&context.registry);
    let renewal = acme::renewal(context, certificates);
    if config.address.is_empty() && config.tls_address.is_empty() {
        return Ok(None);
    }
    let sources = WebSources {
        streams: Arc::new(HttpStreams(clients.clone())),
        certificates: Arc::clone(certificates),
        limits: limits(&context.config),
        metrics,
        upload_urls: upload_urls(&context.config),
        files,
        host: accounts::prepared(&context.config)
            .next()
            .map(|(jid, _)| jid.domain().to_owned())
            .unwrap_or_default(),
        others: others
            .clone()
            .map(|others| -> Arc<dyn BoshForwarder> { Arc::new(PeerBoshForwarder(others)) }),
        challenges: renewal.challenges(),
        connections: edge::http_connections(&context.config),
    };
    match rookery_web::serve(&config, sources, &context.scopes.listeners) {
        Ok(listener) => {
            if let Some(others) = others {
                others.open_http(listener.http_sessions());
            }
            acme::start(context, renewal)?;
            clients.bound(Listener::Websocket, config.websocket);
            clients.bound(Listener::Bosh, config.bosh);
            let changed = listener.clone();
            context.settings.on_change(move |config| {
                changed.configure(config.listener.http.clone(), limits(config));
            });
            Ok(Some(listener))
        }
        Err(ListenError::Bind { address, source })
            if source.kind() == io::ErrorKind::AddrInUse
                && config.address == HttpListener::default().address =>
        {
            tracing::warn!(%address, "address already in use: the HTTP listener for clients is disabled; set listener.http.address");
            Ok(None)
        }
        Err(error) => Err(context.not_listening(error)),
    }
}

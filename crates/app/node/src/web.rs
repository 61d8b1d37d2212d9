//! Sets up the HTTP listener for clients. XMPP streams over WebSocket and BOSH are handled like those over TCP.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use rookery_c2s::{AdmittedWebClient, ClientListenerKind, WebClientAcceptor};
use rookery_cluster::ClusterSessionTransfer;
use rookery_delivery::NodeId;
use rookery_files::UploadManager;
use rookery_lifecycle::ListenError;
use rookery_tls::CertificateStore;
use rookery_web::{
    AdminApi, AdmittedHttpClient, BoshForwarder, ClientNotAdmitted, HttpListenerConfig,
    HttpStreamAcceptor, HttpTransportKind, UpgradedConnection, WebLimits, WebListener,
    WebListenerDependencies, WebMetrics,
};
use tokio::io::DuplexStream;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::hosts::{default_host, normalized_hosts};
use crate::{acme, clients as edge};
use rookery_config::RookeryConfig;

/// Admits WebSocket and BOSH streams as client connections.
struct C2sStreamAcceptor(WebClientAcceptor);

/// The client connection slot that one WebSocket or BOSH stream occupies.
struct HttpConnectionSlot(AdmittedWebClient);

#[async_trait]
impl HttpStreamAcceptor for C2sStreamAcceptor {
    async fn admit(
        &self,
        binding: HttpTransportKind,
        client: SocketAddr,
        is_https: bool,
    ) -> Result<Box<dyn AdmittedHttpClient>, ClientNotAdmitted> {
        let listener = match binding {
            HttpTransportKind::Websocket => ClientListenerKind::Websocket,
            HttpTransportKind::Bosh => ClientListenerKind::Bosh,
        };
        match self.0.admit(listener, client, is_https).await {
            Ok(place) => Ok(Box::new(HttpConnectionSlot(place))),
            Err(reason) => {
                tracing::debug!(%client, ?reason, "WebSocket or BOSH client refused by connection admission control");
                Err(ClientNotAdmitted)
            }
        }
    }

    fn is_short_of_memory(&self) -> bool {
        self.0.is_short_of_memory()
    }
}

impl AdmittedHttpClient for HttpConnectionSlot {
    fn pipe(self: Box<Self>) -> Result<DuplexStream, ClientNotAdmitted> {
        self.0.pipe().ok_or(ClientNotAdmitted)
    }

    fn upgrade(self: Box<Self>, connection: UpgradedConnection) {
        let UpgradedConnection {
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
struct PeerBoshForwarder(ClusterSessionTransfer);

#[async_trait]
impl BoshForwarder for PeerBoshForwarder {
    fn local_node_id(&self) -> u64 {
        self.0.own().0
    }

    async fn forward(&self, node: u64, request: Bytes) -> Option<Bytes> {
        self.0.relay(NodeId(node), request).await
    }
}

fn limits(config: &RookeryConfig) -> WebLimits {
    WebLimits {
        connections_per_address: config.limits.connections_per_address,
        unauthenticated_per_address: config.limits.unauthenticated_per_address,
        max_stanza_bytes: config.stream.max_stanza_bytes,
        max_bytes_before_auth: config.stream.max_bytes_before_auth,
    }
}

fn upload_urls(config: &RookeryConfig) -> Vec<String> {
    let url = |host: &str| Some(super::files::host_uploads(config, host)?.url);
    let hosts = normalized_hosts(config);
    hosts.filter_map(|(jid, _)| url(jid.domain())).collect()
}

/// Starts `[listener.http]`.
///
/// If its address is the default and is already in use, the server runs without HTTP.
pub(crate) fn listen(
    context: &NodeContext,
    clients: WebClientAcceptor,
    certificates: &Arc<CertificateStore>,
    files: Option<UploadManager>,
    others: Option<ClusterSessionTransfer>,
    administration: AdminApi,
) -> Result<Option<WebListener>, NodeError> {
    let mut config = context.config.listener.http.clone();
    config.page.get_or_insert(context.is_development);
    let metrics = WebMetrics::register(&context.registry);
    let renewal = acme::renewal(context, certificates);
    if config.address.is_empty() && config.tls_address.is_empty() {
        return Ok(None);
    }
    let sources = WebListenerDependencies {
        streams: Arc::new(C2sStreamAcceptor(clients.clone())),
        certificates: Arc::clone(certificates),
        limits: limits(&context.config),
        metrics,
        upload_urls: upload_urls(&context.config),
        files,
        host: default_host(&context.config),
        forwarder: others
            .clone()
            .map(|others| -> Arc<dyn BoshForwarder> { Arc::new(PeerBoshForwarder(others)) }),
        challenges: renewal.challenges(),
        administration,
        connections: edge::max_http_connections(&context.config),
    };
    match rookery_web::serve(&config, sources, &context.scopes.listeners) {
        Ok(listener) => {
            if let Some(others) = others {
                others.open_http(listener.http_sessions());
            }
            acme::start(context, renewal)?;
            clients.set_listener_up(ClientListenerKind::Websocket, config.websocket);
            clients.set_listener_up(ClientListenerKind::Bosh, config.bosh);
            let changed = listener.clone();
            context.settings.on_change(move |config| {
                changed.configure(config.listener.http.clone(), limits(config));
            });
            Ok(Some(listener))
        }
        Err(ListenError::Bind { address, source })
            if source.kind() == io::ErrorKind::AddrInUse
                && config.address == HttpListenerConfig::default().address =>
        {
            tracing::warn!(%address, "address already in use: the HTTP listener for clients is disabled; set listener.http.address");
            Ok(None)
        }
        Err(error) => Err(context.listen_error(error)),
    }
}

//! `[listener.http]`: the HTTP listener for WebSocket, BOSH, connection discovery and file upload.

mod acme;
mod activity;
mod admission;
mod bosh;
mod connection;
mod files;
mod forwarded;
mod handshake;
mod host_meta;
mod landing;
mod metrics;
mod page;
mod streams;
mod translation;
mod websocket;

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::{RequestHead, Server, ServerHandle};
use actix_web::http::{Method, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, web};
use async_trait::async_trait;
use bytes::Bytes;
use rookery_acme::AcmeChallenges;
use rookery_delivery::ForwardedRequestHandler;
use rookery_files::UploadManager;
use rookery_lifecycle::{AddressRange, ListenError, ReloadableSettings, TaskScope};
use rookery_tls::CertificateStore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio_rustls::TlsAcceptor;

pub use admission::WebLimits;
use admission::{AddressConnectionSlot, HttpConnectionLimiter};
use connection::ReceivedOverHttps;
pub(crate) use forwarded::RequestOrigin;
pub use metrics::WebMetrics;
pub use streams::{
    AdmittedHttpClient, ClientNotAdmitted, HttpStreamAcceptor, HttpTransportKind,
    UpgradedConnection,
};

use crate::{AdminApi, listening};

/// URL paths of the WebSocket and BOSH endpoints.
const WEBSOCKET_PATH: &str = "/xmpp-websocket";
const BOSH_PATH: &str = "/http-bind";

const HTTPS_REQUIRED: &str =
    "HTTPS is required; add a proxy that terminates TLS to listener.http.trusted_proxies";

/// How long requests may take to end when the listener stops.
const STOP_SECONDS: u64 = 2;

/// `[listener.http]`: the HTTP listener for WebSocket (RFC 7395), BOSH (XEP-0124), connection discovery (XEP-0156) and
/// files (`[uploads]`). Web browsers can reach the server only through it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HttpListenerConfig {
    /// Addresses to listen on without TLS, for local clients and for proxies that terminate TLS. Other clients cannot
    /// log in here. An empty list turns plain HTTP off.
    pub address: Vec<SocketAddr>,
    /// Addresses to listen on with TLS, using the hosts' certificates. Clients expect HTTPS on port 443 of each host's
    /// domain.
    pub tls_address: Vec<SocketAddr>,
    /// The public URL of this listener, such as `https://chat.example.org`. If unset, it is taken from each request.
    pub url: Option<String>,
    /// Addresses of proxies, such as `10.0.0.0/8` or `2001:db8::7`, that are trusted to report the client's address and
    /// scheme in `Forwarded` (RFC 7239) or in `X-Forwarded-For` and `X-Forwarded-Proto`.
    #[schemars(with = "Vec<String>")]
    #[schemars(extend("x-reload" = true))]
    pub trusted_proxies: Vec<AddressRange>,
    /// Whether clients can log in over WebSocket, at `/xmpp-websocket`.
    pub websocket: bool,
    /// Whether clients can log in over BOSH (XEP-0124), at `/http-bind`. Useful where WebSocket is blocked.
    pub bosh: bool,
    /// Whether to serve the converse.js web client at `/`. If unset, only a development server serves it.
    pub page: Option<bool>,
}

/// Forwards BOSH requests to the cluster node that holds their session (XEP-0124).
#[async_trait]
pub trait BoshForwarder: Send + Sync {
    /// The cluster id of this node, which prefixes the ids of its BOSH sessions.
    fn local_node_id(&self) -> u64;

    /// Forwards a request to `node` and returns its response, or `None` if the node is down.
    async fn forward(&self, node: u64, request: Bytes) -> Option<Bytes>;
}

/// Dependencies of the HTTP listener.
pub struct WebListenerDependencies {
    /// Admits WebSocket and BOSH clients and runs their streams.
    pub streams: Arc<dyn HttpStreamAcceptor>,
    /// The certificates of the hosts.
    pub certificates: Arc<CertificateStore>,
    /// The limits on request size and on connections per IP address.
    pub limits: WebLimits,
    /// The listener's metrics.
    pub metrics: WebMetrics,
    /// The store of uploaded files, if uploads are enabled.
    pub files: Option<UploadManager>,
    /// The XMPP domain that the bundled web client logs in to.
    pub host: String,
    /// The base URLs of upload slots. The bundled web client may connect to their origins.
    pub upload_urls: Vec<String>,
    /// Forwards BOSH requests to other nodes; `None` on a standalone server.
    pub forwarder: Option<Arc<dyn BoshForwarder>>,
    /// The pending ACME challenge responses.
    pub challenges: AcmeChallenges,
    /// Runs the requests of invitation and password-reset pages. The API itself is not served here.
    pub administration: AdminApi,
    /// Maximum number of HTTP connections. Those that carry XMPP streams also count against `[limits]`.
    pub connections: usize,
}

/// The running HTTP listener for clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WebListener {
    /// Bound addresses without TLS.
    pub plain: Vec<SocketAddr>,
    /// Bound addresses with TLS.
    pub tls: Vec<SocketAddr>,
    server: ServerHandle,
    bosh: bosh::BoshSessions,
    config: ReloadableSettings<HttpListenerConfig>,
    limits: ReloadableSettings<WebLimits>,
    uploads: files::UploadTasks,
}

/// An HTTP error status with a human-readable text.
#[derive(Debug)]
struct HttpError(StatusCode, &'static str);

/// State shared by all request handlers.
struct HttpHandlerContext {
    config: ReloadableSettings<HttpListenerConfig>,
    streams: Arc<dyn HttpStreamAcceptor>,
    limits: ReloadableSettings<WebLimits>,
    admission: HttpConnectionLimiter,
    uploads: files::UploadTasks,
    bosh: bosh::BoshSessions,
    files: Option<web::Data<UploadManager>>,
    page: page::WebClientPage,
    forwarder: Option<Arc<dyn BoshForwarder>>,
    challenges: web::Data<AcmeChallenges>,
    landing: landing::LandingPages,
}

/// Starts the HTTP listener for clients on all configured addresses, as a task in `scope`.
///
/// # Errors
/// Fails on the first address that cannot be bound.
pub fn serve(
    config: &HttpListenerConfig,
    sources: WebListenerDependencies,
    scope: &TaskScope,
) -> Result<WebListener, ListenError> {
    let limits = ReloadableSettings::new(sources.limits);
    let bosh = bosh::BoshSessions::new(limits.clone());
    let clients = web::Data::new(HttpHandlerContext {
        config: ReloadableSettings::new(config.clone()),
        streams: sources.streams,
        admission: HttpConnectionLimiter::new(limits.clone(), sources.connections, sources.metrics),
        limits,
        uploads: files::UploadTasks::default(),
        bosh,
        files: sources.files.map(web::Data::new),
        page: page::WebClientPage::new(&sources.host, &sources.upload_urls),
        forwarder: sources.forwarder,
        challenges: web::Data::new(sources.challenges),
        landing: landing::LandingPages::new(sources.administration),
    });
    let threads = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let mut server = Server::build()
        .disable_signals()
        .workers(threads)
        // Let actix accept slightly more connections than the limit, so that `HttpConnectionLimiter` refuses and counts
        // the excess. Otherwise actix would leave them waiting in the backlog.
        .max_concurrent_connections(sources.connections.div_ceil(threads) + 1)
        .shutdown_timeout(STOP_SECONDS);
    let (mut plain, mut tls) = (Vec::new(), Vec::new());
    for address in &config.address {
        let (listener, local) = bind(*address, &config.address)?;
        plain.push(local);
        let clients = clients.clone();
        let service = move || connection::service(&clients, None);
        server = server
            .listen("http", listener, service)
            .map_err(bind_error(*address))?;
    }
    for address in &config.tls_address {
        let (listener, local) = bind(*address, &config.tls_address)?;
        tls.push(local);
        let config = sources.certificates.https().map_err(io::Error::other);
        let config = config.map_err(bind_error(*address))?;
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let clients = clients.clone();
        let service = move || connection::service(&clients, Some(acceptor.clone()));
        server = server
            .listen("https", listener, service)
            .map_err(bind_error(*address))?;
    }
    let _runtime = scope.runtime().enter();
    let server = server.run();
    let handle = server.handle();
    scope.spawn("http", async move {
        if let Err(error) = server.await {
            tracing::error!(%error, "the HTTP listener failed; WebSocket, BOSH and uploads are unavailable until a restart");
        }
    })?;
    Ok(WebListener {
        plain,
        tls,
        server: handle,
        bosh: clients.bosh.clone(),
        config: clients.config.clone(),
        limits: clients.limits.clone(),
        uploads: clients.uploads.clone(),
    })
}

/// Returns the path without and with a trailing slash, which users and proxy configurations often add.
fn with_trailing_slash(path: &str) -> [String; 2] {
    [path.to_owned(), format!("{path}/")]
}

fn bind_error(address: SocketAddr) -> impl Fn(io::Error) -> ListenError {
    move |source| ListenError::Bind { address, source }
}

fn bind(address: SocketAddr, all: &[SocketAddr]) -> Result<(TcpListener, SocketAddr), ListenError> {
    let listener = listening::bind(address, all).map_err(bind_error(address))?;
    let local = listener.local_addr().map_err(bind_error(address))?;
    Ok((listener, local))
}

// === impl HttpListenerConfig ===

impl Default for HttpListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5280)],
            tls_address: Vec::new(),
            url: None,
            trusted_proxies: Vec::new(),
            websocket: true,
            bosh: true,
            page: None,
        }
    }
}

// === impl WebListener ===

impl WebListener {
    /// Returns this node's BOSH sessions, to which other nodes forward requests.
    pub fn http_sessions(&self) -> Arc<dyn ForwardedRequestHandler> {
        Arc::new(self.bosh.clone())
    }

    /// Applies reloaded trusted proxies and limits. Listen addresses and routes do not change.
    pub fn configure(&self, config: HttpListenerConfig, limits: WebLimits) {
        self.config.set(config);
        self.limits.set(limits);
    }

    /// Aborts uploads and stops the HTTP listener. Open XMPP streams end when their connections close.
    pub async fn stop(&self) {
        self.uploads.abort(Duration::from_secs(STOP_SECONDS)).await;
        self.server.stop(false).await;
    }
}

// === impl HttpHandlerContext ===

impl HttpHandlerContext {
    fn routes(&self, routes: &mut web::ServiceConfig) {
        routes
            .route("/.well-known/host-meta", web::get().to(host_meta::xml))
            .route(
                "/.well-known/host-meta.json",
                web::get().to(host_meta::json),
            )
            .service(
                web::resource("/.well-known/acme-challenge/{token}")
                    .app_data(self.challenges.clone())
                    .route(web::get().to(acme::answer)),
            );
        landing::routes(routes);
        if self.offers(HttpTransportKind::Websocket) {
            let paths = with_trailing_slash(WEBSOCKET_PATH);
            routes.service(web::resource(paths).route(web::get().to(handshake::upgrade_required)));
        }
        if self.offers(HttpTransportKind::Bosh) {
            let bind = web::resource(with_trailing_slash(BOSH_PATH))
                .route(web::post().to(bosh::handle_request))
                .route(web::method(Method::OPTIONS).to(bosh::preflight));
            routes.service(bind);
        }
        if self.config.get().page == Some(true) {
            // Answer HEAD as well as GET, because uptime monitors use it.
            let index = web::resource("/")
                .route(web::get().to(page::index_html))
                .route(web::head().to(page::index_html));
            routes
                .service(index)
                .route("/page.js", web::get().to(page::page_js))
                .route("/elements.js", web::get().to(page::elements_js))
                .route("/converse/{path:.*}", web::get().to(page::client));
        }
        if let Some(files) = &self.files {
            let file = web::resource("/upload/{address}/{name}")
                .route(web::put().to(files::put))
                .route(web::get().to(files::get))
                .route(web::head().to(files::get))
                .route(web::method(Method::OPTIONS).to(files::preflight));
            routes
                .service(file)
                .app_data(files.clone())
                .default_service(web::to(files::old_url));
        }
    }

    fn offers(&self, binding: HttpTransportKind) -> bool {
        match binding {
            HttpTransportKind::Websocket => self.config.get().websocket,
            HttpTransportKind::Bosh => self.config.get().bosh,
        }
    }

    fn is_proxy(&self, address: IpAddr) -> bool {
        let config = self.config.get();
        let mut trusted = config.trusted_proxies.iter();
        trusted.any(|range| range.contains(address.to_canonical()))
    }

    fn admit_address(&self, client: IpAddr) -> Option<AddressConnectionSlot> {
        let is_short_of_memory = self.streams.is_short_of_memory();
        self.admission.address(client, is_short_of_memory)
    }

    /// Determines the client address and scheme of a request.
    fn origin(&self, head: &RequestHead, is_https: bool) -> RequestOrigin {
        RequestOrigin::of_request(head, is_https, &self.config.get().trusted_proxies)
    }

    /// Returns the listener's base URL as the client sees it.
    fn base_url(&self, request: &HttpRequest) -> String {
        if let Some(url) = &self.config.get().url {
            return url.trim_end_matches('/').to_owned();
        }
        let is_https = request.conn_data::<ReceivedOverHttps>().is_some();
        let scheme = if self.origin(request.head(), is_https).is_https {
            "https"
        } else {
            "http"
        };
        let host = request.headers().get(header::HOST);
        let host = host.and_then(|host| host.to_str().ok()).unwrap_or_default();
        format!("{scheme}://{host}")
    }

    /// Admits the client of a new stream. Requires HTTPS unless the client is on a loopback address.
    async fn admit(
        &self,
        binding: HttpTransportKind,
        head: &RequestHead,
        is_https: bool,
    ) -> Result<Box<dyn AdmittedHttpClient>, HttpError> {
        let RequestOrigin { client, is_https } = self.origin(head, is_https);
        if !is_https && !client.is_loopback() {
            return Err(HttpError(StatusCode::FORBIDDEN, HTTPS_REQUIRED));
        }
        let port = head.peer_addr.map_or(0, |address| address.port());
        let client = SocketAddr::new(client, port);
        let place = self.streams.admit(binding, client, is_https).await;
        place.map_err(HttpError::from)
    }
}

// === impl HttpError ===

impl From<ClientNotAdmitted> for HttpError {
    fn from(ClientNotAdmitted: ClientNotAdmitted) -> Self {
        let text = "the server cannot accept more clients now; try again later";
        Self(StatusCode::SERVICE_UNAVAILABLE, text)
    }
}

/// Builds a plain-text response.
fn plain(status: StatusCode, text: &'static str) -> HttpResponse {
    HttpResponse::build(status)
        .content_type("text/plain; charset=utf-8")
        .body(text)
}

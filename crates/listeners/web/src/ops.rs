//! `[listener.ops]`: the listener for operators and their tools.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use actix_web::dev::{Server, ServerHandle};
use actix_web::http::header;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, Route, guard, web};
use futures_util::future::{join_all, try_join_all};
use rookery_lifecycle::{AddressRange, Clock, ListenError, TaskScope};
use rookery_telemetry::MetricRegistry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::administration::{self, AdminApi};
use crate::console;
use crate::ejabberd;
use crate::health::NodeHealth;
use crate::listening;
use crate::ops_connections::{self, KEEP_ALIVE, MAX_CONNECTIONS, OpsConnections, REQUEST_TIMEOUT};
use crate::probes::{self, ProbeResult};
use crate::socket::{AdminSocket, SocketFileGuard};

/// Connection limit of the local socket.
const MAX_LOCAL_CONNECTIONS: usize = 256;
const STOP_SECONDS: u64 = 2;

/// `[listener.ops]`: metrics, probes and administration over HTTP.
///
/// Serves `/metrics`, `/livez`, `/readyz`, `/readyz?verbose`, `/startupz`, `/admin/v1` and `/console/`. The last two need
/// a token from `rookery token create` or `[[admin.token]]`. The traffic is not encrypted, so keep it off public addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OpsListenerConfig {
    /// Addresses to listen on. An empty list turns the listener off.
    pub address: Vec<SocketAddr>,
    /// Addresses of proxies, such as `10.0.0.0/8`, that are trusted to report a caller's address for the audit log, in
    /// `Forwarded` or `X-Forwarded-For`.
    #[schemars(with = "Vec<String>")]
    pub trusted_proxies: Vec<AddressRange>,
}

/// The running operations listener, which serves metrics, probes and administration.
#[derive(Debug)]
pub struct OpsServer {
    addresses: Vec<SocketAddr>,
    servers: Vec<ServerHandle>,
    _socket: SocketFileGuard,
}

/// Why the listener could not be started.
#[derive(Debug, thiserror::Error)]
pub enum OpsListenerError {
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The local socket cannot be used.
    #[error("cannot listen on the administration socket: {0}")]
    Socket(io::Error),
}

/// Dependencies of the operations listener.
#[derive(Clone, Debug)]
pub struct OpsListenerDependencies {
    /// The registry whose metrics `/metrics` serves.
    pub registry: MetricRegistry,
    /// The node's health.
    pub health: NodeHealth,
    /// The clock for heartbeat and probe times.
    pub clock: Clock,
    /// The administration API.
    pub administration: AdminApi,
}

/// Starts the operations listener on all configured addresses and the administration socket, as a task in `scope`.
pub fn listen(
    config: &OpsListenerConfig,
    socket: AdminSocket,
    mut sources: OpsListenerDependencies,
    scope: &TaskScope,
) -> Result<OpsServer, OpsListenerError> {
    let AdminSocket {
        listener: local,
        owner,
        file,
    } = socket;
    sources.administration.trusted_proxies = config.trusted_proxies.as_slice().into();
    let connections = web::Data::new(OpsConnections::new(&sources.registry));
    let mut tcp = Server::build()
        .workers(1)
        .disable_signals()
        .max_concurrent_connections(MAX_CONNECTIONS)
        .shutdown_timeout(STOP_SECONDS);
    let mut addresses = Vec::new();
    for address in &config.address {
        let bind = |source| ListenError::Bind {
            address: *address,
            source,
        };
        let listener = listening::bind(*address, &config.address).map_err(bind)?;
        addresses.push(listener.local_addr().map_err(bind)?);
        let (connections, sources) = (connections.clone(), sources.clone());
        let service =
            move || ops_connections::service(connections.clone(), routes(sources.clone()));
        tcp = tcp.listen("ops", listener, service).map_err(bind)?;
    }
    // The socket has a server of its own, because actix's connection limit stops all sockets of a server.
    let local = HttpServer::new(move || App::new().configure(routes(sources.clone())))
        .on_connect(move |connection, data| {
            administration::record_local_user(connection, owner, data);
        })
        .workers(1)
        .disable_signals()
        .max_connections(MAX_LOCAL_CONNECTIONS)
        .client_request_timeout(REQUEST_TIMEOUT)
        .keep_alive(KEEP_ALIVE)
        .shutdown_timeout(STOP_SECONDS)
        .listen_uds(local)
        .map_err(OpsListenerError::Socket)?;
    let _runtime = scope.runtime().enter();
    let mut servers = vec![local.run()];
    servers.extend((!addresses.is_empty()).then(|| tcp.run()));
    let handles = servers.iter().map(Server::handle).collect();
    scope
        .spawn("ops", run(servers))
        .map_err(ListenError::from)?;
    Ok(OpsServer {
        addresses,
        servers: handles,
        _socket: file,
    })
}

async fn run(servers: Vec<Server>) {
    if let Err(error) = try_join_all(servers).await {
        tracing::error!(%error, "the ops listener failed; metrics, probes and administration are unavailable until a restart");
    }
}

fn routes(sources: OpsListenerDependencies) -> impl FnOnce(&mut web::ServiceConfig) {
    move |config| {
        config
            .app_data(web::Data::new(sources.administration.clone()))
            .app_data(web::Data::new(sources))
            .route("/metrics", get_or_head().to(metrics))
            .route("/livez", get_or_head().to(live))
            .route("/readyz", get_or_head().to(ready))
            .route("/startupz", get_or_head().to(started))
            .configure(administration::routes)
            .configure(ejabberd::routes)
            .configure(console::routes);
    }
}

// === impl OpsListenerConfig ===

impl Default for OpsListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9091)],
            trusted_proxies: Vec::new(),
        }
    }
}

// === impl OpsServer ===

impl OpsServer {
    /// The addresses that are listened on, with the ports that the system chose.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Stops listening and waits for the responses in progress.
    pub async fn stop(self) {
        join_all(self.servers.iter().map(|it| it.stop(true))).await;
    }
}

/// A route that matches GET and HEAD.
fn get_or_head() -> Route {
    web::route().guard(guard::Any(guard::Get()).or(guard::Head()))
}

async fn metrics(sources: web::Data<OpsListenerDependencies>) -> HttpResponse {
    let text = probes::metrics(&sources.registry);
    HttpResponse::Ok()
        .content_type("text/plain; version=0.0.4; charset=utf-8")
        .body(text)
}

async fn live(sources: web::Data<OpsListenerDependencies>) -> HttpResponse {
    answer(probes::live(&sources.health, sources.clock.now()))
}

async fn ready(sources: web::Data<OpsListenerDependencies>, request: HttpRequest) -> HttpResponse {
    let verbose = request
        .query_string()
        .split('&')
        .any(|name| name == "verbose");
    sources.health.record_probe(sources.clock.now());
    answer(probes::ready(&sources.health, verbose))
}

async fn started(sources: web::Data<OpsListenerDependencies>) -> HttpResponse {
    answer(probes::started(&sources.health))
}

fn answer(answer: ProbeResult) -> HttpResponse {
    let mut response = if answer.is_ok {
        HttpResponse::Ok()
    } else {
        HttpResponse::ServiceUnavailable()
    };
    response
        .content_type("text/plain; charset=utf-8")
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .body(answer.text)
}

//! `[listener.ops]`: the listener for operators and their tools.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use actix_web::dev::ServerHandle;
use actix_web::http::header;
use actix_web::{App, HttpRequest, HttpResponse, HttpServer, Route, guard, web};
use rookery_lifecycle::{Clock, ListenError, TaskScope};
use rookery_telemetry::MetricRegistry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::administration::{self, AdminApi};
use crate::console;
use crate::health::NodeHealth;
use crate::listening;
use crate::probes::{self, ProbeResult};
use crate::socket::{AdminSocket, SocketFileGuard};

/// Connection limit of the operations listener. It is low because scrapes and probes are few and short.
const MAX_CONNECTIONS: usize = 256;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const KEEP_ALIVE: Duration = Duration::from_secs(75);
const STOP_SECONDS: u64 = 2;

/// `[listener.ops]`: metrics, probes and administration over HTTP.
///
/// Serves `/metrics`, `/livez`, `/readyz`, `/readyz?verbose`, `/startupz`, `/admin/v1` and `/console/`. The last two need
/// a token from `[[admin.token]]`. The traffic is not encrypted, so keep it off public addresses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct OpsListenerConfig {
    /// Addresses to listen on. An empty list turns the listener off.
    pub address: Vec<SocketAddr>,
}

/// The running operations listener, which serves metrics, probes and administration.
#[derive(Debug)]
pub struct OpsServer {
    addresses: Vec<SocketAddr>,
    server: ServerHandle,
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
    sources: OpsListenerDependencies,
    scope: &TaskScope,
) -> Result<OpsServer, OpsListenerError> {
    let AdminSocket {
        listener: local,
        owner,
        file,
    } = socket;
    let mut addresses = Vec::new();
    let mut listeners = Vec::new();
    for address in &config.address {
        let bind = |source| ListenError::Bind {
            address: *address,
            source,
        };
        let listener = listening::bind(*address, &config.address).map_err(bind)?;
        addresses.push(listener.local_addr().map_err(bind)?);
        listeners.push((*address, listener));
    }
    let mut server = HttpServer::new(move || {
        App::new()
            .app_data(web::Data::new(sources.administration.clone()))
            .app_data(web::Data::new(sources.clone()))
            .route("/metrics", get_or_head().to(metrics))
            .route("/livez", get_or_head().to(live))
            .route("/readyz", get_or_head().to(ready))
            .route("/startupz", get_or_head().to(started))
            .configure(administration::routes)
            .configure(console::routes)
    })
    .on_connect(move |connection, data| administration::record_local_user(connection, owner, data))
    .workers(1)
    .disable_signals()
    .max_connections(MAX_CONNECTIONS)
    .client_request_timeout(REQUEST_TIMEOUT)
    .keep_alive(KEEP_ALIVE)
    .shutdown_timeout(STOP_SECONDS);
    for (address, listener) in listeners {
        server = server
            .listen(listener)
            .map_err(|source| ListenError::Bind { address, source })?;
    }
    server = server.listen_uds(local).map_err(OpsListenerError::Socket)?;
    let _runtime = scope.runtime().enter();
    let server = server.run();
    let handle = server.handle();
    scope
        .spawn("ops", async move {
            if let Err(error) = server.await {
                tracing::error!(%error, "the ops listener failed; metrics, probes and administration are unavailable until a restart");
            }
        })
        .map_err(ListenError::from)?;
    Ok(OpsServer {
        addresses,
        server: handle,
        _socket: file,
    })
}

// === impl OpsListenerConfig ===

impl Default for OpsListenerConfig {
    fn default() -> Self {
        Self {
            address: vec![SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9091)],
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
        self.server.stop(true).await;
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

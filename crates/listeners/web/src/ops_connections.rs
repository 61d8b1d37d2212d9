//! Keeps a free place among the TCP connections of the operations listener, so that a probe is always accepted.
//!
//! Probes and API clients share a port, and cannot be told apart before their request is read. So the connection that
//! takes the last place closes the one that has waited longest for its client. A connection whose request runs is never
//! closed, and the `shares` admit fewer requests than there are places.

use std::collections::HashMap;
use std::os::fd::{AsRawFd as _, RawFd};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use actix_http::error::DispatchError;
use actix_http::{BoxedPayloadStream, HttpService, Protocol};
use actix_service::{Service as _, ServiceFactory, fn_factory, fn_service, map_config};
use actix_web::body::BoxBody;
use actix_web::dev::{AppConfig, Payload, ServiceRequest, ServiceResponse};
use actix_web::http::ConnectionType;
use actix_web::middleware::{Next, from_fn};
use actix_web::rt::net::TcpStream;
use actix_web::{App, HttpMessage as _, web};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_telemetry::{Counter, Gauge, MetricRegistry};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::shares::MAX_TCP_REQUESTS;

pub(crate) const MAX_CONNECTIONS: usize = MAX_TCP_REQUESTS + 64;
/// Above this many connections, a response ends its connection. Unlike an eviction, that cannot cross a new request.
const MAX_KEPT_ALIVE: usize = 256;
/// How long a client has at least to send its request, or to read the response.
const EVICTION_GRACE: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(75);

/// The open connections of all of the listener's addresses.
pub(crate) struct OpsConnections {
    open: Mutex<HashMap<RawFd, Connection>>,
    gauge: Gauge,
    evicted: Counter,
}

struct Connection {
    /// Since when the server waits for the client; `None` while a request runs.
    idle_since: Option<Instant>,
    evict: Arc<Notify>,
}

/// Identifies the connection of a request.
#[derive(Clone, Copy)]
struct ConnectionId(RawFd);

/// Removes a connection from the table when it is dropped.
struct Registration<'a>(&'a OpsConnections, RawFd);

impl OpsConnections {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
            open: Mutex::default(),
            gauge: registry.gauge("ops_connections", "Open TCP connections of the operations listener."),
            evicted: registry.counter("ops_connections_evicted_total", "Idle or slow connections of the operations listener that were closed to make room for new ones."),
        }
    }

    /// Registers a connection, and completes when it is evicted.
    async fn hold(&self, id: RawFd) {
        let evict = Arc::new(Notify::new());
        let connection = Connection {
            idle_since: Some(Instant::now()),
            evict: Arc::clone(&evict),
        };
        self.open.lock().insert(id, connection);
        self.gauge.add(1);
        let _registration = Registration(self, id);
        while !self.make_room() {
            sleep(POLL_INTERVAL).await;
        }
        evict.notified().await;
    }

    /// Evicts a connection if no place is free. Returns `false` if none can be evicted yet.
    fn make_room(&self) -> bool {
        let mut open = self.open.lock();
        if open.len() < MAX_CONNECTIONS {
            return true;
        }
        let idle = open
            .iter()
            .filter_map(|(id, it)| Some((it.idle_since?, *id)));
        let oldest = idle
            .min()
            .filter(|(since, _)| since.elapsed() >= EVICTION_GRACE);
        let Some(connection) = oldest.and_then(|(_, id)| open.remove(&id)) else {
            return false;
        };
        connection.evict.notify_one();
        self.evicted.increment();
        tracing::warn!(
            "the ops listener is full, and closes its longest idle connection; use smaller connection pools"
        );
        true
    }

    fn set_idle(&self, id: RawFd, is_idle: bool) {
        if let Some(connection) = self.open.lock().get_mut(&id) {
            connection.idle_since = is_idle.then(Instant::now);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.0.open.lock().remove(&self.1);
        self.0.gauge.add(-1);
    }
}

/// Builds the service that handles the connections of one address.
pub(crate) fn service<Routes: FnOnce(&mut web::ServiceConfig)>(
    connections: web::Data<OpsConnections>,
    routes: Routes,
) -> impl ServiceFactory<TcpStream, Config = (), Response = (), Error = DispatchError, InitError = ()>
+ use<Routes> {
    let app = App::new()
        .app_data(connections.clone())
        .configure(routes)
        .wrap(from_fn(track_request));
    let http = HttpService::build()
        .client_request_timeout(REQUEST_TIMEOUT)
        .client_disconnect_timeout(DISCONNECT_TIMEOUT)
        .keep_alive(KEEP_ALIVE)
        .on_connect_ext(|socket: &TcpStream, data| {
            data.insert(ConnectionId(socket.as_raw_fd()));
        })
        .finish(map_config(app, |()| AppConfig::default()));
    let http = Rc::new(http);
    fn_factory(move || {
        let (http, connections) = (http.new_service(()), connections.clone());
        async move {
            let http = Rc::new(http.await?);
            Ok(fn_service(move |socket: TcpStream| {
                let (id, peer) = (socket.as_raw_fd(), socket.peer_addr().ok());
                serve(
                    connections.clone(),
                    id,
                    http.call((socket, Protocol::Http1, peer)),
                )
            }))
        }
    })
}

async fn serve(
    connections: web::Data<OpsConnections>,
    id: RawFd,
    http: impl Future<Output = Result<(), DispatchError>>,
) -> Result<(), DispatchError> {
    tokio::select! {
        biased;
        () = connections.hold(id) => Ok(()),
        result = http => result,
    }
}

/// Middleware that protects a connection from the end of a request's body until its response.
async fn track_request(
    connections: web::Data<OpsConnections>,
    mut request: ServiceRequest,
    next: Next<BoxBody>,
) -> Result<ServiceResponse, actix_web::Error> {
    let Some(&ConnectionId(id)) = request.conn_data() else {
        return next.call(request).await;
    };
    let body = request.take_payload();
    connections.set_idle(id, !matches!(body, Payload::None));
    let table = connections.clone();
    let body: BoxedPayloadStream = Box::pin(body.chain(stream::poll_fn(move |_| {
        table.set_idle(id, false);
        Poll::Ready(None)
    })));
    request.set_payload(body.into());
    let response = next.call(request).await;
    connections.set_idle(id, true);
    let mut response = response?;
    if connections.open.lock().len() > MAX_KEPT_ALIVE {
        response
            .response_mut()
            .head_mut()
            .set_connection_type(ConnectionType::Close);
    }
    Ok(response)
}

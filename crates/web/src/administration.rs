//! HTTP API for the operations of `rookery_admin`: on a local socket for the server's user, and over TCP with a token.

use std::any::Any;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::dev::Extensions;
use actix_web::http::{Method, StatusCode, header};
use actix_web::rt::net::UnixStream;
use actix_web::{HttpRequest, HttpResponse, web};
use rookery_admin::http::{MAX_BODY_BYTES, Operation, PATH};
use rookery_admin::{Actor, Operations, Request, Response, Tokens, openapi};
use rookery_lifecycle::{ScopeClosed, Settings, TaskScope, WaitStatus};
use rookery_telemetry::{CounterFamily, Registry, label};
use serde_json::{Map, Value};
use tokio::sync::oneshot;

/// How long a request may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

label! {
    /// Why a request was denied.
    enum Denial("reason") {
        /// The request has no token.
        NoToken = "no_token",
        /// The token is unknown.
        UnknownToken = "unknown_token",
        /// The peer on the local socket is not the server's user.
        OtherUser = "other_user",
    }
}

/// The administration API. It responds during startup, but runs operations only after [`open`](Self::open).
#[derive(Clone, Debug)]
pub struct Administration {
    operations: Arc<OnceLock<Operations>>,
    tokens: Settings<Tokens>,
    /// Runs the operations, so that they complete even if the caller disconnects.
    scope: TaskScope,
    denied: CounterFamily<Denial>,
    wait: WaitStatus,
}

/// User ids of the peer on the local socket and of the server.
#[derive(Clone, Copy, Debug)]
struct LocalUser {
    id: Option<u32>,
    owner: u32,
}

// === impl Administration ===

impl Administration {
    /// Creates the administration API, which accepts these bearer tokens.
    pub fn new(tokens: Tokens, scope: TaskScope, registry: &Registry) -> Self {
        let denied = registry.counters(
            "admin_denied_total",
            "Denied administration requests, by reason.",
        );
        Self {
            operations: Arc::default(),
            tokens: Settings::new(tokens),
            scope,
            denied,
            wait: WaitStatus::default(),
        }
    }

    /// Sets the startup status that error responses report until the API is opened.
    pub fn showing(self, wait: WaitStatus) -> Self {
        Self { wait, ..self }
    }

    /// Replaces the accepted tokens.
    pub fn admit(&self, tokens: Tokens) {
        self.tokens.set(tokens);
    }

    /// Starts serving operations.
    pub fn open(&self, operations: Operations) {
        if self.operations.set(operations).is_err() {
            tracing::error!("the administration API was opened twice; this is a bug");
        }
    }

    /// Authenticates the caller.
    fn actor(&self, request: &HttpRequest) -> Result<Actor, HttpResponse> {
        if let Some(user) = request.conn_data::<LocalUser>() {
            if user.id.is_some_and(|id| id == user.owner || id == 0) {
                return Ok(Actor::local());
            }
            tracing::warn!(user = ?user.id, "administration socket: access denied to a user other than the server's");
            return Err(self.deny(
                Denial::OtherUser,
                "only the user that runs the server may use the administration socket",
            ));
        }
        let from: Option<IpAddr> = request.peer_addr().map(|address| address.ip());
        let shown = request.headers().get(header::AUTHORIZATION);
        let token = shown.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        let tokens = self.tokens.get();
        let Some(token) = token else {
            let missing = if tokens.is_empty() {
                "there are no tokens: `rookery admin token` makes one for [[admin.token]]"
            } else {
                "missing token: send `Authorization: Bearer ...`"
            };
            return Err(self.deny(Denial::NoToken, missing));
        };
        let actor = tokens.find(token, from);
        actor.ok_or_else(|| {
            self.deny(
                Denial::UnknownToken,
                "this token is not known: it matches no [[admin.token]]",
            )
        })
    }

    fn deny(&self, denial: Denial, reason: &str) -> HttpResponse {
        self.denied.of(denial).increment();
        let reason = reason.to_owned();
        answer(StatusCode::UNAUTHORIZED, &Response::Forbidden { reason })
    }

    async fn carry_out(&self, actor: Actor, request: Request) -> Response {
        let failed = |reason: &str| Response::Failed {
            reason: reason.to_owned(),
        };
        let Some(operations) = self.operations.get().cloned() else {
            let wait = self
                .wait
                .current()
                .map(|wait| format!(", {wait}"))
                .unwrap_or_default();
            return failed(&format!(
                "the server is starting{wait}; try again when it is ready"
            ));
        };
        let (done, outcome) = oneshot::channel();
        let task = async move {
            let response = operations.perform(&actor, request).await;
            // The caller may have disconnected.
            drop(done.send(response));
        };
        match self.scope.spawn("administration", task) {
            Ok(()) => outcome
                .await
                .unwrap_or_else(|_| failed("the server is shutting down")),
            Err(ScopeClosed::Ended) => failed("the server is shutting down"),
            Err(ScopeClosed::Full) => failed("too many concurrent requests; try again"),
        }
    }
}

/// Records the peer's user id if the connection is on the local socket.
pub(crate) fn record_local_user(connection: &dyn Any, owner: u32, data: &mut Extensions) {
    if let Some(stream) = connection.downcast_ref::<UnixStream>() {
        let id = stream.peer_cred().map(|peer| peer.uid()).ok();
        data.insert(LocalUser { id, owner });
    }
}

/// Registers the routes of the API.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config
        .route(&format!("{PATH}openapi.json"), web::get().to(describe))
        .route(&format!("{PATH}{{operation}}"), web::route().to(ask));
}

/// Serves the OpenAPI document, which needs no authentication.
async fn describe() -> HttpResponse {
    HttpResponse::Ok().json(openapi::document())
}

async fn ask(
    administration: web::Data<Administration>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let actor = match administration.actor(&http) {
        Ok(actor) => actor,
        Err(denied) => return denied,
    };
    let refused = |status, reason: String| answer(status, &Response::Refused { reason });
    let name = http.match_info().query("operation");
    let Some(operation) = Operation::named(name) else {
        let reason = format!("there is no operation {name}; see {PATH}openapi.json");
        return refused(StatusCode::NOT_FOUND, reason);
    };
    let method = if operation.changes() {
        Method::POST
    } else {
        Method::GET
    };
    if http.method() != method {
        let reason = format!("{name} requires the method {method}");
        return refused(StatusCode::METHOD_NOT_ALLOWED, reason);
    }
    let fields = if operation.changes() {
        body(payload).await
    } else {
        query(&http)
    };
    let request = fields.and_then(|fields| operation.request(fields).map_err(|e| e.to_string()));
    match request {
        Ok(request) => {
            let response = administration.carry_out(actor, request).await;
            let status = StatusCode::from_u16(response.status());
            answer(
                status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
                &response,
            )
        }
        Err(reason) => refused(StatusCode::BAD_REQUEST, reason),
    }
}

/// Reads the parameters of a mutating operation from the JSON body.
async fn body(payload: web::Payload) -> Result<Map<String, Value>, String> {
    let read = tokio::time::timeout(BODY_TIMEOUT, payload.to_bytes_limited(MAX_BODY_BYTES)).await;
    let read = read.map_err(|_| "the request did not arrive in time".to_owned())?;
    let read = read.map_err(|_| format!("the request has more than {MAX_BODY_BYTES} bytes"))?;
    let bytes = read.map_err(|error| error.to_string())?;
    if bytes.is_empty() {
        return Ok(Map::new());
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| format!("the request is not a JSON object: {error}"))
}

/// Reads the parameters of a read-only operation from the query string.
fn query(http: &HttpRequest) -> Result<Map<String, Value>, String> {
    let pairs = web::Query::<Vec<(String, String)>>::from_query(http.query_string());
    let pairs = pairs.map_err(|error| error.to_string())?.into_inner();
    let fields = pairs
        .into_iter()
        .map(|(name, value)| (name, Value::String(value)));
    Ok(fields.collect())
}

fn answer(status: StatusCode, response: &Response) -> HttpResponse {
    HttpResponse::build(status)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .json(response)
}

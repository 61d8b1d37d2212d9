//! HTTP API for the operations of `rookery_admin`: on a local socket for the server's user, and over TCP with a token.

use std::any::Any;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::dev::Extensions;
use actix_web::http::{Method, StatusCode, header};
use actix_web::rt::net::UnixStream;
use actix_web::{HttpRequest, HttpResponse, web};
use rookery_admin::http::{AdminHttpOperation, MAX_BODY_BYTES, PATH_PREFIX};
use rookery_admin::{AdminCaller, AdminOperations, AdminTokens, Request, Response, openapi};
use rookery_lifecycle::{ReloadableSettings, StartStopProgressReporter, TaskScope, TaskSpawnError};
use rookery_telemetry::{CounterFamily, MetricRegistry, label};
use serde_json::{Map, Value};
use tokio::sync::oneshot;

/// Timeout for receiving the body of an administration request.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

label! {
    /// Why a request was denied.
    enum AdminDenialReason("reason") {
        /// The request has no token.
        NoToken = "no_token",
        /// The token is unknown.
        UnknownToken = "unknown_token",
        /// The caller on the Unix socket runs as a different system user than the server.
        OtherUser = "other_user",
    }
}

/// The administration API. It responds during startup, but runs operations only after [`open`](Self::open).
#[derive(Clone, Debug)]
pub struct AdminApi {
    operations: Arc<OnceLock<AdminOperations>>,
    tokens: ReloadableSettings<AdminTokens>,
    /// The task group in which operations run, so that they complete even if the caller
    /// disconnects.
    scope: TaskScope,
    denied: CounterFamily<AdminDenialReason>,
    wait: StartStopProgressReporter,
}

/// User ids of the peer on the local socket and of the server.
#[derive(Clone, Copy, Debug)]
struct AdminSocketUids {
    id: Option<u32>,
    owner: u32,
}

// === impl AdminApi ===

impl AdminApi {
    /// Creates the administration API, which accepts these bearer tokens.
    pub fn new(tokens: AdminTokens, scope: TaskScope, registry: &MetricRegistry) -> Self {
        let denied = registry.counters(
            "admin_denied_total",
            "Denied administration requests, by reason. `other_user`: a Unix user other than the \
             server's connected to the local socket.",
        );
        Self {
            operations: Arc::default(),
            tokens: ReloadableSettings::new(tokens),
            scope,
            denied,
            wait: StartStopProgressReporter::default(),
        }
    }

    /// Sets the source of the node's start-up status. Until the node is ready, error responses say
    /// what it is waiting for.
    pub fn with_wait_status(self, wait: StartStopProgressReporter) -> Self {
        Self { wait, ..self }
    }

    /// Replaces the accepted tokens.
    pub fn set_tokens(&self, tokens: AdminTokens) {
        self.tokens.set(tokens);
    }

    /// Starts serving operations.
    pub fn open(&self, operations: AdminOperations) {
        if self.operations.set(operations).is_err() {
            tracing::error!(
                "bug: the administration API was started twice; the second start is ignored"
            );
        }
    }

    /// Authenticates the caller.
    fn authenticate(&self, request: &HttpRequest) -> Result<AdminCaller, HttpResponse> {
        if let Some(user) = request.conn_data::<AdminSocketUids>() {
            if user.id.is_some_and(|id| id == user.owner || id == 0) {
                return Ok(AdminCaller::local());
            }
            tracing::warn!(user = ?user.id, "administration socket: access denied to a user other than the server's; run the command as the server's user or as root");
            return Err(self.deny(
                AdminDenialReason::OtherUser,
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
            return Err(self.deny(AdminDenialReason::NoToken, missing));
        };
        let actor = tokens.authenticate(token, from);
        actor.ok_or_else(|| {
            self.deny(
                AdminDenialReason::UnknownToken,
                "this token is not known: it matches no [[admin.token]]",
            )
        })
    }

    fn deny(&self, denial: AdminDenialReason, reason: &str) -> HttpResponse {
        self.denied.of(denial).increment();
        let reason = reason.to_owned();
        json_response(StatusCode::UNAUTHORIZED, &Response::Forbidden { reason })
    }

    async fn execute(&self, actor: AdminCaller, request: Request) -> Response {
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
            // Ignore a failed send: the caller has disconnected, but the operation has completed.
            drop(done.send(response));
        };
        match self.scope.spawn("administration", task) {
            Ok(()) => outcome
                .await
                .unwrap_or_else(|_| failed("the server is shutting down")),
            Err(TaskSpawnError::Ended) => failed("the server is shutting down"),
            Err(TaskSpawnError::Full) => failed("too many concurrent requests; try again"),
        }
    }
}

/// Records the caller's Unix user id, if the connection is on the administration Unix socket.
pub(crate) fn record_local_user(connection: &dyn Any, owner: u32, data: &mut Extensions) {
    if let Some(stream) = connection.downcast_ref::<UnixStream>() {
        let id = stream.peer_cred().map(|peer| peer.uid()).ok();
        data.insert(AdminSocketUids { id, owner });
    }
}

/// Registers the routes of the API.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config
        .route(
            &format!("{PATH_PREFIX}openapi.json"),
            web::get().to(serve_openapi),
        )
        .route(
            &format!("{PATH_PREFIX}{{operation}}"),
            web::route().to(handle_request),
        );
}

/// Serves the OpenAPI document, which needs no authentication.
async fn serve_openapi() -> HttpResponse {
    HttpResponse::Ok().json(openapi::document())
}

async fn handle_request(
    administration: web::Data<AdminApi>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let actor = match administration.authenticate(&http) {
        Ok(actor) => actor,
        Err(denied) => return denied,
    };
    let refused = |status, reason: String| json_response(status, &Response::Refused { reason });
    let name = http.match_info().query("operation");
    let Some(operation) = AdminHttpOperation::named(name) else {
        let reason = format!("there is no operation {name}; see {PATH_PREFIX}openapi.json");
        return refused(StatusCode::NOT_FOUND, reason);
    };
    let method = if operation.is_mutating() {
        Method::POST
    } else {
        Method::GET
    };
    if http.method() != method {
        let reason = format!("{name} requires the method {method}");
        return refused(StatusCode::METHOD_NOT_ALLOWED, reason);
    }
    let fields = if operation.is_mutating() {
        body(payload).await
    } else {
        query(&http)
    };
    let request = fields.and_then(|fields| operation.request(fields).map_err(|e| e.to_string()));
    match request {
        Ok(request) => {
            let response = administration.execute(actor, request).await;
            let status = StatusCode::from_u16(response.status());
            json_response(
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

fn json_response(status: StatusCode, response: &Response) -> HttpResponse {
    HttpResponse::build(status)
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .json(response)
}

//! The administration interface: the operations of `rookery_admin` by HTTP, for the server's own user on a local socket,
//! and for others with a token.

use std::any::Any;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::dev::Extensions;
use actix_web::http::{Method, StatusCode, header};
use actix_web::rt::net::UnixStream;
use actix_web::{HttpRequest, HttpResponse, web};
use rookery_admin::http::{LONGEST_BODY, Operation, PATH};
use rookery_admin::{Actor, Operations, Request, Response, Tokens, openapi};
use rookery_lifecycle::{ScopeClosed, Settings, TaskScope, WaitStatus};
use rookery_telemetry::{CounterFamily, Registry, label};
use serde_json::{Map, Value};
use tokio::sync::oneshot;

/// How long a request may take to arrive.
const PATIENCE: Duration = Duration::from_secs(60);

label! {
    /// Why somebody is turned away.
    enum Denial("reason") {
        /// He shows no token.
        NoToken = "no_token",
        /// He shows one that is not known.
        UnknownToken = "unknown_token",
        /// He reached the socket, and is not the server's user.
        OtherUser = "other_user",
    }
}

/// The interface. It answers from the start of the server on, and does something once it was given the operations.
#[derive(Clone, Debug)]
pub struct Administration {
    operations: Arc<OnceLock<Operations>>,
    tokens: Settings<Tokens>,
    /// What is asked for runs here, and goes on when whoever asked has gone.
    scope: TaskScope,
    denied: CounterFamily<Denial>,
    wait: WaitStatus,
}

/// The user at the other end of a connection to the socket, and the one whose server it is.
#[derive(Clone, Copy, Debug)]
struct LocalUser {
    id: Option<u32>,
    owner: u32,
}

// === impl Administration ===

impl Administration {
    /// An interface for those who have these tokens.
    pub fn new(tokens: Tokens, scope: TaskScope, registry: &Registry) -> Self {
        let denied = registry.counters(
            "admin_denied_total",
            "Who is turned away from administration?",
        );
        Self {
            operations: Arc::default(),
            tokens: Settings::new(tokens),
            scope,
            denied,
            wait: WaitStatus::default(),
        }
    }

    /// Until it is opened, its refusals say what the start is waiting for.
    pub fn showing(self, wait: WaitStatus) -> Self {
        Self { wait, ..self }
    }

    /// From now on these have access, and nobody else.
    pub fn admit(&self, tokens: Tokens) {
        self.tokens.set(tokens);
    }

    /// From now on operations are carried out.
    pub fn open(&self, operations: Operations) {
        if self.operations.set(operations).is_err() {
            tracing::error!("administration was opened twice");
        }
    }

    /// Who asks.
    fn actor(&self, request: &HttpRequest) -> Result<Actor, HttpResponse> {
        if let Some(user) = request.conn_data::<LocalUser>() {
            if user.id.is_some_and(|id| id == user.owner || id == 0) {
                return Ok(Actor::local());
            }
            tracing::warn!(user = ?user.id, "another user was turned away from the administration socket");
            return Err(self.deny(
                Denial::OtherUser,
                "this socket is for the user that runs the server",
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
                "show a token: `Authorization: Bearer ...`"
            };
            return Err(self.deny(Denial::NoToken, missing));
        };
        let actor = tokens.find(token, from);
        actor.ok_or_else(|| self.deny(Denial::UnknownToken, "this token is not known"))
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
            // Whoever asked may have gone.
            drop(done.send(response));
        };
        match self.scope.spawn("administration", task) {
            Ok(()) => outcome
                .await
                .unwrap_or_else(|_| failed("the server is ending")),
            Err(ScopeClosed::Ended) => failed("the server is ending"),
            Err(ScopeClosed::Full) => failed("too much is asked for at once; try again"),
        }
    }
}

/// Takes note of who connects, if that is by the socket of this owner.
pub(crate) fn greet(connection: &dyn Any, owner: u32, data: &mut Extensions) {
    if let Some(stream) = connection.downcast_ref::<UnixStream>() {
        let id = stream.peer_cred().map(|peer| peer.uid()).ok();
        data.insert(LocalUser { id, owner });
    }
}

/// Where the interface is.
pub(crate) fn routes(config: &mut web::ServiceConfig) {
    config
        .route(&format!("{PATH}openapi.json"), web::get().to(describe))
        .route(&format!("{PATH}{{operation}}"), web::route().to(ask));
}

/// The description is no secret.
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
        let reason = format!("there is no operation {name}; {PATH}openapi.json has all");
        return refused(StatusCode::NOT_FOUND, reason);
    };
    let method = if operation.changes() {
        Method::POST
    } else {
        Method::GET
    };
    if http.method() != method {
        let reason = format!("{name} is asked for with {method}");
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

/// The fields of something that changes.
async fn body(payload: web::Payload) -> Result<Map<String, Value>, String> {
    let read = tokio::time::timeout(PATIENCE, payload.to_bytes_limited(LONGEST_BODY)).await;
    let read = read.map_err(|_| "the request did not arrive in time".to_owned())?;
    let read = read.map_err(|_| format!("the request has more than {LONGEST_BODY} bytes"))?;
    let bytes = read.map_err(|error| error.to_string())?;
    if bytes.is_empty() {
        return Ok(Map::new());
    }
    serde_json::from_slice(&bytes)
        .map_err(|error| format!("the request is no JSON object: {error}"))
}

/// The fields of a question.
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

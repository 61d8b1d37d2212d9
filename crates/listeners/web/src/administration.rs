//! HTTP API for the operations of `rookery_admin`: on a local socket for the server's user, and over TCP with a token.

use std::any::Any;
use std::borrow::Borrow;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix_web::dev::Extensions;
use actix_web::http::{StatusCode, header};
use actix_web::rt::net::UnixStream;
use actix_web::{HttpRequest, HttpResponse, web};
use rookery_admin::console::TextPairs;
use rookery_admin::{
    AdminCaller, AdminError, AdminOperations, AdminResult, AdminTokens, AnyOperation,
    EjabberdApiConfig, ErrorCode, JsonFields, MAX_BODY_BYTES, PATH_PREFIX, openapi,
};
use rookery_ejabberd_api::EjabberdApi;
use rookery_lifecycle::{
    AddressRange, Clock, ReloadableSettings, StartStopProgressReporter, TaskScope, TaskSpawnError,
};
use rookery_telemetry::{CounterFamily, MetricRegistry, label};
use tokio::sync::oneshot;

use crate::clients::RequestOrigin;
use crate::shares::{RequestPermit, Share, Shares};

/// Timeout for receiving the body of an administration request.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);

label! {
    /// Why a request was denied.
    pub(crate) enum AdminDenialReason("reason") {
        /// The request has no token.
        NoToken = "no_token",
        /// The token is unknown or expired.
        UnknownToken = "unknown_token",
        /// The caller on the Unix socket runs as a different system user than the server.
        OtherUser = "other_user",
    }
}

/// The administration API. It responds during startup, but runs operations only after [`open`](Self::open).
#[derive(Clone, Debug)]
pub struct AdminApi {
    operations: Arc<OnceLock<AdminOperations>>,
    pub(crate) tokens: ReloadableSettings<AdminTokens>,
    pub(crate) shares: Shares,
    pub(crate) trusted_proxies: Arc<[AddressRange]>,
    /// The OpenAPI document. It is built once, because anyone may request it on the thread that answers probes.
    openapi: Arc<OnceLock<web::Bytes>>,
    clock: Clock,
    /// The task group in which operations run, so that they complete even if the caller
    /// disconnects.
    scope: TaskScope,
    denied: CounterFamily<AdminDenialReason>,
    wait: StartStopProgressReporter,
    /// ejabberd's API, if it is enabled.
    pub(crate) ejabberd: Option<EjabberdApi>,
}

/// A failed authentication.
pub(crate) struct Denial {
    pub(crate) reason: AdminDenialReason,
    pub(crate) text: &'static str,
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
            shares: Shares::new(registry),
            trusted_proxies: Arc::default(),
            openapi: Arc::default(),
            clock: Clock::system(),
            scope,
            denied,
            wait: StartStopProgressReporter::default(),
            ejabberd: None,
        }
    }

    /// Sets the source of the node's start-up status. Until the node is ready, error responses say
    /// what it is waiting for.
    pub fn with_wait_status(self, wait: StartStopProgressReporter) -> Self {
        Self { wait, ..self }
    }

    /// Also serves ejabberd's API, if `config` enables it.
    pub fn with_ejabberd_api(self, config: &EjabberdApiConfig) -> Self {
        let ejabberd = config
            .enabled
            .then(|| EjabberdApi::new(config.default_version));
        Self { ejabberd, ..self }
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

    /// The caller's IP address, as trusted proxies report it; `None` on the local socket.
    pub(crate) fn client_address(&self, request: &HttpRequest) -> Option<IpAddr> {
        request
            .peer_addr()
            .map(|_| RequestOrigin::of_request(request.head(), false, &self.trusted_proxies).client)
    }

    /// Authenticates the caller.
    pub(crate) fn authenticate(
        &self,
        request: &HttpRequest,
        token: Option<&str>,
    ) -> Result<AdminCaller, Denial> {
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
        let from = self.client_address(request);
        let tokens = self.tokens.get();
        let Some(token) = token else {
            let missing = if tokens.is_empty() {
                "there are no tokens: `rookery token create` makes one"
            } else {
                "missing token: send `Authorization: Bearer ...`"
            };
            return Err(self.deny(AdminDenialReason::NoToken, missing));
        };
        let actor = tokens.authenticate(token, from, self.clock.unix_millis());
        actor.ok_or_else(|| {
            self.deny(
                AdminDenialReason::UnknownToken,
                "this token is not known: it is wrong, revoked or expired, or its host is suspended or removed",
            )
        })
    }

    fn deny(&self, reason: AdminDenialReason, text: &'static str) -> Denial {
        self.denied.of(reason).increment();
        Denial { reason, text }
    }

    /// Anyone can cause this line, so it has this crate's log target, to which the rate limit applies.
    pub(crate) fn log_denial(&self, request: &HttpRequest, operation: Option<&str>) {
        let from = self
            .client_address(request)
            .map_or_else(|| "local".to_owned(), |it| it.to_string());
        tracing::info!(actor = %format_args!("unknown@{from}"), operation, outcome = "unauthenticated", "administration request");
    }

    /// Counts a request against its caller's share.
    pub(crate) fn admit(
        &self,
        request: &HttpRequest,
        caller: &AdminCaller,
    ) -> AdminResult<RequestPermit> {
        self.shares
            .admit(match request.conn_data::<AdminSocketUids>() {
                Some(_) => Share::Local,
                None => Share::of_token(caller),
            })
    }

    /// The operations, once the node has started.
    pub(crate) fn operations(&self) -> Option<&AdminOperations> {
        self.operations.get()
    }

    pub(crate) fn count_unknown_token(&self) {
        self.denied.of(AdminDenialReason::UnknownToken).increment();
    }

    /// Runs `work` for a caller who has not logged in.
    pub(crate) async fn run<
        T: Send + 'static,
        Work: Future<Output = AdminResult<T>> + Send + 'static,
    >(
        &self,
        work: impl FnOnce(AdminOperations) -> Work,
    ) -> AdminResult<T> {
        self.run_admitted(self.shares.admit(Share::Anonymous)?, work)
            .await
    }

    /// Runs `work` within the share of the caller's token.
    pub(crate) async fn run_as<
        T: Send + 'static,
        Work: Future<Output = AdminResult<T>> + Send + 'static,
    >(
        &self,
        caller: &AdminCaller,
        work: impl FnOnce(AdminOperations) -> Work,
    ) -> AdminResult<T> {
        self.run_admitted(self.shares.admit(Share::of_token(caller))?, work)
            .await
    }

    /// Runs `work` in a task of its own, which completes even if the caller disconnects.
    pub(crate) async fn run_admitted<
        T: Send + 'static,
        Work: Future<Output = AdminResult<T>> + Send + 'static,
    >(
        &self,
        permit: impl Borrow<RequestPermit> + Send + 'static,
        work: impl FnOnce(AdminOperations) -> Work,
    ) -> AdminResult<T> {
        let Some(operations) = self.operations().cloned() else {
            let wait = self.wait.current().map(|wait| format!(", {wait}"));
            let wait = wait.unwrap_or_default();
            return Err(AdminError::failed(format!(
                "the server is starting{wait}; try again when it is ready"
            )));
        };
        let ((done, outcome), work) = (oneshot::channel(), work(operations));
        let task = async move {
            let result = work.await;
            drop(permit);
            drop(done.send(result));
        };
        let stopping = || AdminError::failed("the server is shutting down");
        match self.scope.spawn("administration", task) {
            Ok(()) => outcome.await.map_err(|_| stopping())?,
            Err(TaskSpawnError::Ended) => Err(stopping()),
            Err(TaskSpawnError::Full) => Err(AdminError::Busy {
                reason: "too many concurrent requests; try again".to_owned(),
            }),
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
            &format!("{PATH_PREFIX}{{operation:.*}}"),
            web::route().to(handle_request),
        );
}

/// Serves the OpenAPI document, which needs no authentication.
async fn serve_openapi(api: web::Data<AdminApi>) -> HttpResponse {
    let document = api
        .openapi
        .get_or_init(|| openapi::document().to_string().into());
    HttpResponse::Ok()
        .content_type("application/json")
        .body(document.clone())
}

async fn handle_request(
    administration: web::Data<AdminApi>,
    http: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let name = http.match_info().query("operation");
    let operation = AnyOperation::named(name);
    let actor = match administration.authenticate(&http, credentials(&http, "bearer")) {
        Ok(actor) => actor,
        Err(denied) => {
            administration.log_denial(&http, operation.map(|it| it.spec.name));
            return denial_response(denied.text);
        }
    };
    let Some(operation) = operation else {
        let reason = format!("there is no operation {name}; see {PATH_PREFIX}openapi.json");
        return error_response(&ErrorCode::UnknownOperation.refuse(reason));
    };
    let method = if operation.spec.is_mutating {
        "POST"
    } else {
        "GET"
    };
    if http.method().as_str() != method {
        let mut response = error_response(
            &ErrorCode::WrongMethod.refuse(format!("{name} requires the method {method}")),
        );
        response
            .headers_mut()
            .insert(header::ALLOW, header::HeaderValue::from_static(method));
        return response;
    }
    match perform(&administration, actor, operation, &http, payload).await {
        Ok(answer) => json_response(200, &answer),
        Err(error) => error_response(&error),
    }
}

async fn perform(
    api: &AdminApi,
    actor: AdminCaller,
    operation: AnyOperation,
    http: &HttpRequest,
    payload: web::Payload,
) -> AdminResult<JsonFields> {
    let read = async {
        // A body that is being read counts against the share, which so also limits memory.
        let permit = api.admit(http, &actor)?;
        let fields = if operation.spec.is_mutating {
            json_fields(&read_body(payload, MAX_BODY_BYTES).await?)?
        } else {
            operation.fields_from_text(text_pairs(http.query_string())?)?
        };
        AdminResult::Ok((permit, fields))
    };
    let (permit, fields) = read
        .await
        .inspect_err(|error| log_refusal(&actor, operation.spec.name, error.code()))?;
    api.run_admitted(permit, |all| async move {
        all.perform(&actor, operation, fields).await
    })
    .await
}

/// Logs a request that was refused before it reached an operation.
pub(crate) fn log_refusal(actor: &AdminCaller, operation: &str, code: ErrorCode) {
    let code = serde_json::json!(code);
    tracing::info!(%actor, operation, outcome = "refused", code = code.as_str(), token_host = actor.host, "administration request");
}

/// The credentials in the header `Authorization`, if it has this scheme.
pub(crate) fn credentials<'a>(request: &'a HttpRequest, scheme: &str) -> Option<&'a str> {
    let value = request.headers().get(header::AUTHORIZATION)?;
    let (name, credentials) = value.to_str().ok()?.split_once(' ')?;
    // RFC 9110 §11.1: the scheme is case-insensitive.
    name.eq_ignore_ascii_case(scheme)
        .then(|| credentials.trim())
}

fn denial_response(reason: &str) -> HttpResponse {
    let reason = reason.to_owned();
    let mut response = json_response(
        401,
        &ErrorCode::Unauthenticated.response(&AdminError::Forbidden { reason }),
    );
    response.headers_mut().insert(
        header::WWW_AUTHENTICATE,
        header::HeaderValue::from_static("Bearer"),
    );
    response
}

fn error_response(error: &AdminError) -> HttpResponse {
    let mut response = json_response(error.status(), &error.code().response(error));
    if let AdminError::Busy { .. } = error {
        let seconds = header::HeaderValue::from_static("1");
        response.headers_mut().insert(header::RETRY_AFTER, seconds);
    }
    response
}

pub(crate) async fn read_body(payload: web::Payload, limit: usize) -> AdminResult<web::Bytes> {
    let read = tokio::time::timeout(BODY_TIMEOUT, payload.to_bytes_limited(limit)).await;
    let read = read.map_err(|_| AdminError::invalid("request", "did not arrive in time"))?;
    let read = read.map_err(|_| {
        ErrorCode::TooLarge.refuse_field("request", format!("request: has more than {limit} bytes"))
    })?;
    read.map_err(|error| AdminError::invalid("request", error))
}

fn json_fields(body: &[u8]) -> AdminResult<JsonFields> {
    if body.is_empty() {
        return Ok(JsonFields::new());
    }
    serde_json::from_slice(body)
        .map_err(|error| AdminError::invalid("request", format!("is not a JSON object: {error}")))
}

/// Parses a query string or a form.
pub(crate) fn text_pairs(text: &str) -> AdminResult<TextPairs> {
    let pairs = web::Query::from_query(text).map_err(|error| AdminError::invalid("request", error));
    pairs.map(web::Query::into_inner)
}

pub(crate) fn json_response(status: u16, body: &impl serde::Serialize) -> HttpResponse {
    HttpResponse::build(StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR))
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .json(body)
}

//! XEP-0124: Bidirectional-streams Over Synchronous HTTP (BOSH), and XEP-0206: XMPP Over BOSH.

mod body;
mod session;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix_web::http::{ConnectionType, StatusCode, header};
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::{Bytes, BytesMut};
use data_encoding::BASE64URL_NOPAD;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use rookery_delivery::ForwardedRequestHandler;
use rookery_lifecycle::ReloadableSettings;
use rookery_xml::{Element, StreamNamespaces, XmlLimits};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::body::BoshBodyError;
use self::session::{BoshEffect, BoshSession, BoshTerminalCondition, HTTPBIND};
use super::activity::HttpConnectionActivity;
use super::connection::ReceivedOverHttps;
use super::translation::{ServerOutputFrame, XmppOutputFrameSplitter};
use super::{BoshForwarder, HttpError, HttpHandlerContext, HttpTransportKind, WebLimits, plain};

/// Maximum number of queued requests per session.
const MAX_QUEUED_REQUESTS: usize = 8;

/// Size limit of a request, which can hold several stanzas, as a multiple of the stanza limit.
const STANZAS_PER_REQUEST: usize = 4;

/// Maximum size of a BOSH request that arrives out of order before login, and so must be buffered.
/// It is low because parsed XML takes many times its size in memory.
const MAX_EARLY_BYTES_BEFORE_AUTH: usize = 4096;

/// How long this node keeps forwarding a BOSH request to the node that holds its session, even if
/// the client has disconnected. Counted from the start of forwarding.
///
/// The request must arrive, because it may carry stanzas and the session waits for its `rid`.
const FORWARD_GRACE: Duration = Duration::from_millis(500);

/// A BOSH response is sent once it holds this many bytes, even if the server has more output for the client.
const MAX_RESPONSE_BYTES: usize = 256 * 1024;

/// Timeout for the server to read a client's final data and close the stream.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// A request body and the channel for its response.
#[derive(Debug)]
struct QueuedBoshRequest {
    request: Bytes,
    answer: oneshot::Sender<Vec<u8>>,
}

/// This node's BOSH sessions, by id. Each counts as a client connection, so the connection limits bound their number.
#[derive(Clone, Debug)]
pub(super) struct BoshSessions {
    by_id: Arc<Mutex<HashMap<String, BoshSessionHandle>>>,
    limits: ReloadableSettings<WebLimits>,
}

/// The request queue and login state of a running BOSH session.
#[derive(Clone, Debug)]
struct BoshSessionHandle {
    requests: mpsc::Sender<QueuedBoshRequest>,
    is_authenticated: Arc<AtomicBool>,
}

/// The task that relays between a BOSH session and its XMPP stream.
struct BoshSessionTask {
    session: BoshSession,
    sessions: BoshSessions,
    is_authenticated: Arc<AtomicBool>,
    stream: DuplexStream,
    from_server: XmppOutputFrameSplitter,
    answers: HashMap<u64, oneshot::Sender<Vec<u8>>>,
}

/// Handles a BOSH request: creates a session or passes the request to an existing one (XEP-0124 §3).
pub(super) async fn handle_request(
    clients: web::Data<HttpHandlerContext>,
    request: HttpRequest,
    payload: web::Payload,
) -> HttpResponse {
    let body = match body::read(&clients, &request, payload).await {
        Ok(body) => body,
        Err(BoshBodyError::Invalid) => return answer(BoshTerminalCondition::BadRequest.body()),
        Err(BoshBodyError::Overloaded) => {
            let mut response = answer(session::recoverable_error());
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return response;
        }
    };
    let Some(sid) = body::session_id(&body.bytes) else {
        let answered = match create_session(&clients, &request, &body.bytes).await {
            Ok(answered) => answered.await,
            Err(refused) => return refused,
        };
        return answer(answered.unwrap_or_else(|_| BoshTerminalCondition::ItemNotFound.body()));
    };
    let activity = HttpConnectionActivity::of(&request);
    activity.mark_authenticated();
    let answered = route(&clients, &sid, body.bytes.clone(), &activity).await;
    let answered = answered.unwrap_or_else(|| BoshTerminalCondition::ItemNotFound.body());
    let is_unknown = answered == BoshTerminalCondition::ItemNotFound.body();
    let mut response = answer(answered);
    if is_unknown {
        // The BOSH session id is unknown, so close the HTTP connection. Otherwise any made-up id
        // would keep a connection exempt from the limits on unauthenticated connections.
        let head = response.head_mut();
        head.set_connection_type(ConnectionType::Close);
    }
    response
}

/// Passes a request to its BOSH session and waits for the response. `None` if there is no session.
///
/// Returns early if the client closes the connection, for example on a page reload; actix would not
/// cancel the handler. The session then sees its response channel close, and keeps its stanzas for
/// the next request.
async fn route(
    clients: &HttpHandlerContext,
    sid: &str,
    request: Bytes,
    activity: &HttpConnectionActivity,
) -> Option<Vec<u8>> {
    let closed = activity.closed.cancelled();
    if let Some((others, node)) = other_node(clients, sid) {
        return tokio::select! {
            answered = others.forward(node, request) => answered.map(Vec::from),
            _ = futures_util::future::join(closed, sleep(FORWARD_GRACE)) => Some(session::recoverable_error()),
        };
    }
    let answered = clients.bosh.enqueue(sid, request).await?;
    tokio::select! {
        biased;
        answered = answered => answered.ok(),
        () = closed => Some(session::recoverable_error()),
    }
}

/// Returns the forwarder and the id of the node that holds BOSH session `sid`, or `None` if the
/// session is local. A `sid` starts with its node's id.
fn other_node<'a>(
    clients: &'a HttpHandlerContext,
    sid: &str,
) -> Option<(&'a dyn BoshForwarder, u64)> {
    let others = clients.forwarder.as_deref()?;
    let node = u64::from_str_radix(sid.split_once('.')?.0, 16).ok()?;
    (node != others.local_node_id()).then_some((others, node))
}

/// Answers a CORS preflight request.
pub(super) async fn preflight() -> HttpResponse {
    HttpResponse::NoContent()
        .insert_header((header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"))
        .insert_header((header::ACCESS_CONTROL_ALLOW_METHODS, "POST, OPTIONS"))
        .insert_header((header::ACCESS_CONTROL_ALLOW_HEADERS, "Content-Type"))
        .insert_header((header::ACCESS_CONTROL_MAX_AGE, "86400"))
        .finish()
}

fn answer(body: Vec<u8>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type("text/xml; charset=utf-8")
        .insert_header((header::ACCESS_CONTROL_ALLOW_ORIGIN, "*"))
        .insert_header((header::CACHE_CONTROL, "no-store"))
        .insert_header((header::X_CONTENT_TYPE_OPTIONS, "nosniff"))
        .body(body)
}

/// Creates a BOSH session (XEP-0124 §7).
async fn create_session(
    clients: &web::Data<HttpHandlerContext>,
    request: &HttpRequest,
    body: &[u8],
) -> Result<oneshot::Receiver<Vec<u8>>, HttpResponse> {
    let mut random = [0; 18];
    if getrandom::fill(&mut random).is_err() {
        let text = "cannot create a session: no random bytes available";
        return Err(plain(StatusCode::SERVICE_UNAVAILABLE, text));
    }
    let mut sid = BASE64URL_NOPAD.encode(&random);
    if let Some(others) = &clients.forwarder {
        sid = format!("{:x}.{sid}", others.local_node_id());
    }
    let body = clients
        .bosh
        .parse_body(body)
        .ok_or(BoshTerminalCondition::BadRequest);
    let begun = body.and_then(|body| BoshSession::begin(&sid, &body, Instant::now()));
    let (session, effects) = begun.map_err(|condition| answer(condition.body()))?;
    let is_https = request.conn_data::<ReceivedOverHttps>().is_some();
    let place = clients
        .admit(HttpTransportKind::Bosh, request.head(), is_https)
        .await;
    let stream = place.and_then(|place| Ok(place.pipe()?));
    let stream = stream.map_err(|HttpError(status, text)| plain(status, text))?;
    let (asks, asked) = mpsc::channel(MAX_QUEUED_REQUESTS);
    let (done, answered) = oneshot::channel();
    let handle = BoshSessionHandle {
        requests: asks,
        is_authenticated: Arc::default(),
    };
    let carrier = BoshSessionTask {
        answers: HashMap::from([(session.last_rid(), done)]),
        session,
        sessions: clients.bosh.clone(),
        is_authenticated: Arc::clone(&handle.is_authenticated),
        stream,
        from_server: XmppOutputFrameSplitter::new(),
    };
    let sessions = clients.bosh.clone();
    sessions.by_id.lock().insert(sid.clone(), handle);
    actix_web::rt::spawn(async move {
        carrier.run(effects, asked).await;
        sessions.by_id.lock().remove(&sid);
    });
    Ok(answered)
}

// === impl BoshSessions ===

impl BoshSessions {
    pub(super) fn new(limits: ReloadableSettings<WebLimits>) -> Self {
        Self {
            by_id: Arc::default(),
            limits,
        }
    }

    fn max_request_bytes(&self) -> usize {
        self.limits
            .get()
            .max_stanza_bytes
            .saturating_mul(STANZAS_PER_REQUEST)
    }

    fn is_authenticated(&self, sid: &str) -> bool {
        let sessions = self.by_id.lock();
        let session = sessions.get(sid);
        session.is_some_and(|it| it.is_authenticated.load(Ordering::Relaxed))
    }

    /// Parses a request as a `<body/>` element.
    fn parse_body(&self, request: &[u8]) -> Option<Element> {
        let limits = XmlLimits {
            max_stanza_bytes: self.max_request_bytes(),
            ..XmlLimits::default()
        };
        let body = Element::parse(request, &StreamNamespaces::default(), &limits);
        body.ok().filter(|body| body.is("body", HTTPBIND))
    }

    /// Queues a request for its session. `None` if there is no such session.
    async fn enqueue(&self, sid: &str, request: Bytes) -> Option<oneshot::Receiver<Vec<u8>>> {
        let requests = self.by_id.lock().get(sid)?.requests.clone();
        let (answer, answered) = oneshot::channel();
        requests
            .send(QueuedBoshRequest { request, answer })
            .await
            .ok()?;
        Some(answered)
    }
}

impl ForwardedRequestHandler for BoshSessions {
    fn answer(&self, request: Bytes) -> BoxFuture<'static, Bytes> {
        let sessions = self.clone();
        let answered = async move {
            let sid = body::session_id(&request)?;
            sessions.enqueue(&sid, request).await?.await.ok()
        };
        let or_unknown =
            |body: Option<_>| body.unwrap_or_else(|| BoshTerminalCondition::ItemNotFound.body());
        answered.map(or_unknown).map(Bytes::from).boxed()
    }
}

// === impl BoshSessionTask ===

impl BoshSessionTask {
    /// Relays the stream until the session ends.
    async fn run(mut self, begun: Vec<BoshEffect>, mut asked: mpsc::Receiver<QueuedBoshRequest>) {
        let mut effects = begun;
        let mut buffer = BytesMut::with_capacity(16 * 1024);
        while self.execute_effects(std::mem::take(&mut effects)).await {
            let now = Instant::now;
            let held = self.session.oldest_held();
            let held = held.and_then(|rid| self.answers.get_mut(&rid));
            let abandoned = OptionFuture::from(held.map(oneshot::Sender::closed));
            tokio::select! {
                // Check first whether the client has aborted a waiting request. Stanzas must not be
                // put into a response that nobody will read.
                biased;
                Some(()) = abandoned => self.session.abandon_oldest(now(), &mut effects),
                () = sleep_until(self.session.deadline()) => self.session.tick(now(), &mut effects),
                Some(asked) = asked.recv() => self.request(asked, &mut effects),
                // Backpressure: read from the server only when the output can be passed on.
                read = self.stream.read_buf(&mut buffer), if self.session.can_accept_output() => {
                    if !matches!(read, Ok(1..)) {
                        self.session.closed();
                    }
                    // Collect all available output into one response.
                    while buffer.len() < MAX_RESPONSE_BYTES
                        && let Some(Ok(1..)) = self.stream.read_buf(&mut buffer).now_or_never()
                    {}
                    self.push_output(&buffer);
                    buffer.clear();
                    self.session.flush(now(), &mut effects);
                }
            }
        }
    }

    fn request(
        &mut self,
        QueuedBoshRequest { request, answer }: QueuedBoshRequest,
        effects: &mut Vec<BoshEffect>,
    ) {
        let size = request.len();
        let is_authenticated = self.is_authenticated.load(Ordering::Relaxed);
        let is_allowed =
            is_authenticated || size <= self.sessions.limits.get().max_bytes_before_auth;
        let Some(request) = is_allowed
            .then(|| self.sessions.parse_body(&request))
            .flatten()
        else {
            return drop(answer.send(BoshTerminalCondition::BadRequest.body()));
        };
        if let Some(rid) = request.attribute("rid").and_then(|rid| rid.parse().ok()) {
            let is_early = rid > self.session.last_rid() + 1;
            if is_early && !is_authenticated && size > MAX_EARLY_BYTES_BEFORE_AUTH {
                return drop(answer.send(session::recoverable_error()));
            }
            if let Some(earlier) = self.answers.insert(rid, answer) {
                // The client has resent this request (XEP-0124 §14.3). Answer the earlier copy with
                // a recoverable error; the new copy gets the real response.
                drop(earlier.send(session::recoverable_error()));
            }
        }
        self.session.request(request, Instant::now(), effects);
    }

    fn push_output(&mut self, bytes: &[u8]) {
        self.from_server.push(bytes);
        loop {
            match self.from_server.next() {
                Ok(Some(piece)) => {
                    // Detect a successful login: both SASL and SASL2 end with `<success/>`, and no
                    // stanza has that name.
                    if matches!(&piece, ServerOutputFrame::Element(it) if it.starts_with(b"<success"))
                    {
                        self.is_authenticated.store(true, Ordering::Relaxed);
                    }
                    self.session.push_frame(piece);
                }
                Ok(None) => return,
                Err(error) => {
                    tracing::debug!(%error, "closing the BOSH session: the client restarted the stream too early");
                    return self.session.closed();
                }
            }
        }
    }

    /// Executes the actions that the BOSH state machine requested. Returns `false` when the session has ended.
    async fn execute_effects(&mut self, effects: Vec<BoshEffect>) -> bool {
        for effect in effects {
            match effect {
                BoshEffect::Write(bytes) => {
                    if self.write(&bytes).await.is_err() {
                        self.session.closed();
                    }
                }
                BoshEffect::Restart => self.from_server.restart(),
                BoshEffect::Answer(rid, body) => {
                    if let Some(answer) = self.answers.remove(&rid) {
                        // Ignore a failed send: the client has disconnected, and will resend the request.
                        drop(answer.send(body));
                    }
                }
                BoshEffect::End => {
                    self.close_stream().await;
                    return false;
                }
            }
        }
        true
    }

    /// Writes the client's data to the XMPP stream. Reads the server's output meanwhile, to avoid a
    /// deadlock: the server stops reading while its output is unread.
    async fn write(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        let (mut reading, mut writing) = tokio::io::split(&mut self.stream);
        let mut output = BytesMut::new();
        let mut writes = std::pin::pin!(writing.write_all(bytes));
        let written = loop {
            tokio::select! {
                written = &mut writes => break written,
                read = reading.read_buf(&mut output) => {
                    if !matches!(read, Ok(1..)) {
                        break Err(std::io::ErrorKind::BrokenPipe.into());
                    }
                }
            }
        };
        self.push_output(&output);
        written
    }

    /// Closes the client's side and waits for the server to read the rest and close the connection.
    async fn close_stream(&mut self) {
        let mut rest = Vec::new();
        let ended = async {
            self.stream.shutdown().await?;
            self.stream.read_to_end(&mut rest).await
        };
        // Ignore a timeout: the server then ends the stream when it sees the in-memory pipe dropped.
        drop(timeout(CLOSE_TIMEOUT, ended).await);
    }
}

//! State machine of a BOSH session (XEP-0124), without I/O: holds requests and answers them with the server's output.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use data_encoding::HEXLOWER;
use rookery_stanza::ns;
use rookery_xml::Element;
use sha1::{Digest, Sha1};
use tokio::time::Instant;

use super::super::translation::{STREAM_END, ServerOutputFrame, header_with, write_attributes};

/// The namespace of `<body/>`.
pub(super) const HTTPBIND: &str = "http://jabber.org/protocol/httpbind";
/// The namespace of the attributes that XMPP over BOSH adds to `<body/>` (XEP-0206).
const XBOSH: &str = "urn:xmpp:xbosh";

/// Upper bound for the client's `wait`: how long a request is held.
const MAX_WAIT: Duration = Duration::from_secs(60);
/// Upper bound for BOSH `hold`, the number of requests kept waiting. The stanza.js client opens at most two requests,
/// and could not send if both were held.
const MAX_HOLD: usize = 1;
/// Maximum bytes buffered for the next request of a polling client (§12).
const MAX_POLL_BUFFER_BYTES: usize = 64 * 1024;
/// How long a BOSH session survives without a request, unless the client has paused it. Output that is buffered for
/// the client is lost when the session expires.
const INACTIVITY: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(300);

/// The largest `rid`: JavaScript's maximum safe integer.
const MAX_RID: u64 = (1 << 53) - 1;

/// An action that the BOSH state machine asks its task to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum BoshEffect {
    /// Write these bytes to the server's XMPP stream.
    Write(Vec<u8>),
    /// The client has restarted the XMPP stream, so expect a new stream header from the server.
    Restart,
    /// Send this response to the request with this `rid`.
    Answer(u64, Vec<u8>),
    /// End the BOSH session.
    End,
}

/// Why a BOSH session ends (XEP-0124 §17.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BoshTerminalCondition {
    /// The session ends normally, without an error condition.
    None,
    BadRequest,
    /// There is no such session, or no such request.
    ItemNotFound,
    /// The stream ended with a stream error.
    RemoteStreamError,
}

/// State of one BOSH session.
#[derive(Debug)]
pub(super) struct BoshSession {
    wait: Duration,
    hold: usize,
    /// The next expected `rid`.
    next_rid: u64,
    /// Requests that arrived out of order.
    out_of_order: BTreeMap<u64, Element>,
    /// The `rid` and arrival time of each request that is kept open until there is output for the client.
    held: VecDeque<(u64, Instant)>,
    /// Recent responses, kept for retransmission.
    recent_responses: VecDeque<(u64, Vec<u8>)>,
    /// Output buffered for the client.
    buffered_output: Vec<u8>,
    /// Attributes of the session creation response.
    creation_attributes: Vec<(String, &'static str, String)>,
    /// The expected hash of the next request's `key` attribute, if the client uses a key sequence
    /// (XEP-0124 §15).
    key: Option<String>,
    /// Time of the last response, from which the inactivity timeout runs.
    idle_since: Instant,
    inactivity_timeout: Duration,
    has_failed: bool,
    /// The server has ended its stream.
    has_stream_ended: bool,
    is_terminated: bool,
}

// === impl BoshTerminalCondition ===

impl BoshTerminalCondition {
    /// Builds the `<body/>` that terminates the session with this condition.
    pub(super) fn body(self) -> Vec<u8> {
        body(&[], self.terminate(), b"")
    }

    fn terminate(self) -> &'static str {
        match self {
            Self::None => " type='terminate'",
            Self::BadRequest => " type='terminate' condition='bad-request'",
            Self::ItemNotFound => " type='terminate' condition='item-not-found'",
            Self::RemoteStreamError => " type='terminate' condition='remote-stream-error'",
        }
    }
}

// === impl BoshSession ===

impl BoshSession {
    /// Creates a session from a session creation request (§7).
    pub(super) fn begin(
        sid: &str,
        request: &Element,
        now: Instant,
    ) -> Result<(Self, Vec<BoshEffect>), BoshTerminalCondition> {
        let number = |name| request.attribute(name)?.parse::<u64>().ok();
        let first = number("rid").filter(|rid| *rid < MAX_RID);
        let first = first.ok_or(BoshTerminalCondition::BadRequest)?;
        let wait = number("wait").map_or(MAX_WAIT, Duration::from_secs);
        let hold = usize::try_from(number("hold").unwrap_or(1)).unwrap_or(MAX_HOLD);
        let (wait, hold) = (wait.min(MAX_WAIT), hold.min(MAX_HOLD));
        let attribute = |name: &str, value: String| (name.to_owned(), "", value);
        let mut greeting = vec![
            attribute("sid", sid.to_owned()),
            attribute("wait", wait.as_secs().to_string()),
            attribute("hold", hold.to_string()),
            attribute("requests", (hold + 1).to_string()),
            attribute("inactivity", INACTIVITY.as_secs().to_string()),
            attribute("maxpause", MAX_PAUSE.as_secs().to_string()),
            attribute("ver", version(request.attribute("ver"))),
        ];
        greeting.push(("restartlogic".to_owned(), XBOSH, "true".to_owned()));
        greeting.push(("version".to_owned(), XBOSH, "1.0".to_owned()));
        let mut session = Self {
            wait,
            hold,
            next_rid: first + 1,
            out_of_order: BTreeMap::new(),
            held: VecDeque::from([(first, now)]),
            recent_responses: VecDeque::new(),
            buffered_output: Vec::new(),
            creation_attributes: greeting,
            key: request.attribute("newkey").map(str::to_owned),
            idle_since: now,
            inactivity_timeout: INACTIVITY,
            has_failed: false,
            has_stream_ended: false,
            is_terminated: false,
        };
        let mut effects = vec![
            BoshEffect::Restart,
            BoshEffect::Write(stream_header(request)),
        ];
        // §7.1: a polling session never holds a request, so its creation request is answered at once.
        if hold == 0 || wait.is_zero() {
            session.hold = 0;
            session.answer_first(&mut effects, now);
        }
        Ok((session, effects))
    }

    /// Whether the session can accept more output from the server.
    pub(super) fn can_accept_output(&self) -> bool {
        let has_place = !self.held.is_empty()
            || self.hold == 0 && self.buffered_output.len() < MAX_POLL_BUFFER_BYTES;
        has_place && !self.has_stream_ended
    }

    /// Whether the request with this `rid` is being held for a response.
    pub(super) fn holds(&self, rid: u64) -> bool {
        self.held.iter().any(|(held, _)| *held == rid)
    }

    /// The `rid` of the last request that was processed.
    pub(super) fn last_rid(&self) -> u64 {
        self.next_rid - 1
    }

    /// The `rid` of the request that gets the next answer.
    pub(super) fn oldest_held(&self) -> Option<u64> {
        self.held.front().map(|(rid, _)| *rid)
    }

    /// Answers the oldest held request with an empty body, because the client has aborted it.
    /// Buffered stanzas go into a later response, even if the client resends that request (XEP-0124
    /// §14.3).
    pub(super) fn abandon_oldest(&mut self, now: Instant, effects: &mut Vec<BoshEffect>) {
        self.answer(b"", effects, now);
    }

    /// Handles any request of the session other than the one that created it.
    pub(super) fn request(
        &mut self,
        request: Element,
        now: Instant,
        effects: &mut Vec<BoshEffect>,
    ) {
        let rid = request
            .attribute("rid")
            .and_then(|rid| rid.parse::<u64>().ok());
        let Some(rid) = rid else {
            return self.terminate(BoshTerminalCondition::BadRequest, None, effects);
        };
        if rid < self.next_rid {
            return self.handle_resent(rid, effects);
        }
        // A client may have `hold + 1` requests open, and one more to terminate or pause the
        // session (XEP-0124 §14.2).
        let window = self.hold as u64 + 2;
        if rid >= self.next_rid.saturating_add(window) {
            return self.terminate(BoshTerminalCondition::ItemNotFound, Some(rid), effects);
        }
        self.out_of_order.insert(rid, request);
        while let Some(request) = self.out_of_order.remove(&self.next_rid) {
            let rid = self.next_rid;
            self.next_rid += 1;
            self.held.push_back((rid, now));
            self.inactivity_timeout = INACTIVITY;
            if !self.verify_key(&request) {
                return self.terminate(BoshTerminalCondition::ItemNotFound, None, effects);
            }
            self.process(&request, now, effects);
            if self.is_terminated {
                return;
            }
        }
        self.flush(now, effects);
    }

    /// Handles a request that was resent because its response was lost (§14.3).
    fn handle_resent(&mut self, rid: u64, effects: &mut Vec<BoshEffect>) {
        if self.holds(rid) {
            return; // The response will go to the resent request.
        }
        match self
            .recent_responses
            .iter()
            .find(|(answered, _)| *answered == rid)
        {
            Some((_, answer)) => effects.push(BoshEffect::Answer(rid, answer.clone())),
            None => self.terminate(BoshTerminalCondition::ItemNotFound, Some(rid), effects),
        }
    }

    /// Processes the next request in sequence.
    fn process(&mut self, request: &Element, now: Instant, effects: &mut Vec<BoshEffect>) {
        let is_restart = request.attribute_ns("restart", XBOSH);
        if is_restart.is_some_and(|it| matches!(it, "true" | "1")) {
            effects.push(BoshEffect::Restart);
            return effects.push(BoshEffect::Write(stream_header(request)));
        }
        let mut payload = Vec::new();
        for child in request.children() {
            // Some clients omit the `jabber:client` namespace, so their stanzas inherit that of BOSH.
            let child = child.clone().with_namespace_replaced(HTTPBIND, ns::CLIENT);
            child.write(ns::CLIENT, &mut payload);
        }
        let is_last = request.attribute("type") == Some("terminate");
        if is_last {
            payload.extend_from_slice(STREAM_END);
        }
        if !payload.is_empty() {
            effects.push(BoshEffect::Write(payload));
        }
        if is_last {
            self.buffered_output.clear(); // §13: the client wants nothing more.
            return self.terminate(BoshTerminalCondition::None, None, effects);
        }
        let pause = request.attribute("pause").and_then(|it| it.parse().ok());
        if let Some(pause) = pause.map(Duration::from_secs) {
            // §10: a pause answers all held requests with empty bodies.
            while !self.held.is_empty() {
                self.answer(b"", effects, now);
            }
            self.inactivity_timeout = pause.min(MAX_PAUSE);
        }
    }

    /// Buffers output from the server. [`flush`](Self::flush) sends it to the client.
    pub(super) fn push_frame(&mut self, piece: ServerOutputFrame) {
        match piece {
            ServerOutputFrame::Open(attributes) if !self.creation_attributes.is_empty() => {
                for (name, _, value) in attributes {
                    match name.as_str() {
                        "from" => self.creation_attributes.push((name, "", value)),
                        "id" => self
                            .creation_attributes
                            .push(("authid".to_owned(), "", value)),
                        _ => {}
                    }
                }
            }
            ServerOutputFrame::Element(element) => {
                self.has_failed |= element.starts_with(b"<stream:error");
                self.buffered_output.extend_from_slice(&element);
            }
            ServerOutputFrame::End => self.has_stream_ended = true,
            ServerOutputFrame::Open(_) | ServerOutputFrame::Space => {}
        }
    }

    /// Records that the server has closed the XMPP stream's connection.
    pub(super) fn closed(&mut self) {
        self.has_stream_ended = true;
    }

    /// Answers held requests if there is output, the stream has ended, or too many are held.
    pub(super) fn flush(&mut self, now: Instant, effects: &mut Vec<BoshEffect>) {
        if self.is_terminated {
            return;
        }
        if self.has_stream_ended && !self.held.is_empty() {
            let condition = if self.has_failed {
                BoshTerminalCondition::RemoteStreamError
            } else {
                BoshTerminalCondition::None
            };
            return self.terminate(condition, None, effects);
        }
        if !self.buffered_output.is_empty() && !self.held.is_empty() {
            self.answer_first(effects, now);
        }
        while self.held.len() > self.hold {
            self.answer(b"", effects, now);
        }
    }

    /// When the next `wait` or inactivity timeout expires, and [`tick`](Self::tick) must be called.
    pub(super) fn deadline(&self) -> Instant {
        match self.held.front() {
            Some((_, since)) => *since + self.wait,
            None => self.idle_since + self.inactivity_timeout,
        }
    }

    /// Applies the `wait` and inactivity timeouts.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<BoshEffect>) {
        if now < self.deadline() || self.is_terminated {
            return;
        }
        if self.held.is_empty() {
            // §10: the client is gone. Disconnect without closing the XMPP stream, so that it can be resumed.
            self.is_terminated = true;
            return effects.push(BoshEffect::End);
        }
        self.answer_first(effects, now);
    }

    /// Answers the oldest held request with all buffered output.
    fn answer_first(&mut self, effects: &mut Vec<BoshEffect>, now: Instant) {
        let waiting = std::mem::take(&mut self.buffered_output);
        self.answer(&waiting, effects, now);
    }

    fn answer(&mut self, payload: &[u8], effects: &mut Vec<BoshEffect>, now: Instant) {
        let Some((rid, _)) = self.held.pop_front() else {
            return;
        };
        let greeting = std::mem::take(&mut self.creation_attributes);
        let answer = body(&greeting, "", payload);
        self.recent_responses.push_back((rid, answer.clone()));
        while self.recent_responses.len() > self.hold + 1 {
            self.recent_responses.pop_front();
        }
        self.idle_since = now;
        effects.push(BoshEffect::Answer(rid, answer));
    }

    /// Ends the BOSH session (XEP-0124 §13). Sends `condition` in the response to request `rid`, or
    /// to the oldest held request if `rid` is `None`.
    fn terminate(
        &mut self,
        condition: BoshTerminalCondition,
        rid: Option<u64>,
        effects: &mut Vec<BoshEffect>,
    ) {
        let waiting = std::mem::take(&mut self.buffered_output);
        let mut last = Some(body(&[], condition.terminate(), &waiting));
        let held = std::mem::take(&mut self.held)
            .into_iter()
            .map(|(rid, _)| rid);
        for rid in rid.into_iter().chain(held) {
            let answer = last.take().unwrap_or_else(|| body(&[], "", b""));
            effects.push(BoshEffect::Answer(rid, answer));
        }
        self.is_terminated = true;
        effects.push(BoshEffect::End);
    }

    /// Verifies a request's key, if the client started a key sequence (§15.4).
    fn verify_key(&mut self, request: &Element) -> bool {
        let Some(expected) = &self.key else {
            return true;
        };
        let key = request.attribute("key").unwrap_or_default();
        let hash = HEXLOWER.encode(&Sha1::digest(key.as_bytes()));
        let is_right = hash.eq_ignore_ascii_case(expected);
        let next = request.attribute("newkey").unwrap_or(key);
        self.key = Some(next.to_owned());
        is_right
    }
}

/// Builds the `<body type='error'/>` that makes a client resend its request (XEP-0124 §17.3).
pub(super) fn recoverable_error() -> Vec<u8> {
    body(&[], " type='error'", b"")
}

/// Negotiates the BOSH version (§7.2).
fn version(theirs: Option<&str>) -> String {
    let theirs = theirs.and_then(|it| it.split_once('.'));
    let minor = theirs.filter(|(major, _)| *major == "1");
    let minor = minor.and_then(|(_, minor)| minor.parse::<u32>().ok());
    format!("1.{}", minor.unwrap_or(6).min(11))
}

/// Converts a request's attributes to a TCP-style stream header (XEP-0206).
fn stream_header(request: &Element) -> Vec<u8> {
    let named = |name: &'static str| Some((name, "", request.attribute(name)?));
    let lang = request.attribute_ns("lang", ns::XML);
    let version = request.attribute_ns("version", XBOSH).unwrap_or("1.0");
    let attributes = [
        named("to"),
        named("from"),
        Some(("version", "", version)),
        lang.map(|lang| ("lang", ns::XML, lang)),
    ];
    header_with(ns::STREAM, attributes.into_iter().flatten())
}

/// Serialises a `<body/>` element. Each attribute is a local name, a namespace and a value.
fn body(attributes: &[(String, &'static str, String)], end: &str, payload: &[u8]) -> Vec<u8> {
    let mut out = format!("<body xmlns='{HTTPBIND}'").into_bytes();
    let own = attributes
        .iter()
        .filter(|(_, namespace, _)| namespace.is_empty());
    write_attributes(own.map(|(a, _, b)| (&**a, "", &**b)), &mut out);
    let mut others = attributes
        .iter()
        .filter(|(_, namespace, _)| *namespace == XBOSH)
        .peekable();
    if others.peek().is_some() {
        out.extend_from_slice(format!(" xmlns:xmpp='{XBOSH}'").as_bytes());
    }
    for (name, _, value) in others {
        out.extend_from_slice(format!(" xmpp:{name}='{value}'").as_bytes());
    }
    out.extend_from_slice(end.as_bytes());
    if payload.is_empty() {
        out.extend_from_slice(b"/>");
    } else {
        out.push(b'>');
        out.extend_from_slice(payload);
        out.extend_from_slice(b"</body>");
    }
    out
}

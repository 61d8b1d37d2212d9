//! A session of BOSH (XEP-0124), without I/O: requests come and wait for answers, and what the server says is in them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use data_encoding::HEXLOWER;
use rookery_stanza::ns;
use rookery_xml::Element;
use sha1::{Digest, Sha1};
use tokio::time::Instant;

use super::super::translation::{END, Piece, header_with, write_attributes};

/// The namespace of `<body/>`.
pub(super) const BODY: &str = "http://jabber.org/protocol/httpbind";
/// The namespace of what XMPP adds to it (XEP-0206).
const XBOSH: &str = "urn:xmpp:xbosh";

/// How long a request waits for an answer at most, whatever the client says.
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// How many requests of a client wait at most. stanza.js never has more than two: with both waiting it could say nothing.
const MOST_HELD: usize = 1;
/// How many bytes wait for the next request of a client that polls (§12).
const POLLED: usize = 64 * 1024;
/// How long a client may have no request here, and how long if it has said so. What it is sent meanwhile is lost if it never comes back.
const INACTIVITY: Duration = Duration::from_secs(30);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// The numbers of requests are those that JavaScript can count.
const LAST_REQUEST: u64 = (1 << 53) - 1;

/// What is to be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Write this to the server.
    Write(Vec<u8>),
    /// The client opens a new stream.
    Restart,
    /// Answer the request with this number.
    Answer(u64, Vec<u8>),
    /// The session is over.
    End,
}

/// Why a session ends (§17.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// The client has ended it.
    None,
    BadRequest,
    /// There is no such session, or no such request.
    ItemNotFound,
    /// The stream has failed, and says why.
    RemoteStreamError,
}

/// A session.
#[derive(Debug)]
pub(super) struct Session {
    wait: Duration,
    hold: usize,
    /// The number of the next request.
    next: u64,
    /// Requests that came before it was their turn.
    early: BTreeMap<u64, Element>,
    /// Requests that wait for an answer, and since when.
    held: VecDeque<(u64, Instant)>,
    /// The last answers, which may have been lost on their way.
    answered: VecDeque<(u64, Vec<u8>)>,
    /// What waits for the client.
    waiting: Vec<u8>,
    /// What the first answer says beside that.
    greeting: Vec<(String, &'static str, String)>,
    /// What the next key has to be a hash of (§15).
    key: Option<String>,
    /// Since when no request waits, and how long that may last.
    idle: Instant,
    patience: Duration,
    has_failed: bool,
    /// The server has ended its stream.
    has_ended: bool,
    is_over: bool,
}

// === impl Condition ===

impl Condition {
    /// What tells the client that there is no session any more.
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

// === impl Session ===

impl Session {
    /// A session that a first request asks for (§7).
    pub(super) fn begin(
        sid: &str,
        request: &Element,
        now: Instant,
    ) -> Result<(Self, Vec<Effect>), Condition> {
        let number = |name| request.attribute(name)?.parse::<u64>().ok();
        let first = number("rid").filter(|rid| *rid < LAST_REQUEST);
        let first = first.ok_or(Condition::BadRequest)?;
        let wait = number("wait").map_or(LONGEST_WAIT, Duration::from_secs);
        let hold = usize::try_from(number("hold").unwrap_or(1)).unwrap_or(MOST_HELD);
        let (wait, hold) = (wait.min(LONGEST_WAIT), hold.min(MOST_HELD));
        let said = |name: &str, value: String| (name.to_owned(), "", value);
        let mut greeting = vec![
            said("sid", sid.to_owned()),
            said("wait", wait.as_secs().to_string()),
            said("hold", hold.to_string()),
            said("requests", (hold + 1).to_string()),
            said("inactivity", INACTIVITY.as_secs().to_string()),
            said("maxpause", LONGEST_PAUSE.as_secs().to_string()),
            said("ver", version(request.attribute("ver"))),
        ];
        greeting.push(("restartlogic".to_owned(), XBOSH, "true".to_owned()));
        greeting.push(("version".to_owned(), XBOSH, "1.0".to_owned()));
        let mut session = Self {
            wait,
            hold,
            next: first + 1,
            early: BTreeMap::new(),
            held: VecDeque::from([(first, now)]),
            answered: VecDeque::new(),
            waiting: Vec::new(),
            greeting,
            key: request.attribute("newkey").map(str::to_owned),
            idle: now,
            patience: INACTIVITY,
            has_failed: false,
            has_ended: false,
            is_over: false,
        };
        let mut effects = vec![Effect::Restart, Effect::Write(opening(request))];
        // §7.1: a session that polls gets its first answer at once, too.
        if hold == 0 || wait.is_zero() {
            session.hold = 0;
            session.answer_first(&mut effects, now);
        }
        Ok((session, effects))
    }

    /// Whether what the server says can be passed on at once.
    pub(super) fn is_listening(&self) -> bool {
        let has_place = !self.held.is_empty() || self.hold == 0 && self.waiting.len() < POLLED;
        has_place && !self.has_ended
    }

    /// Whether the request with this number waits for an answer.
    pub(super) fn holds(&self, rid: u64) -> bool {
        self.held.iter().any(|(held, _)| *held == rid)
    }

    /// The `rid` of the last request that was processed.
    pub(super) fn last_rid(&self) -> u64 {
        self.next - 1
    }

    /// The `rid` of the request that gets the next answer.
    pub(super) fn oldest_held(&self) -> Option<u64> {
        self.held.front().map(|(rid, _)| *rid)
    }

    /// The client has closed the oldest held request. It gets an empty answer, so that stanzas wait for the next request
    /// whether the client repeats this `rid` first (§14.3) or not.
    pub(super) fn abandon_oldest(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.answer(b"", effects, now);
    }

    /// A further request.
    pub(super) fn request(&mut self, request: Element, now: Instant, effects: &mut Vec<Effect>) {
        let rid = request
            .attribute("rid")
            .and_then(|rid| rid.parse::<u64>().ok());
        let Some(rid) = rid else {
            return self.fail(Condition::BadRequest, None, effects);
        };
        if rid < self.next {
            return self.repeat(rid, effects);
        }
        // §14.2: one more than may wait, which ends the session or lets it pause.
        let window = self.hold as u64 + 2;
        if rid >= self.next.saturating_add(window) {
            return self.fail(Condition::ItemNotFound, Some(rid), effects);
        }
        self.early.insert(rid, request);
        while let Some(request) = self.early.remove(&self.next) {
            let rid = self.next;
            self.next += 1;
            self.held.push_back((rid, now));
            self.patience = INACTIVITY;
            if !self.has_key(&request) {
                return self.fail(Condition::ItemNotFound, None, effects);
            }
            self.take(&request, now, effects);
            if self.is_over {
                return;
            }
        }
        self.flush(now, effects);
    }

    /// §14.3: a request comes once more, since its answer has not arrived.
    fn repeat(&mut self, rid: u64, effects: &mut Vec<Effect>) {
        if self.holds(rid) {
            return; // Whoever asks now gets the answer.
        }
        match self.answered.iter().find(|(answered, _)| *answered == rid) {
            Some((_, answer)) => effects.push(Effect::Answer(rid, answer.clone())),
            None => self.fail(Condition::ItemNotFound, Some(rid), effects),
        }
    }

    /// Does what a request wants whose turn it is.
    fn take(&mut self, request: &Element, now: Instant, effects: &mut Vec<Effect>) {
        let is_restart = request.attribute_ns("restart", XBOSH);
        if is_restart.is_some_and(|it| matches!(it, "true" | "1")) {
            effects.push(Effect::Restart);
            return effects.push(Effect::Write(opening(request)));
        }
        let mut payload = Vec::new();
        for child in request.children() {
            // Some clients do not say that their stanzas are none of BOSH's elements.
            let child = child.clone().with_namespace_replaced(BODY, ns::CLIENT);
            child.write(ns::CLIENT, &mut payload);
        }
        let is_last = request.attribute("type") == Some("terminate");
        if is_last {
            payload.extend_from_slice(END);
        }
        if !payload.is_empty() {
            effects.push(Effect::Write(payload));
        }
        if is_last {
            self.waiting.clear(); // §13: the client wants nothing more.
            return self.fail(Condition::None, None, effects);
        }
        let pause = request.attribute("pause").and_then(|it| it.parse().ok());
        if let Some(pause) = pause.map(Duration::from_secs) {
            // §10: the answer has nothing in it.
            while !self.held.is_empty() {
                self.answer(b"", effects, now);
            }
            self.patience = pause.min(LONGEST_PAUSE);
        }
    }

    /// The server has said something. [`flush`](Self::flush) tells the client.
    pub(super) fn said(&mut self, piece: Piece) {
        match piece {
            Piece::Open(attributes) if !self.greeting.is_empty() => {
                for (name, _, value) in attributes {
                    match name.as_str() {
                        "from" => self.greeting.push((name, "", value)),
                        "id" => self.greeting.push(("authid".to_owned(), "", value)),
                        _ => {}
                    }
                }
            }
            Piece::Element(element) => {
                self.has_failed |= element.starts_with(b"<stream:error");
                self.waiting.extend_from_slice(&element);
            }
            Piece::End => self.has_ended = true,
            Piece::Open(_) | Piece::Space => {}
        }
    }

    /// The server has ended the connection.
    pub(super) fn closed(&mut self) {
        self.has_ended = true;
    }

    /// Answers what can be answered.
    pub(super) fn flush(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.is_over {
            return;
        }
        if self.has_ended && !self.held.is_empty() {
            let condition = if self.has_failed {
                Condition::RemoteStreamError
            } else {
                Condition::None
            };
            return self.fail(condition, None, effects);
        }
        if !self.waiting.is_empty() && !self.held.is_empty() {
            self.answer_first(effects, now);
        }
        while self.held.len() > self.hold {
            self.answer(b"", effects, now);
        }
    }

    /// When [`tick`](Self::tick) has something to do.
    pub(super) fn deadline(&self) -> Instant {
        match self.held.front() {
            Some((_, since)) => *since + self.wait,
            None => self.idle + self.patience,
        }
    }

    /// Time has passed.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if now < self.deadline() || self.is_over {
            return;
        }
        if self.held.is_empty() {
            // §10: the client is gone. Its stream has not ended, and may be resumed.
            self.is_over = true;
            return effects.push(Effect::End);
        }
        self.answer_first(effects, now);
    }

    /// Answers the oldest request with all that waits.
    fn answer_first(&mut self, effects: &mut Vec<Effect>, now: Instant) {
        let waiting = std::mem::take(&mut self.waiting);
        self.answer(&waiting, effects, now);
    }

    fn answer(&mut self, payload: &[u8], effects: &mut Vec<Effect>, now: Instant) {
        let Some((rid, _)) = self.held.pop_front() else {
            return;
        };
        let greeting = std::mem::take(&mut self.greeting);
        let answer = body(&greeting, "", payload);
        self.answered.push_back((rid, answer.clone()));
        while self.answered.len() > self.hold + 1 {
            self.answered.pop_front();
        }
        self.idle = now;
        effects.push(Effect::Answer(rid, answer));
    }

    /// Ends the session. The oldest request is told why (§13), or this one.
    fn fail(&mut self, condition: Condition, rid: Option<u64>, effects: &mut Vec<Effect>) {
        let waiting = std::mem::take(&mut self.waiting);
        let mut last = Some(body(&[], condition.terminate(), &waiting));
        let held = std::mem::take(&mut self.held)
            .into_iter()
            .map(|(rid, _)| rid);
        for rid in rid.into_iter().chain(held) {
            let answer = last.take().unwrap_or_else(|| body(&[], "", b""));
            effects.push(Effect::Answer(rid, answer));
        }
        self.is_over = true;
        effects.push(Effect::End);
    }

    /// §15.4: whether a request proves that it is from who made the session, if he has begun with that.
    fn has_key(&mut self, request: &Element) -> bool {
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

/// The answer that makes a client repeat its request (§17.3).
pub(super) fn recoverable_error() -> Vec<u8> {
    body(&[], " type='error'", b"")
}

/// The version that both sides speak (§7.2).
fn version(theirs: Option<&str>) -> String {
    let theirs = theirs.and_then(|it| it.split_once('.'));
    let minor = theirs.filter(|(major, _)| *major == "1");
    let minor = minor.and_then(|(_, minor)| minor.parse::<u32>().ok());
    format!("1.{}", minor.unwrap_or(6).min(11))
}

/// The header of a stream over TCP that says what this request says (XEP-0206).
fn opening(request: &Element) -> Vec<u8> {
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

/// A `<body/>` with these attributes: local name, namespace, value.
fn body(attributes: &[(String, &'static str, String)], end: &str, payload: &[u8]) -> Vec<u8> {
    let mut out = format!("<body xmlns='{BODY}'").into_bytes();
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

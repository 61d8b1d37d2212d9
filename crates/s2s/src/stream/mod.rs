//! A stream with another server, without I/O (RFC 6120 §4 to §6): what the other one says on it.
//!
//! Stanzas are accepted from the domains that the peer has authenticated, by certificate (XEP-0178) or by dialback (XEP-0220).
//! On a bidirectional stream they also go the other way (XEP-0288).

mod management;
mod proof;
mod speaking;
mod stanzas;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rookery_stanza::{Stanza, StanzaFault, StreamCondition, StreamError, ns};
use rookery_stream::{Config, Frame, Framing, Scanned, limits, stream_error};

use crate::dialback::{self, Verdict};
use crate::header::{self, Greeting};
use crate::pair::{Pair, Pairs};
use crate::policy::Policy;
use crate::two_way;

pub(crate) use management::Management;
pub(crate) use proof::{Claim, addresses};
pub(crate) use speaking::verdict;

const END: &[u8] = b"</stream:stream>";

/// Whether the other server's certificate proves a domain.
pub(crate) type Proof = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// What the stream wants done.
#[derive(Debug)]
pub(crate) enum Effect {
    Send(Vec<u8>),
    /// Behind what is sent, TLS begins.
    StartTls,
    /// The server of this domain is to say whether the key is its own.
    Verify(Claim),
    Stanza(Stanza),
    /// A stanza that is refused by itself.
    Fault(Box<StanzaFault>),
    /// The next effect stands for a stanza that was rejected for this reason.
    Rejected(String),
    /// The stream or an authentication attempt failed for this reason, which the operator should see.
    Failed(String),
    /// Stanzas of this pair are taken from now on.
    Proved(Pair),
    /// The other server does not believe that this one speaks for a domain of ours.
    Disbelieved(Pair, Verdict),
    /// What it says about acknowledgements.
    Management(Management),
    /// The stream is over behind these last bytes.
    End(Vec<u8>),
}

/// A stream that this server has opened, as far as that goes.
pub(crate) struct Opened {
    pub(crate) config: Arc<Config>,
    pub(crate) policy: Arc<Policy>,
    pub(crate) framing: Framing,
    pub(crate) greeting: Greeting,
    /// For which domains stanzas may be sent.
    pub(crate) pair: Pair,
    /// The remote domain as the peer spells it.
    pub(crate) spelled_remote: String,
    pub(crate) is_two_way: bool,
    pub(crate) takes_keys: bool,
    pub(crate) acknowledges: bool,
    pub(crate) most_bytes: Option<usize>,
}

/// The stream.
pub(crate) struct Stream {
    config: Arc<Config>,
    policy: Arc<Policy>,
    framing: Framing,
    /// What nobody can guess, and how often the stream has begun anew: each has an id of its own (§4.7.3).
    secret: String,
    begun: u32,
    greeting: Option<Greeting>,
    /// None without TLS.
    proof: Option<Proof>,
    has_authenticated: bool,
    /// This server has opened it.
    is_ours: bool,
    /// Both servers may send stanzas (XEP-0288).
    is_two_way: bool,
    /// Whose stanzas are taken: a domain of theirs and one of ours.
    pairs: Pairs,
    verifying: usize,
    /// For which domains of ours the other server believes this one, and for which it was asked to.
    believed: Pairs,
    claimed: BTreeSet<Pair>,
    /// What the other server can: take keys on an open stream, and acknowledge stanzas (XEP-0198).
    takes_keys: bool,
    acknowledges: bool,
    /// How large stanzas may be that it takes (XEP-0478).
    most_bytes: Option<usize>,
    /// This side has said its last word, and hears what the other one had sent before.
    is_closing: bool,
    has_ended: bool,
    /// The stream error that the peer sent.
    peer_error: Option<StreamError>,
    /// The peer's domain with A-labels, if it names itself that way.
    ascii_peer: Option<String>,
    /// Whether a disconnect needs no log line: a failure was reported, or the peer came only to verify a dialback key.
    is_end_explained: bool,
}

// === impl Stream ===

impl Stream {
    /// A connection that was just accepted. Nobody can guess the secret.
    pub(crate) fn new(config: Arc<Config>, policy: Arc<Policy>, secret: String) -> Self {
        Self {
            framing: Framing::new(&config.limits(false)),
            config,
            policy,
            secret,
            begun: 0,
            greeting: None,
            proof: None,
            has_authenticated: false,
            is_ours: false,
            is_two_way: false,
            pairs: Pairs::default(),
            verifying: 0,
            believed: Pairs::default(),
            claimed: BTreeSet::new(),
            takes_keys: false,
            acknowledges: false,
            most_bytes: None,
            is_closing: false,
            has_ended: false,
            peer_error: None,
            ascii_peer: None,
            is_end_explained: false,
        }
    }

    /// One that this server has opened.
    pub(crate) fn opened(opened: Opened, proof: Proof) -> Self {
        let mut stream = Self::new(opened.config, opened.policy, String::new());
        stream.framing = opened.framing;
        stream.greeting = Some(opened.greeting);
        stream.proof = Some(proof);
        (stream.is_ours, stream.is_two_way) = (true, opened.is_two_way);
        (stream.takes_keys, stream.acknowledges) = (opened.takes_keys, opened.acknowledges);
        stream.most_bytes = opened.most_bytes;
        stream.ascii_peer = Some(opened.spelled_remote).filter(|it| *it != opened.pair.remote);
        if opened.is_two_way {
            // XEP-0288 §2.2: whom this server has connected to speaks for its domain.
            stream.pairs.insert(opened.pair.clone());
        }
        stream.believed.insert(opened.pair);
        stream
    }

    /// TLS is there, and the stream begins anew (§5.4.3.3).
    pub(crate) fn secured(&mut self, proof: Proof) {
        self.proof = Some(proof);
        self.greeting = None;
        self.begun += 1;
        self.framing = Framing::new(&self.config.limits(false));
    }

    /// What the stream is called; the receiving server says so (§4.7.3).
    pub(crate) fn id(&self) -> String {
        let given = self.greeting.as_ref().filter(|_| self.is_ours);
        let given = given.and_then(|greeting| greeting.id.clone());
        given.unwrap_or_else(|| format!("{}-{}", self.secret, self.begun))
    }

    /// Whether stanzas may be sent.
    pub(crate) fn is_open(&self) -> bool {
        self.is_ours || !self.pairs.is_empty()
    }

    pub(crate) fn is_ours(&self) -> bool {
        self.is_ours
    }

    pub(crate) fn is_two_way(&self) -> bool {
        self.is_two_way
    }

    pub(crate) fn acknowledges(&self) -> bool {
        self.acknowledges
    }

    /// Whether the other server takes a stanza of this size.
    pub(crate) fn takes(&self, bytes: usize) -> bool {
        self.most_bytes.is_none_or(|most| bytes <= most)
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.peer_error.is_some()
    }

    pub(crate) fn peer_error(&self) -> Option<&StreamError> {
        self.peer_error.as_ref()
    }

    /// The peer's domain with A-labels, if it names itself that way.
    pub(crate) fn ascii_peer(&self) -> Option<&str> {
        self.ascii_peer.as_deref()
    }

    /// Whether the peer has named itself and not authenticated, and no cause was reported.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.is_open() && !self.is_end_explained && self.peer().is_some()
    }

    /// The local domain that the peer's header names.
    pub(crate) fn local(&self) -> Option<&str> {
        self.greeting.as_ref()?.to.as_deref()
    }

    /// Whose stanzas are taken.
    pub(crate) fn pairs(&self) -> &Pairs {
        &self.pairs
    }

    /// Who it says it is.
    pub(crate) fn peer(&self) -> Option<&str> {
        self.greeting.as_ref()?.from.as_deref()
    }

    /// Who it says it is, and has proved to be.
    pub(crate) fn proven_peer(&self) -> Option<&str> {
        let peer = self.peer()?;
        let mut pairs = self.pairs.iter();
        pairs.any(|(_, remote)| remote == peer).then_some(peer)
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) {
        self.framing.push(bytes);
        while !self.has_ended {
            let next = if self.receives_stanzas() {
                self.framing.next_or_skip()
            } else {
                let frame = self.framing.next_frame();
                frame.map(|frame| frame.map(Scanned::Frame))
            };
            match next {
                Ok(Some(scanned)) => {
                    let handled = match scanned {
                        Scanned::Frame(frame) => self.frame(frame, effects),
                        Scanned::Skipped { head, cause } => self.reject_xml(&head, cause, effects),
                    };
                    if let Err(error) = handled {
                        self.fail(&error, effects);
                    }
                    if let Some(Effect::StartTls) = effects.last() {
                        return; // What came behind it was not said under TLS, and does not count.
                    }
                }
                Ok(None) => break,
                Err(refused) => self.fail(&stream_error(refused), effects),
            }
        }
        if self.is_closing {
            // Nothing may follow the end.
            effects.retain(|effect| !matches!(effect, Effect::Send(_)));
        }
        let bytes = self.framing.taken().saturating_add(self.framing.buffered());
        if !self.is_open() && !self.has_ended && bytes > self.config.max_bytes_before_auth {
            let error = StreamError::new(StreamCondition::PolicyViolation);
            self.fail(
                &error.with_text("too many bytes before authentication"),
                effects,
            );
        }
    }

    /// Ends the stream with an error (§4.9).
    pub(crate) fn fail(&mut self, error: &StreamError, effects: &mut Vec<Effect>) {
        if self.has_ended {
            return;
        }
        if error.condition != StreamCondition::SystemShutdown && !self.is_closing {
            self.report(format!("sent stream error {error}"), effects);
        }
        let mut out = Vec::new();
        if self.greeting.is_none() {
            let name = self.policy.name();
            out.extend_from_slice(&header::write(Some(name), None, Some(&self.id()), true));
        }
        out.extend_from_slice(&error.to_bytes());
        out.extend_from_slice(END);
        self.end(out, effects);
    }

    /// Ends the stream in order (§4.4): what the other server has sent until it hears of that still counts. Whether that is new.
    pub(crate) fn close(&mut self, effects: &mut Vec<Effect>) -> bool {
        let is_new = !self.is_closing && !self.has_ended;
        if is_new {
            self.is_closing = true;
            effects.push(Effect::Send(END.to_vec()));
        }
        is_new
    }

    /// Ends the stream in order, and hears nothing more.
    pub(crate) fn finish(&mut self, effects: &mut Vec<Effect>) {
        if !self.has_ended {
            self.end(END.to_vec(), effects);
        }
    }

    fn report(&mut self, cause: String, effects: &mut Vec<Effect>) {
        self.is_end_explained = true;
        effects.push(Effect::Failed(cause));
    }

    fn end(&mut self, last: Vec<u8>, effects: &mut Vec<Effect>) {
        self.has_ended = true;
        // Nothing may follow the end.
        let last = if self.is_closing { Vec::new() } else { last };
        effects.push(Effect::End(last));
    }

    fn frame(&mut self, frame: Frame, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        match frame {
            Frame::Whitespace => Ok(()),
            Frame::End => {
                self.end(END.to_vec(), effects);
                Ok(())
            }
            Frame::Header(bytes) => self.open(&bytes, effects),
            Frame::Element(bytes) if self.is_open() && is_stanza(&bytes) => {
                self.stanza(bytes, effects)
            }
            Frame::Element(bytes) => self.element(&bytes, effects),
        }
    }

    /// Answers the header (§4.7).
    fn open(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        let greeting = Greeting::read(bytes, self.framing.limits())?;
        let (from, to) = (greeting.from.clone(), greeting.to.clone());
        let has_features = greeting.has_features;
        let is_known = to.as_ref().is_none_or(|to| self.policy.is_local(to));
        // §4.9.1.3: who is not here does not answer.
        let name = greeting.spelled_to.as_deref().filter(|_| is_known);
        let name = name.unwrap_or(self.policy.name());
        let peer = greeting.spelled_from.as_deref();
        let out = header::write(Some(name), peer, Some(&self.id()), has_features);
        effects.push(Effect::Send(out));
        self.ascii_peer = greeting
            .spelled_from
            .clone()
            .filter(|_| peer != from.as_deref());
        self.greeting = Some(greeting);
        if !is_known {
            let text = format!("{} is not served here", to.unwrap_or_default());
            return Err(StreamError::new(StreamCondition::HostUnknown).with_text(text));
        }
        if !has_features && self.proof.is_none() {
            // §4.7.5: it does not know how to begin TLS.
            return Err(StreamCondition::UnsupportedVersion.into());
        }
        if let Some(from) = from.as_ref().filter(|from| !self.policy.talks_with(from)) {
            let error = StreamError::new(StreamCondition::PolicyViolation);
            return Err(error.with_text(not_allowed(from)));
        }
        if has_features {
            effects.push(Effect::Send(self.features(from.as_deref())));
        }
        Ok(())
    }

    fn features(&self, from: Option<&str>) -> Vec<u8> {
        let tls = format!("<starttls xmlns='{}'><required/></starttls>", ns::TLS);
        let external = format!(
            "<mechanisms xmlns='{}'><mechanism>EXTERNAL</mechanism></mechanisms>",
            ns::SASL
        );
        let management = format!("<sm xmlns='{}'/>", ns::STREAM_MANAGEMENT);
        let two_way = format!("<bidi xmlns='{}'/>", two_way::FEATURE);
        let dialback = format!(
            "<dialback xmlns='{}'><errors/></dialback>",
            dialback::FEATURE
        );
        let limits = limits(&self.config, self.proof.is_some()).to_bytes(ns::SERVER);
        let limits = String::from_utf8_lossy(&limits);
        let is_proven = |proof: &Proof| !self.has_authenticated && from.is_some_and(proof);
        let offered = [
            (self.proof.is_none(), tls),
            (self.proof.as_ref().is_some_and(is_proven), external),
            (self.proof.is_some() && self.policy.has_dialback(), dialback),
            (self.proof.is_some(), management),
            (!self.is_open(), two_way),
        ];
        let offered = offered.into_iter().filter(|(is_offered, _)| *is_offered);
        let offered: String = offered.map(|(_, feature)| feature).collect();
        format!("<stream:features>{offered}{limits}</stream:features>").into()
    }

    fn element(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        let Some(greeting) = &self.greeting else {
            return Err(StreamCondition::BadFormat.into());
        };
        let element = greeting.element(bytes, self.framing.limits())?;
        match (element.name(), element.namespace()) {
            ("starttls", ns::TLS) if self.proof.is_none() => {
                effects.push(Effect::Send(
                    format!("<proceed xmlns='{}'/>", ns::TLS).into(),
                ));
                effects.push(Effect::StartTls);
            }
            // XEP-0288 §2.1: it counts behind TLS.
            ("bidi", two_way::NAMESPACE) if !self.is_open() => {
                // A peer that has authenticated our domain in punycode would refuse our stanzas, whose `from` is in Unicode.
                self.is_two_way = self.proof.is_some() && greeting.spelled_to == greeting.to;
                self.most_bytes = header::most_bytes(&element);
            }
            ("auth", ns::SASL) if !self.is_ours && !self.has_authenticated => {
                self.authenticate(&element, effects);
            }
            ("result" | "verify", dialback::NAMESPACE) if element.attribute("type").is_some() => {
                self.answered(&element, effects)?;
            }
            ("result", dialback::NAMESPACE) => self.claimed(&element, effects)?,
            ("verify", dialback::NAMESPACE) => self.verify(&element, effects)?,
            ("error", ns::STREAM) => {
                let error = StreamError::parse(&element);
                if error.condition != StreamCondition::SystemShutdown {
                    self.report(format!("received stream error {error}"), effects);
                }
                self.peer_error = Some(error);
                self.end(END.to_vec(), effects);
            }
            _ if !self.is_open() => return Err(StreamCondition::NotAuthorized.into()),
            (_, ns::STREAM_MANAGEMENT) => {
                let management = Management::read(&element, self.is_ours);
                let management = management.ok_or(StreamCondition::UnsupportedStanzaType)?;
                effects.push(Effect::Management(management));
            }
            // Not every server keeps to what was agreed on.
            (name, _) if self.is_ours => {
                tracing::debug!(name, "another server says what nobody asked for");
            }
            _ => return Err(StreamCondition::UnsupportedStanzaType.into()),
        }
        Ok(())
    }
}

fn not_allowed(remote: &str) -> String {
    format!("federation with {remote} is not allowed")
}

/// Whether it can be a stanza, by its first letters.
fn is_stanza(bytes: &[u8]) -> bool {
    let name = bytes.get(1..).unwrap_or_default();
    let end = name.iter().position(|byte| !byte.is_ascii_alphanumeric());
    let name = name.get(..end.unwrap_or(name.len()));
    matches!(name, Some(b"message" | b"presence" | b"iq"))
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stream")
            .field("id", &self.id())
            .field("pairs", &self.pairs)
            .finish_non_exhaustive()
    }
}

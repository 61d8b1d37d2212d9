//! State machine of an s2s stream, without I/O (RFC 6120 §4 to §6). It processes the peer's input.
//!
//! Stanzas are accepted from the domains that the peer has authenticated, by certificate (XEP-0178) or by dialback
//! (XEP-0220). On a bidirectional stream, stanzas also flow in the reverse direction (XEP-0288).

mod authentication;
mod management;
mod piggybacking;
mod stanzas;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rookery_stanza::{Stanza, StanzaFault, StreamCondition, StreamError, ns};
use rookery_stream::{Config, Frame, Framing, Scanned, limits, stream_error};

use crate::bidi;
use crate::dialback::{self, Verdict};
use crate::header::{self, PeerHeader};
use crate::pair::{Pair, Pairs};
use crate::policy::Policy;

pub(crate) use authentication::{Claim, addresses};
pub(crate) use management::StreamManagement;
pub(crate) use piggybacking::verdict;

const END: &[u8] = b"</stream:stream>";

/// Checks whether the peer's certificate is valid for a domain.
pub(crate) type CertificateCheck = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// An action that the s2s stream asks the I/O layer to perform.
#[derive(Debug)]
pub(crate) enum Effect {
    Send(Vec<u8>),
    /// Start TLS after the pending bytes are sent.
    StartTls,
    /// Verify this dialback key with the authoritative server.
    Verify(Claim),
    Stanza(Stanza),
    /// A stanza that is rejected without closing the stream.
    Fault(Box<StanzaFault>),
    /// Log that a received stanza was rejected for this reason. The next action carries its error or replacement.
    Rejected(String),
    /// The stream or an authentication attempt failed for this reason, which the operator should see.
    Failed(String),
    /// The peer has authenticated this pair, so its stanzas are accepted.
    Proved(Pair),
    /// The peer refused to authenticate a local domain.
    AuthRefused(Pair, Verdict),
    /// Handle this stream management element from the peer.
    StreamManagement(StreamManagement),
    /// Send these final bytes and close the connection.
    End(Vec<u8>),
}

/// The negotiated state of an outbound stream.
pub(crate) struct NegotiatedStream {
    pub(crate) config: Arc<Config>,
    pub(crate) policy: Arc<Policy>,
    pub(crate) framing: Framing,
    pub(crate) greeting: PeerHeader,
    /// The authenticated domain pair.
    pub(crate) pair: Pair,
    /// The remote domain as the peer spells it.
    pub(crate) spelled_remote: String,
    pub(crate) is_bidirectional: bool,
    pub(crate) takes_keys: bool,
    pub(crate) acknowledges: bool,
    pub(crate) max_stanza_size: Option<usize>,
}

/// The protocol state of an s2s stream.
pub(crate) struct Stream {
    config: Arc<Config>,
    policy: Arc<Policy>,
    framing: Framing,
    /// A random value and the number of stream restarts, which together form the stream id (§4.7.3).
    secret: String,
    begun: u32,
    greeting: Option<PeerHeader>,
    /// Checks the peer's certificate against a domain; `None` before TLS.
    proof: Option<CertificateCheck>,
    has_authenticated: bool,
    /// Whether this server opened the stream.
    is_ours: bool,
    /// Both servers may send stanzas (XEP-0288).
    is_bidirectional: bool,
    /// The pairs that the peer has authenticated.
    pairs: Pairs,
    verifying: usize,
    /// The pairs that the peer has accepted from us, and those that await its dialback result.
    accepted_pairs: Pairs,
    claimed: BTreeSet<Pair>,
    /// Whether the peer supports dialback on an established stream, and whether it supports stream management.
    takes_keys: bool,
    acknowledges: bool,
    /// The peer's stanza size limit (XEP-0478).
    max_stanza_size: Option<usize>,
    /// This side has sent its closing tag, and still reads what the peer had sent.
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
    /// Creates an inbound stream. `secret` must be unguessable.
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
            is_bidirectional: false,
            pairs: Pairs::default(),
            verifying: 0,
            accepted_pairs: Pairs::default(),
            claimed: BTreeSet::new(),
            takes_keys: false,
            acknowledges: false,
            max_stanza_size: None,
            is_closing: false,
            has_ended: false,
            peer_error: None,
            ascii_peer: None,
            is_end_explained: false,
        }
    }

    /// Creates an outbound stream from its negotiated state.
    pub(crate) fn opened(opened: NegotiatedStream, proof: CertificateCheck) -> Self {
        let mut stream = Self::new(opened.config, opened.policy, String::new());
        stream.framing = opened.framing;
        stream.greeting = Some(opened.greeting);
        stream.proof = Some(proof);
        (stream.is_ours, stream.is_bidirectional) = (true, opened.is_bidirectional);
        (stream.takes_keys, stream.acknowledges) = (opened.takes_keys, opened.acknowledges);
        stream.max_stanza_size = opened.max_stanza_size;
        stream.ascii_peer = Some(opened.spelled_remote).filter(|it| *it != opened.pair.remote);
        if opened.is_bidirectional {
            // XEP-0288 §2.2: the server that we connected to counts as authenticated for its domain.
            stream.pairs.insert(opened.pair.clone());
        }
        stream.accepted_pairs.insert(opened.pair);
        stream
    }

    /// Restarts the stream after the TLS handshake (§5.4.3.3).
    pub(crate) fn secured(&mut self, proof: CertificateCheck) {
        self.proof = Some(proof);
        self.greeting = None;
        self.begun += 1;
        self.framing = Framing::new(&self.config.limits(false));
    }

    /// The stream id, which the receiving server assigns (§4.7.3).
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

    pub(crate) fn is_bidirectional(&self) -> bool {
        self.is_bidirectional
    }

    pub(crate) fn acknowledges(&self) -> bool {
        self.acknowledges
    }

    /// Whether the peer accepts a stanza of this size.
    pub(crate) fn takes(&self, bytes: usize) -> bool {
        self.max_stanza_size.is_none_or(|most| bytes <= most)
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

    /// Whether the peer named its domain but did not authenticate, and no reason for that has been logged.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.is_open() && !self.is_end_explained && self.peer().is_some()
    }

    /// The local domain that the peer's header names.
    pub(crate) fn local(&self) -> Option<&str> {
        self.greeting.as_ref()?.to.as_deref()
    }

    /// The pairs that the peer has authenticated.
    pub(crate) fn pairs(&self) -> &Pairs {
        &self.pairs
    }

    /// The domain that the peer's header claims.
    pub(crate) fn peer(&self) -> Option<&str> {
        self.greeting.as_ref()?.from.as_deref()
    }

    /// The domain in the peer's header, if it is authenticated.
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
                        return; // Bytes after `<starttls/>` were sent without TLS and are discarded.
                    }
                }
                Ok(None) => break,
                Err(refused) => self.fail(&stream_error(refused), effects),
            }
        }
        if self.is_closing {
            // This server has sent its closing tag, so it must not send anything more.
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

    /// Closes the stream gracefully (§4.4) and keeps reading what the peer has sent. False if it was already closing.
    pub(crate) fn close(&mut self, effects: &mut Vec<Effect>) -> bool {
        let is_new = !self.is_closing && !self.has_ended;
        if is_new {
            self.is_closing = true;
            effects.push(Effect::Send(END.to_vec()));
        }
        is_new
    }

    /// Closes the stream gracefully and stops reading.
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
        // If the closing tag was already sent, no further bytes may follow it.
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

    /// Answers the peer's stream header with our header and stream features (RFC 6120 §4.7).
    fn open(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        let greeting = PeerHeader::read(bytes, self.framing.limits())?;
        let (from, to) = (greeting.from.clone(), greeting.to.clone());
        let has_features = greeting.has_features;
        let is_known = to.as_ref().is_none_or(|to| self.policy.is_local(to));
        // §4.9.1.3: never answer in the name of a domain that is not served here.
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
            // §4.7.5: a peer without stream features cannot start TLS.
            return Err(StreamCondition::UnsupportedVersion.into());
        }
        if let Some(from) = from
            .as_ref()
            .filter(|from| !self.policy.federates_with(from))
        {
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
        let bidi_feature = format!("<bidi xmlns='{}'/>", bidi::FEATURE);
        let dialback = format!(
            "<dialback xmlns='{}'><errors/></dialback>",
            dialback::FEATURE
        );
        let limits = limits(&self.config, self.proof.is_some()).to_bytes(ns::SERVER);
        let limits = String::from_utf8_lossy(&limits);
        let is_proven =
            |proof: &CertificateCheck| !self.has_authenticated && from.is_some_and(proof);
        let offered = [
            (self.proof.is_none(), tls),
            (self.proof.as_ref().is_some_and(is_proven), external),
            (self.proof.is_some() && self.policy.has_dialback(), dialback),
            (self.proof.is_some(), management),
            (!self.is_open(), bidi_feature),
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
            // XEP-0288 §2.1: a request for a bidirectional stream counts only after TLS.
            ("bidi", bidi::NAMESPACE) if !self.is_open() => {
                // A peer that has authenticated our domain in punycode would refuse our stanzas, whose `from` is in
                // Unicode.
                self.is_bidirectional = self.proof.is_some() && greeting.spelled_to == greeting.to;
                self.max_stanza_size = header::max_stanza_size(&element);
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
                let management = StreamManagement::read(&element, self.is_ours);
                let management = management.ok_or(StreamCondition::UnsupportedStanzaType)?;
                effects.push(Effect::StreamManagement(management));
            }
            // Some servers send elements that were not negotiated.
            (name, _) if self.is_ours => {
                tracing::debug!(name, "unexpected element on an outbound s2s stream ignored");
            }
            _ => return Err(StreamCondition::UnsupportedStanzaType.into()),
        }
        Ok(())
    }
}

fn not_allowed(remote: &str) -> String {
    format!("federation with {remote} is not allowed")
}

/// Whether the element name is that of a stanza.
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

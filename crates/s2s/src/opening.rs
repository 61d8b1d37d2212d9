//! Opens a stream to another server, without I/O (RFC 6120 §4 to §6 as the initiating entity).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::{StreamCondition, StreamError, ns};
use rookery_stream::{Config, Frame, Framing, limits, stream_error};
use rookery_xml::Element;

use crate::bidi;
use crate::dialback::{self, Addresses, Verdict};
use crate::header::{self, PeerHeader};
use crate::pair::Pair;
use crate::policy::Policy;
use crate::stream::{CertificateCheck, NegotiatedStream, Stream, addresses, verdict};

/// The purpose of an outbound stream.
#[derive(Clone, Debug)]
pub(crate) enum Purpose {
    /// To send stanzas; with `wants_bidi`, also to receive them if the peer supports that (XEP-0288).
    Stanzas { wants_bidi: bool },
    /// To ask the peer whether it issued the dialback key sent on stream `id` (XEP-0220 §2.1.2).
    Verify { id: String, key: String },
}

/// An action that the outbound negotiation asks the I/O layer to perform.
#[derive(Debug)]
pub(crate) enum Effect {
    Send(Vec<u8>),
    StartTls,
    /// The negotiation has finished, so stanzas may be sent.
    Ready,
    /// The peer's answer to a dialback verification.
    Verdict(Verdict),
    Failed(NegotiationError),
    /// The peer closed the stream.
    End,
}

/// Why the negotiation of an outbound stream failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NegotiationError {
    #[error("the other server offers no TLS")]
    NoTls,
    #[error(
        "the remote server's certificate is not valid for its domain, and dialback is not allowed for it"
    )]
    Untrusted,
    #[error("the remote server offers no authentication method that we can use")]
    NoProof,
    #[error("the remote server refused to authenticate our domain: {0}")]
    AuthRefused(Verdict),
    #[error("stream error: {0}")]
    Stream(StreamError),
}

/// What the negotiation is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Header,
    Features,
    /// An answer to `<starttls/>`.
    Tls,
    /// The result of SASL EXTERNAL.
    Sasl,
    /// The response to `<db:result/>` or `<db:verify/>`.
    Dialback,
    Ready,
    Ended,
}

/// State machine that negotiates an outbound stream.
#[derive(Debug)]
pub(crate) struct OutboundNegotiation {
    config: Arc<Config>,
    policy: Arc<Policy>,
    pair: Pair,
    /// The domains of `pair` as they are written on this stream, which may be in punycode: see [`header::spelled`].
    spelled: Pair,
    purpose: Purpose,
    framing: Framing,
    greeting: Option<PeerHeader>,
    state: State,
    /// Whether the peer's certificate is valid for its domain; `None` before TLS.
    is_proven: Option<bool>,
    has_authenticated: bool,
    /// Whether the peer supports dialback, and whether it also does on an established stream (XEP-0220 §2.4).
    takes_keys: bool,
    takes_more_keys: bool,
    /// The peer supports stream management (XEP-0198 §3).
    acknowledges: bool,
    is_bidirectional: bool,
    /// The peer's stanza size limit (XEP-0478).
    max_stanza_size: Option<usize>,
}

// === impl OutboundNegotiation ===

impl OutboundNegotiation {
    pub(crate) fn new(
        config: Arc<Config>,
        policy: Arc<Policy>,
        pair: Pair,
        purpose: Purpose,
    ) -> Self {
        Self {
            framing: Framing::new(&config.limits(true)),
            config,
            policy,
            spelled: pair.clone(),
            pair,
            purpose,
            greeting: None,
            state: State::Header,
            is_proven: None,
            has_authenticated: false,
            takes_keys: false,
            takes_more_keys: false,
            acknowledges: false,
            is_bidirectional: false,
            max_stanza_size: None,
        }
    }

    /// Sets the spelling of the domains on the wire.
    pub(crate) fn with_spelling(self, spelled: Pair) -> Self {
        Self { spelled, ..self }
    }

    /// Whether the peer's certificate is valid for its domain.
    pub(crate) fn is_peer_proven(&self) -> bool {
        self.is_proven == Some(true)
    }

    /// Whether the peer has accepted our certificate.
    pub(crate) fn has_authenticated(&self) -> bool {
        self.has_authenticated
    }

    /// The established stream, if negotiation has finished. `proof` checks the peer's certificate against a domain.
    pub(crate) fn finish(self, proof: CertificateCheck) -> Option<Stream> {
        let opened = NegotiatedStream {
            greeting: self.greeting.filter(|_| self.state == State::Ready)?,
            config: self.config,
            policy: self.policy,
            framing: self.framing,
            pair: self.pair,
            spelled_remote: self.spelled.remote,
            is_bidirectional: self.is_bidirectional,
            takes_keys: self.takes_more_keys,
            acknowledges: self.acknowledges,
            max_stanza_size: self.max_stanza_size,
        };
        Some(Stream::opened(opened, proof))
    }

    /// Sends the stream header, after connecting and at each stream restart.
    pub(crate) fn begin(&mut self, effects: &mut Vec<Effect>) {
        self.framing = Framing::new(&self.config.limits(true));
        self.greeting = None;
        self.state = State::Header;
        let Pair { local, remote } = &self.spelled;
        effects.push(Effect::Send(header::write(
            Some(local),
            Some(remote),
            None,
            true,
        )));
    }

    /// Continues after the TLS handshake. `is_proven`: the peer's certificate is valid for its domain.
    pub(crate) fn secured(&mut self, is_proven: bool, effects: &mut Vec<Effect>) {
        self.is_proven = Some(is_proven);
        if is_proven || self.policy.trusts_dns_for(&self.pair.remote) {
            self.begin(effects);
        } else {
            self.fail(NegotiationError::Untrusted, effects);
        }
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], effects: &mut Vec<Effect>) {
        self.framing.push(bytes);
        // Stop once the negotiation ends: any further bytes belong to the established stream.
        while !matches!(self.state, State::Ready | State::Ended) {
            let done = match self.framing.next_frame() {
                Ok(Some(frame)) => self.frame(frame, effects),
                Ok(None) => return,
                Err(refused) => Err(stream_error(refused)),
            };
            if let Err(error) = done {
                let mut out = error.to_bytes().to_vec();
                out.extend_from_slice(b"</stream:stream>");
                effects.push(Effect::Send(out));
                self.fail(NegotiationError::Stream(error), effects);
            }
            if let Some(Effect::StartTls) = effects.last() {
                return;
            }
        }
    }

    fn fail(&mut self, refusal: NegotiationError, effects: &mut Vec<Effect>) {
        self.state = State::Ended;
        effects.push(Effect::Failed(refusal));
    }

    fn frame(&mut self, frame: Frame, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        match frame {
            Frame::Whitespace => Ok(()),
            Frame::End => {
                self.state = State::Ended;
                effects.push(Effect::End);
                Ok(())
            }
            Frame::Header(bytes) => {
                let greeting = PeerHeader::read(&bytes, self.framing.limits())?;
                let has_features = greeting.has_features;
                self.takes_keys |= greeting.knows_dialback();
                self.greeting = Some(greeting);
                self.state = State::Features;
                if !has_features {
                    self.continue_negotiation(None, effects);
                }
                Ok(())
            }
            Frame::Element(bytes) => {
                let Some(greeting) = &self.greeting else {
                    return Err(StreamCondition::BadFormat.into());
                };
                let element = greeting.element(&bytes, self.framing.limits())?;
                self.element(&element, effects)
            }
        }
    }

    fn element(&mut self, element: &Element, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        match (self.state, element.name(), element.namespace()) {
            (_, "error", ns::STREAM) => {
                let error = StreamError::parse(element);
                self.fail(NegotiationError::Stream(error), effects);
            }
            (State::Features, "features", ns::STREAM) => {
                self.continue_negotiation(Some(element), effects);
            }
            (State::Tls, "proceed", ns::TLS) => effects.push(Effect::StartTls),
            (State::Tls, _, ns::TLS) => self.fail(NegotiationError::NoTls, effects),
            (State::Sasl, "success", ns::SASL) => {
                self.has_authenticated = true;
                self.begin(effects);
            }
            // XEP-0178 §3: the peer may still allow dialback.
            (State::Sasl, "failure", ns::SASL) => self.send_key(effects),
            (State::Dialback, "result" | "verify", dialback::NAMESPACE) => {
                self.answered(element, effects)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Takes the next negotiation step that the peer's stream features allow: TLS, SASL EXTERNAL or dialback.
    fn continue_negotiation(&mut self, features: Option<&Element>, effects: &mut Vec<Effect>) {
        let has = |name: &str, namespace: &str| {
            features.is_some_and(|features| features.child(name, namespace).is_some())
        };
        if self.is_proven.is_none() {
            if !has("starttls", ns::TLS) {
                return self.fail(NegotiationError::NoTls, effects);
            }
            effects.push(Effect::Send(
                format!("<starttls xmlns='{}'/>", ns::TLS).into(),
            ));
            self.state = State::Tls;
            return;
        }
        self.takes_more_keys |= has("dialback", dialback::FEATURE);
        self.takes_keys |= self.takes_more_keys;
        self.acknowledges |= has("sm", ns::STREAM_MANAGEMENT);
        // The limit advertised before authentication may be lower than the real one.
        let features_of_known = features.filter(|_| self.has_authenticated);
        self.max_stanza_size = features_of_known.and_then(header::max_stanza_size);
        let wants_bidi = matches!(self.purpose, Purpose::Stanzas { wants_bidi: true });
        if wants_bidi && !self.is_bidirectional && has("bidi", bidi::FEATURE) {
            // XEP-0288 §2.2: a bidirectional stream must be requested before authentication.
            let limits = limits(&self.config, true);
            let wish = Element::new("bidi", bidi::NAMESPACE).with_child(limits);
            effects.push(Effect::Send(wish.to_bytes(ns::SERVER).to_vec()));
            self.is_bidirectional = true;
        }
        if let Purpose::Verify { id, key } = &self.purpose {
            let question = dialback::ask("verify", self.addresses(Some(id)), key);
            effects.push(Effect::Send(question));
            self.state = State::Dialback;
        } else if self.has_authenticated {
            self.state = State::Ready;
            effects.push(Effect::Ready);
        } else if features.is_some_and(takes_certificates) {
            let named = STANDARD.encode(&self.pair.local);
            let namespace = ns::SASL;
            let auth = format!("<auth xmlns='{namespace}' mechanism='EXTERNAL'>{named}</auth>");
            effects.push(Effect::Send(auth.into()));
            self.state = State::Sasl;
        } else {
            self.send_key(effects);
        }
    }

    fn addresses<'a>(&'a self, id: Option<&'a str>) -> Addresses<'a> {
        Addresses {
            from: &self.spelled.local,
            to: &self.spelled.remote,
            id,
        }
    }

    /// Authenticates by sending a dialback key (XEP-0220 §2.1.1).
    fn send_key(&mut self, effects: &mut Vec<Effect>) {
        let id = self.greeting.as_ref().and_then(|it| it.id.clone());
        let Some(id) = id.filter(|_| self.takes_keys) else {
            return self.fail(NegotiationError::NoProof, effects);
        };
        let Pair { local, remote } = &self.pair;
        let key = self.policy.keys.key(remote, local, &id);
        let result = dialback::ask("result", self.addresses(None), &key);
        effects.push(Effect::Send(result));
        self.state = State::Dialback;
    }

    /// Handles a dialback response. Ignores it unless it matches our request (XEP-0220 §3.1).
    fn answered(&mut self, answer: &Element, effects: &mut Vec<Effect>) -> Result<(), StreamError> {
        let (from, to) = addresses(answer)?;
        let (name, id) = match &self.purpose {
            Purpose::Stanzas { .. } => ("result", None),
            Purpose::Verify { id, .. } => ("verify", Some(id.as_str())),
        };
        let is_ours = from == self.pair.remote && to == self.pair.local;
        if !is_ours
            || answer.name() != name
            || id.is_some_and(|id| answer.attribute("id") != Some(id))
        {
            return Ok(());
        }
        match (&self.purpose, verdict(answer)) {
            (Purpose::Verify { .. }, verdict) => {
                self.state = State::Ended;
                effects.push(Effect::Verdict(verdict));
            }
            (Purpose::Stanzas { .. }, Verdict::Valid) => {
                self.state = State::Ready;
                effects.push(Effect::Ready);
            }
            (Purpose::Stanzas { .. }, verdict) => {
                self.fail(NegotiationError::AuthRefused(verdict), effects);
            }
        }
        Ok(())
    }
}

fn takes_certificates(features: &Element) -> bool {
    let mechanisms = features.child("mechanisms", ns::SASL);
    mechanisms.is_some_and(|it| it.children().any(|one| one.text().trim() == "EXTERNAL"))
}

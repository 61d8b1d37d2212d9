//! Opens a stream to another server, without I/O (RFC 6120 §4 to §6 as the initiating entity).

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_stanza::{StreamCondition, StreamError, ns};
use rookery_stream::{ClientStreamConfig, StreamFrame, StreamFramer, limits, stream_error};
use rookery_xml::Element;

use crate::bidi;
use crate::dialback::{self, DialbackAddresses, DialbackVerdict};
use crate::header::{self, PeerStreamHeader};
use crate::pair::DomainPair;
use crate::policy::FederationPolicy;
use crate::stream::{
    CertificateDomainCheckFn, NegotiatedOutboundStream, S2sStream, addresses, verdict,
};

/// The purpose of an outbound stream.
#[derive(Clone, Debug)]
pub(crate) enum OutboundStreamPurpose {
    /// To send stanzas; with `wants_bidi`, also to receive them if the peer supports that (XEP-0288).
    Stanzas { wants_bidi: bool },
    /// To ask the peer whether it issued the dialback key sent on stream `id` (XEP-0220 §2.1.2).
    Verify { id: String, key: String },
}

/// An action that the outbound negotiation asks the I/O layer to perform.
#[derive(Debug)]
pub(crate) enum OutboundNegotiationEffect {
    Send(Vec<u8>),
    StartTls,
    /// The negotiation has finished, so stanzas may be sent.
    Ready,
    /// The peer's answer to a dialback verification.
    Verdict(DialbackVerdict),
    Failed(OutboundNegotiationError),
    /// The peer closed the stream.
    End,
}

/// Why the negotiation of an outbound stream failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OutboundNegotiationError {
    #[error("the remote server offers no TLS, which this server requires")]
    NoTls,
    #[error(
        "the remote server's certificate is not valid for its domain, and dialback is not allowed for it"
    )]
    Untrusted,
    #[error("the remote server offers no authentication method that we can use")]
    NoAuthMethod,
    #[error("the remote server refused to authenticate our domain: {0}")]
    AuthRefused(DialbackVerdict),
    #[error("stream error: {0}")]
    Stream(StreamError),
}

/// What the negotiation is waiting for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OutboundNegotiationState {
    Header,
    Features,
    /// Waiting for the peer's answer to `<starttls/>`.
    Tls,
    /// Waiting for the result of SASL EXTERNAL.
    Sasl,
    /// Waiting for the peer's response to `<db:result/>` or `<db:verify/>`.
    Dialback,
    Ready,
    Ended,
}

/// State machine that negotiates an outbound stream.
#[derive(Debug)]
pub(crate) struct OutboundNegotiation {
    config: Arc<ClientStreamConfig>,
    policy: Arc<FederationPolicy>,
    pair: DomainPair,
    /// The domains of `pair` as they are written on this stream, which may be in punycode: see
    /// [`header::wire_spelling`].
    wire_domains: DomainPair,
    purpose: OutboundStreamPurpose,
    framing: StreamFramer,
    peer_header: Option<PeerStreamHeader>,
    state: OutboundNegotiationState,
    /// Whether the peer's certificate is valid for its domain; `None` before TLS.
    is_certificate_valid: Option<bool>,
    has_authenticated: bool,
    /// Whether the peer supports dialback (XEP-0220 §2.4).
    supports_dialback: bool,
    /// Whether the peer also accepts dialback for further domains on an established stream.
    supports_piggybacking: bool,
    /// The peer supports stream management (XEP-0198 §3).
    supports_stream_management: bool,
    is_bidirectional: bool,
    /// The peer's stanza size limit (XEP-0478).
    max_stanza_size: Option<usize>,
}

// === impl OutboundNegotiation ===

impl OutboundNegotiation {
    pub(crate) fn new(
        config: Arc<ClientStreamConfig>,
        policy: Arc<FederationPolicy>,
        pair: DomainPair,
        purpose: OutboundStreamPurpose,
    ) -> Self {
        Self {
            framing: StreamFramer::new(&config.limits(true)),
            config,
            policy,
            wire_domains: pair.clone(),
            pair,
            purpose,
            peer_header: None,
            state: OutboundNegotiationState::Header,
            is_certificate_valid: None,
            has_authenticated: false,
            supports_dialback: false,
            supports_piggybacking: false,
            supports_stream_management: false,
            is_bidirectional: false,
            max_stanza_size: None,
        }
    }

    /// Sets how the two domains are spelled on the stream: in Unicode or in punycode.
    pub(crate) fn with_spelling(self, spelled: DomainPair) -> Self {
        Self {
            wire_domains: spelled,
            ..self
        }
    }

    /// Whether the peer's certificate is valid for its domain.
    pub(crate) fn has_valid_peer_certificate(&self) -> bool {
        self.is_certificate_valid == Some(true)
    }

    /// Whether the peer has accepted our certificate.
    pub(crate) fn has_authenticated(&self) -> bool {
        self.has_authenticated
    }

    /// The established stream, if negotiation has finished. `proof` checks the peer's certificate against a domain.
    pub(crate) fn finish(self, proof: CertificateDomainCheckFn) -> Option<S2sStream> {
        let opened = NegotiatedOutboundStream {
            is_certified: self.has_valid_peer_certificate(),
            peer_header: self
                .peer_header
                .filter(|_| self.state == OutboundNegotiationState::Ready)?,
            config: self.config,
            policy: self.policy,
            framing: self.framing,
            pair: self.pair,
            wire_remote: self.wire_domains.remote,
            is_bidirectional: self.is_bidirectional,
            supports_piggybacking: self.supports_piggybacking,
            supports_stream_management: self.supports_stream_management,
            max_stanza_size: self.max_stanza_size,
        };
        Some(S2sStream::opened(opened, proof))
    }

    /// Sends the stream header, after connecting and at each stream restart.
    pub(crate) fn begin(&mut self, effects: &mut Vec<OutboundNegotiationEffect>) {
        self.framing = StreamFramer::new(&self.config.limits(true));
        self.peer_header = None;
        self.state = OutboundNegotiationState::Header;
        let DomainPair { local, remote } = &self.wire_domains;
        effects.push(OutboundNegotiationEffect::Send(header::write(
            Some(local),
            Some(remote),
            None,
            true,
        )));
    }

    /// Continues after the TLS handshake. `is_proven`: the peer's certificate is valid for its domain.
    pub(crate) fn secured(
        &mut self,
        is_proven: bool,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) {
        self.is_certificate_valid = Some(is_proven);
        if is_proven || self.policy.allows_dialback_for(&self.pair.remote) {
            self.begin(effects);
        } else {
            self.fail(OutboundNegotiationError::Untrusted, effects);
        }
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], effects: &mut Vec<OutboundNegotiationEffect>) {
        self.framing.push(bytes);
        // Stop once the negotiation ends: any further bytes belong to the established stream.
        while !matches!(
            self.state,
            OutboundNegotiationState::Ready | OutboundNegotiationState::Ended
        ) {
            let done = match self.framing.next_frame() {
                Ok(Some(frame)) => self.frame(frame, effects),
                Ok(None) => return,
                Err(refused) => Err(stream_error(refused)),
            };
            if let Err(error) = done {
                let mut out = error.to_bytes().to_vec();
                out.extend_from_slice(b"</stream:stream>");
                effects.push(OutboundNegotiationEffect::Send(out));
                self.fail(OutboundNegotiationError::Stream(error), effects);
            }
            if let Some(OutboundNegotiationEffect::StartTls) = effects.last() {
                return;
            }
        }
    }

    fn fail(
        &mut self,
        refusal: OutboundNegotiationError,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) {
        self.state = OutboundNegotiationState::Ended;
        effects.push(OutboundNegotiationEffect::Failed(refusal));
    }

    fn frame(
        &mut self,
        frame: StreamFrame,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) -> Result<(), StreamError> {
        match frame {
            StreamFrame::Whitespace => Ok(()),
            StreamFrame::End => {
                self.state = OutboundNegotiationState::Ended;
                effects.push(OutboundNegotiationEffect::End);
                Ok(())
            }
            StreamFrame::Header(bytes) => {
                let greeting = PeerStreamHeader::read(&bytes, self.framing.limits())?;
                let has_features = greeting.has_features;
                self.supports_dialback |= greeting.supports_dialback();
                self.peer_header = Some(greeting);
                self.state = OutboundNegotiationState::Features;
                if !has_features {
                    self.continue_negotiation(None, effects);
                }
                Ok(())
            }
            StreamFrame::Element(bytes) => {
                let Some(greeting) = &self.peer_header else {
                    return Err(StreamCondition::BadFormat.into());
                };
                let element = greeting.element(&bytes, self.framing.limits())?;
                self.element(&element, effects)
            }
        }
    }

    fn element(
        &mut self,
        element: &Element,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) -> Result<(), StreamError> {
        match (self.state, element.name(), element.namespace()) {
            (_, "error", ns::STREAM) => {
                let error = StreamError::parse(element);
                self.fail(OutboundNegotiationError::Stream(error), effects);
            }
            (OutboundNegotiationState::Features, "features", ns::STREAM) => {
                self.continue_negotiation(Some(element), effects);
            }
            (OutboundNegotiationState::Tls, "proceed", ns::TLS) => {
                effects.push(OutboundNegotiationEffect::StartTls);
            }
            (OutboundNegotiationState::Tls, _, ns::TLS) => {
                self.fail(OutboundNegotiationError::NoTls, effects);
            }
            (OutboundNegotiationState::Sasl, "success", ns::SASL) => {
                self.has_authenticated = true;
                self.begin(effects);
            }
            // The peer refused our certificate (SASL EXTERNAL), but may still accept dialback (XEP-0178 §3).
            (OutboundNegotiationState::Sasl, "failure", ns::SASL) => self.send_key(effects),
            (OutboundNegotiationState::Dialback, "result" | "verify", dialback::NAMESPACE) => {
                self.handle_dialback_response(element, effects)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Takes the next negotiation step that the peer's stream features allow: TLS, SASL EXTERNAL or dialback.
    fn continue_negotiation(
        &mut self,
        features: Option<&Element>,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) {
        let has = |name: &str, namespace: &str| {
            features.is_some_and(|features| features.child(name, namespace).is_some())
        };
        if self.is_certificate_valid.is_none() {
            if !has("starttls", ns::TLS) {
                return self.fail(OutboundNegotiationError::NoTls, effects);
            }
            effects.push(OutboundNegotiationEffect::Send(
                format!("<starttls xmlns='{}'/>", ns::TLS).into(),
            ));
            self.state = OutboundNegotiationState::Tls;
            return;
        }
        self.supports_piggybacking |= has("dialback", dialback::FEATURE);
        self.supports_dialback |= self.supports_piggybacking;
        self.supports_stream_management |= has("sm", ns::STREAM_MANAGEMENT);
        // Use the peer's stanza size limit only after authentication, because the peer may
        // advertise a lower limit to unauthenticated streams.
        let features_of_known = features.filter(|_| self.has_authenticated);
        self.max_stanza_size = features_of_known.and_then(header::max_stanza_size);
        let wants_bidi = matches!(
            self.purpose,
            OutboundStreamPurpose::Stanzas { wants_bidi: true }
        );
        if wants_bidi && !self.is_bidirectional && has("bidi", bidi::FEATURE) {
            // XEP-0288 §2.2: a bidirectional stream must be requested before authentication.
            let limits = limits(&self.config, true);
            let wish = Element::new("bidi", bidi::NAMESPACE).with_child(limits);
            effects.push(OutboundNegotiationEffect::Send(
                wish.to_bytes(ns::SERVER).to_vec(),
            ));
            self.is_bidirectional = true;
        }
        if let OutboundStreamPurpose::Verify { id, key } = &self.purpose {
            let question = dialback::write_request("verify", self.addresses(Some(id)), key);
            effects.push(OutboundNegotiationEffect::Send(question));
            self.state = OutboundNegotiationState::Dialback;
        } else if self.has_authenticated {
            self.state = OutboundNegotiationState::Ready;
            effects.push(OutboundNegotiationEffect::Ready);
        } else if features.is_some_and(offers_sasl_external) {
            let named = STANDARD.encode(&self.pair.local);
            let namespace = ns::SASL;
            let auth = format!("<auth xmlns='{namespace}' mechanism='EXTERNAL'>{named}</auth>");
            effects.push(OutboundNegotiationEffect::Send(auth.into()));
            self.state = OutboundNegotiationState::Sasl;
        } else {
            self.send_key(effects);
        }
    }

    fn addresses<'a>(&'a self, id: Option<&'a str>) -> DialbackAddresses<'a> {
        DialbackAddresses {
            from: &self.wire_domains.local,
            to: &self.wire_domains.remote,
            id,
        }
    }

    /// Authenticates by sending a dialback key (XEP-0220 §2.1.1).
    fn send_key(&mut self, effects: &mut Vec<OutboundNegotiationEffect>) {
        let id = self.peer_header.as_ref().and_then(|it| it.id.clone());
        let Some(id) = id.filter(|_| self.supports_dialback) else {
            return self.fail(OutboundNegotiationError::NoAuthMethod, effects);
        };
        let DomainPair { local, remote } = &self.pair;
        let key = self.policy.keys.key(remote, local, &id);
        let result = dialback::write_request("result", self.addresses(None), &key);
        effects.push(OutboundNegotiationEffect::Send(result));
        self.state = OutboundNegotiationState::Dialback;
    }

    /// Handles a dialback response. Ignores it unless it matches our request (XEP-0220 §3.1).
    fn handle_dialback_response(
        &mut self,
        answer: &Element,
        effects: &mut Vec<OutboundNegotiationEffect>,
    ) -> Result<(), StreamError> {
        let (from, to) = addresses(answer)?;
        let (name, id) = match &self.purpose {
            OutboundStreamPurpose::Stanzas { .. } => ("result", None),
            OutboundStreamPurpose::Verify { id, .. } => ("verify", Some(id.as_str())),
        };
        let is_ours = from == self.pair.remote && to == self.pair.local;
        if !is_ours
            || answer.name() != name
            || id.is_some_and(|id| answer.attribute("id") != Some(id))
        {
            return Ok(());
        }
        match (&self.purpose, verdict(answer)) {
            (OutboundStreamPurpose::Verify { .. }, verdict) => {
                self.state = OutboundNegotiationState::Ended;
                effects.push(OutboundNegotiationEffect::Verdict(verdict));
            }
            (OutboundStreamPurpose::Stanzas { .. }, DialbackVerdict::Valid) => {
                self.state = OutboundNegotiationState::Ready;
                effects.push(OutboundNegotiationEffect::Ready);
            }
            (OutboundStreamPurpose::Stanzas { .. }, verdict) => {
                self.fail(OutboundNegotiationError::AuthRefused(verdict), effects);
            }
        }
        Ok(())
    }
}

fn offers_sasl_external(features: &Element) -> bool {
    let mechanisms = features.child("mechanisms", ns::SASL);
    mechanisms.is_some_and(|it| it.children().any(|one| one.text().trim() == "EXTERNAL"))
}

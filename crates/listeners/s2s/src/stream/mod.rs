//! State machine of an s2s stream, without I/O (RFC 6120 §4 to §6). It processes the peer's input.
//!
//! Stanzas are accepted from the domains that the peer has authenticated, by certificate (XEP-0178) or by dialback
//! (XEP-0220). On a bidirectional stream, stanzas also flow in the reverse direction (XEP-0288).

mod authentication;
mod management;
mod opening;
mod piggybacking;
mod stanzas;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rookery_stanza::{InvalidStanza, Stanza, StreamCondition, StreamError, ns};
use rookery_stream::{
    ClientStreamConfig, FrameOrSkippedElement, StreamFrame, StreamFramer, stream_error,
};

use crate::bidi;
use crate::dialback::{self, DialbackVerdict};
use crate::header::{self, PeerStreamHeader};
use crate::pair::{DomainPair, DomainPairSet};
use crate::policy::FederationPolicy;

pub(crate) use authentication::{DialbackRequest, addresses};
pub(crate) use management::StreamManagementElement;
pub(crate) use piggybacking::verdict;

const END: &[u8] = b"</stream:stream>";

/// Checks whether the peer's certificate is valid for a domain.
pub(crate) type CertificateDomainCheckFn = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// An action that the s2s stream asks the I/O layer to perform.
#[derive(Debug)]
pub(crate) enum S2sStreamEffect {
    Send(Vec<u8>),
    /// Start TLS after the pending bytes are sent.
    StartTls,
    /// Verify this dialback key with the authoritative server.
    Verify(DialbackRequest),
    Stanza(Stanza),
    /// An invalid stanza from the peer, with the stanza error for it. The stream stays open.
    Fault(Box<InvalidStanza>),
    /// Log this reason for rejecting a received stanza. The error reply is requested by a separate
    /// effect.
    Rejected(String),
    /// The stream or an authentication attempt failed for this reason, which the operator should see.
    Failed(String),
    /// The peer has authenticated this pair, so its stanzas are accepted.
    Authenticated(DomainPair),
    /// The peer refused to authenticate a local domain.
    AuthRefused(DomainPair, DialbackVerdict),
    /// Handle this stream management element from the peer.
    StreamManagement(StreamManagementElement),
    /// Send these final bytes and close the connection.
    End(Vec<u8>),
}

/// The negotiated state of an outbound stream.
pub(crate) struct NegotiatedOutboundStream {
    pub(crate) config: Arc<ClientStreamConfig>,
    pub(crate) policy: Arc<FederationPolicy>,
    pub(crate) framing: StreamFramer,
    pub(crate) peer_header: PeerStreamHeader,
    /// The authenticated domain pair.
    pub(crate) pair: DomainPair,
    /// The remote domain as the peer spells it.
    pub(crate) wire_remote: String,
    /// Whether the peer's certificate has proved its domain.
    pub(crate) is_certified: bool,
    pub(crate) is_bidirectional: bool,
    pub(crate) supports_piggybacking: bool,
    pub(crate) supports_stream_management: bool,
    pub(crate) max_stanza_size: Option<usize>,
}

/// The protocol state of an s2s stream.
pub(crate) struct S2sStream {
    config: Arc<ClientStreamConfig>,
    policy: Arc<FederationPolicy>,
    framing: StreamFramer,
    /// A random value. Together with `restart_count`, it forms the stream id (RFC 6120 §4.7.3).
    secret: String,
    restart_count: u32,
    peer_header: Option<PeerStreamHeader>,
    /// Checks the peer's certificate against a domain; `None` before TLS.
    certificate_check: Option<CertificateDomainCheckFn>,
    /// The remote domains that the certificate has proved. The others rely on dialback.
    certified: BTreeSet<String>,
    has_authenticated: bool,
    /// Whether this server opened the stream.
    is_outbound: bool,
    /// Both servers may send stanzas (XEP-0288).
    is_bidirectional: bool,
    /// The pairs that the peer has authenticated.
    pairs: DomainPairSet,
    verifying: usize,
    /// The domain pairs for which the peer has authenticated us, so that we may send their stanzas.
    accepted_pairs: DomainPairSet,
    /// The domain pairs for which we have sent a dialback key and await the peer's result.
    pending_dialback: BTreeSet<DomainPair>,
    /// Whether the peer accepts dialback for further domains on an established stream (XEP-0220 §2.6).
    supports_piggybacking: bool,
    /// Whether the peer supports stream management (XEP-0198).
    supports_stream_management: bool,
    /// The peer's stanza size limit (XEP-0478).
    max_stanza_size: Option<usize>,
    /// This side has sent its closing tag, and still reads what the peer had sent.
    is_closing: bool,
    has_ended: bool,
    /// The stream error that the peer sent.
    peer_error: Option<StreamError>,
    /// The peer's domain in punycode, if the peer writes it that way rather than in Unicode.
    ascii_peer: Option<String>,
    /// Whether to skip the log line when the connection ends. True if a failure was already logged,
    /// or if the peer connected only to verify a dialback key.
    is_end_explained: bool,
}

// === impl S2sStream ===

impl S2sStream {
    /// Creates an inbound stream. `secret` must be unguessable.
    pub(crate) fn new(
        config: Arc<ClientStreamConfig>,
        policy: Arc<FederationPolicy>,
        secret: String,
    ) -> Self {
        Self {
            framing: StreamFramer::new(&config.limits(false)),
            config,
            policy,
            secret,
            restart_count: 0,
            peer_header: None,
            certificate_check: None,
            certified: BTreeSet::new(),
            has_authenticated: false,
            is_outbound: false,
            is_bidirectional: false,
            pairs: DomainPairSet::default(),
            verifying: 0,
            accepted_pairs: DomainPairSet::default(),
            pending_dialback: BTreeSet::new(),
            supports_piggybacking: false,
            supports_stream_management: false,
            max_stanza_size: None,
            is_closing: false,
            has_ended: false,
            peer_error: None,
            ascii_peer: None,
            is_end_explained: false,
        }
    }

    /// Creates an outbound stream from its negotiated state.
    pub(crate) fn opened(
        opened: NegotiatedOutboundStream,
        proof: CertificateDomainCheckFn,
    ) -> Self {
        let mut stream = Self::new(opened.config, opened.policy, String::new());
        stream.framing = opened.framing;
        stream.peer_header = Some(opened.peer_header);
        stream.certificate_check = Some(proof);
        (stream.is_outbound, stream.is_bidirectional) = (true, opened.is_bidirectional);
        (
            stream.supports_piggybacking,
            stream.supports_stream_management,
        ) = (
            opened.supports_piggybacking,
            opened.supports_stream_management,
        );
        stream.max_stanza_size = opened.max_stanza_size;
        stream.ascii_peer = Some(opened.wire_remote).filter(|it| *it != opened.pair.remote);
        if opened.is_certified {
            stream.certified.insert(opened.pair.remote.clone());
        }
        if opened.is_bidirectional {
            // XEP-0288 §2.2: the server that we connected to counts as authenticated for its domain.
            stream.pairs.insert(opened.pair.clone());
        }
        stream.accepted_pairs.insert(opened.pair);
        stream
    }

    /// Restarts the stream after the TLS handshake (RFC 6120 §5.4.3.3).
    pub(crate) fn secured(&mut self, proof: CertificateDomainCheckFn) {
        self.certificate_check = Some(proof);
        self.peer_header = None;
        self.restart_count += 1;
        self.framing = StreamFramer::new(&self.config.limits(false));
    }

    /// The stream id, which the receiving server assigns (RFC 6120 §4.7.3).
    pub(crate) fn id(&self) -> String {
        let given = self.peer_header.as_ref().filter(|_| self.is_outbound);
        let given = given.and_then(|greeting| greeting.id.clone());
        given.unwrap_or_else(|| format!("{}-{}", self.secret, self.restart_count))
    }

    /// Whether the stream is established: it is outbound, or its peer has authenticated at least one domain.
    pub(crate) fn is_open(&self) -> bool {
        self.is_outbound || !self.pairs.is_empty()
    }

    pub(crate) fn is_outbound(&self) -> bool {
        self.is_outbound
    }

    pub(crate) fn is_bidirectional(&self) -> bool {
        self.is_bidirectional
    }

    pub(crate) fn supports_stream_management(&self) -> bool {
        self.supports_stream_management
    }

    /// Whether the peer accepts a stanza of this size.
    pub(crate) fn accepts_size(&self, bytes: usize) -> bool {
        self.max_stanza_size.is_none_or(|most| bytes <= most)
    }

    pub(crate) fn was_refused(&self) -> bool {
        self.peer_error.is_some()
    }

    pub(crate) fn peer_error(&self) -> Option<&StreamError> {
        self.peer_error.as_ref()
    }

    /// The peer's domain in punycode, if the peer writes it that way rather than in Unicode.
    pub(crate) fn ascii_peer(&self) -> Option<&str> {
        self.ascii_peer.as_deref()
    }

    /// Whether the peer named its domain but did not authenticate, and no reason for that has been logged.
    pub(crate) fn is_abandoned(&self) -> bool {
        !self.is_open() && !self.is_end_explained && self.peer().is_some()
    }

    /// The local domain that the peer's header names.
    pub(crate) fn local(&self) -> Option<&str> {
        self.peer_header.as_ref()?.to.as_deref()
    }

    /// The pairs that the peer has authenticated.
    pub(crate) fn pairs(&self) -> &DomainPairSet {
        &self.pairs
    }

    /// The domain that the peer's header claims.
    pub(crate) fn peer(&self) -> Option<&str> {
        self.peer_header.as_ref()?.from.as_deref()
    }

    /// The domain in the peer's header, if it is authenticated.
    pub(crate) fn authenticated_peer(&self) -> Option<&str> {
        let peer = self.peer()?;
        let mut pairs = self.pairs.iter();
        pairs.any(|(_, remote)| remote == peer).then_some(peer)
    }

    pub(crate) fn receive(&mut self, bytes: &[u8], effects: &mut Vec<S2sStreamEffect>) {
        self.framing.push(bytes);
        while !self.has_ended {
            let next = if self.receives_stanzas() {
                self.framing.next_or_skip()
            } else {
                let frame = self.framing.next_frame();
                frame.map(|frame| frame.map(FrameOrSkippedElement::Frame))
            };
            match next {
                Ok(Some(scanned)) => {
                    let handled = match scanned {
                        FrameOrSkippedElement::Frame(frame) => self.frame(frame, effects),
                        FrameOrSkippedElement::Skipped { head, cause } => {
                            self.reject_xml(&head, cause, effects)
                        }
                    };
                    if let Err(error) = handled {
                        self.fail(&error, effects);
                    }
                    if let Some(S2sStreamEffect::StartTls) = effects.last() {
                        return; // Bytes after `<starttls/>` were sent without TLS and are discarded.
                    }
                }
                Ok(None) => break,
                Err(refused) => self.fail(&stream_error(refused), effects),
            }
        }
        if self.is_closing {
            // This server has sent its closing tag, so it must not send anything more.
            effects.retain(|effect| !matches!(effect, S2sStreamEffect::Send(_)));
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

    /// Ends the stream with an error (RFC 6120 §4.9).
    pub(crate) fn fail(&mut self, error: &StreamError, effects: &mut Vec<S2sStreamEffect>) {
        if self.has_ended {
            return;
        }
        if error.condition != StreamCondition::SystemShutdown && !self.is_closing {
            self.report(format!("sent stream error {error}"), effects);
        }
        let mut out = Vec::new();
        if self.peer_header.is_none() {
            let name = self.policy.name();
            out.extend_from_slice(&header::write(Some(name), None, Some(&self.id()), true));
        }
        out.extend_from_slice(&error.to_bytes());
        out.extend_from_slice(END);
        self.end(out, effects);
    }

    /// Closes the stream gracefully (RFC 6120 §4.4) and keeps reading what the peer has sent.
    /// Returns false if it was already closing.
    pub(crate) fn close(&mut self, effects: &mut Vec<S2sStreamEffect>) -> bool {
        let is_new = !self.is_closing && !self.has_ended;
        if is_new {
            self.is_closing = true;
            effects.push(S2sStreamEffect::Send(END.to_vec()));
        }
        is_new
    }

    /// Closes the stream gracefully and stops reading.
    pub(crate) fn finish(&mut self, effects: &mut Vec<S2sStreamEffect>) {
        if !self.has_ended {
            self.end(END.to_vec(), effects);
        }
    }

    fn report(&mut self, cause: String, effects: &mut Vec<S2sStreamEffect>) {
        self.is_end_explained = true;
        effects.push(S2sStreamEffect::Failed(cause));
    }

    fn end(&mut self, last: Vec<u8>, effects: &mut Vec<S2sStreamEffect>) {
        self.has_ended = true;
        // If the closing tag was already sent, no further bytes may follow it.
        let last = if self.is_closing { Vec::new() } else { last };
        effects.push(S2sStreamEffect::End(last));
    }

    fn frame(
        &mut self,
        frame: StreamFrame,
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        match frame {
            StreamFrame::Whitespace => Ok(()),
            StreamFrame::End => {
                self.end(END.to_vec(), effects);
                Ok(())
            }
            StreamFrame::Header(bytes) => self.open(&bytes, effects),
            StreamFrame::Element(bytes) if self.is_open() && is_stanza(&bytes) => {
                self.stanza(bytes, effects)
            }
            StreamFrame::Element(bytes) => self.element(&bytes, effects),
        }
    }

    fn element(
        &mut self,
        bytes: &[u8],
        effects: &mut Vec<S2sStreamEffect>,
    ) -> Result<(), StreamError> {
        let Some(greeting) = &self.peer_header else {
            return Err(StreamCondition::BadFormat.into());
        };
        let element = greeting.element(bytes, self.framing.limits())?;
        match (element.name(), element.namespace()) {
            ("starttls", ns::TLS) if self.certificate_check.is_none() => {
                effects.push(S2sStreamEffect::Send(
                    format!("<proceed xmlns='{}'/>", ns::TLS).into(),
                ));
                effects.push(S2sStreamEffect::StartTls);
            }
            // XEP-0288 §2.1: a request for a bidirectional stream counts only after TLS.
            ("bidi", bidi::NAMESPACE) if !self.is_open() => {
                // Refuse a bidirectional stream if the peer wrote our domain in punycode. Our
                // stanzas spell `from` in Unicode, which the peer would take for a different,
                // unauthenticated domain.
                self.is_bidirectional =
                    self.certificate_check.is_some() && greeting.wire_to == greeting.to;
                self.max_stanza_size = header::max_stanza_size(&element);
            }
            ("auth", ns::SASL) if !self.is_outbound && !self.has_authenticated => {
                self.authenticate(&element, effects);
            }
            ("result" | "verify", dialback::NAMESPACE) if element.attribute("type").is_some() => {
                self.handle_dialback_response(&element, effects)?;
            }
            ("result", dialback::NAMESPACE) => self.handle_dialback_request(&element, effects)?,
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
                let management = StreamManagementElement::read(&element, self.is_outbound);
                let management = management.ok_or(StreamCondition::UnsupportedStanzaType)?;
                effects.push(S2sStreamEffect::StreamManagement(management));
            }
            // Ignore an unknown element on a stream that we opened: some servers send elements that were not
            // negotiated.
            (name, _) if self.is_outbound => {
                tracing::debug!(
                    name,
                    "ignored an unexpected element on an outbound s2s stream"
                );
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

impl fmt::Debug for S2sStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("S2sStream")
            .field("id", &self.id())
            .field("pairs", &self.pairs)
            .finish_non_exhaustive()
    }
}

//! One stream of a component, from its first byte to its last, without I/O (XEP-0114 §3).
//!
//! ```text
//! header → handshake → stanzas → end
//! ```

mod addressing;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rookery_stanza::{InvalidStanza, Stanza, StanzaParseError, StreamCondition, StreamError, ns};
use rookery_stream::{ClientStreamConfig, StreamFrame, StreamFramer, stream_error};
use rookery_xml::{Element, StreamNamespaces, read_header};

use self::addressing::AddressingError;
use crate::header::{self, ACCEPT, ComponentStreamHeader};
use crate::secret::ComponentSecret;

/// Approximate maximum number of actions that one call of [`ComponentStream::receive`] produces.
const MAX_EFFECTS_PER_CALL: usize = 64;
/// The end tag of the server's streams.
const END: &[u8] = b"</stream:stream>";

/// Looks up the configured components.
pub(crate) trait ComponentSecretLookup: Send + Sync + std::fmt::Debug {
    /// The secret of the component with this normalised domain.
    fn secret(&self, component: &str) -> Option<ComponentSecret>;
}

/// An action that a component stream asks the I/O layer to perform. Actions are performed in order.
#[derive(Debug)]
pub(crate) enum ComponentStreamEffect {
    /// Write these bytes.
    Send(Bytes),
    /// The peer has authenticated as this component, and now owns its queue.
    Authenticated(String),
    /// Route this stanza from the component. It has a recipient, and a sender in the component's domain.
    Stanza(Stanza),
    /// A stanza to answer with an error; the stream continues.
    Fault(Box<InvalidStanza>),
    /// The stream is closing: stop writing queued stanzas.
    Closing(ComponentCloseReason),
    /// Both sides have closed the stream: close the connection.
    Disconnect,
}

/// Why a stream ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ComponentCloseReason {
    /// The component closed the stream, or sent a stream error.
    ByPeer,
    /// The server closes the stream by sending this error to the component.
    Error(StreamError),
}

/// The server's side of one component stream (XEP-0114), as a state machine without I/O.
#[derive(Debug)]
pub(crate) struct ComponentStream {
    config: Arc<ClientStreamConfig>,
    directory: Arc<dyn ComponentSecretLookup>,
    framing: StreamFramer,
    state: ComponentStreamState,
    /// The stream id, which must be unguessable.
    id: String,
    peer_header: Option<AcceptedComponentHeader>,
    /// The secret that the component has proved.
    secret: Option<ComponentSecret>,
    /// Whether the last call to `receive` stopped early, at `MAX_EFFECTS_PER_CALL`, so that input
    /// may be left in the buffer.
    has_more: bool,
    /// The time from which the next timeout is counted. Before the handshake, this is when the
    /// component connected. Afterwards it is the last input or the last keepalive sent.
    since: Instant,
}

/// The component's header, with the namespaces for parsing its stanzas.
#[derive(Debug)]
struct AcceptedComponentHeader {
    header: ComponentStreamHeader,
    client_namespaces: StreamNamespaces,
}

/// The negotiation state of a component stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ComponentStreamState {
    /// Waiting for the component's stream header.
    Header,
    /// Waiting for the component's `<handshake/>`.
    Handshake,
    /// The component is authenticated, and stanzas are exchanged.
    Open,
    /// Waiting for the component's closing tag, until this deadline.
    Closing(Instant),
    /// The stream is closed.
    Closed,
}

// === impl ComponentStream ===

impl ComponentStream {
    /// Creates the stream for a newly accepted connection. `id` must be unguessable.
    pub(crate) fn new(
        config: Arc<ClientStreamConfig>,
        directory: Arc<dyn ComponentSecretLookup>,
        id: String,
        now: Instant,
    ) -> Self {
        Self {
            framing: StreamFramer::new(&config.limits(false)),
            config,
            directory,
            state: ComponentStreamState::Header,
            id,
            peer_header: None,
            secret: None,
            has_more: false,
            since: now,
        }
    }

    /// Processes input from the component. While [`has_more`](Self::has_more) is true, call it again before reading.
    pub(crate) fn receive(
        &mut self,
        bytes: &[u8],
        now: Instant,
        effects: &mut Vec<ComponentStreamEffect>,
    ) {
        if self.state == ComponentStreamState::Closed {
            return;
        }
        if self.state == ComponentStreamState::Open {
            self.since = now;
        }
        self.framing.push(bytes);
        self.has_more = false;
        let enough = effects.len().saturating_add(MAX_EFFECTS_PER_CALL);
        while self.state != ComponentStreamState::Closed {
            if effects.len() >= enough {
                self.has_more = true;
                return;
            }
            match self.framing.next_frame() {
                Ok(Some(frame)) => self.frame(frame, now, effects),
                Ok(None) => break,
                Err(refused) => self.fail(stream_error(refused), now, effects),
            }
        }
        if self.sent_too_much() {
            let error = StreamError::new(StreamCondition::PolicyViolation);
            let error = error.with_text("too many bytes before the handshake");
            self.fail(error, now, effects);
        }
    }

    /// Ends the stream with this error.
    pub(crate) fn shut_down(
        &mut self,
        error: StreamError,
        now: Instant,
        effects: &mut Vec<ComponentStreamEffect>,
    ) {
        self.fail(error, now, effects);
    }

    /// Whether the component has authenticated with the secret that `component` has now.
    pub(crate) fn has_current_secret(&self, component: &str) -> bool {
        self.secret == self.directory.secret(component)
    }

    /// Handles the timer that expires at [`deadline`](Self::deadline).
    pub(crate) fn tick(&mut self, now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        if self.deadline().is_none_or(|deadline| now < deadline) {
            return;
        }
        match self.state {
            // RFC 6120 §4.6.1: a whitespace keepalive detects a dead connection.
            ComponentStreamState::Open => {
                effects.push(ComponentStreamEffect::Send(Bytes::from_static(b" ")));
                self.since = now;
            }
            ComponentStreamState::Closing(_) => self.disconnect(effects),
            _ => self.fail(StreamCondition::ConnectionTimeout.into(), now, effects),
        }
    }

    /// When [`tick`](Self::tick) must next be called, unless input arrives first.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let seconds = match self.state {
            ComponentStreamState::Open if self.config.keepalive_seconds == 0 => return None,
            ComponentStreamState::Open => self.config.keepalive_seconds,
            ComponentStreamState::Closing(deadline) => return Some(deadline),
            ComponentStreamState::Closed => return None,
            ComponentStreamState::Header | ComponentStreamState::Handshake => {
                self.config.negotiation_timeout_seconds
            }
        };
        self.since.checked_add(Duration::from_secs(seconds))
    }

    /// Whether unprocessed input may be left in the buffer. To process it, call
    /// [`receive`](Self::receive) with an empty slice.
    pub(crate) fn has_more(&self) -> bool {
        self.has_more && self.state != ComponentStreamState::Closed
    }

    /// Whether the stream has ended or is about to.
    pub(crate) fn is_ending(&self) -> bool {
        matches!(
            self.state,
            ComponentStreamState::Closing(_) | ComponentStreamState::Closed
        )
    }

    /// Whether an unauthenticated peer has exceeded its byte limit (RFC 6120 §13.12).
    fn sent_too_much(&self) -> bool {
        let bytes = self.framing.taken().saturating_add(self.framing.buffered());
        let unproved = matches!(
            self.state,
            ComponentStreamState::Header | ComponentStreamState::Handshake
        );
        unproved && bytes > self.config.max_bytes_before_auth
    }

    fn frame(
        &mut self,
        frame: StreamFrame,
        now: Instant,
        effects: &mut Vec<ComponentStreamEffect>,
    ) {
        match (self.state, frame) {
            (ComponentStreamState::Closing(_), StreamFrame::End) => self.disconnect(effects),
            (ComponentStreamState::Closing(_) | ComponentStreamState::Closed, _)
            | (_, StreamFrame::Whitespace) => {}
            (ComponentStreamState::Header, StreamFrame::Header(bytes)) => {
                self.open(&bytes, now, effects);
            }
            (_, StreamFrame::End) => {
                effects.push(ComponentStreamEffect::Closing(ComponentCloseReason::ByPeer));
                effects.push(ComponentStreamEffect::Send(Bytes::from_static(END)));
                self.disconnect(effects);
            }
            (ComponentStreamState::Handshake, StreamFrame::Element(bytes)) => {
                self.handshake(&bytes, now, effects);
            }
            (ComponentStreamState::Open, StreamFrame::Element(bytes)) => {
                self.stanza(bytes, now, effects);
            }
            (_, StreamFrame::Header(_) | StreamFrame::Element(_)) => self.unsupported(now, effects),
        }
    }

    /// Handles the component's header and answers with ours.
    fn open(&mut self, header: &[u8], now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        let header = match read_header(header, self.framing.limits()) {
            Ok(header) => header,
            Err(refused) => return self.fail(stream_error(refused), now, effects),
        };
        let greeting = match ComponentStreamHeader::read(header) {
            Ok(greeting) if self.directory.secret(&greeting.component).is_some() => greeting,
            Ok(_) => return self.fail(StreamCondition::HostUnknown.into(), now, effects),
            Err(condition) => return self.fail(condition.into(), now, effects),
        };
        self.send_header(Some(&greeting.component), effects);
        self.peer_header = Some(AcceptedComponentHeader {
            client_namespaces: greeting.client_namespaces(),
            header: greeting,
        });
        self.state = ComponentStreamState::Handshake;
    }

    fn send_header(&self, from: Option<&str>, effects: &mut Vec<ComponentStreamEffect>) {
        let mut out = Vec::with_capacity(256);
        header::write(from, &self.id, &mut out);
        effects.push(ComponentStreamEffect::Send(out.into()));
    }

    /// Verifies the handshake. Any other element before it is `not-authorized` (RFC 6120 §4.9.3.12).
    fn handshake(&mut self, bytes: &[u8], now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        let Some(AcceptedComponentHeader {
            header: greeting, ..
        }) = &self.peer_header
        else {
            return;
        };
        let element = match Element::parse(bytes, &greeting.declared, self.framing.limits()) {
            Ok(element) => element,
            Err(refused) => return self.fail(stream_error(refused), now, effects),
        };
        let secret = self.directory.secret(&greeting.component);
        let is_proof =
            |secret: &ComponentSecret| secret.is_proved_by(element.text().trim(), &self.id);
        if element.is("error", ns::STREAM) {
            return self.peer_failed(&element, now, effects);
        }
        if !element.is("handshake", ACCEPT) || !secret.as_ref().is_some_and(is_proof) {
            return self.fail(StreamCondition::NotAuthorized.into(), now, effects);
        }
        effects.push(ComponentStreamEffect::Authenticated(
            greeting.component.clone(),
        ));
        effects.push(ComponentStreamEffect::Send(Bytes::from_static(
            b"<handshake/>",
        )));
        self.framing.set_limits(&self.config.limits(true));
        self.state = ComponentStreamState::Open;
        self.secret = secret;
        self.since = now;
    }

    fn stanza(&mut self, bytes: Bytes, now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        let Some(opened) = &self.peer_header else {
            return;
        };
        let (component, limits) = (&opened.header.component, self.framing.limits());
        let parsed = match Stanza::parse(bytes.clone(), &opened.client_namespaces, limits) {
            Ok(stanza) if !declares_content_namespace(&stanza) => Ok(stanza),
            Ok(_) | Err(StanzaParseError::InvalidNamespace | StanzaParseError::InvalidFrom) => {
                self.parse_as_declared(&bytes)
            }
            Err(error) => Err(error),
        };
        match parsed {
            Ok(mut stanza) => {
                if stanza.lang.is_none() {
                    stanza.lang.clone_from(&opened.header.lang);
                }
                match addressing::check(&stanza, component) {
                    Ok(()) => effects.push(ComponentStreamEffect::Stanza(stanza)),
                    Err(AddressingError::UnescapedSender) => {
                        effects.push(ComponentStreamEffect::Fault(addressing::sender_malformed(
                            stanza,
                        )));
                    }
                    Err(AddressingError::Stream(fault)) => self.fail(fault.into(), now, effects),
                }
            }
            Err(StanzaParseError::Stanza(fault)) => {
                match addressing::check(&fault.stanza, component) {
                    Err(AddressingError::Stream(StreamCondition::InvalidFrom)) => {
                        self.fail(StreamCondition::InvalidFrom.into(), now, effects);
                    }
                    Err(AddressingError::UnescapedSender) => {
                        effects.push(ComponentStreamEffect::Fault(addressing::sender_malformed(
                            fault.stanza,
                        )));
                    }
                    _ => effects.push(ComponentStreamEffect::Fault(fault)),
                }
            }
            Err(StanzaParseError::UnsupportedStanzaType) => {
                self.handle_non_stanza(&bytes, now, effects);
            }
            Err(StanzaParseError::InvalidNamespace) => {
                self.fail(StreamCondition::InvalidNamespace.into(), now, effects);
            }
            Err(StanzaParseError::InvalidFrom) => {
                self.fail(StreamCondition::InvalidFrom.into(), now, effects);
            }
            Err(StanzaParseError::Xml(refused)) => self.fail(stream_error(refused), now, effects),
        }
    }

    /// Slow path: parses a stanza into an element tree and converts it to `jabber:client`. Used if
    /// the stanza declares `jabber:component:accept` itself, or has a malformed `from`.
    fn parse_as_declared(&self, bytes: &[u8]) -> Result<Stanza, StanzaParseError> {
        let Some(AcceptedComponentHeader {
            header: greeting, ..
        }) = &self.peer_header
        else {
            return Err(StanzaParseError::InvalidNamespace);
        };
        let element = Element::parse(bytes, &greeting.declared, self.framing.limits())?;
        let mut element = element.with_namespace_replaced(ACCEPT, ns::CLIENT);
        match Stanza::parse_trusted(element.to_bytes(ns::CLIENT)) {
            Err(StanzaParseError::InvalidFrom) => {
                element.remove_attribute("from");
                let stanza = Stanza::parse_trusted(element.to_bytes(ns::CLIENT))?;
                Err(StanzaParseError::Stanza(addressing::sender_malformed(
                    stanza,
                )))
            }
            parsed => parsed,
        }
    }

    /// Handles a top-level element that is not a stanza.
    fn handle_non_stanza(
        &mut self,
        bytes: &[u8],
        now: Instant,
        effects: &mut Vec<ComponentStreamEffect>,
    ) {
        let Some(AcceptedComponentHeader {
            header: greeting, ..
        }) = &self.peer_header
        else {
            return;
        };
        match Element::parse(bytes, &greeting.declared, self.framing.limits()) {
            Ok(element) if element.is("error", ns::STREAM) => {
                self.peer_failed(&element, now, effects);
            }
            _ => self.unsupported(now, effects),
        }
    }

    /// Handles a stream error from the component: both sides close the stream (RFC 6120 §4.9.1.1).
    fn peer_failed(
        &mut self,
        error: &Element,
        now: Instant,
        effects: &mut Vec<ComponentStreamEffect>,
    ) {
        let error = StreamError::parse(error);
        tracing::debug!(stream = self.id, %error, "a component sent a stream error; closing its stream");
        effects.push(ComponentStreamEffect::Closing(ComponentCloseReason::ByPeer));
        effects.push(ComponentStreamEffect::Send(Bytes::from_static(END)));
        self.await_end(now);
    }

    /// Closes the stream with `unsupported-stanza-type` (RFC 6120 §4.9.3.24).
    fn unsupported(&mut self, now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        self.fail(StreamCondition::UnsupportedStanzaType.into(), now, effects);
    }

    /// Closes the stream with an error, after sending our header if that has not happened yet (RFC 6120 §4.9.1.2).
    fn fail(&mut self, error: StreamError, now: Instant, effects: &mut Vec<ComponentStreamEffect>) {
        if self.is_ending() {
            return;
        }
        if self.state == ComponentStreamState::Header {
            self.send_header(None, effects);
        }
        let mut out = error.to_bytes().to_vec();
        out.extend_from_slice(END);
        effects.push(ComponentStreamEffect::Closing(ComponentCloseReason::Error(
            error,
        )));
        effects.push(ComponentStreamEffect::Send(out.into()));
        self.await_end(now);
    }

    fn await_end(&mut self, now: Instant) {
        let patience = Duration::from_secs(self.config.close_timeout_seconds);
        self.state = ComponentStreamState::Closing(now.checked_add(patience).unwrap_or(now));
    }

    fn disconnect(&mut self, effects: &mut Vec<ComponentStreamEffect>) {
        effects.push(ComponentStreamEffect::Disconnect);
        self.state = ComponentStreamState::Closed;
    }
}

/// Whether a child of the stanza explicitly declares the namespace `jabber:component:accept`.
fn declares_content_namespace(stanza: &Stanza) -> bool {
    let mut names = stanza.names().iter();
    names.any(|name| name.namespace() == ACCEPT)
}

#[cfg(test)]
mod tests;

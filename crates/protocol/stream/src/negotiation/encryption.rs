//! STARTTLS negotiation (RFC 6120 §5).

use bytes::Bytes;
use rookery_stanza::ns;
use rookery_xml::Element;

use super::{StreamNegotiation, StreamNegotiationState};
use crate::effect::{StreamEffect, StreamEndReason};
use crate::service::StreamTlsDetails;

impl StreamNegotiation {
    /// Handles `<starttls/>` (RFC 6120 §5.4.2).
    ///
    /// Refuses it if STARTTLS was not offered, or if the client has sent more plain text after it
    /// (forbidden by §5.3.3 and §5.4.3.1). That text would be mistaken for input protected by TLS.
    ///
    /// COMPAT: go-sendxmpp (go-xmpp) sends a line feed after `<starttls/>`, as after every element.
    /// So trailing white space is ignored, which is harmless.
    pub(super) fn starttls(&mut self, request: &Element, effects: &mut Vec<StreamEffect>) {
        self.framing.skip_whitespace();
        let acceptable = self.offered_starttls().is_some()
            && matches!(self.state, StreamNegotiationState::Features)
            && self.framing.buffered() == 0
            && request.children().next().is_none();
        if !acceptable {
            return self.refuse_starttls(effects);
        }
        effects.push(StreamEffect::Send(tls_element("proceed")));
        effects.push(StreamEffect::StartTls);
        self.state = StreamNegotiationState::Handshake;
    }

    /// Refuses STARTTLS: sends `<failure/>`, then closes the stream and the connection (RFC 6120 §5.4.2.2).
    fn refuse_starttls(&mut self, effects: &mut Vec<StreamEffect>) {
        let mut out = tls_element("failure").to_vec();
        out.extend_from_slice(super::closing::END);
        effects.push(StreamEffect::Closing(StreamEndReason::StartTlsRefused));
        effects.push(StreamEffect::Send(out.into()));
        self.disconnect(effects);
    }

    /// Discards all state from before the handshake and expects a new stream (§5.4.3.3).
    pub(super) fn tls_established(&mut self, facts: StreamTlsDetails) {
        if matches!(self.state, StreamNegotiationState::Handshake) {
            self.forget_stream();
            self.tls = Some(Box::new(facts));
            self.state = StreamNegotiationState::Header;
        }
    }

    /// Resets the stream state for a stream restart (§4.3.3).
    pub(super) fn forget_stream(&mut self) {
        self.stream = None;
        self.offered = None;
        let limits = self.config.limits(self.account.is_some());
        self.framing.restart(&limits);
    }
}

fn tls_element(name: &'static str) -> Bytes {
    Element::new(name, ns::TLS).to_bytes(ns::CLIENT)
}

//! STARTTLS negotiation (RFC 6120 §5).

use bytes::Bytes;
use rookery_stanza::ns;
use rookery_xml::Element;

use super::{Negotiation, State};
use crate::effect::{Effect, Ending};
use crate::service::TlsFacts;

impl Negotiation {
    /// Handles `<starttls/>` (§5.4.2).
    ///
    /// Refuses it if STARTTLS was not offered or more plain text follows, which would be mistaken for encrypted input.
    /// §5.3.3 and §5.4.3.1 forbid a client to send such text.
    ///
    /// COMPAT: go-sendxmpp (go-xmpp) ends each element with a line feed, this one too. White space is
    /// dropped, which is harmless.
    pub(super) fn starttls(&mut self, request: &Element, effects: &mut Vec<Effect>) {
        self.framing.skip_whitespace();
        let acceptable = self.offered_starttls().is_some()
            && matches!(self.state, State::Features)
            && self.framing.buffered() == 0
            && request.children().next().is_none();
        if !acceptable {
            return self.refuse_starttls(effects);
        }
        effects.push(Effect::Send(tls_element("proceed")));
        effects.push(Effect::StartTls);
        self.state = State::Handshake;
    }

    /// Refuses STARTTLS: sends `<failure/>`, then closes the stream and the connection (RFC 6120 §5.4.2.2).
    fn refuse_starttls(&mut self, effects: &mut Vec<Effect>) {
        let mut out = tls_element("failure").to_vec();
        out.extend_from_slice(super::closing::END);
        effects.push(Effect::Closing(Ending::StartTlsRefused));
        effects.push(Effect::Send(out.into()));
        self.disconnect(effects);
    }

    /// Discards all state from before the handshake and expects a new stream (§5.4.3.3).
    pub(super) fn tls_established(&mut self, facts: TlsFacts) {
        if matches!(self.state, State::Handshake) {
            self.forget_stream();
            self.tls = Some(Box::new(facts));
            self.state = State::Header;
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

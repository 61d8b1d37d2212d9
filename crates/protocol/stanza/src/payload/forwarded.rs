//! XEP-0297: Stanza Forwarding.

use super::delay::DelayedDelivery;
use crate::{Stanza, StanzaParseError, ns};
use bytes::Bytes;
use rookery_xml::Element;

/// A stanza that is forwarded inside another stanza (XEP-0297).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForwardedStanza {
    /// When the forwarding entity received the stanza.
    pub delay: Option<DelayedDelivery>,
    /// The forwarded stanza, serialised by [`Stanza::write`] and copied without parsing. Empty for
    /// a message that was deleted from an archive (XEP-0313 §3.2).
    pub stanza: Bytes,
}

/// Why a `<forwarded/>` element is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ForwardedStanzaError {
    /// The element has the wrong name or namespace.
    #[error("expected a <forwarded/> element")]
    OtherElement,
    /// The `<forwarded/>` element does not hold exactly one stanza.
    #[error("expected exactly one forwarded stanza")]
    NotOneStanza,
    /// The child of `<forwarded/>` is not a valid `jabber:client` stanza.
    #[error(transparent)]
    Stanza(#[from] StanzaParseError),
}

impl ForwardedStanza {
    /// The name of the `<forwarded/>` element.
    pub const NAME: &'static str = "forwarded";

    /// Wraps a stanza for forwarding.
    pub fn new(stanza: &Stanza) -> Self {
        let mut written = Vec::with_capacity(stanza.size());
        stanza.write(&mut written);
        Self {
            delay: None,
            stanza: written.into(),
        }
    }

    /// Sets the time at which the stanza was received (§3.2, rule 2).
    pub fn with_delay(mut self, delay: DelayedDelivery) -> Self {
        self.delay = Some(delay);
        self
    }

    /// Parses the forwarded stanza.
    ///
    /// # Errors
    /// See [`StanzaParseError`].
    pub fn stanza(&self) -> Result<Stanza, StanzaParseError> {
        Stanza::parse_trusted(self.stanza.clone())
    }

    /// Appends the `<forwarded/>` element. The inner stanza declares the namespace `jabber:client` (§3.2, rule 3).
    pub fn write(&self, out: &mut Vec<u8>) {
        self.write_around(&self.stanza, out);
    }

    /// Like `write`, but first normalises the XML of the archived stanza. Older server versions
    /// stored XML that some clients reject.
    pub(crate) fn write_archived(&self, out: &mut Vec<u8>) {
        self.write_around(&Stanza::normalise_stored(&self.stanza), out);
    }

    fn write_around(&self, stanza: &Bytes, out: &mut Vec<u8>) {
        out.reserve(stanza.len() + 200);
        out.extend_from_slice(b"<forwarded xmlns='urn:xmpp:forward:0'>");
        if let Some(delay) = &self.delay {
            delay.to_element().write(ns::FORWARD, out);
        }
        write_nested(stanza, out);
        out.extend_from_slice(b"</forwarded>");
    }

    /// Parses a `<forwarded/>` element.
    ///
    /// # Errors
    /// See [`ForwardedStanzaError`].
    pub fn parse(element: &Element) -> Result<Self, ForwardedStanzaError> {
        if !element.is(Self::NAME, ns::FORWARD) {
            return Err(ForwardedStanzaError::OtherElement);
        }
        let mut stanzas = element
            .children()
            .filter(|child| !child.is(DelayedDelivery::NAME, ns::DELAY));
        let (Some(stanza), None) = (stanzas.next(), stanzas.next()) else {
            return Err(ForwardedStanzaError::NotOneStanza);
        };
        let stanza = Stanza::parse_trusted(stanza.to_bytes(ns::CLIENT))?;
        Ok(Self {
            delay: element
                .child(DelayedDelivery::NAME, ns::DELAY)
                .and_then(DelayedDelivery::parse),
            ..Self::new(&stanza)
        })
    }
}

/// Writes a serialised stanza inside an element of another namespace.
pub(super) fn write_nested(stanza: &[u8], out: &mut Vec<u8>) {
    let name_ends = |byte: &u8| matches!(byte, b' ' | b'/' | b'>');
    if let Some(name) = stanza.iter().position(name_ends) {
        let (tag, rest) = stanza.split_at(name);
        out.extend_from_slice(tag);
        out.extend_from_slice(b" xmlns='jabber:client'");
        out.extend_from_slice(rest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MessageType;
    use proptest::prelude::*;

    fn written(forwarded: &ForwardedStanza) -> String {
        let mut out = Vec::new();
        forwarded.write(&mut out);
        String::from_utf8(out).unwrap()
    }

    fn parse(xml: &str) -> Result<ForwardedStanza, ForwardedStanzaError> {
        ForwardedStanza::parse(&Element::parse_str(xml).unwrap())
    }

    const EXAMPLE: &str = "<forwarded xmlns='urn:xmpp:forward:0'>\
        <delay xmlns='urn:xmpp:delay' stamp='2010-07-10T23:08:25Z'/>\
        <message xmlns='jabber:client' from='juliet@capulet.lit/orchard' to='romeo@montague.lit' id='0202197' \
        type='chat'><body>Yet I should kill thee with much cherishing.</body>\
        <mood xmlns='http://jabber.org/protocol/mood'><amorous/></mood></message></forwarded>";

    #[test]
    fn example_of_s3_1_reads_and_writes() {
        let forwarded = parse(EXAMPLE).unwrap();
        assert_eq!(written(&forwarded), EXAMPLE);
        let stanza = forwarded.stanza().unwrap();
        assert_eq!(stanza.id.as_deref(), Some("0202197"));
        assert!(stanza.has("mood", "http://jabber.org/protocol/mood"));
        assert_eq!(forwarded.delay.unwrap().stamp, 1_278_803_305_000);
    }

    #[test]
    fn forwarded_stanza_always_declares_its_namespace_s3_2() {
        let empty = ForwardedStanza::new(&Stanza::message(MessageType::Normal));
        let xml =
            "<forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client'/></forwarded>";
        assert_eq!(written(&empty), xml);
        let prefixed = "<message xmlns:x='urn:example:x' x:y='1'><x:z/></message>";
        let stanza = Stanza::parse_trusted(prefixed.into()).unwrap();
        let element = Element::parse_str(&written(&ForwardedStanza::new(&stanza))).unwrap();
        let message = element.child("message", ns::CLIENT).unwrap();
        assert_eq!(message.attribute_ns("y", "urn:example:x"), Some("1"));
        assert!(message.child("z", "urn:example:x").is_some());
    }

    #[test]
    fn removed_message_is_forwarded_as_an_empty_element_xep0313_s3_2() {
        let removed = ForwardedStanza {
            delay: None,
            stanza: Bytes::new(),
        };
        assert_eq!(
            written(&removed),
            "<forwarded xmlns='urn:xmpp:forward:0'></forwarded>"
        );
    }

    #[test]
    fn forwarded_element_without_exactly_one_stanza_is_rejected() {
        assert!(matches!(
            parse("<forwarded xmlns='urn:xmpp:forward:0'/>"),
            Err(ForwardedStanzaError::NotOneStanza)
        ));
        assert!(matches!(
            parse("<forwarded xmlns='urn:example:f'/>"),
            Err(ForwardedStanzaError::OtherElement)
        ));
        let wrong = "<forwarded xmlns='urn:xmpp:forward:0'><message/></forwarded>";
        assert!(matches!(parse(wrong), Err(ForwardedStanzaError::Stanza(_))));
        let two = "<forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client'/>\
            <message xmlns='jabber:client'/></forwarded>";
        assert!(matches!(
            parse(two),
            Err(ForwardedStanzaError::NotOneStanza)
        ));
    }

    proptest! {
        #[test]
        fn forwarded_stanzas_round_trip(id in "[ -~]{0,20}", body in "[ -~äé€]{0,40}", stamp in prop::option::of(0_i64..4_000_000_000_000)) {
            let body = Element::new("body", ns::CLIENT).with_text(body);
            let stanza = Stanza::message(MessageType::Chat).with_id(id).with_payload(body);
            let delay = stamp.map(|stamp| DelayedDelivery { from: None, stamp, reason: None });
            let forwarded = ForwardedStanza { delay, ..ForwardedStanza::new(&stanza) };
            prop_assert_eq!(parse(&written(&forwarded)).unwrap(), forwarded);
        }
    }
}

//! XEP-0280: Message Carbons.

use super::forwarded::{ForwardedStanza, ForwardedStanzaError};
use crate::{BareJid, MessageType, Stanza, ns};
use rookery_xml::Element;

/// A client's request to enable or disable carbons (§4, §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CarbonsToggle {
    /// `<enable/>`: start sending carbon copies to this client.
    Enable,
    /// `<disable/>`: stop sending carbon copies to this client.
    Disable,
}

/// Whether the copied message was sent or received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CarbonDirection {
    /// Another client of the account sent the message (§8).
    Sent,
    /// Another client of the account received the message (§7).
    Received,
}

/// A copy of a message for another client of the same account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CarbonPayload {
    /// Whether the message was sent or received.
    pub direction: CarbonDirection,
    /// The message that is copied.
    pub message: ForwardedStanza,
}

/// Why a carbon element is invalid.
#[derive(Debug, thiserror::Error)]
pub enum CarbonError {
    /// The element has the wrong name or namespace.
    #[error("expected a carbons <sent/> or <received/> element")]
    OtherElement,
    /// The carbon has no `<forwarded/>` child.
    #[error("the carbon has no <forwarded/> child")]
    NothingForwarded,
    /// The `<forwarded/>` child of the carbon is invalid.
    #[error(transparent)]
    Forwarded(#[from] ForwardedStanzaError),
}

/// `<private/>`: the message is not to be copied (§9).
pub const PRIVATE: &str = "private";

impl CarbonsToggle {
    /// The element name: `enable` or `disable`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Enable => "enable",
            Self::Disable => "disable",
        }
    }

    /// Builds the `<enable/>` or `<disable/>` element.
    pub fn to_element(self) -> Element {
        Element::new(self.as_str(), ns::CARBONS)
    }

    /// Parses `<enable/>` or `<disable/>`. Returns `None` for any other element.
    pub fn parse(element: &Element) -> Option<Self> {
        [Self::Enable, Self::Disable]
            .into_iter()
            .find(|switch| element.is(switch.as_str(), ns::CARBONS))
    }
}

impl CarbonDirection {
    /// The element name: `sent` or `received`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Received => "received",
        }
    }
}

impl CarbonPayload {
    /// Creates a carbon copy of a message.
    pub fn new(direction: CarbonDirection, message: &Stanza) -> Self {
        Self {
            direction,
            message: ForwardedStanza::new(message),
        }
    }

    /// Wraps the carbon in a message from the account's bare JID. `kind` is the type of the
    /// original message (§7, §8). The message has no `to`, so that its payload can be shared by the
    /// copies for all clients.
    pub fn into_message(self, account: &BareJid, kind: MessageType) -> Stanza {
        let mut carrier = Stanza::message(kind).with_from(account.to_jid());
        let name = self.direction.as_str();
        carrier.add_written(ns::CARBONS, name, |out| self.write(out));
        carrier
    }

    fn write(&self, out: &mut Vec<u8>) {
        let name = self.direction.as_str().as_bytes();
        out.extend_from_slice(b"<");
        out.extend_from_slice(name);
        out.extend_from_slice(b" xmlns='urn:xmpp:carbons:2'>");
        self.message.write(out);
        out.extend_from_slice(b"</");
        out.extend_from_slice(name);
        out.extend_from_slice(b">");
    }

    /// Parses a `<sent/>` or `<received/>` element. The caller must check the sender before trusting it (§11).
    ///
    /// # Errors
    /// See [`CarbonError`].
    pub fn parse(element: &Element) -> Result<Self, CarbonError> {
        let direction = [CarbonDirection::Sent, CarbonDirection::Received]
            .into_iter()
            .find(|direction| element.is(direction.as_str(), ns::CARBONS))
            .ok_or(CarbonError::OtherElement)?;
        let forwarded = element
            .child(ForwardedStanza::NAME, ns::FORWARD)
            .ok_or(CarbonError::NothingForwarded)?;
        Ok(Self {
            direction,
            message: ForwardedStanza::parse(forwarded)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Jid;
    use proptest::prelude::*;

    fn romeo() -> BareJid {
        BareJid::parse("romeo@montague.example").unwrap()
    }

    fn written(stanza: &Stanza) -> String {
        let mut out = Vec::new();
        stanza.write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn requests_of_s4_and_s5_read_and_write() {
        for (xml, switch) in [
            (
                "<enable xmlns='urn:xmpp:carbons:2'/>",
                CarbonsToggle::Enable,
            ),
            (
                "<disable xmlns='urn:xmpp:carbons:2'/>",
                CarbonsToggle::Disable,
            ),
        ] {
            assert_eq!(
                CarbonsToggle::parse(&Element::parse_str(xml).unwrap()),
                Some(switch)
            );
            assert_eq!(switch.to_element().to_bytes(""), xml.as_bytes());
        }
        let sm = Element::parse_str("<enable xmlns='urn:xmpp:sm:3'/>").unwrap();
        assert_eq!(CarbonsToggle::parse(&sm), None);
    }

    #[test]
    fn received_message_of_s7_is_copied() {
        let original = "<message from='juliet@capulet.example/balcony' to='romeo@montague.example/garden' type='chat'>\
            <body>What man art thou</body><thread>0e3141cd80894871a68e6fe6b1ec56fa</thread></message>";
        let original = Stanza::parse_trusted(original.into()).unwrap();
        let carbon = CarbonPayload::new(CarbonDirection::Received, &original);
        let home = Jid::parse("romeo@montague.example/home").unwrap();
        let copy = carbon
            .clone()
            .into_message(&romeo(), MessageType::Chat)
            .with_to(home);
        assert_eq!(
            written(&copy),
            "<message from='romeo@montague.example' to='romeo@montague.example/home' type='chat'>\
             <received xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'>\
             <message xmlns='jabber:client' from='juliet@capulet.example/balcony' \
             to='romeo@montague.example/garden' type='chat'><body>What man art thou</body>\
             <thread>0e3141cd80894871a68e6fe6b1ec56fa</thread></message>\
             </forwarded></received></message>"
        );
        let element = copy.child("received", ns::CARBONS).unwrap().unwrap();
        assert_eq!(CarbonPayload::parse(&element).unwrap(), carbon);
    }

    #[test]
    fn copies_for_several_clients_share_their_payload() {
        let original =
            Stanza::message(MessageType::Chat).with_payload(Element::new("body", ns::CLIENT));
        let copy = CarbonPayload::new(CarbonDirection::Sent, &original)
            .into_message(&romeo(), MessageType::Chat);
        let other = copy
            .clone()
            .with_to(Jid::parse("romeo@montague.example/garden").unwrap());
        assert_eq!(copy.payload().as_ptr(), other.payload().as_ptr());
    }

    #[test]
    fn invalid_carbons_are_rejected() {
        let parse = |xml: &str| CarbonPayload::parse(&Element::parse_str(xml).unwrap());
        assert!(matches!(
            parse("<sent xmlns='urn:example:x'/>"),
            Err(CarbonError::OtherElement)
        ));
        assert!(matches!(
            parse("<private xmlns='urn:xmpp:carbons:2'/>"),
            Err(CarbonError::OtherElement)
        ));
        assert!(matches!(
            parse("<sent xmlns='urn:xmpp:carbons:2'/>"),
            Err(CarbonError::NothingForwarded)
        ));
        let empty =
            "<sent xmlns='urn:xmpp:carbons:2'><forwarded xmlns='urn:xmpp:forward:0'/></sent>";
        assert!(matches!(parse(empty), Err(CarbonError::Forwarded(_))));
    }

    proptest! {
        #[test]
        fn carbons_round_trip(id in "[ -~]{0,20}", body in "[ -~äé€]{0,40}", sent: bool) {
            let direction = if sent { CarbonDirection::Sent } else { CarbonDirection::Received };
            let body = Element::new("body", ns::CLIENT).with_text(body);
            let original = Stanza::message(MessageType::Normal).with_id(id).with_payload(body);
            let carbon = CarbonPayload::new(direction, &original);
            let copy = carbon.clone().into_message(&romeo(), MessageType::Normal);
            let element = copy.child(direction.as_str(), ns::CARBONS).unwrap().unwrap();
            prop_assert_eq!(CarbonPayload::parse(&element).unwrap(), carbon);
        }
    }
}

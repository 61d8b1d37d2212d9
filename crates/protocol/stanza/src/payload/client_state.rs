//! XEP-0352: Client State Indication.

use crate::ns;
use rookery_xml::Element;

/// Whether the user is interacting with a client. It is independent of presence (§5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ClientState {
    /// The client is in use. Every stream starts in this state, including a resumed one (§4.2, §5.2).
    #[default]
    Active,
    /// The client is not in use, so unimportant stanzas can wait.
    Inactive,
}

impl ClientState {
    /// The element name: `active` or `inactive`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Inactive => "inactive",
        }
    }

    /// The stream feature that advertises client state indication (§4.1).
    pub fn feature() -> Element {
        Element::new("csi", ns::CLIENT_STATE)
    }

    /// Builds `<active/>` or `<inactive/>` (§4.2), which is not a stanza and gets no reply.
    pub fn to_element(self) -> Element {
        Element::new(self.as_str(), ns::CLIENT_STATE)
    }

    /// Parses `<active/>` or `<inactive/>`. Returns `None` for any other element.
    pub fn parse(element: &Element) -> Option<Self> {
        [Self::Active, Self::Inactive]
            .into_iter()
            .find(|state| element.is(state.as_str(), ns::CLIENT_STATE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn states_of_s4_2_read_and_write() {
        for (xml, state) in [
            ("<inactive xmlns='urn:xmpp:csi:0'/>", ClientState::Inactive),
            ("<active xmlns='urn:xmpp:csi:0'/>", ClientState::Active),
        ] {
            assert_eq!(
                ClientState::parse(&Element::parse_str(xml).unwrap()),
                Some(state)
            );
            assert_eq!(state.to_element().to_bytes(ns::CLIENT), xml.as_bytes());
        }
    }

    #[test]
    fn chat_states_are_not_parsed_as_client_states() {
        for xml in [
            "<active xmlns='http://jabber.org/protocol/chatstates'/>",
            "<csi xmlns='urn:xmpp:csi:0'/>",
        ] {
            assert_eq!(ClientState::parse(&Element::parse_str(xml).unwrap()), None);
        }
    }

    #[test]
    fn stream_begins_active_s4_2() {
        assert_eq!(ClientState::default(), ClientState::Active);
        assert_eq!(
            ClientState::feature().to_bytes(ns::CLIENT),
            &b"<csi xmlns='urn:xmpp:csi:0'/>"[..]
        );
    }
}

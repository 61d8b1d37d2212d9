//! Answers the requests that every proxy service supports: ping and service discovery.

use rookery_stanza::{IqType, Stanza, StanzaType, ns};
use rookery_xml::Element;

/// A proxy's identity and features in service discovery (XEP-0030).
pub(crate) struct ProxyDiscoIdentity {
    pub(crate) kind: &'static str,
    pub(crate) name: &'static str,
    /// The namespace of the proxy's protocol.
    pub(crate) feature: &'static str,
}

impl ProxyDiscoIdentity {
    /// The response to a ping or a discovery request; `None` for any other stanza.
    pub(crate) fn answer(&self, request: &Stanza) -> Option<Stanza> {
        let payload = if request.kind != StanzaType::Iq(IqType::Get) {
            return None;
        } else if request.has("ping", ns::PING) {
            None
        } else if request.has("query", ns::DISCO_ITEMS) {
            Some(Element::new("query", ns::DISCO_ITEMS))
        } else if request.has("query", ns::DISCO_INFO) {
            Some(self.info())
        } else {
            return None;
        };
        Some(request.result_reply(payload))
    }

    fn info(&self) -> Element {
        let identity = Element::new("identity", ns::DISCO_INFO)
            .with_attribute("category", "proxy")
            .with_attribute("type", self.kind)
            .with_attribute("name", self.name);
        let features = [self.feature, ns::DISCO_INFO, ns::DISCO_ITEMS, ns::PING];
        let query = Element::new("query", ns::DISCO_INFO).with_child(identity);
        features.into_iter().fold(query, |query, var| {
            query.with_child(Element::new("feature", ns::DISCO_INFO).with_attribute("var", var))
        })
    }
}

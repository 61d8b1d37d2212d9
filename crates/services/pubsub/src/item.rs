//! Published items.

use rookery_stanza::BareJid;
use rookery_xml::Element;

/// An item published to a pubsub node.
#[derive(Clone, Debug, PartialEq)]
pub struct PubsubItem {
    /// The item's id, which is unique within its node.
    pub id: Box<str>,
    /// The item's payload, if it has one.
    pub payload: Option<Element>,
    /// The account that published the item.
    pub publisher: BareJid,
    /// The time of publication, in unix milliseconds.
    pub published: u64,
}

impl PubsubItem {
    /// Builds the `<item/>` element in `namespace`, which differs between IQ results and event
    /// notifications.
    pub(crate) fn to_element(&self, namespace: &'static str, with_publisher: bool) -> Element {
        let item = Element::new("item", namespace).with_attribute("id", self.id.to_string());
        let item = match &self.payload {
            Some(payload) => item.with_child(payload.clone()),
            None => item,
        };
        if with_publisher {
            item.with_attribute("publisher", self.publisher.to_string())
        } else {
            item
        }
    }
}

//! Parses requests for offline messages (XEP-0013).

use std::collections::BTreeSet;

use rookery_extension::{IqMethod, IqRequest};
use rookery_stanza::{Condition, StanzaError, StoredMessageId, ns};
use rookery_xml::Element;

/// Maximum number of messages in one request. Equals the default size of the offline queue.
const MAX_ITEMS: usize = 1000;

/// A XEP-0013 `<offline/>` request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum OfflineRetrievalRequest {
    /// Sends these messages (§2.4).
    View(BTreeSet<StoredMessageId>),
    /// Sends all messages (§2.6).
    Fetch,
    /// Removes these messages (§2.5).
    Remove(BTreeSet<StoredMessageId>),
    /// Removes all messages (§2.7).
    Purge,
}

// === impl OfflineRetrievalRequest ===

impl IqRequest for OfflineRetrievalRequest {
    const NAME: &'static str = "offline";
    const NAMESPACE: &'static str = ns::FLEXIBLE_OFFLINE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        // COMPAT: §2.6 defines `<fetch/>` as an IQ get, but some clients send it as a set.
        if payload.child("fetch", ns::FLEXIBLE_OFFLINE).is_some() {
            return Ok(Self::Fetch);
        }
        if payload.child("purge", ns::FLEXIBLE_OFFLINE).is_some() {
            method.must_be(IqMethod::Set)?;
            return Ok(Self::Purge);
        }
        Ok(match method {
            IqMethod::Get => Self::View(items(payload, "view")?),
            IqMethod::Set => Self::Remove(items(payload, "remove")?),
        })
    }
}

/// Parses the ids in a request. Every item must have the action that matches the IQ type.
fn items(payload: &Element, action: &str) -> Result<BTreeSet<StoredMessageId>, StanzaError> {
    let mut ids = BTreeSet::new();
    for item in payload
        .children()
        .filter(|child| child.is("item", ns::FLEXIBLE_OFFLINE))
    {
        let fits = item.attribute("action").is_none_or(|named| named == action);
        let Some(node) = item.attribute("node").filter(|_| fits) else {
            return Err(Condition::BadRequest.into());
        };
        // A malformed id matches no message.
        ids.insert(node.parse().map_err(|_| Condition::ItemNotFound)?);
    }
    match ids.len() {
        0 => Err(Condition::BadRequest.into()),
        many if many > MAX_ITEMS => {
            let text = format!("a request may name at most {MAX_ITEMS} messages");
            Err(StanzaError::new(Condition::NotAcceptable).with_text(text))
        }
        _ => Ok(ids),
    }
}

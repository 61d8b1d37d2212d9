//! XEP-0490: Message Displayed Synchronization.
//!
//! Messages that one client has displayed no longer count as unread in push notifications (XEP-0357).

use rookery_extension::FeatureAction;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, StoredMessageId, ns};
use rookery_xml::Element;

/// The PEP node through which clients share their read position.
pub(crate) const NODE: &str = "urn:xmpp:mds:displayed:0";

/// Builds the action that tells the account's actor that `chat` was displayed up to a message.
pub(crate) fn displayed_action(
    account: &BareJid,
    chat: &str,
    displayed: &Element,
) -> Option<FeatureAction> {
    let chat = Jid::parse(chat).ok()?;
    let last = displayed.child(StanzaId::NAME, ns::STANZA_ID)?;
    // An id that a room assigned cannot be compared with the ids of the account's stored messages. In that case, use
    // the highest id, which marks all messages from the room as displayed.
    let row = if last.attribute("by") == Some(account.as_str()) {
        last.attribute("id")?.parse().ok()?
    } else {
        StoredMessageId::from_halves(u64::MAX, u64::MAX)
    };
    Some(FeatureAction::Displayed(chat, row))
}

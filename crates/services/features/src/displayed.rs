//! XEP-0490: Message Displayed Synchronization.
//!
//! Messages that one client has displayed no longer count as unread in push notifications (XEP-0357).

use rookery_extension::FeatureAction;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, StoredMessageId, ns};
use rookery_xml::Element;

/// The PEP node through which clients share their read position.
pub(crate) const NODE: &str = "urn:xmpp:mds:displayed:0";

/// Converts a XEP-0490 `<displayed/>` item into the action that marks the messages of `chat` as
/// read, up to the one that it names.
pub(crate) fn displayed_action(
    account: &BareJid,
    chat: &str,
    displayed: &Element,
) -> Option<FeatureAction> {
    let chat = Jid::parse(chat).ok()?;
    let last = displayed.child(StanzaId::NAME, ns::STANZA_ID)?;
    // A stanza id that a MUC room assigned cannot be compared with the account's own message ids.
    // In that case, use the highest possible id, which marks all messages from the room as
    // displayed.
    let row = if last.attribute("by") == Some(account.as_str()) {
        last.attribute("id")?.parse().ok()?
    } else {
        StoredMessageId::from_halves(u64::MAX, u64::MAX)
    };
    Some(FeatureAction::Displayed(chat, row))
}

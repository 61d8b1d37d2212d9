//! Cleanup after an account is deleted: its external data, and the references to it in other accounts and rooms.

use async_trait::async_trait;
use rookery_stanza::{BareJid, PresenceType, Stanza};

use crate::data::SearchTerm;
use crate::error::StoreError;
use crate::{RosterItem, Subscription};

/// Account data that is kept outside the store, such as uploaded files.
#[async_trait]
pub trait RemovedAccountCleanup: Send + Sync {
    /// Removes all of an account's data.
    async fn remove_account_data(&self, account: &BareJid) -> Result<(), StoreError>;
}

/// Kind of the record that notifies an account or room of the deletion of another account.
///
/// The record is named after the deleted JID. The notified account or room removes its references to that JID, and then
/// the record.
pub const REMOVED_CONTACT_KIND: &str = "removed_contact";

/// Builds the search term for finding references to `account` in the records of other accounts and
/// rooms.
pub fn account_search_term(account: &BareJid) -> SearchTerm {
    SearchTerm {
        field: "jid",
        text: account.to_string(),
    }
}

/// The presence stanzas that cancel subscriptions and requests between a deleted account and a contact (RFC 6121
/// §2.5.2).
pub fn subscription_cancellations(
    account: &BareJid,
    item: &RosterItem,
) -> impl Iterator<Item = Stanza> + use<> {
    use Subscription::{Both, From, To};
    let (account, contact) = (account.to_jid(), item.jid.to_jid());
    let gives = item.pending_in.is_some() || matches!(item.subscription, From | Both);
    let gets = item.pending_out || matches!(item.subscription, To | Both);
    let ends = [
        (gives, PresenceType::Unsubscribed),
        (gets, PresenceType::Unsubscribe),
    ];
    let ends = ends.into_iter().filter(|(ends, _)| *ends);
    ends.map(move |(_, kind)| {
        let farewell = Stanza::presence(kind);
        farewell.with_from(account.clone()).with_to(contact.clone())
    })
}

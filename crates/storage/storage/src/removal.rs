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

/// How long after its removal record an account's data may be dated, for the deletion's duration and clock skew.
const DELETION_MARGIN_MILLIS: u64 = 60_000;

/// The value of a removal record that is written at `now`, in Unix milliseconds.
pub fn record_value(now: u64) -> Vec<u8> {
    now.to_be_bytes().to_vec()
}

/// The time up to which a removal record erases data. The record may be read much later, when the name is in use again.
/// The records of release 0.1.0 have no time.
pub fn erases_until(value: &[u8]) -> u64 {
    let written = value.try_into().map_or(u64::MAX, u64::from_be_bytes);
    written.saturating_add(DELETION_MARGIN_MILLIS)
}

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

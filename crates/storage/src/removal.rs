//! Accounts that are removed, and what others have stored about them.

use async_trait::async_trait;
use rookery_stanza::{BareJid, PresenceType, Stanza};

use crate::data::Term;
use crate::error::StoreError;
use crate::{RosterItem, Subscription};

/// What accounts have outside of the store, such as files.
#[async_trait]
pub trait Belongings: Send + Sync {
    /// Removes all that an account has.
    async fn forget(&self, account: &BareJid) -> Result<(), StoreError>;
}

/// The kind of record that tells an account or a room that the account after which it is named is removed. Its home forgets
/// that account, and removes the record.
pub const REMOVED: &str = "removed_contact";

/// By this the records about an account are found that others have.
pub fn about(account: &BareJid) -> Term {
    Term {
        field: "jid",
        text: account.to_string(),
    }
}

/// What ends the subscriptions and requests between an account that is removed and one of its contacts (RFC 6121 §2.5.2).
pub fn farewells(account: &BareJid, item: &RosterItem) -> impl Iterator<Item = Stanza> + use<> {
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

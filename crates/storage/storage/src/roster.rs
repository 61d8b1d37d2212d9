//! Rosters: contacts, the state of subscriptions, and requests that wait for an answer (RFC 6121 §2, §3).

use async_trait::async_trait;
use rookery_stanza::BareJid;

use crate::WriteFencingToken;
use crate::error::StoreError;

/// Who receives whose presence (RFC 6121 §2.1.2.5).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Subscription {
    /// Neither receives the other's presence.
    #[default]
    None,
    /// The user receives the contact's presence.
    To,
    /// The contact receives the user's presence.
    From,
    /// Each receives the other's presence.
    Both,
}

/// A contact, or a subscription request from a JID that is not a contact yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterItem {
    /// The contact's bare JID.
    pub jid: BareJid,
    /// The name that the user gave the contact, if any (RFC 6121 §2.1.2.4).
    pub name: Option<String>,
    /// The roster groups of the contact, without duplicates.
    pub groups: Vec<String>,
    /// The state of the subscription.
    pub subscription: Subscription,
    /// Whether the user's subscription request to the contact is pending (`ask='subscribe'`).
    pub pending_out: bool,
    /// Whether the user has pre-approved a subscription request from the contact (RFC 6121 §3.4).
    pub approved: bool,
    /// The contact's pending subscription request, as a whole `<presence/>` (pending in).
    pub pending_in: Option<Vec<u8>>,
    /// Whether clients see this item in the roster. False for an item that only stores an incoming subscription
    /// request (RFC 6121 §3.1.3).
    pub listed: bool,
    /// The roster's version when the item was last changed.
    pub changed: u64,
}

/// Marker for a removed contact. It lets a client with an older roster version learn of the removal (RFC 6121 §2.6).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterTombstone {
    /// The bare JID of the removed contact.
    pub jid: BareJid,
    /// The roster's version when the contact was removed.
    pub removed: u64,
}

/// A whole roster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    /// The roster version (RFC 6121 §2.6), which rises with each change that clients can see.
    pub version: u64,
    /// The oldest roster version from which a client can be sent just the changes. A client with an older roster
    /// version gets the whole roster.
    pub floor: u64,
    /// Contacts and requests, in the order of their JIDs.
    pub items: Vec<RosterItem>,
    /// Removed contacts, in the order of their versions.
    pub tombstones: Vec<RosterTombstone>,
}

/// One change to a roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RosterWrite {
    /// Inserts an item, replacing any item or tombstone with its JID.
    Put(RosterItem),
    /// Removes an item that clients never saw, because it was only a subscription request. It needs no tombstone.
    RemoveUnlisted(BareJid),
    /// Removes an item and leaves a tombstone.
    Remove(RosterTombstone),
}

/// Atomic changes to one roster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RosterUpdate {
    /// The owner of the roster.
    pub account: BareJid,
    /// The roster version after the changes.
    pub version: u64,
    /// Tombstones (markers of removed contacts) from before this roster version are dropped.
    pub floor: u64,
    /// The roster changes, which are applied in this order.
    pub writes: Vec<RosterWrite>,
}

/// Stores the rosters of all accounts.
#[async_trait]
pub trait RosterStore: Send + Sync {
    /// Applies a roster update. Returns `false`, and changes nothing, if the account does not exist.
    async fn update_roster(
        &self,
        update: RosterUpdate,
        fence: WriteFencingToken,
    ) -> Result<bool, StoreError>;
}

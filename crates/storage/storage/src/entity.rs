//! The kinds of stored entity: accounts, rooms, pubsub services, SIP domains and hosts.

use std::fmt;

use crate::credentials::ScramCredentials;

/// The kind of a stored entity, such as an account or a room. Each has a JID, records and a message log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoredEntityKind {
    /// A user's account.
    Account(ScramCredentials),
    /// A room (XEP-0045).
    Room,
    /// A pubsub service (XEP-0060).
    PubSub,
    /// A domain of the SIP gateway.
    SipDomain,
    /// A host, for the records that belong to none of its accounts.
    Host,
}

impl StoredEntityKind {
    /// The account's credentials; `None` for any other kind.
    pub fn credentials(&self) -> Option<&ScramCredentials> {
        match self {
            Self::Account(credentials) => Some(credentials),
            Self::Room | Self::PubSub | Self::SipDomain | Self::Host => None,
        }
    }
}

impl fmt::Display for StoredEntityKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Account(_) => "an account",
            Self::Room => "a room",
            Self::PubSub => "a pubsub service",
            Self::SipDomain => "a SIP domain",
            Self::Host => "a host",
        })
    }
}

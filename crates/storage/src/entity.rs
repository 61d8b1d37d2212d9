//! The kinds of stored entity: accounts, rooms and pubsub services.

use std::fmt;

use crate::credentials::Credentials;

/// The kind of a stored entity: an account, a room or a pubsub service. Each has a JID, records and a message log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entity {
    /// A user's account.
    Account(Credentials),
    /// A room (XEP-0045).
    Room,
    /// A pubsub service (XEP-0060).
    PubSub,
}

impl Entity {
    /// The account's credentials; `None` for a room or a pubsub service.
    pub fn credentials(&self) -> Option<&Credentials> {
        match self {
            Self::Account(credentials) => Some(credentials),
            Self::Room | Self::PubSub => None,
        }
    }
}

impl fmt::Display for Entity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Account(_) => "an account",
            Self::Room => "a room",
            Self::PubSub => "a pubsub service",
        })
    }
}

//! Rooms (XEP-0045) as operators see them.

use std::fmt;

use async_trait::async_trait;
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{BareJid, Stanza};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;

/// The maximum number of rooms in one page.
pub const MAX_ROOMS_PER_PAGE: usize = 512;

/// Administration of the rooms of a server or cluster.
#[async_trait]
pub trait RoomControl: Send + Sync + fmt::Debug {
    /// Lists the JIDs of up to 512 rooms in order, starting after the room `after`. With `host`, lists only the
    /// rooms at its direct subdomains.
    async fn list(
        &self,
        host: Option<&str>,
        after: Option<&str>,
    ) -> Result<Vec<String>, AdminError>;

    /// Returns a room's settings, occupants and affiliations.
    async fn show(&self, room: &str) -> Result<Room, AdminError>;

    /// Creates a persistent room.
    async fn create(&self, room: &str, owner: &str, name: Option<String>)
    -> Result<(), AdminError>;

    /// Removes all occupants and destroys the room.
    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), AdminError>;

    /// Gives an account an affiliation with a room.
    async fn affiliate(&self, room: &str, user: &str, affiliation: &str) -> Result<(), AdminError>;

    /// Erases all of an account's messages in a room, and returns their number.
    async fn erase(&self, room: &str, user: &str) -> Result<usize, AdminError>;

    /// Removes the occupant with this nickname.
    async fn kick(
        &self,
        room: &BareJid,
        nick: &str,
        reason: Option<String>,
    ) -> Result<(), AdminError>;

    /// Posts a groupchat message from the room itself, and waits until it is archived.
    async fn post(&self, room: &BareJid, message: Stanza) -> Result<(), AdminError>;

    /// Addresses and marks a groupchat message, so that `author` can send it without joining the room.
    async fn mark_post(
        &self,
        room: &BareJid,
        message: Stanza,
        author: &BareJid,
        nick: Option<String>,
    ) -> Result<Stanza, AdminError>;

    /// Whether this server has rooms at the domain.
    fn serves(&self, domain: &str) -> bool;

    /// Returns a room's configuration form (XEP-0045 §10.2).
    async fn configuration(&self, room: &BareJid) -> Result<DataForm, AdminError>;

    /// Submits a configuration form, and waits until the room has stored it.
    async fn configure(&self, room: &BareJid, form: DataForm) -> Result<(), AdminError>;
}

/// Finds the rooms that hold data of an account.
#[async_trait]
pub trait UserRoomFinder: Send + Sync + fmt::Debug {
    /// Lists the rooms that the account is affiliated with, has joined, or has written to.
    async fn rooms_of(&self, account: &BareJid) -> Result<Vec<UserRoom>, AdminError>;
}

/// An account's relation to a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserRoom {
    /// The room's JID.
    pub jid: String,
    /// The account's affiliation: `owner`, `admin`, `member`, `outcast` or `none`.
    pub affiliation: String,
    /// The nickname in use, or else the reserved one.
    pub nick: Option<String>,
    /// Whether one of the account's clients is in the room.
    pub joined: bool,
    /// Whether the room has archived messages of the account. They may have expired or been erased since.
    pub has_messages: bool,
}

/// A room with its settings, occupants and affiliations.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Room {
    /// The room's JID.
    pub jid: String,
    /// The room's display name.
    pub name: String,
    /// The room's description.
    pub description: String,
    /// The room's subject.
    #[serde(default)]
    pub subject: String,
    /// The room's enabled options: `public`, `persistent`, `members_only`, `moderated`, `password`, `non_anonymous`.
    pub settings: Vec<String>,
    /// The room's current occupants.
    pub occupants: Vec<Occupant>,
    /// The room's affiliations, including bans.
    pub affiliations: Vec<Affiliation>,
}

/// A room occupant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Occupant {
    /// The occupant's nickname in the room.
    pub nick: String,
    /// The full JID of one of the occupant's clients.
    pub jid: String,
    /// The occupant's role.
    pub role: String,
}

/// An account's affiliation with a room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Affiliation {
    /// The account's JID.
    pub jid: String,
    /// The account's affiliation: `owner`, `admin`, `member` or `outcast`.
    pub affiliation: String,
}

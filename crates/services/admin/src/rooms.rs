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

    /// Returns a room's configuration form (XEP-0045 §10.2).
    async fn configuration(&self, room: &BareJid) -> Result<DataForm, AdminError>;

    /// Submits a configuration form, and waits until the room has stored it.
    async fn configure(&self, room: &BareJid, form: DataForm) -> Result<(), AdminError>;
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

//! Rooms (XEP-0045) as operators see them.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use async_trait::async_trait;
use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{BareJid, Stanza};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::AdminError;

/// The maximum number of rooms in one page.
pub const MAX_ROOMS_PER_PAGE: usize = 512;

/// The start of the name of a MUC/Sub node. Operations leave it out.
pub const NODE_PREFIX: &str = "urn:xmpp:mucsub:nodes:";
/// The MUC/Sub nodes that a room sends events for.
pub const NODES: [&str; 7] = [
    "messages",
    "subject",
    "presence",
    "participants",
    "affiliations",
    "subscribers",
    "config",
];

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

    /// Returns the configuration form that a new room starts with.
    fn default_configuration(&self, room: &str) -> Result<DataForm, AdminError>;

    /// Creates a persistent room, and submits `form` before anybody can join. `public_by_default` lists it, unless `form`
    /// or `muc.default_options` decides that.
    async fn create(
        &self,
        room: &str,
        owner: Option<&str>,
        name: Option<String>,
        form: Option<DataForm>,
        public_by_default: bool,
    ) -> Result<(), AdminError>;

    /// Lists the accounts that follow a room.
    async fn followers(&self, room: &BareJid) -> Result<Vec<Follower>, AdminError>;

    /// Subscribes accounts to a room under these nicknames. With `admit`, first makes them members if the room needs that.
    async fn subscribe(
        &self,
        room: &BareJid,
        nicks: &BTreeMap<BareJid, String>,
        nodes: &[String],
        admit: bool,
    ) -> Result<(), AdminError>;

    /// Ends an account's subscription to a room, if it has one.
    async fn unsubscribe(&self, room: &BareJid, account: &BareJid) -> Result<(), AdminError>;

    /// Removes all occupants and destroys the room.
    async fn destroy(&self, room: &str, reason: Option<String>) -> Result<(), AdminError>;

    /// Gives an account an affiliation with a room.
    async fn affiliate(&self, room: &str, user: &str, affiliation: &str) -> Result<(), AdminError>;

    /// Erases all messages of an account, or of a domain's users, in a room, and returns their number.
    async fn erase(&self, room: &str, user: &str) -> Result<usize, AdminError>;

    /// Deletes all messages of a room, and their copies in local accounts.
    async fn clear(&self, room: &BareJid) -> Result<(), AdminError>;

    /// Makes a room members-only and removes its guests. Erases what they wrote in the last period of the length `erase`.
    async fn lock_down(
        &self,
        room: &BareJid,
        erase: Option<Duration>,
    ) -> Result<Lockdown, AdminError>;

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
    /// Lists the rooms that the account is affiliated with, follows, has joined, or has written to.
    async fn rooms_of(&self, account: &BareJid) -> Result<Vec<UserRoom>, AdminError>;

    /// Counts the messages that wait for the account in the logs of its rooms.
    async fn pending_messages(&self, account: &BareJid) -> Result<u64, AdminError>;

    /// Whether a room's archive is on. True for any other address.
    async fn has_archive(&self, room: &BareJid) -> Result<bool, AdminError>;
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
    /// The nickname under which the account follows the room; absent if it does not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub follows_as: Option<String>,
    /// The account's MUC/Sub nodes; absent if it is no subscriber.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<Vec<String>>,
    /// The resources that get push notifications for the room.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub devices: Vec<String>,
}

/// An account that gets a room's messages, or push notifications for them, without being in the room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Follower {
    /// The account's JID.
    pub jid: String,
    /// The account's nickname in the room.
    pub nick: String,
    /// The account's MUC/Sub nodes, such as `messages`; null if it follows only for push notifications.
    pub events: Option<Vec<String>>,
    /// The resources that get push notifications for the room.
    pub devices: Vec<String>,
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
    /// The room's enabled options: `public`, `persistent`, `members_only`, `moderated`, `password`, `non_anonymous`,
    /// `unarchived`.
    pub settings: Vec<String>,
    /// The room's current occupants.
    pub occupants: Vec<Occupant>,
    /// The room's affiliations, including bans.
    pub affiliations: Vec<Affiliation>,
}

/// A room was locked down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lockdown {
    /// The number of removed users: occupants, followers and self-registered members.
    pub users: usize,
    /// The number of self-registered members among them.
    pub members: usize,
    /// The number of erased messages.
    pub messages: usize,
    /// The JIDs of the removed users.
    pub removed: Vec<String>,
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

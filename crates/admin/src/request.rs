//! Administration requests and responses. The HTTP API, its OpenAPI document and the commands all derive from them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::rooms::Room;
use crate::settings::Difference;
use crate::streams::Stream;

/// The most accounts in one [`Request::ImportUsers`] and in one [`Response::Users`].
pub const MAX_USERS_PER_BATCH: usize = 512;

/// A request. Each description appears in the OpenAPI document and ends with the kind of response on success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "operation", rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Creates an account: `done`.
    AddUser(NewUser),
    /// Removes an account and all that is stored for it, and ends its sessions: `done`.
    DeleteUser {
        /// The account.
        jid: String,
    },
    /// Changes a password and ends the account's sessions: `done`.
    SetPassword(NewUser),
    /// Checks whether an account exists: `exists`.
    UserExists {
        /// The account.
        jid: String,
    },
    /// Lists the served hosts: `hosts`.
    ListHosts,
    /// Lists the accounts of a host in order, at most 512: `users`.
    ListUsers {
        /// The host.
        host: String,
        /// Start after this localpart; if absent, from the beginning.
        after: Option<String>,
    },
    /// Creates up to 512 accounts: `imported`.
    ImportUsers {
        /// The accounts.
        users: Vec<NewUser>,
    },
    /// Lists rooms in order, at most 512: `rooms`.
    ListRooms {
        /// Start after this room; if absent, from the beginning.
        after: Option<String>,
    },
    /// Shows a room with its occupants and affiliations: `room`.
    ShowRoom {
        /// The room.
        jid: String,
    },
    /// Creates a persistent room: `done`.
    CreateRoom {
        /// The room.
        jid: String,
        /// The account that owns it.
        owner: String,
        /// Its display name.
        name: Option<String>,
    },
    /// Removes all occupants, then the room and its archive: `done`.
    DestroyRoom {
        /// The room.
        jid: String,
        /// The reason, which is sent to the occupants.
        reason: Option<String>,
    },
    /// Sets an account's affiliation with a room: `done`.
    SetAffiliation {
        /// The room.
        jid: String,
        /// The account.
        user: String,
        /// `owner`, `admin`, `member`, `outcast`, or `none`.
        affiliation: String,
    },
    /// Erases all of an account's messages in a room, and notifies the occupants: `erased`.
    EraseMessages {
        /// The room.
        jid: String,
        /// The account.
        user: String,
    },
    /// Lists this node's server-to-server streams, ordered by domain, at most 512: `streams`.
    ListStreams {
        /// Only streams with this domain; if absent, all.
        domain: Option<String>,
    },
    /// Closes this node's streams with a remote server once their queues are sent, and allows a new attempt if it
    /// was unreachable: `closed`.
    CloseStreams {
        /// Its domain.
        domain: String,
    },
    /// Compares the running settings with the configuration file: `settings`.
    CompareSettings,
    /// Returns the cluster status: `cluster`.
    ClusterStatus,
    /// Drains a node, which stops accepting work and moves its sessions to other nodes: `done` once started.
    /// `cluster_status` shows the remaining sessions.
    DrainNode {
        /// The node.
        node: u64,
    },
    /// Returns a drained node to service: `done`.
    UndrainNode {
        /// The node.
        node: u64,
    },
    /// Moves sessions from overloaded nodes to the others: `done` once started. `cluster_status` shows how many
    /// are still to move.
    Rebalance {
        /// Maximum sessions per second that leave each node, up to 1000; 0 stops rebalancing.
        rate: u32,
        /// Move only sessions that have been on their node for this many seconds.
        min_age: u32,
    },
    /// Permanently removes a node, which must be drained or down: `done`.
    RemoveNode {
        /// The node.
        node: u64,
        /// Confirms the removal. Without it, the response only describes the consequences: `unconfirmed`.
        #[serde(default)]
        confirmed: bool,
    },
    /// Transfers Raft leadership: `leader`.
    TransferLeader {
        /// The new leader; if absent, the most up-to-date voter.
        to: Option<u64>,
    },
}

/// An account and its password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// The account's address.
    pub jid: String,
    /// Its password.
    pub password: Secret,
}

/// A string that is hidden in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(pub String);

/// A response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "answer", rename_all = "snake_case", deny_unknown_fields)]
pub enum Response {
    /// It was done.
    Done,
    /// Whether the account exists.
    Exists {
        /// It does.
        exists: bool,
    },
    /// The hosts that are served.
    Hosts {
        /// Their names in order.
        hosts: Vec<String>,
    },
    /// Accounts; fewer than 512 means that there are no more.
    Users {
        /// Their addresses in order.
        users: Vec<String>,
    },
    /// The result for each account, in order: null if it was created, else the reason.
    Imported {
        /// The reasons.
        refused: Vec<Option<String>>,
    },
    /// Rooms; fewer than 512 means that there are no more.
    Rooms {
        /// Their addresses in order.
        rooms: Vec<String>,
    },
    /// A room.
    Room(Room),
    /// Messages were erased.
    Erased {
        /// How many messages.
        messages: usize,
    },
    /// Server-to-server streams.
    Streams {
        /// In the order of their domains.
        streams: Vec<Stream>,
    },
    /// Streams are being closed.
    Closed {
        /// How many streams.
        streams: usize,
    },
    /// Settings.
    Settings {
        /// Those that differ, in the order of their keys.
        differences: Vec<Difference>,
    },
    /// The cluster.
    Cluster(Cluster),
    /// The current leader.
    Leader {
        /// The node.
        node: u64,
    },
    /// Not done, because it is irreversible: repeat the request with `confirmed`.
    Unconfirmed {
        /// The consequences of confirming.
        consequence: String,
    },
    /// Not done, because the caller lacks permission.
    Forbidden {
        /// The missing permission.
        reason: String,
    },
    /// Not done, because it is not allowed or not needed. A retry will not help.
    Refused {
        /// Why, and what to do.
        reason: String,
    },
    /// It could not be done; it may be possible later.
    Failed {
        /// Why, and what to do.
        reason: String,
    },
}

// === impl Request ===

impl Request {
    /// The target of the request, for the log.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::AddUser(user) | Self::SetPassword(user) => user.jid.clone(),
            Self::DeleteUser { jid }
            | Self::UserExists { jid }
            | Self::ShowRoom { jid }
            | Self::CreateRoom { jid, .. }
            | Self::DestroyRoom { jid, .. } => jid.clone(),
            Self::SetAffiliation { jid, user, .. } | Self::EraseMessages { jid, user } => {
                format!("{user} in {jid}")
            }
            Self::ListUsers { host, .. } => host.clone(),
            Self::CloseStreams { domain } => domain.clone(),
            Self::ImportUsers { users } => format!("{} accounts", users.len()),
            Self::DrainNode { node }
            | Self::UndrainNode { node }
            | Self::RemoveNode { node, .. }
            | Self::TransferLeader { to: Some(node) } => format!("node {node}"),
            Self::ListHosts
            | Self::ListRooms { .. }
            | Self::ListStreams { .. }
            | Self::CompareSettings
            | Self::ClusterStatus
            | Self::Rebalance { .. }
            | Self::TransferLeader { to: None } => String::new(),
        }
    }
}

// === impl Secret ===

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

//! Administration requests and responses. The HTTP API, its OpenAPI document and the commands all derive from them.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::rooms::Room;
use crate::settings::Difference;
use crate::streams::Stream;

/// The maximum number of accounts in one [`Request::ImportUsers`] and in one [`Response::Users`].
pub const MAX_USERS_PER_BATCH: usize = 512;

/// An administration request. Each variant's description appears in the OpenAPI document.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "operation", rename_all = "snake_case", deny_unknown_fields)]
pub enum Request {
    /// Creates an account. Responds with `done`.
    AddUser(NewUser),
    /// Removes an account and all that is stored for it, and ends its sessions. Responds with `done`.
    DeleteUser {
        /// The JID of the account to delete.
        jid: String,
    },
    /// Changes a password and ends the account's sessions. Responds with `done`.
    SetPassword(NewUser),
    /// Checks whether an account exists. Responds with `exists`.
    UserExists {
        /// The JID of the account to look up.
        jid: String,
    },
    /// Lists the served hosts. Responds with `hosts`.
    ListHosts,
    /// Lists the accounts of a host in order, at most 512. Responds with `users`.
    ListUsers {
        /// The domain whose accounts are listed.
        host: String,
        /// Start after this localpart; if absent, from the beginning.
        after: Option<String>,
    },
    /// Creates up to 512 accounts. Responds with `imported`.
    ImportUsers {
        /// The accounts to create, with their passwords.
        users: Vec<NewUser>,
    },
    /// Lists rooms in order, at most 512. Responds with `rooms`.
    ListRooms {
        /// Start after this room; if absent, from the beginning.
        after: Option<String>,
    },
    /// Shows a room with its occupants and affiliations. Responds with `room`.
    ShowRoom {
        /// The JID of the room to show.
        jid: String,
    },
    /// Creates a persistent room. Responds with `done`.
    CreateRoom {
        /// The JID of the new room.
        jid: String,
        /// The JID of the account that owns the room.
        owner: String,
        /// The room's display name.
        name: Option<String>,
    },
    /// Removes all occupants, then the room and its archive. Responds with `done`.
    DestroyRoom {
        /// The JID of the room to destroy.
        jid: String,
        /// The reason, which is sent to the occupants.
        reason: Option<String>,
    },
    /// Sets an account's affiliation with a room. Responds with `done`.
    SetAffiliation {
        /// The JID of the room.
        jid: String,
        /// The JID of the account whose affiliation changes.
        user: String,
        /// The new affiliation: `owner`, `admin`, `member`, `outcast`, or `none`.
        affiliation: String,
    },
    /// Erases all of an account's messages in a room, and notifies the occupants. Responds with `erased`.
    EraseMessages {
        /// The JID of the room.
        jid: String,
        /// The JID of the account whose messages are erased.
        user: String,
    },
    /// Lists this node's server-to-server streams, ordered by domain, at most 512. Responds with `streams`.
    ListStreams {
        /// Only streams with this domain; if absent, all.
        domain: Option<String>,
    },
    /// Closes this node's streams with a remote server once their queues are sent. If that server was unreachable,
    /// the next stanza tries to connect again at once. Responds with `closed`.
    CloseStreams {
        /// The remote server's domain.
        domain: String,
    },
    /// Compares the running settings with the configuration file. Responds with `settings`.
    CompareSettings,
    /// Returns the cluster status. Responds with `cluster`.
    ClusterStatus,
    /// Drains a node, which stops accepting work and moves its sessions to other nodes. Responds with `done`
    /// once started; `cluster_status` shows the remaining sessions.
    DrainNode {
        /// The id of the node to drain.
        node: u64,
    },
    /// Returns a drained node to service. Responds with `done`.
    UndrainNode {
        /// The id of the drained node.
        node: u64,
    },
    /// Moves sessions from overloaded nodes to the others. Responds with `done` once started; `cluster_status`
    /// shows how many are still to move.
    Rebalance {
        /// Maximum sessions per second that leave each node, up to 1000; 0 stops rebalancing.
        rate: u32,
        /// Move only sessions that have been on their node for this many seconds.
        min_age: u32,
    },
    /// Permanently removes a node, which must be drained or down. Responds with `done`.
    RemoveNode {
        /// The id of the node to remove.
        node: u64,
        /// Confirms the removal. Without it, the response is `unconfirmed`, and describes the consequences.
        #[serde(default)]
        confirmed: bool,
    },
    /// Transfers Raft leadership. Responds with `leader`.
    TransferLeader {
        /// The new leader; if absent, the most up-to-date voter.
        to: Option<u64>,
    },
}

/// An account and its password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewUser {
    /// The account's JID.
    pub jid: String,
    /// The account's password.
    pub password: Secret,
}

/// A string that is hidden in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Secret(pub String);

/// The response to an administration request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "answer", rename_all = "snake_case", deny_unknown_fields)]
pub enum Response {
    /// The operation succeeded.
    Done,
    /// Whether the account exists.
    Exists {
        /// True if the account exists.
        exists: bool,
    },
    /// The hosts that are served.
    Hosts {
        /// The hosts' domain names, in order.
        hosts: Vec<String>,
    },
    /// A page of accounts; fewer than 512 means that it is the last page.
    Users {
        /// The accounts' JIDs, in order.
        users: Vec<String>,
    },
    /// The result of an import.
    Imported {
        /// For each account, in order: null if it was created, else the reason why it was not.
        refused: Vec<Option<String>>,
    },
    /// A page of rooms; fewer than 512 means that it is the last page.
    Rooms {
        /// The rooms' JIDs, in order.
        rooms: Vec<String>,
    },
    /// The details of a room.
    Room(Room),
    /// Messages were erased.
    Erased {
        /// The number of erased messages.
        messages: usize,
    },
    /// Server-to-server streams.
    Streams {
        /// The streams, ordered by remote domain.
        streams: Vec<Stream>,
    },
    /// Streams are being closed.
    Closed {
        /// The number of streams that are being closed.
        streams: usize,
    },
    /// The comparison of the running settings with the configuration file.
    Settings {
        /// The settings that differ, ordered by key.
        differences: Vec<Difference>,
    },
    /// The cluster status.
    Cluster(Cluster),
    /// The current leader.
    Leader {
        /// The id of the Raft leader.
        node: u64,
    },
    /// The operation was not executed, because it is irreversible: repeat the request with `confirmed`.
    Unconfirmed {
        /// The consequences of confirming.
        consequence: String,
    },
    /// The operation was not executed, because the caller lacks permission.
    Forbidden {
        /// The missing permission.
        reason: String,
    },
    /// The operation was not executed, because it is not allowed or not needed. A retry will not help.
    Refused {
        /// Why the operation was refused, and what to do.
        reason: String,
    },
    /// The operation failed; a retry may succeed.
    Failed {
        /// Why the operation failed, and what to do.
        reason: String,
    },
}

// === impl Request ===

impl Request {
    /// The account, room, domain or node that the request is about, for the log line.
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

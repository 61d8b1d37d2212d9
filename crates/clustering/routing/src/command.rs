//! The commands that change the table, their answers, and the events that they cause.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::members::{MemberId, NodeProcessId, ProtocolVersionRange};
use crate::sessions::SessionRef;

/// A command that changes the routing table. Each is one entry of the Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingCommand {
    /// Founds a cluster, with this node as member 1. A second founder is refused.
    Found {
        /// A random request id that the founding node has saved to disk, so that a retry is recognised.
        admission: u64,
        /// The founding node's advertised address.
        address: Arc<str>,
        /// The protocol versions that the founding node supports.
        versions: ProtocolVersionRange,
    },
    /// Assigns a member id to a new node. A retry with the same request id (`admission`) gets the same member id.
    Admit {
        /// A random number that the new node has persisted. It identifies retries of this command.
        admission: u64,
        /// The new node's advertised address.
        address: Arc<str>,
        /// The protocol versions that the new node supports.
        versions: ProtocolVersionRange,
    },
    /// Records that a node has started, and gives it a new process id that replaces its previous
    /// one. A retry with the same `nonce` gets the same id.
    Register {
        /// The member id of the node that has started.
        member: MemberId,
        /// A random number that the process chose. It identifies retries of this command.
        nonce: u64,
        /// The node's current advertised address.
        address: Arc<str>,
        /// The protocol versions that the node supports.
        versions: ProtocolVersionRange,
    },
    /// The node starts accepting new sessions, and can become the owner of accounts and rooms.
    Serve(MemberId),
    /// The node stops accepting new sessions, and becomes the owner of no further accounts or rooms.
    Drain(MemberId),
    /// Declares a node process dead, which frees its sessions and rooms.
    Down(NodeProcessId),
    /// Removes the node from the cluster.
    Remove(MemberId),
    /// Switches the cluster to this protocol version, which covers the Raft log, wire and snapshot formats.
    Finalize(u32),
    /// Changes proposed by one node process, applied in order.
    Batch {
        /// The node process that proposes the changes.
        by: NodeProcessId,
        /// The changes to sessions, rooms and components, in order.
        changes: Vec<RouteChange>,
    },
}

/// One change to the sessions, rooms or components in the routing table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteChange {
    /// Claims a resource for a session.
    Bind(RoutedSessionKey, BindConflictAction),
    /// Removes a session that has ended or no longer waits for its resource.
    Unbind(RoutedSessionKey),
    /// Records a session's presence priority; `None` if it became unavailable (RFC 6121 §4).
    Presence(RoutedSessionKey, Option<i8>),
    /// Moves a disconnected, resumable session to another node process, which must not be draining.
    MoveSession(RoutedSessionKey, NodeProcessId),
    /// Makes the proposing node the owner of a room. If it already owns the room, its fencing token
    /// (epoch) stays the same.
    ClaimRoom {
        /// JID of the room to claim.
        room: BareJid,
    },
    /// Sets the standby node of a room that the proposing node owns.
    SetStandby {
        /// JID of the room whose standby is set.
        room: BareJid,
        /// The node process that takes over the room if the owner goes down, if any.
        standby: Option<NodeProcessId>,
    },
    /// Releases a room, or transfers it to another node.
    ReleaseRoom {
        /// JID of the room to release.
        room: BareJid,
        /// The epoch (fencing token) under which the proposing node owns the room.
        epoch: u64,
        /// The node process that takes over the room with a new fencing token; `None` leaves the room without an
        /// owner.
        to: Option<NodeProcessId>,
    },
    /// A component has connected to the proposing node.
    Attach {
        /// The component's domain.
        domain: Box<str>,
        /// Id of the component's new stream.
        stream: SessionId,
    },
    /// A component has disconnected from the proposing node.
    Detach {
        /// The component's domain.
        domain: Box<str>,
        /// Id of the component's closed stream.
        stream: SessionId,
    },
}

/// Identifies a session in a routing table change: account, resource and session id.
///
/// The proposing node must have bound the session, or host it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutedSessionKey {
    /// The account that the session belongs to.
    pub account: BareJid,
    /// The session's resourcepart, already normalised.
    pub resource: Box<str>,
    /// Distinguishes successive sessions with the same full JID.
    pub session: SessionId,
}

/// How a bind treats another session that holds the resource (RFC 6120 §7.7.2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindConflictAction {
    /// End the other session, and take the resource once it has stopped.
    Displace,
    /// Keep the other session, and fail.
    Yield,
}

/// The result of a command, returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingCommandResult {
    /// The node's member id.
    Admitted(MemberId),
    /// The id of the newly registered node process.
    Registered(NodeProcessId),
    /// The command has taken effect, either now or in an earlier attempt.
    Done,
    /// The answers to the changes of a batch, in their order.
    Changed(Vec<RouteChangeOutcome>),
    /// The command was refused, and changed nothing.
    Refused(RoutingCommandRefusal),
}

/// Why a command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RoutingCommandRefusal {
    /// The node was never a member, or was removed.
    #[error("the node does not belong to this cluster")]
    NoMember,
    /// The node's process id is no longer valid: the node has restarted, or was declared dead.
    #[error("the cluster has declared this node process dead")]
    NoRun,
    /// The node does not support the cluster's version.
    #[error(
        "the cluster uses protocol version {active}, but the node supports only {min} to {max}"
    )]
    Version {
        /// The cluster's active version.
        active: u32,
        /// The oldest version that the node supports.
        min: u32,
        /// The newest version that the node supports.
        max: u32,
    },
    /// The cluster was founded before.
    #[error("the cluster has already been founded")]
    Founded,
    /// The node cannot be removed, because its process is still registered as alive.
    #[error("cannot remove the node: the node is still running")]
    Running,
}

/// The result of one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteChangeOutcome {
    /// The change has taken effect, either now or in an earlier attempt.
    Done,
    /// The bind is pending: the new session gets the resource once the session named here has closed.
    Pending(SessionRef),
    /// This other session holds the resource and keeps it.
    Conflict(SessionRef),
    /// The account has the maximum number of sessions.
    Full,
    /// The change was ignored, because the proposing node no longer has the session, room or component stream.
    Unknown,
    /// The proposing node now owns the room.
    Claimed {
        /// The owner's fencing token, which is greater than that of any earlier owner.
        epoch: u64,
    },
    /// Another node owns the room.
    Elsewhere {
        /// The node process that owns the room.
        owner: NodeProcessId,
        /// The fencing token of the room's owner.
        epoch: u64,
    },
}

/// An effect of a command that nodes other than the proposer must handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutingEvent {
    /// A new session wants a resource that an existing session holds. The existing session must
    /// close and then propose `Unbind`.
    ///
    /// The new session's node sends the close request, and repeats it if the existing session moves
    /// to another node.
    Displaced {
        /// The session's account.
        account: BareJid,
        /// The resource that both sessions claim.
        resource: Box<str>,
        /// The session that holds the resource and must stop.
        session: SessionRef,
        /// The new session that waits for the resource.
        by: SessionRef,
    },
    /// A session that waited for a resource now holds it.
    Promoted {
        /// The session's account.
        account: BareJid,
        /// The resource that the session now holds.
        resource: Box<str>,
        /// The session that was waiting for the resource.
        session: SessionRef,
    },
    /// A session waited for a resource and will not get it, because a newer session has asked for it.
    BindSuperseded {
        /// The session's account.
        account: BareJid,
        /// The resource that the session waited for.
        resource: Box<str>,
        /// The session whose bind fails.
        session: SessionRef,
    },
    /// A different node now handles this account. Emitted on the node that handled it before, and
    /// on nodes where the account has sessions.
    AccountLeftNode {
        /// The account.
        account: BareJid,
        /// The Raft log index of the move.
        index: u64,
    },
    /// A session has moved to another node.
    SessionMoved {
        /// The session's account.
        account: BareJid,
        /// The moved session's resource.
        resource: Box<str>,
        /// Id of the moved session.
        session: SessionId,
        /// The node process that now hosts the session.
        to: NodeProcessId,
    },
    /// A node process has registered with the cluster.
    Up(NodeProcessId),
    /// A node process has ended. The resources of its sessions go to any sessions that were waiting
    /// for them.
    Down(NodeProcessId),
    /// The cluster's nodes or their states have changed, so a JID may now hash to a different node.
    MembersChanged,
    /// A component has connected, so its streams on other nodes must be closed.
    Attached {
        /// The component's domain.
        domain: Box<str>,
        /// The component's new stream.
        stream: SessionRef,
    },
    /// A room was transferred to another node.
    RoomTransferred {
        /// JID of the transferred room.
        room: BareJid,
        /// The node process that now owns the room.
        owner: NodeProcessId,
        /// The fencing token of the room's new owner.
        epoch: u64,
    },
}

//! The commands that change the table, their answers, and the events that they cause.

use std::sync::Arc;

use rookery_delivery::SessionId;
use rookery_stanza::BareJid;

use crate::members::{MemberId, RunId, VersionRange};
use crate::sessions::SessionRef;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Founds a cluster, with this node as member 1. A second founder is refused.
    Found {
        /// A random number that the node has persisted. It makes the command idempotent.
        admission: u64,
        /// Its advertised address.
        address: Arc<str>,
        /// The versions that it supports.
        versions: VersionRange,
    },
    /// Assigns a member id to a new node. A retry with the same `admission` gets the same id.
    Admit {
        /// A random number that the node has persisted.
        admission: u64,
        /// Its advertised address.
        address: Arc<str>,
        /// The versions that it supports.
        versions: VersionRange,
    },
    /// Starts a new run of a node, which ends its previous one. A retry with the same `nonce` gets the same run.
    Register {
        /// The node.
        member: MemberId,
        /// A random number that the process chose.
        nonce: u64,
        /// Its advertised address.
        address: Arc<str>,
        /// The versions that it supports.
        versions: VersionRange,
    },
    /// The node starts accepting new sessions and homes.
    Serve(MemberId),
    /// The node stops accepting new sessions and homes.
    Drain(MemberId),
    /// The run has ended, which frees its sessions and rooms.
    Down(RunId),
    /// Removes the node from the cluster.
    Remove(MemberId),
    /// Activates this version of the log, wire and snapshot formats.
    Finalize(u32),
    /// A run's changes, applied in order.
    Batch {
        /// The run.
        by: RunId,
        /// The changes.
        changes: Vec<Change>,
    },
}

/// One change that a run proposes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Claims a resource for a session.
    Bind(SessionName, OnConflict),
    /// A session has stopped, or gives up its claim.
    Unbind(SessionName),
    /// A session became available with a priority, or unavailable (RFC 6121 §4).
    Presence(SessionName, Option<i8>),
    /// Moves a detached session to another run, whose node must not be draining.
    Entrust(SessionName, RunId),
    /// Claims a room for this run. If the run already owns it, the epoch is kept.
    ClaimRoom {
        /// The room.
        room: BareJid,
    },
    /// Sets the standby for a room of this run.
    SetStandby {
        /// The room.
        room: BareJid,
        /// The standby run, if any.
        standby: Option<RunId>,
    },
    /// Releases a room, or transfers it to another run.
    ReleaseRoom {
        /// The room.
        room: BareJid,
        /// The epoch in which this run had it.
        epoch: u64,
        /// The next owner, if any. It gets a new epoch.
        to: Option<RunId>,
    },
    /// A component has connected here.
    Attach {
        /// Its domain.
        domain: Box<str>,
        /// Its stream.
        stream: SessionId,
    },
    /// A component has disconnected from this run.
    Detach {
        /// Its domain.
        domain: Box<str>,
        /// Its stream.
        stream: SessionId,
    },
}

/// Identifies a session that the proposer has bound or now hosts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionName {
    /// Its account.
    pub account: BareJid,
    /// Its resource, prepared.
    pub resource: Box<str>,
    /// Distinguishes successive sessions with the same full JID.
    pub session: SessionId,
}

/// How a bind treats another session that holds the resource (RFC 6120 §7.7.2.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnConflict {
    /// End the other session, and take the resource once it has stopped.
    Displace,
    /// Keep the other session, and fail.
    Yield,
}

/// The result of a command, returned to its proposer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The node's member id.
    Admitted(MemberId),
    /// The id of the new run.
    Registered(RunId),
    /// The command was applied, now or earlier.
    Done,
    /// The answers to the changes of a batch, in their order.
    Changed(Vec<Outcome>),
    /// Nothing has changed.
    Refused(CommandRefusal),
}

/// Why a command changed nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandRefusal {
    /// The node was never a member, or was removed.
    #[error("the node does not belong to this cluster")]
    NoMember,
    /// The run has ended: the node registered a newer one, or it was declared dead.
    #[error("this run of the node was declared down")]
    NoRun,
    /// The node does not support the cluster's version.
    #[error("the cluster uses version {active}, but the node supports only {min} to {max}")]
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
    /// A run of the node is alive: it has to end first.
    #[error("the node is still running")]
    Running,
}

/// The result of one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The change was applied, now or earlier.
    Done,
    /// The session gets the resource once this current holder has stopped.
    Pending(SessionRef),
    /// This other session holds the resource and keeps it.
    Conflict(SessionRef),
    /// The account has the maximum number of sessions.
    Full,
    /// This run has no such session, room or stream: the change came too late.
    Unknown,
    /// The room is here, in this epoch.
    Claimed {
        /// Greater than that of any earlier owner.
        epoch: u64,
    },
    /// The room is somewhere else.
    Elsewhere {
        /// The owning run.
        owner: RunId,
        /// The owner's epoch.
        epoch: u64,
    },
}

/// An effect of a command that nodes other than the proposer must handle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A session must stop and then `Unbind`, because another wants its resource. The waiting session's run asks it
    /// to, and asks again if it moves to another run.
    Displaced {
        /// The session's account.
        account: BareJid,
        /// The resource.
        resource: Box<str>,
        /// The one that has to stop.
        session: SessionRef,
        /// The one that waits for it.
        by: SessionRef,
    },
    /// A session that waited has the resource now.
    Promoted {
        /// The session's account.
        account: BareJid,
        /// The resource.
        resource: Box<str>,
        /// The session.
        session: SessionRef,
    },
    /// A session waited for a resource and will not get it: another one asked later.
    Overtaken {
        /// The session's account.
        account: BareJid,
        /// The resource.
        resource: Box<str>,
        /// The session.
        session: SessionRef,
    },
    /// The account's home has moved. Emitted on its old node, and on nodes where the account has sessions.
    HomeMoved(BareJid),
    /// A session has moved to another run.
    Entrusted {
        /// The session's account.
        account: BareJid,
        /// Its resource.
        resource: Box<str>,
        /// The session.
        session: SessionId,
        /// The run that now hosts it.
        to: RunId,
    },
    /// A run has registered.
    Up(RunId),
    /// A run has ended. Binds that waited for its sessions are granted.
    Down(RunId),
    /// The members or their states have changed, so homes placed by hashing may have moved.
    Members,
    /// A component has connected: its other streams end.
    Attached {
        /// Its domain.
        domain: Box<str>,
        /// Its stream.
        stream: SessionRef,
    },
    /// A room was given to this run.
    Given {
        /// The room.
        room: BareJid,
        /// The new owner.
        owner: RunId,
        /// The new owner's epoch.
        epoch: u64,
    },
}

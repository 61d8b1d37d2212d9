//! The routing table: a pure state machine that locates the sessions, rooms and components of a cluster.
//!
//! Every node holds the whole table and reads it locally. A replicated log of [`RoutingCommand`]s changes all copies alike.
//! The table holds only state that can be rebuilt from the nodes and the store:
//!
//! * [`members`]: the nodes, with their live processes, supported versions and states;
//! * [`sessions`]: full JID → node process, session and priority. Each partition is one byte buffer, so a session
//!   takes less than a hundred bytes and a snapshot copies only pointers;
//! * [`claims`]: room → owner, standby and fencing token; and the streams of components;
//! * [`rendezvous`]: picks by hash the node for a room, a domain or an account without sessions.
//!
//! Only [`ClusterRoutingTable::apply`] changes it, and deterministically. Each entry names its node process, so ending
//! a process invalidates all its entries in one step. [`ClusterRoutingTable::sweep`] frees the memory later,
//! independently on each node. A late `Unbind` names its session and node process, and so cannot remove a newer
//! session.
//!
//! [`entry`] and [`snapshot`] define the versioned protobuf formats of commands and tables, on the wire and on disk.
//!
//! This crate does not know how the log is replicated, nor what accounts and sessions do.

mod answer;
mod batch;
pub mod claims;
pub mod command;
pub mod entry;
pub mod members;
mod membership;
pub mod rendezvous;
pub mod sessions;
pub mod snapshot;
mod table;

pub use claims::{ComponentRoutes, RoomNodeAssignment};
pub use command::{
    BindConflictAction, RouteChange, RouteChangeOutcome, RoutedSessionKey, RoutingCommand,
    RoutingCommandRefusal, RoutingCommandResult, RoutingEvent,
};
pub use members::{
    ClusterMember, ClusterMembers, MemberId, MemberState, NodeProcessId, ProtocolVersionRange,
};
pub use sessions::{DeadNodeSession, SessionRef, SessionRoute};
pub use table::ClusterRoutingTable;

#[cfg(test)]
mod tests;

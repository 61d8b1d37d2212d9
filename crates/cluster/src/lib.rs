//! Many nodes that behave as one.
//!
//! * [`Node`]: this node as a member of a cluster: it founds one or joins one, and keeps the routing table that all
//!   of them share;
//! * [`Proposals`]: what this node's sessions and rooms change in the table, in order and many at once;
//! * [`Forwarder`]: how the peer messages of homes travel to other nodes;
//! * `raft`: the log that all nodes agree on; `autopilot`: who votes; `succession`: who leads when the leader is asked to go;
//!   `reform`: what takes the place of a cluster that is lost;
//! * `lease`: which nodes may act, and which are gone;
//! * `admission`: how a node finds its cluster; `identity`: who it is there; `registration`: how it starts a run; `directory`: what
//!   the others say; `addresses`: where they are; `transport`: how nodes know each other;
//! * `oversight`: what operators see and do.
//!
//! This crate does not know sessions, homes or rooms: they read the table, propose changes, and write peer messages.

mod addresses;
mod admission;
mod autopilot;
mod calls;
mod config;
mod directory;
mod error;
pub mod forwarding;
mod identity;
mod lease;
mod listener;
mod member;
mod metrics;
mod node;
mod oversight;
mod peer_api;
mod peers;
mod proposals;
mod raft;
mod reform;
mod registration;
mod retry;
mod succession;
mod transport;
mod unresponsive;
mod view;
mod votes;
mod watching;

pub use admission::cluster_of;
pub use config::{Bootstrap, Config, ConfigError};
pub use error::ClusterError;
pub use forwarding::{Forwarder, QueueLimits, TableView};
pub use identity::{IdentityError, Secret};
pub use member::ProposeError;
pub use node::{Node, Settings};
pub use oversight::Progress;
pub use peer_api::{Answers, PeerApi};
pub use proposals::{AgreedLog, NotChanged, Proposals};
pub use raft::machine::Applied;
pub use reform::{cluster_in, give_up};
pub use succession::SuccessionError;
pub use view::{
    ClusterHomes, ClusterView, Contest, DrainOutcome, PeerSessions, Run, SessionsService,
};

/// Has the registry know all metrics of a cluster, for the reference.
pub fn describe(registry: &rookery_telemetry::Registry) {
    metrics::Metrics::of(registry);
    view::rebalancing::Metrics::of(registry);
}

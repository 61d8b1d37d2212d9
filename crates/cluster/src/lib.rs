//! Clustering: several nodes that act as one server.
//!
//! * [`Node`]: founds or joins a cluster, and maintains the replicated routing table;
//! * [`Proposals`]: batches this node's changes to the table, in order;
//! * [`Forwarder`]: forwards peer messages between homes on different nodes;
//! * `raft`: the replicated log; `autopilot`: voter selection; `leader_transfer`: leadership transfer; `reform`:
//!   recovery from permanent quorum loss;
//! * `lease`: leases and failure detection;
//! * `admission`: founding and joining; `identity`: the persistent member id; `registration`: the start of a run;
//!   `directory`: peer discovery; `addresses`: address resolution; `transport`: connections and mutual TLS;
//! * `admin`: status and operations for operators.
//!
//! This crate does not know sessions, homes or rooms: they read the table, propose changes, and write peer messages.

mod addresses;
mod admission;
mod autopilot;
mod rpc_metrics;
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
mod admin;
mod peer_api;
mod peers;
mod proposals;
mod raft;
mod reform;
mod registration;
mod retry;
mod leader_transfer;
mod transport;
mod last_contact;
mod view;
mod votes;
mod monitor;

pub use admission::cluster_of;
pub use config::{Bootstrap, Config, ConfigError};
pub use error::ClusterError;
pub use forwarding::{Forwarder, QueueLimits, TableView};
pub use identity::{IdentityError, Secret};
pub use member::ProposeError;
pub use node::{Node, Settings};
pub use admin::NodeProgress;
pub use peer_api::{ProgressStream, PeerApi};
pub use proposals::{ReplicatedLog, ChangeError, Proposals};
pub use raft::machine::AppliedEntry;
pub use reform::{cluster_in, give_up};
pub use leader_transfer::LeaderTransferError;
pub use view::{
    ClusterHomes, ClusterView, ConflictPolicy, DrainOutcome, PeerSessions, ViewParts, SessionsService,
};

/// Registers all cluster metrics, for the metrics reference.
pub fn describe(registry: &rookery_telemetry::Registry) {
    metrics::Metrics::of(registry);
    view::rebalancing::Metrics::of(registry);
}

//! Clustering: several nodes that act as one server.
//!
//! * [`ClusterNode`]: founds or joins a cluster, and maintains the replicated routing table;
//! * [`ProposalQueue`]: batches this node's changes to the table, in order;
//! * [`PeerForwarder`]: forwards messages to the accounts, rooms and sessions on other nodes;
//! * `raft`: the replicated log; `autopilot`: voter selection; `leader_transfer`: leadership transfer; `reform`:
//!   recovery from permanent quorum loss;
//! * `lease`: leases and failure detection;
//! * `admission`: founding and joining; `same_store`: its checks of the store;
//!   `identity`: the persistent member id; `registration`: registering a process;
//!   `directory`: peer discovery; `addresses`: address resolution; `transport`: connections and mutual TLS;
//! * `admin`: status and operations for operators.
//!
//! This crate does not implement sessions, accounts or rooms. They use it to read the table,
//! propose changes, and send messages to other nodes.

mod addresses;
mod admin;
mod admission;
mod autopilot;
mod config;
mod directory;
mod error;
pub mod forwarding;
mod identity;
mod last_contact;
mod leader_transfer;
pub mod lease;
mod listener;
mod member;
mod metrics;
mod monitor;
mod node;
mod peer_api;
mod peers;
mod proposals;
mod raft;
mod reform;
mod registration;
mod retry;
mod rpc_metrics;
mod same_store;
mod transport;
mod view;
mod votes;

pub use admin::NodeReplicationStatus;
pub use config::{BootstrapMode, ClusterConfig, ClusterConfigError};
pub use error::ClusterError;
pub use forwarding::{PeerForwarder, PeerQueueLimits, RoutingTableView};
pub use identity::{ClusterSecret, NodeIdentityError, save_secret};
pub use leader_transfer::LeaderTransferError;
pub use lease::timeout::FailureTimeout;
pub use member::ProposeError;
pub use node::{ClusterNode, ClusterNodeSettings};
pub use peer_api::{PeerAckStream, PeerRpcClient};
pub use proposals::{ProposalQueue, ReplicatedLog, RouteChangeError};
pub use raft::machine::AppliedRaftEntry;
pub use reform::{cluster_in, mark_lost, membership_in};
pub use view::rebalancing::{RebalanceProgress, is_uneven};
pub use view::{
    ClusterRouter, ClusterRouterDependencies, ClusterSessionBinder, ClusterSessionTransfer,
    ResourceConflictPolicy, SessionDrainOutcome, SessionTransferService,
};

/// Registers all cluster metrics, for the metrics reference.
pub fn describe(registry: &rookery_telemetry::MetricRegistry) {
    metrics::ClusterMetrics::of(registry);
    view::rebalancing::RebalanceMetrics::of(registry);
}

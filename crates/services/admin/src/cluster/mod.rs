//! The nodes of a cluster as operators see them.
//!
//! `diagnosis` finds problems and checks whether an operation is safe, using only a snapshot of the cluster.

mod diagnosis;

use std::fmt;

use async_trait::async_trait;
use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Drains, rebalances and removes cluster nodes. The methods do not check whether that is safe: callers must.
#[async_trait]
pub trait ClusterControl: Send + Sync + fmt::Debug {
    /// Takes a snapshot of the cluster. Nodes that do not respond within a second or two are marked as silent.
    async fn snapshot(&self) -> Cluster;

    /// Drains a node: it accepts no new work, and its sessions move to other nodes.
    async fn drain(&self, node: u64) -> Result<(), String>;

    /// Returns a drained node to service.
    async fn undrain(&self, node: u64) -> Result<(), String>;

    /// Makes an overloaded node move `rate` sessions per second to other nodes. Only sessions at least `min_age`
    /// seconds old move.
    async fn rebalance(&self, node: u64, rate: u32, min_age: u32) -> Result<(), String>;

    /// Removes a node from the cluster.
    async fn remove(&self, node: u64) -> Result<(), String>;

    /// Transfers leadership to a node.
    async fn transfer_leadership(&self, node: u64) -> Result<(), String>;

    /// Sends a request to [`AdminOperations::answer_node`](crate::AdminOperations::answer_node) of every other running
    /// node. Returns each node's id and answer, which is `None` if the node gave none in time.
    async fn ask_other_nodes(&self, request: Bytes) -> Vec<(u64, Option<Bytes>)>;
}

/// A cluster, as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// The cluster id, chosen at bootstrap.
    pub id: String,
    /// The node that reported this status.
    pub seen_by: u64,
    /// The Raft leader; absent while there is none.
    pub leader: Option<u64>,
    /// The Raft term.
    pub term: u64,
    /// The highest Raft log index on any node.
    pub last_entry: u64,
    /// The readiness checks that fail on the reporting node.
    #[serde(default)]
    pub shut: Vec<String>,
    /// The nodes, the oldest first.
    pub nodes: Vec<Node>,
}

/// A cluster member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// The node id, which is never reused.
    pub id: u64,
    /// The address at which other nodes reach this node.
    pub address: String,
    /// The node's lifecycle state.
    pub state: State,
    /// The failing readiness checks that keep the node from serving.
    #[serde(default)]
    pub shut: Vec<String>,
    /// Whether the node is a Raft voter; the other nodes are learners.
    pub votes: bool,
    /// The last Raft index applied to the node's routing table; absent if the node does not respond.
    pub applied: Option<u64>,
    /// How many sessions the node has.
    pub sessions: u64,
    /// How many of the node's sessions rebalancing has scheduled to move to other nodes.
    #[serde(default)]
    pub leaving: u64,
    /// Whether the node has given up automatic rebalancing, because its clients do not reach the emptier nodes.
    #[serde(default)]
    pub clients_return: bool,
    /// Why a TLS handshake with the node fails, if that is the reason why it does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_error: Option<String>,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// The node has just started and does not serve clients yet.
    Joining,
    /// The node serves clients.
    Serving,
    /// The node has started, but a readiness gate is closed: it has no lease, no store or no valid certificate.
    NotReady,
    /// The node is draining and accepts no new work.
    Draining,
    /// The node does not respond. If that lasts, the other nodes take over its work.
    Silent,
    /// The node has stopped, or was declared dead.
    Down,
}

// === impl Node ===

impl Node {
    /// Whether the node responded to the status request.
    pub fn responds(&self) -> bool {
        self.applied.is_some()
    }

    /// Whether clients can use the node.
    pub fn serves(&self) -> bool {
        self.state == State::Serving && self.responds()
    }

    /// Whether the node is down or unresponsive.
    pub fn is_unreachable(&self) -> bool {
        self.state == State::Down || !self.responds()
    }
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "node {} ({})", self.id, self.address)
    }
}

// === impl State ===

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Joining => "joining",
            Self::Serving => "serving",
            Self::NotReady => "not_ready",
            Self::Draining => "draining",
            Self::Silent => "silent",
            Self::Down => "down",
        })
    }
}

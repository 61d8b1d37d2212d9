//! The nodes of a cluster as operators see them.
//!
//! `judgement` says from this alone what is wrong and what would be; `operations.rs` asks it before anything is done.

mod judgement;
mod operations;

use std::fmt;

use async_trait::async_trait;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub(crate) use operations::carry_out;

/// The way to the cluster that a server takes part in. What is asked of it was judged before.
#[async_trait]
pub trait Nodes: Send + Sync + fmt::Debug {
    /// How the cluster is now. Nodes that do not answer within a second or two are told as such.
    async fn look(&self) -> Cluster;

    /// The node takes nothing new, and its sessions go to the others.
    async fn drain(&self, node: u64) -> Result<(), String>;

    /// The node takes its share again.
    async fn undrain(&self, node: u64) -> Result<(), String>;

    /// The node gives sessions to others if it has many more: so many in a second, and only those that have been there for so many
    /// seconds.
    async fn rebalance(&self, node: u64, rate: u32, min_age: u32) -> Result<(), String>;

    /// The node does not belong to the cluster any more.
    async fn remove(&self, node: u64) -> Result<(), String>;

    /// The node leads from now on.
    async fn lead(&self, node: u64) -> Result<(), String>;
}

/// A cluster, as one of its nodes sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// The name that it gave itself when it was founded.
    pub id: String,
    /// The node that answers.
    pub seen_by: u64,
    /// The node that leads; absent while there is none.
    pub leader: Option<u64>,
    /// How many elections there were.
    pub term: u64,
    /// The last entry of the log that any node has.
    pub last_entry: u64,
    /// What keeps the node that answers from being ready: its gates that are shut.
    #[serde(default)]
    pub shut: Vec<String>,
    /// The nodes, the oldest first.
    pub nodes: Vec<Node>,
}

/// One node of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    /// Its number, which no other node ever gets.
    pub id: u64,
    /// Where the others reach it.
    pub address: String,
    /// What it does.
    pub state: State,
    /// The readiness gates that keep it from serving.
    #[serde(default)]
    pub shut: Vec<String>,
    /// Whether its vote counts; others only listen.
    pub votes: bool,
    /// The last entry of the log that its table has; absent when it does not answer.
    pub applied: Option<u64>,
    /// How many sessions it has.
    pub sessions: u64,
    /// How many of them it is about to give to others, since it has more than they have.
    #[serde(default)]
    pub leaving: u64,
}

/// What a node does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It has just started.
    Joining,
    /// It takes its share.
    Serving,
    /// It has started, and a readiness gate is shut: it has no lease, no store or no valid certificate.
    NotReady,
    /// It takes nothing new.
    Draining,
    /// It does not answer. If that lasts, the others take over from it.
    Silent,
    /// It has ended, or was given up.
    Down,
}

// === impl Node ===

impl Node {
    /// Whether it answers.
    pub fn answers(&self) -> bool {
        self.applied.is_some()
    }

    /// Whether clients can use it.
    pub fn serves(&self) -> bool {
        self.state == State::Serving && self.answers()
    }

    /// Whether nothing can be had from it any more.
    pub fn is_gone(&self) -> bool {
        self.state == State::Down || !self.answers()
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

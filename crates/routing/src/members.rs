//! The nodes of a cluster, and their runs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A node's id: the index of the log entry that admitted it. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// One run of a node's process. The log counts them, in all of the cluster: a later run has a greater number,
/// and none is used again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId(pub u32);

/// The wire, log and snapshot versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VersionRange {
    /// The oldest.
    pub min: u32,
    /// The newest.
    pub max: u32,
}

/// A node's lifecycle state, which decides whether it accepts new work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It has just started, and accepts nothing yet.
    Joining,
    /// It accepts sessions, homes and rooms.
    Serving,
    /// It is about to stop, and accepts nothing new.
    Draining,
}

/// One node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The random number of its admission request, which identifies retries.
    pub admission: u64,
    /// Its advertised address, as `host:port`.
    pub address: Arc<str>,
    /// The versions that it supports.
    pub versions: VersionRange,
    /// Its lifecycle state.
    pub standing: MemberState,
    /// Its run, while one is alive.
    pub run: Option<Run>,
}

/// A run of a node that is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its number.
    pub run_id: RunId,
    /// The random number of its registration, which identifies retries.
    pub nonce: u64,
}

/// All nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Members {
    pub(crate) all: BTreeMap<MemberId, Member>,
    /// The runs that are alive.
    pub(crate) runs: BTreeMap<RunId, MemberId>,
    /// The newest run.
    pub(crate) last: u32,
    /// The cluster's active version; 0 before the first node registered.
    pub(crate) version: u32,
}

// === impl Members ===

impl Members {
    /// The node, if it belongs to the cluster.
    pub fn get(&self, id: MemberId) -> Option<&Member> {
        self.all.get(&id)
    }

    /// All nodes, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &Member)> {
        self.all.iter().map(|(id, member)| (*id, member))
    }

    /// How many nodes there are.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The member that a live run belongs to.
    pub fn owner(&self, run: RunId) -> Option<MemberId> {
        self.runs.get(&run).copied()
    }

    /// Whether the run is alive.
    pub fn is_alive(&self, run: RunId) -> bool {
        self.runs.contains_key(&run)
    }

    /// Whether the run has ended. False for an unknown run, which may be newer than this table.
    pub fn is_over(&self, run: RunId) -> bool {
        run.0 <= self.last && !self.is_alive(run)
    }

    /// Whether the run is alive and its node is not draining.
    pub fn takes_sessions(&self, run: RunId) -> bool {
        let member = self.owner(run).and_then(|id| self.get(id));
        member.is_some_and(|member| member.standing != MemberState::Draining)
    }

    /// The live run of a node.
    pub fn run(&self, id: MemberId) -> Option<RunId> {
        Some(self.all.get(&id)?.run?.run_id)
    }

    /// The nodes that are alive and serving.
    pub fn serving(&self) -> impl Iterator<Item = MemberId> {
        let serves =
            |member: &Member| member.run.is_some() && member.standing == MemberState::Serving;
        self.iter()
            .filter(move |(_, member)| serves(member))
            .map(|(id, _)| id)
    }

    /// The nodes among which homes are placed: those that serve. While all nodes stop or start at once, all that are alive.
    pub fn hosting(&self) -> impl Iterator<Item = MemberId> {
        let fallback = self.serving().next().is_none().then(|| self.iter());
        let alive = fallback
            .into_iter()
            .flatten()
            .filter(|(_, member)| member.run.is_some());
        self.serving().chain(alive.map(|(id, _)| id))
    }

    /// The version that log, wire and snapshots have now; 0 before the first node registered.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Ends a run, and returns whether it was alive.
    pub(crate) fn end(&mut self, run: RunId) -> bool {
        let Some(id) = self.runs.remove(&run) else {
            return false;
        };
        if let Some(member) = self.all.get_mut(&id) {
            member.run = None;
        }
        true
    }
}

// === impl VersionRange ===

impl VersionRange {
    /// Whether the version is one of these.
    pub fn contains(self, version: u32) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

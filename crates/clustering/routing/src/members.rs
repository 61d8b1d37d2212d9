//! The nodes of a cluster, and their running processes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A node's id: the index of the log entry that admitted it. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MemberId(pub u64);

/// Identifies one process of a node, from its start to its exit. Ids are cluster-wide, increase with each start, and
/// are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeProcessId(pub u32);

/// The wire, log and snapshot versions that a node supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtocolVersionRange {
    /// The oldest supported version.
    pub min: u32,
    /// The newest supported version.
    pub max: u32,
}

/// A node's lifecycle state, which decides whether it accepts new work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The node has just started, and accepts nothing yet.
    Joining,
    /// The node accepts sessions, and can become the owner of accounts and rooms.
    Serving,
    /// The node is about to stop, and accepts nothing new.
    Draining,
}

/// A node's entry in the routing table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMember {
    /// Random id of the node's request to join the cluster, by which retries are recognised.
    pub admission: u64,
    /// The node's advertised address, as `host:port`.
    pub address: Arc<str>,
    /// The protocol versions that the node supports.
    pub versions: ProtocolVersionRange,
    /// Whether the node is joining, serving or draining.
    pub state: MemberState,
    /// The node's registered process; `None` while the node is down.
    pub run: Option<LiveNodeProcess>,
}

/// The registration of a node's running process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LiveNodeProcess {
    /// The cluster-wide id of the process.
    pub run_id: NodeProcessId,
    /// Random id of the process's registration request, by which retries are recognised.
    pub nonce: u64,
}

/// All nodes of the cluster, and the protocol version that they use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMembers {
    pub(crate) all: BTreeMap<MemberId, ClusterMember>,
    /// The member that each live node process belongs to.
    pub(crate) runs: BTreeMap<NodeProcessId, MemberId>,
    /// The id of the most recently registered node process.
    pub(crate) last_run_id: u32,
    /// The protocol version that the cluster uses; 0 before the first node registered.
    pub(crate) version: u32,
}

// === impl ClusterMembers ===

impl ClusterMembers {
    /// Looks up a node by member id; `None` if it does not belong to the cluster.
    pub fn get(&self, id: MemberId) -> Option<&ClusterMember> {
        self.all.get(&id)
    }

    /// All nodes, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = (MemberId, &ClusterMember)> {
        self.all.iter().map(|(id, member)| (*id, member))
    }

    /// Number of nodes in the cluster, including those that are down.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// Whether the cluster has no nodes, as before its founding.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// The member that a live node process belongs to.
    pub fn owner(&self, run: NodeProcessId) -> Option<MemberId> {
        self.runs.get(&run).copied()
    }

    /// Whether a node process is registered and has not been declared dead.
    pub fn is_alive(&self, run: NodeProcessId) -> bool {
        self.runs.contains_key(&run)
    }

    /// Whether a node process has ended. False for an unknown id, which may be newer than this copy of the table.
    pub fn has_ended(&self, run: NodeProcessId) -> bool {
        run.0 <= self.last_run_id && !self.is_alive(run)
    }

    /// Whether a node process is alive and is not draining.
    pub fn accepts_sessions(&self, run: NodeProcessId) -> bool {
        let member = self.owner(run).and_then(|id| self.get(id));
        member.is_some_and(|member| member.state != MemberState::Draining)
    }

    /// The id of a node's live process, if it has one.
    pub fn run(&self, id: MemberId) -> Option<NodeProcessId> {
        Some(self.all.get(&id)?.run?.run_id)
    }

    /// The nodes that are alive and serving.
    pub fn serving(&self) -> impl Iterator<Item = MemberId> {
        let serves =
            |member: &ClusterMember| member.run.is_some() && member.state == MemberState::Serving;
        self.iter()
            .filter(move |(_, member)| serves(member))
            .map(|(id, _)| id)
    }

    /// The nodes that can own accounts and rooms: the serving nodes, or all live nodes while none serves.
    pub fn hosting(&self) -> impl Iterator<Item = MemberId> {
        let fallback = self.serving().next().is_none().then(|| self.iter());
        let alive = fallback
            .into_iter()
            .flatten()
            .filter(|(_, member)| member.run.is_some());
        self.serving().chain(alive.map(|(id, _)| id))
    }

    /// The active version of the Raft log, wire and snapshot formats; 0 before the first node registered.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Marks a node process as ended, and returns whether it was alive.
    pub(crate) fn end(&mut self, run: NodeProcessId) -> bool {
        let Some(id) = self.runs.remove(&run) else {
            return false;
        };
        if let Some(member) = self.all.get_mut(&id) {
            member.run = None;
        }
        true
    }
}

// === impl ProtocolVersionRange ===

impl ProtocolVersionRange {
    /// Whether `version` is in the supported range.
    pub fn contains(self, version: u32) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for NodeProcessId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

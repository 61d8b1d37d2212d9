//! Metrics of Raft, leases and peers.

use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, DurationGauge, DynamicLabelMetric, Gauge, GaugeFamily,
    Histogram, HistogramFamily, MetricRegistry, label,
};
use tokio::time::Instant;

use crate::forwarding;
use crate::rpc_metrics::PeerRpcMetrics;

label! {
    /// A node's Raft state.
    pub(crate) enum RaftRole("state") {
        /// Leader.
        Leader = "leader",
        /// Voter that follows the leader.
        Follower = "follower",
        /// Candidate in an election.
        Candidate = "candidate",
        /// Non-voting member.
        Learner = "learner",
        /// Raft has stopped on this node.
        Stopped = "stopped",
    }
}

label! {
    /// Metric label that says which Raft log index a gauge reports.
    pub(crate) enum RaftLogIndexLabel("pointer") {
        /// The newest entry on this node.
        Last = "last",
        /// The newest applied entry.
        Applied = "applied",
        /// The last entry in the newest snapshot.
        Snapshot = "snapshot",
        /// The newest purged entry.
        Purged = "purged",
    }
}

label! {
    /// The role of a member.
    pub(crate) enum RaftMemberRole("role") {
        /// The member votes in Raft elections.
        Voter = "voter",
        /// The member replicates the Raft log without voting.
        Learner = "learner",
    }
}

label! {
    /// The kind of a membership change.
    pub(crate) enum MembershipOperation("operation") {
        /// Learners are added.
        AddLearner = "add_learner",
        /// Member addresses change.
        Move = "move",
        /// A learner becomes a voter.
        Promote = "promote",
        /// A voter becomes a learner.
        Demote = "demote",
        /// Members are removed.
        Remove = "remove",
    }
}

label! {
    /// The result of a membership change.
    pub(crate) enum MembershipChangeResult("result") {
        /// The membership change was committed.
        Ok = "ok",
        /// The membership change failed or timed out.
        Error = "error",
    }
}

label! {
    /// The result of a proposal.
    pub(crate) enum ProposalResult("result") {
        /// The command was committed to the Raft log.
        Ok = "ok",
        /// No leader was reachable in time.
        NoLeader = "no_leader",
        /// The proposal failed for another reason.
        Error = "error",
    }
}

label! {
    /// A snapshot operation.
    pub(crate) enum SnapshotOperation("operation") {
        /// Writing a snapshot to disk.
        Build = "build",
        /// Sending a snapshot to a node that needs purged log entries.
        Send = "send",
        /// Installing a snapshot received from the leader.
        Install = "install",
    }
}

label! {
    /// The kind of a routing table entry.
    pub(crate) enum RoutingEntryKind("kind") {
        /// Accounts with sessions.
        Account = "account",
        /// Members of the cluster.
        Node = "node",
    }
}

label! {
    /// A peer's state, as this node sees it.
    pub(crate) enum PeerHealthLabel("state") {
        /// The peer responds to status requests.
        Up = "up",
        /// The peer responds, and is about to stop.
        Draining = "draining",
        /// The peer does not respond, or was declared dead.
        Down = "down",
    }
}

/// All metric handles of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterMetrics {
    pub(crate) role: GaugeFamily<RaftRole>,
    pub(crate) term: Gauge,
    pub(crate) leader: Gauge,
    pub(crate) leader_changes: Counter,
    pub(crate) index: GaugeFamily<RaftLogIndexLabel>,
    pub(crate) lag: DynamicLabelMetric<Gauge, ()>,
    pub(crate) quorum_age: DurationGauge,
    pub(crate) tolerance: Gauge,
    pub(crate) members: GaugeFamily<RaftMemberRole>,
    pub(crate) changes: CounterFamily2<MembershipOperation, MembershipChangeResult>,
    pub(crate) proposals: CounterFamily<ProposalResult>,
    pub(crate) retries: Counter,
    pub(crate) fatal: Gauge,
    pub(crate) leases: LeaseMetrics,
    pub(crate) durations: RaftDurationMetrics,
    pub(crate) sizes: RaftSizeMetrics,
    pub(crate) peers: PeerHealthMetrics,
    pub(crate) forwarder: forwarding::ForwardingMetrics,
}

/// Lease metrics.
#[derive(Clone, Debug)]
pub(crate) struct LeaseMetrics {
    pub(crate) held: Gauge,
    pub(crate) declared_dead: Counter,
}

/// Sizes of the log, the snapshot and the routing table.
#[derive(Clone, Debug)]
pub(crate) struct RaftSizeMetrics {
    pub(crate) log: Gauge,
    pub(crate) snapshot: Gauge,
    pub(crate) snapshot_timestamp: Gauge,
    pub(crate) entries: GaugeFamily<RoutingEntryKind>,
    pub(crate) table: Gauge,
}

/// Durations of Raft operations.
#[derive(Clone, Debug)]
pub(crate) struct RaftDurationMetrics {
    pub(crate) proposing: Histogram,
    pub(crate) appending: Histogram,
    pub(crate) applying: Histogram,
    pub(crate) snapshots: HistogramFamily<SnapshotOperation>,
}

/// Gauges for each other node: its state, heartbeat age, round-trip time and clock offset.
#[derive(Clone, Debug)]
pub(crate) struct PeerHealthMetrics {
    pub(crate) states: DynamicLabelMetric<Gauge, (PeerHealthLabel,)>,
    pub(crate) heartbeat_age: DynamicLabelMetric<DurationGauge, ()>,
    pub(crate) round_trip: DynamicLabelMetric<DurationGauge, ()>,
    pub(crate) clock: DynamicLabelMetric<DurationGauge, ()>,
    pub(crate) version: Gauge,
    pub(crate) calls: PeerRpcMetrics,
}

// === impl ClusterMetrics ===

impl ClusterMetrics {
    pub(crate) fn of(registry: &MetricRegistry) -> Self {
        registry.shared(Self::new)
    }

    /// Starts a timer. Calling the returned closure records the elapsed time.
    pub(crate) fn time(histogram: &Histogram) -> impl FnOnce() + Send + use<> {
        let (begin, histogram) = (Instant::now(), histogram.clone());
        move || histogram.observe(begin.elapsed())
    }

    fn new(registry: &MetricRegistry) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        Self {
            role: registry.gauges(
                "raft_state",
                "Raft state of this node: 1 for the current state, 0 for the others.",
            ),
            term: gauge("raft_term", "Current Raft term; rises with each election."),
            leader: gauge(
                "raft_leader_id",
                "Member id of the leader as this node sees it; 0 if there is none.",
            ),
            leader_changes: registry.counter(
                "raft_leader_changes_total",
                "Leader changes seen by this node.",
            ),
            index: registry.gauges(
                "raft_log_index",
                "Positions in this node's Raft log. `last`: the newest entry. `applied`: the \
                 newest applied entry. `snapshot`: the last entry in the newest snapshot. \
                 `purged`: the newest deleted entry.",
            ),
            lag: registry.dynamic_family(
                "raft_replication_lag_entries",
                "Log entries that a peer is behind, as the leader sees it.",
                PEER_LABEL,
            ),
            quorum_age: registry
                .family::<DurationGauge, ()>(
                    "raft_quorum_ack_age_seconds",
                    "Time since a quorum last acknowledged this node as leader; 0 on other nodes.",
                )
                .get(())
                .clone(),
            tolerance: gauge(
                "raft_failure_tolerance",
                "How many more voters can fail before the cluster loses its quorum. Only voters \
                 that serve clients count as healthy; -1 if those are already fewer than a \
                 majority. Reported by the leader; 0 on other nodes.",
            ),
            members: registry.gauges("raft_members", "Number of Raft voters and learners."),
            changes: registry.family(
                "raft_membership_changes_total",
                "Raft membership changes made by this node as leader. `move`: a member's address \
                 changed. `promote`: learner to voter. `demote`: voter to learner.",
            ),
            proposals: registry.counters(
                "raft_proposals_total",
                "Proposals from this node, by result.",
            ),
            retries: registry.counter(
                "raft_proposal_retries_total",
                "Proposals retried because their commit was not confirmed.",
            ),
            fatal: gauge("raft_fatal", "1 if Raft has stopped for good on this node."),
            leases: LeaseMetrics::new(registry),
            durations: RaftDurationMetrics::new(registry),
            sizes: RaftSizeMetrics::new(registry),
            peers: PeerHealthMetrics::new(registry),
            forwarder: forwarding::ForwardingMetrics::new(registry),
        }
    }
}

// === impl LeaseMetrics ===

impl LeaseMetrics {
    fn new(registry: &MetricRegistry) -> Self {
        Self {
            held: registry.gauge(
                "cluster_lease_held",
                "1 if this node holds its lease, the time-limited permission to serve clients. At \
                 0, no quorum has renewed the lease in time, and the node serves no clients.",
            ),
            declared_dead: registry.counter(
                "cluster_nodes_declared_dead_total",
                "Nodes that this node, as leader, declared dead.",
            ),
        }
    }
}

// === impl RaftDurationMetrics ===

impl RaftDurationMetrics {
    fn new(registry: &MetricRegistry) -> Self {
        Self {
            proposing: registry.histogram(
                "raft_proposal_duration_seconds",
                "Time from making a proposal until this node has applied it.",
            ),
            appending: registry.histogram(
                "raft_append_duration_seconds",
                "Time to write and sync the Raft log.",
            ),
            applying: registry.histogram(
                "raft_apply_duration_seconds",
                "Time to apply committed entries to the routing table.",
            ),
            snapshots: registry.histograms(
                "raft_snapshot_duration_seconds",
                "Time to build, send or install a snapshot of the routing table.",
            ),
        }
    }
}

// === impl RaftSizeMetrics ===

impl RaftSizeMetrics {
    fn new(registry: &MetricRegistry) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        Self {
            log: gauge("raft_log_bytes", "Size of the Raft log on disk."),
            snapshot: gauge("raft_snapshot_bytes", "Size of the newest snapshot."),
            snapshot_timestamp: gauge(
                "raft_snapshot_timestamp_seconds",
                "Unix time at which the newest snapshot was written; 0 if there is none.",
            ),
            entries: registry.gauges(
                "routing_table_entries",
                "Entries in the routing table. `account`: accounts that have a session. `node`: \
                 members of the cluster.",
            ),
            table: gauge(
                "routing_table_bytes",
                "Memory used by the sessions in the routing table.",
            ),
        }
    }
}

// === impl PeerHealthMetrics ===

impl PeerHealthMetrics {
    fn new(registry: &MetricRegistry) -> Self {
        Self {
            states: registry.dynamic_family(
                "cluster_peer_state",
                "State of a peer as this node sees it: 1 for the current state, 0 for the others.",
                PEER_LABEL,
            ),
            heartbeat_age: registry.dynamic_family(
                "raft_peer_heartbeat_age_seconds",
                "Time since a peer last answered this node's heartbeat; 0 if this node is not the leader.",
                PEER_LABEL,
            ),
            round_trip: registry.dynamic_family(
                "cluster_peer_rtt_seconds",
                "Round-trip time of a status request to a peer.",
                PEER_LABEL,
            ),
            clock: registry.dynamic_family(
                "cluster_clock_offset_seconds",
                "Absolute difference between a peer's clock and this node's.",
                PEER_LABEL,
            ),
            calls: PeerRpcMetrics::new(registry),
            version: registry.gauge(
                "cluster_protocol_version",
                "Version of the node-to-node protocol that the cluster currently uses.",
            ),
        }
    }
}

/// The label that names another node, by its address.
pub(crate) const PEER_LABEL: &str = "peer";

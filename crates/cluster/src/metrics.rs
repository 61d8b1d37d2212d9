//! What a node measures of the log that all nodes agree on, and of the other nodes.

use rookery_telemetry::{
    Counter, CounterFamily, CounterFamily2, Gauge, GaugeFamily, Growing, Histogram,
    HistogramFamily, Registry, Seconds, label,
};
use tokio::time::Instant;

use crate::calls::Calls;
use crate::forwarding;

label! {
    /// What a node is in the group.
    pub(crate) enum Role("state") {
        /// It says what is in the log.
        Leader = "leader",
        /// It votes.
        Follower = "follower",
        /// It wants to lead.
        Candidate = "candidate",
        /// It listens.
        Learner = "learner",
        /// Its log has stopped.
        Stopped = "stopped",
    }
}

label! {
    /// A place in the log.
    pub(crate) enum Pointer("pointer") {
        /// The newest entry on this node.
        Last = "last",
        /// The newest entry that the table has.
        Applied = "applied",
        /// The newest entry that the newest snapshot has.
        Snapshot = "snapshot",
        /// The newest entry that is gone from the log.
        Purged = "purged",
    }
}

label! {
    /// What a member does in the group.
    pub(crate) enum Part("role") {
        /// It votes.
        Voter = "voter",
        /// It listens.
        Learner = "learner",
    }
}

label! {
    /// A change of the group.
    pub(crate) enum Operation("operation") {
        /// New members listen.
        AddLearner = "add_learner",
        /// Members are reached elsewhere.
        Move = "move",
        /// A learner votes.
        Promote = "promote",
        /// A voter listens.
        Demote = "demote",
        /// Members are forgotten.
        Remove = "remove",
    }
}

label! {
    /// What became of something.
    pub(crate) enum Success("result") {
        /// It was done.
        Ok = "ok",
        /// It was not.
        Error = "error",
    }
}

label! {
    /// What became of a proposal.
    pub(crate) enum Proposed("result") {
        /// It is in the log.
        Ok = "ok",
        /// Nobody led in time.
        NoLeader = "no_leader",
        /// It failed otherwise.
        Error = "error",
    }
}

label! {
    /// What is done with a snapshot.
    pub(crate) enum Snapshot("operation") {
        /// Writing one.
        Build = "build",
        /// Sending one to a node that lacks what the log does not have any more.
        Send = "send",
        /// Taking one of the leader into use.
        Install = "install",
    }
}

label! {
    /// What the table is full of.
    pub(crate) enum Listed("kind") {
        /// Accounts with sessions.
        Account = "account",
        /// Nodes.
        Node = "node",
    }
}

label! {
    /// How another node is, as this one sees it.
    pub(crate) enum Peer("state") {
        /// It answers.
        Up = "up",
        /// It answers, and is about to leave.
        Draining = "draining",
        /// It does not answer, or was declared dead.
        Down = "down",
    }
}

/// The handles.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) role: GaugeFamily<Role>,
    pub(crate) term: Gauge,
    pub(crate) leader: Gauge,
    pub(crate) leader_changes: Counter,
    pub(crate) index: GaugeFamily<Pointer>,
    pub(crate) lag: Growing<Gauge, ()>,
    pub(crate) quorum_age: Seconds,
    pub(crate) tolerance: Gauge,
    pub(crate) members: GaugeFamily<Part>,
    pub(crate) changes: CounterFamily2<Operation, Success>,
    pub(crate) proposals: CounterFamily<Proposed>,
    pub(crate) retries: Counter,
    pub(crate) fatal: Gauge,
    pub(crate) leases: Leases,
    pub(crate) durations: Durations,
    pub(crate) sizes: Sizes,
    pub(crate) peers: Peers,
    pub(crate) forwarder: forwarding::Metrics,
}

/// Which nodes may act.
#[derive(Clone, Debug)]
pub(crate) struct Leases {
    pub(crate) held: Gauge,
    pub(crate) given_up: Counter,
}

/// How large log and table are.
#[derive(Clone, Debug)]
pub(crate) struct Sizes {
    pub(crate) log: Gauge,
    pub(crate) snapshot: Gauge,
    pub(crate) written: Gauge,
    pub(crate) entries: GaugeFamily<Listed>,
    pub(crate) table: Gauge,
}

/// How long the steps of an agreement take.
#[derive(Clone, Debug)]
pub(crate) struct Durations {
    pub(crate) proposing: Histogram,
    pub(crate) appending: Histogram,
    pub(crate) applying: Histogram,
    pub(crate) snapshots: HistogramFamily<Snapshot>,
}

/// The other nodes.
#[derive(Clone, Debug)]
pub(crate) struct Peers {
    pub(crate) states: Growing<Gauge, (Peer,)>,
    pub(crate) heartbeat_age: Growing<Seconds, ()>,
    pub(crate) round_trip: Growing<Seconds, ()>,
    pub(crate) clock: Growing<Seconds, ()>,
    pub(crate) version: Gauge,
    pub(crate) calls: Calls,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn of(registry: &Registry) -> Self {
        registry.shared(Self::new)
    }

    /// Measures how long something takes from now on, if it is told when it is over.
    pub(crate) fn time(histogram: &Histogram) -> impl FnOnce() + Send + use<> {
        let (begin, histogram) = (Instant::now(), histogram.clone());
        move || histogram.observe(begin.elapsed())
    }

    fn new(registry: &Registry) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        Self {
            role: registry.gauges(
                "raft_state",
                "What is this node in the group that agrees on the log?",
            ),
            term: gauge(
                "raft_term",
                "Are there elections? Each has a term of its own.",
            ),
            leader: gauge(
                "raft_leader_id",
                "Do all nodes see the same leader? 0: none.",
            ),
            leader_changes: registry.counter(
                "raft_leader_changes_total",
                "How often did this node see a new leader?",
            ),
            index: registry.gauges(
                "raft_log_index",
                "How far are the log and the table of this node?",
            ),
            lag: registry.growing(
                "raft_replication_lag_entries",
                "How many entries does another node lack, as the leader knows?",
                PEER,
            ),
            quorum_age: registry
                .family::<Seconds, ()>(
                    "raft_quorum_ack_age_seconds",
                    "How long ago did a majority confirm that this node leads? 0: it does not.",
                )
                .get(())
                .clone(),
            tolerance: gauge(
                "raft_failure_tolerance",
                "Serving voters beyond a majority, as the leader sees it; 0 on other nodes. -1: the serving voters are no majority.",
            ),
            members: registry.gauges("raft_members", "How many nodes vote, and how many listen?"),
            changes: registry.family(
                "raft_membership_changes_total",
                "How did this node change the group while it led?",
            ),
            proposals: registry.counters(
                "raft_proposals_total",
                "Do the proposals of this node get into the log?",
            ),
            retries: registry.counter(
                "raft_proposal_retries_total",
                "How often is a proposal made again, since nobody has said that it is in the log?",
            ),
            fatal: gauge("raft_fatal", "Has the log of this node stopped for good?"),
            leases: Leases::new(registry),
            durations: Durations::new(registry),
            sizes: Sizes::new(registry),
            peers: Peers::new(registry),
            forwarder: forwarding::Metrics::new(registry),
        }
    }
}

// === impl Leases ===

impl Leases {
    fn new(registry: &Registry) -> Self {
        Self {
            held: registry.gauge(
                "cluster_lease_held",
                "May this node act? 0: no majority has answered it for too long, and it serves nobody.",
            ),
            given_up: registry.counter(
                "cluster_nodes_given_up_total",
                "How often did this node, as the leader, have others take over from a node that was gone?",
            ),
        }
    }
}

// === impl Durations ===

impl Durations {
    fn new(registry: &Registry) -> Self {
        Self {
            proposing: registry.histogram(
                "raft_proposal_duration_seconds",
                "How long does a proposal take until the table of this node has it?",
            ),
            appending: registry.histogram(
                "raft_append_duration_seconds",
                "How long does it take to write to the log and to sync it?",
            ),
            applying: registry.histogram(
                "raft_apply_duration_seconds",
                "How long does it take to apply what was agreed on?",
            ),
            snapshots: registry.histograms(
                "raft_snapshot_duration_seconds",
                "How long does a snapshot of the table take?",
            ),
        }
    }
}

// === impl Sizes ===

impl Sizes {
    fn new(registry: &Registry) -> Self {
        let gauge = |name, help| registry.gauge(name, help);
        Self {
            log: gauge("raft_log_bytes", "How much of the disk does the log take?"),
            snapshot: gauge("raft_snapshot_bytes", "How large is the newest snapshot?"),
            written: gauge(
                "raft_snapshot_timestamp_seconds",
                "When was it written? 0: there is none.",
            ),
            entries: registry.gauges(
                "routing_table_entries",
                "How large is the table that all nodes share?",
            ),
            table: gauge(
                "routing_table_bytes",
                "How much memory do the sessions in it take?",
            ),
        }
    }
}

// === impl Peers ===

impl Peers {
    fn new(registry: &Registry) -> Self {
        Self {
            states: registry.growing(
                "cluster_peer_state",
                "How is another node, as this one sees it?",
                PEER,
            ),
            heartbeat_age: registry.growing(
                "raft_peer_heartbeat_age_seconds",
                "How long ago did another node answer this one as its leader? 0: this one does not lead.",
                PEER,
            ),
            round_trip: registry.growing(
                "cluster_peer_rtt_seconds",
                "How long does another node take to answer?",
                PEER,
            ),
            clock: registry.growing(
                "cluster_clock_offset_seconds",
                "How far is the clock of another node from that of this one, either way?",
                PEER,
            ),
            calls: Calls::new(registry),
            version: registry.gauge(
                "cluster_protocol_version",
                "Which version do all nodes speak?",
            ),
        }
    }
}

/// The label that names another node, by its address.
pub(crate) const PEER: &str = "peer";

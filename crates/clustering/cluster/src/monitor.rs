//! Monitors Raft and the peers, updates the metrics, and logs changes.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures_util::future::join_all;
use openraft::ServerState;
use rookery_routing::{ClusterMembers, MemberId, MemberState};
use rookery_telemetry::{Gauge, MetricLabel};
use rookery_wire::raft::StatusResponse;
use tokio::time::{Instant, MissedTickBehavior};

use crate::last_contact::LastRaftContact;
use crate::member::RaftMember;
use crate::metrics::{
    ClusterMetrics, PeerHealthLabel, RaftLogIndexLabel, RaftMemberRole, RaftRole, RoutingEntryKind,
};
use crate::raft::{NodeAddress, RaftMetrics};

/// Interval between samples of the Raft state.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// Number of Raft samples between two status polls of the peers. A change of the members also triggers a poll.
const SAMPLES_PER_PEER_POLL: u32 = 5;

/// The other members that answer, and whether each is ready.
type ReachablePeers = BTreeMap<u64, bool>;

/// Periodically updates the cluster metrics and logs leader and peer changes, until Raft stops.
pub(crate) async fn run(member: Arc<RaftMember>, metrics: ClusterMetrics, directory: PathBuf) {
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut leader, mut led_by) = (None, None);
    let (mut up, mut asked) = (ReachablePeers::new(), Vec::new());
    let mut known = BTreeSet::new();
    for look in 0_u32.. {
        ticks.tick().await;
        let now = member.raft.metrics().borrow().clone();
        let has_stopped = member.has_stopped();
        if now.current_leader.is_some() && now.current_leader != leader {
            leader = now.current_leader;
            metrics.leader_changes.increment();
        }
        log_leader_change(&member, &mut led_by);
        let members = member.table.members();
        let runs: Vec<_> = members
            .iter()
            .map(|(id, it)| (id, it.run, it.state))
            .collect();
        if look.is_multiple_of(SAMPLES_PER_PEER_POLL * poll_spacing(members.len())) || runs != asked
        {
            asked = runs;
            let before = std::mem::replace(&mut up, poll_peers(&member, &metrics).await);
            log_reachability(&members, &before, &up);
            update_table_metrics(&member, &metrics);
            update_disk_metrics(&directory, &metrics).await;
        }
        update_raft_metrics(&now, has_stopped, &metrics);
        update_membership_metrics(&now, &serving(&member, &up), &metrics);
        update_heartbeat_ages(&now, &member.last_contact, &metrics);
        reset_removed_members(&member.table.members(), &now, &mut known, &metrics);
        metrics
            .peers
            .version
            .set(i64::from(member.table.members().version()));
        if has_stopped {
            if let Err(why) = now.running_state {
                tracing::info!(%why, "Raft has stopped on this node until its next start");
            }
            return;
        }
    }
}

/// The factor by which a cluster of this size lengthens the interval of a measurement between all pairs of nodes.
pub(crate) fn poll_spacing(nodes: usize) -> u32 {
    u32::try_from(nodes / 5).unwrap_or(u32::MAX).clamp(1, 6)
}

/// Sets the metrics of the Raft state and log positions.
fn update_raft_metrics(now: &RaftMetrics, has_stopped: bool, metrics: &ClusterMetrics) {
    metrics.fatal.set(i64::from(has_stopped));
    metrics.role.set_only(match now.state {
        _ if has_stopped => RaftRole::Stopped,
        ServerState::Leader => RaftRole::Leader,
        ServerState::Follower => RaftRole::Follower,
        ServerState::Candidate => RaftRole::Candidate,
        ServerState::Learner => RaftRole::Learner,
        ServerState::Shutdown => RaftRole::Stopped,
    });
    set(&metrics.term, now.current_term);
    set(&metrics.leader, now.current_leader.unwrap_or_default());
    let index = |id: Option<crate::raft::LogId>| id.map_or(0, |id| id.index);
    for (pointer, index) in [
        (
            RaftLogIndexLabel::Last,
            now.last_log_index.unwrap_or_default(),
        ),
        (RaftLogIndexLabel::Applied, index(now.last_applied)),
        (RaftLogIndexLabel::Snapshot, index(now.snapshot)),
        (RaftLogIndexLabel::Purged, index(now.purged)),
    ] {
        set(metrics.index.of(pointer), index);
    }
    let confirmed = now.millis_since_quorum_ack.unwrap_or_default();
    metrics.quorum_age.set(Duration::from_millis(confirmed));
}

fn is_ready(status: &StatusResponse) -> bool {
    status.closed_gates.is_empty() && !status.stopping
}

/// The members that serve clients: they are marked as serving in the routing table, respond, and are ready.
fn serving(member: &RaftMember, others: &ReachablePeers) -> Vec<u64> {
    let serves = |id: &u64| {
        if *id == member.identity.member {
            member.status(0).as_ref().is_some_and(is_ready)
        } else {
            others.get(id) == Some(&true)
        }
    };
    member
        .table
        .members()
        .serving()
        .map(|id| id.0)
        .filter(serves)
        .collect()
}

/// Sets the metrics of membership, failure tolerance and replication lag.
fn update_membership_metrics(now: &RaftMetrics, serving: &[u64], metrics: &ClusterMetrics) {
    let group = now.membership_config.membership();
    let voters: Vec<u64> = group.voter_ids().collect();
    let learners = group.learner_ids().count();
    for (part, count) in [
        (RaftMemberRole::Voter, voters.len()),
        (RaftMemberRole::Learner, learners),
    ] {
        set(metrics.members.of(part), count as u64);
    }
    let healthy = voters.iter().filter(|id| serving.contains(id)).count();
    let tolerance = i64::try_from(healthy).unwrap_or(i64::MAX)
        - i64::try_from(voters.len() / 2 + 1).unwrap_or_default();
    let leads = now.state == ServerState::Leader;
    metrics
        .tolerance
        .set(if leads { tolerance.max(-1) } else { 0 });
    let last = now.last_log_index.unwrap_or_default();
    for (member, NodeAddress(address)) in group.nodes() {
        let has = now.replication.as_ref().and_then(|all| all.get(member));
        let has = has.map_or(last, |matched| matched.map_or(0, |id| id.index));
        set(metrics.lag.of(address).get(()), last.saturating_sub(has));
    }
}

/// Sets, for each follower, the gauge of the time since it last replied to the leader.
fn update_heartbeat_ages(
    now: &RaftMetrics,
    unresponsive: &LastRaftContact,
    metrics: &ClusterMetrics,
) {
    if now.state != ServerState::Leader {
        unresponsive.clear_followers();
    }
    for (member, NodeAddress(address)) in now.membership_config.membership().nodes() {
        let age = unresponsive.since_follower_reply(*member);
        metrics.peers.heartbeat_age.of(address).get(()).set(age);
    }
}

/// Polls the peers' status and sets their metrics.
async fn poll_peers(member: &RaftMember, metrics: &ClusterMetrics) -> ReachablePeers {
    let members = member.table.members();
    let own = MemberId(member.identity.member);
    let others = members.iter().filter(|(id, _)| *id != own);
    let asked = others.map(|(id, other)| async move {
        metrics.forwarder.peer(&other.address);
        let begin = Instant::now();
        let status = member.peers.status(id.0, &other.address).await;
        let is_up = status.as_ref().is_some_and(|status| status.member == id.0);
        let state = match other.state {
            _ if !is_up || other.run.is_none() => PeerHealthLabel::Down,
            MemberState::Draining => PeerHealthLabel::Draining,
            MemberState::Joining | MemberState::Serving => PeerHealthLabel::Up,
        };
        let states = metrics.peers.states.of(&other.address);
        for value in PeerHealthLabel::VALUES {
            states
                .of(*value)
                .set(i64::from(value.index() == state.index()));
        }
        let status = status.filter(|_| is_up)?;
        let took = begin.elapsed();
        let round_trip = metrics.peers.round_trip.of(&other.address);
        round_trip.get(()).set(took);
        // Assume that the peer read its clock halfway through the call.
        let then = Duration::from_millis(member.clock.unix_millis()).saturating_sub(took / 2);
        let offset = then.abs_diff(Duration::from_millis(status.unix_millis));
        metrics.peers.clock.of(&other.address).get(()).set(offset);
        Some((id.0, is_ready(&status)))
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Logs a change or loss of the leader.
fn log_leader_change(member: &RaftMember, told: &mut Option<u64>) {
    let leader = member.leader().filter(|_| member.has_leader());
    let id = leader.as_ref().map(|(id, _)| *id);
    if std::mem::replace(told, id) == id {
        return;
    }
    if let Some((id, address)) = leader {
        tracing::info!(id, address, "cluster leader elected");
    } else {
        tracing::warn!("the cluster has no leader; logins fail until one is elected");
    }
}

/// Logs the peers that became unreachable or reachable.
fn log_reachability(members: &ClusterMembers, before: &ReachablePeers, up: &ReachablePeers) {
    for (id, node) in members.iter() {
        let address = &*node.address;
        match (before.contains_key(&id.0), up.contains_key(&id.0)) {
            (true, false) => tracing::warn!(%id, address, "cluster peer is unreachable"),
            (false, true) => tracing::info!(%id, address, "cluster peer is reachable"),
            _ => {}
        }
    }
}

/// Zeroes the metrics of removed members, so that the Prometheus alerts about them clear.
fn reset_removed_members(
    members: &ClusterMembers,
    now: &RaftMetrics,
    known: &mut BTreeSet<String>,
    metrics: &ClusterMetrics,
) {
    let members = members.iter().map(|(_, it)| it.address.to_string());
    let group = now.membership_config.membership();
    let group = group
        .nodes()
        .map(|(_, NodeAddress(address))| address.clone());
    let now: BTreeSet<String> = members.chain(group).collect();
    for gone in known.difference(&now) {
        let states = metrics.peers.states.of(gone);
        for value in PeerHealthLabel::VALUES {
            states.of(*value).set(0);
        }
        metrics.lag.of(gone).get(()).set(0);
        metrics
            .peers
            .heartbeat_age
            .of(gone)
            .get(())
            .set(Duration::ZERO);
    }
    *known = now;
}

/// Sets the size metrics of the routing table.
fn update_table_metrics(member: &RaftMember, metrics: &ClusterMetrics) {
    let table = &member.table;
    for (kind, count) in [
        (RoutingEntryKind::Account, table.accounts()),
        (RoutingEntryKind::Node, table.members().len()),
    ] {
        set(metrics.sizes.entries.of(kind), count as u64);
    }
    set(&metrics.sizes.table, table.session_bytes() as u64);
}

/// Sets the disk usage of the log and the newest snapshot. Unreadable files are skipped until the next sample.
async fn update_disk_metrics(directory: &Path, metrics: &ClusterMetrics) {
    let (mut log, mut snapshot) = (0, (0, 0));
    let Ok(mut files) = tokio::fs::read_dir(directory).await else {
        return;
    };
    while let Ok(Some(file)) = files.next_entry().await {
        let Ok(about) = file.metadata().await else {
            continue;
        };
        match file.path().extension().and_then(OsStr::to_str) {
            Some("log") => log += about.len(),
            Some("snapshot") => {
                let written = about.modified().ok();
                let since = written.and_then(|at| at.duration_since(UNIX_EPOCH).ok());
                let seconds = since.map_or(0, |since| since.as_secs());
                snapshot = snapshot.max((seconds, about.len()));
            }
            _ => {}
        }
    }
    set(&metrics.sizes.log, log);
    set(&metrics.sizes.snapshot_timestamp, snapshot.0);
    set(&metrics.sizes.snapshot, snapshot.1);
}

fn set(gauge: &Gauge, value: u64) {
    gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
}

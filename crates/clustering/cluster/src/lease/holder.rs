//! Renews this node's lease with the other nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_lifecycle::Lease;
use rookery_routing::{ClusterMembers, MemberId, MemberState, NodeProcessId};
use rookery_wire::leases::RenewRequest;
use tokio::sync::watch;
use tokio::time::MissedTickBehavior;
use tonic::Code;

use super::timeout::FailureTimeout;
use super::{
    LEARNER_INTERVAL, LeaseMember, LeasePeer, RENEW_INTERVAL, RPC_TIMEOUT, UNREACHABLE_AFTER,
    is_declared_dead,
};

/// Another node that this node asks to renew its lease (its time-limited permission to serve clients).
#[derive(Clone, Copy, Debug)]
struct LeaseRenewalPeer {
    /// The peer's member id.
    id: u64,
    run: NodeProcessId,
}

/// The outcome of a renewal request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseRenewalReply {
    /// A voter granted the renewal.
    Granted,
    /// A learner replied, which does not count towards the quorum.
    NoVote,
    /// The peer considers this node process dead.
    Refused,
    /// The peer did not reply, or replied with another error.
    Missing,
}

/// Send times of the newest renewal requests that peers have answered.
#[derive(Debug, Default)]
struct LeaseRenewalReplies {
    /// For each voter, when the newest request that it granted was sent.
    granted: BTreeMap<u64, Duration>,
    /// For each peer, the send time of the last lease renewal request that it answered. If it has
    /// never answered, the send time of the first request.
    last_answered: BTreeMap<NodeProcessId, Duration>,
    /// The last reply from each peer process.
    last: BTreeMap<NodeProcessId, LeaseRenewalReply>,
    last_tick: Option<Duration>,
    /// When to ask the learners again.
    next_round: Duration,
}

/// Keeps renewing the lease of this node process (`own`), until the process is declared dead.
///
/// During start-up, the reason why the node cannot serve clients yet is sent to the `obstacle`
/// channel.
pub async fn run(
    member: &dyn LeaseMember,
    own: NodeProcessId,
    timeout: FailureTimeout,
    lease: Lease,
    obstacle: watch::Sender<Option<String>>,
) {
    *member.leases().own_run.lock() = Some(own);
    let mut ticks = tokio::time::interval(RENEW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut under_way = FuturesUnordered::new();
    let mut asked = BTreeSet::new();
    let mut answers = LeaseRenewalReplies::default();
    let mut held = false;
    while !member.is_stopped() {
        tokio::select! {
            // A fixed order keeps the simulation repeatable. Replies are as few as the peers, so they starve no tick.
            biased;
            Some(answer) = under_way.next() => {
                let (peer, sent, reply): (LeaseRenewalPeer, _, _) = answer;
                asked.remove(&peer.run);
                answers.record(peer, sent, reply);
            }
            _ = ticks.tick() => {
                if is_declared_dead(member, own) {
                    break;
                }
                let members = member.members();
                answers.retain(&members);
                answers.tick(member.now());
                if member.leases().grant_own_lease(own, timeout, member.now()) {
                    answers.granted.insert(member.id().0, member.now());
                }
                for (peer, address) in answers.due_peers(member, &members) {
                    if peer.run != own && asked.insert(peer.run) {
                        answers.last_answered.entry(peer.run).or_insert_with(|| member.now());
                        under_way.push(request_renewal(member, own, peer, address, timeout));
                    }
                }
                *member.leases().unreachable.lock() = answers.unreachable(member.now());
            }
            () = member.leases().new_caller.notified() => ticks.reset_immediately(),
        }
        let (voters, members) = (member.voter_sets(), member.members());
        if let Some(since) = majority_grant_time(&voters, &answers.granted) {
            lease.extend(since + timeout.lease());
        }
        if answers.is_refused(&voters, &members) {
            *member.leases().refused.lock() = Some(own);
        }
        held = log_lease_change(member, &lease, timeout, held);
        if !obstacle.is_closed() {
            obstacle.send_replace(if held {
                answers.one_way_connection(member, own)
            } else {
                Some(answers.describe_grants(&voters))
            });
        }
    }
    lease.end();
    member.record_held(false);
}

/// Logs when the lease is gained or lost, and returns whether it holds.
fn log_lease_change(
    member: &dyn LeaseMember,
    lease: &Lease,
    timeout: FailureTimeout,
    held: bool,
) -> bool {
    let holds = lease.holds_at(member.now());
    member.record_held(holds);
    if held && !holds {
        let seconds = timeout.lease().as_secs();
        tracing::error!(
            "lease lost: no quorum has answered for {seconds} s; this node serves no clients until one does"
        );
        lease.end();
    } else if holds && !held {
        tracing::info!("lease granted by a quorum; this node may serve clients");
    }
    holds
}

async fn request_renewal(
    member: &dyn LeaseMember,
    own: NodeProcessId,
    peer: LeaseRenewalPeer,
    address: Arc<str>,
    timeout: FailureTimeout,
) -> (LeaseRenewalPeer, Duration, LeaseRenewalReply) {
    let unreachable = member.leases().unreachable.lock().clone();
    let request = RenewRequest {
        unreachable: unreachable.iter().map(|run| run.0).collect(),
        failure_timeout_seconds: timeout.seconds(),
    };
    let (id, address, sent) = (MemberId(peer.id), &*address, member.now());
    let reply = match member
        .call_renew(own, LeasePeer { id, address }, request)
        .await
    {
        Ok(answer) if answer.votes => LeaseRenewalReply::Granted,
        Ok(_) => LeaseRenewalReply::NoVote,
        Err(status) if status.code() == Code::Aborted => LeaseRenewalReply::Refused,
        Err(_) => LeaseRenewalReply::Missing,
    };
    (peer, sent, reply)
}

/// The send time of the newest lease renewal that a majority of the voters has granted. During a change of voters, this
/// takes a majority of both the old and the new set.
fn majority_grant_time(
    voters: &[BTreeSet<u64>],
    granted: &BTreeMap<u64, Duration>,
) -> Option<Duration> {
    let of = |set: &BTreeSet<u64>| {
        let mut times: Vec<_> = set.iter().filter_map(|id| granted.get(id)).collect();
        times.sort_unstable_by(|a, b| b.cmp(a));
        times.get(set.len() / 2).copied().copied()
    };
    voters.iter().map(of).min().flatten()
}

// === impl LeaseRenewalReplies ===

impl LeaseRenewalReplies {
    /// Discards the replies of removed members and of peer processes that have ended.
    fn retain(&mut self, members: &ClusterMembers) {
        (self.granted).retain(|id, _| members.get(MemberId(*id)).is_some());
        self.last_answered.retain(|run, _| members.is_alive(*run));
        self.last.retain(|run, _| members.is_alive(*run));
    }

    /// Does not count the time for which this process was stalled as its peers' silence. Its calls have timed out
    /// whatever they did, and two starved nodes would otherwise report a partition.
    fn tick(&mut self, now: Duration) {
        let pause = now.saturating_sub(self.last_tick.replace(now).unwrap_or(now));
        if pause > RPC_TIMEOUT {
            for last in self.last_answered.values_mut() {
                *last = now.min(*last + pause);
            }
        }
    }

    /// The peers to ask in this tick, with their addresses.
    ///
    /// The leader asks all. So it never misses a frozen learner before its followers do, which would look like a partition.
    fn due_peers(
        &mut self,
        member: &dyn LeaseMember,
        members: &ClusterMembers,
    ) -> Vec<(LeaseRenewalPeer, Arc<str>)> {
        let (voters, now) = (member.voter_sets(), member.now());
        let is_round = now >= self.next_round;
        if is_round {
            self.next_round = now + LEARNER_INTERVAL.saturating_sub(RENEW_INTERVAL / 2);
        }
        let asks_all = is_round || member.leads();
        let due = members.iter().filter_map(|(id, other)| {
            let peer = LeaseRenewalPeer {
                id: id.0,
                run: other.run?.run_id,
            };
            let is_learner = self.last.get(&peer.run) == Some(&LeaseRenewalReply::NoVote)
                && !voters.iter().any(|set| set.contains(&id.0));
            (asks_all || !is_learner).then(|| (peer, Arc::clone(&other.address)))
        });
        due.collect()
    }

    fn record(&mut self, peer: LeaseRenewalPeer, sent: Duration, reply: LeaseRenewalReply) {
        self.last.insert(peer.run, reply);
        if reply != LeaseRenewalReply::Missing {
            self.last_answered.insert(peer.run, sent);
        }
        if reply == LeaseRenewalReply::Granted {
            self.granted.insert(peer.id, sent);
        }
    }

    /// Whether so many voters refuse this node's renewals that the remaining voters are no majority.
    fn is_refused(&self, voters: &[BTreeSet<u64>], members: &ClusterMembers) -> bool {
        let refuses = |id: &&u64| {
            let run = members.run(MemberId(**id));
            run.and_then(|run| self.last.get(&run)) == Some(&LeaseRenewalReply::Refused)
        };
        let is_blocked =
            |set: &BTreeSet<u64>| set.iter().filter(refuses).count() >= set.len().div_ceil(2);
        voters.iter().any(is_blocked)
    }

    /// Describes how many voters have granted the lease.
    fn describe_grants(&self, voters: &[BTreeSet<u64>]) -> String {
        let all: BTreeSet<&u64> = voters.iter().flatten().collect();
        let granted = all
            .iter()
            .filter(|id| self.granted.contains_key(id))
            .count();
        format!("{granted} of {} voters have granted it", all.len())
    }

    /// Checks that this starting node and each serving or draining peer can reach each other. Returns a description of
    /// the first connection that works in only one direction or is still untested.
    ///
    /// A peer that is unreachable in both directions is ignored, because it may be dead.
    fn one_way_connection(&self, member: &dyn LeaseMember, own: NodeProcessId) -> Option<String> {
        let members = member.members();
        let mut active = members
            .iter()
            .filter(|(_, it)| it.state != MemberState::Joining);
        active.find_map(|(_, peer)| {
            let run = peer.run.map(|run| run.run_id).filter(|run| *run != own)?;
            let answers = self.last.get(&run).map(|reply| *reply != LeaseRenewalReply::Missing);
            let calls = member.leases().renewals.lock().has_renewed(run);
            let (peer, own) = (&peer.address, member.own_address());
            match (answers, calls) {
                (_, true) if **peer == *own => Some(format!(
                    "another running node advertises {own}; give each node its own cluster.advertise"
                )),
                (Some(true), false) => Some(format!("{peer} does not reach this node at {own}")),
                (None, _) | (Some(false), true) => Some(format!("this node does not reach {peer}")),
                (Some(true), true) | (Some(false), false) => None,
            }
        })
    }

    /// The peer processes that have not replied within [`UNREACHABLE_AFTER`].
    fn unreachable(&self, now: Duration) -> BTreeSet<NodeProcessId> {
        let silent = self.last_answered.iter();
        let silent = silent.filter(|(_, last)| now.saturating_sub(**last) >= UNREACHABLE_AFTER);
        silent.map(|(run, _)| *run).collect()
    }
}

impl super::ClusterLeaseState {
    /// Records this node's own vote for renewing its lease, and returns whether it is in favour.
    fn grant_own_lease(&self, own: NodeProcessId, timeout: FailureTimeout, now: Duration) -> bool {
        self.renewals
            .lock()
            .renew(own, timeout, BTreeSet::new(), now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn granted(times: &[(u64, u64)]) -> BTreeMap<u64, Duration> {
        let seconds = |(id, at): &(u64, u64)| (*id, Duration::from_secs(*at));
        times.iter().map(seconds).collect()
    }

    #[test]
    fn a_lease_starts_at_the_oldest_request_of_its_quorum() {
        let voters = [BTreeSet::from([1, 2, 3])];
        let since =
            |times: &[_]| majority_grant_time(&voters, &granted(times)).map(|at| at.as_secs());
        assert_eq!(since(&[(1, 50), (2, 40), (3, 10)]), Some(40));
        assert_eq!(since(&[(1, 50), (9, 50)]), None, "non-voters do not count");
        assert_eq!(since(&[(1, 50), (3, 10)]), Some(10));
    }

    #[test]
    fn a_joint_configuration_needs_a_majority_of_both_voter_sets() {
        let voters = [BTreeSet::from([1]), BTreeSet::from([1, 2, 3])];
        assert_eq!(majority_grant_time(&voters, &granted(&[(1, 50)])), None);
        let both = majority_grant_time(&voters, &granted(&[(1, 50), (2, 20)]));
        assert_eq!(both, Some(Duration::from_secs(20)));
    }

    #[test]
    fn unreachability_is_tracked_per_run_not_per_node() {
        let (at, run) = (Duration::from_secs, NodeProcessId);
        let peer = |run| LeaseRenewalPeer { id: 2, run };
        let mut answers = LeaseRenewalReplies::default();
        answers.record(peer(run(5)), at(10), LeaseRenewalReply::NoVote);
        assert_eq!(answers.unreachable(at(15)), BTreeSet::new());
        answers.record(peer(run(5)), at(15), LeaseRenewalReply::Missing);
        assert_eq!(answers.unreachable(at(16)), BTreeSet::from([run(5)]));
        answers.record(peer(run(6)), at(17), LeaseRenewalReply::NoVote);
        assert_eq!(answers.unreachable(at(18)), BTreeSet::from([run(5)]));
    }
}

//! Failure detector: the leader declares unresponsive nodes dead in the Raft log, and other nodes take over their work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_routing::{MemberId, MemberState, NodeProcessId};
use rookery_wire::leases::InquireRequest;
use tokio::time::MissedTickBehavior;

use super::{LeaseMember, LeasePeer, RENEW_INTERVAL, voter};

/// After asking the voters whether a node is dead, the leader has this long to act on their
/// answers.
///
/// It must be shorter than the fastest restart of a voter. A restarted voter forgets its answer,
/// and might renew that node's lease again.
const INQUIRY_VALIDITY: Duration = Duration::from_secs(1);

/// A partly partitioned node (one that only some peers can reach) is declared dead after this many
/// consecutive failure checks have picked it.
///
/// One check is not enough, because nodes notice a partition at different times.
const REQUIRED_CONFIRMATIONS: u32 = 4;

/// Runs the failure detector until Raft stops. It acts only while this node is the leader.
pub async fn run(member: &dyn LeaseMember) {
    let mut ticks = tokio::time::interval(RENEW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The node suspected of being reachable by only some peers, and for how many checks in a row.
    let mut found = (None, 0);
    while !member.is_stopped() {
        ticks.tick().await;
        let Some(own) = *member.leases().own_run.lock() else {
            continue;
        };
        let members = member.members();
        let runs = members.iter().filter_map(|(_, it)| it.run);
        {
            let mut witness = member.leases().renewals.lock();
            witness.retain(|run| members.has_ended(run));
            witness.track_runs(runs.map(|run| run.run_id), member.now());
        }
        if !member.leads() {
            continue;
        }
        let odd = find_partitioned_run(member, own);
        found = (odd, if found.0 == odd { found.1 + 1 } else { 1 });
        let others = members.iter().filter_map(|(_, it)| Some(it.run?.run_id));
        for run in others.filter(|run| *run != own) {
            let is_odd = found.0 == Some(run) && found.1 >= REQUIRED_CONFIRMATIONS;
            let is_suspect = (member.leases().renewals.lock()).is_suspect(run, member.now());
            if is_odd || is_suspect {
                declare_dead(member, run, is_odd).await;
            }
        }
    }
}

/// Declares a node process dead if a majority of the voters confirms it.
///
/// `is_odd` is true for a node that only some peers can reach. Such a node still renews its lease,
/// so the voters are first told to refuse its renewals.
async fn declare_dead(member: &dyn LeaseMember, run: NodeProcessId, is_odd: bool) {
    if !is_odd && !majority_considers_dead(member, run, false).await {
        return;
    }
    let begun = member.now();
    if !majority_considers_dead(member, run, true).await
        || member.now().saturating_sub(begun) > INQUIRY_VALIDITY
    {
        return;
    }
    let members = member.members();
    let id = members.owner(run).unwrap_or(MemberId(0));
    let address = members.get(id).map(|node| &*node.address);
    // Write to the local Raft log instead of forwarding to the leader. If leadership has changed,
    // the write fails, and the new leader asks the voters itself.
    match member.declare_dead(run).await {
        Ok(()) => {
            tracing::warn!(%id, address, %run, "node declared dead; the other nodes take over its work");
        }
        Err(error) => {
            tracing::warn!(%id, address, error, "node is unresponsive, but declaring it dead failed; no other node takes over its work yet");
        }
    }
}

/// Whether a majority of the voters considers a node process dead. Returns as soon as that majority has replied.
async fn majority_considers_dead(
    member: &dyn LeaseMember,
    run: NodeProcessId,
    give_up: bool,
) -> bool {
    let voters = member.voter_sets();
    let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
    let members = member.members();
    let asked = all.into_iter().map(async |number| {
        let (id, run) = (MemberId(number), run.0);
        let request = InquireRequest { run, give_up };
        let is_gone = if id == member.id() {
            voter::considers_dead(member, request).await
        } else {
            let address = &*members.get(id)?.address;
            let answer = member.call_inquire(LeasePeer { id, address }, request);
            answer.await.ok()?
        };
        is_gone.then_some(number)
    });
    let mut asked: FuturesUnordered<_> = asked.collect();
    let mut gone = BTreeSet::new();
    while let Some(answer) = asked.next().await {
        gone.extend(answer);
        let is_majority = |set: &BTreeSet<u64>| set.intersection(&gone).count() > set.len() / 2;
        if voters.iter().all(is_majority) {
            return true;
        }
    }
    false
}

/// Picks a node to declare dead because some peers cannot reach it, although a majority can.
fn find_partitioned_run(member: &dyn LeaseMember, own: NodeProcessId) -> Option<NodeProcessId> {
    let mut unreachable = member.leases().unreachable.lock().clone();
    let witness = member.leases().renewals.lock();
    let reports = witness.reports(member.now());
    let mut reports: BTreeMap<_, _> = reports.map(|(run, whom)| (run, whom.clone())).collect();
    // A starved or new follower may not have reported a frozen node yet, which does not show that it reaches it.
    unreachable.retain(|run| {
        let mut followers = reports.iter().filter(|(by, _)| **by != own);
        followers.any(|(by, missed)| {
            by == run || (witness.is_report_complete(*by) && !missed.contains(run))
        })
    });
    reports.insert(own, unreachable);
    let members = member.members();
    let joining = members
        .iter()
        .filter(|(_, it)| it.state == MemberState::Joining);
    let joining = joining.filter_map(|(_, it)| Some(it.run?.run_id)).collect();
    partitioned_run(&reports, &joining, own)
}

/// Picks the node process to declare dead in a partial partition. `reports` lists the peers that
/// each node cannot reach.
///
/// Of two nodes that cannot reach each other, it prefers one that is still `joining`, then the one
/// that more nodes fail to reach, then the newer one. It never picks the leader (`own`).
fn partitioned_run(
    reports: &BTreeMap<NodeProcessId, BTreeSet<NodeProcessId>>,
    joining: &BTreeSet<NodeProcessId>,
    own: NodeProcessId,
) -> Option<NodeProcessId> {
    let rank = |run: &NodeProcessId| {
        let missed_by = reports.values().filter(|whom| whom.contains(run));
        (*run != own, joining.contains(run), missed_by.count(), *run)
    };
    let pairs = reports.iter().flat_map(|(by, whom)| {
        // Consider only nodes that the leader or a follower can reach. A node that nobody reaches is declared dead
        // anyway when its lease expires.
        let is_reached = |run: &&NodeProcessId| {
            let mut others = reports.iter().filter(|(other, _)| **other != own);
            reports.contains_key(run) || (*by == own && others.any(|(_, whom)| !whom.contains(run)))
        };
        let there: Vec<_> = whom.iter().filter(is_reached).collect();
        there.into_iter().map(move |run| [*by, *run])
    });
    let odd = pairs.filter_map(|pair| pair.into_iter().max_by_key(rank));
    odd.max_by_key(rank)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node process to declare dead when process 1 is the leader. Each report pairs a process
    /// with the processes that it cannot reach.
    fn evicted(reports: &[(u32, &[u32])]) -> Option<u32> {
        evicted_while_joining(reports, &[])
    }

    fn evicted_while_joining(reports: &[(u32, &[u32])], joining: &[u32]) -> Option<u32> {
        let runs = |runs: &[u32]| runs.iter().copied().map(NodeProcessId).collect();
        let reports = reports
            .iter()
            .map(|(run, whom)| (NodeProcessId(*run), runs(whom)));
        partitioned_run(&reports.collect(), &runs(joining), NodeProcessId(1)).map(|run| run.0)
    }

    #[test]
    fn a_joining_node_never_displaces_a_serving_one() {
        let reports: [(u32, &[u32]); 3] = [(1, &[]), (2, &[]), (3, &[2])];
        assert_eq!(evicted(&reports), Some(2));
        assert_eq!(evicted_while_joining(&reports, &[3]), Some(3));
    }

    #[test]
    fn of_two_partitioned_nodes_the_less_reachable_is_evicted() {
        assert_eq!(evicted(&[(1, &[]), (2, &[]), (3, &[])]), None);
        assert_eq!(
            evicted(&[(1, &[]), (2, &[3]), (3, &[2])]),
            Some(3),
            "the newer"
        );
        assert_eq!(
            evicted(&[(1, &[]), (2, &[3, 4]), (3, &[2]), (4, &[2])]),
            Some(2)
        );
    }

    #[test]
    fn a_node_partitioned_from_the_leader_is_evicted() {
        assert_eq!(evicted(&[(1, &[3]), (2, &[])]), Some(3));
        assert_eq!(evicted(&[(1, &[]), (2, &[1])]), Some(2));
    }

    #[test]
    fn a_node_that_sends_no_report_is_not_evicted_as_partitioned() {
        assert_eq!(evicted(&[(1, &[]), (2, &[3])]), None);
        assert_eq!(evicted(&[(1, &[3]), (2, &[3])]), None);
        assert_eq!(evicted(&[(1, &[3])]), None);
    }
}

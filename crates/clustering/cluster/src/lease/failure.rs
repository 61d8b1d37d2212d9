//! Failure detector: the leader declares unresponsive nodes dead in the Raft log, and other nodes take over their work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_lifecycle::boot_time;
use rookery_routing::{MemberId, MemberState, NodeProcessId, RoutingCommand};
use rookery_wire::leases::InquireRequest;
use tokio::time::MissedTickBehavior;
use tonic::Request;

use super::{RENEW_INTERVAL, RPC_TIMEOUT, with_rpc_timeout};
use crate::member::RaftMember;
use crate::rpc_metrics::RpcMethod;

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
pub(crate) async fn run(member: Arc<RaftMember>) {
    let mut ticks = tokio::time::interval(RENEW_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The node suspected of being reachable by only some peers, and for how many checks in a row.
    let mut found = (None, 0);
    while !member.has_stopped() {
        ticks.tick().await;
        let Some(own) = *member.leases.own_run.lock() else {
            continue;
        };
        let members = member.table.members();
        let runs = members.iter().filter_map(|(_, it)| it.run);
        {
            let mut witness = member.leases.renewals.lock();
            witness.retain(|run| members.has_ended(run));
            witness.track_runs(runs.map(|run| run.run_id), boot_time());
        }
        let leads = member
            .leader()
            .is_some_and(|(id, _)| id == member.identity.member);
        if !leads || !member.has_leader() {
            continue;
        }
        let odd = member.partitioned_run(own);
        found = (odd, if found.0 == odd { found.1 + 1 } else { 1 });
        let others = members.iter().filter_map(|(_, it)| Some(it.run?.run_id));
        for run in others.filter(|run| *run != own) {
            let is_odd = found.0 == Some(run) && found.1 >= REQUIRED_CONFIRMATIONS;
            let is_suspect = (member.leases.renewals.lock()).is_suspect(run, boot_time());
            if is_odd || is_suspect {
                declare_dead(&member, run, is_odd).await;
            }
        }
    }
}

/// Declares a node process dead if a majority of the voters confirms it.
///
/// `is_odd` is true for a node that only some peers can reach. Such a node still renews its lease,
/// so the voters are first told to refuse its renewals.
async fn declare_dead(member: &RaftMember, run: NodeProcessId, is_odd: bool) {
    if !is_odd && !majority_considers_dead(member, run, false).await {
        return;
    }
    let begun = boot_time();
    if !majority_considers_dead(member, run, true).await
        || boot_time().saturating_sub(begun) > INQUIRY_VALIDITY
    {
        return;
    }
    let members = member.table.members();
    let id = members.owner(run).unwrap_or(MemberId(0));
    let address = members.get(id).map(|node| &*node.address);
    // Write to the local Raft log instead of forwarding to the leader. If leadership has changed,
    // the write fails, and the new leader asks the voters itself.
    match member
        .append_as_leader(Bytes::from(RoutingCommand::Down(run).encode()))
        .await
    {
        Ok(_) => {
            member.metrics.leases.declared_dead.increment();
            tracing::warn!(%id, address, %run, "node declared dead; the other nodes take over its work");
        }
        Err(error) => {
            tracing::warn!(%id, address, ?error, "node is unresponsive, but declaring it dead failed; no other node takes over its work yet");
        }
    }
}

/// Whether a majority of the voters considers a node process dead. Returns as soon as that majority has replied.
async fn majority_considers_dead(member: &RaftMember, run: NodeProcessId, give_up: bool) -> bool {
    let voters = member.voters();
    let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
    let members = member.table.members();
    let asked = all.into_iter().map(|id| {
        let address = members.get(MemberId(id)).map(|it| Arc::clone(&it.address));
        async move {
            if id == member.identity.member {
                return member.considers_dead(run, give_up).await.then_some(id);
            }
            let address = address?;
            let mut client = member.peers.leases(id, &address);
            let mut request = Request::new(InquireRequest {
                run: run.0,
                give_up,
            });
            request.set_timeout(RPC_TIMEOUT);
            let answer = with_rpc_timeout(client.inquire(request));
            let answer = member
                .peers
                .calls
                .measure(RpcMethod::Inquire, &address, answer);
            answer.await.ok()?.into_inner().gone.then_some(id)
        }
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

// === impl RaftMember ===

impl RaftMember {
    /// Picks a node to declare dead because some peers cannot reach it, although a majority can.
    fn partitioned_run(&self, own: NodeProcessId) -> Option<NodeProcessId> {
        let unreachable = self.leases.unreachable.lock().clone();
        let witness = self.leases.renewals.lock();
        let reports = witness.reports(boot_time());
        let mut reports: BTreeMap<_, _> = reports.map(|(run, whom)| (run, whom.clone())).collect();
        reports.insert(own, unreachable);
        let members = self.table.members();
        let joining = members
            .iter()
            .filter(|(_, it)| it.state == MemberState::Joining);
        let joining = joining.filter_map(|(_, it)| Some(it.run?.run_id)).collect();
        partitioned_run(&reports, &joining, own)
    }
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

//! The leader finds nodes that are gone, and has their runs end in the log: others take over what they had.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rookery_lifecycle::boot_time;
use rookery_routing::{Command, MemberId, RunId, Standing};
use rookery_wire::leases::InquireRequest;
use tokio::time::MissedTickBehavior;
use tonic::Request;

use super::{ANSWER, PERIOD, in_time};
use crate::calls::Rpc;
use crate::member::Member;

/// What the voters have said is old after this time. None of them can have started again and be in the table meanwhile.
const FRESH: Duration = Duration::from_secs(1);

/// Nodes do not notice at the same moment that they do not reach another one. So many looks in a row have to find the same.
const AGREED: u32 = 4;

/// Looks for as long as the node lives, whenever it leads.
pub(crate) async fn run(member: Arc<Member>) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Who is to go although others hear it, and for how many looks.
    let mut found = (None, 0);
    while !member.has_stopped() {
        ticks.tick().await;
        let Some(own) = *member.leases.own.lock() else {
            continue;
        };
        let members = member.table.members();
        let runs = members.iter().filter_map(|(_, it)| it.run);
        {
            let mut witness = member.leases.witness.lock();
            witness.retain(|run| members.is_over(run));
            witness.see(runs.map(|run| run.run_id), boot_time());
        }
        let leads = member
            .leader()
            .is_some_and(|(id, _)| id == member.identity.member);
        if !leads || !member.is_led() {
            continue;
        }
        let odd = member.odd_one(own);
        found = (odd, if found.0 == odd { found.1 + 1 } else { 1 });
        let others = members.iter().filter_map(|(_, it)| Some(it.run?.run_id));
        for run in others.filter(|run| *run != own) {
            let is_odd = found.0 == Some(run) && found.1 >= AGREED;
            let is_suspect = (member.leases.witness.lock()).is_suspect(run, boot_time());
            if is_odd || is_suspect {
                end(&member, run, is_odd).await;
            }
        }
    }
}

/// Ends a run in the log if a majority of the voters says that it is gone. One that others cannot reach is answered no more first.
async fn end(member: &Member, run: RunId, is_odd: bool) {
    if !is_odd && !inquire(member, run, false).await {
        return;
    }
    let begun = boot_time();
    if !inquire(member, run, true).await || boot_time().saturating_sub(begun) > FRESH {
        return;
    }
    let members = member.table.members();
    let id = members.owner(run).unwrap_or(MemberId(0));
    let address = members.get(id).map(|node| &*node.address);
    // Only while this node leads: whoever leads next asks anew.
    match member.lead(Bytes::from(Command::Down(run).encode())).await {
        Ok(_) => {
            member.metrics.leases.given_up.increment();
            tracing::warn!(%id, address, %run, "a node is gone: the others take over what it had");
        }
        Err(error) => tracing::warn!(%id, address, ?error, "a node is gone, and was not given up"),
    }
}

/// Whether a majority of the voters says that a run is gone. Whoever does not answer holds nobody up.
async fn inquire(member: &Member, run: RunId, give_up: bool) -> bool {
    let voters = member.voters();
    let all: BTreeSet<u64> = voters.iter().flatten().copied().collect();
    let members = member.table.members();
    let asked = all.into_iter().map(|id| {
        let address = members.get(MemberId(id)).map(|it| Arc::clone(&it.address));
        async move {
            if id == member.identity.member {
                return member.is_gone(run, give_up).await.then_some(id);
            }
            let address = address?;
            let mut client = member.peers.leases(id, &address);
            let mut request = Request::new(InquireRequest {
                run: run.0,
                give_up,
            });
            request.set_timeout(ANSWER);
            let answer = in_time(client.inquire(request));
            let answer = member.peers.calls.note(Rpc::Inquire, &address, answer);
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

// === impl Member ===

impl Member {
    /// A run that has to go although a majority hears it: others cannot reach it.
    fn odd_one(&self, own: RunId) -> Option<RunId> {
        let unreachable = self.leases.unreachable.lock().clone();
        let witness = self.leases.witness.lock();
        let reports = witness.reports(boot_time());
        let mut reports: BTreeMap<_, _> = reports.map(|(run, whom)| (run, whom.clone())).collect();
        reports.insert(own, unreachable);
        let members = self.table.members();
        let joining = members
            .iter()
            .filter(|(_, it)| it.standing == Standing::Joining);
        let joining = joining.filter_map(|(_, it)| Some(it.run?.run_id)).collect();
        odd_one(&reports, &joining, own)
    }
}

/// Picks the run to declare dead, from the runs that each reporter cannot reach. Of two that do not reach each other it is the one
/// that is still `joining`; then the one that fewer others reach; then the newer one. It is never the leader, `own`.
fn odd_one(
    reports: &BTreeMap<RunId, BTreeSet<RunId>>,
    joining: &BTreeSet<RunId>,
    own: RunId,
) -> Option<RunId> {
    let rank = |run: &RunId| {
        let missed_by = reports.values().filter(|whom| whom.contains(run));
        (*run != own, joining.contains(run), missed_by.count(), *run)
    };
    let pairs = reports.iter().flat_map(|(by, whom)| {
        // Whoever is silent for all is no matter of opinion. The leader hears the others, or hears from them.
        let is_reached = |run: &&RunId| {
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

    /// Who goes when node 1 leads and these runs do not reach each other.
    fn odd(reports: &[(u32, &[u32])]) -> Option<u32> {
        odd_while_joining(reports, &[])
    }

    fn odd_while_joining(reports: &[(u32, &[u32])], joining: &[u32]) -> Option<u32> {
        let runs = |runs: &[u32]| runs.iter().copied().map(RunId).collect();
        let reports = reports.iter().map(|(run, whom)| (RunId(*run), runs(whom)));
        odd_one(&reports.collect(), &runs(joining), RunId(1)).map(|run| run.0)
    }

    #[test]
    fn a_joining_node_never_displaces_a_serving_one() {
        let reports: [(u32, &[u32]); 3] = [(1, &[]), (2, &[]), (3, &[2])];
        assert_eq!(odd(&reports), Some(2));
        assert_eq!(odd_while_joining(&reports, &[3]), Some(3));
    }

    #[test]
    fn of_two_that_do_not_reach_each_other_the_one_goes_that_fewer_reach() {
        assert_eq!(odd(&[(1, &[]), (2, &[]), (3, &[])]), None);
        assert_eq!(odd(&[(1, &[]), (2, &[3]), (3, &[2])]), Some(3), "the newer");
        assert_eq!(
            odd(&[(1, &[]), (2, &[3, 4]), (3, &[2]), (4, &[2])]),
            Some(2)
        );
    }

    #[test]
    fn the_leader_stays_and_whoever_does_not_reach_it_goes() {
        assert_eq!(odd(&[(1, &[3]), (2, &[])]), Some(3));
        assert_eq!(odd(&[(1, &[]), (2, &[1])]), Some(2));
    }

    #[test]
    fn who_is_silent_for_all_is_no_matter_of_opinion() {
        assert_eq!(odd(&[(1, &[]), (2, &[3])]), None);
        assert_eq!(odd(&[(1, &[3]), (2, &[3])]), None);
        assert_eq!(odd(&[(1, &[3])]), None);
    }
}

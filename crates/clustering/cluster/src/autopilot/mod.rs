//! Autopilot: the leader changes the Raft membership, one step at a time, to match the routing
//! table's member list.
//!
//! A new member starts as a learner, and [`voters`] chooses the voters. A member that is removed
//! from the routing table is removed from the Raft group. So is a member that has lost its disk,
//! once a new member has joined at its address.

pub(crate) mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ChangeMembers;
use rookery_routing::{ClusterMembers, MemberId};
use tokio::time::{Instant, timeout};

use crate::member::RaftMember;
use crate::metrics::{MembershipChangeResult, MembershipOperation};
use crate::raft::{Membership, NodeAddress};
use voters::{VoterAvailability, VoterCandidates};

/// Interval between the leader's membership checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// Delay before the leader demotes a voter. It prevents demotions when all nodes of the cluster are
/// being stopped at once.
const DEMOTION_DELAY: Duration = Duration::from_secs(1);

/// How long the leader waits for a Raft membership change to commit. The change may still commit later.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// Delay before a member is removed because a newer member has registered the same address.
///
/// The old member is kept if it replicates a new Raft entry in this time. The leader may have to reconnect to it
/// first.
const REPLACEMENT_DELAY: Duration = Duration::from_secs(5);

/// Maximum number of Raft log entries by which a learner may lag and still be promoted to voter.
const MAX_LEARNER_LAG: u64 = 16;

/// Two members that advertise the same address.
#[derive(Debug)]
struct AddressConflict {
    /// The ids of the two members, the older member first.
    pair: (MemberId, MemberId),
    since: Instant,
    /// Whether the warning about two running nodes with one address has been logged.
    is_logged: bool,
}

/// A Raft membership change.
#[derive(Clone, Debug, PartialEq, Eq)]
enum MembershipChange {
    AddLearners(BTreeMap<u64, NodeAddress>),
    SetAddresses(BTreeMap<u64, NodeAddress>),
    SetVoters(BTreeSet<u64>),
    RemoveLearners(BTreeSet<u64>),
}

/// Reconciles the Raft membership until the node stops.
pub(crate) async fn run(member: Arc<RaftMember>, max_voters: usize) {
    let mut ticks = tokio::time::interval(CHECK_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let own = member.identity.member;
    let (mut conflict, mut demotion_due) = (None, None);
    while !member.has_stopped() {
        ticks.tick().await;
        let metrics = member.raft.metrics().borrow().clone();
        let members = member.table.members();
        member
            .peers
            .retain(|id| members.get(MemberId(id)).is_some());
        // Only a leader with a quorum changes the membership. Without a quorum, a change could not commit, and could
        // make the loss of quorum permanent.
        if metrics.current_leader != Some(own) || !member.has_leader() {
            (conflict, demotion_due) = (None, None);
            continue;
        }
        remove_replaced_member(&member, &members, &mut conflict).await;
        let group = metrics.membership_config.membership();
        let voters: BTreeSet<u64> = group.voter_ids().collect();
        let addresses = members
            .iter()
            .map(|(id, it)| (id.0, NodeAddress(it.address.to_string())));
        if let Some(step) = next_membership_change(group, &addresses.collect()) {
            apply_membership_change(&member, &voters, step).await;
            continue;
        }
        let electorate = VoterCandidates::of(&members, Some(own), max_voters);
        let Some(chosen) = choose_verified(&member, electorate, &voters).await else {
            demotion_due = None;
            continue;
        };
        let due = *demotion_due.get_or_insert_with(|| Instant::now() + DEMOTION_DELAY);
        if chosen.is_superset(&voters) || Instant::now() >= due {
            demotion_due = None;
            apply_membership_change(&member, &voters, MembershipChange::SetVoters(chosen)).await;
        }
    }
}

/// Removes a member whose address now belongs to a newer member. This happens when a node loses its
/// disk and joins again under a new member id.
///
/// If the old member still replicates the Raft log, two running nodes have the same address. The
/// function then removes neither, and logs the conflict once.
async fn remove_replaced_member(
    member: &RaftMember,
    members: &ClusterMembers,
    conflict: &mut Option<AddressConflict>,
) {
    let Some(pair) = address_conflict(members) else {
        return;
    };
    let (former, successor) = pair;
    let new = || AddressConflict {
        pair,
        since: Instant::now(),
        is_logged: false,
    };
    let conflict = match conflict {
        Some(conflict) if conflict.pair == pair => conflict,
        _ => conflict.insert(new()),
    };
    if is_replicating(member, former, successor) {
        if !std::mem::replace(&mut conflict.is_logged, true) {
            let address = members.get(former).map(|member| &*member.address);
            tracing::warn!(%former, %successor, address, "two nodes have the same cluster.advertise; change one");
        }
        return;
    }
    if conflict.since.elapsed() < REPLACEMENT_DELAY {
        return;
    }
    if successor.0 != member.identity.member {
        let address = members.get(successor).map(|member| &*member.address);
        let there = member
            .peers
            .status(successor.0, address.unwrap_or_default());
        if there
            .await
            .is_none_or(|status| status.member != successor.0)
        {
            tracing::debug!(%former, %successor, "two members advertise the same address");
            return;
        }
    }
    match member.remove(former).await {
        Ok(_) => {
            tracing::info!(%former, %successor, "removed a cluster member that lost its disk; a new member has its address");
        }
        Err(error) => {
            tracing::warn!(%former, %error, "failed to remove a cluster member that lost its disk");
        }
    }
}

/// Whether the member `former` still runs, judged by whether it has replicated a Raft entry written after the member
/// `successor` joined.
///
/// A member's id is the index of the Raft entry that admitted it, so it can be compared with a log index.
fn is_replicating(member: &RaftMember, former: MemberId, successor: MemberId) -> bool {
    let metrics = member.raft.metrics().borrow().clone();
    let has = metrics.replication.iter().flatten();
    let has = has.filter(|(id, _)| **id == former.0);
    let newest = has.filter_map(|(_, has)| has.map(|id| id.index)).max();
    former.0 == member.identity.member || newest.is_some_and(|newest| newest > successor.0)
}

/// Finds two members that advertise the same address; the older one comes first.
fn address_conflict(members: &ClusterMembers) -> Option<(MemberId, MemberId)> {
    members.iter().find_map(|(id, member)| {
        let mut newer = members.iter().filter(|(other, _)| *other > id);
        let successor = newer.find(|(_, other)| other.address == member.address);
        Some((id, successor?.0))
    })
}

/// Returns the next change needed for the Raft membership to match the routing table's members and addresses.
fn next_membership_change(
    group: &Membership,
    members: &BTreeMap<u64, NodeAddress>,
) -> Option<MembershipChange> {
    if let [_, .., target] = group.get_joint_config().as_slice() {
        // Complete an interrupted change of voters: the previous leader wrote only the first of its two Raft entries
        // (joint consensus).
        return Some(MembershipChange::SetVoters(target.clone()));
    }
    let mut changed = members.clone();
    changed.retain(|id, address| group.get_node(id) != Some(address));
    let (moved, new): (BTreeMap<_, _>, BTreeMap<_, _>) = changed
        .into_iter()
        .partition(|(id, _)| group.get_node(id).is_some());
    let removed = group.learner_ids().filter(|id| !members.contains_key(id));
    let removed: BTreeSet<u64> = removed.collect();
    if !new.is_empty() {
        Some(MembershipChange::AddLearners(new))
    } else if !moved.is_empty() {
        Some(MembershipChange::SetAddresses(moved))
    } else {
        (!removed.is_empty()).then_some(MembershipChange::RemoveLearners(removed))
    }
}

/// Chooses new Raft voters, and sends each a status request to check that it is eligible.
///
/// The check is needed because the routing table takes seconds to show a crash, and a membership
/// change that depends on a dead node would block Raft.
async fn choose_verified(
    member: &RaftMember,
    mut electorate: VoterCandidates,
    voters: &BTreeSet<u64>,
) -> Option<BTreeSet<u64>> {
    // If a chosen voter turns out to be ineligible, exclude it and choose again. So there is at
    // most one retry per member.
    for _ in 0..=electorate.members.len() {
        let chosen = electorate.choose(voters)?;
        let checks = chosen
            .iter()
            .map(|id| is_eligible_voter(member, *id, voters.contains(id)));
        let fit = join_all(checks).await;
        if fit.iter().all(|fit| *fit) {
            return Some(chosen);
        }
        let unfit = chosen.iter().zip(fit).filter(|(_, fit)| !fit);
        electorate
            .members
            .extend(unfit.map(|(id, _)| (*id, VoterAvailability::Unavailable)));
    }
    None
}

/// Whether a member may vote: it responds and is not about to stop. A learner must also be ready and caught up.
async fn is_eligible_voter(member: &RaftMember, id: u64, votes: bool) -> bool {
    let members = member.table.members();
    let Some(address) = members.get(MemberId(id)).map(|it| &it.address) else {
        return false;
    };
    let committed = member.table.applied();
    let status = if id == member.identity.member {
        member.status(0)
    } else {
        member.peers.status(id, address).await
    };
    status.is_some_and(|status| {
        let is_ready =
            status.closed_gates.is_empty() && status.applied + MAX_LEARNER_LAG >= committed;
        status.member == id && !status.stopping && (votes || is_ready)
    })
}

async fn apply_membership_change(
    member: &RaftMember,
    voters: &BTreeSet<u64>,
    step: MembershipChange,
) {
    let (operation, change) = match step.clone() {
        MembershipChange::AddLearners(nodes) => (
            MembershipOperation::AddLearner,
            ChangeMembers::AddNodes(nodes),
        ),
        MembershipChange::SetAddresses(nodes) => {
            (MembershipOperation::Move, ChangeMembers::SetNodes(nodes))
        }
        MembershipChange::RemoveLearners(ids) => {
            (MembershipOperation::Remove, ChangeMembers::RemoveNodes(ids))
        }
        MembershipChange::SetVoters(ids) if ids.is_subset(voters) => (
            MembershipOperation::Demote,
            ChangeMembers::ReplaceAllVoters(ids),
        ),
        MembershipChange::SetVoters(ids) => (
            MembershipOperation::Promote,
            ChangeMembers::ReplaceAllVoters(ids),
        ),
    };
    let changed = match timeout(CHANGE_TIMEOUT, member.raft.change_membership(change, true)).await {
        Ok(changed) => changed.map_err(|error| error.to_string()),
        Err(_) => Err("not committed in time".to_owned()),
    };
    let result = match changed {
        Ok(_) => {
            tracing::info!(?step, "Raft membership changed");
            MembershipChangeResult::Ok
        }
        Err(error) => {
            tracing::warn!(?step, %error, "Raft membership change failed; retrying");
            MembershipChangeResult::Error
        }
    };
    member.metrics.changes.of(operation, result).increment();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(ids: &[u64]) -> BTreeMap<u64, NodeAddress> {
        ids.iter()
            .map(|id| (*id, NodeAddress(format!("node-{id}:1"))))
            .collect()
    }

    fn group(voters: &[&[u64]], ids: &[u64]) -> Membership {
        let voters = voters.iter().map(|set| set.iter().copied().collect());
        Membership::new(voters.collect(), nodes(ids))
    }

    #[test]
    fn a_new_member_is_added_as_a_learner() {
        let step = next_membership_change(&group(&[&[1]], &[1, 5]), &nodes(&[1, 5, 9]));
        assert_eq!(step, Some(MembershipChange::AddLearners(nodes(&[9]))));
        assert_eq!(
            next_membership_change(&group(&[&[1]], &[1, 5, 9]), &nodes(&[1, 5, 9])),
            None
        );
    }

    #[test]
    fn a_removed_member_leaves_the_group_after_it_has_lost_its_vote() {
        let members = nodes(&[1, 9]);
        assert_eq!(
            next_membership_change(&group(&[&[1, 5, 9]], &[1, 5, 9]), &members),
            None
        );
        let step = next_membership_change(&group(&[&[1]], &[1, 5, 9]), &members);
        assert_eq!(step, Some(MembershipChange::RemoveLearners([5].into())));
    }

    #[test]
    fn a_changed_member_address_is_updated_in_the_group() {
        let moved = BTreeMap::from([(5, NodeAddress("elsewhere:1".to_owned()))]);
        let mut members = nodes(&[1]);
        members.extend(moved.clone());
        let step = next_membership_change(&group(&[&[1]], &[1, 5]), &members);
        assert_eq!(step, Some(MembershipChange::SetAddresses(moved)));
    }

    #[test]
    fn an_interrupted_change_of_voters_is_completed() {
        let step =
            next_membership_change(&group(&[&[1], &[1, 5, 9]], &[1, 5, 9]), &nodes(&[1, 5, 9]));
        assert_eq!(step, Some(MembershipChange::SetVoters([1, 5, 9].into())));
    }
}

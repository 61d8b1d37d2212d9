//! Chooses which members are Raft voters, so that the cluster tolerates as many node failures as possible.
//!
//! The voters change only if that raises the failure tolerance, or if the current set is invalid. So nothing changes
//! when one node of three restarts. If a second node then drains, it is demoted first, which preserves the quorum.

use std::collections::{BTreeMap, BTreeSet};

use rookery_routing::{ClusterMembers, MemberState};

/// A member's availability as a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoterAvailability {
    /// The member serves clients. Only serving members are promoted to voter.
    Serving,
    /// The member's process is running but does not serve yet. If the member is a voter, it stays one.
    Starting,
    /// The member is down, or is draining and may stop at any time.
    Unavailable,
}

/// The input for choosing Raft voters: each member's availability, the leader and the maximum number of voters.
#[derive(Clone, Debug)]
pub(crate) struct VoterCandidates {
    pub(crate) members: BTreeMap<u64, VoterAvailability>,
    pub(crate) leader: Option<u64>,
    pub(crate) max_voters: usize,
}

// === impl VoterCandidates ===

impl VoterCandidates {
    /// Builds the candidates from the members in the routing table.
    pub(crate) fn of(members: &ClusterMembers, leader: Option<u64>, max_voters: usize) -> Self {
        let members = members.iter().map(|(id, member)| {
            let condition = match (member.run, member.state) {
                (None, _) | (_, MemberState::Draining) => VoterAvailability::Unavailable,
                (_, MemberState::Joining) => VoterAvailability::Starting,
                (_, MemberState::Serving) => VoterAvailability::Serving,
            };
            (id.0, condition)
        });
        Self {
            members: members.collect(),
            leader,
            max_voters,
        }
    }

    /// Returns a better set of Raft voters than the current `voters`, or `None` if no change is
    /// needed. A change is needed if it lets the cluster tolerate more node failures, or if
    /// `voters` is invalid: too large, even in number, or containing a removed member.
    pub(crate) fn choose(&self, voters: &BTreeSet<u64>) -> Option<BTreeSet<u64>> {
        let is_member = |id: &u64| self.members.contains_key(id);
        let is_valid = voters.iter().all(is_member)
            && !voters.len().is_multiple_of(2)
            && voters.len() <= self.max_voters;
        let best = self.best(voters);
        if best.is_empty() {
            let left: BTreeSet<u64> = voters.iter().copied().filter(is_member).collect();
            return (!left.is_empty() && left != *voters).then_some(left);
        }
        (!is_valid || self.tolerance(&best) > self.tolerance(voters)).then_some(best)
    }

    /// Picks the ideal voters: the largest allowed odd number of serving members, preferring current voters and the
    /// leader.
    fn best(&self, voters: &BTreeSet<u64>) -> BTreeSet<u64> {
        let serving = self
            .members
            .iter()
            .filter(|(_, it)| **it == VoterAvailability::Serving);
        let mut serving: Vec<u64> = serving.map(|(id, _)| *id).collect();
        serving.sort_by_key(|id| (!voters.contains(id), self.leader != Some(*id), *id));
        let odd = serving.len().saturating_sub(1 - serving.len() % 2);
        serving.into_iter().take(odd.min(self.max_voters)).collect()
    }

    /// How many more of these voters can fail without loss of quorum; `None` if the available
    /// voters are already too few for a quorum.
    pub(crate) fn tolerance(&self, voters: &BTreeSet<u64>) -> Option<usize> {
        let conditions = voters.iter().filter_map(|id| self.members.get(id));
        let staying = conditions.filter(|it| **it != VoterAvailability::Unavailable);
        staying.count().checked_sub(voters.len() / 2 + 1)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::VoterAvailability::{Serving, Starting, Unavailable};
    use super::*;

    /// Builds test candidates with the member ids 1, 2, ... and the given availabilities. Member 1
    /// is the leader.
    fn electorate(members: &[VoterAvailability]) -> VoterCandidates {
        VoterCandidates {
            members: (1..).zip(members.iter().copied()).collect(),
            leader: Some(1),
            max_voters: 5,
        }
    }

    fn choose(voters: &[u64], members: &[VoterAvailability]) -> Option<Vec<u64>> {
        let chosen = electorate(members).choose(&voters.iter().copied().collect());
        chosen.map(Vec::from_iter)
    }

    #[test]
    fn new_members_vote_only_when_they_serve_and_two_at_a_time() {
        assert_eq!(choose(&[1], &[Serving, Starting, Starting]), None);
        assert_eq!(choose(&[1], &[Serving, Unavailable, Unavailable]), None);
        assert_eq!(choose(&[1], &[Serving, Serving, Starting]), None);
        assert_eq!(choose(&[1], &[Serving; 3]), Some(vec![1, 2, 3]));
        assert_eq!(choose(&[1, 2, 3], &[Serving; 4]), None);
        assert_eq!(choose(&[1, 2, 3], &[Serving; 7]), Some(vec![1, 2, 3, 4, 5]));
    }

    #[test]
    fn a_restart_of_one_voter_or_of_all_changes_nothing() {
        for away in [Unavailable, Starting] {
            assert_eq!(choose(&[1, 2, 3], &[Serving, away, Serving]), None);
            let five = [Serving, Serving, away, Serving, Serving];
            assert_eq!(choose(&[1, 2, 3, 4, 5], &five), None);
            assert_eq!(choose(&[1, 2, 3], &[away; 3]), None);
        }
        assert_eq!(choose(&[1, 2, 3], &[Serving, Starting, Unavailable]), None);
    }

    #[test]
    fn votes_move_from_unavailable_to_serving_members() {
        let replaced = choose(&[1, 2, 3], &[Serving, Unavailable, Serving, Serving]);
        assert_eq!(replaced, Some(vec![1, 3, 4]));
        let scaled_down = [Serving, Serving, Serving, Unavailable, Unavailable];
        assert_eq!(choose(&[1, 2, 3, 4, 5], &scaled_down), Some(vec![1, 2, 3]));
    }

    #[test]
    fn graceful_departures_preserve_the_quorum() {
        assert_eq!(choose(&[1], &[Unavailable, Serving]), Some(vec![2]));
        assert_eq!(
            choose(&[1, 2, 3], &[Unavailable, Unavailable, Serving]),
            Some(vec![3])
        );
    }

    #[test]
    fn removed_members_lose_their_votes_but_the_last_vote_stays() {
        assert_eq!(choose(&[1, 2, 9], &[Serving; 2]), Some(vec![1]));
        assert_eq!(choose(&[1, 2, 9], &[Starting; 2]), Some(vec![1, 2]));
        assert_eq!(choose(&[9], &[Serving]), Some(vec![1]));
        assert_eq!(choose(&[9], &[Starting]), None);
    }

    proptest! {
        #[test]
        fn a_change_promotes_only_serving_members_never_lowers_the_tolerance_and_is_final(
            members in prop::collection::vec(prop::sample::select(vec![Serving, Starting, Unavailable]), 1..9),
            voters in prop::collection::btree_set(1_u64..10, 1..8),
        ) {
            let electorate = electorate(&members);
            let Some(chosen) = electorate.choose(&voters) else { return Ok(()) };
            prop_assert!(!chosen.is_empty());
            prop_assert!(chosen.difference(&voters).all(|id| electorate.members[id] == Serving));
            let is_member = |id| electorate.members.contains_key(id);
            if [1, 3, 5].contains(&voters.len()) && voters.iter().all(is_member) {
                prop_assert!(electorate.tolerance(&chosen) > electorate.tolerance(&voters));
            }
            prop_assert_eq!(electorate.choose(&chosen), None);
        }
    }
}

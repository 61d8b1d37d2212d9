//! Converts openraft's types to and from protobuf, because openraft's own serialisation is not stable.

use std::collections::{BTreeMap, BTreeSet};

use openraft::{CommittedLeaderId, EntryPayload, LeaderId};
use rookery_wire::raft as wire;

use super::{EncodedRoutingCommand, LogId, Membership, NodeAddress, RaftEntry, Vote};

/// A message lacks a required field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the Raft message lacks the required field {0}")]
pub(crate) struct MissingRaftFieldError(pub(crate) &'static str);

pub(crate) fn vote(vote: &Vote) -> wire::Vote {
    wire::Vote {
        term: vote.leader_id.term,
        node: vote.leader_id.node_id,
        committed: vote.committed,
    }
}

pub(crate) fn read_vote(vote: Option<wire::Vote>) -> Result<Vote, MissingRaftFieldError> {
    let wire::Vote {
        term,
        node,
        committed,
    } = vote.ok_or(MissingRaftFieldError("vote"))?;
    Ok(Vote {
        leader_id: LeaderId::new(term, node),
        committed,
    })
}

pub(crate) fn log_id(id: &LogId) -> wire::LogId {
    wire::LogId {
        term: id.leader_id.term,
        node: id.leader_id.node_id,
        index: id.index,
    }
}

pub(crate) fn read_log_id(id: wire::LogId) -> LogId {
    let wire::LogId { term, node, index } = id;
    LogId::new(CommittedLeaderId::new(term, node), index)
}

pub(crate) fn membership(membership: &Membership) -> wire::Membership {
    let voters = membership.get_joint_config().iter();
    let nodes = membership.nodes();
    wire::Membership {
        voters: voters
            .map(|ids| wire::Voters {
                ids: ids.iter().copied().collect(),
            })
            .collect(),
        nodes: nodes
            .map(|(id, NodeAddress(address))| (*id, address.clone()))
            .collect(),
    }
}

pub(crate) fn read_membership(membership: wire::Membership) -> Membership {
    let voters = membership.voters.into_iter();
    let voters: Vec<BTreeSet<u64>> = voters.map(|set| set.ids.into_iter().collect()).collect();
    let nodes = membership.nodes.into_iter();
    let nodes: BTreeMap<u64, NodeAddress> = nodes.map(|(id, at)| (id, NodeAddress(at))).collect();
    Membership::new(voters, nodes)
}

pub(crate) fn entry(entry: &RaftEntry) -> wire::Entry {
    let payload = match &entry.payload {
        EntryPayload::Blank => None,
        EntryPayload::Normal(EncodedRoutingCommand(bytes)) => {
            Some(wire::entry::Payload::Command(bytes.clone()))
        }
        EntryPayload::Membership(group) => {
            Some(wire::entry::Payload::Membership(membership(group)))
        }
    };
    wire::Entry {
        id: Some(log_id(&entry.log_id)),
        payload,
    }
}

pub(crate) fn read_entry(entry: wire::Entry) -> Result<RaftEntry, MissingRaftFieldError> {
    let payload = match entry.payload {
        None => EntryPayload::Blank,
        Some(wire::entry::Payload::Command(bytes)) => {
            EntryPayload::Normal(EncodedRoutingCommand(bytes))
        }
        Some(wire::entry::Payload::Membership(group)) => {
            EntryPayload::Membership(read_membership(group))
        }
    };
    Ok(RaftEntry {
        log_id: read_log_id(entry.id.ok_or(MissingRaftFieldError("id"))?),
        payload,
    })
}

//! Transfers Raft leadership to a chosen voter (the successor), which openraft cannot do itself.
//!
//! A voter grants no vote while it receives heartbeats, so the transfer takes three steps:
//!
//! 1. The leader finishes the proposals in flight, and pauses further ones until the successor has the whole log.
//! 2. The leader announces the next term to all voters, including itself, with the successor as its sender. The voters
//!    then stop following the old leader.
//! 3. The successor starts a normal election.
//!
//! If a step fails, a leader is elected after the election timeout. The announcement is an `AppendEntries` request
//! whose previous entry does not exist, so a voter adopts the term and leaves its log unchanged.

use std::time::Duration;

use openraft::CommittedLeaderId;
use openraft::raft::AppendEntriesRequest;
use rookery_wire::raft as wire;
use tokio::sync::SemaphorePermit;
use tonic::Request;

use crate::member::{MAX_CONCURRENT_PROPOSALS, ProposeError, RaftMember};
use crate::raft::message;
use crate::raft::{LogId, NodeAddress, Vote};

/// Timeout for the successor to catch up, and again for its election.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for a voter to adopt the next term.
const RPC_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaderTransferError {
    /// The successor did not catch up in time.
    #[error("node {0} is behind on the Raft log; check its disk, or choose another node")]
    Behind(u64),
    /// The successor was not elected in time.
    #[error("node {0} was not elected in time; `rookery raft status` shows the current leader")]
    NotElected(u64),
    /// There is no leader to transfer from.
    #[error(transparent)]
    NoLeader(#[from] ProposeError),
    /// The leader or the successor refused the request.
    #[error("{0}")]
    Refused(String),
}

// === impl RaftMember ===

impl RaftMember {
    /// Makes `successor` the leader: starts an election if it is this node, and otherwise transfers leadership to it.
    pub(crate) async fn transfer_leadership(
        &self,
        successor: u64,
    ) -> Result<(), LeaderTransferError> {
        let stopped = |error: String| LeaderTransferError::from(ProposeError::Stopped(error));
        if successor == self.identity.member {
            let stands = self.raft.trigger().elect().await;
            return stands.map_err(|error| stopped(error.to_string()));
        }
        let caught_up = tokio::time::timeout(STEP_TIMEOUT, self.pause_for(successor)).await;
        let Ok(Some(paused)) = caught_up else {
            return Err(LeaderTransferError::Behind(successor));
        };
        let metrics = self.raft.metrics().borrow().clone();
        let group = metrics.membership_config.membership();
        let address = |id: u64| group.get_node(&id).map(|NodeAddress(at)| at.clone());
        let next = Vote::new(metrics.current_term + 1, successor);
        let nowhere = LogId::new(
            CommittedLeaderId::new(next.leader_id.term, successor),
            u64::MAX,
        );
        let others = group
            .voter_ids()
            .filter(|id| *id != successor && *id != self.identity.member);
        let told = others.filter_map(|id| {
            let mut client = self.peers.raft_client(id, &address(id)?);
            let mut request = Request::new(wire::AppendRequest {
                vote: Some(message::vote(&next)),
                previous: Some(message::log_id(&nowhere)),
                ..wire::AppendRequest::default()
            });
            request.set_timeout(RPC_TIMEOUT);
            Some(async move { client.append(request).await })
        });
        // Ignore failed RPCs. A voter that is not told about the new term will refuse to vote for
        // the next leader, which is no worse than that voter being down.
        futures_util::future::join_all(told).await;
        let own = AppendEntriesRequest {
            vote: next,
            prev_log_id: Some(nowhere),
            entries: Vec::new(),
            leader_commit: None,
        };
        let stepped_down = self.raft.append_entries(own).await;
        stepped_down.map_err(|error| stopped(error.to_string()))?;
        // If the successor loses its election, this node may lead again and must accept proposals.
        drop(paused);
        let address = address(successor).unwrap_or_default();
        let mut request = Request::new(wire::LeadRequest { member: successor });
        request.set_timeout(RPC_TIMEOUT);
        let asked = self
            .peers
            .raft_client(successor, &address)
            .lead(request)
            .await;
        asked.map_err(|status| LeaderTransferError::Refused(status.message().to_owned()))?;
        self.until_elected(successor).await
    }

    /// Takes all proposal slots, so that the log stops growing, and waits until `successor` has the whole log.
    async fn pause_for(&self, successor: u64) -> Option<SemaphorePermit<'_>> {
        let slots = self
            .proposal_slots
            .acquire_many(MAX_CONCURRENT_PROPOSALS.into());
        let paused = slots.await.ok()?;
        // Raft's metrics may not show the last proposal yet.
        let applied = Some(self.table.applied());
        let mut metrics = self.raft.metrics();
        let has_all = metrics.wait_for(|now| {
            let has = now.replication.as_ref().and_then(|all| all.get(&successor));
            has.is_some_and(|has| has.map(|id| id.index) >= now.last_log_index.max(applied))
        });
        has_all.await.ok()?;
        Some(paused)
    }

    pub(crate) async fn until_elected(&self, successor: u64) -> Result<(), LeaderTransferError> {
        let mut metrics = self.raft.metrics();
        let leads = metrics.wait_for(|now| now.current_leader == Some(successor));
        match tokio::time::timeout(STEP_TIMEOUT, leads).await {
            Ok(Ok(_)) => Ok(()),
            _ => Err(LeaderTransferError::NotElected(successor)),
        }
    }
}

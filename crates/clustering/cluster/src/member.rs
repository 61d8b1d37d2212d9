//! A Raft member: proposes commands, and appends them while it is the leader.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use openraft::ServerState;
use openraft::error::{ClientWriteError, RaftError};
use parking_lot::Mutex;
use rookery_delivery::NodeId;
use rookery_lifecycle::Clock;
use rookery_routing::entry::CommandDecodeError;
use rookery_routing::{
    ClusterRoutingTable, MemberId, NodeProcessId, RoutingCommand, RoutingCommandResult,
};
use rookery_telemetry::Tracer;
use rookery_wire::raft as wire;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};
use tonic::{Code, Status};

use crate::forwarding::RoutingTableView;
use crate::identity::NodeIdentity;
use crate::last_contact::LastRaftContact;
use crate::lease::ClusterLeaseState;
use crate::metrics::{ClusterMetrics, ProposalResult};
use crate::peers::PeerChannels;
use crate::proposals::ReplicatedLog;
use crate::raft::{self, NodeAddress, Raft};
use crate::view::rebalancing::RebalanceState;

/// How long a proposal is retried while there is no leader. Longer than an election.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long to wait for openraft to commit an entry before proposing it again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause before a failed Raft proposal is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

/// Milliseconds without contact after which the leader is considered lost. An election takes about as long.
const LEADER_TIMEOUT_MS: u64 = 3_000;

/// Maximum number of proposals that the leader passes to openraft at once.
///
/// openraft syncs them to disk one by one and sends no heartbeat meanwhile. A longer queue would cause an election.
pub(crate) const MAX_CONCURRENT_PROPOSALS: u8 = 4;

/// This node's state as a cluster member.
pub(crate) struct RaftMember {
    pub(crate) raft: Raft,
    pub(crate) peers: PeerChannels,
    pub(crate) identity: NodeIdentity,
    pub(crate) table: Arc<ClusterRoutingTable>,
    pub(crate) metrics: ClusterMetrics,
    pub(crate) clock: Clock,
    pub(crate) proposal_slots: Semaphore,
    pub(crate) last_contact: Arc<LastRaftContact>,
    pub(crate) leases: ClusterLeaseState,
    pub(crate) rebalancing: Arc<RebalanceState>,
    pub(crate) tracer: Tracer,
    pub(crate) readiness: Mutex<NodeReadiness>,
}

/// The readiness conditions that this node does not meet yet, and whether it is stopping. Sent in status replies.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeReadiness {
    pub(crate) closed_gates: Vec<String>,
    pub(crate) is_stopping: bool,
    pub(crate) store_heartbeat: u64,
    pub(crate) is_overloaded: bool,
    pub(crate) clients_return: bool,
}

/// Why a command was not committed to the Raft log, or is not known to have been.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// No leader was reachable in time. The command may still have been committed; proposing it again is safe.
    #[error("the cluster has no reachable leader")]
    NoLeader,
    /// Raft has stopped on this node.
    #[error("Raft is not running on this node, because of a failure or a shutdown: {0}")]
    Stopped(String),
    /// The leader's reply cannot be decoded.
    #[error("cannot decode the leader's reply: {0}")]
    Answer(#[from] CommandDecodeError),
}

/// Why this node could not append a command as the leader.
#[derive(Debug)]
pub(crate) enum LeaderAppendError {
    /// This node is not the leader.
    NotLeader,
    /// Raft has stopped on this node.
    Stopped(String),
}

// === impl RaftMember ===

impl RaftMember {
    /// Member id and address of the leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<(u64, String)> {
        let metrics = self.raft.metrics().borrow().clone();
        let leader = metrics.current_leader?;
        let group = metrics.membership_config.membership();
        let NodeAddress(address) = group.get_node(&leader)?;
        Some((leader, self.peers.address(leader, address)))
    }

    /// Whether there is a leader with a quorum, as far as this node knows.
    ///
    /// A learner never starts an election, so it would not notice a lost leader. On a learner, this
    /// therefore also requires a recent message from the leader.
    pub(crate) fn has_leader(&self) -> bool {
        let metrics = self.raft.metrics().borrow().clone();
        let is_confirmed = match metrics.state {
            ServerState::Leader => metrics
                .millis_since_quorum_ack
                .is_some_and(|it| it < LEADER_TIMEOUT_MS),
            ServerState::Learner => {
                self.last_contact.since_leader_message() < Duration::from_millis(LEADER_TIMEOUT_MS)
            }
            _ => true,
        };
        metrics.current_leader.is_some() && is_confirmed
    }

    /// The member ids of the Raft voters: one set, or the old and the new set during a change (joint consensus).
    pub(crate) fn voters(&self) -> Vec<BTreeSet<u64>> {
        let group = Arc::clone(&self.raft.metrics().borrow().membership_config);
        group.membership().get_joint_config().clone()
    }

    /// Commits a command through the leader, and returns once this node has applied it.
    pub(crate) async fn propose(
        &self,
        command: &RoutingCommand,
    ) -> Result<RoutingCommandResult, ProposeError> {
        let done = ClusterMetrics::time(&self.metrics.durations.proposing);
        let proposed = async {
            let (index, answer) = self.propose_with_retries(command).await?;
            self.applied(index).await?;
            Ok(answer)
        };
        let proposed = proposed.await;
        let result = match &proposed {
            Ok(_) => ProposalResult::Ok,
            Err(ProposeError::NoLeader) => ProposalResult::NoLeader,
            Err(_) => ProposalResult::Error,
        };
        self.metrics.proposals.of(result).increment();
        done();
        proposed
    }

    /// Proposes a command with retries, and returns its Raft log index and result.
    async fn propose_with_retries(
        &self,
        command: &RoutingCommand,
    ) -> Result<(u64, RoutingCommandResult), ProposeError> {
        let bytes = Bytes::from(command.encode());
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        loop {
            if let Some(done) = self.try_once(&bytes).await? {
                return Ok(done);
            }
            if Instant::now() > deadline {
                return Err(ProposeError::NoLeader);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.metrics.retries.increment();
        }
    }

    /// Appends a command to the Raft log as the leader, and returns its log index and result.
    pub(crate) async fn append_as_leader(
        &self,
        command: Bytes,
    ) -> Result<(u64, RoutingCommandResult), LeaderAppendError> {
        let turn = self.proposal_slots.acquire().await;
        let _turn = turn.map_err(|closed| LeaderAppendError::Stopped(closed.to_string()))?;
        // A timeout is needed: openraft never answers this write if a new leader discards the entry
        // and then sends this node a snapshot.
        let written = timeout(
            COMMIT_TIMEOUT,
            self.raft.client_write(raft::EncodedRoutingCommand(command)),
        )
        .await;
        let Ok(written) = written else {
            return Err(LeaderAppendError::NotLeader);
        };
        match written {
            Ok(written) => {
                let answer = written.data.unwrap_or(RoutingCommandResult::Done);
                Ok((written.log_id.index, answer))
            }
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(_))) => {
                Err(LeaderAppendError::NotLeader)
            }
            Err(error) => Err(LeaderAppendError::Stopped(error.to_string())),
        }
    }

    /// Removes a member that is down or about to stop.
    pub(crate) async fn remove(
        &self,
        member: MemberId,
    ) -> Result<RoutingCommandResult, ProposeError> {
        let run = self.table.members().run(member);
        if let Some(run) = run {
            self.propose(&RoutingCommand::Down(run)).await?;
        }
        let remove = RoutingCommand::Remove(member);
        if member.0 == self.identity.member {
            // This node is removing itself and will receive no more Raft entries, so do not wait to apply this one.
            return Ok(self.propose_with_retries(&remove).await?.1);
        }
        self.propose(&remove).await
    }

    /// Whether Raft has stopped permanently on this node. After a panic, only the closed metrics channel shows it.
    pub(crate) fn has_stopped(&self) -> bool {
        let metrics = self.raft.metrics();
        metrics.has_changed().is_err() || metrics.borrow().running_state.is_err()
    }

    /// This node's status, including whether member `about` was removed; `None` once Raft has stopped.
    pub(crate) fn status(&self, about: u64) -> Option<wire::StatusResponse> {
        if self.has_stopped() {
            return None;
        }
        let applied = self.table.applied();
        let members = self.table.members();
        // The member `about` was removed if this node has applied its admission, yet the routing
        // table lacks it. (A member's id is the Raft index of its admission.) An empty table only
        // means that the cluster is not founded yet.
        let admitted = (1..=applied).contains(&about) && !members.is_empty();
        let removed = admitted && members.get(MemberId(about)).is_none();
        let metrics = self.raft.metrics().borrow().clone();
        let group = &metrics.membership_config;
        let demoted = removed
            && metrics.last_applied >= *group.log_id()
            && group.voter_ids().all(|id| id != about);
        // Use Raft's applied index if it is higher: some Raft entries do not advance the routing table's index.
        let applied = metrics
            .last_applied
            .map_or(applied, |id| applied.max(id.index));
        // Report no leader until the founding node is in the routing table, so that no other node joins before it.
        let leads = self.has_leader() && !members.is_empty();
        let leader = self.leader().filter(|_| leads);
        let (leader, leader_address) = leader.unwrap_or_default();
        let readiness = self.readiness.lock().clone();
        Some(wire::StatusResponse {
            cluster: self.identity.cluster.clone(),
            member: self.identity.member,
            leader,
            leader_address,
            last: metrics.last_log_index.unwrap_or_default(),
            applied,
            address: self.peers.own_address().to_owned(),
            removed,
            unix_millis: self.clock.unix_millis(),
            version: rookery_wire::VERSION,
            leaving: self.rebalancing.left(),
            closed_gates: readiness.closed_gates,
            stopping: readiness.is_stopping,
            demoted,
            store_heartbeat: readiness.store_heartbeat,
            release: env!("CARGO_PKG_VERSION").to_owned(),
            overloaded: readiness.is_overloaded,
            clients_return: readiness.clients_return,
        })
    }

    /// Proposes a command once to the known leader, and returns its Raft log index and result on success.
    pub(crate) async fn try_once(
        &self,
        command: &Bytes,
    ) -> Result<Option<(u64, RoutingCommandResult)>, ProposeError> {
        let Some((leader, address)) = self.leader() else {
            return Ok(None);
        };
        if leader == self.identity.member {
            return match self.append_as_leader(command.clone()).await {
                Ok(done) => Ok(Some(done)),
                Err(LeaderAppendError::NotLeader) => Ok(None),
                Err(LeaderAppendError::Stopped(error)) => Err(ProposeError::Stopped(error)),
            };
        }
        self.try_at(leader, &address, command).await
    }

    /// Proposes a command once to the given remote leader.
    pub(crate) async fn try_at(
        &self,
        leader: u64,
        address: &str,
        command: &Bytes,
    ) -> Result<Option<(u64, RoutingCommandResult)>, ProposeError> {
        match self.peers.propose(leader, address, command.clone()).await {
            Ok((index, answer)) => Ok(Some((index, RoutingCommandResult::decode(&answer)?))),
            Err(status) => {
                tracing::debug!(%status, leader, "cannot send a routing table change to the Raft leader");
                Ok(None)
            }
        }
    }

    /// Waits until this node has applied the Raft log entry at `index`.
    pub(crate) async fn applied(&self, index: u64) -> Result<(), ProposeError> {
        let mut metrics = self.raft.data_metrics();
        let waited = metrics.wait_for(|now| now.last_applied.is_some_and(|id| id.index >= index));
        match waited.await {
            Ok(_) => Ok(()),
            Err(error) => Err(ProposeError::Stopped(error.to_string())),
        }
    }
}

impl ReplicatedLog for RaftMember {
    fn node_count(&self) -> usize {
        self.table.members().len()
    }

    fn propose<'a>(
        &'a self,
        command: &'a RoutingCommand,
    ) -> BoxFuture<'a, Result<RoutingCommandResult, ProposeError>> {
        Box::pin(self.propose(command))
    }
}

impl RoutingTableView for RaftMember {
    fn applied(&self) -> u64 {
        self.table.applied()
    }

    fn until_applied(&self, index: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.table.applied() < index && self.applied(index).await.is_err() {
                // Raft has stopped, so the entry will never be applied. Wait until shutdown cancels
                // this task.
                std::future::pending::<()>().await;
            }
        })
    }

    fn address(&self, node: NodeId) -> Option<Arc<str>> {
        let members = self.table.members();
        let run = NodeProcessId(u32::try_from(node.0).ok()?);
        let member = members.get(members.owner(run)?)?;
        Some(Arc::clone(&member.address))
    }
}

impl fmt::Debug for RaftMember {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let identity = &self.identity;
        f.debug_struct("RaftMember")
            .field("identity", identity)
            .finish_non_exhaustive()
    }
}

impl From<LeaderAppendError> for Status {
    fn from(not: LeaderAppendError) -> Self {
        match not {
            LeaderAppendError::NotLeader => {
                Self::new(Code::FailedPrecondition, "this node is not the leader")
            }
            LeaderAppendError::Stopped(error) => Self::unavailable(error),
        }
    }
}

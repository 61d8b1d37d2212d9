//! Cluster administration: node status and operator commands.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_routing::MemberId;
use rookery_wire::raft as wire;
use tonic::Request;

use crate::leader_transfer::LeaderTransferError;
use crate::member::ProposeError;
use crate::node::ClusterNode;

/// Timeout of a status request.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Timeout of a leadership transfer.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(6);

/// Interval between this node's checks of whether the cluster has declared it dead.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUIRED_CONFIRMATIONS: u32 = 3;

/// Replication progress and readiness, as a node reports them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReplicationStatus {
    /// Index of the last entry in the node's Raft log.
    pub last_index: u64,
    /// Index of the last Raft log entry that the node has applied.
    pub applied_index: u64,
    /// Number of sessions that the node has yet to move to other nodes for rebalancing.
    pub sessions_to_move: u64,
    /// Names of the readiness conditions that the node does not meet yet.
    pub closed_gates: Vec<String>,
    /// Whether the node was told to stop.
    pub stopping: bool,
    /// The node's release; empty before 0.3.0.
    pub release: String,
    /// Whether the node's senders have had to wait recently.
    pub overloaded: bool,
    /// Whether the node has given up automatic rebalancing, because its clients do not reach the emptier nodes.
    pub clients_return: bool,
}

// === impl ClusterNode ===

impl ClusterNode {
    /// The name of the cluster.
    pub fn cluster(&self) -> &str {
        &self.member.identity.cluster
    }

    /// Whether Raft has stopped permanently. The node then needs a restart.
    pub fn has_stopped(&self) -> bool {
        self.member.has_stopped()
    }

    /// Whether there is a leader with a quorum, as far as this node knows.
    pub fn has_leader(&self) -> bool {
        self.member.has_leader()
    }

    /// Waits until the cluster has declared this process dead while its node is still a member. The
    /// node then needs a restart.
    pub async fn until_declared_dead(&self) {
        // A node that is being removed is also declared dead, just before its membership ends.
        // Check several times in a row, so that such a node is not restarted by mistake.
        let mut looks = 0;
        while looks < REQUIRED_CONFIRMATIONS {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_member = self.table().members().get(self.id()).is_some();
            let is_over = is_member && crate::lease::is_declared_dead(&*self.member, self.run_id());
            looks = if is_over { looks + 1 } else { 0 };
        }
        // Its own log may never show the removal, because the leader stops replicating to a removed member.
        drop(self.own_removal.lock().await);
        if self.ask_about_self().await.iter().any(|it| it.removed) {
            std::future::pending::<()>().await;
        }
    }

    /// Records the readiness conditions that this node does not meet yet. Other nodes see them in its status.
    pub fn report_closed_gates(&self, gates: Vec<String>) {
        self.member.readiness.lock().closed_gates = gates;
    }

    /// Records that this node was told to stop, so that the leader does not promote it to voter while it shuts down.
    pub fn report_stopping(&self) {
        self.member.readiness.lock().is_stopping = true;
    }

    /// Records whether this node is overloaded, which makes automatic rebalancing rest on all nodes.
    pub fn report_overload(&self, is_overloaded: bool) {
        self.member.readiness.lock().is_overloaded = is_overloaded;
    }

    /// Records whether this node has given up automatic rebalancing.
    pub fn report_clients_return(&self, clients_return: bool) {
        self.member.readiness.lock().clients_return = clients_return;
    }

    /// Records the count of the store's heartbeat, by which a starting node checks that it uses the same store.
    pub fn report_store_heartbeat(&self, count: u64) {
        self.member.readiness.lock().store_heartbeat = count;
    }

    /// Whether the cluster has certainly lost the entry at `index`, which was committed: a majority of the voters
    /// answers, and no node has it.
    pub async fn has_lost_entry(&self, index: u64) -> bool {
        let (progress, voters) = (self.query_progress().await, self.voters());
        let answers = voters.iter().filter(|id| progress.contains_key(id)).count();
        let has_it = |it: &NodeReplicationStatus| it.last_index.max(it.applied_index) >= index;
        2 * answers > voters.len() && !progress.values().any(has_it)
    }

    /// The current Raft term.
    pub fn term(&self) -> u64 {
        self.member.raft.metrics().borrow().current_term
    }

    /// Asks all nodes for their Raft replication progress. Omits a node if it does not reply, or if
    /// a different member answers at its address.
    pub async fn query_progress(&self) -> BTreeMap<MemberId, NodeReplicationStatus> {
        let members = self.table().members();
        let asked = members.iter().map(|(id, member)| async move {
            if id == self.id() {
                return Some((id, self.member.status(0)?));
            }
            let asked = self.member.peers.status(id.0, &member.address);
            let status = tokio::time::timeout(STATUS_TIMEOUT, asked).await.ok()??;
            (status.member == id.0).then_some((id, status))
        });
        let answers = join_all(asked).await.into_iter().flatten();
        answers
            .map(|(id, status)| {
                let progress = NodeReplicationStatus {
                    last_index: status.last,
                    applied_index: status.applied,
                    sessions_to_move: status.leaving,
                    closed_gates: status.closed_gates,
                    stopping: status.stopping,
                    release: status.release,
                    overloaded: status.overloaded,
                    clients_return: status.clients_return,
                };
                (id, progress)
            })
            .collect()
    }

    /// The error with which this node or the one at `address` refuses a TLS handshake.
    pub async fn tls_error(&self, address: &str) -> Option<String> {
        self.member.peers.resolver.dialer.tls_error(address).await
    }

    /// Transfers leadership to a voter.
    ///
    /// # Errors
    /// When the voter does not become the leader.
    pub async fn transfer_leadership(
        &self,
        successor: MemberId,
    ) -> Result<(), LeaderTransferError> {
        let member = &self.member;
        let (leader, address) = member.leader().ok_or(ProposeError::NoLeader)?;
        if leader == successor.0 {
            return Ok(());
        }
        if leader == member.identity.member {
            return member.transfer_leadership(successor.0).await;
        }
        let mut request = Request::new(wire::LeadRequest {
            member: successor.0,
        });
        request.set_timeout(TRANSFER_TIMEOUT);
        let asked = member
            .peers
            .raft_client(leader, &address)
            .lead(request)
            .await;
        asked.map_err(|status| LeaderTransferError::Refused(status.message().to_owned()))?;
        member.until_elected(successor.0).await
    }
}

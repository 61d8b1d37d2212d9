//! Cluster operations, such as draining a node. Each is first checked for safety against a fresh cluster snapshot.

use super::prelude::*;
use crate::cluster::{Cluster, ClusterControl};
use crate::error::ErrorCode;

/// How many times a leadership transfer is attempted.
const MAX_TRANSFER_ATTEMPTS: usize = 5;

/// Return the cluster's leader and nodes.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde reads a JSON object only into braces"
)]
pub struct ClusterStatus {}

impl Operation for ClusterStatus {
    type Answer = Cluster;
    const SPEC: OperationSpec = OperationSpec::read("cluster_status", "cluster", EVERYONE);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Cluster> {
        Ok(cx.cluster()?.snapshot().await)
    }
}

/// Drain a node, which stops accepting work and moves its sessions to other nodes.
///
/// Answers once the drain has started. `cluster_status` shows the remaining sessions.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DrainNode {
    /// The id of the node to drain.
    pub node: u64,
}

impl Operation for DrainNode {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("drain_node", "done", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let cluster = cx.cluster()?.snapshot().await;
        cluster
            .may_drain(self.node)
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?;
        done(drain(cx.cluster()?, &cluster, self.node).await)
    }
}

/// Return a drained node to service.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndrainNode {
    /// The id of the drained node.
    pub node: u64,
}

impl Operation for UndrainNode {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("undrain_node", "done", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let cluster = cx.cluster()?.snapshot().await;
        cluster
            .may_undrain(self.node)
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?;
        done(cx.cluster()?.undrain(self.node).await)
    }
}

/// Move sessions from overloaded nodes to the others.
///
/// Answers once the moves have started. `cluster_status` shows how many sessions are still to move.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rebalance {
    /// Maximum sessions per second that leave each node, up to 1000; 0 stops rebalancing.
    pub rate: u32,
    /// Move only sessions that have been on their node for this many seconds.
    pub min_age: u32,
}

impl Operation for Rebalance {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("rebalance", "done", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let nodes = cx.cluster()?;
        let mut result = Ok(());
        for node in nodes
            .snapshot()
            .await
            .may_rebalance()
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?
        {
            // Ask every node to rebalance, even if the request to an earlier one has failed.
            result = result.and(nodes.rebalance(node, self.rate, self.min_age).await);
        }
        done(result)
    }
}

/// Permanently remove a node, which must be drained or down.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveNode {
    /// The id of the node to remove.
    pub node: u64,
    /// Confirms the removal. Without it, the answer is `unconfirmed`, and describes the consequences.
    #[serde(default)]
    pub confirmed: bool,
}

impl Operation for RemoveNode {
    type Answer = Done;
    const SPEC: OperationSpec = OperationSpec::write("remove_node", "done", ADMINS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Done> {
        let cluster = cx.cluster()?.snapshot().await;
        let consequence = cluster
            .may_remove(self.node)
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?;
        if !self.confirmed {
            return Err(AdminError::Unconfirmed { consequence });
        }
        cluster
            .check_drained(self.node)
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?;
        done(remove(cx.cluster()?, &cluster, self.node).await)
    }
}

/// Transfer Raft leadership.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferLeader {
    /// The new leader; if absent, the most up-to-date voter.
    pub to: Option<u64>,
}

/// The current leader.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Leader {
    /// The id of the Raft leader.
    pub node: u64,
}

impl Operation for TransferLeader {
    type Answer = Leader;
    const SPEC: OperationSpec = OperationSpec::write("transfer_leader", "leader", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Leader> {
        let cluster = cx.cluster()?.snapshot().await;
        let node = cluster
            .successor(self.to)
            .map_err(|it| ErrorCode::ClusterState.refuse(it))?;
        if cluster.leader != Some(node) {
            done(cx.cluster()?.transfer_leadership(node).await)?;
        }
        Ok(Leader { node })
    }
}

/// Removes a node from the cluster. If the node is the Raft leader, leadership is transferred first. If it is the only
/// voter, another node is first promoted to voter.
async fn remove(nodes: &dyn ClusterControl, cluster: &Cluster, node: u64) -> Result<(), String> {
    if cluster.leader == Some(node)
        && let Ok(successor) = cluster.successor(None)
    {
        transfer_leadership(nodes, successor, node).await?;
    }
    nodes.remove(node).await
}

/// Drains a node. If the node is the Raft leader, also transfers leadership, unless there is no other voter.
async fn drain(nodes: &dyn ClusterControl, cluster: &Cluster, node: u64) -> Result<(), String> {
    nodes.drain(node).await?;
    match cluster.successor(None) {
        Ok(successor) if cluster.leader == Some(node) => {
            transfer_leadership(nodes, successor, node).await
        }
        _ => Ok(()),
    }
}

/// Transfers Raft leadership from `node` to `successor`. Also succeeds if a third node is elected
/// instead. Retries, because on a busy machine `node` may be re-elected.
async fn transfer_leadership(
    nodes: &dyn ClusterControl,
    mut successor: u64,
    node: u64,
) -> Result<(), String> {
    let mut attempts = 1;
    while let Err(reason) = nodes.transfer_leadership(successor).await {
        let cluster = nodes.snapshot().await;
        if cluster.leader != Some(node) {
            break;
        }
        if attempts == MAX_TRANSFER_ATTEMPTS {
            return Err(reason);
        }
        attempts += 1;
        successor = cluster.successor(None)?;
    }
    Ok(())
}

fn done(result: Result<(), String>) -> AdminResult<Done> {
    result.map(|()| Done {}).map_err(AdminError::failed)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use async_trait::async_trait;
    use futures_util::FutureExt;

    use super::*;
    use crate::cluster::{Node, State};

    /// A mock three-node cluster in which the first N leadership transfers fail, so that node 1 stays leader. The next
    /// transfer elects node 2, whichever node was requested. The field holds N.
    #[derive(Debug)]
    struct FlakyLeaderTransferCluster(AtomicUsize);

    #[async_trait]
    impl ClusterControl for FlakyLeaderTransferCluster {
        async fn snapshot(&self) -> Cluster {
            let node = |id| Node {
                id,
                address: format!("node-{id}:7280"),
                state: State::Serving,
                shut: Vec::new(),
                votes: true,
                applied: Some(500 + id),
                sessions: 0,
                leaving: 0,
                clients_return: false,
                tls_error: None,
            };
            Cluster {
                leader: Some(if self.0.load(Ordering::Relaxed) == 0 {
                    2
                } else {
                    1
                }),
                nodes: (1..=3).map(node).collect(),
                ..Cluster::default()
            }
        }

        async fn drain(&self, _node: u64) -> Result<(), String> {
            Ok(())
        }

        async fn undrain(&self, _node: u64) -> Result<(), String> {
            Ok(())
        }

        async fn rebalance(&self, _node: u64, _rate: u32, _min_age: u32) -> Result<(), String> {
            Ok(())
        }

        async fn remove(&self, _node: u64) -> Result<(), String> {
            Ok(())
        }

        async fn transfer_leadership(&self, node: u64) -> Result<(), String> {
            assert_eq!(node, 3, "node 3 has applied the most entries");
            self.0.fetch_sub(1, Ordering::Relaxed);
            Err("node 3 was not elected in time".to_owned())
        }

        async fn ask_other_nodes(&self, _: bytes::Bytes) -> Vec<(u64, Option<bytes::Bytes>)> {
            Vec::new()
        }
    }

    fn drained(attempts: usize) -> Result<(), String> {
        let nodes = FlakyLeaderTransferCluster(AtomicUsize::new(attempts));
        let cluster = nodes.snapshot().now_or_never().unwrap();
        drain(&nodes, &cluster, 1).now_or_never().unwrap()
    }

    #[test]
    fn draining_the_leader_succeeds_once_any_other_node_leads() {
        assert_eq!(drained(1), Ok(()));
        assert_eq!(drained(MAX_TRANSFER_ATTEMPTS), Ok(()));
        let reason = "node 3 was not elected in time".to_owned();
        assert_eq!(drained(MAX_TRANSFER_ATTEMPTS + 1), Err(reason));
    }
}

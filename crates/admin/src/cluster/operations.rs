//! Cluster operations, such as draining a node. Each is first checked for safety against a fresh cluster snapshot.

use super::{Cluster, ClusterControl};
use crate::request::{Request, Response};

/// How many times a leadership transfer is attempted.
const MAX_TRANSFER_ATTEMPTS: usize = 5;

/// Executes a cluster request, after checking it against a fresh snapshot of the cluster.
pub(crate) async fn execute(nodes: &dyn ClusterControl, request: Request) -> Response {
    let cluster = nodes.snapshot().await;
    match request {
        Request::DrainNode { node } => match cluster.may_drain(node) {
            Ok(()) => done(drain(nodes, &cluster, node).await),
            Err(reason) => Response::Refused { reason },
        },
        Request::UndrainNode { node } => match cluster.may_undrain(node) {
            Ok(()) => done(nodes.undrain(node).await),
            Err(reason) => Response::Refused { reason },
        },
        Request::Rebalance { rate, min_age } => match cluster.may_rebalance() {
            Ok(serving) => {
                let mut told = Ok(());
                for node in serving {
                    // Ask every node to rebalance, even if the request to an earlier one has failed.
                    told = told.and(nodes.rebalance(node, rate, min_age).await);
                }
                done(told)
            }
            Err(reason) => Response::Refused { reason },
        },
        Request::RemoveNode { node, confirmed } => match cluster.may_remove(node) {
            Ok(consequence) if !confirmed => Response::Unconfirmed { consequence },
            Ok(_) => match cluster.check_drained(node) {
                Ok(()) => done(remove(nodes, &cluster, node).await),
                Err(reason) => Response::Refused { reason },
            },
            Err(reason) => Response::Refused { reason },
        },
        Request::TransferLeader { to } => match cluster.successor(to) {
            Ok(node) if cluster.leader == Some(node) => Response::Leader { node },
            Ok(node) => match nodes.transfer_leadership(node).await {
                Ok(()) => Response::Leader { node },
                Err(reason) => Response::Failed { reason },
            },
            Err(reason) => Response::Refused { reason },
        },
        _ => Response::Cluster(cluster),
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

fn done(result: Result<(), String>) -> Response {
    match result {
        Ok(()) => Response::Done,
        Err(reason) => Response::Failed { reason },
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use async_trait::async_trait;
    use futures_util::FutureExt;

    use super::super::{Node, State};
    use super::*;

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
    }

    fn drained(attempts: usize) -> Response {
        let nodes = FlakyLeaderTransferCluster(AtomicUsize::new(attempts));
        let request = Request::DrainNode { node: 1 };
        execute(&nodes, request).now_or_never().unwrap()
    }

    #[test]
    fn draining_the_leader_succeeds_once_any_other_node_leads() {
        assert_eq!(drained(1), Response::Done);
        assert_eq!(drained(MAX_TRANSFER_ATTEMPTS), Response::Done);
        let reason = "node 3 was not elected in time".to_owned();
        assert_eq!(
            drained(MAX_TRANSFER_ATTEMPTS + 1),
            Response::Failed { reason }
        );
    }
}

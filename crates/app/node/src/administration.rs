//! Implements cluster administration on top of the local node.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::join_all;
use rookery_admin::ClusterControl;
use rookery_admin::cluster::{Cluster, Node, State};
use rookery_cluster::{ClusterNode, ClusterSessionTransfer, NodeReplicationStatus, ProposeError};
use rookery_routing::{ClusterMember, MemberId, MemberState, RoutingCommand, RoutingCommandResult};
use rookery_web::NodeHealth;
use tokio::time::timeout;

/// How long the cluster may take to remove a node from the voters.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(45);

/// Cluster administration through this node.
#[derive(Debug)]
pub(crate) struct ClusterAdmin {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) health: NodeHealth,
    pub(crate) peer_sessions: ClusterSessionTransfer,
}

#[async_trait]
impl ClusterControl for ClusterAdmin {
    async fn snapshot(&self) -> Cluster {
        let node = &self.node;
        let shut = self.health.closed_gates();
        node.report_closed_gates(shut.clone());
        let progress = node.query_progress().await;
        let table = Arc::clone(node.table());
        let counted = tokio::task::spawn_blocking(move || table.session_counts());
        let sessions = counted.await.unwrap_or_default();
        let voters = node.voters();
        let seen = |(id, member): (MemberId, &ClusterMember)| {
            let run = member.run.map(|run| run.run_id);
            let sessions = run.and_then(|run| sessions.get(&run));
            let progress = progress.get(&id);
            let applied = progress.map(|progress| progress.applied_index);
            Node {
                id: id.0,
                address: member.address.to_string(),
                state: state(member, progress),
                shut: progress
                    .map(|it| it.closed_gates.clone())
                    .unwrap_or_default(),
                votes: voters.contains(&id),
                applied,
                sessions: sessions.copied().unwrap_or_default(),
                leaving: progress.map_or(0, |progress| progress.sessions_to_move),
                clients_return: progress.is_some_and(|it| it.clients_return),
                tls_error: None,
            }
        };
        let members = node.table().members();
        let mut nodes: Vec<_> = members.iter().map(seen).collect();
        let silent = nodes.iter_mut().filter(|it| !it.responds());
        join_all(silent.map(|it| async { it.tls_error = node.tls_error(&it.address).await })).await;
        Cluster {
            id: node.cluster().to_owned(),
            seen_by: node.id().0,
            leader: node.leader().filter(|_| node.has_leader()).map(|id| id.0),
            term: node.term(),
            last_entry: progress
                .values()
                .map(|it| it.last_index)
                .max()
                .unwrap_or_default(),
            shut,
            nodes,
        }
    }

    async fn drain(&self, node: u64) -> Result<(), String> {
        proposal_result(
            self.node
                .propose(&RoutingCommand::Drain(MemberId(node)))
                .await,
        )
    }

    async fn undrain(&self, node: u64) -> Result<(), String> {
        proposal_result(
            self.node
                .propose(&RoutingCommand::Serve(MemberId(node)))
                .await,
        )
    }

    async fn rebalance(&self, node: u64, rate: u32, min_age: u32) -> Result<(), String> {
        let told = self
            .peer_sessions
            .request_rebalance(MemberId(node), rate, min_age);
        told.await
            .map_err(|status| format!("node {node}: {}", status.message()))
    }

    async fn remove(&self, node: u64) -> Result<(), String> {
        let removed = timeout(REMOVAL_TIMEOUT, self.node.remove(MemberId(node))).await;
        let removed = removed.map_err(|_| {
            format!("timed out removing node {node} from the voters: see `rookery raft status`")
        })?;
        removed.map_err(|error| error.to_string())
    }

    async fn transfer_leadership(&self, node: u64) -> Result<(), String> {
        let led = self.node.transfer_leadership(MemberId(node)).await;
        led.map_err(|error| error.to_string())
    }

    async fn ask_other_nodes(&self, request: Bytes) -> Vec<(u64, Option<Bytes>)> {
        let answers = self.peer_sessions.ask_all(request).await.into_iter();
        answers.map(|(node, answer)| (node.0, answer)).collect()
    }
}

fn state(member: &ClusterMember, progress: Option<&NodeReplicationStatus>) -> State {
    match (member.state, progress) {
        _ if member.run.is_none() => State::Down,
        (_, None) => State::Silent,
        (MemberState::Joining, _) => State::Joining,
        (MemberState::Draining, _) => State::Draining,
        (MemberState::Serving, Some(progress)) if progress.stopping => State::Draining,
        (MemberState::Serving, Some(progress)) if progress.closed_gates.is_empty() => {
            State::Serving
        }
        (MemberState::Serving, Some(_)) => State::NotReady,
    }
}

fn proposal_result(answer: Result<RoutingCommandResult, ProposeError>) -> Result<(), String> {
    match answer {
        Ok(RoutingCommandResult::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

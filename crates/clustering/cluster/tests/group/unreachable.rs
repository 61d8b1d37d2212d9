//! Tests with nodes that can connect to their peers but are unreachable themselves.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_cluster::ClusterError;
use rookery_routing::{ClusterRoutingTable, NodeProcessId, RouteChangeOutcome, RoutingCommand};
use rookery_testkit::FaultyTcpProxy;
use tokio::time::timeout;

use crate::running::{ClusterTestNode, NodeBuilder, new, wait_for_voters};

/// Prepares a node that will join `peer`. Other nodes cannot reach it until the test unblocks the returned TCP proxy.
async fn unreachable(peer: &ClusterTestNode) -> (NodeBuilder, FaultyTcpProxy) {
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[&peer.address]).await;
    let wire = plan.behind_a_wire().await;
    wire.block(true);
    (plan, wire)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn runs_declared_dead_while_joining_get_no_vote_and_are_replaced_by_new_runs() {
    let first = new(&[]).await;
    let (plans, wires): (Vec<_>, Vec<_>) = [unreachable(&first).await, unreachable(&first).await]
        .into_iter()
        .unzip();
    let wait = plans[0].settings.wait.clone();
    let joining = join_all(plans.into_iter().map(NodeBuilder::start));
    let outage = async {
        let runs = [NodeProcessId(2), NodeProcessId(3)];
        let are_alive =
            |table: &ClusterRoutingTable| runs.iter().all(|run| table.members().is_alive(*run));
        first.until("both are registered", are_alive).await;
        for run in runs {
            first
                .node
                .propose(&RoutingCommand::Down(run))
                .await
                .unwrap();
        }
        assert_eq!(
            first.bind("romeo@example.com", 1).await,
            RouteChangeOutcome::Done
        );
        assert_eq!(first.node.voters(), [first.node.id()]);
        while !wait
            .current()
            .unwrap()
            .reason
            .contains("the leader has not reached this node")
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for wire in &wires {
            wire.block(false);
        }
    };
    let both = timeout(Duration::from_secs(60), async {
        tokio::join!(joining, outage)
    });
    let (joined, ()) = both.await.unwrap();
    let joined: Vec<ClusterTestNode> = joined.into_iter().map(Result::unwrap).collect();
    assert!(
        joined
            .iter()
            .all(|it| it.node.run_id() > NodeProcessId(3) && it.node.lease().holds())
    );
    wait_for_voters(&[&first, &joined[0], &joined[1]]).await;
    join_all(joined.into_iter().chain([first]).map(ClusterTestNode::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_run_that_was_reported_as_unreachable_is_replaced_before_it_serves() {
    /// Long enough for peers to report the node as unreachable, but too short for the leader to
    /// declare it dead.
    const OUTAGE: Duration = Duration::from_secs(7);
    let first = new(&[]).await;
    let (plan, wire) = unreachable(&first).await;
    let reported = NodeProcessId(2);
    let outage = async {
        let is_alive = |table: &ClusterRoutingTable| table.members().is_alive(reported);
        first.until("it is registered", is_alive).await;
        tokio::time::sleep(OUTAGE).await;
        wire.block(false);
    };
    let (second, ()) = tokio::join!(plan.start(), outage);
    let second = second.unwrap();
    assert!(second.node.run_id() > reported && second.node.lease().holds());
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_node_fails_to_start_with_a_join_timeout() {
    let first = new(&[]).await;
    let (mut plan, wire) = unreachable(&first).await;
    plan.settings.join_timeout = Duration::from_secs(1);
    let error = plan.start().await.err().unwrap();
    assert!(matches!(error, ClusterError::JoinTimeout(_)), "{error}");
    assert!(error.to_string().contains(&*wire.address), "{error}");
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_serving_node_learns_that_it_was_declared_dead_although_the_log_does_not_reach_it() {
    let first = new(&[]).await;
    let (plan, wire) = unreachable(&first).await;
    wire.block(false);
    let second = plan.start().await.unwrap();
    wire.block(true);
    wire.cut();
    let run = second.node.run_id();
    first
        .node
        .propose(&RoutingCommand::Down(run))
        .await
        .unwrap();
    timeout(Duration::from_secs(30), second.node.until_declared_dead())
        .await
        .unwrap();
    assert!(
        second.node.table().members().is_alive(run),
        "its table is outdated"
    );
    assert!(!second.node.lease().holds());
    second.stop().await;
    first.stop().await;
}

//! Tests of the Raft metrics during failures.

use std::time::Duration;

use rookery_routing::{NodeProcessId, RoutingCommand};

use crate::running::{ClusterTestNode, NodeBuilder, new};

/// Waits until a metric reaches a value. Metrics are sampled once a second.
async fn until(running: &ClusterTestNode, series: &str, least: f64) {
    let growing = async {
        while running.metric(series) < least {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let grown = tokio::time::timeout(Duration::from_secs(20), growing).await;
    grown.unwrap_or_else(|_| panic!("{series} is {}", running.metric(series)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_show_silent_followers_and_a_missing_leader() {
    // Allow only one voter, so that no other node can be elected leader.
    let mut founder = NodeBuilder::new(tempfile::tempdir().unwrap(), &[]).await;
    founder.settings.max_voters = 1;
    let first = founder.start().await.unwrap();
    first.fill_table().await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    let sent = "rookery_raft_snapshot_duration_seconds_count{operation=\"send\"}";
    until(&first, sent, 2.0).await;
    let silent = format!(
        "rookery_raft_peer_heartbeat_age_seconds{{peer=\"{}\"}}",
        third.address
    );
    third.stop().await;
    until(&first, &silent, 2.0).await;
    assert!(second.metric(&silent) == 0.0, "it does not lead");

    first.stop().await;
    let nothing = RoutingCommand::Down(NodeProcessId(u32::MAX));
    tokio::select! {
        _ = second.node.propose(&nothing) => panic!("there is no leader"),
        () = until(&second, "rookery_raft_proposal_retries_total", 1.0) => {}
    }
    second.stop().await;
}

//! Nodes that shut down gracefully never cost the cluster its quorum, and need not be decommissioned first.

use futures_util::future::{join_all, try_join_all};
use rookery_testkit::{Client, Cluster, Server};
use tokio::time::{Duration, Instant, sleep};

use crate::resumable_client::ResumableClient;
use crate::resumption::until_delivered;
use crate::support::{account, nodes, options, until_healthy};

const VOTERS: &str = "rookery_raft_members{role=\"voter\"}";
const PEER_STATE: &str = "rookery_cluster_peer_state";

/// Stops these nodes at once, as a scale-down does.
async fn terminate(nodes: &mut [Server]) {
    let ended = try_join_all(nodes.iter_mut().map(Server::terminate)).await;
    assert!(ended.unwrap().iter().all(std::process::ExitStatus::success));
}

/// Checks that the device can resume on the node and get a message from a new login there, which needs a quorum.
async fn assert_serves(node: &Server, device: &mut ResumableClient, user: usize) {
    assert!(
        device
            .listen(Instant::now() + Duration::from_secs(30))
            .await
    );
    device.resume(node).await;
    let mut sender = node.log_in("user9", "new").await.unwrap();
    sender.tell(&account(user), "hello").await.unwrap();
    until_delivered(std::slice::from_mut(device), 1).await;
    assert!(!node.log().contains("lease lost"), "{}", node.log());
}

async fn healthy(count: usize) -> Cluster {
    let cluster = nodes(count).await;
    until_healthy(&cluster.nodes[0], count).await;
    cluster
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn three_nodes_scale_down_to_one_and_up_again() {
    let mut cluster = healthy(3).await;
    let mut device = ResumableClient::start(&cluster, 0, 0).await;
    // The leader is among the nodes that stop.
    terminate(&mut cluster.nodes[..2]).await;
    assert_serves(&cluster.nodes[2], &mut device, 0).await;
    try_join_all(cluster.nodes[..2].iter_mut().map(Server::restart))
        .await
        .unwrap();
    until_healthy(&cluster.nodes[0], 3).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn five_nodes_scaled_down_to_three_tolerate_a_crash() {
    let mut cluster = healthy(5).await;
    let mut device = ResumableClient::start(&cluster, 4, 0).await;
    terminate(&mut cluster.nodes[3..]).await;
    for node in &cluster.nodes[..3] {
        node.until_metric(VOTERS, 3.0).await.unwrap();
    }
    assert_serves(&cluster.nodes[0], &mut device, 0).await;
    cluster.nodes[2].kill().unwrap();
    let down = "rookery_cluster_nodes_declared_dead_total";
    cluster.nodes[0].until_metric(down, 1.0).await.unwrap();
    cluster.nodes[1].log_in("user1", "after").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_last_node_keeps_serving_after_one_crash_and_one_graceful_shutdown() {
    let mut cluster = healthy(3).await;
    let mut device = ResumableClient::start(&cluster, 0, 0).await;
    cluster.nodes[1].kill().unwrap();
    let down = "rookery_cluster_nodes_declared_dead_total";
    cluster.nodes[0].until_metric(down, 1.0).await.unwrap();
    terminate(&mut cluster.nodes[..1]).await;
    assert_serves(&cluster.nodes[2], &mut device, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn after_a_full_stop_a_majority_serves_and_resumptions_wait_for_the_last_node() {
    let mut cluster = healthy(3).await;
    let mut devices = Vec::new();
    for user in 0..9 {
        devices.push(ResumableClient::start(&cluster, user % 3, user).await);
    }
    terminate(&mut cluster.nodes).await;
    let (early, late) = cluster.nodes.split_at_mut(2);
    try_join_all(early.iter_mut().map(Server::restart))
        .await
        .unwrap();
    let resumed = devices.iter_mut().map(async |device| {
        assert!(
            device
                .listen(Instant::now() + Duration::from_secs(30))
                .await
        );
        device.resume(&early[0]).await;
    });
    let returns = async {
        // Keep this node down for longer than the others normally search for a session to resume.
        sleep(Duration::from_secs(3)).await;
        late[0].restart().await.unwrap();
    };
    tokio::join!(join_all(resumed), returns);
}

/// A node that stops without being marked as draining is given sessions, and counts as crashed afterwards: no
/// resumption waits for the sessions that it has saved.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_node_that_stops_during_an_election_is_marked_as_draining_after_it() {
    let mut options = options(1, "[stream]\nclose_timeout_seconds = 30");
    // An election then takes longer than a stopping node waits for its announcement.
    let heartbeat = ("ROOKERY_CLUSTER_HEARTBEAT_MS".into(), "400".into());
    options.environment.push(heartbeat);
    let mut cluster = Cluster::start(3, options).await.unwrap();
    until_healthy(&cluster.nodes[0], 3).await;
    // The shutdown waits for this client, so the node stays for the election.
    let mut client = Client::connect(cluster.nodes[2].c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[2].signal("TERM").unwrap();
    let deadline = Instant::now() + Duration::from_secs(25);
    loop {
        let (_, metrics) = cluster.nodes[1].get("/metrics").await.unwrap();
        let mut peers = metrics.lines().filter(|it| it.starts_with(PEER_STATE));
        if peers.any(|it| it.ends_with("state=\"draining\"} 1")) {
            break;
        }
        assert!(Instant::now() < deadline, "it is still listed as serving");
        sleep(Duration::from_millis(100)).await;
    }
    drop(client);
    assert!(cluster.nodes[2].exited().await.unwrap().success());
    let log = cluster.nodes[2].log();
    assert!(log.contains("that this node is draining"), "{log}");
}

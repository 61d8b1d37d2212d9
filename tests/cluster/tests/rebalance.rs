//! `cluster rebalance` and `cluster.auto_rebalance` move sessions from a loaded node to newly added ones.
#![expect(
    clippy::disallowed_methods,
    reason = "clients send messages while a command runs"
)]

use std::sync::Arc;
use std::time::Duration;

use rookery_testkit::{Cluster, Server};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::resumable_client::ResumableClient;
use crate::resumption::{DELIVERY_TIMEOUT, numbers, resume_closed};
use crate::support::{account, options, start};

const USERS: usize = 60;
const MESSAGES: usize = 30;

const MOVED: &str = "rookery_rebalance_sessions_total{outcome=\"moved\"}";

/// Runs `cluster rebalance` with these options to completion, and returns its output.
async fn rebalance(cluster: &Arc<Cluster>, options: &'static [&str]) -> String {
    let cluster = Arc::clone(cluster);
    let arguments = [&["cluster", "rebalance"], options].concat();
    let done = spawn_blocking(move || cluster.nodes[1].command(&arguments).unwrap());
    let done = done.await.unwrap();
    let output = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(done.status.success(), "{output}");
    output
}

/// Has each client send messages to the next one. A client that loses its connection resumes on a new node.
async fn talk(mut devices: Vec<ResumableClient>, cluster: Arc<Cluster>) -> Vec<ResumableClient> {
    let new = &cluster.nodes[1..];
    for number in 0..MESSAGES {
        for (user, device) in devices.iter_mut().enumerate() {
            let to = account((user + 1) % USERS);
            device.tell(&to, &format!("{user}.{number}")).await;
        }
        resume_closed(&mut devices, new).await;
        sleep(Duration::from_millis(50)).await;
    }
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    let is_done =
        |device: &ResumableClient| device.received.len() >= MESSAGES && device.is_all_acked();
    while !devices.iter().all(is_done) && Instant::now() < deadline {
        resume_closed(&mut devices, new).await;
        sleep(Duration::from_millis(10)).await;
    }
    devices
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rebalance_moves_sessions_to_new_nodes_without_loss_duplicates_or_reordering() {
    let mut cluster = start(1, USERS).await;
    let mut devices = Vec::new();
    for user in 0..USERS {
        devices.push(ResumableClient::start(&cluster, 0, user).await);
    }
    for _ in 0..2 {
        cluster.grow().await.unwrap();
    }
    let cluster = Arc::new(cluster);
    let full = &cluster.nodes[0];
    // Sessions below the default minimum age are not moved.
    rebalance(&cluster, &[]).await;
    assert_eq!(full.metric(MOVED).await.unwrap(), Some(0.0));

    let talking = tokio::spawn(talk(devices, Arc::clone(&cluster)));
    let slow = {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move { rebalance(&cluster, &["--min-age", "0", "--rate", "1"]).await })
    };
    while full.metric(MOVED).await.unwrap() < Some(1.0) {
        sleep(Duration::from_millis(20)).await;
    }
    rebalance(&cluster, &["--stop"]).await;
    let output = slow.await.unwrap();
    assert!(output.contains("sessions are still to move"), "{output}");
    let moved = full.metric(MOVED).await.unwrap();
    assert!(moved < Some(10.0), "{moved:?}");

    let output = rebalance(&cluster, &["--min-age", "0"]).await;
    // Two thirds of the sessions have moved.
    full.until_metric(MOVED, 40.0).await.unwrap();
    assert_eq!(output.matches("serving").count(), 3, "{output}");
    full.until_metric("rookery_rebalance_sessions", 0.0)
        .await
        .unwrap();
    for (user, device) in talking.await.unwrap().iter().enumerate() {
        let from = (user + USERS - 1) % USERS;
        assert_eq!(device.received, numbers(from, MESSAGES), "user{user}");
        assert!(device.is_all_acked(), "user{user}");
    }
}

/// Three nodes that rebalance by themselves. The third is down, and all users are on the first.
async fn uneven_cluster() -> (Cluster, Vec<ResumableClient>) {
    let mut options = options(USERS, "");
    for (name, value) in [("AUTO_REBALANCE", "true"), ("REBALANCE_WAIT_SECONDS", "2")] {
        options
            .environment
            .push((format!("ROOKERY_CLUSTER_{name}"), value.to_owned()));
    }
    let mut cluster = Cluster::start(3, options).await.unwrap();
    cluster.nodes[2].kill().unwrap();
    let mut devices = Vec::new();
    for user in 0..USERS {
        devices.push(ResumableClient::start(&cluster, 0, user).await);
    }
    cluster.nodes[0]
        .until_metric(&state("unhealthy"), 1.0)
        .await
        .unwrap();
    assert_eq!(cluster.nodes[0].metric(MOVED).await.unwrap(), Some(0.0));
    cluster.nodes[2].restart().await.unwrap();
    (cluster, devices)
}

fn state(name: &str) -> String {
    format!("rookery_rebalance_state{{state=\"{name}\"}}")
}

/// Chats until `is_done`, and checks that every message arrives. `balancer` picks the node for the nth reconnection.
/// Returns the most reconnections of one client.
async fn talk_until(
    devices: &mut [ResumableClient],
    nodes: &[Server],
    balancer: fn(usize) -> usize,
    is_done: impl AsyncFn() -> bool,
) -> usize {
    let deadline = Instant::now() + Duration::from_secs(90);
    let (mut moves, mut rounds, mut is_over) = ([0; USERS], 0, false);
    while !is_over || devices.iter().any(|it| it.received.len() < rounds) {
        assert!(Instant::now() < deadline, "{}", nodes[0].log());
        for (user, device) in devices.iter_mut().enumerate() {
            if !is_over {
                device
                    .tell(&account((user + 1) % USERS), &format!("{user}.{rounds}"))
                    .await;
            }
            if device.listen(Instant::now()).await {
                device.resume(&nodes[balancer(moves.iter().sum())]).await;
                moves[user] += 1;
            }
        }
        rounds += usize::from(!is_over);
        is_over = is_over || is_done().await;
        sleep(Duration::from_millis(100)).await;
    }
    for (user, device) in devices.iter().enumerate() {
        assert_eq!(
            device.received,
            numbers((user + USERS - 1) % USERS, rounds),
            "user{user}"
        );
    }
    moves.into_iter().max().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_node_that_is_back_gets_its_share_by_itself() {
    let (cluster, mut devices) = Box::pin(uneven_cluster()).await;
    let is_even = async || {
        let mut is_even = true;
        for node in &cluster.nodes {
            is_even &= node.metric("rookery_sessions").await.unwrap() >= Some(18.0);
        }
        is_even
    };
    let moves = talk_until(&mut devices, &cluster.nodes, |it| it % 3, is_even).await;
    assert!((1..=2).contains(&moves), "{moves}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn rebalancing_gives_up_and_says_so_if_clients_come_back() {
    let (cluster, mut devices) = Box::pin(uneven_cluster()).await;
    let full = &cluster.nodes[0];
    let has_given_up = async || full.metric(&state("clients_return")).await.unwrap() == Some(1.0);
    assert_eq!(
        talk_until(&mut devices, &cluster.nodes, |_| 0, has_given_up).await,
        1
    );
    let check = cluster.nodes[1].command(&["cluster", "check"]).unwrap();
    let output = String::from_utf8([check.stdout, check.stderr].concat()).unwrap();
    assert!(output.contains("has given up rebalancing"), "{output}");
    assert_eq!(check.status.code(), Some(3));
}

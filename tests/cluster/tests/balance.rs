//! Nodes that were added get sessions of one that is full.
#![expect(
    clippy::disallowed_methods,
    reason = "people talk while a command waits"
)]

use std::sync::Arc;
use std::time::Duration;

use rookery_testkit::Cluster;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::managed::Device;
use crate::moving::{PATIENCE, come_back, numbers};
use crate::stage::{account, start};

const PEOPLE: usize = 60;
const MESSAGES: usize = 30;

const MOVED: &str = "rookery_rebalance_sessions_total{outcome=\"moved\"}";

/// Has sessions move with these options, and waits until that is over: what the command said.
async fn rebalance(cluster: &Arc<Cluster>, options: &'static [&str]) -> String {
    let cluster = Arc::clone(cluster);
    let arguments = [&["cluster", "rebalance"], options].concat();
    let done = spawn_blocking(move || cluster.nodes[1].command(&arguments).unwrap());
    let done = done.await.unwrap();
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(done.status.success(), "{said}");
    said
}

/// Everybody writes to the next one. Who loses his connection finds a new node.
async fn talk(mut devices: Vec<Device>, cluster: Arc<Cluster>) -> Vec<Device> {
    let new = &cluster.nodes[1..];
    for number in 0..MESSAGES {
        for (user, device) in devices.iter_mut().enumerate() {
            let to = account((user + 1) % PEOPLE);
            device.tell(&to, &format!("{user}.{number}")).await;
        }
        come_back(&mut devices, new).await;
        sleep(Duration::from_millis(50)).await;
    }
    let deadline = Instant::now() + PATIENCE;
    let is_done = |device: &Device| device.heard.len() >= MESSAGES && device.is_heard();
    while !devices.iter().all(is_done) && Instant::now() < deadline {
        come_back(&mut devices, new).await;
        sleep(Duration::from_millis(10)).await;
    }
    devices
}

#[tokio::test(flavor = "multi_thread")]
async fn new_nodes_get_sessions_of_a_full_one_and_nothing_is_lost_doubled_or_out_of_order() {
    let mut cluster = start(1, PEOPLE).await;
    let mut devices = Vec::new();
    for user in 0..PEOPLE {
        devices.push(Device::start(&cluster, 0, user).await);
    }
    for _ in 0..2 {
        cluster.grow().await.unwrap();
    }
    let cluster = Arc::new(cluster);
    let full = &cluster.nodes[0];
    // Those who have just come are left alone.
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
    let said = slow.await.unwrap();
    assert!(said.contains("sessions are still to move"), "{said}");
    let moved = full.metric(MOVED).await.unwrap();
    assert!(moved < Some(10.0), "{moved:?}");

    let said = rebalance(&cluster, &["--min-age", "0"]).await;
    // Two thirds of all have gone.
    full.until_metric(MOVED, 40.0).await.unwrap();
    assert_eq!(said.matches("serving").count(), 3, "{said}");
    full.until_metric("rookery_rebalance_sessions", 0.0)
        .await
        .unwrap();
    for (user, device) in talking.await.unwrap().iter().enumerate() {
        let from = (user + PEOPLE - 1) % PEOPLE;
        assert_eq!(device.heard, numbers(from, MESSAGES), "user{user}");
        assert!(device.is_heard(), "user{user}");
    }
}

//! Stream resumption on another node (XEP-0198 §5): no message is lost, duplicated or reordered.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_testkit::{Cluster, Redis, Server, SharedStore};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::resumable_client::ResumableClient;
use crate::support::{account, nodes, online, options, three_nodes};

/// How long to wait at the end of a test for the remaining messages to arrive.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

fn short_deadline() -> Instant {
    Instant::now() + Duration::from_millis(10)
}

/// Returns the bodies of the first `count` messages of the user `from`.
pub(crate) fn numbers(from: usize, count: usize) -> Vec<String> {
    (0..count)
        .map(|number| format!("{from}.{number}"))
        .collect()
}

/// Reads until each device has received `count` messages and all its own are acknowledged, or until the timeout.
pub(crate) async fn until_delivered(devices: &mut [ResumableClient], count: usize) {
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    let is_done =
        |device: &ResumableClient| device.received.len() >= count && device.is_all_acked();
    while !devices.iter().all(is_done) && Instant::now() < deadline {
        for device in &mut *devices {
            device.listen(short_deadline()).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn stream_is_resumed_on_every_node_with_messages_in_flight_both_ways() {
    const ROUNDS: usize = 24;
    const MOVES: f64 = 24.0;
    const MESSAGES: usize = 20;
    let cluster = nodes(3).await;
    let roamer = ResumableClient::start(&cluster, 0, 0).await;
    let mut both = [roamer, ResumableClient::start(&cluster, 1, 1).await];
    for round in 0..ROUNDS {
        for number in round * MESSAGES..(round + 1) * MESSAGES {
            both[1].tell(&account(0), &format!("1.{number}")).await;
            both[0].tell(&account(1), &format!("0.{number}")).await;
        }
        if round % 3 > 0 {
            both[0].listen(short_deadline()).await;
        }
        let next = &cluster.nodes[(round + 1) % 3];
        both[0].resume(next).await;
    }
    until_delivered(&mut both, ROUNDS * MESSAGES).await;
    assert_eq!(both[0].received, numbers(1, ROUNDS * MESSAGES));
    assert_eq!(both[1].received, numbers(0, ROUNDS * MESSAGES));
    let series = "rookery_sm_resumptions_total{origin=\"other_node\",result=\"ok\"}";
    let mut resumed = 0.0;
    for node in &cluster.nodes {
        resumed += node.metric(series).await.unwrap().unwrap_or_default();
    }
    assert!(resumed >= MOVES, "{resumed} came from another node");
}

/// `<failed/>` would start a new session, whose messages could overtake the waiting one.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_session_whose_message_waits_for_long_is_busy_and_resumes_later() {
    let store = SharedStore::Redis(Redis::start().unwrap());
    let mut cluster = Cluster::start_on(store, None, 3, options(2, ""))
        .await
        .unwrap();
    let mut alice = ResumableClient::start(&cluster, 0, 0).await;
    let mut bob = ResumableClient::start(&cluster, 2, 1).await;
    let next = alice.connect(&cluster.nodes[1]).await;
    cluster.store.go_away().unwrap();
    alice.tell(&account(1), "waiting").await;
    // The answer to `<r/>` shows that the node has read the message.
    alice.next_acknowledgement().await;
    let mut next = alice.request_resumption_on(next).await;
    let refusal = next.element().await.unwrap();
    let is_busy = |it: &Element| it.name() == "resource-constraint";
    assert!(refusal.children().any(is_busy), "{refusal:?}");
    cluster.store.come_back().unwrap();
    alice.resume(&cluster.nodes[1]).await;
    assert!(alice.is_all_acked());
    bob.read(1).await;
    assert_eq!(bob.received, ["waiting"]);
}

/// A request that outlived its connection would take the session from the client's next connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_resumption_is_cancelled_when_its_client_disconnects() {
    let cluster = nodes(3).await;
    let mut alice = ResumableClient::start(&cluster, 2, 0).await;
    let voters = "rookery_raft_members{role=\"voter\"}";
    cluster.nodes[0].until_metric(voters, 3.0).await.unwrap();
    cluster.nodes[2].signal("STOP").unwrap();
    let abandoned = alice.request_resumption(&cluster.nodes[1]).await;
    drop(abandoned);
    let open = "rookery_connections{listener=\"c2s\"}";
    cluster.nodes[1].until_metric(open, 0.0).await.unwrap();
    let failed = "rookery_sm_resumptions_total{origin=\"other_node\",result=\"handover_failed\"}";
    assert_eq!(cluster.nodes[1].metric(failed).await.unwrap(), Some(0.0));
    cluster.nodes[2].signal("CONT").unwrap();
    alice.resume(&cluster.nodes[1]).await;
}

/// Resumes each device whose connection has closed on one of these servers.
pub(crate) async fn resume_closed(devices: &mut [ResumableClient], servers: &[Server]) {
    for (number, device) in devices.iter_mut().enumerate() {
        if device.listen(Instant::now()).await {
            device.resume(&servers[number % servers.len()]).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn graceful_shutdown_moves_sessions_without_loss_duplicates_or_reordering() {
    const USERS: usize = 150;
    const MESSAGES: usize = 30;
    let mut cluster = three_nodes(USERS).await;
    let mut devices = Vec::new();
    for user in 0..USERS {
        devices.push(ResumableClient::start(&cluster, user % 3, user).await);
    }
    let mut leaving = cluster.nodes.remove(2);
    let talk = async {
        for number in 0..MESSAGES {
            for (user, device) in devices.iter_mut().enumerate() {
                let to = account((user + 1) % USERS);
                device.tell(&to, &format!("{user}.{number}")).await;
            }
            resume_closed(&mut devices, &cluster.nodes).await;
        }
    };
    let (status, ()) = tokio::join!(leaving.terminate(), talk);
    assert!(status.unwrap().success(), "{}", leaving.log());
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    let is_done =
        |device: &ResumableClient| device.received.len() >= MESSAGES && device.is_all_acked();
    while !devices.iter().all(is_done) && Instant::now() < deadline {
        resume_closed(&mut devices, &cluster.nodes).await;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    for (user, device) in devices.iter().enumerate() {
        let from = (user + USERS - 1) % USERS;
        assert_eq!(device.received, numbers(from, MESSAGES), "user{user}");
        assert!(device.is_all_acked(), "user{user}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn node_that_is_drained_has_no_sessions_until_it_serves_again() {
    let cluster = nodes(3).await;
    let mut alice = ResumableClient::start(&cluster, 0, 0).await;
    let mut simple = online(&cluster, 0, 2, "simple").await;
    let mut bob = ResumableClient::start(&cluster, 1, 1).await;
    let drained = &cluster.nodes[0];
    let output = drained
        .command(&["node", "drain", "--timeout", "30"])
        .unwrap();
    assert!(output.status.success(), "{output:?}{}", drained.log());
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(stdout.contains("has 0 sessions"), "{stdout}");
    assert_eq!(drained.get("/readyz").await.unwrap().0, 503);
    let error = simple.until(|it| it.name() == "error").await.unwrap();
    let shutdown = |it: &Element| it.name() == "system-shutdown";
    assert!(error.children().any(shutdown), "{error:?}");
    bob.tell(&account(0), "still there?").await;
    assert!(alice.listen(Instant::now() + DELIVERY_TIMEOUT).await);
    alice.resume(&cluster.nodes[2]).await;
    until_delivered(std::slice::from_mut(&mut alice), 1).await;
    assert_eq!(alice.received, ["still there?"]);
    let output = drained.command(&["node", "undrain"]).unwrap();
    assert!(output.status.success(), "{output:?}");
    drained
        .until_metric("rookery_lifecycle_state{state=\"serving\"}", 1.0)
        .await
        .unwrap();
    alice.resume(drained).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn streams_resume_after_a_full_cluster_restart() {
    const USERS: usize = 60;
    const MESSAGES: usize = 5;
    let mut cluster = three_nodes(USERS).await;
    let mut devices = Vec::new();
    for user in 0..USERS {
        devices.push(ResumableClient::start(&cluster, user % 3, user).await);
    }
    let write = async |devices: &mut [ResumableClient], from: usize| {
        for number in from..from + MESSAGES {
            for (user, device) in devices.iter_mut().enumerate() {
                let to = account((user + 1) % USERS);
                device.tell(&to, &format!("{user}.{number}")).await;
            }
        }
    };
    write(&mut devices, 0).await;
    let ended = join_all(cluster.nodes.iter_mut().map(Server::terminate)).await;
    for (node, ended) in cluster.nodes.iter().zip(ended) {
        assert!(ended.unwrap().success(), "{}", node.log());
    }
    let started = join_all(cluster.nodes.iter_mut().map(Server::restart)).await;
    started.into_iter().for_each(Result::unwrap);
    for (user, device) in devices.iter_mut().enumerate() {
        assert!(device.listen(Instant::now() + DELIVERY_TIMEOUT).await);
        // Every second device resumes on a different node.
        device.resume(&cluster.nodes[(user + user % 2) % 3]).await;
    }
    write(&mut devices, MESSAGES).await;
    until_delivered(&mut devices, 2 * MESSAGES).await;
    for (user, device) in devices.iter().enumerate() {
        let from = (user + USERS - 1) % USERS;
        assert_eq!(device.received, numbers(from, 2 * MESSAGES), "user{user}");
    }
}

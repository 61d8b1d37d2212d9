//! The last logout and the positions in rooms, when the store is away or all nodes stop.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_testkit::{Cluster, Server};

use super::device::Device;
use super::{LONG, ROOM, numbered, options};

const LAST: &str = "<query xmlns='jabber:iq:last'/>";

/// Three nodes with users who have confirmed a room's message, each with sessions on two nodes, and the owner as a contact.
async fn start(users: &[String]) -> (Cluster, Vec<Device>) {
    let options = options(&users.iter().map(String::as_str).collect::<Vec<_>>(), "");
    let cluster = Box::pin(Cluster::start(3, options)).await.unwrap();
    let mut owner = Device::online(&cluster.nodes[0], "owner", "desk").await;
    owner.create(ROOM).await;
    let mut devices = Vec::new();
    for (index, user) in users.iter().enumerate() {
        let mut device = Device::online(&cluster.nodes[index % 3], user, "phone").await;
        device.subscribe(ROOM).await;
        owner
            .send(&format!(
                "<presence type='subscribe' to='{user}@localhost'/>"
            ))
            .await;
        device.take(&["type='subscribe'"]).await;
        device
            .send("<presence type='subscribed' to='owner@localhost'/>")
            .await;
        owner
            .take(&[&format!("from='{user}@localhost/phone'")])
            .await;
        devices.push(device);
        devices.push(Device::online(&cluster.nodes[(index + 1) % 3], user, "desk").await);
    }
    owner.post(ROOM, "confirmed").await;
    for device in &mut devices {
        device.expect(&["confirmed"]).await;
    }
    owner.log_out().await;
    (cluster, devices)
}

async fn check(nodes: &[Server], users: &[String]) {
    let mut owner = Device::online(&nodes[0], "owner", "desk").await;
    owner.join(ROOM).await;
    owner.post(ROOM, "new").await;
    // An account that is online, or has no last logout, does not answer with more than 0 seconds.
    tokio::time::sleep(Duration::from_secs(3)).await;
    for user in users {
        let last = owner.ask("get", &format!("{user}@localhost"), LAST).await;
        assert!(
            last.contains("seconds=") && !last.contains("seconds='0'"),
            "{last}"
        );
        Device::phone(&nodes[1], user, LONG)
            .await
            .expect(&["new"])
            .await;
    }
    for log in nodes.iter().map(Server::log) {
        assert!(!log.contains("of an account"), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn logouts_while_the_store_is_away_are_stored_later() {
    let users = numbered("user", 12);
    let (mut cluster, mut devices) = Box::pin(start(&users)).await;
    cluster.store.go_away().unwrap();
    // The first sessions end before the others, so the homes move while their writes wait.
    for first in [0, 1] {
        for device in devices.iter_mut().skip(first).step_by(2) {
            device.client.shut_down().await.unwrap();
        }
        tokio::time::sleep(Duration::from_secs(15)).await;
    }
    cluster.store.come_back().unwrap();
    check(&cluster.nodes, &users).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn logouts_are_stored_when_all_nodes_stop() {
    let users = numbered("user", 12);
    let (mut cluster, mut devices) = Box::pin(start(&users)).await;
    let stops = join_all(cluster.nodes.iter_mut().map(Server::terminate));
    let closes = join_all(devices.iter_mut().map(|it| async {
        drop(it.client.closed().await);
        drop(it.client.shut_down().await);
    }));
    for status in tokio::join!(stops, closes).0 {
        assert!(status.unwrap().success());
    }
    for started in join_all(cluster.nodes.iter_mut().map(Server::restart)).await {
        started.unwrap();
    }
    check(&cluster.nodes, &users).await;
}

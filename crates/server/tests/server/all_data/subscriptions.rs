//! The fixture's MUC/Sub subscriptions: `muc.follower`, `room_service`, `room_position` and `push_progress`.

use std::time::Duration;

use rookery_testkit::Server;

use crate::followers::device::{Device, body};

/// A temporary room, which only its subscribers keep.
const ROOM: &str = "app@conference.localhost";

/// Subscribes Alice and Frank, who has confirmed the first of two messages.
pub(super) async fn add(server: &Server) {
    let mut frank = Device::online(server, "frank", "app").await;
    let mut alice = Device::online(server, "alice", "app").await;
    frank.subscribe(ROOM).await;
    alice.subscribe(ROOM).await;
    frank.post(ROOM, "confirmed").await;
    frank.enable_push().await;
    frank.log_out().await;
    alice.post(ROOM, "unconfirmed").await;
    alice.log_out().await;
    // The badge is stored at the second tick after the notification.
    tokio::time::sleep(Duration::from_secs(3)).await;
}

/// Checks that delivery to the subscriber continues at the stored position.
pub(super) async fn check(server: &Server) {
    let mut frank = Device::online(server, "frank", "app").await;
    assert_eq!(body(&frank.take(&[ROOM]).await), "unconfirmed");
    assert_eq!(
        frank.archive("", &[("with", ROOM)], "").await.bodies(),
        ["confirmed", "unconfirmed"]
    );
    assert!(has_alice(server).await);
}

pub(super) async fn has_alice(server: &Server) -> bool {
    let mut alice = Device::bound(server, "alice", "app").await;
    let is_listed = alice
        .subscriptions("conference.localhost")
        .await
        .contains(ROOM);
    let archive = alice.archive("", &[("with", ROOM)], "").await;
    assert_eq!(archive.results.is_empty(), !is_listed);
    is_listed
}

/// Checks that a room from a release without followers can get a subscriber.
pub(super) async fn check_upgraded(server: &Server, room: &str) {
    let mut alice = Device::online(server, "alice", "app").await;
    alice.configure(room, "allow_subscription", "1").await;
    alice.subscribe(room).await;
    alice.post(room, "upgraded").await;
    assert_eq!(
        alice.archive("", &[("with", room)], "").await.bodies(),
        ["upgraded"]
    );
}

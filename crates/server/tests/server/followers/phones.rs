//! Push notifications for standard clients whose session has ended in a local room.

use super::device::{Device, subscription};
use super::{Fixture, ROOM, options};

#[tokio::test(flavor = "multi_thread")]
async fn a_phone_is_woken_after_its_session_ends_unless_it_has_left() {
    let mut test = Fixture::start(&["early", "late", "closed", "left", "unavailable"]).await;
    let early = test.occupant("early").await;
    let mut late = Device::phone(&test.server, "late", 1).await;
    late.join(ROOM).await;
    late.enable_push().await;
    drop((early, late));
    test.occupant("closed").await.log_out().await;
    let mut left = test.occupant("left").await;
    left.leave(ROOM).await;
    left.log_out().await;
    let mut unavailable = test.occupant("unavailable").await;
    unavailable.send("<presence type='unavailable'/>").await;
    unavailable.log_out().await;
    for nick in ["early", "late", "closed", "unavailable"] {
        test.owner.until_left(ROOM, nick).await;
    }
    for text in ["one", "two"] {
        test.post_and_wake(text, &["early", "late", "closed"]).await;
    }
    test.expect_no_push(&["left", "unavailable", "late"]).await;

    // A standard client gets no wrappers, and no notification while it is back in the room.
    let mut early = test.log_in("early").await;
    assert!(early.archive("", &[], "").await.results.is_empty());
    early.join(ROOM).await;
    test.post_and_wake("three", &["late"]).await;
    early.take(&["<body>three"]).await;
    early.expect_no("<body>").await;
    early.leave(ROOM).await;
    early.log_out().await;
    test.post_and_wake("four", &["late"]).await;
    test.expect_no_push(&["early"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_phone_is_woken_after_kill_9_and_after_a_restart() {
    let users = ["connected", "detached", "late"];
    let mut test = Fixture::start(&users).await;
    let _connected = test.occupant("connected").await;
    let mut late = test.log_in("late").await;
    late.join(ROOM).await;
    late.enable_push().await;
    let mut detached = test.log_in("detached").await;
    detached.enable_push().await;
    detached.join(ROOM).await;
    drop(detached);
    test.post_and_wake("before", &["detached"]).await;
    // The session and the follower must not each cause a notification.
    test.expect_no_push(&["detached"]).await;

    test.server.kill().unwrap();
    test.restart().await;
    test.post("after the crash").await;
    for user in users {
        test.service.until_push(user, "after the crash").await;
    }
    test.stop().await;
    test.restart().await;
    test.post_and_wake("after the restart", &users).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_phone_that_stays_away_after_a_restart_is_woken_once() {
    let users = ["joined", "subscribed"];
    let mut test = Fixture::start(&users).await;
    let mut joined = test.log_in("joined").await;
    joined.enable_push().await;
    joined.join(ROOM).await;
    let _subscribed = test.subscriber("subscribed").await;
    test.stop().await;
    test.restart().await;
    test.post_and_wake("once", &users).await;
    // The chat's notification comes when the session stops waiting for its client.
    test.expect_no_push(&users).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn muted_rooms_typing_and_own_messages_wake_no_phone_but_mentions_do() {
    let mut test = Fixture::start(&["always", "never", "on-mention", "writer"]).await;
    for user in ["always", "never", "on-mention"] {
        let mut phone = test.occupant(user).await;
        phone.notify(ROOM, user).await;
        phone.log_out().await;
        test.owner.until_left(ROOM, user).await;
    }
    for content in [
        "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
        "<subject>Supper</subject>",
    ] {
        test.owner
            .send(&format!(
                "<message type='groupchat' to='{ROOM}' id='silent'>{content}</message>"
            ))
            .await;
        test.owner.take(&["id='silent'"]).await;
    }
    test.post_and_wake("never, come here", &["always"]).await;
    test.post_and_wake("on-mention, come here", &["always", "on-mention"])
        .await;
    let reference =
        "<reference xmlns='urn:xmpp:reference:0' type='mention' uri='xmpp:on-mention@localhost'/>";
    test.owner
        .send(&format!(
            "<message type='groupchat' to='{ROOM}'><body>you</body>{reference}</message>"
        ))
        .await;
    assert_eq!(test.service.next_push("on-mention").await, "you");

    // A mention counts even if it shares an update with later messages.
    test.owner
        .post_all(ROOM, &["a", "b", "on-mention!", "c", "d"])
        .await;
    assert_eq!(test.service.next_push("on-mention").await, "on-mention!");
    test.service.until_push("always", "d").await;
    test.expect_no_push(&["never", "on-mention"]).await;

    test.occupant("writer").await.log_out().await;
    test.owner.until_left(ROOM, "writer").await;
    let mut desk = Device::online(&test.server, "writer", "desk").await;
    desk.join(ROOM).await;
    desk.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    desk.post(ROOM, "own").await;
    assert_eq!(test.service.next_push("always").await, "own");
    // The phone still follows after another resource has left.
    desk.send("<active xmlns='urn:xmpp:csi:0'/>").await;
    desk.leave(ROOM).await;
    desk.log_out().await;
    test.post_and_wake("reply", &["writer"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_bookmark_frees_a_place_in_a_room_with_the_most_followers() {
    let mut test =
        Fixture::start_with(options(&["bob", "carol"], "[muc]\nmax_followers = 1")).await;
    let mut bob = test.occupant("bob").await;
    bob.notify(ROOM, "always").await;
    bob.log_out().await;
    test.owner.until_left(ROOM, "bob").await;
    // The limit does not keep a phone from joining.
    let mut carol = test.occupant("carol").await;
    let answer = carol.ask("set", ROOM, &subscription("carol")).await;
    assert!(answer.contains("<resource-constraint"), "{answer}");
    carol.leave(ROOM).await;
    test.post_and_wake("one", &["bob"]).await;

    let mut desk = Device::bound(&test.server, "bob", "desk").await;
    let retract = format!(
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><retract node='urn:xmpp:bookmarks:1'><item id='{ROOM}'/></retract></pubsub>"
    );
    desk.set("", &retract).await;
    // The room answers after it has handled the account's earlier stanzas.
    desk.ask("get", ROOM, "<ping xmlns='urn:xmpp:ping'/>").await;
    desk.log_out().await;
    carol.subscribe(ROOM).await;
    carol.log_out().await;
    test.post_and_wake("two", &["carol"]).await;
    test.expect_no_push(&["bob"]).await;
}

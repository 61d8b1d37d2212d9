//! Delivery and push notifications to MUC/Sub subscribers.

use super::device::{Device, MESSAGES, body, subscription};
use super::{Fixture, LONG, OTHER_ROOM, ROOM, numbered, options};
use crate::webhooks::{Backend, secret};

#[tokio::test(flavor = "multi_thread")]
async fn offline_messages_arrive_once_and_in_order_but_typing_is_not_stored() {
    let mut test = Fixture::start(&["bob"]).await;
    test.post("before the subscription").await;
    let mut bob = test.subscriber("bob").await;
    let transient = format!(
        "<message type='groupchat' to='{ROOM}'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>\
         <message type='groupchat' to='{ROOM}'><body>transient</body><no-store xmlns='urn:xmpp:hints'/></message>"
    );
    test.owner.send(&transient).await;
    bob.take(&[MESSAGES, "<composing"]).await;
    bob.expect(&["transient"]).await;
    test.post("live").await;
    bob.expect(&["live"]).await;
    bob.log_out().await;

    test.owner.send(&transient).await;
    test.post_and_wake("offline", &["bob"]).await;
    let texts = numbered("m", 300);
    test.owner.post_all(ROOM, &texts).await;
    // A session without presence consumes nothing.
    let mut hidden = Device::bound(&test.server, "bob", "hidden").await;
    assert_eq!(
        hidden.archive("", &[], "<max>3</max>").await.bodies(),
        ["live", "offline", "m0"]
    );
    hidden.expect_no(MESSAGES).await;
    hidden.log_out().await;

    let mut bob = test.log_in("bob").await;
    test.post("during the login").await;
    let first = bob.take(&["<body>"]).await;
    assert!(
        body(&first) == "offline" && first.contains("urn:xmpp:delay"),
        "{first}"
    );
    bob.expect(&texts).await;
    bob.expect(&["during the login"]).await;
    bob.expect_no("<composing").await;
    bob.log_out().await;
    // Without stream management, a message is confirmed when it is written.
    for text in ["second login", "third login"] {
        test.post(text).await;
        let mut bob = Device::online(&test.server, "bob", "desk").await;
        bob.expect(&[text]).await;
        bob.log_out().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unacknowledged_messages_come_again_after_a_login_or_a_resumption() {
    let mut test = Fixture::start(&["bob"]).await;
    let mut bob = test.subscriber("bob").await;
    bob.acknowledges = false;
    test.owner.post_all(ROOM, &["one", "two", "three"]).await;
    bob.expect(&["one"]).await;
    bob.acknowledge().await;
    bob.expect(&["two", "three"]).await;
    bob.log_out().await;

    let mut bob = Device::bound(&test.server, "bob", "phone").await;
    bob.acknowledges = false;
    bob.enable_resumption(LONG).await;
    bob.send("<presence/>").await;
    bob.expect(&["two"]).await;
    let stream = bob.stream.clone();
    bob.expect(&["three"]).await;
    drop(bob);
    test.post("four").await;
    test.service.until_push("bob", "four").await;
    test.post_and_wake("five", &["bob"]).await;

    let mut bob = Device::resume(&test.server, "bob", stream).await;
    bob.expect(&["three", "four", "five"]).await;
    test.post("six").await;
    bob.expect(&["six"]).await;
    bob.log_out().await;
    let mut bob = test.log_in("bob").await;
    test.post("seven").await;
    bob.expect(&["seven"]).await;

    // The message is written to a connection that turns out to be dead, and a new login replaces the session.
    bob.acknowledge().await;
    bob.acknowledges = false;
    test.post("eight").await;
    bob.expect(&["eight"]).await;
    drop(bob);
    test.service.until_push("bob", "eight").await;
    let mut bob = test.log_in("bob").await;
    test.post("nine").await;
    bob.expect(&["eight", "nine"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_in_the_room_gets_plain_messages_and_the_others_get_wrappers() {
    let mut test = Fixture::start(&["bob"]).await;
    // The older session joins, so that the account passes it before it feeds the other.
    let mut desk = Device::online(&test.server, "bob", "desk").await;
    let mut phone = test.subscriber("bob").await;
    for device in [&mut phone, &mut desk] {
        device.set("", "<enable xmlns='urn:xmpp:carbons:2'/>").await;
    }
    desk.join(ROOM).await;
    test.post("one").await;
    desk.take(&["<body>one"]).await;
    desk.post(ROOM, "two").await;
    phone.expect(&["one", "two"]).await;
    desk.expect_no(MESSAGES).await;
    desk.leave(ROOM).await;
    test.post("three").await;
    for device in [&mut phone, &mut desk] {
        device.expect(&["three"]).await;
        assert_eq!(
            device.archive("", &[], "").await.bodies(),
            ["one", "two", "three"]
        );
        device.expect_no("<body>").await;
    }

    // Messages that the only device has read as an occupant are not delivered again.
    phone.log_out().await;
    desk.join(ROOM).await;
    desk.post(ROOM, "four").await;
    desk.leave(ROOM).await;
    test.post("five").await;
    desk.expect(&["five"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn push_and_webhooks_report_the_inner_message_once_and_not_to_its_sender() {
    let mut backend = Backend::start().await;
    let settings = format!(
        "[webhooks]\nsecret = '{}'\nurl = '{}'\nbodies = true",
        secret(),
        backend.http.url
    );
    let mut test = Fixture::start_with(options(&["bob", "carol", "dave"], &settings)).await;
    test.subscriber("bob").await.log_out().await;
    // Carol follows in both views.
    let mut carol = test.subscriber("carol").await;
    carol.join(ROOM).await;
    carol.log_out().await;
    test.owner.until_left(ROOM, "carol").await;
    let mut dave = test.subscriber("dave").await;
    dave.notify(ROOM, "never").await;
    dave.log_out().await;

    let mut desk = Device::online(&test.server, "bob", "desk").await;
    desk.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    desk.post(ROOM, "own").await;
    desk.log_out().await;
    assert_eq!(test.service.next_push("carol").await, "own");
    backend.until("message.pending", 2).await;
    test.post_and_wake("reply", &["bob", "carol"]).await;
    test.expect_no_push(&["bob", "carol", "dave"]).await;

    drop((test.owner, test.service));
    backend.stop(&mut test.server).await;
    assert_eq!(backend.values("room.message", "body"), ["own", "reply"]);
    assert_eq!(
        backend.values("room.message", "from")[0],
        "bob@localhost/desk"
    );
    assert_eq!(backend.values("message.sent", "body"), ["chat"; 3]);
    let [recipients, bodies] = ["to", "body"].map(|it| backend.values("message.pending", it));
    let pending = |user: &str| -> Vec<&str> {
        let events = recipients.iter().zip(&bodies);
        events
            .filter(|(to, _)| to.starts_with(user))
            .map(|(_, &body)| body)
            .collect()
    };
    assert_eq!(pending("bob@"), ["reply", "chat"]);
    assert_eq!(pending("carol@"), ["own", "reply", "chat"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn subscriptions_and_positions_survive_a_restart_and_kill_9() {
    let mut test = Fixture::start(&["bob", "carol"]).await;
    let mut bob = test.subscriber("bob").await;
    // Only its subscriber keeps this temporary room.
    bob.subscribe(OTHER_ROOM).await;
    test.subscriber("carol").await.log_out().await;
    test.post("one").await;
    bob.expect(&["one"]).await;
    bob.acknowledge().await;
    bob.expect_no("<body>").await;
    drop(bob.client);
    test.stop().await;
    test.restart().await;
    test.post("two").await;
    let mut bob = Device::resume(&test.server, "bob", bob.stream).await;
    bob.expect(&["two"]).await;
    bob.log_out().await;
    test.stop().await;
    test.restart().await;

    test.post("three").await;
    test.server.kill().unwrap();
    test.restart().await;
    test.post("four").await;
    test.service.until_push("carol", "four").await;
    test.log_in("carol")
        .await
        .expect(&["one", "two", "three", "four"])
        .await;
    let mut bob = test.log_in("bob").await;
    bob.expect(&["three", "four"]).await;
    bob.post(OTHER_ROOM, "five").await;
    bob.expect_no("<body>").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_a_subscriber_in_the_room_has_not_acknowledged_comes_again() {
    let mut test = Fixture::start(&["bob", "witness"]).await;
    test.subscriber("witness").await.log_out().await;
    let mut bob = test.subscriber("bob").await;
    bob.join(ROOM).await;
    bob.acknowledges = false;
    test.post_and_wake("unacknowledged", &["witness"]).await;
    bob.take(&["<body>unacknowledged"]).await;
    bob.log_out().await;
    test.owner.until_left(ROOM, "bob").await;
    test.post("later").await;
    test.log_in("bob")
        .await
        .expect(&["unacknowledged", "later"])
        .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_own_message_under_another_nickname_causes_no_push() {
    let mut test = Fixture::start(&["bob", "witness"]).await;
    test.subscriber("witness").await.log_out().await;
    let mut phone = test.subscriber("bob").await;
    phone.set(ROOM, &subscription("Robert")).await;
    phone.log_out().await;
    let mut desk = Device::online(&test.server, "bob", "desk").await;
    desk.join(ROOM).await;
    desk.send("<inactive xmlns='urn:xmpp:csi:0'/>").await;
    desk.post(ROOM, "own").await;
    assert_eq!(test.service.next_push("witness").await, "own");
    desk.log_out().await;
    test.post_and_wake("reply", &["bob"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_session_that_resumes_after_a_restart_gets_each_message_once() {
    let mut test = Fixture::start(&["bob", "carol"]).await;
    // Bob's other device confirms the message. Carol is in the room.
    let bob = test.subscriber("bob").await.stream;
    let mut carol = test.subscriber("carol").await;
    carol.join(ROOM).await;
    drop(carol.client);
    let detached = "rookery_sessions{host=\"localhost\",state=\"detached\"}";
    test.server.until_metric(detached, 2.0).await.unwrap();
    let mut desk = Device::online(&test.server, "bob", "desk").await;
    test.post_and_wake("one", &["carol"]).await;
    desk.expect(&["one"]).await;
    desk.log_out().await;
    test.stop().await;
    test.restart().await;

    let mut bob = Device::resume(&test.server, "bob", bob).await;
    let mut carol = Device::resume(&test.server, "carol", carol.stream).await;
    test.post("two").await;
    bob.expect(&["one", "two"]).await;
    for text in ["one", "two"] {
        assert_eq!(body(&carol.take(&["<body>"]).await), text);
    }
    carol.expect_no("<body>").await;
    carol.log_out().await;
    test.owner.until_left(ROOM, "carol").await;
    test.post("three").await;
    test.log_in("carol").await.expect(&["three"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn events_cause_no_push_and_the_count_covers_rooms_and_chats() {
    let mut test = Fixture::start(&["bob"]).await;
    let mut bob = test.subscriber("bob").await;
    let events = ["affiliations", "subscribers", "config"]
        .map(|it| format!("<event node='urn:xmpp:mucsub:nodes:{it}'/>"));
    bob.set(
        ROOM,
        &subscription("bob").replace("</", &format!("{}</", events.concat())),
    )
    .await;
    bob.log_out().await;
    test.owner
        .administer(ROOM, "jid='bob@localhost' affiliation='member'")
        .await;
    test.owner
        .configure(ROOM, "muc#roomconfig_roomname", "New")
        .await;
    for count in 1..=4 {
        let text = format!("text{count}");
        if count % 2 == 1 {
            test.post(&text).await;
        } else {
            test.owner.tell("bob", &text).await;
        }
        let push = test.service.take(&["node='bob'"]).await;
        assert!(
            push.contains(&text) && push.contains(&format!("<value>{count}</value>")),
            "{push}"
        );
    }
}

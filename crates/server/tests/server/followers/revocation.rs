//! A follower who has lost access gets nothing further, by any route.

use rookery_testkit::Server;

use super::device::{Device, MUC, groupchat, subscription};
use super::{Fixture, OTHER_ROOM, ROOM, SERVICE, options};
use crate::administration::fixture::run;

/// Each user is named after the way in which it loses access.
const REMOVED: [&str; 4] = ["kicked", "banned", "removed", "deleted"];

fn add_user(server: &Server, jid: &str) {
    run(
        server,
        &format!("user add {jid} --password {}", Server::PASSWORD),
    );
}

/// A members-only room, whose member `witness` stays subscribed.
async fn members_only() -> Fixture {
    let users = [&REMOVED[..], &["witness"]].concat();
    let mut test = Fixture::start(&users).await;
    test.owner
        .configure(ROOM, "muc#roomconfig_membersonly", "1")
        .await;
    for user in users {
        test.owner
            .administer(
                ROOM,
                &format!("jid='{user}@localhost' affiliation='member'"),
            )
            .await;
    }
    test.subscriber("witness").await.log_out().await;
    test
}

/// Removes all of [`REMOVED`], and gives the deleted account's name to a new user with the same resource and push node.
async fn remove_all(test: &mut Fixture) {
    for item in [
        "nick='kicked' role='none'",
        "jid='banned@localhost' affiliation='outcast'",
        "jid='removed@localhost' affiliation='none'",
    ] {
        test.owner.administer(ROOM, item).await;
    }
    run(&test.server, "user delete deleted@localhost");
    add_user(&test.server, "deleted@localhost");
    let mut successor = test.log_in("deleted").await;
    successor.enable_push().await;
    successor.archive("", &[], "").await;
    successor.expect_no(ROOM).await;
    successor.log_out().await;
}

/// Checks that a user can neither read a text with `secret` nor write.
async fn expect_no_access(device: &mut Device) {
    for filter in [&[][..], &[("with", ROOM)]] {
        let results = device.archive("", filter, "").await.results.concat();
        assert!(!results.contains("secret"), "{results}");
    }
    let listed = device.subscriptions(SERVICE).await;
    assert!(!listed.contains(ROOM), "{listed}");
    device.send(&groupchat(ROOM, "refused")).await;
    let answer = device.take(&["id='refused'"]).await;
    assert!(answer.contains("type='error'"), "{answer}");
    device.expect_no("secret").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kicked_banned_removed_or_deleted_subscriber_gets_nothing() {
    let mut test = members_only().await;
    for user in REMOVED {
        test.subscriber(user).await.log_out().await;
    }
    test.post_and_wake("undelivered secret", &REMOVED).await;
    remove_all(&mut test).await;
    test.post("offline secret").await;
    test.service.until_push("witness", "offline secret").await;
    test.expect_no_push(&REMOVED).await;

    test.server.kill().unwrap();
    test.restart().await;
    let listed = test.owner.subscriptions(ROOM).await;
    for user in REMOVED {
        assert!(!listed.contains(user), "{listed}");
        let mut device = test.log_in(user).await;
        let text = format!("live secret for {user}");
        test.post(&text).await;
        test.service.until_push("witness", &text).await;
        expect_no_access(&mut device).await;
        let answer = device.ask("set", ROOM, &subscription(user)).await;
        assert_eq!(
            answer.contains("type='result'"),
            user == "kicked",
            "{answer}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_kicked_banned_removed_or_deleted_phone_is_not_woken() {
    let mut test = members_only().await;
    for user in &REMOVED[1..] {
        test.occupant(user).await.log_out().await;
        test.owner.until_left(ROOM, user).await;
    }
    test.post_and_wake("before", &REMOVED[1..]).await;
    let mut kicked = test.occupant("kicked").await;
    remove_all(&mut test).await;
    kicked.until_left(ROOM, "kicked").await;
    // Registering again must not restore the follower.
    kicked.enable_push().await;
    kicked.log_out().await;
    test.post("secret").await;
    test.service.until_push("witness", "secret").await;
    test.expect_no_push(&REMOVED).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn access_ends_for_live_and_detached_sessions_and_is_not_inherited_by_a_new_room() {
    let mut test = Fixture::start(&["bob", "carol"]).await;
    let mut bob = test.subscriber("bob").await;
    let stream = test.subscriber("carol").await.stream;
    test.post_and_wake("before", &["carol"]).await;
    bob.expect(&["before"]).await;
    test.owner
        .configure(ROOM, "muc#roomconfig_membersonly", "1")
        .await;
    test.post("secret").await;
    expect_no_access(&mut bob).await;
    expect_no_access(&mut Device::resume(&test.server, "carol", stream).await).await;

    // A new subscription does not continue at the position of the old one.
    test.owner
        .configure(ROOM, "muc#roomconfig_membersonly", "0")
        .await;
    bob.subscribe(ROOM).await;
    test.post("back").await;
    bob.expect(&["back"]).await;

    test.owner
        .set(
            ROOM,
            &format!("<query xmlns='{MUC}#owner'><destroy/></query>"),
        )
        .await;
    test.owner.create(ROOM).await;
    test.post("secret of the new room").await;
    expect_no_access(&mut bob).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_room_is_neither_delivered_nor_pushed() {
    let mut test = Fixture::start(&["bob", "carol", "witness"]).await;
    let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='{ROOM}'/></block>");
    test.owner.create(OTHER_ROOM).await;
    test.subscriber("witness").await.log_out().await;
    test.occupant("carol").await.log_out().await;
    let mut carol = Device::bound(&test.server, "carol", "desk").await;
    carol.set("", &block).await;
    carol.log_out().await;
    let mut bob = test.subscriber("bob").await;
    bob.subscribe(OTHER_ROOM).await;
    bob.set("", &block).await;
    test.post_and_wake("blocked live", &["witness"]).await;
    test.owner.post(OTHER_ROOM, "live").await;
    bob.expect(&["live"]).await;
    bob.log_out().await;

    test.post_and_wake("blocked offline", &["witness"]).await;
    test.owner.post(OTHER_ROOM, "offline").await;
    assert_eq!(test.service.next_push("bob").await, "offline");
    test.expect_no_push(&["carol"]).await;
    let mut bob = test.log_in("bob").await;
    bob.expect(&["offline"]).await;
    assert_eq!(bob.archive("", &[], "").await.bodies(), ["live", "offline"]);
    bob.expect_no("<body>").await;
    bob.set("", "<unblock xmlns='urn:xmpp:blocking'/>").await;
    test.post("unblocked").await;
    bob.take(&["<body>unblocked"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_ban_suspends_push_and_a_new_password_ends_it() {
    let mut test = Fixture::start(&["bob", "carol", "witness"]).await;
    let users = ["bob", "carol"];
    test.subscriber("witness").await.log_out().await;
    test.subscriber("bob").await.log_out().await;
    test.occupant("carol").await.log_out().await;
    test.owner.until_left(ROOM, "carol").await;
    let change = |server: &Server, command: &str| {
        for user in users {
            run(server, &format!("user {command} {user}@localhost"));
        }
    };
    change(&test.server, "ban");
    test.post_and_wake("banned", &["witness"]).await;
    change(&test.server, "unban");
    test.post_and_wake("unbanned", &["witness", "bob", "carol"])
        .await;
    change(
        &test.server,
        &format!("password --password {}", Server::PASSWORD),
    );
    test.post_and_wake("new password", &["witness"]).await;

    // The subscription belongs to the account, and stays.
    let mut bob = test.log_in("bob").await;
    bob.expect(&["banned", "unbanned", "new password"]).await;
    for mut phone in [bob, test.log_in("carol").await] {
        phone.enable_push().await;
        phone.log_out().await;
    }
    test.expect_no_push(&users).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_of_another_host_follows_rooms_but_creates_none_and_shares_nothing_with_a_namesake()
{
    const GUEST: &str = "bob@example.org";
    const OWN_ROOM: &str = "hall@conference.example.org";
    let hosts = "[[host]]\nname = 'localhost'\n[[host]]\nname = 'example.org'";
    let mut test = Fixture::start_with(options(&["bob"], hosts)).await;
    add_user(&test.server, GUEST);
    let mut guest = test.subscriber(GUEST).await;
    let answer = guest.ask("set", OTHER_ROOM, &subscription("bob")).await;
    assert!(answer.contains("type='error'"), "{answer}");
    guest.subscribe(OWN_ROOM).await;
    guest.post(OWN_ROOM, "own secret").await;
    let listed = guest.subscriptions(SERVICE).await;
    assert!(
        listed.contains(ROOM) && !listed.contains(OWN_ROOM),
        "{listed}"
    );
    guest.log_out().await;
    test.post_and_wake("secret", &["bob"]).await;
    expect_no_access(&mut test.log_in("bob").await).await;
    let mut guest = test.log_in(GUEST).await;
    guest.expect(&["secret"]).await;
    assert_eq!(
        guest.archive("", &[], "").await.bodies(),
        ["own secret", "secret"]
    );
    guest.log_out().await;

    run(&test.server, &format!("user delete {GUEST}"));
    add_user(&test.server, GUEST);
    test.post("later secret").await;
    expect_no_access(&mut test.log_in(GUEST).await).await;
}

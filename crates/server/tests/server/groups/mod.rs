//! Shared groups from the API, as their members' clients see them.

mod cluster;
mod everyone;
mod member;
mod stored;

use rookery_testkit::{Client, Server};
use serde_json::{Value, json};

use self::member::Member;
use crate::administration::ask;
use crate::administration::fixture::{TENANT, column, options, request, run};
use crate::directories::user_service::UserService;

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// Changes a group of `localhost` with that host's token.
async fn change(server: &Server, operation: &str, group: &str, mut fields: Value) {
    (fields["host"], fields["group"]) = ("localhost".into(), group.into());
    assert_eq!(
        request(server, TENANT, operation, &fields).await,
        (200, json!({ "answer": "done" }))
    );
}

fn members(users: &[&str]) -> Value {
    json!({ "members": users.iter().map(|it| format!("{it}@localhost")).collect::<Vec<_>>() })
}

async fn create_sales(server: &Server, users: &[&str]) {
    change(server, "set_group", "sales", json!({})).await;
    change(server, "add_group_members", "sales", members(users)).await;
}

/// Starts a server on which Alice and Bob see each other through the group `sales`.
async fn start() -> (Server, Member, Member) {
    let server = Server::start(options()).await.unwrap();
    create_sales(&server, &["alice", "bob"]).await;
    let mut alice = Member::log_in(&server, "alice").await;
    let mut bob = Member::log_in(&server, "bob").await;
    alice.until_online("bob").await;
    bob.until_online("alice").await;
    (server, alice, bob)
}

#[tokio::test(flavor = "multi_thread")]
async fn each_change_is_pushed_with_a_new_roster_version() {
    let (server, mut alice, _bob) = start().await;
    alice.until_roster(&["bob both sales"]).await;
    let carol = json!({ "members": ["carol@localhost"], "names": ["Carol"] });
    let changes: [(_, _, &[&str]); 4] = [
        (
            "add_group_members",
            carol,
            &["bob both sales", "carol both [Carol] sales"],
        ),
        (
            "set_group",
            json!({ "label": "R&D" }),
            &["bob both R&D", "carol both [Carol] R&D"],
        ),
        (
            "remove_group_members",
            members(&["bob"]),
            &["carol both [Carol] R&D"],
        ),
        ("delete_group", json!({}), &[]),
    ];
    for (operation, fields, expected) in changes {
        let before = alice.version();
        change(&server, operation, "sales", fields).await;
        alice.until_roster(expected).await;
        let [pushed, requested] = alice.versions.last_chunk().unwrap().clone();
        assert_eq!(pushed, requested, "{operation}");
        assert!(alice.is_current(&pushed).await, "{operation}");
        assert!(!alice.is_current(&before).await, "{operation}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn presence_and_pep_access_follow_the_membership() {
    let (server, mut alice, bob) = start().await;
    let mut carol = Member::log_in(&server, "carol").await;
    let item = "<item><note xmlns='urn:example'>private text</note></item>";
    alice
        .set(&format!(
            "<pubsub xmlns='{PUBSUB}'><publish node='diary'>{item}</publish></pubsub>"
        ))
        .await;
    let may_read = async |member: &mut Member| {
        let items = format!("<pubsub xmlns='{PUBSUB}'><items node='diary'/></pubsub>");
        member
            .ask("type='get' to='alice@localhost'", &items)
            .await
            .contains("private text")
    };
    assert!(!carol.sees(&mut alice).await && !may_read(&mut carol).await);

    change(&server, "add_group_members", "sales", members(&["carol"])).await;
    assert!(may_read(&mut carol).await);
    carol.until_online("alice").await;
    alice.until_online("carol").await;
    bob.client.log_out().await.unwrap();
    alice.until_offline("bob").await;

    change(
        &server,
        "remove_group_members",
        "sales",
        members(&["carol"]),
    )
    .await;
    assert!(!may_read(&mut carol).await);
    carol.until_offline("alice").await;
    alice.until_offline("carol").await;
    assert!(!carol.sees(&mut alice).await);

    alice.client.log_out().await.unwrap();
    for (operation, has_access) in [("add_group_members", true), ("remove_group_members", false)] {
        change(&server, operation, "sales", members(&["carol"])).await;
        assert_eq!(
            may_read(&mut carol).await,
            has_access,
            "while the owner is offline"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_sees_another_gets_its_presence_but_gives_none() {
    let server = Server::start(options()).await.unwrap();
    create_sales(&server, &["alice"]).await;
    let mut alice = Member::log_in(&server, "alice").await;
    let mut bob = Member::log_in(&server, "bob").await;
    run(
        &server,
        "group set localhost customers --everyone --hidden --sees sales",
    );
    let mut carol = Member::log_in(&server, "carol").await;
    for customer in [&mut bob, &mut carol] {
        customer.until_roster(&["alice to sales"]).await;
        customer.until_online("alice").await;
        assert!(customer.sees(&mut alice).await);
        assert!(!alice.sees(customer).await);
    }
    assert!(!bob.sees(&mut carol).await);
    alice.until_roster(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blocked_member_gets_no_presence() {
    let (server, mut alice, mut bob) = start().await;
    alice
        .set("<block xmlns='urn:xmpp:blocking'><item jid='bob@localhost'/></block>")
        .await;
    bob.until_offline("alice").await;
    for operation in ["remove_group_members", "add_group_members"] {
        change(&server, operation, "sales", members(&["bob"])).await;
    }
    for status in ["hidden", "shown"] {
        alice
            .client
            .send(format!("<presence><status>{status}</status></presence>"))
            .await
            .unwrap();
        alice.expect(status).await;
    }
    alice.set("<unblock xmlns='urn:xmpp:blocking'/>").await;
    bob.until_online("alice").await;
    assert!(String::from_utf8_lossy(bob.client.raw()).contains("shown"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_contact_comes_back_and_a_renamed_one_outlives_the_group() {
    let (server, mut alice, mut bob) = start().await;
    // The first removal finds no stored item, and the second finds the renamed one.
    for _ in 0..2 {
        alice.roster.clear();
        alice
            .set_item("<item jid='bob@localhost' subscription='remove'/>")
            .await;
        alice.until_roster(&["bob both sales"]).await;
        assert!(alice.sees(&mut bob).await && bob.sees(&mut alice).await);
        alice
            .set_item("<item jid='bob@localhost' name='Bobby'><group>friends</group></item>")
            .await;
        alice
            .until_roster(&["bob both [Bobby] friends sales"])
            .await;
    }
    change(&server, "delete_group", "sales", json!({})).await;
    alice.until_roster(&["bob none [Bobby] friends"]).await;
    bob.until_roster(&[]).await;
    assert!(!alice.sees(&mut bob).await && !bob.sees(&mut alice).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_account_leaves_its_groups() {
    let (server, mut alice, _bob) = start().await;
    run(&server, "user delete bob@localhost");
    alice.until_roster(&[]).await;
    alice.until_offline("bob").await;
    run(
        &server,
        &format!("user add bob@localhost --password {}", Server::PASSWORD),
    );
    let mut successor = Member::log_in(&server, "bob").await;
    assert!(successor.roster.is_empty() && !successor.sees(&mut alice).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_stays_within_its_host() {
    let (server, mut alice, _bob) = start().await;
    run(&server, "user add bob@example.org --password other-word");
    run(&server, "group set example.org sales --everyone");
    run(&server, "group set example.org board");
    for (operation, field, value, status) in [
        ("add_group_members", "members", "bob@example.org", 409),
        ("add_group_members", "members", "nobody@localhost", 409),
        ("set_group", "sees", "board", 400),
        ("remove_group_members", "members", "bob@example.org", 409),
    ] {
        let mut fields = json!({ "host": "localhost", "group": "sales", field: [value] });
        assert_eq!(
            request(&server, TENANT, operation, &fields).await.0,
            status,
            "{fields}"
        );
        fields["host"] = "example.org".into();
        assert_eq!(
            request(&server, TENANT, operation, &fields).await.0,
            403,
            "{fields}"
        );
    }
    let trust = server.trust(&[]).unwrap();
    let namesake = Client::log_in(server.c2s, &trust, "bob", "example.org", "other-word", "pc");
    let mut namesake = namesake.await.unwrap();
    let roster = ask(
        &mut namesake,
        "get",
        "bob@example.org",
        "<query xmlns='jabber:iq:roster'/>",
    )
    .await;
    assert!(!roster.unwrap().contains("<item"));
    run(&server, "user delete bob@example.org");
    run(&server, "group delete example.org sales");
    alice.until_roster(&["bob both sales"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_changes_the_roster_version_only_if_the_groups_have_changed() {
    let (mut server, alice, bob) = start().await;
    let versions = [alice, bob].map(|it| it.version());
    server.terminate().await.unwrap();
    run(&server, "group set localhost board");
    run(
        &server,
        "group add localhost board bob@localhost carol@localhost",
    );
    server.restart().await.unwrap();
    let mut alice = Member::log_in(&server, "alice").await;
    let mut bob = Member::log_in(&server, "bob").await;
    assert!(alice.is_current(&versions[0]).await);
    assert!(!bob.is_current(&versions[1]).await);
    bob.until_roster(&["alice both sales", "carol both board"])
        .await;
    bob.until_online("alice").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_change_is_pushed_in_full_and_only_its_last_push_has_the_new_version() {
    // The members of a host with a directory need no accounts.
    let service = UserService::start(&["alice"]).await;
    let server = Server::start(service.options()).await.unwrap();
    create_sales(&server, &["alice"]).await;
    let mut alice = Member::log_in(&server, "alice").await;
    let many: Vec<_> = (0..450).map(|it| format!("user{it}@localhost")).collect();
    for (operation, contacts) in [
        ("add_group_members", many.len()),
        ("remove_group_members", 0),
    ] {
        alice.versions.clear();
        change(&server, operation, "sales", json!({ "members": many })).await;
        while alice.roster.len() != contacts {
            alice.receive().await;
        }
        assert_eq!(alice.versions.len(), many.len());
        let [incomplete, last] = alice.versions.last_chunk().unwrap().clone();
        assert!(alice.is_current(&last).await && !alice.is_current(&incomplete).await);
        assert_eq!(alice.roster.len(), contacts);
    }
    assert_eq!(
        column(
            &run(&server, "group members localhost sales")["members"],
            "jid"
        ),
        ["alice@localhost"]
    );
}

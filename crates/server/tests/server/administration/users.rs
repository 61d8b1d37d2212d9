//! Bans, account details, exports and the removal of unused accounts.

use rookery_testkit::{Cluster, Server};
use serde_json::json;

use super::fixture::{column, expect, online, options, request, run, try_run, until};

async fn login_error(server: &Server, user: &str) -> String {
    format!("{:?}", server.log_in(user, "phone").await.unwrap_err())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_ban_holds_on_all_nodes_and_messages_wait_until_it_is_lifted() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, third] = &cluster.nodes[..] else {
        panic!()
    };
    let (mut alice, mut bob) = (
        online(first, "alice", "phone").await,
        online(third, "bob", "phone").await,
    );
    run(
        second,
        "user ban alice@localhost --hours 2 --reason | <b>spam</b>",
    );
    expect(&mut alice, "not-authorized").await;
    for node in &cluster.nodes {
        let error = login_error(node, "alice").await;
        assert!(
            error.contains("account-disabled") && error.contains("<b>spam</b>"),
            "{error}"
        );
    }
    let trust = first.trust(&[]).unwrap();
    let stranger =
        rookery_testkit::Client::log_in(first.c2s, &trust, "alice", "localhost", "wrong", "pc")
            .await;
    assert!(!format!("{:?}", stranger.unwrap_err()).contains("spam"));
    login_error(third, "nobody").await;
    let failures = run(second, "session failed-logins --limit 3");
    assert_eq!(
        column(&failures["logins"], "cause"),
        ["unknown_account", "wrong_password", "banned"]
    );

    bob.tell("alice@localhost", "are you there?").await.unwrap();
    let shown = until(third, "user show alice@localhost", |it| {
        it["offline_messages"] == 1
    })
    .await;
    assert_eq!(
        (&shown["ban"]["reason"], &shown["ban"]["by"]),
        (&json!("<b>spam</b>"), &json!("local"))
    );
    run(third, "user unban alice@localhost");
    let mut alice = first.log_in("alice", "phone").await.unwrap();
    alice.send("<presence/>").await.unwrap();
    expect(&mut alice, "are you there?").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_survives_a_new_password_and_a_restore_but_not_its_expiry_or_the_account() {
    let mut server = Server::start(options()).await.unwrap();
    run(&server, "user ban alice@localhost");
    run(
        &server,
        &format!(
            "user password alice@localhost --password {}",
            Server::PASSWORD
        ),
    );
    let backup = server.directory().join("backup").display().to_string();
    assert!(
        server
            .command(&["backup", "create", &backup])
            .unwrap()
            .status
            .success()
    );
    server.terminate().await.unwrap();
    std::fs::remove_dir_all(server.data()).unwrap();
    assert!(
        server
            .command(&["backup", "restore", &backup])
            .unwrap()
            .status
            .success()
    );
    // These need no running server.
    run(&server, "user ban bob@localhost");
    assert_eq!(
        column(&run(&server, "user search")["users"], "banned"),
        [true, true, false]
    );
    server.restart().await.unwrap();
    assert!(
        login_error(&server, "alice")
            .await
            .contains("account-disabled")
    );

    run(&server, "user delete alice@localhost");
    run(
        &server,
        &format!("user add alice@localhost --password {}", Server::PASSWORD),
    );
    server.log_in("alice", "phone").await.unwrap();
    let soon = rookery_stanza::date::format(
        (rookery_lifecycle::Clock::system().unix_seconds() + 5) * 1000,
    );
    run(&server, &format!("user ban bob@localhost --until {soon}"));
    until(&server, "user show bob@localhost", |it| it["ban"].is_null()).await;
    server.log_in("bob", "phone").await.unwrap();
    assert_eq!(try_run(&server, "user ban nobody@localhost").0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_every_message_and_no_secret() {
    const MESSAGES: usize = 1100;
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        "roster set alice@localhost bob@localhost --name Bob",
    );
    run(
        &server,
        "vcard set alice@localhost | <vCard xmlns='vcard-temp'><FN>Alice L.</FN></vCard>",
    );
    let mut alice = online(&server, "alice", "phone").await;
    let push = "<iq type='set' id='p'><enable xmlns='urn:xmpp:push:0' jid='push.example' node='device-secret'/></iq>";
    alice.ask("p", push).await.unwrap();
    for number in 0..MESSAGES {
        alice
            .tell(
                ["bob@localhost", "carol@localhost"][number % 2],
                &number.to_string(),
            )
            .await
            .unwrap();
    }
    let shown = until(&server, "user show alice@localhost", |it| {
        it["archived_messages"] == MESSAGES
    })
    .await;
    assert!(
        shown["last_login"].is_string() && shown["contacts"] == 1,
        "{shown}"
    );
    let export = run(&server, "user export alice@localhost");
    let messages = column(&export["messages"], "xml");
    assert_eq!(messages.len(), MESSAGES);
    assert!(
        messages
            .iter()
            .zip(0..)
            .all(|(xml, number)| xml.to_string().contains(&format!("<body>{number}<")))
    );
    assert_eq!(column(&export["contacts"], "name"), ["Bob"]);
    assert!(
        export["records"].to_string().contains("Alice L."),
        "{}",
        export["records"]
    );
    assert!(!column(&export["records"], "kind").contains(&&json!("push")));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_accounts_without_any_sign_of_use_are_removed_and_only_if_confirmed() {
    // The fixture imports its accounts, so they have no time of creation. Carol is an administrator.
    let mut options = options();
    options
        .accounts
        .extend(["idle", "notices"].map(str::to_owned));
    let server = Server::start(options).await.unwrap();
    let message = json!({ "from": "notices@localhost", "to": "idle@localhost", "body": "hello" });
    assert_eq!(
        request(&server, "admin", "send_message", &message).await.0,
        200
    );
    run(&server, "roster list idle@localhost");
    run(
        &server,
        "user add fresh@localhost --password fresh-password",
    );
    server
        .log_in("alice", "bot")
        .await
        .unwrap()
        .log_out()
        .await
        .unwrap();
    until(&server, "user show alice@localhost", |it| {
        it["last_login"].is_string()
    })
    .await;
    run(&server, "user ban bob@localhost");
    assert_eq!(
        run(&server, "user unused localhost 30 --yes")["users"],
        json!([])
    );
    for (option, erased) in [("", false), (" --yes", true)] {
        let found = run(
            &server,
            &format!("user unused localhost 30 --include-unknown{option}"),
        );
        assert_eq!(
            found["users"],
            json!([{ "jid": "idle@localhost", "last_used": null, "erased": erased }])
        );
    }
    assert_eq!(
        run(&server, "user list")["users"],
        json!([
            "alice@localhost",
            "bob@localhost",
            "carol@localhost",
            "fresh@localhost",
            "notices@localhost"
        ])
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_account_erases_its_failed_logins() {
    let server = Server::start(options()).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    for user in ["alice", "bob"] {
        let login =
            rookery_testkit::Client::log_in(server.c2s, &trust, user, "localhost", "wrong", "pc");
        login.await.unwrap_err();
    }
    run(&server, "user delete alice@localhost");
    let failed = run(&server, "session failed-logins");
    assert_eq!(column(&failed["logins"], "jid"), ["bob@localhost"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_activity_of_an_expired_session_is_the_loss_of_its_connection() {
    let mut options = options();
    options.extra += "[session]\nresume_timeout_seconds = 3\n";
    let server = Server::start(options).await.unwrap();
    let mutual = json!({ "jid": "alice@localhost", "contact": "bob@localhost", "mutual": true });
    assert_eq!(
        request(&server, "admin", "set_contact", &mutual).await.0,
        200
    );
    let mut alice = online(&server, "alice", "phone").await;
    let mut bob = online(&server, "bob", "pc").await;
    alice
        .send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        .await
        .unwrap();
    expect(&mut alice, "<enabled").await;
    alice.abort();
    expect(&mut bob, "type='unavailable'").await;
    let last = super::grants::ask(
        &mut bob,
        "get",
        "alice@localhost",
        "<query xmlns='jabber:iq:last'/>",
    );
    assert!(!last.await.unwrap().contains("seconds='0'"));
}

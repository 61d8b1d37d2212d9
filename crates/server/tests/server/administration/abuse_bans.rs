//! The ban of a set of senders, and the withdrawal of what they have sent.

use futures_util::{StreamExt as _, stream};
use rookery_testkit::{Client, Cluster, Server};
use serde_json::{Value, json};

use super::abuse_reports::{GAJIM, ROOM, desk_options, eve, join, post, report};
use super::fixture::{TENANT, expect, online, request, run, try_run};
use crate::all_data::fixture::ask;

const COUNTS: [&str; 5] = [
    "bans",
    "messages",
    "contact_requests",
    "invitations",
    "room_messages",
];
const ARCHIVE: &str = "<query xmlns='urn:xmpp:mam:2'/>";

fn counts(answer: &Value) -> [u64; 5] {
    COUNTS.map(|it| answer[it].as_u64().unwrap())
}

fn confirmed(line: &str, preview: &Value) -> String {
    format!("{line} --confirm {}", preview["confirm"].as_str().unwrap())
}

async fn add(server: &Server, jid: &str) {
    let user = json!({ "jid": jid, "password": Server::PASSWORD });
    assert_eq!(request(server, "admin", "add_user", &user).await.0, 200);
}

/// Sends Bob a message, a contact request and an invitation to the room, and posts there.
async fn spam(client: &mut Client, nick: &str) {
    join(client, nick).await;
    client.tell("bob@localhost", "spam message").await.unwrap();
    let stanzas = format!(
        "<presence type='subscribe' to='bob@localhost'><status>spam request</status></presence>\
         <message to='{ROOM}'><x xmlns='http://jabber.org/protocol/muc#user'>\
         <invite to='bob@localhost'><reason>spam invitation</reason></invite></x></message>"
    );
    client.send(stanzas).await.unwrap();
    post(client, &format!("spam post of {nick}")).await;
    client.ping("bob@localhost").await.unwrap();
}

/// The stanzas of Bob's next login, of his archive and of the room's archive.
async fn seen_by_bob(server: &Server) -> String {
    let mut bob = server.log_in("bob", "pc").await.unwrap();
    let join = format!(
        "<presence/><presence to='{ROOM}/bob'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    bob.send(join).await.unwrap();
    ask(&mut bob, "set", "bob@localhost", ARCHIVE).await
        + &ask(&mut bob, "set", ROOM, ARCHIVE).await
}

async fn a_ban_withdraws_everything(settings: &str) {
    let mut options = desk_options();
    options.extra = options.extra.replace(
        "name = \"localhost\"\n",
        "name = \"localhost\"\ninvitations = true\n",
    ) + settings;
    let server = Server::start(options).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner carol@localhost --options allowinvites=true"),
    );
    let (mut alice, mut mallory) = (
        online(&server, "alice", "pc").await,
        online(&server, "mallory", "pc").await,
    );
    join(&mut alice, "alice").await;
    alice
        .tell("bob@localhost", "a wanted message")
        .await
        .unwrap();
    spam(&mut mallory, "mallory").await;
    let invite =
        "<command xmlns='http://jabber.org/protocol/commands' node='urn:xmpp:invite#invite'/>";
    ask(&mut mallory, "set", "localhost", invite).await;

    let line = "abuse ban mallory@localhost";
    let preview = run(&server, line);
    assert_eq!(counts(&preview), [1, 2, 1, 1, 1], "{preview}");
    assert_eq!(counts(&run(&server, line)), counts(&preview));
    mallory.ping("localhost").await.unwrap();
    assert_eq!(
        try_run(&server, &confirmed("abuse ban trudy@localhost", &preview)).0,
        3
    );

    assert_eq!(
        counts(&run(&server, &confirmed(line, &preview))),
        counts(&preview)
    );
    assert_eq!(counts(&run(&server, &confirmed(line, &preview))), [0; 5]);
    expect(&mut alice, "urn:xmpp:message-retract:1").await;
    server.log_in("mallory", "pc").await.unwrap_err();
    let (_, waiting) = request(
        &server,
        "admin",
        "find_messages?jid=bob@localhost",
        &Value::Null,
    )
    .await;
    assert_eq!(
        waiting.to_string().matches("waiting").count(),
        1,
        "{waiting}"
    );
    let seen = seen_by_bob(&server).await;
    assert!(seen.contains("a wanted message"), "{seen}");
    assert!(
        !seen.contains("spam") && !seen.contains("subscribe"),
        "{seen}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_withdraws_everything_from_the_known_recipients() {
    Box::pin(a_ban_withdraws_everything(
        "[abuse.contacts]\nfirst_contacts = 40\n",
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_ban_withdraws_everything_without_an_archive_or_a_record_of_recipients() {
    Box::pin(a_ban_withdraws_everything("[archive]\nenabled = false\n")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_foreign_sender_is_not_banned_but_its_stanzas_are_withdrawn_even_if_it_is_blocked() {
    let server = Server::start(desk_options()).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner carol@localhost --options allowinvites=true"),
    );
    let mut eve = eve(&server).await;
    spam(&mut eve, "eve").await;
    eve.send("<presence type='subscribe' to='alice@localhost'/>")
        .await
        .unwrap();
    eve.ping("alice@localhost").await.unwrap();
    report(
        &mut online(&server, "alice", "pc").await,
        "eve@example.org",
        GAJIM,
    )
    .await;

    let mut body = json!({ "reporters": 1 });
    let (_, preview) = request(&server, TENANT, "ban_senders", &body).await;
    assert_eq!(
        preview["senders"],
        json!([{ "sender": "eve@example.org", "action": "withdraw" }])
    );
    body["confirm"] = preview["confirm"].clone();
    let (_, done) = request(&server, TENANT, "ban_senders", &body).await;
    assert_eq!(
        (counts(&done), &done["room_removals"]),
        ([0, 2, 2, 0, 1], &json!(1)),
        "{done}"
    );
    assert!(done["failures"].is_null(), "{done}");
    expect(&mut eve, "code='307'").await;
    assert_eq!(
        run(&server, "roster list alice@localhost")["contacts"],
        json!([])
    );
    let seen = seen_by_bob(&server).await;
    assert!(
        !seen.contains("spam") && !seen.contains("eve@example.org' type='subscribe"),
        "{seen}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn selectors_spare_administrators_and_a_code_confirms_only_what_was_shown() {
    let mut options = desk_options();
    options
        .extra
        .insert_str(0, "\n[abuse]\nexempt = [\"trudy@localhost\"]\n");
    // Imported accounts have no creation time.
    let users = std::mem::take(&mut options.accounts);
    let server = Server::start(options).await.unwrap();
    for user in users {
        add(&server, &format!("{user}@localhost")).await;
    }
    let line = "abuse ban --created-after 1h --except alice@localhost";
    let preview = run(&server, line);
    let actions = [
        ("bob", "ban"),
        ("carol", "spare"),
        ("mallory", "ban"),
        ("trudy", "spare"),
    ];
    let actions = actions
        .map(|(name, action)| json!({ "sender": format!("{name}@localhost"), "action": action }));
    assert_eq!(preview["senders"], json!(actions));
    add(&server, "later@localhost").await;
    assert_eq!(
        try_run(
            &server,
            &confirmed("abuse ban --created-after 1h", &preview)
        )
        .0,
        3
    );
    assert_eq!(run(&server, &confirmed(line, &preview))["bans"], 2);
    for user in ["alice", "carol", "trudy", "later"] {
        server.log_in(user, "pc").await.unwrap();
    }
    for wrong in [
        "",
        " localhost",
        " conference.localhost",
        " --created-before 1h",
        " a@b --confirm yes",
        " a@b --after x",
    ] {
        assert_eq!(
            try_run(&server, &format!("abuse ban{wrong}")).0,
            2,
            "{wrong}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_a_session_already_has_is_named_as_a_failure() {
    let server = Server::start(desk_options()).await.unwrap();
    let (mut bob, mut mallory) = (
        online(&server, "bob", "pc").await,
        online(&server, "mallory", "pc").await,
    );
    bob.send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        .await
        .unwrap();
    expect(&mut bob, "<enabled").await;
    mallory.tell("bob@localhost", "spam").await.unwrap();
    expect(&mut bob, "spam").await;
    let line = "abuse ban mallory@localhost";
    let (code, output, _) = try_run(&server, &confirmed(line, &run(&server, line)));
    assert!(
        code == 5 && output.contains("bob@localhost: 1 messages"),
        "{code} {output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn five_hundred_accounts_are_banned_through_another_node() {
    let mut options = desk_options();
    options
        .accounts
        .extend((0..50).map(|it| format!("user{it}")));
    let cluster = Cluster::start(3, options).await.unwrap();
    let [first, second, third] = &cluster.nodes[..] else {
        panic!()
    };
    run(
        first,
        &format!("room create {ROOM} --owner carol@localhost"),
    );
    let send = async |number: usize| {
        let (from, to) = (
            format!("wave{number}@example.org"),
            format!("user{}@localhost", number % 50),
        );
        add(first, &from).await;
        let xml = format!("<presence type='subscribe' to='{to}'/>");
        let mut requests = vec![
            (
                "send_message",
                json!({ "from": from, "to": to, "body": "spam" }),
            ),
            ("send_stanza", json!({ "from": from, "xml": xml })),
        ];
        requests.extend((number < 50).then(|| {
            (
                "send_message",
                json!({ "from": from, "to": ROOM, "body": "spam" }),
            )
        }));
        for (operation, body) in requests {
            let (status, answer) =
                request(&cluster.nodes[number % 3], "admin", operation, &body).await;
            assert_eq!(status, 200, "{answer}");
        }
    };
    stream::iter(0..500).for_each_concurrent(8, send).await;
    let mut user = second.log_in("user1", "pc").await.unwrap();

    let line = "abuse ban --created-after 1h --host example.org";
    let preview = run(first, line);
    assert_eq!(counts(&preview), [500, 500, 500, 0, 50]);
    assert_eq!(
        counts(&run(third, &confirmed(line, &preview))),
        counts(&preview)
    );
    assert_eq!(counts(&run(second, line)), [0; 5]);
    user.send("<presence/>").await.unwrap();
    let seen = ask(&mut user, "set", "user1@localhost", ARCHIVE).await;
    assert!(
        !seen.contains("spam") && !seen.contains("subscribe"),
        "{seen}"
    );
}

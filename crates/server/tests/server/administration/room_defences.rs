//! The defences of rooms against spam, and the operator's cleanup.

use std::fmt::Write as _;

use rookery_testkit::{Client, Cluster, Server, ServerOptions};
use serde_json::json;

use super::fixture::{column, expect, options, run};

pub(super) const ROOM: &str = "lobby@conference.localhost";
const MUC: &str = "http://jabber.org/protocol/muc";

fn with_abuse(settings: &str, guests: usize) -> ServerOptions {
    let mut options = options();
    write!(options.extra, "[abuse]\n{settings}\n").unwrap();
    (options.accounts).extend((0..guests).map(|it| format!("guest{it}")));
    options
}

/// Reads up to the room's answer to a ping, and returns everything before it.
pub(super) async fn drain(client: &mut Client) -> String {
    let ping = format!("<iq type='get' id='drain' to='{ROOM}'><ping xmlns='urn:xmpp:ping'/></iq>");
    client.send(ping).await.unwrap();
    let mut all = String::new();
    while !all.contains("id='drain'") {
        all += &expect(client, "").await;
    }
    all
}

/// Logs in and joins. Returns the client, and the room's answer.
pub(super) async fn join(server: &Server, user: &str) -> (Client, String) {
    let mut client = server.log_in(user, "pc").await.unwrap();
    let join = format!("<presence to='{ROOM}/{user}'><x xmlns='{MUC}'/></presence>");
    client.send(join).await.unwrap();
    let answer = drain(&mut client).await;
    (client, answer)
}

/// Sends a message, and returns its stanza id.
pub(super) async fn say(client: &mut Client, text: &str, extra: &str) -> String {
    let xml = format!(
        "<message type='groupchat' id='{text}' to='{ROOM}'><body>{text}</body>{extra}</message>"
    );
    client.send(xml).await.unwrap();
    let echo = client.until(|it| it.attribute("id") == Some(text)).await;
    let echo = echo.unwrap();
    let id = echo.child("stanza-id", "urn:xmpp:sid:0").unwrap();
    id.attribute("id").unwrap().to_owned()
}

/// The history and the archive, as the owner gets them with a new session.
pub(super) async fn kept(server: &Server) -> [String; 2] {
    let (mut alice, history) = join(server, "alice").await;
    let query = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    alice.send(query).await.unwrap();
    let mut archive = String::new();
    while !archive.contains("<fin") {
        archive += &expect(&mut alice, "").await;
    }
    [history, archive]
}

/// Three guests write: one has registered and stays, one has subscribed, and one leaves. Returns them and the stanza ids.
async fn flood(server: &Server) -> (Vec<Client>, Vec<String>) {
    let mut guests = Vec::new();
    for (index, payload) in [
        format!(
            "<query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'>\
             <value>{MUC}#register</value></field><field var='muc#register_roomnick'><value>guest0</value></field></x></query>"
        ),
        "<subscribe xmlns='urn:xmpp:mucsub:0' nick='guest1'/>".to_owned(),
    ]
    .into_iter()
    .enumerate()
    {
        let (mut guest, _) = join(server, &format!("guest{index}")).await;
        let iq = format!("<iq type='set' id='stay' to='{ROOM}'>{payload}</iq>");
        guest.send(iq).await.unwrap();
        assert!(expect(&mut guest, "id='stay'").await.contains("'result'"));
        guests.push(guest);
    }
    guests.push(join(server, "guest2").await.0);
    let evasions = [
        "",
        "<no-store xmlns='urn:xmpp:hints'/>",
        "<retracted xmlns='urn:xmpp:message-retract:1'/>",
    ];
    let mut ids = Vec::new();
    for (index, (guest, extra)) in guests.iter_mut().zip(evasions).enumerate() {
        ids.push(say(guest, &format!("advert{index}"), extra).await);
    }
    for guest in &mut guests[1..] {
        let leave = format!("<presence type='unavailable' to='{ROOM}/x'/>");
        guest.send(leave).await.unwrap();
        drain(guest).await;
    }
    (guests, ids)
}

async fn lock_down(api: &Server, other: &Server) {
    let create =
        "--owner alice@localhost --options allowregistration=1 --options allow_subscription=1";
    run(api, &format!("room create {ROOM} {create}"));
    run(
        api,
        &format!("room affiliations {ROOM} bob@localhost member"),
    );
    let (mut bob, _) = join(api, "bob").await;
    say(&mut bob, "welcome", "").await;
    let (_guests, ids) = flood(other).await;

    let done = run(api, &format!("room lockdown {ROOM} --erase-minutes 10"));
    assert_eq!(
        ["users", "members", "messages", "removed"].map(|it| done[it].clone()),
        [
            json!(2),
            json!(1),
            json!(3),
            json!(["guest0@localhost", "guest1@localhost"])
        ]
    );
    for id in ids {
        expect(&mut bob, &format!("moderated-{id}")).await;
    }
    let shown = run(other, &format!("room show {ROOM}"));
    assert_eq!(column(&shown["occupants"], "nick"), ["bob"]);
    assert_eq!(shown["affiliations"].as_array().unwrap().len(), 2);
    for text in kept(other).await {
        assert!(
            text.contains("welcome") && !text.contains("<body>advert"),
            "{text}"
        );
    }
    assert!(
        join(other, "guest0")
            .await
            .1
            .contains("registration-required")
    );
    let again = run(api, &format!("room lockdown {ROOM} --erase-minutes 10"));
    assert_eq!([&again["users"], &again["messages"]], [0, 0]);

    run(api, &format!("room configure {ROOM} membersonly=0"));
    assert!(join(other, "guest0").await.1.contains("<subject"));
    for (domain, messages) in [("example.org", 0), ("localhost", 1)] {
        assert_eq!(
            run(api, &format!("room erase {ROOM} {domain}"))["messages"],
            messages
        );
    }
    assert!(!kept(other).await.concat().contains("<body>welcome"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lockdown_removes_guests_and_self_made_members_with_their_messages() {
    let server = Server::start(with_abuse("preset = 'public'", 3));
    let server = server.await.unwrap();
    lock_down(&server, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retraction_covers_all_versions_of_a_message_xep_0308() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner alice@localhost"),
    );
    let (mut bob, _) = join(&server, "bob").await;
    let (mut carol, _) = join(&server, "carol").await;
    let replace = |id: &str| format!("<replace xmlns='urn:xmpp:message-correct:0' id='{id}'/>");
    for (round, (named, is_own)) in [(0, false), (1, false), (0, true), (2, true)]
        .into_iter()
        .enumerate()
    {
        let (mut alice, _) = join(&server, "alice").await;
        let [first, second, third] = [0, 1, 2].map(|it| format!("advert{round}-{it}"));
        let ids = [
            say(&mut bob, &first, "").await,
            say(&mut bob, &second, &replace(&first)).await,
            say(&mut bob, &third, &replace(&second)).await,
        ];
        let foreign = format!("foreign{round}");
        say(&mut carol, &foreign, &replace(&first)).await;
        let (id, retract) = (&ids[named], "retract xmlns='urn:xmpp:message-retract:1'");
        if is_own {
            say(
                &mut bob,
                &format!("sorry{round}"),
                &format!("<{retract} id='{id}'/>"),
            )
            .await;
        } else {
            let moderate = format!(
                "<moderate xmlns='urn:xmpp:message-moderate:1' id='{id}'><{retract}/></moderate>"
            );
            let iq = format!("<iq type='set' id='m' to='{ROOM}'>{moderate}</iq>");
            alice.send(iq).await.unwrap();
            expect(&mut carol, &format!("moderated-{}", ids[2])).await;
        }
        for text in kept(&server).await {
            assert!(
                text.contains(&foreign) && !text.contains("<body>advert"),
                "{round}: {text}"
            );
        }
    }
}

/// Sends 300 joins of new rooms at once, and returns the client and the rooms that it has created.
async fn create_many(server: &Server, user: &str, prefix: &str) -> (Client, Vec<String>) {
    let (mut client, mut joins) = (server.log_in(user, prefix).await.unwrap(), String::new());
    for index in 0..300 {
        let room = format!("{prefix}{index}@conference.localhost");
        write!(
            joins,
            "<presence to='{room}/n'><x xmlns='{MUC}'/></presence>"
        )
        .unwrap();
    }
    client.send(joins).await.unwrap();
    let mut created = Vec::new();
    for _ in 0..300 {
        let answer = client.until(|it| it.name() == "presence").await.unwrap();
        match answer.child("error", "jabber:client") {
            Some(error) => assert!(error.children().any(|it| it.name() == "policy-violation")),
            None => created.push(answer.attribute("from").unwrap().replace("/n", "")),
        }
    }
    (client, created)
}

async fn limit_rooms(nodes: &[&Server]) {
    let (api, other) = (nodes[0], nodes[nodes.len() - 1]);
    let (mut bob, created) = create_many(api, "bob", "a").await;
    assert!((5..5 + nodes.len()).contains(&created.len()), "{created:?}");
    assert_eq!(
        run(api, "room list")["rooms"].as_array().unwrap().len(),
        created.len()
    );
    // Giving a room away frees no place.
    for (user, affiliation) in [("alice", "owner"), ("bob", "none")] {
        run(
            api,
            &format!(
                "room affiliations {} {user}@localhost {affiliation}",
                created[0]
            ),
        );
    }
    assert!(create_many(other, "bob", "b").await.1.is_empty());
    for room in &created[1..] {
        let leave = format!("<presence type='unavailable' to='{room}/n'/>");
        bob.send(leave).await.unwrap();
        expect(&mut bob, "unavailable").await;
    }
    let again = create_many(other, "bob", "c").await.1.len();
    assert!((4..4 + nodes.len()).contains(&again), "{again}");
    assert_eq!(create_many(api, "carol", "d").await.1.len(), 300);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_creates_no_more_rooms_than_its_limit() {
    let server = Server::start(with_abuse("rooms.per_account = 5", 0));
    limit_rooms(&[&server.await.unwrap()]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn guests_rejoin_after_a_restart_outside_their_limit() {
    let settings = "rooms.guest_burst = 2\nrooms.guest_events_per_minute = 1";
    let mut server = Server::start(with_abuse(settings, 10)).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner alice@localhost"),
    );
    for (expected, refusals) in [(2, 8.0), (10, 0.0)] {
        let mut guests = Vec::new();
        for index in 0..10 {
            guests.push(join(&server, &format!("guest{index}")).await);
        }
        let joined = guests.iter().filter(|it| it.1.contains("<subject"));
        assert_eq!(joined.count(), expected);
        let metric = server.metric("rookery_muc_spam_refusals_total").await;
        assert_eq!(metric.unwrap(), Some(refusals));
        server.terminate().await.unwrap();
        server.restart().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_limit_on_rooms_and_a_lockdown_hold_across_nodes() {
    let options = with_abuse("preset = 'public'\nrooms.per_account = 5", 3);
    let cluster = Cluster::start(3, options).await.unwrap();
    limit_rooms(&cluster.nodes.iter().collect::<Vec<_>>()).await;
    lock_down(&cluster.nodes[0], &cluster.nodes[2]).await;
}

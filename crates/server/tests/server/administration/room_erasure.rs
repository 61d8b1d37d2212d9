//! Each way of taking a room's message back also removes its copies from the members' accounts.

use rookery_testkit::{Client, Cluster, Server};

use super::fixture::{expect, online, options, run};
use super::room_defences::{ROOM, drain, join, kept, say};

const MUC: &str = "http://jabber.org/protocol/muc";
const RETRACT: &str = "retract xmlns='urn:xmpp:message-retract:1'";

async fn set(client: &mut Client, payload: &str) {
    let iq = format!("<iq type='set' id='set' to='{ROOM}'>{payload}</iq>");
    client.send(iq).await.unwrap();
    let answer = expect(client, "id='set'").await;
    assert!(answer.contains("'result'"), "{answer}");
}

/// Reserves a nickname for Bob, who stays away from the room.
async fn register(server: &Server, nick: &str, notify: &str) {
    let mut bob = server.log_in("bob", "setup").await.unwrap();
    let field =
        |name: &str, value: &str| format!("<field var='{name}'><value>{value}</value></field>");
    let fields = field("FORM_TYPE", &format!("{MUC}#register"))
        + &field("muc#register_roomnick", nick)
        + &field("muc#register_notify", notify);
    let form = format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>");
    set(
        &mut bob,
        &format!("<query xmlns='jabber:iq:register'>{form}</query>"),
    )
    .await;
    bob.log_out().await.unwrap();
}

/// Bob's offline messages, up to one that Alice sends now, and then his archive.
async fn seen_by_bob(server: &Server, alice: &mut Client, end: &str) -> [String; 2] {
    alice.tell("bob@localhost", end).await.unwrap();
    let mut bob = server.log_in("bob", "pc").await.unwrap();
    let query = "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2'/></iq>";
    let mut seen = [String::new(), String::new()];
    for (text, (request, last)) in seen.iter_mut().zip([("<presence/>", end), (query, "<fin")]) {
        bob.send(request).await.unwrap();
        while !text.contains(last) {
            *text += &expect(&mut bob, "").await;
        }
    }
    bob.log_out().await.unwrap();
    seen
}

/// Bob's nickname, his notification setting, and the reference that a message carries in this round.
fn mention_style(round: usize) -> (&'static str, &'static str, &'static str) {
    match round % 3 {
        0 => ("bobby", "mentions", ""),
        1 => ("other", "all", ""),
        _ => (
            "other",
            "mentions",
            "<reference xmlns='urn:xmpp:reference:0' type='mention' uri='xmpp:bob@localhost'/>",
        ),
    }
}

/// Previews a ban and confirms it.
fn ban(api: &Server, account: &str) {
    let line = format!("abuse ban {account}");
    let preview = run(api, &line);
    let token = preview["confirm"].as_str().unwrap();
    run(api, &format!("{line} --confirm {token}"));
}

async fn take_back_mentions(api: &Server, other: &Server) {
    let routes = [
        "retract", "moderate", "erase", "lockdown", "ban", "delete", "clear", "destroy",
    ];
    for (round, route) in routes.into_iter().enumerate() {
        let author = format!("{route}@localhost");
        run(
            api,
            &format!("user add {author} --password {}", Server::PASSWORD),
        );
        run(api, &format!("room create {ROOM} --owner alice@localhost"));
        let (nick, notify, reference) = mention_style(round);
        register(api, nick, notify).await;
        let ((mut alice, _), (mut eve, _)) = (join(api, "alice").await, join(other, route).await);
        let (fine, wrong) = (format!("bobby fine{round}"), format!("bobby wrong{round}"));
        say(&mut alice, &fine, reference).await;
        let id = say(&mut eve, &wrong, reference).await;
        if round % 2 == 1 {
            register(api, "renamed", "mentions").await;
            run(api, &format!("room affiliations {ROOM} bob@localhost none"));
        }
        let command = |line: String| drop(run(api, &line));
        match route {
            "retract" => drop(say(&mut eve, "sorry", &format!("<{RETRACT} id='{id}'/>")).await),
            "moderate" => {
                let moderate = "moderate xmlns='urn:xmpp:message-moderate:1'";
                set(
                    &mut alice,
                    &format!("<{moderate} id='{id}'><{RETRACT}/></moderate>"),
                )
                .await;
            }
            "erase" => command(format!("room erase {ROOM} {author}")),
            "lockdown" => command(format!("room lockdown {ROOM} --erase-minutes 5")),
            "ban" => ban(api, &author),
            "delete" => {
                command(format!("user delete {author}"));
                while run(api, &format!("message list {ROOM}"))
                    .to_string()
                    .contains(&format!(">{wrong}<"))
                {}
            }
            _ => command(format!("room {route} {ROOM}")),
        }
        let takes_all = matches!(route, "clear" | "destroy");
        for seen in seen_by_bob(other, &mut alice, &format!("end{round}")).await {
            assert!(!seen.contains(&wrong), "{route}: {seen}");
            assert_eq!(seen.contains(&fine), !takes_all, "{route}: {seen}");
        }
        if route != "destroy" {
            command(format!("room destroy {ROOM}"));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_taken_back_leaves_no_mention_xep_0452() {
    let server = Server::start(options()).await.unwrap();
    take_back_mentions(&server, &server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn mentions_are_taken_back_across_nodes() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    take_back_mentions(&cluster.nodes[0], &cluster.nodes[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_temporary_room_that_ends_takes_no_mention_back() {
    let server = Server::start(options()).await.unwrap();
    let (mut alice, _) = join(&server, "alice").await;
    let form = "<x xmlns='jabber:x:data' type='submit'/>";
    set(
        &mut alice,
        &format!("<query xmlns='{MUC}#owner'>{form}</query>"),
    )
    .await;
    register(&server, "bobby", "mentions").await;
    say(&mut alice, "bobby hello", "").await;
    let leave = format!("<presence type='unavailable' to='{ROOM}/alice'/>");
    alice.send(leave).await.unwrap();
    assert!(drain(&mut alice).await.contains("item-not-found"));
    expect(&mut online(&server, "bob", "pc").await, "bobby hello").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clearing_a_room_deletes_its_archive_its_history_and_its_unarchived_messages() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner alice@localhost --options allow_subscription=1"),
    );
    run(&server, &format!("room subscribe {ROOM} bob@localhost"));
    let (mut alice, _) = join(&server, "alice").await;
    say(&mut alice, "old archived", "").await;
    run(&server, &format!("room configure {ROOM} mam=0"));
    say(&mut alice, "old unarchived", "").await;
    run(&server, &format!("room clear {ROOM}"));
    run(&server, &format!("room configure {ROOM} mam=1"));
    say(&mut alice, "new", "").await;
    let first = expect(&mut online(&server, "bob", "pc").await, "<body>").await;
    for text in kept(&server).await.into_iter().chain([first]) {
        assert!(
            text.contains("<body>new") && !text.contains("<body>old"),
            "{text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_subject_is_not_sent_to_joining_users() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        &format!("room create {ROOM} --owner alice@localhost --options changesubject=1"),
    );
    let (mut bob, _) = join(&server, "bob").await;
    let subject =
        format!("<message type='groupchat' to='{ROOM}'><subject>advert</subject></message>");
    bob.send(subject).await.unwrap();
    expect(&mut bob, "advert").await;
    run(&server, &format!("room erase {ROOM} bob@localhost"));
    expect(&mut bob, "moderated-").await;
    assert!(!kept(&server).await.concat().contains("advert"));
}

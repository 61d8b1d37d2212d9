//! Users' data in rooms and pubsub services: who may create it, and its export and erasure.

use rookery_testkit::{Cluster, Server};
use serde_json::{Value, json};

use super::fixture::{column, expect, online, options, request, run, try_run, until};

const OPEN: &str = "open@conference.localhost";
const STRICT: &str = "strict@conference.localhost";
const NEWS: &str = "pubsub.localhost";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
/// More than one page of an export, for each of the two.
const MESSAGES: usize = 510;
const ITEMS: usize = 110;

fn publish(to: &str, node: &str, id: &str) -> String {
    format!(
        "<iq type='set' id='p' to='{to}'><pubsub xmlns='{PUBSUB}'><publish node='{node}'><item id='{id}'>\
         <note xmlns='urn:example'>by {id}</note></item></publish><publish-options><x xmlns='jabber:x:data' type='submit'>\
         <field var='FORM_TYPE'><value>{PUBSUB}#publish-options</value></field>\
         <field var='pubsub#publish_model'><value>open</value></field>\
         <field var='pubsub#max_items'><value>200</value></field></x></publish-options></pubsub></iq>"
    )
}

fn join(room: &str) -> String {
    format!("<presence to='{room}/guest'><x xmlns='http://jabber.org/protocol/muc'/></presence>")
}

/// Alice writes to a room and a node in which she has no affiliation, owns two nodes, and is banned from others.
async fn fill(server: &Server) {
    for room in [OPEN, STRICT] {
        run(server, &format!("room create {room} --owner bob@localhost"));
    }
    run(
        server,
        &format!("room affiliations {STRICT} alice@localhost outcast"),
    );
    run(
        server,
        &format!("room affiliations {OPEN} alice@localhost.example admin"),
    );
    run(
        server,
        &format!("room post {OPEN} --from bob@localhost | by bob"),
    );
    for (user, to, node) in [
        ("bob", NEWS, "board"),
        ("alice", NEWS, "board"),
        ("alice", NEWS, "shared"),
        ("bob", NEWS, "shared"),
        ("bob", NEWS, "strict"),
        ("alice", "alice@localhost", "personal"),
    ] {
        run(
            server,
            &format!(
                "message stanza {user}@localhost | {}",
                publish(to, node, user)
            ),
        );
    }
    let ban = format!(
        "<iq type='set' id='b' to='{NEWS}'><pubsub xmlns='{PUBSUB}#owner'><affiliations node='strict'>\
         <affiliation jid='alice@localhost' affiliation='outcast'/></affiliations></pubsub></iq>"
    );
    run(server, &format!("message stanza bob@localhost | {ban}"));
    let mut alice = online(server, "alice", "pc").await;
    for number in 0..ITEMS {
        alice
            .ask("p", publish(NEWS, "blog", &format!("alice{number}")))
            .await
            .unwrap();
    }
    let message = format!("<message type='groupchat' to='{OPEN}'><body>by alice</body></message>");
    alice
        .send(join(OPEN) + &message.repeat(MESSAGES))
        .await
        .unwrap();
    for _ in 0..MESSAGES {
        expect(&mut alice, "by alice").await;
    }
    assert_eq!(
        run(server, "user rooms alice@localhost")["rooms"][0],
        json!({"jid": OPEN, "affiliation": "none", "nick": "guest", "joined": true, "has_messages": true})
    );
    alice.log_out().await.unwrap();
}

fn count(value: &Value, text: &str) -> usize {
    value.to_string().matches(text).count()
}

fn export_and_delete(server: &Server) {
    let export = run(server, "user export alice@localhost");
    assert_eq!(column(&export["rooms"], "affiliation"), ["none", "outcast"]);
    assert_eq!(
        column(&export["pubsub_nodes"], "node"),
        ["blog", "board", "shared", "strict"]
    );
    assert_eq!(count(&export["room_messages"], "by alice"), MESSAGES);
    assert_eq!(count(&export["pubsub_items"], "by alice"), ITEMS + 2);
    assert_eq!(count(&export["records"], "by alice"), 1);
    assert_eq!(count(&export, "by bob"), 0);
    run(server, "user delete alice@localhost");
    run(
        server,
        &format!("user add alice@localhost --password | {}", Server::PASSWORD),
    );
}

async fn check_only_bans_remain(server: &Server) {
    let room = until(server, &format!("room export {OPEN}"), |it| {
        count(&it["messages"], "alice") == 0
    })
    .await;
    assert_eq!(count(&room, "by bob"), 1);
    let mut alice = online(server, "alice", "pc").await;
    for stanza in [join(STRICT), publish(NEWS, "strict", "again")] {
        alice.send(stanza).await.unwrap();
        expect(&mut alice, "<forbidden").await;
    }
    let service = run(server, &format!("pubsub export {NEWS}"));
    assert_eq!(
        column(&service["nodes"], "node"),
        ["board", "shared", "strict"]
    );
    assert_eq!(
        (count(&service, "by bob"), count(&service, "alice")),
        (3, 1)
    );
    assert_eq!(
        column(&run(server, "user rooms alice@localhost")["rooms"], "jid"),
        [STRICT]
    );
    run(
        server,
        &format!("room post {OPEN} --from alice@localhost | by the successor"),
    );
    let export = run(server, "user export alice@localhost");
    assert_eq!(count(&export["room_messages"], "<body>"), 1);
    alice.send(join(OPEN)).await.unwrap();
    assert!(!expect(&mut alice, "<body>").await.contains("by alice"));
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_erasure_cover_rooms_and_pubsub() {
    let server = Server::start(options()).await.unwrap();
    fill(&server).await;
    export_and_delete(&server);
    check_only_bans_remain(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_erasure_work_while_the_server_is_stopped() {
    let mut server = Server::start(options()).await.unwrap();
    fill(&server).await;
    server.terminate().await.unwrap();
    export_and_delete(&server);
    server.restart().await.unwrap();
    check_only_bans_remain(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn export_and_erasure_work_across_nodes() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    fill(&cluster.nodes[0]).await;
    export_and_delete(&cluster.nodes[1]);
    check_only_bans_remain(&cluster.nodes[2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_open_services_to_other_hosts_and_keep_messages() {
    let lenient = "[pubsub]\ncreate = \"accounts\"\n[muc]\ncreate = \"accounts\"\nkeep_messages_of_deleted_accounts = true\n";
    for (settings, is_lenient) in [("", false), (lenient, true)] {
        let mut options = options();
        options.extra.push_str(settings);
        let server = Server::start(options).await.unwrap();
        let mut alice = online(&server, "alice", "pc").await;
        for (stanza, sender) in [
            (join("hr@conference.example.org"), "from='hr@"),
            (publish("pubsub.example.org", "hr", "1"), "from='pubsub."),
        ] {
            alice.send(stanza).await.unwrap();
            let reply = expect(&mut alice, sender).await;
            assert_eq!(!reply.contains("<error"), is_lenient, "{reply}");
        }
        run(
            &server,
            &format!("room create {OPEN} --owner bob@localhost"),
        );
        run(
            &server,
            &format!("room post {OPEN} --from bob@localhost | by bob"),
        );
        run(&server, "user delete bob@localhost");
        let room = run(&server, &format!("room export {OPEN}"));
        assert_eq!(count(&room, "by bob"), usize::from(is_lenient));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_rooms_and_services_are_addressed_even_after_their_host_is_removed() {
    let server = Server::start(options()).await.unwrap();
    let room = "old@conference.gone.example";
    run(&server, "host add gone.example");
    run(
        &server,
        &format!("room create {room} --owner bob@localhost"),
    );
    run(&server, "host remove gone.example --yes");
    assert_eq!(
        run(&server, "room list gone.example")["rooms"],
        json!([room])
    );
    for line in [
        format!("room post {room} hi"),
        format!("room configure {room} roomname=x"),
        "room list unknown.example".to_owned(),
    ] {
        assert_eq!(try_run(&server, &line).0, 3, "{line}");
    }
    run(&server, &format!("room destroy {room}"));
    for jid in [
        room,
        "alice@localhost",
        "localhost",
        "conference.localhost",
        "unknown.example",
    ] {
        let (status, answer) =
            request(&server, "admin", "destroy_room", &json!({"jid": jid})).await;
        assert_eq!(status, 409, "{jid}: {answer}");
        assert_eq!(try_run(&server, &format!("room show {jid}")).0, 3, "{jid}");
        let is_listed = try_run(&server, &format!("pubsub list {jid}")).0 == 0;
        assert_eq!(is_listed, jid == "alice@localhost", "{jid}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_administrator_creates_the_node_of_a_block_list() {
    let mut options = options();
    options.extra += "[[abuse.block_list]]\nnode = 'pubsub.localhost/blocked'\n";
    let server = Server::start(options).await.unwrap();
    for (user, node, outcome) in [
        ("alice", "blocked", "<forbidden"),
        ("alice", "other", "type='result'"),
        ("carol", "blocked", "type='result'"),
    ] {
        let mut client = online(&server, user, node).await;
        let item = publish(NEWS, node, "spam.example");
        client.send(item).await.unwrap();
        let answer = expect(&mut client, "id='p'").await;
        assert!(answer.contains(outcome), "{answer}");
    }
}

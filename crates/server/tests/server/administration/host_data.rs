//! Reserved names, messages of the day, posts to rooms and pubsub nodes.

use rookery_testkit::{Client, Cluster, Server, ServerOptions};
use serde_json::json;

use super::fixture::{column, expect, online, options, options_with, register, run, try_run};

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

async fn set(client: &mut Client, to: &str, payload: &str) -> String {
    client
        .send(format!("<iq type='set' id='s' to='{to}'>{payload}</iq>"))
        .await
        .unwrap();
    expect(client, "id='s'").await
}

#[tokio::test(flavor = "multi_thread")]
async fn reserved_names_and_the_message_of_the_day_survive_a_restart() {
    let mut options = options_with("registration = true");
    options.extra = options
        .extra
        .replace("[auth]\n", "[auth]\nreserve_deleted_names = true\n");
    let mut server = Server::start(options).await.unwrap();
    let mut bob = online(&server, "bob", "pc").await;
    set(
        &mut bob,
        "localhost",
        "<query xmlns='jabber:iq:register'><remove/></query>",
    )
    .await;
    drop(bob);
    run(&server, "user delete carol@localhost");
    run(&server, "motd set localhost stored");
    run(
        &server,
        "room create hall@conference.localhost --owner alice@localhost",
    );
    for line in [
        "user delete nobody@localhost",
        "user delete localhost",
        "room show localhost",
    ] {
        assert_eq!(try_run(&server, line).0, 3, "{line}");
    }
    server.terminate().await.unwrap();
    run(&server, "name reserve Dave@localhost");
    server.restart().await.unwrap();

    let names = run(&server, "name list localhost --after bob");
    assert_eq!(
        column(&names["names"], "jid"),
        ["carol@localhost", "dave@localhost"]
    );
    assert!(register(&server, "Bob", None).await.contains("<conflict"));
    let list = server.directory().join("list");
    std::fs::write(&list, "bob@localhost other-word").unwrap();
    assert_ne!(
        try_run(&server, &format!("user import | {}", list.display())).0,
        0
    );
    run(&server, "name release bob@localhost");
    assert!(
        register(&server, "bob", None)
            .await
            .contains("type='result'")
    );
    expect(&mut online(&server, "bob", "pc").await, "<body>stored").await;

    for command in ["create", "verify"] {
        let total = &run(&server, &format!("backup {command} | {}", list.display()))["total"];
        assert_eq!(
            [&total["accounts"], &total["rooms"], &total["services"]],
            [2, 1, 1]
        );
    }
    assert_eq!(run(&server, "check ready")["answer"], "passed");
    assert!(run(&server, "store schema")["sql"].is_string());
}

fn open_registration() -> ServerOptions {
    let mut options = options_with("registration = true\ninvitations = true");
    options.extra += "[features.registration]\naccounts_per_address = 100\n";
    options
}

async fn only_operators_reuse_a_deleted_name([first, second, third]: [&Server; 3]) {
    let mut bob = online(first, "bob", "pc").await;
    let remove = "<query xmlns='jabber:iq:register'><remove/></query>";
    set(&mut bob, "localhost", remove).await;
    run(second, "user delete alice@localhost");
    let invitation = run(first, "invitation create localhost");
    let uri = invitation["uri"].as_str().unwrap();
    let token = uri.rsplit("preauth=").next();
    for (name, token) in [("Bob", None), ("a1ice", None), ("alice", token)] {
        let answer = register(third, name, token).await;
        assert!(answer.contains("<conflict"), "{name}: {answer}");
    }
    assert_eq!(try_run(first, "invitation create bob@localhost").0, 3);
    let deleted = run(first, "name list localhost --deleted");
    assert_eq!(
        column(&deleted["names"], "jid"),
        ["alice@localhost", "bob@localhost"]
    );

    run(second, "user add alice@localhost --password other-word");
    let deleted = run(first, "name list localhost --deleted");
    assert_eq!(column(&deleted["names"], "jid"), ["bob@localhost"]);
    run(second, "name release bob@localhost");
    assert_eq!(try_run(second, "name release bob@localhost").0, 3);
    assert!(
        register(third, "bob", token)
            .await
            .contains("type='result'")
    );
    run(first, "user delete bob@localhost");
    assert!(register(third, "bob", None).await.contains("<conflict"));
}

#[tokio::test(flavor = "multi_thread")]
async fn users_cannot_take_a_deleted_name() {
    let server = Server::start(open_registration()).await.unwrap();
    only_operators_reuse_a_deleted_name([&server; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn users_cannot_take_a_deleted_name_on_any_node() {
    let cluster = Cluster::start(3, open_registration()).await.unwrap();
    only_operators_reuse_a_deleted_name([0, 1, 2].map(|it| &cluster.nodes[it])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_address_has_one_limit_of_registrations_on_all_nodes() {
    let options = options_with("registration = true");
    let cluster = Cluster::start(2, options).await.unwrap();
    for (number, name) in ["dave", "erin", "frank", "grace"].iter().enumerate() {
        let answer = register(&cluster.nodes[number % 2], name, None).await;
        assert_eq!(answer.contains("type='result'"), number < 3, "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn changes_on_one_node_apply_on_all() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let nodes @ [first, second, _] = [0, 1, 2].map(|index| &cluster.nodes[index]);
    each_user_gets_a_message_once(nodes).await;
    let mut carol = online(first, "carol", "pc").await;
    post_to_a_room(nodes, &mut carol).await;
    delete_pubsub_nodes(nodes, &mut carol).await;
    run(first, "user delete bob@localhost --reserve");
    let (code, _, errors) = try_run(second, "user add bob@localhost --password other-word");
    assert!(code == 3 && errors.contains("reserved"), "{errors}");
}

async fn each_user_gets_a_message_once([first, second, third]: [&Server; 3]) {
    run(first, "motd set example.org elsewhere");
    run(first, "motd set localhost hello --welcome");
    run(first, "motd set localhost <one>");
    let mut alice = online(second, "alice", "pc").await;
    assert!(expect(&mut alice, "<body>").await.contains("&lt;one"));
    run(first, "motd set localhost <one>");
    let _phone = online(third, "alice", "phone").await;

    run(
        first,
        &format!("user add dave@localhost --password {}", Server::PASSWORD),
    );
    let mut dave = online(second, "dave", "pc").await;
    expect(&mut dave, "<body>hello").await;
    expect(&mut dave, "&lt;one").await;

    run(third, "motd set localhost two");
    for (name, client) in [("alice", &mut alice), ("dave", &mut dave)] {
        let _tablet = online(first, name, "tablet").await;
        assert!(expect(client, "<body>").await.contains("<body>two"));
    }
    run(third, "motd delete localhost");
    assert!(run(first, "motd show localhost")["body"].is_null());
}

async fn post_to_a_room(nodes: [&Server; 3], carol: &mut Client) {
    let room = "hall@conference.localhost";
    assert_eq!(try_run(nodes[0], &format!("room post {room} lost")).0, 3);
    run(
        nodes[0],
        &format!("room create {room} --owner alice@localhost"),
    );
    run(nodes[0], &format!("room post {room} history"));
    carol
        .send(format!(
            "<presence to='{room}/carol'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        ))
        .await
        .unwrap();
    assert!(expect(carol, "<body>").await.contains("history"));
    for node in nodes {
        run(node, &format!("room post {room} <live>"));
        assert!(
            expect(carol, "&lt;live")
                .await
                .contains(&format!("from='{room}'"))
        );
    }
}

async fn delete_pubsub_nodes(nodes: [&Server; 3], carol: &mut Client) {
    for (node, jid) in nodes
        .iter()
        .flat_map(|node| [(node, "pubsub.localhost"), (node, "carol@localhost")])
    {
        for request in [
            "<create node='news'/>",
            "<subscribe node='news' jid='carol@localhost/pc'/>",
        ] {
            set(
                carol,
                jid,
                &format!("<pubsub xmlns='{PUBSUB}'>{request}</pubsub>"),
            )
            .await;
        }
        let list = format!("pubsub list {jid}");
        assert_eq!(column(&run(node, &list)["nodes"], "node"), ["news"]);
        run(node, &format!("pubsub delete {jid} news"));
        expect(carol, "<delete node='news'").await;
        assert_eq!(run(node, &list)["nodes"], json!([]));
    }
    assert_eq!(
        try_run(nodes[0], "pubsub delete pubsub.localhost news").0,
        3
    );
}

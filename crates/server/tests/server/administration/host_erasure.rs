//! Exports and erases hosts, and checks that the next customer with the domain inherits nothing.

use std::fs;

use rookery_testkit::{Client, Cluster, Server, http};
use serde_json::{Value, json};

use super::fixture::{TENANT, expect, online, options, request, run, try_run, until};
use super::host_policy::upload;
use super::hosts::{HOST, JOIN, add_eve, eve};
use super::tokens;

pub(super) const ERASE: &str = "host remove shop.example --erase --yes";
const DEN: &str = "den@conference.shop.example";
const HALL: &str = "hall@conference.localhost";

async fn create_node(client: &mut Client) {
    let create =
        "<pubsub xmlns='http://jabber.org/protocol/pubsub'><create node='old-node'/></pubsub>";
    client
        .send(format!(
            "<iq type='set' id='n' to='pubsub.{HOST}'>{create}</iq>"
        ))
        .await
        .unwrap();
    assert!(expect(client, "id='n'").await.contains("type='result'"));
}

/// Gives the host one of everything, and its user a contact and an affiliation at `localhost`.
pub(super) async fn fill(server: &Server) -> Client {
    add_eve(server);
    for line in [
        r"user add john\40corp.com@shop.example --password other-word",
        &format!("room create {DEN} --owner eve@shop.example"),
        &format!("room post {DEN} old-post"),
        "motd set shop.example old-welcome --welcome",
        "name reserve old-name@shop.example",
        "invitation create shop.example",
        "group set shop.example staff --label old-label",
        "group add shop.example staff eve@shop.example --names old-member",
        r"group add shop.example staff john\40corp.com@shop.example",
        "host quota shop.example --accounts 50",
    ] {
        run(server, line);
    }
    for (operation, body) in [
        (
            "set_contact",
            json!({ "jid": "alice@localhost", "contact": "eve@shop.example", "mutual": true }),
        ),
        (
            "set_affiliation",
            json!({ "jid": HALL, "user": "eve@shop.example", "affiliation": "admin" }),
        ),
        (
            "send_message",
            json!({ "from": "bob@localhost", "to": "eve@shop.example", "body": "old-message" }),
        ),
    ] {
        let (status, answer) = request(server, "admin", operation, &body).await;
        assert_eq!(status, 200, "{operation}: {answer}");
    }
    let mut client = eve(server, &server.trust(&[]).unwrap()).await;
    create_node(&mut client).await;
    client
}

pub(super) fn prepare(server: &Server) {
    run(
        server,
        &format!("room create {HALL} --owner alice@localhost"),
    );
    run(server, "host add shop.example");
}

/// Whether Eve has her affiliation and her subscription at `localhost`.
fn rights_elsewhere(server: &Server) -> [bool; 2] {
    [
        run(server, &format!("room show {HALL}"))
            .to_string()
            .contains("eve@"),
        run(server, "roster list alice@localhost")
            .to_string()
            .contains("both"),
    ]
}

async fn assert_nothing_is_inherited(server: &Server) {
    assert_eq!(
        run(server, "host add shop.example"),
        json!({ "answer": "done" })
    );
    assert_is_empty(server).await;
}

/// Checks that the host is empty also in the nodes' memory, and erases it.
async fn assert_is_empty(server: &Server) {
    assert_eq!(rights_elsewhere(server), [false; 2]);
    assert_eq!(
        run(server, "invitation list shop.example")["invitations"],
        json!([])
    );
    assert_eq!(run(server, "group list shop.example")["groups"], json!([]));
    add_eve(server);
    let export = run(server, "host export shop.example");
    assert!(export["host"]["max_accounts"].is_null());
    assert!(
        !["old-", "john", "alice@"]
            .iter()
            .any(|it| export.to_string().contains(it)),
        "{export}"
    );
    let mut client = eve(server, &server.trust(&[]).unwrap()).await;
    client
        .send("<iq type='get' id='r'><query xmlns='jabber:iq:roster'/></iq>")
        .await
        .unwrap();
    assert!(!expect(&mut client, "id='r'").await.contains("<item"));
    client
        .send(format!("<presence to='{DEN}/eve'>{JOIN}"))
        .await
        .unwrap();
    assert!(
        expect(&mut client, "code='110'")
            .await
            .contains("code='201'")
    );
    assert!(
        !run(server, "host export shop.example")
            .to_string()
            .contains("old-")
    );
    create_node(&mut client).await;
    run(server, ERASE);
    let file = server.directory().join("backup");
    let summary = run(server, &format!("backup create | {}", file.display())).to_string();
    assert!(
        summary.contains("localhost") && !summary.contains(HOST),
        "{summary}"
    );
}

async fn erase_served([first, second, third]: [&Server; 3]) {
    prepare(first);
    let (mut client, token) = (fill(second).await, tokens::create(first, HOST));
    let mut alice = online(third, "alice", "pc").await;
    alice
        .send(format!("<presence to='{DEN}/alice'>{JOIN}"))
        .await
        .unwrap();
    expect(&mut alice, "code='110'").await;
    assert_ne!(try_run(first, "host remove shop.example --erase").0, 0);
    assert_eq!(rights_elsewhere(first), [true; 2]);
    assert_eq!(
        run(first, ERASE),
        json!({ "answer": "done", "erased_accounts": 2, "erased_rooms": 1 })
    );
    expect(&mut client, "host-gone").await;
    expect(&mut alice, "<destroy").await;
    assert_eq!(rights_elsewhere(first), [false; 2]);
    assert_nothing_is_inherited(third).await;
    run(first, "host add shop.example");
    assert!(!tokens::works(second, &token).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erased_host_leaves_nothing() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(erase_served([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_erased_host_leaves_nothing_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(erase_served([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_erasure_that_a_node_does_not_answer_leaves_the_host_unchanged() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, _, third] = [0, 1, 2].map(|it| &cluster.nodes[it]);
    run(first, "host add shop.example");
    third.signal("STOP").unwrap();
    let (code, _, error) = try_run(first, ERASE);
    third.signal("CONT").unwrap();
    assert!(code != 0 && error.contains("did not answer"), "{error}");
    assert_eq!(run(first, "host show shop.example")["state"], "active");
}

async fn erase_removed([first, second, third]: [&Server; 3]) {
    prepare(first);
    let (_eve, token) = (fill(second).await, tokens::create(first, HOST));
    let _alice = online(third, "alice", "pc").await;
    let warnings = run(first, "host remove shop.example --yes").to_string();
    assert!(
        warnings.contains("accounts, rooms, a pubsub service, records"),
        "{warnings}"
    );
    assert!(!tokens::works(third, &token).await);
    assert_eq!(run(third, ERASE)["erased_accounts"], 2);
    // The domain may be at another server now, with a live user of that name.
    assert_eq!(rights_elsewhere(first), [true; 2]);
    assert_nothing_is_inherited(second).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_host_is_erased_without_acting_in_its_name() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(erase_removed([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_removed_host_is_erased_without_acting_in_its_name_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(erase_removed([0, 1, 2].map(|it| &cluster.nodes[it]))).await;
}

async fn choose_for_earlier_data([first, second, third]: [&Server; 3]) {
    prepare(first);
    drop(fill(second).await);
    run(first, "host remove shop.example --yes");
    let (status, answer) = request(second, "admin", "add_host", &json!({ "host": HOST })).await;
    assert_eq!((status, &answer["code"]), (409, &json!("host_has_data")));
    for refused in [
        "shop.example --keep --erase",
        "shop.example --erase --options unknown=1",
        "shop.example --erase --after erasing",
        "conference.shop.example",
        "pubsub.shop.example --erase",
    ] {
        assert_ne!(try_run(third, &format!("host add {refused}")).0, 0);
    }
    assert!(!run(first, "host list").to_string().contains(HOST));

    run(third, "host add shop.example --keep");
    assert_eq!(try_run(first, "host add shop.example --erase").0, 3);
    drop(eve(first, &first.trust(&[]).unwrap()).await);
    run(first, "host remove shop.example --yes");
    let added = run(second, "host add shop.example --erase");
    assert_eq!(added["erased_accounts"], 2);
    assert_is_empty(third).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_domain_with_earlier_data_is_added_only_with_a_choice() {
    let server = Server::start(options()).await.unwrap();
    Box::pin(choose_for_earlier_data([&server; 3])).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_domain_with_earlier_data_is_added_only_with_a_choice_in_a_cluster() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    Box::pin(choose_for_earlier_data(
        [0, 1, 2].map(|it| &cluster.nodes[it]),
    ))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn any_one_kind_of_earlier_data_needs_a_choice() {
    let mut server = Server::start(options()).await.unwrap();
    for line in [
        "group set shop.example staff",
        "invitation create shop.example",
        &format!("room create {DEN} --owner alice@localhost"),
    ] {
        run(&server, "host add shop.example --erase");
        run(&server, line);
        run(&server, "host remove shop.example");
        assert_eq!(try_run(&server, "host add shop.example").0, 3, "{line}");
    }

    // A host that leaves the configuration file keeps its stored tokens.
    let token = tokens::create(&server, "example.org");
    server.terminate().await.unwrap();
    let file = server.directory().join("rookery.toml");
    let settings = fs::read_to_string(&file).unwrap();
    fs::write(
        &file,
        settings.replace("[[host]]\nname = \"example.org\"\n", ""),
    )
    .unwrap();
    server.restart().await.unwrap();
    assert!(
        try_run(&server, "host add example.org")
            .2
            .contains("stored tokens")
    );
    run(&server, "host add example.org --erase");
    assert!(!tokens::works(&server, &token).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_account_deleted_after_its_host_loses_its_rights_when_the_file_serves_the_domain() {
    let server = Server::start(options()).await.unwrap();
    prepare(&server);
    drop(fill(&server).await);
    run(&server, "host remove shop.example --yes");
    run(&server, "user delete eve@shop.example");
    assert_eq!(rights_elsewhere(&server), [true; 2]);
    let file = server.directory().join("rookery.toml");
    fs::write(
        &file,
        fs::read_to_string(&file).unwrap() + "[[host]]\nname = 'shop.example'\n",
    )
    .unwrap();
    server.signal("HUP").unwrap();
    until(&server, "host search shop", |it| {
        it["hosts"][0]["state"] == "suspended"
    })
    .await;
    run(&server, "host resume shop.example");
    assert_eq!(run(&server, "host show shop.example")["state"], "active");
    assert_eq!(rights_elsewhere(&server), [false; 2]);
    assert!(
        !try_run(&server, &format!("room show {DEN}"))
            .1
            .contains("eve@")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_erasure_keeps_the_host_closed_and_continues_after_a_crash() {
    let mut server = Server::start(options()).await.unwrap();
    prepare(&server);
    let file = upload(&server, &mut fill(&server).await, HOST).await;
    let [uploads, moved] = ["uploads", "moved"].map(|it| server.data().join(it));
    fs::rename(&uploads, &moved).unwrap();
    fs::write(&uploads, "not a directory").unwrap();
    assert_ne!(try_run(&server, ERASE).0, 0);
    server.kill().unwrap();
    fs::remove_file(&uploads).unwrap();
    fs::rename(&moved, &uploads).unwrap();
    server.restart().await.unwrap();
    assert_eq!(run(&server, "host show shop.example")["state"], "erasing");
    for line in ["host resume shop.example", "host add shop.example"] {
        assert!(try_run(&server, line).2.contains("partly erased"));
    }
    run(&server, ERASE);
    assert_eq!(
        http::request(server.http, "GET", &file, "", b"")
            .await
            .unwrap()
            .status,
        404
    );
    assert_nothing_is_inherited(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_hits_only_the_named_host_even_without_a_server() {
    let mut server = Server::start(options()).await.unwrap();
    prepare(&server);
    drop(fill(&server).await);
    run(&server, "host add a.shop.example");
    run(&server, "user add eve@a.shop.example --password other-word");
    assert_ne!(try_run(&server, &format!("{ERASE} --after erasing")).0, 0);
    run(&server, "host remove shop.example --yes");
    for host in [
        "localhost",
        "conference.localhost",
        "conference.shop.example",
        "pubsub.shop.example",
        "hosts.invalid",
        "example",
    ] {
        let body = json!({ "host": host, "erase": true, "confirmed": true });
        assert_eq!(
            request(&server, "admin", "remove_host", &body).await.0,
            409,
            "{host}"
        );
    }
    run(&server, "host add shop.example --keep");
    server.terminate().await.unwrap();
    run(&server, ERASE);
    assert_eq!(
        run(&server, "host remove a.shop.example --erase --yes")["erased_accounts"],
        1
    );
    server.restart().await.unwrap();
    assert_nothing_is_inherited(&server).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_each_kind_of_data_once_and_stays_within_its_host() {
    let server = Server::start(options()).await.unwrap();
    prepare(&server);
    drop(fill(&server).await);
    run(&server, "host suspend shop.example");
    let mut page = run(&server, "host export shop.example --limit 1");
    let mut all = page.to_string();
    while let Some(next) = page["next"].as_str() {
        page = run(
            &server,
            &format!("host export shop.example --limit 1 --after | {next}"),
        );
        all += &page.to_string();
    }
    for text in [
        "old-post",
        "old-welcome",
        "old-name",
        "old-message",
        "old-label",
        "old-member",
    ] {
        assert_eq!(all.matches(text).count(), 1, "{text}: {all}");
    }
    assert!(all.contains("old-node") && all.contains("40corp"), "{all}");
    for foreign in [
        "eve@shop.example",
        DEN,
        "pubsub.shop.example",
        "hosts.invalid",
    ] {
        let path = format!("export_host?after={foreign}");
        assert_eq!(request(&server, TENANT, &path, &Value::Null).await.0, 400);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_between_deletions_leaves_no_rights_at_other_hosts() {
    let mut server = Server::start(options()).await.unwrap();
    prepare(&server);
    for number in 0..40 {
        let jid = format!("user{number}@{HOST}");
        for (operation, fields) in [
            (
                "add_user",
                json!({ "jid": jid, "password": Server::PASSWORD }),
            ),
            (
                "set_affiliation",
                json!({ "jid": HALL, "user": jid, "affiliation": "admin" }),
            ),
        ] {
            assert_eq!(request(&server, "admin", operation, &fields).await.0, 200);
        }
    }
    let erase = json!({ "host": HOST, "erase": true, "confirmed": true });
    let first = format!("user_exists?jid=user0@{HOST}");
    tokio::select! {
        _ = request(&server, "admin", "remove_host", &erase) => {}
        () = async { while request(&server, "admin", &first, &Value::Null).await.1["exists"] == true {} } => {}
    }
    server.kill().unwrap();
    server.restart().await.unwrap();
    // This is refused if the erasure ended before the kill.
    let (_, output, _) = try_run(&server, ERASE);
    assert!(!output.contains("may have moved"), "{output}");
    assert!(
        !run(&server, &format!("room show {HALL}"))
            .to_string()
            .contains(HOST)
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_cannot_report_the_deletion_of_anothers_account() {
    let server = Server::start(options()).await.unwrap();
    prepare(&server);
    drop(fill(&server).await);
    for to in ["alice@localhost", HALL] {
        let xml = format!(
            "<presence type='unsubscribed' to='{to}'><item xmlns='jabber:iq:roster' jid='eve@{HOST}'/></presence>"
        );
        let notice = json!({ "from": "example.org", "xml": xml });
        assert_eq!(
            request(&server, "admin", "send_stanza", &notice).await.0,
            200
        );
    }
    assert_eq!(rights_elsewhere(&server), [true, true]);
}

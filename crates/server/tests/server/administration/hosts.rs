//! Adds, changes and removes hosts while the server runs.

use std::fs;

use rookery_testkit::{Client, Cluster, Server, TestCertificateAuthority, TestTlsConnector};
use serde_json::{Value, json};

use super::fixture::{TENANT, column, expect, online, options, request, run, try_run, until};

pub(super) const HOST: &str = "shop.example";
pub(super) const JOIN: &str = "<x xmlns='http://jabber.org/protocol/muc'/></presence>";

/// Writes a certificate for `host` and its key, and returns the options that name the files.
pub(crate) fn certificate_files(
    server: &Server,
    authority: &TestCertificateAuthority,
    host: &str,
) -> String {
    let issued = authority.issue(host).unwrap();
    let [chain, key] = ["fullchain.pem", "privkey.pem"].map(|name| server.directory().join(name));
    fs::write(&chain, issued.certificate).unwrap();
    fs::write(&key, issued.key).unwrap();
    format!("--certificate {} --key {}", chain.display(), key.display())
}

pub(super) async fn eve(server: &Server, trust: &TestTlsConnector) -> Client {
    let mut client = Client::log_in(server.c2s, trust, "eve", HOST, Server::PASSWORD, "pc")
        .await
        .unwrap();
    client.become_available(0).await.unwrap();
    client
}

pub(super) fn add_eve(server: &Server) {
    run(
        server,
        &format!("user add eve@{HOST} --password {}", Server::PASSWORD),
    );
}

/// Opens an encrypted stream to the host, and returns it with its features.
pub(super) async fn stream(server: &Server, trust: &TestTlsConnector) -> (Client, String) {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open(HOST).await.unwrap();
    client.start_tls(trust, HOST).await.unwrap();
    let features = client.open(HOST).await.unwrap().to_bytes("");
    (client, String::from_utf8(features.to_vec()).unwrap())
}

/// Turns on one option through each node at the same time. None may be lost.
async fn configure_at_once(nodes: [&Server; 3]) {
    let names = ["registration", "invitations", "user_search"];
    let configure = async |index: usize| {
        let body = json!({ "host": HOST, "options": [format!("{}=true", names[index])] });
        request(nodes[index], "admin", "configure_host", &body)
            .await
            .0
    };
    assert_eq!(
        tokio::join!(configure(0), configure(1), configure(2)),
        (200, 200, 200)
    );
    let shown = run(nodes[0], "host show shop.example");
    for name in names {
        assert!(
            shown["options"]
                .as_array()
                .unwrap()
                .contains(&json!({ "option": name, "value": "true" })),
            "{shown}"
        );
    }
}

/// Chats with the new host's user, asks its services, and joins both users to one of its rooms.
async fn use_services(server: &Server, alice: &mut Client, client: &mut Client) {
    alice.tell("eve@shop.example", "hello").await.unwrap();
    expect(client, "hello").await;
    for service in ["conference", "pubsub", "upload"] {
        let query = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
        client
            .send(format!(
                "<iq type='get' id='info' to='{service}.{HOST}'>{query}</iq>"
            ))
            .await
            .unwrap();
        assert!(expect(client, "id='info'").await.contains("<identity"));
    }
    run(
        server,
        "room create den@conference.shop.example --owner eve@shop.example",
    );
    for (user, nick) in [(alice, "alice"), (client, "eve")] {
        user.send(format!(
            "<presence to='den@conference.{HOST}/{nick}'>{JOIN}"
        ))
        .await
        .unwrap();
        expect(user, "code='110'").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_host_is_added_changed_and_removed_on_all_nodes() {
    let mut cluster = Cluster::start(2, options()).await.unwrap();
    let [old, new] = ["old", "new"].map(|name| TestCertificateAuthority::new(name).unwrap());
    let files = certificate_files(&cluster.nodes[0], &old, HOST);
    assert_eq!(
        run(&cluster.nodes[0], &format!("host add Shop.Example {files}")),
        json!({ "answer": "done" })
    );
    add_eve(&cluster.nodes[1]);
    cluster.grow().await.unwrap();
    let [first, second, third] = &cluster.nodes[..] else {
        panic!()
    };
    let (mut alice, trust) = (online(first, "alice", "pc").await, old.trust(&[]).unwrap());
    let mut client = eve(third, &trust).await;
    use_services(second, &mut alice, &mut client).await;

    assert!(!stream(second, &trust).await.1.contains("iq-register"));
    configure_at_once([first, second, third]).await;
    run(
        third,
        &format!(
            "host certificate {HOST} {}",
            certificate_files(third, &new, HOST)
        ),
    );
    let trust = new.trust(&[]).unwrap();
    let (mut late, features) = stream(second, &trust).await;
    assert!(features.contains("iq-register"), "{features}");
    late.authenticate("eve", Server::PASSWORD).await.unwrap();
    late.open(HOST).await.unwrap();

    assert_ne!(try_run(first, "host remove shop.example").0, 0);
    client.ping(HOST).await.unwrap();
    run(first, "host remove shop.example --yes");
    expect(&mut client, "host-gone").await;
    assert!(expect(&mut alice, "unavailable").await.contains("/eve"));
    assert!(
        expect(&mut alice, "This service has closed")
            .await
            .contains("code='110'")
    );
    late.bind("late").await.unwrap_err();
    alice.tell("eve@shop.example", "anyone?").await.unwrap();
    expect(&mut alice, "type='error'").await;
    for node in &cluster.nodes {
        assert_eq!(node.metric("rookery_hosts").await.unwrap(), Some(2.0));
    }

    // The data returns with the host, which now has the development certificate.
    assert_eq!(try_run(second, "host add shop.example").0, 3);
    run(second, "host add shop.example --keep");
    drop(eve(first, &first.trust(&[]).unwrap()).await);
    let room = "room show den@conference.shop.example";
    assert_eq!(
        column(&run(third, room)["affiliations"], "jid"),
        ["eve@shop.example"]
    );
    run(third, "user delete eve@shop.example");
    assert!(!try_run(third, room).1.contains("eve@"));
}

#[tokio::test(flavor = "multi_thread")]
async fn hosts_come_from_the_store_and_from_a_reloaded_file() {
    let mut server = Server::start(options()).await.unwrap();
    server.terminate().await.unwrap();
    run(&server, "host add shop.example --options user_search=true");
    add_eve(&server);
    assert_ne!(try_run(&server, "user delete hosts.invalid").0, 0);
    server.restart().await.unwrap();
    let mut client = eve(&server, &server.trust(&[]).unwrap()).await;
    run(&server, "host add a.shop.example");
    assert!(
        !run(&server, "host show shop.example")["services"]
            .to_string()
            .contains(".a.shop")
    );
    run(&server, "host remove a.shop.example");
    let shown = run(&server, "host show shop.example");
    assert_eq!(shown["source"], "store");
    assert!(
        shown["options"]
            .as_array()
            .unwrap()
            .contains(&json!({ "option": "user_search", "value": "true" }))
    );

    let file = server.directory().join("rookery.toml");
    let more = "[[host]]\nname = 'new.example'\n[[host]]\nname = 'shop.example'\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + more).unwrap();
    server.signal("HUP").unwrap();
    until(&server, "host show shop.example", |it| {
        it["source"] == "file"
    })
    .await;
    assert_eq!(
        client.ping("new.example").await.unwrap().attribute("type"),
        Some("result")
    );
    let page = run(&server, "host search .example --limit 1");
    assert_eq!(column(&page["hosts"], "host"), ["new.example"]);
    assert_eq!(
        column(
            &run(&server, "host search --after new.example")["hosts"],
            "host"
        ),
        [HOST]
    );
    // The development certificate names all hosts.
    let (status, own) = request(&server, TENANT, "show_host", &Value::Null).await;
    assert!(
        status == 200 && !own.to_string().contains("example"),
        "{own}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_host_is_refused_and_changes_nothing() {
    let server = Server::start(options()).await.unwrap();
    let authority = TestCertificateAuthority::new("CA").unwrap();
    let [own, other] = [HOST, "other.example"].map(|host| authority.issue(host).unwrap());
    let with = |certificate: &str, key: &str| json!({ "host": HOST, "certificate": certificate, "key": key });
    for (field, body) in [
        ("host", json!({ "host": "a@shop.example" })),
        ("host", json!({ "host": "shop example" })),
        (
            "options",
            json!({ "host": HOST, "options": ["tls.key=key.pem"] }),
        ),
        (
            "key",
            json!({ "host": HOST, "certificate": own.certificate }),
        ),
        ("key", with(&own.certificate, &other.key)),
        ("certificate", with(&own.key, &own.certificate)),
        ("certificate", with(&other.certificate, &other.key)),
    ] {
        let (status, answer) = request(&server, "admin", "add_host", &body).await;
        assert_eq!(
            (status, answer["field"].as_str()),
            (400, Some(field)),
            "{answer}"
        );
    }
    for host in ["localhost", "conference.localhost", "hosts.invalid"] {
        for operation in ["add_host", "remove_host"] {
            assert_eq!(
                request(&server, "admin", operation, &json!({ "host": host }))
                    .await
                    .0,
                409
            );
        }
    }
    assert_eq!(
        run(&server, "host list")["hosts"],
        json!(["example.org", "localhost"])
    );
    assert!(!server.log().contains("PRIVATE KEY"));
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_many_concurrent_hosts_is_served_when_its_request_returns() {
    let server = Server::start(options()).await.unwrap();
    let add = async |number: usize| {
        let body = json!({ "host": format!("{number}.bücher.example") });
        assert_eq!(request(&server, "admin", "add_host", &body).await.0, 200);
        let search = format!("search_hosts?query={number}.xn--bcher-kva.example");
        let found = request(&server, "admin", &search, &Value::Null).await.1;
        assert_eq!(column(&found["hosts"], "host"), [&body["host"]]);
    };
    futures_util::future::join_all((10..26).map(add)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_a_host_with_anonymous_users_needs_confirmation() {
    let server = Server::start(options()).await.unwrap();
    run(
        &server,
        "host add shop.example --options auth.anonymous=true",
    );
    let (mut guest, _) = stream(&server, &server.trust(&[]).unwrap()).await;
    guest
        .send("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='ANONYMOUS'>=</auth>")
        .await
        .unwrap();
    expect(&mut guest, "success").await;
    guest.open(HOST).await.unwrap();
    guest.bind("web").await.unwrap();
    let (code, _, error) = try_run(&server, "host remove shop.example");
    assert!(code != 0 && error.contains("anonymous users"), "{error}");
    run(&server, "host remove shop.example --yes");
    expect(&mut guest, "host-gone").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_accounts_of_a_removed_host_are_listed_but_not_its_rooms() {
    let server = Server::start(options()).await.unwrap();
    run(&server, "host add shop.example");
    add_eve(&server);
    run(
        &server,
        "room create den@conference.shop.example --owner eve@shop.example",
    );
    run(&server, "host remove shop.example --yes");
    assert_eq!(
        run(&server, "user list shop.example")["users"],
        json!(["eve@shop.example"])
    );
    assert_ne!(try_run(&server, "user list conference.shop.example").0, 0);
}

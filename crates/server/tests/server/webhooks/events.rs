//! Which events are sent, and how they reach a service that fails.

use std::collections::HashSet;
use std::fs;

use rookery_testkit::{
    Client, Cluster, MockHttpService, Server, TestCertificateAuthority, free_address,
};
use tokio::net::TcpSocket;

use super::{
    Backend, ROOM, accept, enable_resumption, next_body, online, options, response, resume, run,
    secret, until_text, verified,
};

const QUEUED: &str = "rookery_webhook_queue_events";
const CONNECTION_ERRORS: &str =
    r#"rookery_webhook_requests_total{kind="events",result="connection"}"#;

async fn set(client: &mut Client, to: &str, payload: &str) {
    let request = format!("<iq type='set' id='set' to='{to}'>{payload}</iq>");
    let answer = client.ask("set", request).await.unwrap();
    assert_eq!(answer.attribute("type"), Some("result"), "{answer:?}");
}

async fn join(client: &mut Client, nick: &str) {
    let presence = format!(
        "<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    client.send(presence).await.unwrap();
    until_text(client, "<subject").await;
}

async fn post(client: &mut Client, body: &str) {
    let message = format!("<message to='{ROOM}' type='groupchat'><body>{body}</body></message>");
    client.send(message).await.unwrap();
    until_text(client, body).await;
}

async fn until_counted(server: &Server, metric: &str) {
    let counted = async { while server.metric(metric).await.unwrap() < Some(1.0) {} };
    tokio::time::timeout(std::time::Duration::from_secs(30), counted)
        .await
        .unwrap();
}

fn reload(server: &Server, old: &str, new: &str) {
    let path = server.directory().join("rookery.toml");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace(old, new)).unwrap();
    server.signal("HUP").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn three_nodes_report_each_event_once_also_across_a_drain() {
    let (mut backend, mut checks) = (Backend::start().await, Backend::start().await);
    let settings = format!(
        "url = '{}'\nbodies = true\ncheck = {{ url = '{}', timeout_milliseconds = 3000 }}",
        backend.http.url, checks.http.url
    );
    let mut cluster = Cluster::start(3, options(&settings)).await.unwrap();
    let (staying, leaving) = cluster.nodes.split_at_mut(2);
    let mut juliet = online(&staying[0], "juliet").await;
    let mut second_device = staying[1].log_in("juliet", "b").await.unwrap();
    second_device.become_available(0).await.unwrap();
    let mut romeo = online(&leaving[0], "romeo").await;
    join(&mut juliet, "j").await;
    let form = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
    set(&mut juliet, ROOM, form).await;
    post(&mut romeo, "not an occupant").await;
    join(&mut romeo, "r").await;
    join(&mut romeo, "renamed").await;
    post(&mut romeo, "before the drain").await;
    let stream = enable_resumption(&mut romeo).await;

    // The node drains while a message waits for its check.
    checks.until("check.message", 2).await;
    checks.http.answer_all(None);
    romeo.tell("juliet@localhost", "held").await.unwrap();
    let held = checks.http.next().await.unwrap();
    checks.http.answer_all(Some(accept()));
    let release = async move {
        romeo.closed().await.unwrap();
        held.answer(accept());
    };
    tokio::join!(backend.stop(&mut leaving[0]), release);
    assert_eq!(next_body(&mut second_device).await, "held");
    let mut romeo = resume(&staying[1], "romeo", &stream).await;
    post(&mut romeo, "after the drain").await;
    run(&staying[0], &["user", "delete", "romeo@localhost"]);
    drop(romeo);
    backend.until("room.left", 1).await;
    juliet.log_out().await.unwrap();
    backend.until("room.destroyed", 1).await;
    backend.until("session.logout", 2).await;
    for node in staying {
        node.until_metric(QUEUED, 0.0).await.unwrap();
    }
    while backend.http.has_request() {
        backend.read().await;
    }
    assert_cluster_events(&backend);
}

fn assert_cluster_events(backend: &Backend) {
    assert_eq!(backend.values("session.login", "address"), ["127.0.0.1"; 3]);
    let (began, ended) = (
        backend.values("session.login", "session"),
        backend.values("session.logout", "session"),
    );
    assert!(ended.len() == 2 && ended.iter().all(|it| began.contains(it)));
    assert_eq!(backend.values("message.sent", "body"), ["held"]);
    assert_eq!(
        backend.values("room.message", "body"),
        ["before the drain", "after the drain"]
    );
    assert_eq!(
        backend.values("room.created", "owner"),
        ["juliet@localhost"]
    );
    assert_eq!(backend.values("room.affiliation", "affiliation"), ["owner"]);
    assert_eq!(backend.values("room.configured", "room"), [ROOM]);
    assert_eq!(backend.values("room.joined", "nick"), ["j", "r"]);
    assert_eq!(
        backend.values("room.left", "jid"),
        ["romeo@localhost/a", "juliet@localhost/a"]
    );
    let ids: HashSet<_> = backend.events.iter().map(|it| it["id"].as_str()).collect();
    assert_eq!(ids.len(), backend.events.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_accepted_messages_are_reported_and_a_restart_repeats_nothing() {
    let mut backend = Backend::start().await;
    let mut options = options(&format!(
        "url = '{}'\n[archive]\nenabled = false\n[[component]]\nname = 'bot.localhost'\nsecret = 'long enough'",
        backend.http.url
    ));
    options.component = Some(free_address().unwrap());
    let mut server = Server::start(options).await.unwrap();
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let mut nurse = online(&server, "nurse").await;
    set(
        &mut nurse,
        "nurse@localhost",
        "<block xmlns='urn:xmpp:blocking'><item jid='romeo@localhost'/></block>",
    )
    .await;
    for to in ["nurse@localhost", "nobody@localhost", "bot.localhost"] {
        romeo.tell(to, "private").await.unwrap();
        until_text(&mut romeo, "<error").await;
    }
    nurse.log_out().await.unwrap();
    let typing = "<message to='juliet@localhost' type='chat'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>";
    romeo.send(typing).await.unwrap();
    // Juliet does not acknowledge this message, so it becomes an offline message when she logs out.
    enable_resumption(&mut juliet).await;
    romeo.tell("juliet@localhost/a", "private").await.unwrap();
    until_text(&mut juliet, "private").await;
    juliet.log_out().await.unwrap();
    backend.until("message.offline", 1).await;
    let stream = enable_resumption(&mut romeo).await;
    romeo.tell("juliet@localhost", "last").await.unwrap();
    backend.until("message.offline", 2).await;
    romeo.abort();

    backend.stop(&mut server).await;
    server.restart().await.unwrap();
    resume(&server, "romeo", &stream)
        .await
        .log_out()
        .await
        .unwrap();
    let mut juliet = server.log_in("juliet", "a").await.unwrap();
    juliet.send("<presence/>").await.unwrap();
    until_text(&mut juliet, "last").await;
    tokio::join!(backend.stop(&mut server), async move {
        until_text(&mut juliet, "system-shutdown").await
    });
    let recipients = ["bot.localhost", "juliet@localhost/a", "juliet@localhost"];
    assert_eq!(backend.values("message.sent", "to"), recipients);
    assert_eq!(backend.values("message.offline", "to"), recipients[1..]);
    assert_eq!(backend.values("session.login", "jid").len(), 4);
    assert_eq!(backend.values("session.logout", "jid").len(), 4);
    assert!(!format!("{:?}", backend.events).contains("private"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_service_gets_the_same_request_again() {
    let (mut backend, elsewhere) = (Backend::start().await, Backend::start().await);
    backend.http.answer_all(None);
    let mut options = options(&format!(
        "url = '{}/token-in-url'\nevents = ['message.sent']\nbodies = true\ntimeout_seconds = 1\nretry_seconds = 1",
        backend.http.url
    ));
    options.environment = [
        ("HTTP_PROXY", elsewhere.http.url.as_str()),
        ("NO_PROXY", ""),
    ]
    .map(|(name, value)| (name.to_owned(), value.to_owned()))
    .into();
    let server = Server::start(options).await.unwrap();
    let mut romeo = online(&server, "romeo").await;
    let redirect = format!(
        "HTTP/1.1 307 X\r\nlocation: {}\r\ncontent-length: 0\r\n\r\n",
        elsewhere.http.url
    );
    for failure in [
        response(500, "confidential"),
        "confidential\r\n\r\n".to_owned(),
        redirect,
    ] {
        romeo
            .tell("juliet@localhost", "confidential")
            .await
            .unwrap();
        let first = backend.http.next().await.unwrap();
        let sent = (first.headers["webhook-id"].clone(), verified(&first));
        first.answer(failure);
        let second = backend.http.next().await.unwrap();
        assert_eq!(
            (second.headers["webhook-id"].clone(), verified(&second)),
            sent
        );
        second.answer(accept());
    }
    // An empty response leaves the request waiting until it times out.
    for (answer, reason) in [(response(422, ""), "rejected"), (String::new(), "expired")] {
        romeo
            .tell("juliet@localhost", "confidential")
            .await
            .unwrap();
        backend.http.next().await.unwrap().answer(answer);
        let dropped = format!("rookery_webhook_events_dropped_total{{reason=\"{reason}\"}}");
        server.until_metric(&dropped, 1.0).await.unwrap();
    }
    assert!(!elsewhere.http.has_request());
    let log = server.log();
    assert!(log.contains("webhook request failed"), "{log}");
    for hidden in ["confidential", "token-in-url", &secret()] {
        assert!(!log.contains(hidden), "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ten_queues_of_events_for_a_dead_service_delay_nobody() {
    let not_listening = TcpSocket::new_v4().unwrap();
    not_listening.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let dead = format!("http://{}", not_listening.local_addr().unwrap());
    let (mut backend, checks) = (Backend::start().await, Backend::start().await);
    let settings = format!(
        "url = '{dead}'\nevents = ['message']\nbodies = true\nqueue_events = 200\nbatch_events = 50\ncheck.url = '{}'\ncheck.timeout_milliseconds = 3000\n[shutdown]\ntimeout_seconds = 5",
        checks.http.url
    );
    let mut server = Server::start(options(&settings)).await.unwrap();
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let bodies: Vec<_> = (0..2000).map(|it| it.to_string()).collect();
    let send = async {
        for body in &bodies {
            romeo.tell("juliet@localhost", body).await.unwrap();
        }
    };
    let receive = async {
        for body in &bodies {
            assert_eq!(next_body(&mut juliet).await, *body);
        }
    };
    tokio::join!(send, receive);
    server
        .until_metric("rookery_webhook_checks_total", 2000.0)
        .await
        .unwrap();
    server
        .until_metric("rookery_webhook_events_dropped_total", 1800.0)
        .await
        .unwrap();
    reload(&server, &dead, &backend.http.url);
    backend.until("message.sent", 200).await;
    assert_eq!(backend.values("message.sent", "body"), bodies[..200]);
    server
        .until_metric("rookery_webhook_queue_bytes", 0.0)
        .await
        .unwrap();

    // A stop retries at once, but does not wait for ever.
    backend.http.answer_all(Some(
        "HTTP/1.1 503 X\r\nretry-after: 30\r\ncontent-length: 0\r\n\r\n".to_owned(),
    ));
    romeo.tell("juliet@localhost", "unsent").await.unwrap();
    backend.read().await;
    drop((romeo, juliet));
    assert!(server.terminate().await.unwrap().success());
    assert!(backend.http.has_request());
    assert!(server.log().contains("webhook events dropped"));
}

#[tokio::test(flavor = "multi_thread")]
async fn https_needs_a_trusted_certificate_and_hosts_can_be_added() {
    let [authority, stranger] =
        ["provider", "stranger"].map(|it| TestCertificateAuthority::new(it).unwrap());
    let mut service = MockHttpService::start(Some(authority.issue("127.0.0.1").unwrap()))
        .await
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    let (ca, key) = (directory.path().join("ca"), directory.path().join("key"));
    fs::write(&ca, stranger.pem()).unwrap();
    fs::write(&key, secret() + "\n").unwrap();
    let mut options = options(&format!(
        "url = '{}'\nca = '{}'\nsecret_file = '{}'\nhosts = ['other.example']",
        service.url,
        ca.display(),
        key.display()
    ));
    options.extra = options.extra.replace(&secret(), "");
    let server = Server::start(options).await.unwrap();
    let _unreported = online(&server, "romeo").await;
    reload(&server, "other.example", "LocalHost");
    while !server.log().contains("certificates reloaded") {
        server.get("/readyz").await.unwrap();
    }
    let _reported = online(&server, "juliet").await;
    until_counted(&server, CONNECTION_ERRORS).await;
    fs::write(&ca, authority.pem()).unwrap();
    server.signal("HUP").unwrap();
    let events = verified(&service.next().await.unwrap());
    assert_eq!(events[0]["data"]["jid"], "juliet@localhost/a");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_for_a_sleeping_phone_is_reported_once() {
    let mut backend = Backend::start().await;
    let settings = format!("url = '{}'\nbodies = true", backend.http.url);
    let mut server = Server::start(options(&settings)).await.unwrap();
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    join(&mut romeo, "r").await;
    let form = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'/></query>";
    set(&mut romeo, ROOM, form).await;
    join(&mut juliet, "j").await;
    romeo.tell("juliet@localhost", "awake").await.unwrap();
    until_text(&mut juliet, "awake").await;
    enable_resumption(&mut juliet).await;
    romeo.tell("juliet@localhost", "unconfirmed").await.unwrap();
    until_text(&mut juliet, "unconfirmed").await;
    juliet.abort();
    backend.until("message.pending", 1).await;
    romeo.tell("juliet@localhost", "asleep").await.unwrap();
    backend.until("message.pending", 2).await;
    post(&mut romeo, "in the room").await;
    backend.until("message.pending", 3).await;
    romeo.tell("nurse@localhost", "offline").await.unwrap();
    backend.until("message.pending", 4).await;
    run(&server, &["session", "disconnect", "juliet@localhost/a"]);
    backend.until("session.expired", 1).await;
    drop(romeo);
    backend.stop(&mut server).await;
    assert_eq!(
        backend.values("message.pending", "body"),
        ["unconfirmed", "asleep", "in the room", "offline"]
    );
    assert_eq!(
        backend.values("message.pending", "connected_sessions"),
        ["0"; 4]
    );
}

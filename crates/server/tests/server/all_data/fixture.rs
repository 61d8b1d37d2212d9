//! Fills a server with every kind of stored data, and reads it back as clients do.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rookery_testkit::{Client, Server, ServerOptions, TestCertificateAuthority};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The test server's settings. They disable all expiry, so that data recorded with an earlier release stays readable.
const SETTINGS: &str = "[auth]\niterations = 4096\n[uploads]\nmax_age_days = 0\n[archive]\nmax_age_days = 0\n\
    [features.strangers]\nmessages = \"refuse\"\n[federation]\naddress = [\"127.0.0.1:0\"]\nname_servers = [\"127.0.0.1:9\"]\n";
/// A SIP domain whose proxy never answers.
const SIP: &str = "[sip]\naddress = [\"127.0.0.1:0\"]\n[[sip.domain]]\nname = \"sip.example\"\nproxy = \"127.0.0.1:9\"\n";
const HOST: &str = "[[host]]\nname = \"localhost\"\nprivacy_lists = true\ninvitations = true\nuser_search = true\n";

const ALICE: &str = "alice@localhost";
pub(crate) const ROOM: &str = "team@conference.localhost";
const NEWS: &str = "pubsub.localhost";
const PUBSUB: &str = "http://jabber.org/protocol/pubsub";
const MUC: &str = "http://jabber.org/protocol/muc";
const COMMANDS: &str = "http://jabber.org/protocol/commands";
const FILE: &str = "the uploaded text";

/// The options of a server for the fixture, with `store` as its `[store]` section.
pub(crate) fn options(store: &str) -> ServerOptions {
    ServerOptions {
        extra: format!("{SETTINGS}{store}{HOST}"),
        ..ServerOptions::default()
    }
}

/// Sends an IQ, and returns the raw XML of everything received up to and including its response.
pub(crate) async fn ask(client: &mut Client, kind: &str, to: &str, payload: &str) -> String {
    client
        .send(format!(
            "<iq type='{kind}' id='fixture' to='{to}'>{payload}</iq>"
        ))
        .await
        .unwrap();
    let mut received = String::new();
    loop {
        let element = client.element().await.unwrap();
        received.push_str(&String::from_utf8_lossy(client.raw()));
        if element.attribute("id") == Some("fixture") {
            return received;
        }
    }
}

async fn set(client: &mut Client, to: &str, payload: &str) -> String {
    let received = ask(client, "set", to, payload).await;
    let answer = String::from_utf8_lossy(client.raw());
    assert!(!answer.contains("type='error'"), "{payload}: {answer}");
    received
}

/// The text between two delimiters.
fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let rest = text.split_once(start).map(|(_, rest)| rest);
    rest.and_then(|rest| rest.split_once(end)).expect(text).0
}

fn publish(node: &str, id: &str, payload: &str) -> String {
    format!(
        "<pubsub xmlns='{PUBSUB}'><publish node='{node}'><item id='{id}'>{payload}</item></publish></pubsub>"
    )
}

fn form(fields: &[(&str, &str)]) -> String {
    let field = |(name, value): &(&str, &str)| {
        format!("<field var='{name}'><value>{value}</value></field>")
    };
    let fields: Vec<_> = fields.iter().map(field).collect();
    format!(
        "<x xmlns='jabber:x:data' type='submit'>{}</x>",
        fields.concat()
    )
}

async fn http(server: &Server, method: &str, path: &str, body: &str) -> String {
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let (mut socket, mut response) = (
        TcpStream::connect(server.http).await.unwrap(),
        String::new(),
    );
    socket.write_all(request.as_bytes()).await.unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    response
}

async fn unauthenticated(server: &Server) -> Client {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client
        .start_tls(&server.trust(&[]).unwrap(), "localhost")
        .await
        .unwrap();
    client.open("localhost").await.unwrap();
    client
}

/// Adds a host whose certificate does not come from the server's development CA.
fn add_host(server: &Server) {
    let issued = TestCertificateAuthority::new("CA")
        .unwrap()
        .issue("shop.example")
        .unwrap();
    let file = server.directory().join("shop.pem");
    std::fs::write(&file, issued.certificate + &issued.key).unwrap();
    let file = file.to_str().unwrap();
    super::run(
        server,
        &[
            "host",
            "add",
            "shop.example",
            "--certificate",
            file,
            "--key",
            file,
        ],
    );
}

pub(crate) fn has_host(server: &Server) -> bool {
    let shown = server
        .command(&["host", "show", "shop.example", "--output", "json"])
        .unwrap();
    let shown: serde_json::Value = serde_json::from_slice(&shown.stdout).unwrap();
    shown["certificate_names"] == serde_json::json!(["shop.example"])
}

/// Starts a server and fills it. Alice stays connected, because some records exist only while she is online.
pub(crate) async fn start(mut options: ServerOptions) -> (Server, Client) {
    options.extra.push_str(SIP);
    let accounts = ["alice", "bob", "carol", "dave", "frank"]
        .map(str::to_owned)
        .to_vec();
    let mut server = Server::start(ServerOptions {
        accounts,
        ..options
    })
    .await
    .unwrap();

    add_host(&server);

    // Delete Dave while the server is down. That stores a pending update for his contact Carol,
    // which stays until she logs in.
    let mut dave = server.log_in("dave", "phone").await.unwrap();
    set(
        &mut dave,
        "dave@localhost",
        "<query xmlns='jabber:iq:roster'><item jid='carol@localhost'/></query>",
    )
    .await;
    dave.log_out().await.unwrap();
    server.terminate().await.unwrap();
    super::run(&server, &["user", "delete", "dave@localhost"]);
    crate::import_logins::import(&server);
    server.restart().await.unwrap();
    Box::pin(super::subscriptions::add(&server)).await;

    let mut alice = server.log_in("alice", "phone").await.unwrap();
    alice.become_available(0).await.unwrap();
    add_contacts(&server, &mut alice).await;
    add_records(&mut alice).await;
    alice
        .send("<presence to='romeo@sip.example' type='subscribe'/>")
        .await
        .unwrap();
    server
        .until_metric("rookery_sip_subscriptions", 1.0)
        .await
        .unwrap();
    add_room_and_service(&mut alice).await;
    add_logins(&server, &mut alice).await;
    add_upload(&server, &mut alice).await;
    add_administration(&server);
    add_group(&server);
    (server, alice)
}

fn add_group(server: &Server) {
    for line in [
        "group set localhost staff --label Colleagues",
        "group add localhost staff alice@localhost carol@localhost",
    ] {
        super::run(server, &line.split(' ').collect::<Vec<_>>());
    }
}

/// Whether Alice has a contact from the shared group.
pub(crate) async fn has_group(server: &Server) -> bool {
    let mut alice = server.log_in("alice", "desk").await.unwrap();
    let roster = ask(
        &mut alice,
        "get",
        ALICE,
        "<query xmlns='jabber:iq:roster'/>",
    )
    .await;
    roster.contains("<group>Colleagues</group>")
}

/// Adds the records of the host, and a password reset.
fn add_administration(server: &Server) {
    for line in [
        "name reserve former@localhost",
        "invitation create localhost",
        "motd set localhost hello",
        "token create helpdesk --role support --host localhost",
        "user reset-link alice@localhost",
    ] {
        super::run(server, &line.split(' ').collect::<Vec<_>>());
    }
}

/// Adds roster items in each state, a tombstone, archived and offline messages, and records about remote contacts.
async fn add_contacts(server: &Server, alice: &mut Client) {
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    bob.become_available(0).await.unwrap();
    alice.send("<presence type='subscribed' to='bob@localhost'/><presence type='subscribed' to='erin@localhost'/>").await.unwrap();
    alice.ping("localhost").await.unwrap();
    bob.send("<presence type='subscribe' to='alice@localhost'/>")
        .await
        .unwrap();
    bob.tell(ALICE, "archived text").await.unwrap();
    alice.hear().await.unwrap();
    bob.log_out().await.unwrap();
    for item in [
        "jid='bob@localhost' name='Bobby'",
        "jid='former@localhost'",
        "jid='former@localhost' subscription='remove'",
    ] {
        set(
            alice,
            ALICE,
            &format!("<query xmlns='jabber:iq:roster'><item {item}/></query>"),
        )
        .await;
    }
    alice.send("<presence type='subscribe' to='bob@localhost'/><presence to='cave@remote.invalid/alice'/>").await.unwrap();
    alice
        .tell("stranger@remote.invalid", "hello")
        .await
        .unwrap();
    alice.tell("bob@localhost", "offline text").await.unwrap();
    alice.ping("bob@localhost").await.unwrap();
}

async fn add_records(alice: &mut Client) {
    let muted = "<extensions><notify xmlns='urn:xmpp:notification-settings:1'><never/></notify></extensions>";
    let bookmark = format!("<conference xmlns='urn:xmpp:bookmarks:1'>{muted}</conference>");
    let legacy =
        "<storage xmlns='storage:bookmarks'><conference jid='legacy@rooms.invalid'/></storage>";
    let requests = [
        "<vCard xmlns='vcard-temp'><NICKNAME>Alicia</NICKNAME><PHOTO><BINVAL>iVBORw0KGgo=</BINVAL></PHOTO></vCard>",
        "<query xmlns='jabber:iq:private'><note xmlns='urn:example'>private text</note></query>",
        "<block xmlns='urn:xmpp:blocking'><item jid='spammer@remote.invalid'/></block>",
        "<query xmlns='jabber:iq:privacy'><list name='quiet'><item action='deny' order='1'/></list></query>",
        "<enable xmlns='urn:xmpp:push:0' jid='push.invalid' node='phone'/>",
        "<prefs xmlns='urn:xmpp:mam:2' default='always'><never><jid>unarchived@localhost</jid></never></prefs>",
        &publish("storage:bookmarks", "current", legacy),
        &format!("<pubsub xmlns='{PUBSUB}'><create node='diary'/></pubsub>"),
        &publish("diary", "1", "<note xmlns='urn:example'>diary text</note>"),
        &publish("urn:xmpp:bookmarks:1", ROOM, &bookmark),
    ];
    for request in requests {
        set(alice, ALICE, request).await;
    }
}

async fn add_room_and_service(alice: &mut Client) {
    alice
        .send(format!(
            "<presence to='{ROOM}/al'><x xmlns='{MUC}'/></presence>"
        ))
        .await
        .unwrap();
    let settings = form(&[
        ("muc#roomconfig_persistentroom", "1"),
        ("muc#roomconfig_publicroom", "1"),
        ("muc#roomconfig_roomname", "The team"),
    ]);
    set(
        alice,
        ROOM,
        &format!("<query xmlns='{MUC}#owner'>{settings}</query>"),
    )
    .await;
    for content in ["<subject>room subject</subject>", "<body>room text</body>"] {
        alice
            .send(format!(
                "<message type='groupchat' to='{ROOM}'>{content}</message>"
            ))
            .await
            .unwrap();
    }
    let hat = |verb, field| {
        let form = form(&[field, ("hats#uri", "urn:example:scribe")]);
        format!("<command xmlns='{COMMANDS}' node='urn:xmpp:hats:commands:{verb}'>{form}</command>")
    };
    let requests = [
        format!(
            "<query xmlns='{MUC}#admin'><item jid='bob@localhost' affiliation='owner'/></query>"
        ),
        "<vCard xmlns='vcard-temp'><DESC>room card</DESC></vCard>".to_owned(),
        hat("create", ("hats#title", "Scribe")),
        hat("assign", ("hats#jid", ALICE)),
    ];
    for request in requests {
        set(alice, ROOM, &request).await;
    }
    set(
        alice,
        NEWS,
        &publish("news", "1", "<note xmlns='urn:example'>news text</note>"),
    )
    .await;
    set(
        alice,
        NEWS,
        &format!("<pubsub xmlns='{PUBSUB}'><subscribe node='news' jid='{ALICE}'/></pubsub>"),
    )
    .await;
}

/// Adds a client with a token (XEP-0484), an open invitation, and an account created by invitation (XEP-0401).
async fn add_logins(server: &Server, alice: &mut Client) {
    let response = STANDARD.encode(format!("\0alice\0{}", Server::PASSWORD));
    let authenticate = format!(
        "<authenticate xmlns='urn:xmpp:sasl:2' mechanism='PLAIN'><initial-response>{response}</initial-response>\
         <user-agent id='d4565fa7-4d72-4749-b3d3-740edbf87770'/>\
         <request-token xmlns='urn:xmpp:fast:0' mechanism='HT-SHA-256-NONE'/></authenticate>"
    );
    let mut tablet = unauthenticated(server).await;
    tablet.send(authenticate).await.unwrap();
    assert_eq!(tablet.element().await.unwrap().name(), "success");

    let invite = format!("<command xmlns='{COMMANDS}' node='urn:xmpp:invite#invite'/>");
    set(alice, "localhost", &invite).await;
    let invitation = set(alice, "localhost", &invite).await;
    let token = between(&invitation, "preauth=", ";");
    let mut newcomer = unauthenticated(server).await;
    set(
        &mut newcomer,
        "localhost",
        &format!("<preauth xmlns='urn:xmpp:pars:0' token='{token}'/>"),
    )
    .await;
    let account = format!(
        "<username>newcomer</username><password>{}</password>",
        Server::PASSWORD
    );
    set(
        &mut newcomer,
        "localhost",
        &format!("<query xmlns='jabber:iq:register'>{account}</query>"),
    )
    .await;
}

/// Uploads a file. Bob stores its path, so that tests can request it after Alice is deleted.
async fn add_upload(server: &Server, alice: &mut Client) {
    let request = format!(
        "<request xmlns='urn:xmpp:http:upload:0' filename='a.txt' size='{}'/>",
        FILE.len()
    );
    let slot = ask(alice, "get", "localhost", &request)
        .await
        .replace("&amp;", "&");
    let put = format!("/upload/{}", between(&slot, "/upload/", "'"));
    let response = http(server, "PUT", &put, FILE).await;
    assert!(response.starts_with("HTTP/1.1 201"), "{response}");
    let path = put.split('?').next().unwrap();
    let mut bob = server.log_in("bob", "phone").await.unwrap();
    set(
        &mut bob,
        "bob@localhost",
        &format!(
            "<query xmlns='jabber:iq:private'><file xmlns='urn:example'>{path}</file></query>"
        ),
    )
    .await;
    bob.log_out().await.unwrap();
}

/// Whether the uploaded file can be downloaded from its original URL.
pub(crate) async fn has_upload(server: &Server) -> bool {
    let mut bob = server.log_in("bob", "laptop").await.unwrap();
    let request = "<query xmlns='jabber:iq:private'><file xmlns='urn:example'/></query>";
    let stored = ask(&mut bob, "get", "bob@localhost", request).await;
    let path = format!("/upload/{}", between(&stored, "/upload/", "<"));
    http(server, "GET", &path, "").await.ends_with(FILE)
}

/// An IQ request that Alice sends, and a text that the response must contain.
pub(crate) struct StoredDataQuery {
    pub(crate) kind: &'static str,
    pub(crate) to: &'static str,
    pub(crate) request: String,
    pub(crate) expected: &'static str,
}

/// Requests for the data that is deleted with Alice's account.
pub(crate) fn own_probes() -> Vec<StoredDataQuery> {
    let items = |node| format!("<pubsub xmlns='{PUBSUB}'><items node='{node}'/></pubsub>");
    let mut own = probes(&[
        ("get", ALICE, "<query xmlns='jabber:iq:roster'/>", "Bobby"),
        ("get", ALICE, "<vCard xmlns='vcard-temp'/>", "Alicia"),
        ("get", ALICE, &items("urn:xmpp:avatar:data"), "iVBORw0KGgo="),
        (
            "get",
            ALICE,
            "<query xmlns='jabber:iq:private'><note xmlns='urn:example'/></query>",
            "private text",
        ),
        (
            "get",
            ALICE,
            "<blocklist xmlns='urn:xmpp:blocking'/>",
            "spammer",
        ),
        ("get", ALICE, "<query xmlns='jabber:iq:privacy'/>", "quiet"),
        (
            "get",
            ALICE,
            "<prefs xmlns='urn:xmpp:mam:2'/>",
            "unarchived",
        ),
        ("get", ALICE, &items("diary"), "diary text"),
        (
            "get",
            ALICE,
            &items("storage:bookmarks"),
            "legacy@rooms.invalid",
        ),
        ("get", ALICE, &items("urn:xmpp:bookmarks:1"), "<never/>"),
        (
            "set",
            ALICE,
            "<query xmlns='urn:xmpp:mam:2'/>",
            "archived text",
        ),
        (
            "set",
            "localhost",
            "<query xmlns='jabber:iq:search'><nick>ali</nick></query>",
            "Alicia",
        ),
    ]);
    own.extend(rights_probes());
    own
}

/// Requests that depend on Alice's rights in the room and at the pubsub service.
fn rights_probes() -> Vec<StoredDataQuery> {
    probes(&[
        ("set", ROOM, "<query xmlns='urn:xmpp:mam:2'/>", "room text"),
        (
            "get",
            ROOM,
            &format!("<query xmlns='{MUC}#admin'><item affiliation='owner'/></query>"),
            "jid='bob@localhost'",
        ),
        (
            "get",
            NEWS,
            &format!("<pubsub xmlns='{PUBSUB}'><subscriptions/></pubsub>"),
            "subscribed",
        ),
        (
            "get",
            NEWS,
            &format!("<pubsub xmlns='{PUBSUB}'><affiliations/></pubsub>"),
            "owner",
        ),
        (
            "get",
            NEWS,
            &format!("<pubsub xmlns='{PUBSUB}'><items node='news'/></pubsub>"),
            "news text",
        ),
    ])
}

/// Requests for the data that outlives Alice's account.
pub(crate) fn shared_probes() -> Vec<StoredDataQuery> {
    let info = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
    probes(&[
        (
            "get",
            "conference.localhost",
            "<query xmlns='http://jabber.org/protocol/disco#items'/>",
            "The team",
        ),
        ("get", ROOM, info, "room subject"),
        ("get", ROOM, info, "hats#hash"),
        ("get", ROOM, "<vCard xmlns='vcard-temp'/>", "room card"),
    ])
}

fn probes(rows: &[(&'static str, &'static str, &str, &'static str)]) -> Vec<StoredDataQuery> {
    let probes = rows
        .iter()
        .map(|&(kind, to, request, expected)| StoredDataQuery {
            kind,
            to,
            request: request.to_owned(),
            expected,
        });
    probes.collect()
}

/// Checks that clients get all the data, apart from the uploaded file.
pub(crate) async fn check(server: &Server) {
    let mut alice = server.log_in("alice", "laptop").await.unwrap();
    for probe in own_probes().into_iter().chain(shared_probes()) {
        let answer = ask(&mut alice, probe.kind, probe.to, &probe.request).await;
        assert!(
            answer.contains(probe.expected),
            "{}: {answer}",
            probe.request
        );
    }
    let mut bob = server.log_in("bob", "laptop").await.unwrap();
    bob.send("<presence/>").await.unwrap();
    let (mut has_request, mut has_message) = (false, false);
    while !(has_request && has_message) {
        has_request |= bob.element().await.unwrap().attribute("type") == Some("subscribe");
        has_message |= String::from_utf8_lossy(bob.raw()).contains("offline text");
    }
    server.log_in("newcomer", "phone").await.unwrap();
}

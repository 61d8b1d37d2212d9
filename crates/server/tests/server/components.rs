//! Components that act for accounts (XEP-0356), upload files, and create rooms and pubsub nodes.

use std::fmt::Write as _;
use std::net::SocketAddr;

use rookery_testkit::{
    Client, ClientError, Cluster, MockHttpService, Server, ServerEvent, ServerOptions,
    free_address, http,
};
use serde_json::{Value, json};
use sha1::{Digest as _, Sha1};

const GATEWAY: &str = "gateway.localhost";
const PLAIN: &str = "plain.localhost";
const ROMEO: &str = "romeo@localhost";
const FRIEND: &str = "#☕@gateway.localhost";
const PING: &str = "<ping xmlns='urn:xmpp:ping'/>";
const ARCHIVE: &str = "<query xmlns='urn:xmpp:mam:2'/>";
const SETTINGS: &str = "
[admin]
accounts = ['romeo@localhost']
[auth]
iterations = 4096
[[host]]
name = 'localhost'
[[host]]
name = 'other.test'
[[component]]
name = 'plain.localhost'
secret = 'long enough'
[[component]]
name = 'gateway.localhost'
secret = 'long enough'
rosters = 'both'
messages = true
requests = ['urn:xmpp:ping', 'urn:xmpp:http:upload:0', 'urn:xmpp:mam:2', 'http://jabber.org/protocol/commands', 'jabber:iq:register']
upload_bytes = 8
create_rooms = true
create_nodes = true
";

/// A client or a component that exchanges XML as text.
struct Peer {
    stream: Client,
    jid: String,
}

pub(crate) async fn connect_component(
    address: SocketAddr,
    name: &str,
) -> Result<Client, ClientError> {
    let mut stream = Client::connect(address).await?;
    let namespaces =
        "xmlns='jabber:component:accept' xmlns:stream='http://etherx.jabber.org/streams'";
    stream
        .send(format!("<stream:stream to='{name}' {namespaces}>"))
        .await?;
    let ServerEvent::Header(header) = stream.receive().await? else {
        panic!("no stream header")
    };
    let mut proof = String::new();
    for byte in Sha1::digest(format!("{}long enough", attribute(&header, " id"))) {
        write!(proof, "{byte:02x}").unwrap();
    }
    stream
        .send(format!("<handshake>{proof}</handshake>"))
        .await?;
    if stream.element().await?.name() != "handshake" {
        return Err(std::io::Error::other("the handshake is refused").into());
    }
    Ok(stream)
}

impl Peer {
    async fn component(address: SocketAddr, name: &str) -> Self {
        Self {
            stream: connect_component(address, name).await.unwrap(),
            jid: name.to_owned(),
        }
    }

    async fn user(server: &Server, name: &str) -> Self {
        let mut stream = server.log_in(name, "a").await.unwrap();
        stream.become_available(0).await.unwrap();
        let mut peer = Self {
            jid: stream.jid().to_owned(),
            stream,
        };
        peer.ask(
            "set",
            &format!("{name}@localhost"),
            "<enable xmlns='urn:xmpp:carbons:2'/>",
        )
        .await;
        peer
    }

    async fn send(&mut self, xml: String) {
        self.stream.send(xml).await.unwrap();
    }

    /// Returns the next element that contains `text`.
    async fn until(&mut self, text: &str) -> String {
        loop {
            let element = self.stream.element().await;
            assert!(
                element.is_ok(),
                "{} waits for {text}: {element:?}",
                self.jid
            );
            let xml = String::from_utf8_lossy(self.stream.raw());
            if xml.contains(text) {
                return xml.into_owned();
            }
        }
    }

    async fn request(&mut self, kind: &str, to: &str, payload: &str) {
        let from = &self.jid;
        self.send(format!(
            "<iq type='{kind}' id='outer' from='{from}' to='{to}'>{payload}</iq>"
        ))
        .await;
    }

    async fn ask(&mut self, kind: &str, to: &str, payload: &str) -> String {
        self.request(kind, to, payload).await;
        self.until("id='outer'").await
    }

    async fn ask_for(&mut self, account: &str, to: &str, payload: &str) -> String {
        self.ask("get", account, &privileged_iq("get", to, payload))
            .await
    }

    /// Checks that the gateway can do nothing for the account.
    async fn assert_powerless(&mut self, account: &str) {
        self.send(privileged_message(account, FRIEND, "refused"))
            .await;
        has(&self.until("id='refused'").await, "<forbidden");
        has(
            &self.ask_for(account, "localhost", PING).await,
            "<forbidden",
        );
        has(&self.ask("set", account, &roster_item(0)).await, "<error");
    }
}

#[track_caller]
fn has(xml: &str, text: &str) {
    assert!(xml.contains(text), "no {text} in {xml}");
}

#[track_caller]
fn attribute(xml: &str, name: &str) -> String {
    let (_, rest) = xml.split_once(&format!("{name}='")).expect(xml);
    rest.split('\'').next().unwrap().replace("&amp;", "&")
}

fn privileged_iq(kind: &str, to: &str, payload: &str) -> String {
    format!(
        "<privileged_iq xmlns='urn:xmpp:privilege:2'>\
         <iq xmlns='jabber:client' type='{kind}' id='inner' to='{to}'>{payload}</iq></privileged_iq>"
    )
}

fn privileged_message(from: &str, to: &str, body: &str) -> String {
    let host = from.rsplit('@').next().unwrap();
    format!(
        "<message from='{GATEWAY}' to='{host}' id='{body}'><privilege xmlns='urn:xmpp:privilege:2'>\
         <forwarded xmlns='urn:xmpp:forward:0'><message xmlns='jabber:client' type='chat' from='{from}' to='{to}'>\
         <body>{body}</body></message></forwarded></privilege></message>"
    )
}

fn reply(body: &str) -> String {
    format!("<message type='chat' from='{FRIEND}' to='{ROMEO}'><body>{body}</body></message>")
}

fn roster_item(number: usize) -> String {
    format!("<query xmlns='jabber:iq:roster'><item jid='{number}@{GATEWAY}'/></query>")
}

fn slot_request(size: usize) -> String {
    format!("<request xmlns='urn:xmpp:http:upload:0' filename='a' size='{size}'/>")
}

fn run(server: &Server, command: &str) -> String {
    let output = server
        .command(&command.split(' ').collect::<Vec<_>>())
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn options(address: SocketAddr, settings: &str) -> ServerOptions {
    ServerOptions {
        extra: format!("{SETTINGS}{settings}"),
        component: Some(address),
        accounts: ["romeo", "juliet", "nurse"].map(str::to_owned).into(),
        ..ServerOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_gateway_acts_for_accounts() {
    let address = free_address().unwrap();
    let server = Server::start(options(address, "")).await.unwrap();
    act_for_accounts(address, [&server; 3]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_gateway_acts_for_accounts_on_other_nodes() {
    let address = free_address().unwrap();
    let cluster = Cluster::start(3, options(address, "")).await.unwrap();
    act_for_accounts(address, [0, 1, 2].map(|it| &cluster.nodes[it])).await;
}

async fn act_for_accounts(address: SocketAddr, nodes: [&Server; 3]) {
    let gateway = &mut Peer::component(address, GATEWAY).await;
    let plain = &mut Peer::component(address, PLAIN).await;
    let juliet = &mut Peer::user(nodes[2], "juliet").await;

    // The account's home moves while a request waits for its answer. Neither a forged id nor a third party answers it.
    gateway
        .request("get", ROMEO, &privileged_iq("get", &juliet.jid, PING))
        .await;
    let request = juliet.until("<ping").await;
    assert_eq!(attribute(&request, " from"), ROMEO);
    let id = attribute(&request, " id");
    let romeo = &mut Peer::user(nodes[1], "romeo").await;
    plain
        .send(format!(
            "<iq type='result' id='{id}' from='{PLAIN}' to='{ROMEO}'/>"
        ))
        .await;
    has(&plain.ask_for(ROMEO, "localhost", PING).await, "<forbidden");
    romeo
        .send(format!("<iq type='result' id='{id}' to='{ROMEO}'/>"))
        .await;
    romeo.ask("get", "localhost", PING).await;
    juliet.send(format!(
        "<iq type='result' id='{id}x' to='{ROMEO}'/><iq type='result' id='{id}' to='{ROMEO}'><real xmlns='a:b'/></iq>"
    )).await;
    let answer = gateway.until("id='outer'").await;
    has(&answer, "id='inner'");
    has(&answer, "<real");

    requests_are_answered(gateway).await;
    administrator_rights_are_not_inherited(gateway, romeo).await;
    pubsub_stores_no_emoji_jid(gateway).await;
    messages_are_copied_and_archived_in_order(gateway, romeo).await;
    uploads_have_a_quota(gateway, plain, nodes[2]).await;
    creation_needs_permission(gateway, plain).await;
    for number in 0..150 {
        gateway
            .request("set", "nurse@localhost", &roster_item(number))
            .await;
    }
    for _ in 0..150 {
        has(&gateway.until("id='outer'").await, "type='result'");
    }
    gateway
        .send(privileged_message("localhost", &juliet.jid, "notice"))
        .await;
    has(&juliet.until("notice").await, "from='localhost'");

    romeo
        .ask(
            "set",
            ROMEO,
            "<block xmlns='urn:xmpp:blocking'><item jid='juliet@localhost'/></block>",
        )
        .await;
    gateway
        .send(privileged_message(ROMEO, &juliet.jid, "unwanted"))
        .await;
    has(&gateway.until("id='unwanted'").await, "<blocked");
    has(&gateway.ask_for(ROMEO, &juliet.jid, PING).await, "<blocked");
    privileges_end_with_the_account(gateway, nodes[1]).await;
}

async fn privileges_end_with_the_account(gateway: &mut Peer, server: &Server) {
    for (command, account) in [
        (
            "user add --password long-enough a@other.test",
            "a@other.test",
        ),
        ("user ban nurse@localhost", "nurse@localhost"),
        ("user delete juliet@localhost", "juliet@localhost"),
        ("host suspend localhost", ROMEO),
    ] {
        run(server, command);
        gateway.assert_powerless(account).await;
    }
}

async fn administrator_rights_are_not_inherited(gateway: &mut Peer, romeo: &mut Peer) {
    let command = "<command xmlns='http://jabber.org/protocol/commands' node='http://jabber.org/protocol/admin#add-user'/>";
    let password = "<query xmlns='jabber:iq:register'><username>romeo</username><password>long enough</password></query>";
    has(&romeo.ask("set", "localhost", command).await, "executing");
    for payload in [command, password] {
        let request = privileged_iq("set", "localhost", payload);
        has(&gateway.ask("set", ROMEO, &request).await, "<forbidden");
    }
}

async fn pubsub_stores_no_emoji_jid(gateway: &mut Peer) {
    let subscribe = format!("<subscribe node='n' jid='{FRIEND}'/>");
    let affiliate = format!(
        "<affiliations node='n'><affiliation jid='{FRIEND}' affiliation='member'/></affiliations>"
    );
    for (from, suffix, request) in [
        (FRIEND, "", "<create/>"),
        (FRIEND, "", "<publish node='n'/>"),
        (FRIEND, "", &subscribe),
        (GATEWAY, "#owner", &affiliate),
    ] {
        from.clone_into(&mut gateway.jid);
        let request =
            format!("<pubsub xmlns='http://jabber.org/protocol/pubsub{suffix}'>{request}</pubsub>");
        has(
            &gateway.ask("set", "pubsub.localhost", &request).await,
            "<jid-malformed",
        );
    }
}

async fn requests_are_answered(gateway: &mut Peer) {
    for (to, kind) in [
        ("localhost", "result"),
        ("pubsub.localhost", "result"),
        ("nobody@localhost", "error"),
        ("remote.invalid", "error"),
    ] {
        let answer = gateway.ask_for("nurse@localhost", to, PING).await;
        assert_eq!(attribute(&answer, " type"), kind, "{answer}");
        has(&answer, &format!("from='{to}'"));
    }
    let other = "<query xmlns='jabber:iq:version'/>";
    for (outer, inner, payload, error) in [
        ("get", "get", other, "<forbidden"),
        ("get", "set", PING, "<forbidden"),
        ("set", "set", ARCHIVE, "<forbidden"),
        ("get", "get", &format!("{PING}{other}"), "<bad-request"),
    ] {
        has(
            &gateway
                .ask(outer, ROMEO, &privileged_iq(inner, ROMEO, payload))
                .await,
            error,
        );
    }
}

async fn messages_are_copied_and_archived_in_order(gateway: &mut Peer, romeo: &mut Peer) {
    // The user cannot send a wrapper.
    romeo
        .send(
            privileged_message("juliet@localhost", FRIEND, "forged")
                .replace(&format!("from='{GATEWAY}'"), ""),
        )
        .await;
    has(&romeo.until("id='forged'").await, "<error");

    gateway
        .send((privileged_message(ROMEO, FRIEND, "question") + &reply("answer")).repeat(5))
        .await;
    let sent = gateway.until("<body").await;
    assert_eq!(
        [" from", " to"].map(|it| attribute(&sent, it)),
        [ROMEO, FRIEND]
    );
    for wrapper in ["<sent", "<result"] {
        if wrapper == "<result" {
            romeo.request("set", ROMEO, ARCHIVE).await;
        }
        for _ in 0..5 {
            let own = romeo.until("<body").await;
            has(&own, wrapper);
            has(&own, "question");
            has(&romeo.until("<body").await, "answer");
        }
    }
    romeo.until("<fin").await;
}

async fn put(server: &Server, slot: &str, body: &[u8]) -> u16 {
    let url = attribute(slot, "<put url");
    let path = format!("/upload/{}", url.split_once("/upload/").unwrap().1);
    let response = http::request(server.http, "PUT", &path, "", body).await;
    response.unwrap().status
}

async fn uploads_have_a_quota(gateway: &mut Peer, plain: &mut Peer, server: &Server) {
    let spare = gateway.ask("get", "localhost", &slot_request(4)).await;
    for service in ["localhost", "upload.localhost"] {
        let slot = gateway.ask_for(ROMEO, service, &slot_request(9)).await;
        assert_eq!(put(server, &slot, b"for romeo").await, 201);
        let slot = gateway.ask("get", service, &slot_request(4)).await;
        assert_eq!(put(server, &slot, b"mine").await, 201);
        has(
            &plain.ask("get", service, &slot_request(1)).await,
            "<forbidden",
        );
        let foreign = service.replace("localhost", "other.test");
        has(
            &gateway.ask("get", &foreign, &slot_request(1)).await,
            "<forbidden",
        );
    }
    has(
        &gateway.ask("get", "localhost", &slot_request(1)).await,
        "<resource-constraint",
    );
    assert_ne!(put(server, &spare, b"more").await, 201);
}

/// Whether the component can create a room, and a pubsub node.
async fn create(peer: &mut Peer, host: &str) -> [bool; 2] {
    let name = &peer.jid;
    peer.send(format!(
        "<presence from='bot@{name}/a' to='{name}@conference.{host}/bot'>\
             <x xmlns='http://jabber.org/protocol/muc'/></presence>"
    ))
    .await;
    let room = peer.until("<presence").await;
    let request = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><create/></pubsub>";
    let node = peer.ask("set", &format!("pubsub.{host}"), request).await;
    [room.contains("code='201'"), node.contains("type='result'")]
}

async fn creation_needs_permission(gateway: &mut Peer, plain: &mut Peer) {
    assert_eq!(create(plain, "localhost").await, [false; 2]);
    assert_eq!(create(gateway, "other.test").await, [false; 2]);
    assert_eq!(create(gateway, "localhost").await, [true; 2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_administration_of_hosts_and_files_covers_components() {
    let settings = "[[component]]\nname = 'global.test'\nsecret = 'long enough'\nmessages = true\ncreate_rooms = true\ncreate_nodes = true\n";
    let address = free_address().unwrap();
    let server = &Server::start(options(address, settings)).await.unwrap();
    let gateway = &mut Peer::component(address, GATEWAY).await;
    let global = &mut Peer::component(address, "global.test").await;
    global.ask("get", "localhost", PING).await;
    run(server, "host add new.test");
    has(&global.until("<privilege").await, "from='new.test'");

    let slot = gateway.ask("get", "localhost", &slot_request(4)).await;
    run(server, "host suspend localhost");
    assert_eq!(put(server, &slot, b"mine").await, 403);
    assert_eq!(create(gateway, "localhost").await, [false; 2]);
    assert_eq!(create(global, "localhost").await, [false; 2]);
    assert_eq!(create(global, "other.test").await, [true; 2]);
    run(server, "host resume localhost");
    assert_eq!(put(server, &slot, b"mine").await, 201);
    assert_eq!(create(gateway, "localhost").await, [true; 2]);

    let url = attribute(&slot, "<get url");
    let token = url.rsplit('/').nth(1).unwrap();
    let list = format!("file list {GATEWAY} --output json");
    has(&run(server, &list), token);
    run(server, &format!("file delete {url} --jid {GATEWAY}"));
    assert!(!run(server, &list).contains(token));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_providers_check_covers_privileged_messages_and_keeps_the_order() {
    let mut service = MockHttpService::start(None).await.unwrap();
    let settings = format!(
        "[webhooks]\nsecret = 'whsec_{}'\ncheck = {{ url = '{}', timeout_milliseconds = 3000 }}\n",
        "a".repeat(32),
        service.url
    );
    let address = free_address().unwrap();
    let server = Server::start(options(address, &settings)).await.unwrap();
    let mut gateway = Peer::component(address, GATEWAY).await;
    let mut romeo = Peer::user(&server, "romeo").await;
    for body in ["spam", "fine"] {
        gateway.send(privileged_message(ROMEO, FRIEND, body)).await;
        let request = service.next().await.unwrap();
        gateway.send(reply("later")).await;
        let check = &serde_json::from_slice::<Value>(&request.body).unwrap()["events"][0];
        assert_eq!(
            [&check["data"]["from"], &check["data"]["to"]],
            [ROMEO, FRIEND]
        );
        let refused = Vec::from_iter((body == "spam").then(|| json!({"id": check["id"]})));
        let answer = json!({"refuse": refused}).to_string();
        request.answer(format!(
            "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{answer}",
            answer.len()
        ));
    }
    has(&gateway.until("id='spam'").await, "<policy-violation");
    for body in ["later", "fine", "later"] {
        has(&romeo.until("<body").await, body);
    }
}

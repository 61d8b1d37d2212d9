//! The Proxy Accept Socket Service (XEP-0003).

use std::net::SocketAddr;

use rookery_testkit::{Client, Cluster, Server, ServerOptions, free_address};
use rookery_xml::Element;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

use crate::proxy::TIMEOUT;
use crate::xmpp::stanza_with;

const PASS: &str = "jabber:iq:pass";

/// Server options that give the PASS service `ports` ports, at a loopback address that no other test uses.
fn options(ports: u16) -> ServerOptions {
    let [high, low] = free_address().unwrap().port().to_be_bytes();
    let last = 20_000 + ports - 1;
    ServerOptions {
        extra: format!(
            "[listener.pass]\nbind = '127.1.{high}.{low}'\nrange = [20000, {last}]\nmax_per_account = 2\n"
        ),
        accounts: vec!["juliet".to_owned(), "nurse".to_owned()],
        ..ServerOptions::default()
    }
}

async fn ask(client: &mut Client, children: &str) -> Element {
    let request = format!(
        "<iq type='set' id='p' to='pass.localhost'><query xmlns='{PASS}'>{children}</query></iq>"
    );
    client.ask("p", request).await.unwrap()
}

async fn refusal(client: &mut Client, children: &str) -> String {
    let error = ask(client, children).await;
    let mut conditions = error.child("error", "jabber:client").unwrap().children();
    conditions.next().unwrap().name().to_owned()
}

fn address(iq: &Element, name: &str) -> SocketAddr {
    let element = iq.child("query", PASS).and_then(|it| it.child(name, PASS));
    let element = element.unwrap_or_else(|| panic!("{iq:?}"));
    SocketAddr::new(
        element.text().parse().unwrap(),
        element.attribute("port").unwrap().parse().unwrap(),
    )
}

async fn open(client: &mut Client, children: &str) -> SocketAddr {
    address(&ask(client, children).await, "server")
}

fn close(port: SocketAddr) -> String {
    format!(
        "<close/><proxy port='{}'>{}</proxy>",
        port.port(),
        port.ip()
    )
}

async fn connect_from(source: &str, to: SocketAddr) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(format!("{source}:0").parse().unwrap()).unwrap();
    socket.connect(to).await.unwrap()
}

/// Connects to a PASS port from outside, and has the port's owner reply to the service's notification with an IQ of
/// type `answer`. Returns the connection, and the proxy address at which the owner can pick it up.
async fn call(owner: &mut Client, port: SocketAddr, answer: &str) -> (TcpStream, SocketAddr) {
    let caller = connect_from("127.0.0.3", port).await;
    let request = owner
        .until(|it| it.attribute("type") == Some("set"))
        .await
        .unwrap();
    assert_eq!(address(&request, "client"), caller.local_addr().unwrap());
    let error =
        "<error type='auth'><not-authorized xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let (id, child) = (
        request.attribute("id").unwrap(),
        if answer == "error" { error } else { "" },
    );
    owner
        .send(format!(
            "<iq type='{answer}' id='{id}' to='pass.localhost'>{child}</iq>"
        ))
        .await
        .unwrap();
    (caller, address(&request, "proxy"))
}

async fn assert_connected(one: &mut TcpStream, other: &mut TcpStream) {
    one.write_u8(1).await.unwrap();
    other.write_u8(2).await.unwrap();
    let read = timeout(TIMEOUT, async {
        (other.read_u8().await.unwrap(), one.read_u8().await.unwrap())
    });
    assert_eq!(read.await.unwrap(), (1, 2));
}

async fn assert_closed(stream: &mut TcpStream) {
    assert!(timeout(TIMEOUT, stream.read_u8()).await.unwrap().is_err());
}

#[tokio::test]
async fn the_service_is_off_by_default() {
    let server = Server::start(ServerOptions {
        extra: String::new(),
        ..options(2)
    })
    .await
    .unwrap();
    let mut client = server.log_in("juliet", "balcony").await.unwrap();
    assert_eq!(refusal(&mut client, "").await, "remote-server-not-found");
}

#[tokio::test]
async fn callers_reach_only_the_owner_and_a_disconnect_ends_both_sides() {
    let server = Server::start(options(10)).await.unwrap();
    let mut owner = server.log_in("juliet", "balcony").await.unwrap();
    let port = open(&mut owner, "").await;
    let mut half_open = Vec::new();
    for owner_closes in [true, false] {
        let (mut caller, proxy) = call(&mut owner, port, "result").await;
        assert_closed(&mut connect_from("127.0.0.2", proxy).await).await;
        let mut own = connect_from("127.0.0.1", proxy).await;
        assert_connected(&mut caller, &mut own).await;
        let (closing, mut other) = if owner_closes {
            (own, caller)
        } else {
            (caller, own)
        };
        drop(closing);
        assert_closed(&mut other).await;
        // Keep this socket open, to check that the PASS port accepts the next connection regardless.
        half_open.push(other);
    }
}

#[tokio::test]
async fn a_denied_caller_is_dropped_and_a_oneshot_port_closes_after_an_accepted_one() {
    let server = Server::start(options(10)).await.unwrap();
    let mut owner = server.log_in("juliet", "balcony").await.unwrap();
    let port = open(&mut owner, "<oneshot/>").await;
    assert_closed(&mut call(&mut owner, port, "error").await.0).await;
    let (mut caller, proxy) = call(&mut owner, port, "result").await;
    let mut own = connect_from("127.0.0.1", proxy).await;
    stanza_with(&mut owner, &["<oneshot/>", &close(port)]).await;
    assert!(TcpStream::connect(port).await.is_err());
    assert_connected(&mut caller, &mut own).await;
}

#[tokio::test]
async fn a_port_expires_with_a_notice() {
    let mut options = options(10);
    options.extra.push_str("max_seconds = 2\n");
    let server = Server::start(options).await.unwrap();
    let mut owner = server.log_in("juliet", "balcony").await.unwrap();
    for children in ["<expire>1</expire>", ""] {
        let port = open(&mut owner, children).await;
        stanza_with(&mut owner, &["<expire/>", &close(port)]).await;
        assert!(TcpStream::connect(port).await.is_err());
    }
}

#[tokio::test]
async fn ports_are_limited_and_only_their_owner_closes_them() {
    let server = Server::start(options(6)).await.unwrap();
    let mut owner = server.log_in("juliet", "balcony").await.unwrap();
    let mut other = server.log_in("nurse", "kitchen").await.unwrap();
    let port = open(&mut owner, "").await;
    open(&mut owner, "").await;
    assert_eq!(refusal(&mut owner, "").await, "resource-constraint");
    open(&mut other, "").await;
    assert_eq!(refusal(&mut other, "").await, "service-unavailable");
    assert_eq!(refusal(&mut other, &close(port)).await, "not-authorized");
    assert_eq!(refusal(&mut owner, "<close/>").await, "bad-request");
    assert_eq!(
        refusal(&mut owner, "<expire>soon</expire>").await,
        "bad-request"
    );
    assert_eq!(
        refusal(&mut owner, &close(([192, 0, 2, 1], port.port()).into())).await,
        "not-allowed"
    );
    assert_eq!(
        ask(&mut owner, &close(port)).await.attribute("type"),
        Some("result")
    );
    assert_eq!(refusal(&mut owner, &close(port)).await, "item-not-found");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_owner_may_be_connected_to_any_node() {
    let cluster = Cluster::start(3, options(20)).await.unwrap();
    for node in &cluster.nodes {
        let mut owner = node.log_in("juliet", "balcony").await.unwrap();
        let port = open(&mut owner, "<oneshot/>").await;
        let (mut caller, proxy) = call(&mut owner, port, "result").await;
        let mut own = connect_from("127.0.0.1", proxy).await;
        assert_connected(&mut caller, &mut own).await;
        drop(own);
        assert_closed(&mut caller).await;
    }
}

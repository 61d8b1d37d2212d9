//! Limits on the connections, memory and log lines that an unauthenticated HTTP client can consume.

use std::time::Duration;

use rookery_testkit::{Server, ServerOptions, http};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

const BODY: &str = "xmlns='http://jabber.org/protocol/httpbind'";
const DEADLINE: Duration = Duration::from_secs(25);

async fn start(environment: &[(&str, &str)]) -> Server {
    let owned = |(name, value): &(&str, &str)| (format!("ROOKERY_{name}"), (*value).to_owned());
    let options = ServerOptions {
        environment: environment.iter().map(owned).collect(),
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

async fn until_rejected(server: &Server, reason: &str, count: f64) {
    let metric = format!("rookery_http_rejected_total{{reason=\"{reason}\"}}");
    server.until_metric(&metric, count).await.unwrap();
}

/// Connects from 127.0.0.`source`.
async fn connect(server: &Server, source: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, source], 0).into()).unwrap();
    socket.connect(server.http).await.unwrap()
}

/// Sends a request and keeps the connection. Returns the status, or `None` if the server closed the connection.
async fn status(socket: &mut TcpStream, headers: &str) -> Option<u16> {
    let request = format!("OPTIONS /http-bind HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
    socket.write_all(request.as_bytes()).await.ok()?;
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(socket.read_u8().await.ok()?.into());
    }
    head.split(' ').nth(1)?.parse().ok()
}

#[tokio::test]
async fn unauthenticated_connections_are_limited_per_address_and_time_out() {
    let server = start(&[("LIMITS_UNAUTHENTICATED_PER_ADDRESS", "2")]).await;
    let mut held = [connect(&server, 2).await, connect(&server, 2).await];
    for socket in &mut held {
        assert_eq!(status(socket, "").await, Some(204));
        socket.write_all(b"G").await.unwrap();
    }
    assert_eq!(status(&mut connect(&server, 2).await, "").await, None);
    until_rejected(&server, "address_unauthenticated", 1.0).await;
    assert_eq!(status(&mut connect(&server, 3).await, "").await, Some(204));

    for socket in &mut held {
        let closed = timeout(DEADLINE, socket.read_u8()).await;
        assert!(matches!(closed, Ok(Err(_))), "{closed:?}");
    }
    until_rejected(&server, "timeout", 2.0).await;
    assert_eq!(status(&mut connect(&server, 2).await, "").await, Some(204));
}

#[tokio::test]
async fn behind_a_proxy_the_limit_applies_to_each_client() {
    let server = start(&[
        ("LIMITS_UNAUTHENTICATED_PER_ADDRESS", "2"),
        ("LISTENER_HTTP_TRUSTED_PROXIES", "127.0.0.1"),
    ])
    .await;
    let mut held = Vec::new();
    for (client, expected) in [(1, 204), (1, 204), (1, 429), (2, 204)] {
        let mut socket = connect(&server, 1).await;
        let header = format!("X-Forwarded-For: 192.0.2.{client}\r\n");
        assert_eq!(status(&mut socket, &header).await, Some(expected));
        held.push(socket);
    }
}

#[tokio::test]
async fn a_large_body_is_refused_before_login_without_waiting_for_its_end() {
    let server = start(&[]).await;
    let first = format!("<body {BODY} rid='1' to='localhost'/>");
    let created = http::request(server.http, "POST", "/http-bind", "", first.as_bytes());
    let created = created.await.unwrap().text();
    let sid = created.split("sid='").nth(1).unwrap().split('\'').next();
    let padding = " ".repeat(70_000);
    for (length, start) in [
        (10_u64 << 30, String::new()),
        (1_000_000, format!("<body {BODY} rid='1'>{padding}")),
        (
            1_000_000,
            format!("<body {BODY} rid='1' sid='invented'>{padding}"),
        ),
        (
            1_000_000,
            format!("<body {BODY} rid='2' sid='{}'>{padding}", sid.unwrap()),
        ),
    ] {
        let request = format!(
            "POST /http-bind HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{start}"
        );
        let answer = timeout(DEADLINE, http::exchange(server.http, request.as_bytes()));
        let answer = answer.await.unwrap().unwrap().text();
        assert!(answer.contains("type='terminate'"), "{answer}");
    }
    until_rejected(&server, "body_too_large", 4.0).await;
}

#[tokio::test]
async fn a_client_that_reads_no_responses_gets_backpressure() {
    let server = start(&[]).await;
    let mut socket = connect(&server, 1).await;
    let requests = "OPTIONS /http-bind HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(4096);
    // Send far more requests than the kernel's socket buffers can hold.
    for _ in 0..512 {
        let written = timeout(
            Duration::from_secs(2),
            socket.write_all(requests.as_bytes()),
        );
        match written.await {
            Ok(written) => written.unwrap(),
            Err(_blocked) => return,
        }
    }
    panic!("the server buffers responses without limit");
}

#[tokio::test]
async fn malformed_requests_are_counted_and_not_logged() {
    let server = start(&[]).await;
    for _ in 0..20 {
        for listener in [server.http, server.ops] {
            let answer = http::exchange(listener, b"\x16\x03\x01 no HTTP\r\n\r\n").await;
            assert_eq!(answer.unwrap().status, 400);
        }
    }
    until_rejected(&server, "malformed", 20.0).await;
    assert!(!server.log().contains("ERROR"), "{}", server.log());
}

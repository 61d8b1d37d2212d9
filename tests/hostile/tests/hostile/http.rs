//! Hostile HTTP input: request smuggling, uploads that do not match their slot, and interrupted transfers.

use std::path::Path;
use std::time::Duration;

use rookery_testkit::http::{self, RawHttpResponse};
use rookery_testkit::{Client, Server, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

const UPLOAD: &str = "urn:xmpp:http:upload:0";

struct HttpFixture {
    server: Server,
    romeo: Client,
}

impl HttpFixture {
    async fn start() -> Self {
        let options = ServerOptions {
            accounts: vec!["romeo".to_owned()],
            extra: "[uploads]\nbytes_per_account = 1000000\n".to_owned(),
            ..ServerOptions::default()
        };
        let server = Server::start(options).await.unwrap();
        let romeo = server.log_in("romeo", "here").await.unwrap();
        Self { server, romeo }
    }

    /// Requests an upload slot, and returns its PUT and GET paths.
    async fn slot(&mut self, name: &str, size: usize) -> (String, String) {
        let request = format!(
            "<iq id='slot' to='localhost' type='get'><request xmlns='{UPLOAD}' filename='{name}' size='{size}' content-type='image/png'/></iq>"
        );
        let answer = self.romeo.ask("slot", request).await.unwrap();
        let slot = answer
            .child("slot", UPLOAD)
            .unwrap_or_else(|| panic!("{answer:?}"));
        let path = |name: &str| {
            let url = slot.child(name, UPLOAD).unwrap().attribute("url").unwrap();
            url.get(url.find("/upload/").unwrap()..).unwrap().to_owned()
        };
        (path("put"), path("get"))
    }

    async fn put(&self, path: &str, body: &[u8]) -> RawHttpResponse {
        http::request(self.server.http, "PUT", path, "", body)
            .await
            .unwrap()
    }

    async fn get(&self, path: &str, headers: &str) -> RawHttpResponse {
        http::request(self.server.http, "GET", path, headers, b"")
            .await
            .unwrap()
    }

    /// Counts the files in the upload directory, including partial ones, but not its marker.
    fn files(&self) -> usize {
        fn count(folder: &Path) -> usize {
            let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
            entries
                .map(|it| {
                    if it.path().is_dir() {
                        count(&it.path())
                    } else {
                        usize::from(it.path().extension() != Some("marker".as_ref()))
                    }
                })
                .sum()
        }
        count(&self.server.data().join("uploads"))
    }
}

#[tokio::test]
async fn an_interrupted_upload_leaves_no_file() {
    let mut fixture = HttpFixture::start().await;
    for (size, is_reset) in [(500_000, false), (900_000, false), (700_000, true)] {
        let (put, get) = fixture.slot("half.png", size).await;
        let mut socket = TcpStream::connect(fixture.server.http).await.unwrap();
        let head = format!(
            "PUT {put} HTTP/1.1\r\nHost: localhost\r\nExpect: 100-continue\r\nContent-Length: {size}\r\n\r\n"
        );
        socket.write_all(head.as_bytes()).await.unwrap();
        socket
            .read_exact(&mut [0; "HTTP/1.1 100 Continue\r\n\r\n".len()])
            .await
            .unwrap();
        socket.write_all(&vec![7; size / 2]).await.unwrap();
        if is_reset {
            socket.set_zero_linger().unwrap();
        }
        drop(socket);
        assert_eq!(fixture.get(&get, "").await.status, 404);
    }
    let refused = "rookery_uploads_total{outcome=\"refused\"}";
    fixture.server.until_metric(refused, 3.0).await.unwrap();
    assert_eq!(fixture.files(), 0);
}

#[tokio::test]
async fn a_slot_accepts_one_file_of_the_announced_size_and_type_xep_0363() {
    let mut fixture = HttpFixture::start().await;
    let (put, get) = fixture.slot("a.png", 5).await;
    assert_eq!(fixture.put(&put, b"too long").await.status, 400);
    assert_eq!(
        fixture
            .put(&put.replace("size=5", "size=8"), b"too long")
            .await
            .status,
        403
    );
    assert_eq!(fixture.put(&get, b"hello").await.status, 403);
    let typed = http::request(
        fixture.server.http,
        "PUT",
        &put,
        "Content-Type: text/html\r\n",
        b"hello",
    );
    assert_eq!(typed.await.unwrap().status, 415);
    assert_eq!(fixture.put(&put, b"hello").await.status, 201);
    assert_eq!(fixture.put(&put, b"other").await.status, 409);
    assert_eq!(fixture.get(&get, "").await.text(), "hello");
    let head = http::request(fixture.server.http, "HEAD", &get, "", b"");
    let head = head.await.unwrap();
    assert_eq!(head.header("content-length"), Some("5"));
    assert!(head.body.is_empty());

    let part = fixture.get(&get, "Range: bytes=1-2\r\n").await;
    assert_eq!((part.status, part.text()), (206, "el".to_owned()));
    let beyond = fixture.get(&get, "Range: bytes=9-\r\n").await;
    assert_eq!(
        (beyond.status, beyond.header("content-range")),
        (416, Some("bytes */5"))
    );
    let several = fixture.get(&get, "Range: bytes=0-0,2-2\r\n").await;
    assert_eq!((several.status, several.text()), (200, "hello".to_owned()));
}

#[tokio::test]
async fn an_html_upload_is_served_as_an_attachment_with_an_escaped_name() {
    let mut fixture = HttpFixture::start().await;
    let (put, get) = fixture.slot("x&quot;; filename=&quot;y.html", 8).await;
    assert_eq!(fixture.put(&put, b"<script>").await.status, 201);
    let got = fixture.get(&get, "").await;
    assert_eq!(got.header("content-type"), Some("application/octet-stream"));
    assert_eq!(got.header("x-content-type-options"), Some("nosniff"));
    assert!(
        got.header("content-security-policy")
            .unwrap()
            .contains("sandbox")
    );
    let disposition = got.header("content-disposition").unwrap();
    assert!(
        disposition.starts_with("attachment; filename*=UTF-8''x%22"),
        "{disposition}"
    );
}

#[tokio::test]
async fn multiple_slots_do_not_bypass_the_upload_quota() {
    let mut fixture = HttpFixture::start().await;
    let slots = [
        fixture.slot("a.png", 600_000).await,
        fixture.slot("b.png", 600_000).await,
    ];
    let file = vec![1; 600_000];
    assert_eq!(fixture.put(&slots[0].0, &file).await.status, 201);
    assert_eq!(fixture.put(&slots[1].0, &file).await.status, 507);
}

#[tokio::test]
async fn path_traversal_gets_404() {
    let fixture = HttpFixture::start().await;
    for path in [
        "/upload/../secret",
        "/upload/..%2f..%2fsecret/x",
        "/upload/%2e%2e/secret",
        "/converse/../../secret",
        "/converse/..%2f..%2fCargo.toml",
        "//etc/passwd",
    ] {
        assert_eq!(fixture.get(path, "").await.status, 404, "{path}");
    }
}

#[tokio::test]
async fn a_request_with_ambiguous_length_is_refused_rfc9112_s6_3() {
    let fixture = HttpFixture::start().await;
    let rest = "0\r\n\r\nGET /smuggled HTTP/1.1\r\nHost: x\r\n\r\n";
    for headers in [
        "Content-Length: 4\r\nTransfer-Encoding: chunked",
        "Content-Length: 4\r\nContent-Length: 50",
        "Transfer-Encoding: identity, chunked\r\nContent-Length: 4",
        "Content-Length: +4",
    ] {
        let request =
            format!("POST /http-bind HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n\r\n{rest}");
        let answer = timeout(
            Duration::from_secs(20),
            http::exchange(fixture.server.http, request.as_bytes()),
        );
        let answer = answer.await.unwrap().unwrap();
        assert_eq!(answer.status, 400, "{headers}: {}", answer.head);
        assert_eq!(answer.text().matches("HTTP/1.1").count(), 0, "{headers}");
    }
}

#[tokio::test]
async fn an_incomplete_request_times_out() {
    let fixture = HttpFixture::start().await;
    let mut socket = TcpStream::connect(fixture.server.http).await.unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nHost: ").await.unwrap();
    let mut answer = Vec::new();
    let ended = timeout(Duration::from_secs(30), socket.read_to_end(&mut answer)).await;
    assert!(ended.is_ok(), "the connection stays open");
}

#[tokio::test]
async fn an_oversized_bosh_request_gets_terminate_with_a_cors_header() {
    let fixture = HttpFixture::start().await;
    let body = vec![b' '; 2 << 20];
    let answer = http::request(fixture.server.http, "POST", "/http-bind", "", &body);
    let answer = answer.await.unwrap();
    assert!(answer.text().contains("type='terminate'"), "{answer:?}");
    assert_eq!(answer.header("access-control-allow-origin"), Some("*"));
}

#[tokio::test]
async fn the_index_page_answers_head_requests() {
    let fixture = HttpFixture::start().await;
    let page = http::request(fixture.server.http, "HEAD", "/", "", b"");
    let page = page.await.unwrap();
    assert_eq!((page.status, page.body.len()), (200, 0));
}

#[tokio::test]
async fn a_websocket_opens_with_and_without_a_trailing_slash() {
    let fixture = HttpFixture::start().await;
    for path in ["/xmpp-websocket", "/xmpp-websocket/"] {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
        );
        let mut socket = TcpStream::connect(fixture.server.http).await.unwrap();
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        socket.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 101", "{path}");
    }
}

#[tokio::test]
async fn an_empty_address_disables_the_http_listener() {
    let none = ("ROOKERY_LISTENER_HTTP_ADDRESS".to_owned(), String::new());
    let options = ServerOptions {
        environment: vec![none],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let refused = http::request(server.http, "GET", "/", "", b"").await;
    assert!(refused.is_err());
    let up = server.metric("rookery_listener_up{listener=\"websocket\"}");
    assert_eq!(up.await.unwrap(), Some(0.0));
}

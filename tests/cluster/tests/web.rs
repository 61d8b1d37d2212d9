//! Any node can serve any request of a BOSH session (XEP-0124), and any uploaded file (XEP-0363).

use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_testkit::http::{self, RawHttpResponse};
use rookery_testkit::{Cluster, Server, ServerOptions};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const BODY: &str = "xmlns='http://jabber.org/protocol/httpbind'";

async fn post(node: &Server, attributes: &str, payload: &str) -> String {
    let body = format!("<body {BODY} {attributes}>{payload}</body>");
    let answer = http::request(node.http, "POST", "/http-bind", "", body.as_bytes()).await;
    answer.unwrap().text()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn bosh_session_accepts_requests_on_any_node_xep_0124() {
    let cluster = Cluster::start(2, ServerOptions::default()).await.unwrap();
    let [first, second] = &cluster.nodes[..] else {
        panic!()
    };
    let begun = post(first, "rid='1' to='localhost' hold='1' wait='10'", "").await;
    assert!(
        begun.contains("<mechanism>SCRAM-SHA-256</mechanism>"),
        "{begun}"
    );
    let sid = begun
        .split("sid='")
        .nth(1)
        .unwrap()
        .split('\'')
        .next()
        .unwrap();

    let auth = "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='NOTHING'/>";
    let answer = post(second, &format!("rid='2' sid='{sid}'"), auth).await;
    assert!(answer.contains("<failure "), "{answer}");
    let end = post(second, &format!("rid='3' sid='{sid}' type='terminate'"), "").await;
    assert!(
        end.contains("type='terminate'") && !end.contains("condition"),
        "{end}"
    );
    let gone = post(first, &format!("rid='4' sid='{sid}'"), "").await;
    assert!(gone.contains("condition='item-not-found'"), "{gone}");
}

/// Logs in over BOSH as `romeo@localhost/page`, using `rid` 1 to 4, and returns the session's `sid`.
async fn log_in(node: &Server) -> String {
    // Include the XML declaration that libraries write, and the trailing slash that users add to
    // the URL.
    let first = format!("<?xml version='1.0'?>\n<body {BODY} rid='1' to='localhost' wait='10'/>\n");
    let https = "X-Forwarded-For: 192.0.2.1\r\nX-Forwarded-Proto: https\r\n";
    let begun = http::request(node.http, "POST", "/http-bind/", https, first.as_bytes());
    let begun = begun.await.unwrap().text();
    let sid = begun.split("sid='").nth(1).unwrap().split('\'').next();
    let sid = format!("sid='{}'", sid.unwrap());
    let plain = BASE64_STANDARD.encode(format!("\0romeo\0{}", Server::PASSWORD));
    let auth =
        format!("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{plain}</auth>");
    post(node, &format!("rid='2' {sid}"), &auth).await;
    let restart = "to='localhost' xmlns:x='urn:xmpp:xbosh' x:restart='true'";
    post(node, &format!("rid='3' {sid} {restart}"), "").await;
    let bind = "<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'><resource>page</resource></bind></iq>";
    let bound = post(node, &format!("rid='4' {sid}"), bind).await;
    assert!(bound.contains("romeo@localhost/page"), "{bound}");
    sid
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn page_reload_loses_no_message_and_large_requests_pass_on_any_node_xep_0124() {
    let options = ServerOptions {
        accounts: vec!["romeo".to_owned(), "juliet".to_owned()],
        environment: vec![(
            "ROOKERY_LISTENER_HTTP_TRUSTED_PROXIES".to_owned(),
            "127.0.0.1".to_owned(),
        )],
        ..ServerOptions::default()
    };
    let cluster = Cluster::start(2, options).await.unwrap();
    let sid = log_in(&cluster.nodes[0]).await;
    let mut juliet = cluster.nodes[1].log_in("juliet", "here").await.unwrap();
    for (node, rid) in cluster.nodes.iter().zip([5, 8]) {
        let body = format!("<body {BODY} rid='{rid}' {sid}/>");
        let length = body.len();
        let request = format!(
            "POST /http-bind HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        let mut held = TcpStream::connect(node.http).await.unwrap();
        held.write_all(request.as_bytes()).await.unwrap();
        held.shutdown().await.unwrap();
        // Wait for the server to close the connection, which shows that it has abandoned the held BOSH request.
        held.read_to_end(&mut Vec::new()).await.unwrap();

        juliet
            .tell("romeo@localhost/page", "meanwhile")
            .await
            .unwrap();
        juliet.ping("localhost").await.unwrap();
        let answer = post(node, &format!("rid='{}' {sid}", rid + 1), "").await;
        assert!(answer.contains("meanwhile"), "{answer}");

        let padding = " ".repeat(100_000);
        let ping = format!("{padding}<iq type='get' id='large'><ping xmlns='urn:xmpp:ping'/></iq>");
        let answer = post(node, &format!("rid='{}' {sid}", rid + 2), &ping).await;
        assert!(answer.contains("large"), "{answer}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn upload_is_served_by_all_nodes_and_deleted_with_its_account_xep_0363() {
    let options = ServerOptions {
        accounts: vec!["romeo".to_owned()],
        ..ServerOptions::default()
    };
    let cluster = Cluster::start(2, options).await.unwrap();
    let [first, second] = &cluster.nodes[..] else {
        panic!()
    };
    let mut romeo = first.log_in("romeo", "here").await.unwrap();
    let slot_request = "<iq id='slot' to='upload.localhost' type='get'><request xmlns='urn:xmpp:http:upload:0' filename='a.txt' size='5'/></iq>";
    let slot = romeo.ask("slot", slot_request).await.unwrap();
    let slot = slot.child("slot", "urn:xmpp:http:upload:0").unwrap();
    let path = |name: &str| {
        let url = slot.child(name, "urn:xmpp:http:upload:0").unwrap();
        let url = url.attribute("url").unwrap().to_owned();
        url.get(url.find("/upload/").unwrap()..).unwrap().to_owned()
    };
    let put = http::request(first.http, "PUT", &path("put"), "", b"hello").await;
    assert_eq!(put.unwrap().status, 201);
    let get = async |node: &Server| -> RawHttpResponse {
        let got = http::request(node.http, "GET", &path("get"), "", b"").await;
        got.unwrap()
    };
    for node in [first, second] {
        assert_eq!(get(node).await.text(), "hello");
    }
    drop(romeo);
    let removed = second
        .command(&["user", "delete", "romeo@localhost"])
        .unwrap();
    assert!(removed.status.success(), "{removed:?}");
    assert_eq!(get(first).await.status, 404);
}

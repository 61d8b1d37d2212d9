//! Unusual but valid SIP syntax (RFC 3261 §25.1), and headers in Latin-1, over TCP and UDP.

use std::net::SocketAddr;

use rookery_testkit::{Client, Server, ServerOptions, free_address};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::time::timeout;

use crate::proxy::{ROMEO, SipText, TIMEOUT};
use crate::transport::read;
use crate::xmpp::{juliet, stanza_with};

/// Replacements that change the meaning of neither a request nor a response.
const SPELLINGS: &[(&str, &str)] = &[
    (": ", " \t:\t "),
    (": ", ":"),
    (": ", ":\r\n\t"),
    (";tag=", " ; TAG = "),
    (";tag=", "\r\n ;x=\"a;tag=<,\";flag;\r\n tag\r\n =\r\n "),
    (";branch=", " ; x = \"a,;\" ;\r\n Branch = "),
    ("SIP/2.0/", "SIP / 2.0\r\n / "),
    ("SIP/2.0", "sip/2.0"),
    ("\nVia:", "\nV:"),
    ("\nFrom:", "\nf:"),
    ("\nTo:", "\nt:"),
    ("\nCall-ID:", "\nI:"),
    ("\nContent-Length: ", "\nl: 00"),
    ("CSeq: 1 ", "cseq: 0001\r\n \t"),
    ("From: ", "From: \"<a>; \\\"b\\\\ \\\0\""),
    ("From: ", "From: a~ b'"),
    ("From: ", "From: \"René\" "),
    ("\nTo: ", "\nTo: \"Zoé\" "),
    ("\nVia:", "\nUser-Agent: Tél\r\nX-é:\r\nVia:"),
    ("\nVia:", "\n!x%: ;;,\"\r\n Content-Length: 9\r\nVia:"),
];

/// Replacements after which a request still reaches its recipient.
const REQUEST_SPELLINGS: &[(&str, &str)] = &[
    ("MESSAGE sip:j", "\r\nMESSAGE SIP:%6A"),
    ("localhost SIP", "LOCALHOST:5060;transport=x;method=Y SIP"),
    ("UDP proxy.example", "NEW [::1] : 5070"),
    (";rport", ";received=127.0.0.9"),
    ("\r\nFrom", " , SIP/2.0/X phone;branch=z9hG4bK\r\nFrom"),
    ("<sip:romeo@sip.example>", "sip:romeo@sip.example "),
    ("romeo@sip.example", "?r;o=1:pw@sip.example;transport=x"),
    ("<sip:juliet@localhost>", "<tel:+1555>"),
    ("<sip:juliet@localhost>", "<urn:service:help>"),
    ("Call-ID: ", "Call-ID: (<\"[{?:\\/é"),
    (
        "Content-Type: text/plain",
        "c: Text / Plain ; charset = \"UTF-8\"",
    ),
];

enum Link {
    Udp(UdpSocket),
    Tcp(TcpStream),
}

impl Link {
    /// Sends a message in Latin-1.
    async fn send(&mut self, text: &SipText) {
        let bytes: Vec<u8> = text.0.chars().map(|it| it.try_into().unwrap()).collect();
        match self {
            Self::Udp(socket) => assert_eq!(socket.send(&bytes).await.unwrap(), bytes.len()),
            Self::Tcp(stream) => stream.write_all(&bytes).await.unwrap(),
        }
    }

    /// The next message that contains `part`. Skips others, which are retransmissions.
    async fn receive(&mut self, part: &str) -> SipText {
        loop {
            let text = match self {
                Self::Udp(socket) => {
                    let mut bytes = Vec::with_capacity(4096);
                    timeout(TIMEOUT, socket.recv_buf(&mut bytes))
                        .await
                        .unwrap()
                        .unwrap();
                    SipText(String::from_utf8(bytes).unwrap())
                }
                Self::Tcp(stream) => read(stream).await.unwrap(),
            };
            if text.0.contains(part) {
                return text;
            }
        }
    }

    async fn ask(&mut self, request: &SipText, status: u16) -> SipText {
        self.send(request).await;
        let response = self.receive("Content-Length: 0").await;
        assert_eq!(response.status(), status, "{request:?}");
        for name in ["Via", "From", "To", "Call-ID", "CSeq"] {
            assert_ne!(response.header(name), "", "{response:?}");
        }
        response
    }
}

async fn start(gateway: SocketAddr, proxy: SocketAddr, transport: &str) -> (Server, Client) {
    let domain = format!("name = 'sip.example'\nproxy = '{proxy}'\ntransport = '{transport}'");
    let options = ServerOptions {
        extra: format!("[sip]\naddress = ['{gateway}']\n[[sip.domain]]\n{domain}\n"),
        accounts: vec!["juliet".to_owned()],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let client = juliet(&server).await;
    (server, client)
}

async fn check_spellings(link: &mut Link, client: &mut Client) {
    for (number, (old, new)) in SPELLINGS.iter().enumerate() {
        let text = format!("number {number}!");
        client.tell(ROMEO, &text).await.unwrap();
        let response = link.receive(&text).await.response("486 Occupé", "");
        link.send(&response.replace(old, new)).await;
        stanza_with(client, &["SIP 486 Occupé", &text]).await;
    }
    let headers = "s: café\r\n  noir\r\nContent-Type: text/plain\r\n";
    let request = || SipText::request("MESSAGE", "juliet", headers, "hello");
    for (old, new) in SPELLINGS.iter().chain(REQUEST_SPELLINGS) {
        assert!(request().0.contains(old), "{old}");
        link.ask(&request().replace(old, new), 200).await;
        stanza_with(client, &["<body>hello<", "<subject>café noir<"]).await;
    }
    for (old, new) in [
        ("sip:romeo", "sip:roméo"),
        ("\nTo:", "\nno colon\r\nTo:"),
        ("localhost SIP", "localhost; lr SIP"),
    ] {
        link.ask(&request().replace(old, new), 400).await;
    }
}

#[tokio::test]
async fn every_spelling_is_understood_over_tcp_s25_1() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (_server, mut client) = start(
        free_address().unwrap(),
        listener.local_addr().unwrap(),
        "tcp",
    )
    .await;
    client.tell("paris@sip.example", "connect").await.unwrap();
    let mut link = Link::Tcp(listener.accept().await.unwrap().0);
    check_spellings(&mut link, &mut client).await;
}

async fn check_udp(ip: &str) {
    let socket = UdpSocket::bind((ip, 0)).await.unwrap();
    let proxy = socket.local_addr().unwrap();
    let gateway = SocketAddr::new(proxy.ip(), free_address().unwrap().port());
    let (_server, mut client) = start(gateway, proxy, "udp").await;
    socket.connect(gateway).await.unwrap();
    let mut link = Link::Udp(socket);
    check_spellings(&mut link, &mut client).await;
    let request = SipText::message("juliet", "retransmitted");
    let response = link.ask(&request, 200).await;
    let via = request
        .header("Via")
        .replace("rport", &format!("rport={}", proxy.port()));
    assert_eq!(response.header("Via"), format!("{via};received={ip}"));
    assert_eq!(link.ask(&request, 200).await.0, response.0);
}

#[tokio::test]
async fn every_spelling_is_answered_at_its_source_over_udp_s18_2() {
    check_udp("127.0.0.1").await;
}

/// Not in `make test`, because many containers have no IPv6.
#[tokio::test]
#[ignore = "cluster tier"]
async fn every_spelling_is_answered_at_its_source_over_ipv6_s18_2() {
    check_udp("::1").await;
}

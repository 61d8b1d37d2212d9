//! Which requests the gateway accepts, and SIP over TCP.

use rookery_testkit::{Server, ServerOptions, free_address};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tokio::time::timeout;

use crate::proxy::{ROMEO, ScriptedSipProxy, SipText, TIMEOUT};
use crate::xmpp::{juliet, stanza_with};

/// Reads one message. `None` if the connection closes first.
pub(crate) async fn read(stream: &mut TcpStream) -> Option<SipText> {
    let mut text = SipText(String::new());
    while !text.0.contains("\r\n\r\n")
        || text.body().len() < text.header("Content-Length").parse().unwrap()
    {
        text.0.push(
            timeout(TIMEOUT, stream.read_u8())
                .await
                .unwrap()
                .ok()?
                .into(),
        );
    }
    Some(text)
}

#[tokio::test]
async fn requests_that_the_gateway_does_not_serve_are_refused() {
    let mut proxy = ScriptedSipProxy::start().await;
    let other = "[[sip.domain]]\nname = 'other.example'\nproxy = '127.0.0.2:5060'";
    let server = Server::start(proxy.options("", other)).await.unwrap();
    let mut client = juliet(&server).await;
    let message = || SipText::message("juliet", "refused");
    let with = |headers: &str| SipText::request("MESSAGE", "juliet", headers, "refused");
    for (request, status) in [
        (message().with("From", "<sip:nurse@localhost>;tag=1"), 403),
        (
            message().with("From", "<sip:paris@other.example>;tag=1"),
            403,
        ),
        (message().with("From", "<tel:+4930123>;tag=1"), 416),
        (message().with("From", "<sip:romeo@sip.example>"), 400),
        (message().replace("@localhost", "@elsewhere.example"), 404),
        (
            message().replace("sip:juliet@localhost", "sip:hall@conference.localhost"),
            404,
        ),
        (message().replace("MESSAGE sip:", "MESSAGE sips:"), 416),
        (message().with("To", "<sips:juliet@localhost>"), 416),
        (message().with("Content-Length", "100"), 400),
        (message().replace("refused", "refuse\u{1}"), 400),
        (SipText::message("juliet", ""), 400),
        (with("Content-Type: text/html\r\n"), 415),
        (
            with("Content-Type: text/plain\r\nContent-Encoding: gzip\r\n"),
            415,
        ),
        (with("Require: 100rel\r\n"), 420),
        (with("Content-Type: message/imdn+xml\r\n"), 200),
        (message().with("To", "<sip:juliet@localhost>;tag=1"), 481),
        (
            message().with("To", "<sip:juliet@localhost> ; TAG = 1"),
            481,
        ),
        (message().with("To", "sip:juliet@localhost;tag=1"), 481),
        (SipText::request("INVITE", "juliet", "", ""), 405),
        (SipText::request("REGISTER", "juliet", "", ""), 405),
        (SipText::request("WOO", "juliet", "", ""), 501),
        (message().replace(" SIP/2.0\r", " SIP/7.0\r"), 505),
        (SipText::request("OPTIONS", "juliet", "", ""), 200),
    ] {
        assert_eq!(proxy.ask(&request).await.status(), status, "{request:?}");
    }
    // Build a request that uses SIP's compact header names and has no Content-Length.
    let compact = SipText::message("juliet", "accepted").replace("Content-Length: 8\r\n", "");
    let compact = compact
        .replace("\r\nFrom:", "\r\nf:")
        .replace("\r\nContent-Type:", "\r\nc:");
    assert_eq!(proxy.ask(&compact).await.status(), 200);
    assert!(
        stanza_with(&mut client, &["<message"])
            .await
            .contains("accepted")
    );
}

#[tokio::test]
async fn untrusted_addresses_get_no_answer() {
    let mut proxy = ScriptedSipProxy::start().await;
    let server = Server::start(proxy.options("", "")).await.unwrap();
    let mut client = juliet(&server).await;
    let stranger = UdpSocket::bind("127.0.0.2:0").await.unwrap();
    stranger
        .send_to(
            SipText::message("juliet", "forged").0.as_bytes(),
            proxy.gateway,
        )
        .await
        .unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    assert!(
        read(&mut socket.connect(proxy.gateway).await.unwrap())
            .await
            .is_none()
    );
    server
        .until_metric("rookery_sip_refused_total{reason=\"untrusted\"}", 2.0)
        .await
        .unwrap();
    proxy.ask(&SipText::message("juliet", "genuine")).await;
    assert!(
        stanza_with(&mut client, &["<message"])
            .await
            .contains("genuine")
    );
    assert!(stranger.try_recv(&mut [0; 1]).is_err());
}

#[tokio::test]
async fn requests_beyond_the_rate_get_503_but_retransmissions_do_not() {
    let mut proxy = ScriptedSipProxy::start().await;
    let _server = Server::start(proxy.options("requests_per_second = 1", ""))
        .await
        .unwrap();
    let first = SipText::message("juliet", "first");
    assert_eq!(proxy.ask(&first).await.status(), 200);
    while proxy
        .ask(&SipText::message("juliet", "more"))
        .await
        .status()
        != 503
    {}
    assert_eq!(proxy.ask(&first).await.status(), 200);
}

#[tokio::test]
async fn a_tcp_connection_survives_a_bad_request_and_is_opened_again_after_it_closes() {
    let (mut gateway, address) = (free_address().unwrap(), free_address().unwrap());
    gateway.set_ip([127, 0, 0, 5].into());
    let domain = format!("name = 'sip.example'\nproxy = '{address}'\ntransport = 'tcp'");
    let options = ServerOptions {
        extra: format!("[sip]\naddress = ['{gateway}']\n[[sip.domain]]\n{domain}\n"),
        accounts: vec!["juliet".to_owned()],
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let mut client = juliet(&server).await;
    let listener = TcpListener::bind(address).await.unwrap();
    client.tell(ROMEO, "unanswered").await.unwrap();
    let (mut stream, source) = listener.accept().await.unwrap();
    assert_eq!(source.ip(), gateway.ip());
    assert!(
        read(&mut stream)
            .await
            .unwrap()
            .header("Via")
            .starts_with(&format!("SIP/2.0/TCP {gateway}"))
    );
    drop(stream);
    stanza_with(&mut client, &["SIP 503", "unanswered"]).await;

    client.tell(ROMEO, "answered").await.unwrap();
    let (mut opened, _) = listener.accept().await.unwrap();
    let response = read(&mut opened).await.unwrap().response("200 OK", "");
    opened.write_all(response.0.as_bytes()).await.unwrap();
    for mut stream in [opened, TcpStream::connect(gateway).await.unwrap()] {
        let huge = SipText::message("juliet", "").with("Content-Length", &u64::MAX.to_string());
        let requests = [
            SipText::request("WOO", "juliet", "", "x"),
            SipText::message("juliet", &"x".repeat(100_000)),
            SipText::message("juliet", "by TCP"),
        ];
        for piece in requests.map(|it| it.0).concat().as_bytes().chunks(100) {
            stream.write_all(piece).await.unwrap();
        }
        for status in [501, 513, 200] {
            assert_eq!(read(&mut stream).await.unwrap().status(), status);
        }
        assert!(
            stanza_with(&mut client, &["<message"])
                .await
                .contains("by TCP")
        );
        stream.write_all(huge.0.as_bytes()).await.unwrap();
        assert!(read(&mut stream).await.is_none());
    }
    assert_eq!(
        server.metric("rookery_panics_total").await.unwrap(),
        Some(0.0)
    );
}

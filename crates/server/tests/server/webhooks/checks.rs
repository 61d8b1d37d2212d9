//! Checks of messages.

use rookery_testkit::{MockHttpService, Server, TestCertificateAuthority};
use serde_json::json;

use super::{
    ROOM, accept, enable_resumption, next_body, online, options, refuse, response, resume, run,
    until_text, verified,
};

async fn start(settings: &str) -> (MockHttpService, Server) {
    let service = MockHttpService::start(None).await.unwrap();
    let options = options(&format!(
        "[webhooks.check]\nurl = '{}'\n{settings}",
        service.url
    ));
    (service, Server::start(options).await.unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_check_holds_only_its_sender_and_keeps_the_order() {
    let (mut service, server) =
        start("bodies = true\ntimeout_milliseconds = 3000\non_failure = 'refuse'").await;
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let mut nurse = online(&server, "nurse").await;
    romeo.tell("juliet@localhost", "first").await.unwrap();
    let slow = service.next().await.unwrap();
    let message = |body| format!("<message to='juliet@localhost'><body>{body}</body></message>");
    romeo
        .send(format!(
            "<presence to='juliet@localhost'/>{}{}",
            message("spam"),
            message("last")
        ))
        .await
        .unwrap();
    for (to, client) in [
        ("juliet@localhost", &mut juliet),
        ("romeo@localhost", &mut romeo),
    ] {
        nurse.tell(to, "unrelated").await.unwrap();
        service.next().await.unwrap().answer(accept());
        assert_eq!(next_body(client).await, "unrelated");
    }
    slow.answer(accept());
    let request = service.next().await.unwrap();
    let checks = verified(&request);
    assert_eq!(
        (checks.len(), &checks[0]["data"]["body"]),
        (2, &json!("spam"))
    );
    request.answer(refuse(&checks[0], "no\u{0} <ads"));
    assert!(
        until_text(&mut romeo, "policy-violation")
            .await
            .contains("no &lt;ads")
    );
    assert_eq!(next_body(&mut juliet).await, "first");
    assert_eq!(juliet.element().await.unwrap().name(), "presence");
    assert_eq!(next_body(&mut juliet).await, "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_outlasts_connections_and_accounts() {
    let (mut service, server) = start("timeout_milliseconds = 3000").await;
    let mut romeo = online(&server, "romeo").await;
    let mut juliet = online(&server, "juliet").await;
    romeo
        .send("<presence to='juliet@localhost'/>")
        .await
        .unwrap();

    // A client that loses its connection gets the refusal when it resumes.
    let stream = enable_resumption(&mut romeo).await;
    romeo.tell("juliet@localhost", "spam").await.unwrap();
    let request = service.next().await.unwrap();
    romeo.abort();
    server
        .until_metric(
            r#"rookery_sessions{host="localhost",state="detached"}"#,
            1.0,
        )
        .await
        .unwrap();
    let refusal = refuse(&verified(&request)[0], "while away");
    request.answer(refusal);
    let mut romeo = resume(&server, "romeo", &stream).await;
    until_text(&mut romeo, "while away").await;

    // The end of a session does not overtake its last message.
    romeo.tell("juliet@localhost", "goodbye").await.unwrap();
    let request = service.next().await.unwrap();
    romeo.log_out().await.unwrap();
    request.answer(accept());
    assert_eq!(next_body(&mut juliet).await, "goodbye");
    until_text(&mut juliet, "unavailable").await;

    // The recipient is deleted during the check.
    juliet.tell("nurse@localhost", "too late").await.unwrap();
    let request = service.next().await.unwrap();
    run(&server, &["user", "delete", "nurse@localhost"]);
    request.answer(accept());
    until_text(&mut juliet, "service-unavailable").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_or_garbled_service_causes_the_default_verdict() {
    let test = async |setting: &str| {
        let (mut service, server) = start(&format!("{setting}\ntimeout_milliseconds = 500")).await;
        let mut romeo = online(&server, "romeo").await;
        for answer in [
            response(500, r#"{"refuse": []}"#),
            response(200, "{}"),
            response(200, "<html>"),
            response(200, &(" ".repeat(1 << 20) + r#"{"refuse": []}"#)),
            refuse(&json!({"id": "unknown"}), ""),
            "garbage\r\n\r\n".to_owned(),
            "HTTP/1.1 200 X\r\ncontent-length: 14\r\n\r\n{".to_owned(),
        ] {
            service.answer_all(Some(answer));
            romeo.tell("romeo@localhost", "private").await.unwrap();
            let xml = until_text(&mut romeo, "<message").await;
            assert_eq!(xml.contains("resource-constraint"), setting.is_empty());
        }
        let request = service.next().await.unwrap();
        assert!(!String::from_utf8_lossy(&request.body).contains("private"));
        server
            .until_metric(r#"rookery_webhook_checks_total{result="failed"}"#, 7.0)
            .await
            .unwrap();
    };
    tokio::join!(Box::pin(test("on_failure = 'allow'")), Box::pin(test("")));
}

#[tokio::test(flavor = "multi_thread")]
async fn text_is_checked_with_its_real_recipients() {
    let (mut service, server) = start("bodies = true\ntimeout_milliseconds = 3000").await;
    let mut romeo = online(&server, "romeo").await;
    for (stanza, kind, recipients) in [
        (
            "<message to='localhost'><body>spam</body><addresses xmlns='http://jabber.org/protocol/address'>\
          <address type='to' jid='juliet@localhost'/><address type='bcc' jid='Nurse@localhost'/></addresses></message>",
            "check.message",
            &["juliet@localhost", "nurse@localhost"][..],
        ),
        (
            "<message to='hall@conference.localhost'><x xmlns='http://jabber.org/protocol/muc#user'>\
          <invite to='nurse@localhost'><reason>spam</reason></invite></x></message>",
            "check.message",
            &[ROOM, "nurse@localhost"],
        ),
        (
            "<message to='nurse@localhost'><rtt xmlns='urn:xmpp:rtt:0'><t>spam</t></rtt></message>",
            "check.message",
            &["nurse@localhost"],
        ),
        (
            "<presence to='nurse@localhost' type='subscribe'><status>spam</status></presence>",
            "check.presence",
            &["nurse@localhost"],
        ),
        (
            "<iq type='set' id='v'><vCard xmlns='vcard-temp'><FN>spam</FN><PHOTO/></vCard></iq>",
            "check.iq",
            &["romeo@localhost"],
        ),
        (
            "<presence><show>dnd</show><status>spam</status></presence>",
            "check.presence",
            &["romeo@localhost"],
        ),
    ] {
        romeo.send(stanza).await.unwrap();
        let request = service.next().await.unwrap();
        let checks = verified(&request);
        let named: Vec<_> = checks.iter().map(|it| it["data"]["to"].clone()).collect();
        assert_eq!(named, recipients);
        let last = checks.last().unwrap();
        let xml = last["data"]["xml"].to_string();
        assert!(
            last["type"] == kind && xml.contains("spam") && !xml.contains("PHOTO"),
            "{last}"
        );
        request.answer(refuse(last, "no"));
        until_text(&mut romeo, "policy-violation").await;
    }
    // The presence has taken effect without its text.
    assert!(!until_text(&mut romeo, "dnd").await.contains("spam"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_nickname_is_checked_like_a_join_however_it_is_chosen() {
    let (mut service, server) = start("iq = false\ntimeout_milliseconds = 3000").await;
    let mut romeo = online(&server, "romeo").await;
    for stanza in [
        format!("<presence to='{ROOM}/spam'/>"),
        format!(
            "<iq type='set' id='s' to='{ROOM}'><subscribe xmlns='urn:xmpp:mucsub:0' nick='spam'/></iq>"
        ),
    ] {
        romeo.send(stanza).await.unwrap();
        let request = service.next().await.unwrap();
        let refusal = refuse(&verified(&request)[0], "no");
        request.answer(refusal);
        until_text(&mut romeo, "policy-violation").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_incoming_a_bare_request_is_checked_and_a_stranger_is_named() {
    let (mut service, server) = start("incoming = true\ntimeout_milliseconds = 3000").await;
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    juliet
        .send("<iq type='set' id='added'><query xmlns='jabber:iq:roster'><item jid='romeo@localhost'/></query></iq>")
        .await
        .unwrap();
    until_text(&mut juliet, "added").await;
    for (to, stranger) in [
        ("nurse@localhost", json!("true")),
        ("juliet@localhost", json!("false")),
        ("a@remote.invalid", json!(null)),
    ] {
        romeo
            .send(format!("<presence type='subscribe' to='{to}'/>"))
            .await
            .unwrap();
        let request = service.next().await.unwrap();
        let check = verified(&request).remove(0);
        assert_eq!(check["data"]["stranger"], stranger, "{to}");
        assert_eq!(check["data"]["address"], "127.0.0.1");
        request.answer(refuse(&check, "no"));
        until_text(&mut romeo, "policy-violation").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn padding_does_not_bypass_a_check_or_harm_other_messages() {
    let (mut service, server) = start("bodies = true\ntimeout_milliseconds = 3000").await;
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let messages = ["first", &"x".repeat(2000), "last"]
        .map(|it| format!("<message to='juliet@localhost'><body>{it}</body></message>"));
    romeo.send(messages.concat()).await.unwrap();
    let mut allowed = 0;
    while allowed < 2 {
        let request = service.next().await.unwrap();
        if request.body.len() > 2000 {
            request.answer(response(413, ""));
        } else {
            allowed += verified(&request).len();
            request.answer(accept());
        }
    }
    until_text(&mut romeo, "too large").await;
    assert_eq!(next_body(&mut juliet).await, "first");
    assert_eq!(next_body(&mut juliet).await, "last");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stanza_to_an_occupant_is_checked_with_the_account() {
    let (mut service, server) = start("presence = false\ntimeout_milliseconds = 3000").await;
    run(
        &server,
        &["room", "create", ROOM, "--owner", "nurse@localhost"],
    );
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    for (client, nick) in [(&mut romeo, "pilgrim"), (&mut juliet, "saint")] {
        let join = format!(
            "<presence to='{ROOM}/{nick}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        );
        client.send(join).await.unwrap();
        until_text(client, "<subject").await;
    }
    let to = format!("{ROOM}/saint");
    for stanza in [
        format!("<message to='{to}' type='chat'><body>spam</body></message>"),
        format!(
            "<iq to='{to}' type='set' id='1'><query xmlns='jabber:iq:oob'><desc>spam</desc></query></iq>"
        ),
        format!(
            "<message to='localhost'><body>spam</body><addresses xmlns='http://jabber.org/protocol/address'>\
             <address type='to' jid='{to}'/></addresses></message>"
        ),
    ] {
        romeo.send(stanza).await.unwrap();
        let request = service.next().await.unwrap();
        let checks = verified(&request);
        let named: Vec<_> = checks.iter().map(|it| it["data"]["to"].clone()).collect();
        assert_eq!(named, [&to, "juliet@localhost"]);
        request.answer(refuse(&checks[1], "no"));
        until_text(&mut romeo, "policy-violation").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_https_connection_fails_only_one_check() {
    let authority = TestCertificateAuthority::new("provider").unwrap();
    let certificate = authority.issue("127.0.0.1").unwrap();
    let mut service = MockHttpService::start(Some(certificate)).await.unwrap();
    let ca = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&ca, authority.pem()).unwrap();
    let settings = format!(
        "ca = '{}'\n[webhooks.check]\nurl = '{}'\non_failure = 'refuse'\ntimeout_milliseconds = 3000",
        ca.path().display(),
        service.url
    );
    let server = Server::start(options(&settings)).await.unwrap();
    let mut romeo = online(&server, "romeo").await;
    romeo.tell("romeo@localhost", "first").await.unwrap();
    let _hung = service.next().await.unwrap();
    until_text(&mut romeo, "resource-constraint").await;
    romeo.tell("romeo@localhost", "second").await.unwrap();
    service.next().await.unwrap().answer(accept());
    assert_eq!(next_body(&mut romeo).await, "second");
}

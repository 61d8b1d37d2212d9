//! Checks of messages.

use rookery_testkit::{MockHttpService, Server};
use serde_json::json;

use super::{
    accept, enable_resumption, next_body, online, options, refuse, response, resume, run,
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
    let test = async |on_failure| {
        let (mut service, server) = start(&format!(
            "on_failure = '{on_failure}'\ntimeout_milliseconds = 500"
        ))
        .await;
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
            assert_eq!(xml.contains("resource-constraint"), on_failure == "refuse");
        }
        let request = service.next().await.unwrap();
        assert!(!String::from_utf8_lossy(&request.body).contains("private"));
        server
            .until_metric(r#"rookery_webhook_checks_total{result="failed"}"#, 7.0)
            .await
            .unwrap();
    };
    tokio::join!(Box::pin(test("allow")), Box::pin(test("refuse")));
}

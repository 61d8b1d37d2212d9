//! Checks that replace a stanza's payload.

use rookery_testkit::{MockHttpRequest, MockHttpService, Server};
use serde_json::json;

use super::{Backend, online, options, response, until_text, verified};
use crate::all_data::fixture::ask;

/// Rewrites each check of a request, given its XML and its index.
fn rewrite(request: MockHttpRequest, change: impl Fn(&str, usize) -> String) {
    let checks = verified(&request).into_iter().enumerate();
    let rewrites: Vec<_> = checks
        .map(|(index, it)| json!({"id": it["id"], "xml": change(it["data"]["xml"].as_str().unwrap(), index)}))
        .collect();
    request.answer(response(200, &json!({ "rewrite": rewrites }).to_string()));
}

#[tokio::test(flavor = "multi_thread")]
async fn recipients_carbons_archives_and_events_see_only_the_rewritten_message() {
    let (mut backend, mut service) = (
        Backend::start().await,
        MockHttpService::start(None).await.unwrap(),
    );
    let settings = format!(
        "url = '{}'\nbodies = true\ncheck = {{ url = '{}', bodies = true, on_failure = 'allow' }}",
        backend.http.url, service.url
    );
    let mut server = Server::start(options(&settings)).await.unwrap();
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let mut desk = server.log_in("romeo", "desk").await.unwrap();
    ask(
        &mut desk,
        "set",
        "romeo@localhost",
        "<enable xmlns='urn:xmpp:carbons:2'/>",
    )
    .await;
    desk.become_available(0).await.unwrap();

    romeo
        .send("<message to='juliet@localhost' type='chat' id='m'><body>rude</body></message>")
        .await
        .unwrap();
    let forged = "<stanza-id xmlns='urn:xmpp:sid:0' by='juliet@localhost' id='forged'/></message>";
    rewrite(service.next().await.unwrap(), |xml, _| {
        (xml.replace("rude", "kind")
            .replace("to='juliet", "to='nurse"))
        .replace("</message>", forged)
    });
    let message = until_text(&mut juliet, "<body>").await;
    assert!(
        message.contains("kind") && message.contains("id='m'") && !message.contains("forged"),
        "{message}"
    );
    assert!(until_text(&mut desk, "<sent").await.contains("kind"));
    for (client, own) in [
        (&mut desk, "romeo@localhost"),
        (&mut juliet, "juliet@localhost"),
    ] {
        let archive = ask(client, "set", own, "<query xmlns='urn:xmpp:mam:2'/>").await;
        assert!(
            archive.contains("kind") && !archive.contains("rude"),
            "{archive}"
        );
    }

    // An invalid rewrite refuses the message, although `on_failure` is `allow`.
    romeo.tell("juliet@localhost", "rude").await.unwrap();
    rewrite(service.next().await.unwrap(), |_, _| "<body>".to_owned());
    until_text(&mut romeo, "internal-server-error").await;
    backend.stop(&mut server).await;
    let bodies = backend.values("message.sent", "body");
    assert!(
        bodies.contains(&"kind") && !bodies.contains(&"rude"),
        "{bodies:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_presence_and_a_multicast_are_rewritten() {
    let mut service = MockHttpService::start(None).await.unwrap();
    let settings = format!("check = {{ url = '{}', bodies = true }}", service.url);
    let server = Server::start(options(&settings)).await.unwrap();
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let mut desk = server.log_in("romeo", "desk").await.unwrap();
    desk.become_available(0).await.unwrap();
    romeo
        .send("<presence><status>rude</status></presence>")
        .await
        .unwrap();
    rewrite(service.next().await.unwrap(), |_, _| {
        "<status>kind</status>".to_owned()
    });
    assert!(until_text(&mut desk, "<status>").await.contains("kind"));

    // Each recipient of a multicast has a check, and the first rewrite counts.
    let address = |it| format!("<address type='to' jid='{it}'/>");
    let addresses = address("juliet@localhost") + &address("romeo@localhost/desk");
    let multicast =
        format!("<addresses xmlns='http://jabber.org/protocol/address'>{addresses}</addresses>");
    romeo
        .send(format!(
            "<message to='localhost'><body>rude</body>{multicast}</message>"
        ))
        .await
        .unwrap();
    rewrite(service.next().await.unwrap(), |xml, index| {
        xml.replace("rude", &format!("copy {index}"))
    });
    for client in [&mut juliet, &mut desk] {
        assert!(until_text(client, "<body>").await.contains("copy 0"));
    }
}

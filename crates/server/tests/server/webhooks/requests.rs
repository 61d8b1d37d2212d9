//! An app's own requests, which the backend answers.

use rookery_testkit::{Client, MockHttpRequest, MockHttpService, Server};
use serde_json::{Value, json};

use super::{
    ROOM, enable_resumption, next_body, online, options, response, resume, run, secret, until_text,
    verified,
};
use crate::all_data::fixture::ask;

const QUERY: &str = "<query xmlns='urn:app'/>";
const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
const COMMANDS: &str = "http://jabber.org/protocol/commands";

async fn start(settings: &str) -> (MockHttpService, Server) {
    let service = MockHttpService::start(None).await.unwrap();
    let options = options(&format!(
        "[webhooks.requests]\nurl = '{}'\nnamespaces = ['urn:app']\ncommands = ['myrooms']\ntimeout_milliseconds = 3000\n{settings}",
        service.url
    ));
    (service, Server::start(options).await.unwrap())
}

async fn request(client: &mut Client, to: &str, payload: &str) {
    let to = if to.is_empty() {
        String::new()
    } else {
        format!("to='{to}'")
    };
    client
        .send(format!("<iq type='set' id='same' {to}>{payload}</iq>"))
        .await
        .unwrap();
}

/// Answers a request with these fields, and returns its data.
fn reply(request: MockHttpRequest, mut fields: Value) -> Value {
    let event = verified(&request).remove(0);
    assert_eq!(event["type"], "request.iq");
    fields["id"] = event["id"].clone();
    request.answer(response(200, &json!({"replies": [fields]}).to_string()));
    event["data"].clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_backend_answers_for_the_account_the_host_and_a_room() {
    let (mut service, server) = start("").await;
    let mut romeo = online(&server, "romeo").await;
    // In one write, so the request must not overtake the join.
    let join =
        format!("<presence to='{ROOM}/r'><x xmlns='http://jabber.org/protocol/muc'/></presence>");
    romeo
        .send(format!(
            "{join}<iq type='get' id='same' to='{ROOM}'>{QUERY}</iq>"
        ))
        .await
        .unwrap();
    let data = reply(service.next().await.unwrap(), json!({}));
    assert_eq!(
        [&data["affiliation"], &data["role"], &data["iq_type"]],
        ["owner", "moderator", "get"]
    );
    assert!(
        until_text(&mut romeo, "id='same'")
            .await
            .contains(&format!("from='{ROOM}'"))
    );

    let command = format!("<command xmlns='{COMMANDS}' node='myrooms'/>");
    for (to, payload) in [
        ("", QUERY),
        ("romeo@localhost", QUERY),
        ("localhost", QUERY),
        ("localhost", &command),
    ] {
        request(&mut romeo, to, payload).await;
        let data = reply(
            service.next().await.unwrap(),
            json!({"xml": "<rooms xmlns='urn:app'/>"}),
        );
        assert_eq!(
            [&data["from"], &data["xml"], &data["address"]],
            ["romeo@localhost/a", payload, "127.0.0.1"]
        );
        assert_eq!(
            data["to"],
            if to.is_empty() { "romeo@localhost" } else { to }
        );
        let answer = until_text(&mut romeo, "<iq").await;
        assert!(
            answer.contains("id='same'") && answer.contains("<rooms"),
            "{answer}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_are_advertised_and_nothing_else_is_posted() {
    let (service, server) = start("").await;
    let mut romeo = online(&server, "romeo").await;
    run(
        &server,
        &["room", "create", ROOM, "--owner", "romeo@localhost"],
    );
    for to in ["localhost", "romeo@localhost", ROOM] {
        assert!(
            ask(&mut romeo, "get", to, INFO)
                .await
                .contains("var='urn:app'"),
            "{to}"
        );
    }
    let list = format!("<query xmlns='http://jabber.org/protocol/disco#items' node='{COMMANDS}'/>");
    assert!(
        ask(&mut romeo, "get", "localhost", &list)
            .await
            .contains("node='myrooms'")
    );

    let other_command = format!("<command xmlns='{COMMANDS}' node='other'/>");
    for (to, payload, condition) in [
        ("juliet@localhost", QUERY, "service-unavailable"),
        (
            "localhost",
            "<query xmlns='urn:other'/>",
            "service-unavailable",
        ),
        ("localhost", &other_command, "item-not-found"),
        ("missing@conference.localhost", QUERY, "item-not-found"),
    ] {
        assert!(
            ask(&mut romeo, "set", to, payload)
                .await
                .contains(condition),
            "{to} {payload}"
        );
    }
    assert!(!service.has_request());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_or_absent_backend_causes_one_error_and_no_second_attempt() {
    let (mut service, server) = start("").await;
    let mut romeo = online(&server, "romeo").await;
    let large = format!("<a xmlns='urn:app'>{}</a>", "x".repeat(300_000));
    for fields in [
        json!({"xml": "<open>"}),
        json!({"xml": "</iq><message/><iq>"}),
        json!({"xml": large}),
    ] {
        request(&mut romeo, "", QUERY).await;
        reply(service.next().await.unwrap(), fields);
        assert!(until_text(&mut romeo, "<").await.contains("type='wait'"));
    }
    for answer in [
        Some(response(500, "")),
        Some(response(200, r#"{"replies": []}"#)),
        Some("garbage\r\n\r\n".to_owned()),
        None,
    ] {
        request(&mut romeo, "", QUERY).await;
        let posted = service.next().await.unwrap();
        let _unanswered = match answer {
            Some(answer) => {
                posted.answer(answer);
                None
            }
            None => Some(posted),
        };
        assert!(until_text(&mut romeo, "<").await.contains("type='wait'"));
    }
    assert!(
        !ask(&mut romeo, "get", "localhost", INFO)
            .await
            .contains("id='same'")
    );
    assert!(!service.has_request());
}

#[tokio::test(flavor = "multi_thread")]
async fn open_requests_hold_up_no_other_stanza_and_each_gets_its_own_answer() {
    let (mut service, server) = start("").await;
    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let requests =
        (0..40).map(|it| format!("<iq type='set' id='r{it}'><n xmlns='urn:app'>{it}</n></iq>"));
    romeo.send(requests.collect::<String>()).await.unwrap();
    let first = service.next().await.unwrap();
    romeo.tell("juliet@localhost", "meanwhile").await.unwrap();
    assert_eq!(next_body(&mut juliet).await, "meanwhile");
    let roster = ask(
        &mut romeo,
        "get",
        "romeo@localhost",
        "<query xmlns='jabber:iq:roster'/>",
    )
    .await;
    assert!(!roster.contains("id='r"), "{roster}");

    let echo = |posted: MockHttpRequest| {
        let xml = verified(&posted)[0]["data"]["xml"].clone();
        reply(posted, json!({ "xml": xml }))
    };
    echo(first);
    for _ in 1..40 {
        echo(service.next().await.unwrap());
    }
    let mut answered = Vec::new();
    while answered.len() < 40 {
        let answer = romeo.until(|it| it.name() == "iq").await.unwrap();
        let number = answer.child("n", "urn:app").unwrap().text().into_owned();
        assert_eq!(answer.attribute("id").unwrap(), format!("r{number}"));
        assert!(!answered.contains(&number));
        answered.push(number);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ended_session_keeps_its_bound_and_a_revoked_one_posts_nothing() {
    let (mut service, server) = start("").await;
    let burst = format!("<iq type='set' id='same'>{QUERY}</iq>").repeat(30);
    for (user, ending, expected) in [("romeo", "", 8), ("juliet", "</stream:stream>", 30)] {
        let mut client = online(&server, user).await;
        client.send(format!("{burst}{ending}")).await.unwrap();
        let mut posted = Vec::new();
        for _ in 0..8 {
            posted.push(service.next().await.unwrap());
        }
        if ending.is_empty() {
            run(&server, &["user", "ban", "romeo@localhost"]);
        }
        // Another session's request is the next one, so none of the burst is on its way.
        let mut nurse = online(&server, "nurse").await;
        request(&mut nurse, "", QUERY).await;
        let next = reply(service.next().await.unwrap(), json!({}));
        assert!(
            next["from"].as_str().unwrap().starts_with("nurse@"),
            "{next}"
        );
        for request in posted {
            reply(request, json!({}));
        }
        for _ in 8..expected {
            let next = reply(service.next().await.unwrap(), json!({}));
            assert!(next["from"].as_str().unwrap().starts_with(user), "{next}");
        }
    }
    assert!(!service.has_request());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_outlasts_its_connection_and_is_answered_in_a_shutdown() {
    let (mut service, mut server) = start("[shutdown]\ngrace_seconds = 0").await;
    let mut nurse = online(&server, "nurse").await;
    nurse
        .send(format!(
            "<iq type='set' id='last'>{QUERY}</iq></stream:stream>"
        ))
        .await
        .unwrap();
    assert_eq!(
        reply(service.next().await.unwrap(), json!({}))["iq_id"],
        "last"
    );

    let (mut romeo, mut juliet) = (
        online(&server, "romeo").await,
        online(&server, "juliet").await,
    );
    let stream = enable_resumption(&mut romeo).await;
    request(&mut romeo, "", QUERY).await;
    let of_romeo = service.next().await.unwrap();
    for _ in 0..20 {
        request(&mut juliet, "", QUERY).await;
    }
    juliet
        .tell("romeo@localhost", "all are sent")
        .await
        .unwrap();
    next_body(&mut romeo).await;
    let stop = async {
        for _ in 0..20 {
            assert!(
                until_text(&mut juliet, "id='same'")
                    .await
                    .contains("type='wait'")
            );
        }
        assert!(
            until_text(&mut juliet, "<")
                .await
                .contains("system-shutdown")
        );
        reply(of_romeo, json!({"xml": "<saved xmlns='urn:app'/>"}));
    };
    assert!(tokio::join!(server.terminate(), stop).0.unwrap().success());
    server.restart().await.unwrap();
    let mut romeo = resume(&server, "romeo", &stream).await;
    assert!(until_text(&mut romeo, "id='same'").await.contains("<saved"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hosts_own_backend_gets_only_its_requests() {
    let (mut provider, server) =
        start("[[host]]\nname = 'localhost'\n[[host]]\nname = 'shop.example'").await;
    let mut tenant = MockHttpService::start(None).await.unwrap();
    let url = tenant.url.clone();
    let set = |host, namespace| {
        let arguments = [
            "host",
            "webhook",
            host,
            &url,
            "--secret",
            &secret(),
            "--events",
            "host",
            "--namespaces",
            namespace,
        ];
        server.command(&arguments).unwrap()
    };
    let refusal = set("localhost", "jabber:iq:roster");
    assert!(
        String::from_utf8_lossy(&refusal.stderr).contains("answers itself"),
        "{refusal:?}"
    );
    let mut romeo = online(&server, "romeo").await;
    assert!(set("shop.example", "urn:shop").status.success());
    assert!(
        !ask(&mut romeo, "get", "localhost", INFO)
            .await
            .contains("urn:shop")
    );
    for to in ["localhost", "shop.example"] {
        assert!(
            ask(&mut romeo, "get", to, "<q xmlns='urn:shop'/>")
                .await
                .contains("service-unavailable")
        );
    }

    assert!(set("localhost", "urn:app").status.success());
    request(&mut romeo, "", QUERY).await;
    reply(tenant.next().await.unwrap(), json!({"error": "forbidden"}));
    until_text(&mut romeo, "<forbidden").await;
    run(&server, &["host", "delete-webhook", "localhost"]);
    request(&mut romeo, "", QUERY).await;
    reply(provider.next().await.unwrap(), json!({}));
    until_text(&mut romeo, "type='result'").await;
    assert!(!tenant.has_request());
}

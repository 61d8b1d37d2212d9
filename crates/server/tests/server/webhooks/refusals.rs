//! Services that refuse some requests with events.

use rookery_testkit::{MockHttpService, Server};
use serde_json::Value;

use super::{ROOM, online, options, response, run, verified};

/// Queues an event for each body, before the service has answered anything.
async fn backlog(bodies: &[String]) -> (MockHttpService, Server) {
    let service = MockHttpService::start(None).await.unwrap();
    let settings = format!(
        "url = '{}'\nevents = ['message.sent']\nbodies = true\ntimeout_seconds = 300",
        service.url
    );
    let server = Server::start(options(&settings)).await.unwrap();
    let mut romeo = online(&server, "romeo").await;
    for body in bodies {
        romeo.tell("juliet@localhost", body).await.unwrap();
    }
    let count = u32::try_from(bodies.len()).unwrap().into();
    server
        .until_metric("rookery_webhook_queue_events", count)
        .await
        .unwrap();
    (service, server)
}

/// Answers each request with a status until `count` events are accepted, and returns their bodies.
async fn accepted(
    service: &mut MockHttpService,
    count: usize,
    mut status: impl FnMut(&str) -> u16,
) -> Vec<Value> {
    let mut bodies = Vec::new();
    while bodies.len() < count {
        let request = service.next().await.unwrap();
        let status = status(&String::from_utf8_lossy(&request.body));
        if status == 200 {
            bodies.extend(
                verified(&request)
                    .iter()
                    .map(|it| it["data"]["body"].clone()),
            );
        }
        request.answer(response(status, ""));
    }
    bodies
}

fn numbers() -> Vec<String> {
    (0..40).map(|it| it.to_string()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_size_limit_loses_no_event() {
    let mut bodies = numbers();
    // This one fits only without its XML.
    bodies[20] = "x".repeat(2000);
    let (mut service, server) = backlog(&bodies).await;
    let status = |body: &str| if body.len() > 3000 { 413 } else { 200 };
    assert_eq!(accepted(&mut service, 40, status).await, bodies);
    server
        .until_metric("rookery_webhook_queue_bytes", 0.0)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_event_holds_no_others_and_is_retried() {
    let mut bodies = numbers();
    for (index, status) in [(0, 400), (10, 403), (11, 422), (30, 500)] {
        bodies.insert(index, format!("answer {status}"));
    }
    let (mut service, server) = backlog(&bodies).await;
    let status = |body: &str| {
        body.split_once("answer ")
            .map_or(200, |(_, it)| it.split_at(3).0.parse().unwrap())
    };
    assert_eq!(accepted(&mut service, 40, status).await, numbers());
    let mut retried = accepted(&mut service, 3, |_| 200).await;
    retried.sort_by_key(Value::to_string);
    assert_eq!(retried, ["answer 400", "answer 403", "answer 500"]);
    server
        .until_metric("rookery_webhook_queue_events", 0.0)
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_with_any_status_keeps_the_order() {
    let (mut service, _server) = backlog(&numbers()).await;
    let mut outage = [400, 400, 500, 500, 400].into_iter();
    assert_eq!(
        accepted(&mut service, 40, |_| outage.next().unwrap_or(200)).await,
        numbers()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deferred_event_is_shortened_for_a_size_limit() {
    let bodies = ["x".repeat(2000), "later".to_owned()];
    let (mut service, _server) = backlog(&bodies).await;
    let above_limit = |status| move |body: &str| if body.len() > 3000 { status } else { 200 };
    assert_eq!(accepted(&mut service, 1, above_limit(400)).await, ["later"]);
    assert_eq!(
        accepted(&mut service, 1, above_limit(413)).await,
        bodies[..1]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hosts_webhook_gets_no_shared_room_and_its_losses_are_counted_apart() {
    let mut service = MockHttpService::start(None).await.unwrap();
    let server = Server::start(options("[muc]\ndomains = ['conference.localhost']"))
        .await
        .unwrap();
    run(&server, &["host", "webhook", "localhost", &service.url]);
    run(
        &server,
        &["room", "create", ROOM, "--owner", "romeo@localhost"],
    );
    run(&server, &["user", "ban", "nurse@localhost"]);
    let request = service.next().await.unwrap();
    let events = String::from_utf8_lossy(&request.body);
    assert!(
        events.contains("account.banned") && !events.contains(ROOM),
        "{events}"
    );
    request.answer(response(422, ""));
    server
        .until_metric("rookery_webhook_host_events_dropped_total", 1.0)
        .await
        .unwrap();
    server
        .until_metric("rookery_webhook_events_dropped_total", 0.0)
        .await
        .unwrap();
}

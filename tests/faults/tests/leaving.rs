//! Client disconnects of every kind must leak no connection, session or message.

use std::time::Duration;

use rookery_testkit::{Client, Server};
use tokio::time::Instant;

use crate::support::{available, log_in_direct, with_accounts};

const STARTTLS: &str = "rookery_connections{listener=\"c2s\"}";
const DIRECT_TLS: &str = "rookery_connections{listener=\"c2s_tls\"}";

#[tokio::test]
async fn disconnects_leak_no_connections_sessions_or_messages() {
    let names: Vec<_> = (0..12).map(|index| format!("user{index}")).collect();
    let server = Server::start(with_accounts(&names)).await.unwrap();
    let mut clients = Vec::new();
    for (index, name) in names.iter().enumerate() {
        clients.push(if index % 4 == 0 {
            log_in_direct(&server, name).await.unwrap()
        } else {
            available(&server, name, 0).await
        });
    }
    let mut stranger = Client::connect(server.c2s).await.unwrap();
    stranger.open("localhost").await.unwrap();
    for (metric, value) in [
        (STARTTLS, 10.0),
        (DIRECT_TLS, 3.0),
        ("rookery_sessions", 12.0),
        ("rookery_users_online", 12.0),
    ] {
        server.until_metric(metric, value).await.unwrap();
    }
    assert_eq!(server.get("/readyz").await.unwrap().0, 200);

    for (method, mut client) in clients.into_iter().enumerate() {
        client.tell("user0@localhost", "farewell").await.unwrap();
        leave(&server, client, method).await;
    }
    stranger.abort();
    for name in &names {
        leave_while_binding(&server, name).await;
    }
    for metric in [
        STARTTLS,
        DIRECT_TLS,
        "rookery_sessions",
        "rookery_users_online",
    ] {
        server.until_metric(metric, 0.0).await.unwrap();
    }
    assert_accounted_for(&server).await;
    assert_eq!(server.get("/readyz").await.unwrap().0, 200);
}

/// Disconnects by one of six methods.
async fn leave(server: &Server, mut client: Client, method: usize) {
    match method % 6 {
        0 => client.log_out().await.unwrap(),
        1 => client.abort(),
        2 => {
            client
                .send("<message to='user1@localhost'><bo")
                .await
                .unwrap();
            client.abort();
        }
        3 => {
            client.shut_down().await.unwrap();
            client.closed().await.unwrap();
        }
        4 => {
            client.send("<not-well-formed></oops>").await.unwrap();
            client.until(|it| it.name() == "error").await.unwrap();
            client.abort();
        }
        // A second session replaces the first by binding the same resource, and then logs out.
        _ => {
            let user = format!("user{method}");
            let second = server.log_in(&user, "here").await.unwrap();
            client.log_out().await.unwrap();
            second.log_out().await.unwrap();
        }
    }
}

/// Disconnects without waiting for the bind result.
async fn leave_while_binding(server: &Server, user: &str) {
    let mut client = Client::connect(server.c2s).await.unwrap();
    client.open("localhost").await.unwrap();
    client
        .start_tls(&server.trust(&[]).unwrap(), "localhost")
        .await
        .unwrap();
    client.open("localhost").await.unwrap();
    client.authenticate(user, Server::PASSWORD).await.unwrap();
    client.open("localhost").await.unwrap();
    let bind = "<bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/>";
    client
        .send(format!("<iq type='set' id='bind'>{bind}</iq>"))
        .await
        .unwrap();
    client.abort();
}

/// Asserts that the metrics count every accepted message as stored, delivered or bounced, and none
/// as lost.
async fn assert_accounted_for(server: &Server) {
    server
        .until_metric("rookery_messages_in_flight", 0.0)
        .await
        .unwrap();
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let (_, page) = server.get("/metrics").await.unwrap();
        let sum = |name: &str| -> f64 {
            let lines = page.lines().filter(|line| line.starts_with(name));
            lines
                .map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap())
                .sum()
        };
        assert!(sum("rookery_messages_lost_total") < 0.5);
        let accepted = sum("rookery_messages_accepted_total");
        let settled = sum("rookery_messages_settled_total");
        if accepted >= 12.0 && (accepted - settled).abs() < 0.5 {
            return;
        }
        // Retry, because the metric of messages that wait for the store is updated only once a
        // second.
        assert!(Instant::now() < deadline, "{accepted} {settled}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

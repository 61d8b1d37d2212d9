//! The disk turns read-only, as after a file system error. Messages that must be stored bounce, other traffic is
//! unaffected, metrics and the log report the fault, and the server recovers once the disk is writable.

use rookery_testkit::{Client, Server, ServerOptions, SimulatedDisk};
use rookery_xml::Element;

use crate::managed::{SM, SmClient, count};
use crate::support::{available, condition, number, with_accounts};

const UP: &str = "rookery_message_log_up{part=\"log\"}";
const READY: &str = "rookery_ready{gate=\"store\"}";
const REFUSED: &str = "rookery_message_log_failures_total{reason=\"read_only\"}";

/// Sends a message, and asserts that it bounces with `resource-constraint`.
async fn assert_bounces(client: &mut Client, to: &str, body: &str) {
    client.tell(to, body).await.unwrap();
    let back = client.until(|it| it.is("message", "jabber:client")).await;
    let back = back.unwrap();
    assert_eq!(condition(&back), Some("resource-constraint"), "{back:?}");
}

async fn value(server: &Server, metric: &str) -> f64 {
    server.metric(metric).await.unwrap().unwrap()
}

#[tokio::test]
async fn a_read_only_disk_bounces_messages_and_shows_in_metrics() {
    let disk = SimulatedDisk::new().unwrap();
    let options = ServerOptions {
        environment: disk.environment(),
        data: Some(disk.seen()),
        ..with_accounts(&["romeo", "juliet", "mercutio"])
    };
    let server = Server::start(options).await.unwrap();
    let mut romeo = available(&server, "romeo", 0).await;
    let mut juliet = available(&server, "juliet", 0).await;
    romeo.tell("mercutio@localhost", "1").await.unwrap();
    romeo.tell("juliet@localhost", "1").await.unwrap();
    assert_eq!(number(&juliet.hear().await.unwrap()), 1);
    // The ping is answered only after the earlier message to this account is durable.
    romeo.ping("mercutio@localhost").await.unwrap();

    disk.set_read_only(true).unwrap();
    assert_bounces(&mut romeo, "mercutio@localhost", "2").await;
    assert_bounces(&mut romeo, "juliet@localhost", "2").await;
    server.until_metric(UP, 0.0).await.unwrap();
    server.until_metric(READY, 0.0).await.unwrap();
    assert!(value(&server, REFUSED).await >= 1.0);
    let log = server.log();
    assert!(log.contains("read-only"), "{log}");

    // With stream management, a bounced message is acknowledged as handled.
    let trust = server.trust(&[]).unwrap();
    let mut managed = SmClient::log_in(&server, &trust, "mercutio").await.unwrap();
    assert_bounces(&mut managed.client, "juliet@localhost", "3").await;
    managed
        .client
        .send(format!("<r xmlns='{SM}'/>"))
        .await
        .unwrap();
    // The first `<a/>` may not acknowledge the bounced message yet.
    let is_acked = |it: &Element| it.is("a", SM) && count(it) == 1;
    managed.client.until(is_acked).await.unwrap();

    // A stanza that needs no disk write is still delivered.
    romeo
        .send("<presence to='juliet@localhost/here'><status>still here</status></presence>")
        .await
        .unwrap();
    let presence = juliet.until(|it| it.is("presence", "jabber:client")).await;
    assert_eq!(
        presence.unwrap().attribute("from"),
        Some("romeo@localhost/here")
    );

    disk.set_read_only(false).unwrap();
    server.until_metric(UP, 1.0).await.unwrap();
    server.until_metric(READY, 1.0).await.unwrap();
    romeo.tell("mercutio@localhost", "4").await.unwrap();
    romeo.tell("juliet@localhost", "4").await.unwrap();
    assert_eq!(number(&juliet.hear().await.unwrap()), 4);
    managed.client.become_available(0).await.unwrap();
    for expected in [1, 4] {
        assert_eq!(number(&managed.client.hear().await.unwrap()), expected);
    }
    server
        .until_metric("rookery_messages_in_flight", 0.0)
        .await
        .unwrap();
    let accepted = value(&server, "rookery_messages_accepted_total").await;
    assert!(accepted >= 7.0, "{accepted}");
    for reason in ["overflow", "decode"] {
        let lost = format!("rookery_messages_lost_total{{reason=\"{reason}\"}}");
        assert!(value(&server, &lost).await < 1.0, "{reason}");
    }
}

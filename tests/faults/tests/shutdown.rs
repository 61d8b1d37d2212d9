//! SIGTERM while clients are online: the server refuses new connections, notifies clients, loses no message,
//! and exits.

use std::time::Duration;

use futures_util::future::{join, join_all};
use rookery_testkit::{Client, Server, ServerEvent};
use rookery_xml::Element;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::managed::{ResumeOutcome, SmClient};
use crate::support::{available, log_in_direct, number, text, with_accounts};

const CLIENTS: usize = 20;
/// Upper bound on the shutdown time, even if a client never closes its stream.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

fn is_shutdown(element: &Element) -> bool {
    element.is("error", "http://etherx.jabber.org/streams")
        && element
            .child("system-shutdown", "urn:ietf:params:xml:ns:xmpp-streams")
            .is_some()
}

/// Reads until the `system-shutdown` stream error (RFC 6120 §4.9.3.18).
async fn expect_shutdown(client: &mut Client) {
    client.until(is_shutdown).await.unwrap();
    // §4.9.1.1: the error is followed by the end of the stream.
    assert_eq!(client.receive().await.unwrap(), ServerEvent::StreamEnd);
}

/// Whether a new client can open a stream.
async fn is_accepting(server: &Server) -> bool {
    match Client::connect(server.c2s).await {
        Ok(mut client) => client.open("localhost").await.is_ok(),
        Err(_) => false,
    }
}

#[tokio::test]
async fn clients_receive_system_shutdown_on_sigterm_s4_9_3_18() {
    let names: Vec<_> = (0..CLIENTS).map(|index| format!("user{index}")).collect();
    let mut server = Server::start(with_accounts(&names)).await.unwrap();
    let mut clients = Vec::new();
    for (index, name) in names.iter().enumerate() {
        clients.push(if index % 2 == 0 {
            available(&server, name, 0).await
        } else {
            log_in_direct(&server, name).await.unwrap()
        });
    }
    // One client never closes its stream, and another is not authenticated.
    let mut unresponsive = clients.pop().unwrap();
    let mut stranger = Client::connect(server.c2s).await.unwrap();
    stranger.open("localhost").await.unwrap();

    let start = Instant::now();
    server.signal("TERM").unwrap();
    expect_shutdown(&mut unresponsive).await;
    expect_shutdown(&mut stranger).await;
    stranger.log_out().await.unwrap();
    assert!(!is_accepting(&server).await);
    assert_eq!(server.get("/readyz").await.unwrap().0, 503);
    join_all(clients.iter_mut().map(async |client| {
        expect_shutdown(client).await;
        client.send("</stream:stream>").await.unwrap();
        client.closed().await.unwrap();
    }))
    .await;
    let status = server.exited().await.unwrap();
    assert_eq!(status.code(), Some(0), "{}", server.log());
    assert!(start.elapsed() < SHUTDOWN_TIMEOUT, "{:?}", start.elapsed());
    unresponsive.closed().await.unwrap();
}

#[tokio::test]
async fn concurrent_logins_do_not_delay_shutdown() {
    let names: Vec<_> = (0..40).map(|index| format!("user{index}")).collect();
    let mut server = Server::start(with_accounts(&names)).await.unwrap();
    let some_are_in = Semaphore::new(0);
    let log_in = async |name: &String| {
        if let Ok(mut client) = server.log_in(name, "desk").await {
            some_are_in.add_permits(1);
            expect_shutdown(&mut client).await;
            client.log_out().await.unwrap();
        }
    };
    let end = async {
        some_are_in.acquire_many(8).await.unwrap().forget();
        server.signal("TERM").unwrap();
    };
    join(join_all(names.iter().map(log_in)), end).await;

    let start = Instant::now();
    assert_eq!(
        server.exited().await.unwrap().code(),
        Some(0),
        "{}",
        server.log()
    );
    assert!(start.elapsed() < SHUTDOWN_TIMEOUT, "{:?}", start.elapsed());
    assert_eq!(server.log().matches("panic").count(), 0, "{}", server.log());
}

#[tokio::test]
async fn messages_sent_before_shutdown_survive_the_restart() {
    let names = ["romeo", "juliet"];
    let mut server = Server::start(with_accounts(&names)).await.unwrap();
    let mut romeo = available(&server, "romeo", 0).await;
    for number in 1..=200 {
        let text = text(number, 1000);
        romeo.tell("juliet@localhost", &text).await.unwrap();
    }
    romeo.ping("localhost").await.unwrap();
    server.signal("TERM").unwrap();
    expect_shutdown(&mut romeo).await;
    drop(romeo);
    assert_eq!(server.exited().await.unwrap().code(), Some(0));

    server.restart().await.unwrap();
    let mut juliet = available(&server, "juliet", 0).await;
    for expected in 1..=200 {
        assert_eq!(number(&juliet.hear().await.unwrap()), expected);
    }
}

#[tokio::test]
async fn streams_resume_after_a_restart_without_presence_changes_xep_0198_s5() {
    let mut server = Server::start(with_accounts(&["romeo", "juliet"]))
        .await
        .unwrap();
    let trust = server.trust(&[]).unwrap();
    let log_in = async |name| {
        let managed = SmClient::log_in(&server, &trust, name).await.unwrap();
        managed.available().await.unwrap()
    };
    let (mut romeo, mut juliet) = (log_in("romeo").await, log_in("juliet").await);
    // Directed presence: Romeo would be notified if Juliet became unavailable (RFC 6121 §4.6.2).
    let to = "<presence to='romeo@localhost/here'/>";
    juliet.client.send(to).await.unwrap();
    while romeo.next().await.unwrap().attribute("from") != Some("juliet@localhost/here") {}
    romeo.client.tell("juliet@localhost", "1").await.unwrap();
    while juliet.next().await.unwrap().name() != "message" {}
    romeo.client.tell("juliet@localhost", "2").await.unwrap();
    romeo.client.ping("localhost").await.unwrap();

    server.signal("TERM").unwrap();
    // The server must disconnect without a closing stream tag, which would prevent resumption (XEP-0198 §5).
    for client in [&mut romeo.client, &mut juliet.client] {
        let end = loop {
            match client.receive().await {
                Ok(ServerEvent::Element(_)) => {}
                end => break end,
            }
        };
        assert!(!matches!(end, Ok(ServerEvent::StreamEnd)), "{end:?}");
    }
    assert_eq!(
        server.exited().await.unwrap().code(),
        Some(0),
        "{}",
        server.log()
    );
    server.restart().await.unwrap();

    let trust = server.trust(&[]).unwrap();
    let resume = async |name, former| match SmClient::resume(&server, &trust, name, former).await {
        Ok(ResumeOutcome::Resumed(managed, _)) => managed,
        _ => panic!("{name} cannot resume: {}", server.log()),
    };
    let mut romeo = resume("romeo", romeo.resume_state()).await;
    // Juliet is still available, although she has not resumed yet.
    romeo.client.tell("juliet@localhost", "3").await.unwrap();
    let mut juliet = resume("juliet", juliet.resume_state()).await;
    for expected in [2, 3] {
        assert_eq!(number(&juliet.client.hear().await.unwrap()), expected);
    }
    // Romeo must not have received unavailable presence from her.
    juliet.client.tell("romeo@localhost", "4").await.unwrap();
    loop {
        let stanza = romeo.next().await.unwrap();
        assert_ne!(stanza.attribute("type"), Some("unavailable"), "{stanza:?}");
        if stanza.name() == "message" {
            break;
        }
    }
}

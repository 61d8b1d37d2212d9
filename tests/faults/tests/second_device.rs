//! One client of an account keeps up with a busy chat. Another falls behind on the same messages and on carbons.

use rookery_testkit::{Client, Server, ServerOptions};
use rookery_xml::Element;

use crate::managed::{ResumeOutcome, SM, SmClient};
use crate::support::{available, number, text, with_accounts};

const CARBONS: &str = "urn:xmpp:carbons:2";
const MESSAGES: u64 = 180;

async fn server() -> Server {
    let options = ServerOptions {
        extra: "[session]\nmax_outgoing_bytes = 524288\n".to_owned(),
        ..with_accounts(&["romeo", "juliet"])
    };
    Server::start(options).await.unwrap()
}

fn enable_carbons() -> String {
    format!("<presence/><iq type='set' id='c'><enable xmlns='{CARBONS}'/></iq>")
}

/// How Juliet's second client must get a message.
fn form(number: u64) -> &'static str {
    match number % 3 {
        0 => "message",
        1 => "received",
        _ => "sent",
    }
}

/// Lets Romeo chat with Juliet's desktop, with a chat state before each message. Every 31st is not archived.
async fn chat(server: &Server, bytes: usize) {
    let mut romeo = available(server, "romeo", 0).await;
    let mut desk = server.log_in("juliet", "desk").await.unwrap();
    desk.become_available(0).await.unwrap();
    // Their carbons alone would fill the other client's queue.
    let state = format!(
        "<message type='chat' to='juliet@localhost/desk' id='{}'><paused xmlns='http://jabber.org/protocol/chatstates'/></message>",
        "x".repeat(900)
    );
    for _ in 0..500 {
        romeo.send(&state).await.unwrap();
        desk.until(|it| it.name() == "message").await.unwrap();
    }
    for number in 1..=MESSAGES {
        let (sender, recipient, to) = match form(number) {
            "message" => (&mut romeo, &mut desk, "juliet@localhost"),
            "received" => (&mut romeo, &mut desk, "juliet@localhost/desk"),
            _ => (&mut desk, &mut romeo, "romeo@localhost"),
        };
        let (text, hint) = match number % 31 {
            0 => (
                text(number, 0),
                "<no-permanent-store xmlns='urn:xmpp:hints'/>",
            ),
            _ => (text(number, bytes), ""),
        };
        let stanzas = format!(
            "<message type='chat' to='{to}'><composing xmlns='http://jabber.org/protocol/chatstates'/></message>\
             <message type='chat' to='{to}'><body>{text}</body>{hint}</message>"
        );
        sender.send(stanzas).await.unwrap();
        recipient.until(|it| unwrap(it).is_some()).await.unwrap();
    }
    server
        .until_metric("rookery_sessions_behind", 1.0)
        .await
        .unwrap();
}

/// The form and the content of a message or carbon that has a body.
fn unwrap(stanza: &Element) -> Option<(&str, &Element)> {
    let (form, message) = match stanza.children().find(|it| it.namespace() == CARBONS) {
        Some(carbon) => {
            let forwarded = carbon.child("forwarded", "urn:xmpp:forward:0")?;
            (carbon.name(), forwarded.child("message", "jabber:client")?)
        }
        None => ("message", stanza),
    };
    message
        .child("body", "jabber:client")
        .map(|_| (form, message))
}

/// Counts a message, which must be the next one.
fn check(stanza: &Element, count: &mut u64) {
    if let Some((actual, message)) = unwrap(stanza) {
        *count += 1;
        assert_eq!((actual, number(message)), (form(*count), *count));
        let ids = message.children().filter(|it| it.name() == "stanza-id");
        assert_eq!(ids.count(), usize::from(!count.is_multiple_of(31)));
    }
}

#[tokio::test]
async fn a_sleeping_phone_gets_messages_and_carbons_in_order_after_a_restart_xep_0280() {
    let server = server().await;
    let trust = server.trust(&[]).unwrap();
    let mut phone = SmClient::log_in(&server, &trust, "juliet").await.unwrap();
    phone.client.send(enable_carbons()).await.unwrap();
    while phone.next().await.unwrap().name() != "iq" {}
    let stream = phone.resume_state();
    drop(phone);
    chat(&server, 8000).await;
    server.replace(None).await.unwrap();
    let resumed = SmClient::resume(&server, &trust, "juliet", stream).await;
    let ResumeOutcome::Resumed(mut phone, _) = resumed.unwrap() else {
        panic!("the session has ended:\n{}", server.log());
    };
    let mut count = 0;
    while count < MESSAGES {
        let element = phone.next().await.unwrap();
        if element.is("r", SM) {
            phone.acknowledge().await.unwrap();
        }
        check(&element, &mut count);
    }
}

#[tokio::test]
async fn a_client_that_pauses_gets_messages_and_carbons_in_order_xep_0280() {
    let server = server().await;
    let mut slow = Client::connect_narrow(server.c2s, 64 * 1024).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    slow.secure_and_bind(&trust, "juliet", "localhost", Server::PASSWORD, "slow")
        .await
        .unwrap();
    slow.ask("c", enable_carbons()).await.unwrap();
    chat(&server, 48 * 1024).await;
    let mut count = 0;
    while count < MESSAGES {
        check(&slow.element().await.unwrap(), &mut count);
    }
}

#[tokio::test]
async fn a_gauge_counts_an_only_client_until_it_has_caught_up() {
    const BACKLOGGED: &str = "rookery_sessions_backlogged";
    let options = ServerOptions {
        extra: "[router]\nwindow_bytes = 131072\n".to_owned(),
        ..with_accounts(&["romeo", "juliet"])
    };
    let server = Server::start(options).await.unwrap();
    let trust = server.trust(&[]).unwrap();
    let mut slow = SmClient::log_in(&server, &trust, "juliet").await.unwrap();
    slow.client.send(enable_carbons()).await.unwrap();
    while slow.next().await.unwrap().name() != "iq" {}
    let mut romeo = available(&server, "romeo", 0).await;
    for number in 0..MESSAGES {
        let text = text(number, 2000);
        let message =
            format!("<message type='chat' to='juliet@localhost'><body>{text}</body></message>");
        romeo.send(message).await.unwrap();
    }
    server.until_metric(BACKLOGGED, 1.0).await.unwrap();
    for _ in 0..MESSAGES {
        while slow.next().await.unwrap().name() != "message" {}
        slow.acknowledge().await.unwrap();
    }
    server.until_metric(BACKLOGGED, 0.0).await.unwrap();
}

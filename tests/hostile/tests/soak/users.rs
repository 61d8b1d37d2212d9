//! Ordinary clients of the soak test: chatting users, short sessions and slow readers.

use std::time::Duration;

use rookery_testkit::{Client, ClientError, Server, ServerEvent};
use rookery_xml::Element;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::SoakContext;

/// Interval between a chatting user's messages.
const SEND_INTERVAL: Duration = Duration::from_millis(100);
/// A chatting user changes its presence after this many messages.
const MESSAGES_PER_PRESENCE: u64 = 20;
/// How long to wait at the end of the test for the last chat message to arrive.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough 64 KiB messages to overflow the kernel's and the server's buffers for one client.
const FLOOD: usize = 160;
const PAUSE: Duration = Duration::from_millis(200);

pub(crate) fn talker(number: usize) -> String {
    format!("talker{number}")
}

pub(crate) fn visitor(number: usize) -> String {
    format!("passer{number}")
}

pub(crate) fn slow(number: usize) -> String {
    format!("slow{number}")
}

pub(crate) fn flooder(number: usize) -> String {
    format!("flooder{number}")
}

/// Chats with a partner until the test ends. Each message carries its send time.
pub(crate) async fn run_talker(soak: &SoakContext, number: usize) {
    let mut client = soak.server.log_in(&talker(number), "desk").await.unwrap();
    let friend = format!("{}@localhost", talker(number ^ 1));
    client.become_available(0).await.unwrap();
    for kind in ["subscribe", "subscribed"] {
        let presence = format!("<presence to='{friend}' type='{kind}'/>");
        client.send(presence).await.unwrap();
    }
    // Wait for the partner: messages sent while it is offline would distort the latency.
    let is_there = |from: &str| from.starts_with(&friend) && from != friend;
    let comes = |it: &Element| {
        it.is("presence", "jabber:client") && it.attribute("from").is_some_and(is_there)
    };
    client.until(comes).await.unwrap();
    let mut pace = interval(SEND_INTERVAL);
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut said = 0_u64;
    while soak.is_running() {
        tokio::select! {
            _ = pace.tick() => {
                said += 1;
                soak.stats.sent();
                client.tell(&friend, &format!("sent {}", soak.start.elapsed().as_micros())).await.unwrap();
                if said.is_multiple_of(MESSAGES_PER_PRESENCE) {
                    client.send(format!("<presence><status>{said}</status></presence>")).await.unwrap();
                }
            }
            received = client.receive() => record_latency(soak, received.unwrap()),
        }
    }
    let enough = Instant::now() + DRAIN_TIMEOUT;
    while let Ok(received) = client.receive_until(enough).await {
        record_latency(soak, received);
    }
    client.log_out().await.unwrap();
}

fn record_latency(soak: &SoakContext, received: ServerEvent) {
    let ServerEvent::Element(element) = received else {
        panic!("{received:?}");
    };
    let body = element
        .child("body", "jabber:client")
        .map(|body| body.text().into_owned());
    let sent = body.as_deref().and_then(|body| body.strip_prefix("sent "));
    if let Some(sent) = sent {
        let sent = soak.start + Duration::from_micros(sent.parse().unwrap());
        soak.stats.received(sent.elapsed());
    }
}

/// Repeatedly logs in, sends a few stanzas, and disconnects: cleanly, abruptly, or in the middle of a stanza.
pub(crate) async fn run_visitor(soak: &SoakContext, number: usize) {
    let mut visits = 0_usize;
    while soak.is_running() {
        visits += 1;
        let mut client = soak.server.log_in(&visitor(number), "door").await.unwrap();
        let roster = "<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>";
        client.ask("roster", roster).await.unwrap();
        client.become_available(0).await.unwrap();
        client
            .tell(&format!("{}@localhost", talker(0)), "good day")
            .await
            .unwrap();
        client.ping("localhost").await.unwrap();
        match visits % 3 {
            0 => client.log_out().await.unwrap(),
            1 => client.abort(),
            _ => {
                client.send("<message to='talker0@localh").await.unwrap();
                client.shut_down().await.unwrap();
            }
        }
        soak.stats.visited();
        sleep(PAUSE).await;
    }
}

/// Repeatedly floods a client that does not read, so that the server disconnects it.
pub(crate) async fn run_slow_reader(soak: &SoakContext, number: usize) {
    let mut flooder = soak.server.log_in(&flooder(number), "here").await.unwrap();
    let headline = format!(
        "<message to='{}@localhost/slow' type='headline'><body>{}</body></message>",
        slow(number),
        "a".repeat(64 * 1024)
    );
    while soak.is_running() {
        let client = slow_reader(&soak.server, &slow(number)).await.unwrap();
        for _ in 0..FLOOD {
            flooder.send(&headline).await.unwrap();
            flooder.ping("localhost").await.unwrap();
        }
        client.abort();
        soak.stats.visited();
        sleep(10 * PAUSE).await;
    }
    flooder.log_out().await.unwrap();
}

async fn slow_reader(server: &Server, user: &str) -> Result<Client, ClientError> {
    let mut client = Client::connect_narrow(server.c2s, 64 * 1024).await?;
    let trust = server.trust(&[])?;
    client
        .secure_and_bind(&trust, user, "localhost", Server::PASSWORD, "slow")
        .await?;
    client.become_available(0).await?;
    Ok(client)
}

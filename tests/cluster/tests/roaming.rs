//! A user logs in and out on all nodes while others send messages: none is lost, duplicated or reordered.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_testkit::{Client, ClientError, Cluster};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::support::{account, body, online, start_with};

/// How long to wait at the end of a test for the remaining messages to arrive.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Numbers of the received messages in arrival order, by sender.
pub(crate) type NumbersBySender = BTreeMap<usize, Vec<u32>>;

pub(crate) fn record_message(received: &mut NumbersBySender, message: &Element) {
    let text = body(message);
    if let Some((who, number)) = text.split_once('.') {
        let numbers = received.entry(who.parse().unwrap()).or_default();
        numbers.push(number.parse().unwrap());
    }
}

/// Records incoming messages until none arrives for `quiet`.
pub(crate) async fn listen(client: &mut Client, received: &mut NumbersBySender, quiet: Duration) {
    loop {
        match client.receive_until(Instant::now() + quiet).await {
            Ok(rookery_testkit::ServerEvent::Element(element)) if element.name() == "message" => {
                record_message(received, &element);
            }
            Ok(_) => {}
            Err(ClientError::Silence) => return,
            Err(error) => panic!("{error}"),
        }
    }
}

/// Logs in on one node after the other and receives for a while. Closes each stream cleanly, so no message is unread.
async fn roam(cluster: &Cluster, user: usize, rounds: usize) -> NumbersBySender {
    let mut received = NumbersBySender::new();
    for round in 0..rounds {
        let mut client = online(cluster, (user + round) % 3, user, "wanderer").await;
        listen(&mut client, &mut received, Duration::from_millis(30)).await;
        client.send("</stream:stream>").await.unwrap();
        loop {
            match client.receive().await.unwrap() {
                rookery_testkit::ServerEvent::Element(element) if element.name() == "message" => {
                    record_message(&mut received, &element);
                }
                rookery_testkit::ServerEvent::Closed => break,
                _ => {}
            }
        }
    }
    received
}

/// Sends this many numbered messages to the bare JID of the user `to`.
async fn write(cluster: &Cluster, user: usize, to: usize, messages: u32) {
    let mut client = online(cluster, user % 3, user, "writer").await;
    for number in 0..messages {
        let text = format!("{user}.{number}");
        client.tell(&account(to), &text).await.unwrap();
        if number % 10 == 9 {
            // Wait for the server to catch up.
            client.ping(&account(to)).await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn messages_arrive_once_and_in_order_while_the_recipient_changes_nodes() {
    const MESSAGES: u32 = 500;
    // The recipient may be slow to log in, so its offline storage must have room for all messages.
    let room = 3 * MESSAGES;
    let cluster = start_with(3, 4, &format!("[router]\noffline_messages = {room}\n")).await;
    let writers = (1..4).map(|user| write(&cluster, user, 0, MESSAGES));
    let (mut received, _) = tokio::join!(
        roam(&cluster, 0, 40),
        futures_util::future::join_all(writers)
    );
    let mut last = online(&cluster, 0, 0, "last").await;
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    let all = |received: &NumbersBySender| {
        received.values().map(Vec::len).sum::<usize>() >= 3 * MESSAGES as usize
    };
    while !all(&received) && Instant::now() < deadline {
        listen(&mut last, &mut received, Duration::from_millis(500)).await;
    }
    for (who, numbers) in &received {
        let expected: Vec<u32> = (0..MESSAGES).collect();
        let wrong = numbers
            .iter()
            .zip(&expected)
            .position(|(one, other)| one != other);
        let around = wrong.map(|at| &numbers[at.saturating_sub(2)..numbers.len().min(at + 5)]);
        assert_eq!(
            *numbers, expected,
            "from user{who}, at {wrong:?}: {around:?}"
        );
    }
    assert_eq!(received.len(), 3);
}

//! Repeated notifications, badges, and the confirmations of a subscriber who is in the room.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use rookery_testkit::{ClientError, Cluster, Server, free_address};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::device::{Device, between};
use super::{Fixture, LONG, ROOM, numbered, options};
use crate::administration::fixture::run;
use crate::components::connect_component;

const COMPONENT: &str = "push.localhost";

fn field<'a>(push: &'a str, name: &str) -> &'a str {
    between(between(push, name, "</field>"), "<value>", "<")
}

/// Answers the phone's next notification with a result or a temporary error, and returns its text and badge.
async fn answer(service: &mut Device, is_taken: bool) -> String {
    let push = service.take(&["node='phone'"]).await;
    reply(service, &push, is_taken).await
}

async fn reply(service: &mut Device, push: &str, is_taken: bool) -> String {
    let (id, to) = (between(push, " id='", "'"), between(push, " from='", "'"));
    let error = "<error type='wait'><resource-constraint xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let (kind, content) = if is_taken {
        ("result", "")
    } else {
        ("error", error)
    };
    service
        .send(&format!(
            "<iq type='{kind}' id='{id}' to='{to}'>{content}</iq>"
        ))
        .await;
    format!(
        "{} {}",
        field(push, "last-message-body"),
        field(push, "message-count")
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_notification_is_repeated_until_it_is_taken() {
    let mut fixture = Fixture::start(&["phone"]).await;
    fixture.subscriber("phone").await.log_out().await;
    fixture.owner.tell("phone", "first").await;
    for is_taken in [false, false, true] {
        assert_eq!(answer(&mut fixture.service, is_taken).await, "first 1");
    }
    fixture
        .server
        .until_metric("rookery_push_waiting_notifications", 0.0)
        .await
        .unwrap();
    fixture.expect_no_push(&["phone"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_notification_ends_with_a_ban_a_deletion_a_block_or_its_registration() {
    let users = ["banned", "deleted", "blocking", "disabling"];
    let mut fixture = Fixture::start(&[&users[..], &["phone"]].concat()).await;
    let mut pushes = Vec::new();
    for user in users {
        fixture.subscriber(user).await.log_out().await;
        fixture.owner.tell(user, "secret").await;
        pushes.push(fixture.service.take(&[&format!("node='{user}'")]).await);
    }
    run(&fixture.server, "user ban banned@localhost");
    run(&fixture.server, "user delete deleted@localhost");
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='owner@localhost'/></block>";
    let disable = "<disable xmlns='urn:xmpp:push:0' jid='service@localhost/push'/>";
    for (user, request) in [("blocking", block), ("disabling", disable)] {
        let mut desk = Device::bound(&fixture.server, user, "desk").await;
        desk.set("", request).await;
        desk.log_out().await;
    }
    for push in pushes {
        reply(&mut fixture.service, &push, false).await;
    }

    fixture.subscriber("phone").await.log_out().await;
    fixture.owner.tell("phone", "later").await;
    for is_taken in [false, false, true] {
        assert_eq!(answer(&mut fixture.service, is_taken).await, "later 1");
    }
    fixture.service.expect_no("secret").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn receipts_that_follow_a_message_at_once_are_not_in_its_badge() {
    let mut fixture = Fixture::start(&["phone"]).await;
    fixture.subscriber("phone").await.log_out().await;
    let message =
        |content| format!("<message type='chat' to='phone@localhost'>{content}</message>");
    let receipt =
        message("<received xmlns='urn:xmpp:receipts' id='1'/><store xmlns='urn:xmpp:hints'/>");
    for count in 1..=3 {
        let burst = message("<body>text</body>") + &receipt.repeat(6);
        fixture.owner.send(&burst).await;
        assert_eq!(
            answer(&mut fixture.service, true).await,
            format!("text {count}")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_latest_notification_and_the_badge_survive_a_restart() {
    let mut fixture = Fixture::start(&["phone"]).await;
    fixture.subscriber("phone").await.log_out().await;
    fixture.post("first").await;
    assert_eq!(answer(&mut fixture.service, true).await, "first 1");
    fixture.service.client.shut_down().await.unwrap();
    fixture.post("second").await;
    fixture.post("third").await;
    fixture.owner.client.shut_down().await.unwrap();
    assert!(fixture.server.terminate().await.unwrap().success());
    fixture.restart().await;
    assert_eq!(answer(&mut fixture.service, true).await, "third 3");
    fixture.post("fourth").await;
    assert_eq!(answer(&mut fixture.service, true).await, "fourth 4");

    let mut phone = fixture.log_in("phone").await;
    phone.expect(&["first", "second", "third", "fourth"]).await;
    phone.log_out().await;
    fixture.post("fifth").await;
    assert_eq!(answer(&mut fixture.service, true).await, "fifth 1");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acknowledgement_in_the_room_confirms_a_subscribers_messages() {
    let mut fixture = Fixture::start(&["phone"]).await;
    let mut phone = fixture.subscriber("phone").await;
    phone.join(ROOM).await;
    fixture.post("acknowledged").await;
    phone.take(&["<body>acknowledged"]).await;
    phone.acknowledge().await;
    phone.acknowledges = false;
    fixture.post("unacknowledged").await;
    phone.take(&["<body>unacknowledged"]).await;
    phone.client.shut_down().await.unwrap();
    fixture
        .log_in("phone")
        .await
        .expect(&["unacknowledged"])
        .await;
}

/// Takes notifications as a component, and reports the user and text of each. Returns when its connection is lost.
async fn serve(address: SocketAddr, taken: &Sender<(String, String)>) -> Result<(), ClientError> {
    let mut stream = connect_component(address, COMPONENT).await?;
    loop {
        match stream.element().await {
            Err(ClientError::Silence) => continue,
            element => element?,
        };
        let push = String::from_utf8_lossy(stream.raw()).into_owned();
        if push.contains("<publish") {
            let (id, to) = (between(&push, " id='", "'"), between(&push, " from='", "'"));
            let (user, text) = (
                between(&push, " node='", "'"),
                field(&push, "last-message-body"),
            );
            taken
                .send((user.to_owned(), text.to_owned()))
                .await
                .unwrap();
            stream
                .send(format!(
                    "<iq type='result' id='{id}' from='{COMPONENT}' to='{to}'/>"
                ))
                .await?;
        }
    }
}

async fn reconnect(address: SocketAddr, taken: Sender<(String, String)>) {
    while serve(address, &taken).await.is_err() {
        sleep(Duration::from_millis(500)).await;
    }
}

/// Puts a phone to sleep as a subscriber that has logged out, an occupant whose session waits, or one whose session expires.
async fn fall_asleep(node: &Server, user: &str, kind: usize) {
    let mut phone = Device::phone(node, user, if kind == 2 { 1 } else { LONG }).await;
    phone
        .set(
            "",
            &format!("<enable xmlns='urn:xmpp:push:0' jid='{COMPONENT}' node='{user}'/>"),
        )
        .await;
    if kind == 0 {
        phone.subscribe(ROOM).await;
        phone.log_out().await;
    } else {
        phone.join(ROOM).await;
    }
}

/// Waits until each user has been notified of `text`. Only `earlier` may be notified too, because its answer may have been lost.
async fn until_woken(
    taken: &mut Receiver<(String, String)>,
    users: &[String],
    text: &str,
    earlier: &str,
) {
    let mut waiting: BTreeSet<_> = users.iter().collect();
    while !waiting.is_empty() {
        let next = timeout(Duration::from_secs(60), taken.recv()).await;
        let (user, about) = next
            .unwrap_or_else(|_| panic!("{waiting:?} miss {text}"))
            .unwrap();
        assert!(
            about == earlier || about == text && waiting.remove(&user),
            "{user} is woken for {about}, not {text}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn sleeping_phones_are_woken_through_restarts_of_nodes_and_their_service() {
    let (users, address) = (numbered("phone", 200), free_address().unwrap());
    let settings = format!("[[component]]\nname = '{COMPONENT}'\nsecret = 'long enough'");
    let mut options = options(
        &users.iter().map(String::as_str).collect::<Vec<_>>(),
        &settings,
    );
    options.component = Some(address);
    let mut cluster = Box::pin(Cluster::start(3, options)).await.unwrap();
    let (sender, mut taken) = channel(10_000);
    let mut service = JoinSet::new();
    service.spawn(reconnect(address, sender.clone()));
    let mut owner = Device::online(&cluster.nodes[1], "owner", "desk").await;
    owner.create(ROOM).await;
    owner.subscribe(ROOM).await;
    for (index, user) in users.iter().enumerate() {
        Box::pin(fall_asleep(&cluster.nodes[index % 3], user, index / 3 % 3)).await;
    }
    owner.log_out().await;

    let mut earlier = "nothing".to_owned();
    for round in 0..8 {
        let (node, text) = (round / 2, format!("round{round}"));
        let mut owner = Device::online(&cluster.nodes[(node + 1) % 3], "owner", "desk").await;
        owner.join(ROOM).await;
        if node == 3 {
            service.abort_all();
        }
        if round % 2 == 0 {
            owner.post(ROOM, &text).await;
        } else {
            for user in &users {
                owner.tell(user, &text).await;
            }
        }
        if let Some(node) = cluster.nodes.get_mut(node) {
            assert!(node.terminate().await.unwrap().success());
            node.restart().await.unwrap();
        } else {
            sleep(Duration::from_secs(2)).await;
            service.spawn(reconnect(address, sender.clone()));
        }
        until_woken(&mut taken, &users, &text, &earlier).await;
        owner.log_out().await;
        earlier = text;
    }
}

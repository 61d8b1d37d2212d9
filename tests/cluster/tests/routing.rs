//! Messages, presence and resource binding work across nodes as on a single server.

use std::time::Duration;

use rookery_xml::Element;
use tokio::time::Instant;

use crate::support::{account, body, nodes, online};

fn is_presence(element: &Element, from: &str) -> bool {
    let from = |jid: &str| jid.starts_with(from);
    element.name() == "presence" && element.attribute("from").is_some_and(from)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn messages_and_iq_requests_are_routed_between_all_nodes() {
    let cluster = nodes(3).await;
    let mut clients = Vec::new();
    for node in 0..3 {
        clients.push(online(&cluster, node, node, "here").await);
    }
    for from in 0..3 {
        for to in 0..3 {
            let text = format!("{from} to {to}");
            clients[from].tell(&account(to), &text).await.unwrap();
            assert_eq!(body(&clients[to].hear().await.unwrap()), text);
            let full = clients[to].jid().to_owned();
            clients[from].tell(&full, &text).await.unwrap();
            assert_eq!(body(&clients[to].hear().await.unwrap()), text);
        }
    }
    // The server answers for an account without sessions, whichever node owns the account.
    let version = "<query xmlns='jabber:iq:last'/>";
    for (from, client) in clients.iter_mut().enumerate() {
        let request = format!("<iq type='get' id='v{from}' to='user9@localhost'>{version}</iq>");
        let answer = client.ask(&format!("v{from}"), request).await.unwrap();
        assert_eq!(answer.attribute("type"), Some("error"), "not a contact");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn presence_reaches_contacts_on_other_nodes() {
    let cluster = nodes(3).await;
    let mut alice = online(&cluster, 0, 1, "here").await;
    let mut bob = online(&cluster, 1, 2, "there").await;
    alice
        .send("<presence to='user2@localhost' type='subscribe'/>")
        .await
        .unwrap();
    bob.until(|it| it.attribute("type") == Some("subscribe"))
        .await
        .unwrap();
    bob.send("<presence to='user1@localhost' type='subscribed'/>")
        .await
        .unwrap();
    alice
        .until(|it| is_presence(it, "user2@localhost/there"))
        .await
        .unwrap();
    let second = online(&cluster, 2, 2, "elsewhere").await;
    alice
        .until(|it| is_presence(it, "user2@localhost/elsewhere"))
        .await
        .unwrap();
    bob.log_out().await.unwrap();
    let gone = alice
        .until(|it| is_presence(it, "user2@localhost/there"))
        .await
        .unwrap();
    assert_eq!(gone.attribute("type"), Some("unavailable"));
    second.abort();
    let gone = alice
        .until(|it| is_presence(it, "user2@localhost/elsewhere"))
        .await
        .unwrap();
    assert_eq!(gone.attribute("type"), Some("unavailable"));
    // When Alice logs in again, her presence probe must be answered although Bob is on another node.
    alice.log_out().await.unwrap();
    let _bob = online(&cluster, 2, 2, "again").await;
    let mut alice = cluster.nodes[1].log_in("user1", "later").await.unwrap();
    alice.send("<presence/>").await.unwrap();
    alice
        .until(|it| is_presence(it, "user2@localhost/again"))
        .await
        .unwrap();
    // Only a session that has requested the roster is notified of subscriptions (RFC 6121 §2.2).
    let roster = "<iq type='get' id='roster'><query xmlns='jabber:iq:roster'/></iq>";
    alice.send(roster).await.unwrap();
    alice
        .until(|it| it.attribute("id") == Some("roster"))
        .await
        .unwrap();
    // RFC 6121 §4.3.2: a deleted account has no subscriptions.
    let removed = cluster.nodes[0].command(&["user", "delete", "user2@localhost"]);
    assert!(removed.unwrap().status.success());
    alice
        .until(|it| it.attribute("type") == Some("unsubscribed"))
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn offline_messages_are_delivered_on_any_node() {
    let cluster = nodes(3).await;
    let mut alice = online(&cluster, 0, 1, "here").await;
    for round in 0..6 {
        for number in 0..5 {
            let text = format!("{round}.{number}");
            alice.tell(&account(2), &text).await.unwrap();
        }
        // Use a ping to wait until the server has processed the messages sent so far.
        alice.ping("localhost").await.unwrap();
        let mut bob = online(&cluster, round % 3, 2, "there").await;
        for number in 0..5 {
            assert_eq!(
                body(&bob.hear().await.unwrap()),
                format!("{round}.{number}")
            );
        }
        bob.log_out().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_resource_belongs_to_one_session_on_all_nodes() {
    let cluster = nodes(3).await;
    let mut first = online(&cluster, 0, 1, "phone").await;
    let mut second = online(&cluster, 1, 1, "phone").await;
    let error = first.until(|it| it.name() == "error").await.unwrap();
    assert!(
        error.children().any(|child| child.name() == "conflict"),
        "{error:?}"
    );
    first.closed().await.unwrap();
    let mut bob = online(&cluster, 2, 2, "there").await;
    bob.tell("user1@localhost/phone", "which?").await.unwrap();
    assert_eq!(body(&second.hear().await.unwrap()), "which?");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn concurrent_binds_of_one_resource_on_two_nodes_do_not_stall_rfc6120_s7_7_2_2() {
    let cluster = nodes(3).await;
    let log_in = |node: usize| cluster.nodes[node].log_in("user0", "desk");
    for round in 0..30 {
        let began = Instant::now();
        let (one, other) = tokio::join!(log_in(round % 3), log_in((round + 1) % 3));
        assert!(one.is_ok() || other.is_ok(), "{one:?} {other:?}");
        assert!(began.elapsed() < Duration::from_secs(10), "round {round}");
    }
}

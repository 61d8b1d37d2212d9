//! An account's devices on different nodes see the same messages in the same order.

use rookery_testkit::Client;
use rookery_xml::Element;

use crate::support::{account, body, nodes, online};

const CARBONS: &str = "urn:xmpp:carbons:2";

/// Returns the body of a message, or of the message inside a carbon copy.
fn inner_body(message: &Element) -> String {
    let copied = message
        .children()
        .find(|child| child.namespace() == CARBONS);
    let forwarded = copied.and_then(|copy| copy.child("forwarded", "urn:xmpp:forward:0"));
    let inner = forwarded.and_then(|it| it.child("message", "jabber:client"));
    body(inner.unwrap_or(message))
}

async fn enable_carbons(client: &mut Client) {
    let request = format!("<iq type='set' id='c'><enable xmlns='{CARBONS}'/></iq>");
    let answer = client.ask("c", request).await.unwrap();
    assert_eq!(answer.attribute("type"), Some("result"));
}

/// Queries the account's archive and returns the message bodies.
async fn archive(client: &mut Client) -> Vec<String> {
    let query = "<iq type='set' id='q'><query xmlns='urn:xmpp:mam:2' queryid='q'>\
                 <set xmlns='http://jabber.org/protocol/rsm'><max>250</max></set></query></iq>";
    client.send(query).await.unwrap();
    let mut bodies = Vec::new();
    loop {
        let element = client.element().await.unwrap();
        if element.name() == "iq" {
            assert_eq!(element.attribute("type"), Some("result"));
            return bodies;
        }
        let result = element.child("result", "urn:xmpp:mam:2");
        let forwarded = result.and_then(|it| it.child("forwarded", "urn:xmpp:forward:0"));
        if let Some(message) = forwarded.and_then(|it| it.child("message", "jabber:client")) {
            bodies.push(body(message));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn devices_on_three_nodes_see_the_same_messages_in_the_order_of_the_archive() {
    const EACH: usize = 30;
    let cluster = nodes(3).await;
    let mut devices = Vec::new();
    for node in 0..3 {
        let mut device = online(&cluster, node, 0, &format!("device{node}")).await;
        enable_carbons(&mut device).await;
        devices.push(device);
    }
    let mut friends = Vec::new();
    for node in 0..3 {
        friends.push(online(&cluster, node, node + 1, "friend").await);
    }
    for number in 0..EACH {
        for (who, friend) in friends.iter_mut().enumerate() {
            let text = format!("{who}.{number}");
            friend.tell(&account(0), &text).await.unwrap();
        }
    }
    let mut seen = Vec::new();
    for device in &mut devices {
        let mut messages = Vec::new();
        while messages.len() < 3 * EACH {
            messages.push(inner_body(&device.hear().await.unwrap()));
        }
        seen.push(messages);
    }
    for (node, device) in devices.iter_mut().enumerate() {
        assert_eq!(archive(device).await, seen[node], "device {node}");
    }
    assert!(seen.iter().all(|messages| *messages == seen[0]));
}

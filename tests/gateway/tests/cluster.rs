//! Tests of the SIP gateway in a three-node cluster.

use std::net::SocketAddr;
use std::time::Duration;

use rookery_testkit::{Client, Cluster, free_address};

use crate::proxy::{ROMEO, ScriptedSipProxy, SipText};
use crate::xmpp::{become_contacts, juliet, show_device, stanza_with};

/// Starts three nodes, and returns their SIP addresses.
async fn start(proxy: &ScriptedSipProxy) -> (Cluster, Vec<SocketAddr>) {
    let mut cluster = Cluster::start(0, proxy.options("", "")).await.unwrap();
    let addresses: Vec<_> = (0..3).map(|_| free_address().unwrap()).collect();
    for address in &addresses {
        cluster.options.environment = vec![("ROOKERY_SIP_ADDRESS".to_owned(), address.to_string())];
        cluster.grow().await.unwrap();
    }
    until_fault_tolerant(&cluster).await;
    (cluster, addresses)
}

/// Waits for a node on which this metric is positive.
async fn node_with(cluster: &Cluster, metric: &str) -> usize {
    for (index, node) in cluster.nodes.iter().enumerate().cycle().take(2000) {
        if node.metric(metric).await.unwrap() > Some(0.0) {
            return index;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("no node has {metric}");
}

/// Waits until all three nodes vote, so that the cluster survives the loss of any.
async fn until_fault_tolerant(cluster: &Cluster) {
    node_with(cluster, "rookery_raft_failure_tolerance").await;
}

/// Checks chat, errors and Juliet's presence through the node at `proxy.gateway`.
async fn check(client: &mut Client, proxy: &mut ScriptedSipProxy, mark: &str) {
    assert_eq!(
        proxy.ask(&SipText::message("juliet", mark)).await.status(),
        200
    );
    stanza_with(client, &["<message", mark]).await;
    assert_eq!(
        proxy.ask(&SipText::message("nobody", mark)).await.status(),
        404
    );
    client.tell(ROMEO, mark).await.unwrap();
    assert_eq!(proxy.accept("MESSAGE").await.body(), mark);
    client
        .send(format!("<presence><status>{mark}</status></presence>"))
        .await
        .unwrap();
    proxy.notified(mark).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn every_node_accepts_requests_and_subscriptions_outlive_their_node() {
    let mut proxy = ScriptedSipProxy::start().await;
    let (mut cluster, addresses) = start(&proxy).await;
    proxy.gateway = addresses[0];
    // Create a subscription, so that the metrics show which node hosts the gateway's SIP domain.
    proxy.ask(&SipText::subscribe("nobody")).await;
    let first = node_with(&cluster, "rookery_sip_subscriptions").await;
    proxy.answer("NOTIFY", "481 No", "").await;
    let other = (first + 1) % 3;
    proxy.gateway = addresses[other];
    let mut client = juliet(&cluster.nodes[other]).await;
    become_contacts(&mut client, &mut proxy).await;
    for (node, address) in addresses.iter().enumerate() {
        proxy.gateway = *address;
        check(&mut client, &mut proxy, &format!("through {node}")).await;
    }

    proxy.gateway = addresses[other];
    assert!(cluster.nodes[first].terminate().await.unwrap().success());
    show_device(&mut client, &mut proxy, "after-stop").await;
    check(&mut client, &mut proxy, "after the stop").await;
    cluster.nodes[first].restart().await.unwrap();
    show_device(&mut client, &mut proxy, "after-return").await;
    until_fault_tolerant(&cluster).await;

    cluster.nodes[first].kill().unwrap();
    // This SIP request is answered only after another node has taken over the gateway from the killed one.
    assert_eq!(
        proxy
            .ask(&SipText::message("juliet", "meanwhile"))
            .await
            .status(),
        200
    );
    stanza_with(&mut client, &["meanwhile"]).await;
    show_device(&mut client, &mut proxy, "after-crash").await;
    stanza_with(&mut client, &["unavailable", "after-return"]).await;
    check(&mut client, &mut proxy, "after the crash").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_drained_node_fails_the_health_check_and_still_answers_requests() {
    let mut proxy = ScriptedSipProxy::start().await;
    let (cluster, addresses) = start(&proxy).await;
    let mut client = juliet(&cluster.nodes[0]).await;
    proxy.gateway = addresses[2];
    let drained = cluster.nodes[2].command(&["node", "drain", "--timeout", "30"]);
    assert!(drained.unwrap().status.success());
    let health = SipText::request("OPTIONS", "juliet", "", "");
    assert_eq!(proxy.ask(&health).await.status(), 503);
    let message = SipText::message("juliet", "relayed");
    assert_eq!(proxy.ask(&message).await.status(), 200);
    stanza_with(&mut client, &["<message", "relayed"]).await;
}

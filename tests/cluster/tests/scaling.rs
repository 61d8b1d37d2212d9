//! Nodes join and leave under traffic: no message is lost, duplicated or reordered.
#![expect(
    clippy::disallowed_methods,
    reason = "clients send messages while a command runs"
)]

use std::net::SocketAddr;
use std::time::Duration;

use rookery_testkit::{Client, Cluster, Server, ServerEvent, TestTlsConnector};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::roaming::{NumbersBySender, listen, record_message};
use crate::support::{account, nodes, online};

/// How long the roaming client stays on one node.
const TIME_PER_NODE: Duration = Duration::from_millis(100);

/// Pause between bursts of messages, which keeps the nodes from being overloaded.
const BURST_INTERVAL: Duration = Duration::from_millis(50);

/// The listeners that currently accept clients, as a load balancer knows them. An empty list ends the test.
#[derive(Clone)]
struct LoadBalancer(watch::Sender<Vec<(SocketAddr, TestTlsConnector)>>);

impl LoadBalancer {
    fn open(&self, node: &Server) {
        let listener = (node.c2s, node.trust(&[]).unwrap());
        self.0.send_modify(|listeners| listeners.push(listener));
    }

    fn is_over(&self) -> bool {
        self.0.borrow().is_empty()
    }
}

/// Logs in on one node after the other until the test ends.
async fn roam(balancer: LoadBalancer) -> NumbersBySender {
    let mut received = NumbersBySender::new();
    for round in 0.. {
        let listeners = balancer.0.borrow().clone();
        let Some((address, trust)) = listeners.get(round % listeners.len().max(1)) else {
            break;
        };
        let login = Client::log_in(
            *address,
            trust,
            "user0",
            "localhost",
            Server::PASSWORD,
            "wanderer",
        )
        .await;
        // If the node is shutting down, try the next one.
        let Ok(mut client) = login else { continue };
        if client.become_available(0).await.is_ok() {
            visit(&mut client, &mut received).await;
        }
    }
    received
}

/// Receives briefly, then closes the stream unless the server does first. Reads until the connection closes.
async fn visit(client: &mut Client, received: &mut NumbersBySender) {
    let end = Instant::now() + TIME_PER_NODE;
    let mut leaves = false;
    loop {
        if !leaves && Instant::now() >= end {
            leaves = true;
            drop(client.send("</stream:stream>").await);
        }
        let timeout = if leaves {
            TIME_PER_NODE * 100
        } else {
            TIME_PER_NODE
        };
        match client.receive_until(Instant::now() + timeout).await {
            Ok(ServerEvent::Element(element)) if element.name() == "message" => {
                record_message(received, &element);
            }
            Ok(ServerEvent::Closed) => return,
            Err(_) if leaves => return,
            Ok(_) | Err(_) => {}
        }
    }
}

/// Sends messages until the test ends, and returns their number.
async fn write(mut client: Client, user: usize, balancer: LoadBalancer) -> u32 {
    let mut number = 0;
    while !balancer.is_over() {
        for _ in 0..5 {
            let text = format!("{user}.{number}");
            client.tell(&account(0), &text).await.unwrap();
            number += 1;
        }
        // Use a ping to wait until the server has processed the messages sent so far.
        client.ping(&account(0)).await.unwrap();
        tokio::time::sleep(BURST_INTERVAL).await;
    }
    number
}

/// Checks that a client on each node can send to a client on every node.
async fn check_all_pairs(cluster: &Cluster) {
    let count = cluster.nodes.len();
    let mut clients = Vec::new();
    for node in 0..count {
        clients.push(online(cluster, node, 3 + node, "here").await);
    }
    for client in &mut clients {
        for to in 0..count {
            client.tell(&account(3 + to), "hello").await.unwrap();
        }
    }
    for client in &mut clients {
        for _ in 0..count {
            client.hear().await.unwrap();
        }
        client.send("</stream:stream>").await.unwrap();
        client.closed().await.unwrap();
    }
}

/// Decommissions and stops the newest node.
async fn decommission(cluster: &mut Cluster) {
    let mut node = cluster.nodes.pop().unwrap();
    let done = node.command(&["node", "decommission", "--yes"]).unwrap();
    let stderr = String::from_utf8_lossy(&done.stderr);
    assert!(done.status.success(), "{stderr}");
    let ended = node.terminate().await.unwrap();
    assert_eq!(ended.code(), Some(0), "{}", node.log());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn scaling_from_one_node_to_seven_and_back_loses_no_message() {
    let mut cluster = nodes(1).await;
    let balancer = LoadBalancer(watch::Sender::default());
    balancer.open(&cluster.nodes[0]);
    let roamer = tokio::spawn(roam(balancer.clone()));
    let mut writers = Vec::new();
    for user in 1..3 {
        let client = online(&cluster, 0, user, "writer").await;
        writers.push(tokio::spawn(write(client, user, balancer.clone())));
    }
    for size in [3, 7, 3, 1] {
        while cluster.nodes.len() < size {
            let node = cluster.grow().await.unwrap();
            balancer.open(node);
        }
        while cluster.nodes.len() > size {
            balancer.0.send_modify(|listeners| drop(listeners.pop()));
            decommission(&mut cluster).await;
        }
        check_all_pairs(&cluster).await;
        let listed = cluster.nodes[0].command(&["node", "list"]).unwrap();
        let listed = String::from_utf8(listed.stdout).unwrap();
        assert_eq!(listed.lines().count(), 1 + size, "{listed}");
    }
    balancer.0.send_modify(Vec::clear);
    let mut received = roamer.await.unwrap();
    let mut last = online(&cluster, 0, 0, "last").await;
    let mut written = Vec::new();
    for writer in writers {
        written.push(writer.await.unwrap());
    }
    let all: u32 = written.iter().sum();
    let deadline = Instant::now() + Duration::from_secs(60);
    while received.values().map(Vec::len).sum::<usize>() < all as usize && Instant::now() < deadline
    {
        listen(&mut last, &mut received, Duration::from_secs(1)).await;
    }
    // Wait for any duplicates.
    listen(&mut last, &mut received, Duration::from_secs(1)).await;
    for (user, count) in (1..).zip(written) {
        let written: Vec<u32> = (0..count).collect();
        let numbers = received.remove(&user).unwrap_or_default();
        let wrong = (numbers.iter().zip(&written)).position(|(one, other)| one != other);
        assert_eq!(wrong, None, "from user{user}");
        assert_eq!(numbers.len(), written.len(), "from user{user}");
    }
}

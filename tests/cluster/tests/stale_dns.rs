//! Nodes that advertise names, as pods do, and restart at new IP addresses. DNS never learns the new addresses.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::time::Duration;

use futures_util::future::try_join_all;
use rookery_testkit::{NameServer, Redis, Server, ServerOptions};
use tokio::time::timeout;

use crate::resumable_client::ResumableClient;
use crate::resumption::until_delivered;
use crate::support::{account, until_healthy};

const PORT: u16 = 7280;

/// Returns a loopback address in a subnet that no other test process uses.
fn ip(host: u8) -> Ipv4Addr {
    let [low, high, ..] = std::process::id().to_le_bytes();
    Ipv4Addr::new(127, high | 128, low, host)
}

/// Starts node `ordinal` at `ip(ordinal + 1)`.
async fn start(ordinal: u8, redis: &Redis, dns: &NameServer) -> std::io::Result<Server> {
    start_as(&format!("pod-{ordinal}"), "pods", ordinal, redis, dns).await
}

/// Starts a node that advertises `name` and finds its peers under the DNS name `peers`.
async fn start_as(
    name: &str,
    peers: &str,
    ordinal: u8,
    redis: &Redis,
    dns: &NameServer,
) -> std::io::Result<Server> {
    let (redis, ip) = (redis.configuration(), ip(ordinal + 1));
    Server::start(ServerOptions {
        extra: format!(
            "[auth]\niterations = 4096\n{redis}[cluster]\nlisten = \"{ip}:{PORT}\"\n\
             advertise = \"{name}.test:{PORT}\"\npeers = [\"{peers}.test:{PORT}\"]\n"
        ),
        accounts: vec![format!("user{ordinal}")],
        under: dns.under(),
        ..ServerOptions::default()
    })
    .await
}

/// Gives a stopped node another IP address.
fn readdress(node: &Server, from: u8, to: u8) {
    let file = node.directory().join("rookery.toml");
    let [from, to] = [from, to].map(|host| format!("listen = \"{}:", ip(host)));
    let settings = fs::read_to_string(&file).unwrap();
    assert!(settings.contains(&from), "{settings}");
    fs::write(file, settings.replace(&from, &to)).unwrap();
}

/// Sends a message between two nodes, and checks that the cluster is healthy.
async fn check(nodes: &[Server], from: usize, to: usize) {
    until_healthy(&nodes[from], 3).await;
    let mut recipient = [ResumableClient::start_on(&nodes[to], to).await];
    let mut sender = nodes[from]
        .log_in(&format!("user{from}"), "check")
        .await
        .unwrap();
    sender.tell(&account(to), "hello").await.unwrap();
    until_delivered(&mut recipient, 1).await;
    assert_eq!(recipient[0].received, ["hello"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn nodes_join_and_restart_while_dns_is_negative_stale_late_and_wrong() {
    let (redis, dns) = (
        Redis::start().unwrap(),
        NameServer::start(ip(53)).await.unwrap(),
    );

    // Phase 1, negative DNS answers: no name exists yet.
    let mut nodes = try_join_all((0..3).map(|ordinal| start(ordinal, &redis, &dns)))
        .await
        .unwrap();
    check(&nodes, 0, 1).await;
    assert!(dns.queries() > 0, "the nodes use another name server");

    // Phase 2, stale and slow DNS answers: a rolling restart, after which the old addresses do not
    // respond.
    dns.set("pods.test", &[ip(1), ip(2), ip(3)]);
    for ordinal in 0..3 {
        dns.set(&format!("pod-{ordinal}.test"), &[ip(ordinal + 1)]);
    }
    let mut silent = Vec::new();
    for ordinal in (0..3).rev() {
        dns.delay(Duration::from_secs(3) * u32::from(ordinal % 2));
        let node = &mut nodes[usize::from(ordinal)];
        assert!(node.terminate().await.unwrap().success(), "{}", node.log());
        silent.push(TcpListener::bind((ip(ordinal + 1), PORT)).unwrap());
        readdress(node, ordinal + 1, ordinal + 11);
        node.restart().await.unwrap();
        until_healthy(node, 3).await;
    }
    check(&nodes, 1, 2).await;

    // Phase 3, wrong DNS answers: all nodes crash, and each name then resolves to a different node.
    // One node also loses its disk.
    drop(silent);
    for (ordinal, node) in (0..).zip(&mut nodes) {
        node.kill().unwrap();
        readdress(node, ordinal + 11, (ordinal + 1) % 3 + 1);
    }
    fs::remove_dir_all(nodes[1].data().join("cluster")).unwrap();
    try_join_all(nodes.iter_mut().map(Server::restart))
        .await
        .unwrap();
    check(&nodes, 2, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn another_deployment_with_the_same_store_neither_joins_nor_displaces_a_node() {
    let (redis, dns) = (
        Redis::start().unwrap(),
        NameServer::start(ip(54)).await.unwrap(),
    );
    let first = start_as("pod", "pods", 100, &redis, &dns).await.unwrap();

    // Start a second node with the same DNS names, as a deployment in another Kubernetes namespace
    // would.
    let twin = start_as("pod", "pods", 101, &redis, &dns)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        twin.contains("exit status: 2") && twin.contains("already advertises pod.test"),
        "{twin}"
    );

    let joined = timeout(
        Duration::from_secs(5),
        start_as("other", "others", 102, &redis, &dns),
    );
    assert!(joined.await.is_err(), "the node has joined or exited");
    let status = String::from_utf8(first.command(&["cluster", "status"]).unwrap().stdout).unwrap();
    assert!(status.contains("1 of 1 serve"), "{status}");
}

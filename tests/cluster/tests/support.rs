//! Helpers that start clusters and log in clients.

use rookery_testkit::{Client, Cluster, Server, ServerOptions};
use rookery_xml::Element;
use tokio::time::{Duration, Instant, sleep};

/// Starts `count` nodes with the accounts `user0` to `user9`.
pub(crate) async fn nodes(count: usize) -> Cluster {
    start(count, 10).await
}

/// Starts three nodes with this many accounts.
pub(crate) async fn three_nodes(accounts: usize) -> Cluster {
    start(3, accounts).await
}

/// Starts `count` nodes with this many accounts.
pub(crate) async fn start(count: usize, accounts: usize) -> Cluster {
    start_with(count, accounts, "").await
}

/// Like [`start`], with further configuration in TOML.
pub(crate) async fn start_with(count: usize, accounts: usize, configuration: &str) -> Cluster {
    Cluster::start(count, options(accounts, configuration))
        .await
        .unwrap()
}

/// The options of a node with this many accounts, and further configuration in TOML.
pub(crate) fn options(accounts: usize, configuration: &str) -> ServerOptions {
    ServerOptions {
        extra: format!("\n[auth]\niterations = 4096\n{configuration}"),
        accounts: (0..accounts)
            .map(|number| format!("user{number}"))
            .collect(),
        ..ServerOptions::default()
    }
}

/// Logs in the account with the number `user` on a node, and sends available presence.
pub(crate) async fn online(cluster: &Cluster, node: usize, user: usize, resource: &str) -> Client {
    let user = format!("user{user}");
    let mut client = cluster.nodes[node].log_in(&user, resource).await.unwrap();
    client.become_available(0).await.unwrap();
    client
}

/// Returns the bare JID of the account with this number.
pub(crate) fn account(user: usize) -> String {
    format!("user{user}@localhost")
}

/// Returns the text of a message's body.
pub(crate) fn body(message: &Element) -> String {
    let body = message.child("body", "jabber:client");
    body.map(|body| body.text().into_owned())
        .unwrap_or_default()
}

/// Waits until the node reports no problem and exactly `count` members, which all serve and vote.
pub(crate) async fn until_healthy(node: &Server, count: usize) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let lines = [
        "all is well".to_owned(),
        format!("{count} of {count} serve"),
        format!("{count} of {count} answer;"),
    ];
    loop {
        let status = node.command(&["cluster", "status"]).unwrap().stdout;
        let status = String::from_utf8(status).unwrap();
        if lines.iter().all(|line| status.contains(line)) {
            return;
        }
        assert!(Instant::now() < deadline, "{status}\n{}", node.log());
        sleep(Duration::from_millis(100)).await;
    }
}

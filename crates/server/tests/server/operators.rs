//! Tests of cluster administration against real servers.
#![expect(clippy::disallowed_methods, reason = "a test may panic")]

use std::process::Output;
use std::time::{Duration, Instant};

use rookery_testkit::{Cluster, Server, ServerOptions};

/// Runs a command and returns its exit code and combined output.
fn run(server: &Server, arguments: &[&str]) -> (i32, String) {
    let Output {
        status,
        stdout,
        stderr,
    } = server.command(arguments).unwrap();
    let text = [stdout, stderr].concat();
    (status.code().unwrap(), String::from_utf8(text).unwrap())
}

#[track_caller]
fn done(server: &Server, arguments: &[&str]) -> String {
    let (code, text) = run(server, arguments);
    assert_eq!(code, 0, "{arguments:?}: {text}");
    text
}

#[track_caller]
fn refused(server: &Server, arguments: &[&str]) -> String {
    let (code, text) = run(server, arguments);
    assert_eq!(code, 3, "{arguments:?}: {text}");
    text
}

/// Retries a command until it succeeds, because nodes take a moment to become voters.
async fn until_done(server: &Server, arguments: &[&str]) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let (code, text) = run(server, arguments);
        if code == 0 {
            return text;
        }
        assert!(Instant::now() < deadline, "{arguments:?}: {text}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The node ids, in the order in which the nodes joined.
fn node_ids(server: &Server) -> Vec<String> {
    let list = done(server, &["node", "list"]);
    let lines = list.lines().skip(1);
    lines
        .map(|line| line.split(' ').next().unwrap().to_owned())
        .collect()
}

fn options() -> ServerOptions {
    ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["romeo".to_owned()],
        ..ServerOptions::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn operators_can_inspect_the_cluster_transfer_leadership_and_drain_nodes() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, third] = cluster.nodes.as_slice() else {
        panic!("not three nodes");
    };
    until_done(third, &["cluster", "check"]).await;
    let ids = node_ids(second);
    let status = done(second, &["cluster", "status"]);
    assert!(
        status.contains("all is well") && status.contains("1 may be lost"),
        "{status}"
    );

    let led = until_done(first, &["raft", "transfer-leader", &ids[2]]).await;
    assert_eq!(led, format!("node {} leads\n", ids[2]));
    until_done(first, &["cluster", "check"]).await;
    let raft = done(second, &["raft", "status"]);
    assert!(
        raft.starts_with(&format!("leader      node {} ", ids[2])),
        "{raft}"
    );
    assert!(refused(first, &["node", "decommission", &ids[1]]).contains("--yes"));

    done(first, &["node", "drain", &ids[1]]);
    assert!(done(third, &["node", "list"]).contains("draining"));
    done(third, &["node", "undrain", &ids[1]]);
    assert!(!done(first, &["node", "list"]).contains("draining"));

    let json = done(first, &["cluster", "members", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(json["nodes"].as_array().unwrap().len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn decommissioning_removes_a_dead_node_and_never_loses_the_quorum() {
    let mut cluster = Cluster::start(3, options()).await.unwrap();
    until_done(&cluster.nodes[0], &["cluster", "check"]).await;
    let ids = node_ids(&cluster.nodes[0]);
    cluster.nodes[2].kill().unwrap();
    let first = &cluster.nodes[0];
    let problem = refused(first, &["cluster", "check"]);
    assert!(problem.contains("one more stops the cluster"), "{problem}");
    let message = refused(first, &["node", "decommission", &ids[1], "--yes"]);
    assert!(message.contains("would lose its quorum"), "{message}");
    let message = done(first, &["node", "decommission", &ids[2], "--yes"]);
    assert!(message.contains("none of them may be lost"), "{message}");
    assert_eq!(node_ids(first), ids[..2]);

    // A two-node cluster has one voter. It can be decommissioned too, and the other node becomes the voter.
    let voter = until_one_votes(first).await;
    let rest = usize::from(voter == ids[0]);
    let message = done(first, &["node", "decommission", &voter, "--yes"]);
    assert!(message.contains("voters left: 1"), "{message}");
    let rest = &cluster.nodes[rest];
    assert_ne!(until_one_votes(rest).await, voter);
    assert_eq!(node_ids(rest).len(), 1);
}

/// Waits until there is only one voter, and returns its id.
async fn until_one_votes(server: &Server) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let members = done(server, &["cluster", "members", "--json"]);
        let members: serde_json::Value = serde_json::from_str(&members).unwrap();
        let nodes = members["nodes"].as_array().unwrap();
        let mut voters = nodes.iter().filter(|node| node["votes"] == true);
        if let (Some(voter), None) = (voters.next(), voters.next()) {
            return voter["id"].to_string();
        }
        assert!(Instant::now() < deadline, "{members}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cluster_commands_report_a_standalone_or_stopped_server() {
    let server = Server::start(ServerOptions::default()).await.unwrap();
    let message = refused(&server, &["cluster", "status"]);
    assert!(message.contains("this server is standalone"), "{message}");
    let mut server = server;
    server.terminate().await.unwrap();
    let (code, message) = run(&server, &["node", "list"]);
    assert_eq!(code, 4, "{message}");
    assert!(message.contains("no server answers"), "{message}");
}

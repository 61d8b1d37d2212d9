//! What operators do with a cluster of real servers: by command, and by HTTP.
#![expect(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a test may panic"
)]

use std::process::Output;
use std::time::{Duration, Instant};

use rookery_testkit::{Cluster, Options, Server};

/// What a command printed, by its exit code.
fn ran(server: &Server, arguments: &[&str]) -> (i32, String) {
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
    let (code, text) = ran(server, arguments);
    assert_eq!(code, 0, "{arguments:?}: {text}");
    text
}

#[track_caller]
fn refused(server: &Server, arguments: &[&str]) -> String {
    let (code, text) = ran(server, arguments);
    assert_eq!(code, 3, "{arguments:?}: {text}");
    text
}

/// Tries a command until it succeeds: that all nodes vote takes a moment.
async fn until_done(server: &Server, arguments: &[&str]) -> String {
    let deadline = Instant::now() + Duration::from_secs(30);
    loop {
        let (code, text) = ran(server, arguments);
        if code == 0 {
            return text;
        }
        assert!(Instant::now() < deadline, "{arguments:?}: {text}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// The numbers of the nodes, in the order in which they joined.
fn numbers(server: &Server) -> Vec<String> {
    let list = done(server, &["node", "list"]);
    let lines = list.lines().skip(1);
    lines
        .map(|line| line.split(' ').next().unwrap().to_owned())
        .collect()
}

fn options() -> Options {
    Options {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["romeo".to_owned()],
        ..Options::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_the_cluster_and_change_who_leads_and_who_serves() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, third] = cluster.nodes.as_slice() else {
        return;
    };
    until_done(third, &["cluster", "check"]).await;
    let ids = numbers(second);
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
async fn a_lost_node_is_taken_out_and_the_majority_is_never_given_away() {
    let mut cluster = Cluster::start(3, options()).await.unwrap();
    until_done(&cluster.nodes[0], &["cluster", "check"]).await;
    let ids = numbers(&cluster.nodes[0]);
    cluster.nodes[2].kill().unwrap();
    let first = &cluster.nodes[0];
    let problem = refused(first, &["cluster", "check"]);
    assert!(problem.contains("one more stops the cluster"), "{problem}");
    let words = refused(first, &["node", "decommission", &ids[1], "--yes"]);
    assert!(words.contains("would lose its quorum"), "{words}");
    let words = done(first, &["node", "decommission", &ids[2], "--yes"]);
    assert!(words.contains("none of them may be lost"), "{words}");
    assert_eq!(numbers(first), ids[..2]);

    // Of two nodes one votes, and may go as well: the other one votes then.
    let voter = until_one_votes(first).await;
    let rest = usize::from(voter == ids[0]);
    let words = done(first, &["node", "decommission", &voter, "--yes"]);
    assert!(words.contains("voters left: 1"), "{words}");
    let rest = &cluster.nodes[rest];
    assert_ne!(until_one_votes(rest).await, voter);
    assert_eq!(numbers(rest).len(), 1);
}

/// Which node votes, once only one does.
#[expect(clippy::indexing_slicing, reason = "what is missing is null")]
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
async fn a_server_that_is_alone_says_so() {
    let server = Server::start(Options::default()).await.unwrap();
    let words = refused(&server, &["cluster", "status"]);
    assert!(words.contains("this server is standalone"), "{words}");
    let mut server = server;
    server.terminate().await.unwrap();
    let (code, words) = ran(&server, &["node", "list"]);
    assert_eq!(code, 4, "{words}");
    assert!(words.contains("no server answers"), "{words}");
}

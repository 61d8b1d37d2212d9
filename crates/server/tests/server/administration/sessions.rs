//! Lists, traces and ends the sessions of a cluster from any node.

use rookery_testkit::Cluster;
use serde_json::json;

use super::fixture::{column, expect, online, options, run, try_run, until};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn sessions_are_listed_traced_and_ended_from_any_node() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, third] = &cluster.nodes[..] else {
        panic!()
    };
    let mut phone = online(first, "alice", "phone").await;
    let mut laptop = online(second, "alice", "laptop").await;
    let mut bob = online(third, "bob", "pc").await;
    let all = [
        "alice@localhost/laptop",
        "alice@localhost/phone",
        "bob@localhost/pc",
    ];
    assert_lists(&cluster, all);

    run(third, "trace start alice@localhost");
    phone.tell("bob@localhost", "private words").await.unwrap();
    expect(&mut bob, "private words").await;
    bob.tell(all[0], "private reply").await.unwrap();
    expect(&mut laptop, "private reply").await;
    let trace = run(third, "trace show alice@localhost");
    let messages = trace["stanzas"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|it| it["stanza"] == "message chat");
    let messages: Vec<_> = messages
        .map(|it| json!([it["resource"], it["direction"], it["peer"]]))
        .collect();
    assert_eq!(
        messages,
        [
            json!(["phone", "sent", "bob@localhost"]),
            json!(["laptop", "received", all[2]])
        ]
    );
    assert!(!trace.to_string().contains("private"), "{trace}");

    assert_eq!(
        run(third, &format!("session disconnect {}", all[0]))["sessions"],
        1
    );
    expect(&mut laptop, "an administrator has ended").await;
    expect(&mut phone, "unavailable").await;
    run(second, "user delete alice@localhost");
    assert_eq!(
        run(first, "trace show alice@localhost")["stanzas"],
        json!([])
    );

    // A list without one node is marked as incomplete.
    third.signal("STOP").unwrap();
    let (code, output, _) = try_run(first, "session list");
    third.signal("CONT").unwrap();
    assert!(
        code == 5 && output.contains("missing_nodes"),
        "{code} {output}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_detached_session_is_listed_after_a_drain_and_its_messages_survive_a_disconnect() {
    let cluster = Cluster::start(3, options()).await.unwrap();
    let [first, second, _] = &cluster.nodes[..] else {
        panic!()
    };
    let mut alice = online(first, "alice", "phone").await;
    alice
        .send("<enable xmlns='urn:xmpp:sm:3' resume='true'/>")
        .await
        .unwrap();
    expect(&mut alice, "enabled").await;
    alice.abort();
    let before = until(second, "session list", |it| {
        it["sessions"][0]["connected"] == false
    })
    .await;
    run(
        second,
        "message send bob@localhost alice@localhost/phone unread",
    );
    run(first, "node drain");
    let has_moved = |it: &serde_json::Value| {
        let nodes = column(&it["sessions"], "node");
        nodes.len() == 1 && *nodes[0] != before["sessions"][0]["node"]
    };
    let moved = until(second, "session list", has_moved).await;
    assert!(
        moved["sessions"][0]["queued_bytes"].as_u64() > Some(0),
        "{moved}"
    );
    assert_eq!(
        run(first, "session disconnect alice@localhost")["sessions"],
        1
    );
    until(second, "session list", |it| it["sessions"] == json!([])).await;
    let mut alice = second.log_in("alice", "phone").await.unwrap();
    alice.send("<presence/>").await.unwrap();
    expect(&mut alice, "unread").await;
}

/// Checks the lists of sessions. The first session is on the second node, and each node has one.
fn assert_lists(cluster: &Cluster, all: [&str; 3]) {
    let (first, third) = (&cluster.nodes[0], &cluster.nodes[2]);
    for node in &cluster.nodes {
        assert_eq!(column(&run(node, "session list")["sessions"], "jid"), all);
    }
    let page = run(third, "session list alice@localhost --limit 1");
    let session = &page["sessions"][0];
    assert_eq!(
        (&page["next"], &session["transport"], &session["connected"]),
        (&json!(all[0]), &json!("c2s"), &json!(true))
    );
    assert!(
        session["address"].as_str().unwrap().starts_with("127."),
        "{session}"
    );
    let rest = run(
        third,
        &format!("session list alice@localhost --after {}", all[0]),
    );
    assert_eq!(column(&rest["sessions"], "jid"), all[1..2]);
    let of_node = run(first, &format!("session list --node {}", session["node"]));
    assert_eq!(column(&of_node["sessions"], "jid"), all[..1]);
    assert_eq!(
        run(first, "session list example.org")["sessions"],
        json!([])
    );
    assert_eq!(
        column(&run(first, "node health")["nodes"], "sessions"),
        [1, 1, 1]
    );
}

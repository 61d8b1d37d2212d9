//! Tests of cluster membership and join errors, with one process per node.

use std::path::Path;

use futures_util::future::try_join_all;
use rookery_testkit::{Client, Cluster, Redis, Server, ServerOptions, TestCertificateAuthority};
use tokio::time::{Duration, Instant, sleep};

/// The identity that a node has saved on disk.
fn identity(server: &Server) -> toml::Table {
    let file = server.data().join("cluster/identity.toml");
    std::fs::read_to_string(file).unwrap().parse().unwrap()
}

/// Adds a node that must fail to start, and returns the error.
async fn refused(cluster: &mut Cluster) -> String {
    cluster.grow().await.unwrap_err().to_string()
}

/// TLS settings for a node with a certificate from this authority.
fn certified(authority: &TestCertificateAuthority, directory: &Path) -> String {
    let issued = authority.issue("rookery-cluster").unwrap();
    let path = |name: &str, text: String| {
        let path = directory.join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    format!(
        "\n[cluster.tls]\ncertificate = {:?}\nkey = {:?}\nca = {:?}\nname = \"rookery-cluster\"\n",
        path("tls.crt", issued.certificate),
        path("tls.key", issued.key),
        path("ca.crt", authority.pem()),
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn nodes_keep_their_identities_after_a_full_cluster_restart() {
    let mut cluster = Cluster::start(3, ServerOptions::default()).await.unwrap();
    let before: Vec<_> = cluster.nodes.iter().map(identity).collect();
    assert!(
        before
            .iter()
            .all(|one| one["cluster"] == before[0]["cluster"])
    );
    assert!(
        before
            .iter()
            .all(|one| one["secret"] == before[0]["secret"])
    );
    assert_ne!(before[1]["member"], before[2]["member"]);
    // The last node is killed, so it does not notify its peers.
    for node in &mut cluster.nodes[..2] {
        let ended = node.terminate().await.unwrap();
        assert_eq!(ended.code(), Some(0), "{}", node.log());
    }
    cluster.nodes[2].kill().unwrap();
    let starting = cluster.nodes.iter_mut().map(Server::restart);
    try_join_all(starting).await.unwrap();
    let after: Vec<_> = cluster.nodes.iter().map(identity).collect();
    assert_eq!(after, before);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_node_without_a_quorum_is_started_but_not_ready() {
    let mut cluster = Cluster::start(3, ServerOptions::default()).await.unwrap();
    let voters = "rookery_raft_members{role=\"voter\"}";
    cluster.nodes[0].until_metric(voters, 3.0).await.unwrap();
    for node in &mut cluster.nodes {
        node.kill().unwrap();
    }
    let (first, others) = cluster.nodes.split_first_mut().unwrap();
    first.launch().unwrap();
    // Only one node has restarted, so it has no quorum and cannot finish starting.
    while first
        .get("/startupz")
        .await
        .ok()
        .is_none_or(|it| it.0 != 200)
    {
        tokio::task::yield_now().await;
    }
    assert_eq!(first.get("/livez").await.unwrap().0, 200);
    let deadline = Instant::now() + Duration::from_secs(30);
    while !first.log().contains("still waiting for a quorum") {
        assert!(Instant::now() < deadline, "{}", first.log());
        sleep(Duration::from_millis(100)).await;
    }
    let (status, gates) = first.get("/readyz?verbose").await.unwrap();
    assert_eq!(status, 503);
    for line in [
        "state joining",
        "gate certificate open",
        "gate store open",
        "gate cluster shut",
    ] {
        assert!(gates.contains(line), "{gates}");
    }
    let refusal = first.command(&["cluster", "status"]).unwrap().stderr;
    for text in [gates, String::from_utf8(refusal).unwrap()] {
        assert!(text.contains("waiting for a quorum"), "{text}");
        assert_eq!(text.matches("voter 127.0.0.1:").count(), 2, "{text}");
    }
    try_join_all(others.iter_mut().map(Server::restart))
        .await
        .unwrap();
    let serving = "rookery_lifecycle_state{state=\"serving\"}";
    first.until_metric(serving, 1.0).await.unwrap();
}

#[tokio::test]
#[ignore = "cluster tier"]
async fn sessions_of_a_node_that_died_take_no_memory_on_the_others() {
    let accounts = vec!["romeo".to_owned()];
    let options = ServerOptions {
        accounts,
        ..ServerOptions::default()
    };
    let mut cluster = Cluster::start(2, options).await.unwrap();
    let _romeo = cluster.nodes[1].log_in("romeo", "desk").await.unwrap();
    let entries = "rookery_routing_table_entries{kind=\"account\"}";
    cluster.nodes[0].until_metric(entries, 1.0).await.unwrap();
    cluster.nodes[1].kill().unwrap();
    cluster.nodes[1].restart().await.unwrap();
    cluster.nodes[0].until_metric(entries, 0.0).await.unwrap();
}

/// Returns a wrapper command that gives a process its own `/etc/hosts`. There, `rookery-nodes` resolves to three
/// addresses, like a Kubernetes headless service.
fn in_a_service(directory: &Path) -> Vec<String> {
    let hosts = directory.join("hosts");
    let lines = (2..5).map(|host| format!("127.0.0.{host} rookery-nodes\n"));
    std::fs::write(&hosts, lines.collect::<String>()).unwrap();
    let script = format!("mount --bind {} /etc/hosts && exec \"$@\"", hosts.display());
    let message = [
        "unshare",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        &script,
        "sh",
    ];
    message.map(str::to_owned).to_vec()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn pods_that_start_at_once_find_each_other_by_the_name_of_their_service() {
    let (redis, directory) = (Redis::start().unwrap(), tempfile::tempdir().unwrap());
    // All nodes share one port, on loopback addresses that no other test uses.
    let port = 10_000 + std::process::id() % 20_000;
    let starting = (2..5).map(|host| {
        Server::start(ServerOptions {
            extra: format!(
                "{}[cluster]\nlisten = \"127.0.0.{host}:{port}\"\npeers = [\"rookery-nodes:{port}\"]\n",
                redis.configuration()
            ),
            under: in_a_service(directory.path()),
            ..ServerOptions::default()
        })
    });
    let nodes = try_join_all(starting).await.unwrap();
    let listed = nodes[0].command(&["node", "list"]).unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let nodes = listed.matches(&format!(":{port}")).count();
    assert_eq!(nodes, 3, "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn an_untrusted_node_gets_an_error_that_names_the_ca_setting() {
    let files = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [ours, theirs] =
        ["ours", "theirs"].map(|name| TestCertificateAuthority::new(name).unwrap());
    let options = ServerOptions {
        extra: certified(&ours, files[0].path()),
        ..ServerOptions::default()
    };
    let mut cluster = Cluster::start(2, options).await.unwrap();
    cluster.options.extra = certified(&theirs, files[1].path());
    let message = refused(&mut cluster).await;
    assert!(message.contains("exit status: 2"), "{message}");
    assert!(
        message.contains("signed by an authority in cluster.tls.ca"),
        "{message}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_wrong_cluster_wrong_store_or_missing_raft_log_gives_a_helpful_error() {
    let mut verona = Cluster::start(2, ServerOptions::default()).await.unwrap();
    let mut padua = Cluster::start(1, ServerOptions::default()).await.unwrap();
    let (ours, theirs) = (identity(&verona.nodes[0]), identity(&padua.nodes[0]));
    let [ours, theirs] = [&ours, &theirs].map(|one| one["cluster"].as_str().unwrap().to_owned());

    // Use the peers of one cluster with the Redis of the other.
    std::mem::swap(&mut verona.store, &mut padua.store);
    let message = refused(&mut verona).await;
    assert!(
        message.contains(&format!("the store belongs to cluster {theirs}")),
        "{message}"
    );
    std::mem::swap(&mut verona.store, &mut padua.store);

    // Use the disk of one cluster with the peers of the other.
    padua.nodes[0].terminate().await.unwrap();
    verona.options.data = Some(padua.nodes[0].data().to_owned());
    let message = refused(&mut verona).await;
    let own = format!(
        "this node belongs to cluster {theirs}, but the nodes in cluster.peers belong to {ours}"
    );
    assert!(message.contains(&own), "{message}");

    let last = &mut verona.nodes[1];
    last.terminate().await.unwrap();
    for file in std::fs::read_dir(last.data().join("cluster")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|ending| ending == "log") {
            std::fs::remove_file(path).unwrap();
        }
    }
    let message = last.restart().await.unwrap_err().to_string();
    assert!(
        message.contains("its Raft log is missing: remove the directory"),
        "{message}"
    );
}

/// Waits for at least ten rounds, and until `is_done`. In each round, Romeo sends Juliet a message if both are given.
async fn chat_until(is_done: impl Fn() -> bool, mut clients: Option<[&mut Client; 2]>) {
    for number in (0..).take_while(|it| *it < 10 || !is_done()) {
        sleep(Duration::from_millis(20)).await;
        if let Some([romeo, juliet]) = &mut clients {
            let text = format!("{number}");
            romeo.tell("juliet@localhost", &text).await.unwrap();
            let heard = juliet.hear().await.unwrap();
            assert_eq!(heard.child("body", "jabber:client").unwrap().text(), text);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_ca_rotation_harms_nobody_and_cuts_off_a_node_that_misses_it() {
    let [old, new, next] =
        ["old", "new", "next"].map(|it| TestCertificateAuthority::new(it).unwrap());
    let files = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut cluster = Cluster::start(0, ServerOptions::default()).await.unwrap();
    cluster.options.accounts = vec!["romeo".to_owned(), "juliet".to_owned()];
    for directory in &files {
        cluster.options.extra = certified(&old, directory.path());
        cluster.grow().await.unwrap();
    }
    let nodes = &cluster.nodes;
    let voters = "rookery_raft_members{role=\"voter\"}";
    nodes[0].until_metric(voters, 3.0).await.unwrap();
    let mut romeo = nodes[0].log_in("romeo", "a").await.unwrap();
    let mut juliet = nodes[2].log_in("juliet", "a").await.unwrap();
    juliet.become_available(0).await.unwrap();
    let check = || nodes[0].command(&["cluster", "check"]).unwrap();

    // Each step is deployed to the first `count` nodes, while messages cross the cluster.
    let mut deploy = async |count, own, trusted: &[&TestCertificateAuthority]| {
        for (node, directory) in nodes.iter().zip(&files).take(count) {
            let reloads = || node.log().matches("TLS files reloaded").count();
            let (before, staged) = (reloads(), tempfile::tempdir().unwrap());
            certified(own, staged.path());
            let authorities: String = trusted.iter().map(|it| it.pem()).collect();
            std::fs::write(staged.path().join("ca.crt"), authorities).unwrap();
            for name in ["tls.key", "tls.crt", "ca.crt"] {
                std::fs::rename(staged.path().join(name), directory.path().join(name)).unwrap();
            }
            let clients = (count == nodes.len()).then_some([&mut romeo, &mut juliet]);
            chat_until(|| reloads() != before, clients).await;
        }
    };
    deploy(3, &old, &[&old, &new]).await;
    deploy(3, &new, &[&old, &new]).await;
    deploy(3, &new, &[&new]).await;
    deploy(3, &new, &[&new, &next]).await;
    assert!(check().status.success(), "{:?}", check());

    deploy(2, &next, &[&new, &next]).await;
    deploy(2, &next, &[&next]).await;
    let deadline = Instant::now() + Duration::from_secs(60);
    while nodes[2].get("/readyz").await.is_ok_and(|it| it.0 == 200) {
        assert!(Instant::now() < deadline, "the node still serves");
        sleep(Duration::from_millis(100)).await;
    }
    let report = check();
    assert_eq!(report.status.code(), Some(3));
    assert!(
        format!("{report:?}").contains("UnknownIssuer"),
        "{report:?}"
    );
}

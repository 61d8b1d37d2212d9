//! Tests of `rookery check`, run as the `helm test` pods run it, against working and broken clusters.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use rookery_testkit::{Cluster, NameServer, Server, ServerOptions, TestCertificateAuthority};
use tokio::time::Instant;

/// Runs `rookery check` against a cluster, with an accounts file and a CA file.
struct CheckRunner<'a> {
    cluster: &'a Cluster,
    accounts: String,
    ca: String,
}

impl<'a> CheckRunner<'a> {
    fn new(cluster: &'a Cluster) -> Self {
        let directory = cluster.nodes[0].directory();
        let list =
            ["romeo", "juliet"].map(|user| format!("{user}@localhost {}\n", Server::PASSWORD));
        let (accounts, ca) = (
            directory.join("list"),
            cluster.nodes[0].data().join("tls/ca.pem"),
        );
        std::fs::write(&accounts, list.concat()).unwrap();
        Self {
            cluster,
            accounts: accounts.display().to_string(),
            ca: ca.display().to_string(),
        }
    }

    /// Runs a check and returns its exit code and its one line of output.
    fn run(&self, name: &str, nodes: &[String]) -> (i32, String) {
        let mut arguments = vec!["check", name];
        arguments.extend(nodes.iter().map(String::as_str));
        if name != "metrics" {
            arguments.extend(["--accounts", &self.accounts, "--ca", &self.ca]);
        }
        if name == "nodes" {
            // The test machine may be busy.
            arguments.extend(["--within", "60000"]);
        }
        let output = self.cluster.nodes[0].command(&arguments).unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(text.lines().count(), 1, "{text}");
        (output.status.code().unwrap(), text)
    }
}

fn write(path: &Path, text: &str) -> String {
    std::fs::write(path, text).unwrap();
    path.display().to_string()
}

/// Waits until a node has completed a delivery probe to another node.
async fn until_probed(node: &Server) {
    let deadline = Instant::now() + Duration::from_secs(60);
    let probes = "rookery_cluster_probe_duration_seconds_count";
    while node.metric(probes).await.unwrap() < Some(1.0) {
        assert!(Instant::now() < deadline, "no probe comes back");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test]
async fn a_standalone_server_exposes_metrics_of_disabled_features() {
    let options = ServerOptions {
        extra: "\n[uploads]\nenabled = false\n".to_owned(),
        ..ServerOptions::default()
    };
    let server = Server::start(options).await.unwrap();
    let ops = server.ops.to_string();
    let output = server.command(&["check", "metrics", &ops]).unwrap();
    let complaint = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{complaint}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn checks_pass_on_a_healthy_cluster_and_fail_on_faults() {
    let options = ServerOptions {
        extra: "\n[auth]\niterations = 4096\n".to_owned(),
        accounts: vec!["romeo".to_owned(), "juliet".to_owned()],
        ..ServerOptions::default()
    };
    let mut cluster = Cluster::start(3, options).await.unwrap();
    let clients: Vec<String> = cluster.nodes.iter().map(|it| it.c2s.to_string()).collect();
    let ops: Vec<String> = cluster.nodes.iter().map(|it| it.ops.to_string()).collect();
    let mut check = CheckRunner::new(&cluster);

    let (code, printed) = check.run("login", &clients[..1]);
    let how = "by TLS 1.3, SCRAM-SHA-256-PLUS and stream management";
    assert!(code == 0 && printed.contains(how), "{printed}");
    let (code, printed) = check.run("nodes", &clients);
    let all = "3 nodes work: 600 messages arrived once and in order";
    assert!(code == 0 && printed.contains(all), "{printed}");
    until_probed(&cluster.nodes[0]).await;
    let (code, printed) = check.run("metrics", &ops);
    assert!(
        code == 0 && printed.contains("read from 3 nodes"),
        "{printed}"
    );

    let directory = tempfile::tempdir().unwrap();
    let trusted = std::mem::replace(
        &mut check.ca,
        write(
            &directory.path().join("ca"),
            &TestCertificateAuthority::new("other").unwrap().pem(),
        ),
    );
    let (code, printed) = check.run("login", &clients[..1]);
    assert!(
        code == 1 && printed.contains("invalid peer certificate"),
        "{printed}"
    );
    check.ca = trusted;
    check.accounts = write(&directory.path().join("list"), "romeo@localhost wrong\n");
    let (code, printed) = check.run("login", &clients[..1]);
    assert!(
        code == 1 && printed.contains("romeo cannot log in"),
        "{printed}"
    );
    assert!(
        !printed.contains("wrong"),
        "it repeats the password: {printed}"
    );

    cluster.nodes[2].kill().unwrap();
    let check = CheckRunner::new(&cluster);
    for (name, nodes) in [("nodes", &clients), ("metrics", &ops)] {
        let (code, printed) = check.run(name, nodes);
        assert!(code == 1 && printed.contains(&nodes[2]), "{printed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn in_a_pod_a_check_outlasts_negative_and_stale_dns_answers() {
    let server = Server::start(ServerOptions::default()).await.unwrap();
    let [low, high, ..] = std::process::id().to_le_bytes();
    let dns = NameServer::start(Ipv4Addr::new(127, high | 128, low, 53))
        .await
        .unwrap();
    let under = dns.under();
    let mut check = Command::new(&under[0]);
    check.args(&under[1..]).arg(env!("CARGO_BIN_EXE_rookery"));
    check.args([
        "check",
        "metrics",
        &format!("pods.test:{}", server.ops.port()),
    ]);
    let mut check = check
        .env("KUBERNETES_SERVICE_HOST", "192.0.2.1")
        .spawn()
        .unwrap();
    for next in [Ipv4Addr::new(127, 0, 0, 2), Ipv4Addr::LOCALHOST] {
        // Wait for two more lookups. Each makes two queries, one per address family.
        let seen = dns.queries() + 4;
        while dns.queries() < seen {
            assert_eq!(check.try_wait().unwrap(), None);
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        dns.set("pods.test", &[next]);
    }
    assert!(check.wait().unwrap().success());
}

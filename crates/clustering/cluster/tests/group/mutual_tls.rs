//! Test of mutual TLS between nodes.

use std::path::Path;

use rookery_cluster::ClusterError;
use rookery_routing::RouteChangeOutcome;
use rookery_testkit::TestCertificateAuthority;
use rookery_tls::{NodeTls, NodeTlsConfig};

use crate::running::{ClusterTestNode, NodeBuilder};

const CLUSTER: &str = "verona.example";

/// TLS settings with a certificate from this authority.
fn tls(authority: &TestCertificateAuthority, directory: &Path) -> Option<NodeTls> {
    let issued = authority.issue(CLUSTER).unwrap();
    let write = |name: &str, text: String| {
        let path = directory.join(name);
        std::fs::write(&path, text).unwrap();
        Some(path)
    };
    let config = NodeTlsConfig {
        certificate: write("node.pem", issued.certificate),
        key: write("node.key", issued.key),
        ca: write("ca.pem", authority.pem()),
        name: CLUSTER.to_owned(),
    };
    NodeTls::load(&config).unwrap()
}

async fn start(
    authority: Option<&TestCertificateAuthority>,
    peers: &[&str],
) -> Result<ClusterTestNode, ClusterError> {
    let files = tempfile::tempdir().unwrap();
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), peers).await;
    plan.settings.tls = authority.and_then(|authority| tls(authority, files.path()));
    plan.start().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_nodes_with_certificates_of_the_same_authority_can_join() {
    let (ours, theirs) = (
        TestCertificateAuthority::new("ours").unwrap(),
        TestCertificateAuthority::new("theirs").unwrap(),
    );
    let first = start(Some(&ours), &[]).await.unwrap();
    let second = start(Some(&ours), &[&first.address]).await.unwrap();
    assert_eq!(
        second.bind("romeo@example.com", 1).await,
        RouteChangeOutcome::Done
    );
    let refused = start(Some(&theirs), &[&first.address]).await.err().unwrap();
    assert!(matches!(refused, ClusterError::TlsMismatch(_)), "{refused}");
    let words = refused.to_string();
    assert!(
        words.contains("UnknownIssuer") && words.contains("cluster.tls.ca"),
        "{words}"
    );
    second.stop().await;
    first.stop().await;
}

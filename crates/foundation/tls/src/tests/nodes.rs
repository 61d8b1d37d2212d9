//! Tests of mutual TLS between cluster nodes.

use std::io;
use std::time::{Duration, UNIX_EPOCH};

use rookery_lifecycle::Clock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::{Authority, CertificateAndKey, Directory};
use crate::{NodeTls, NodeTlsConfig};

const CLUSTER: &str = "verona.example";

/// A node's files: its certificate and its trusted CAs.
fn files(
    directory: &Directory,
    issued: &CertificateAndKey,
    authorities: &[&Authority],
) -> NodeTlsConfig {
    let pair = directory.put("node", issued);
    let authorities: String = authorities.iter().map(|one| one.pem()).collect();
    NodeTlsConfig {
        certificate: pair.certificate,
        key: pair.key,
        ca: Some(directory.write("ca.pem", &authorities)),
        name: CLUSTER.to_owned(),
    }
}

fn node(issued: &CertificateAndKey, authorities: &[&Authority]) -> NodeTls {
    let directory = Directory::new();
    let config = files(&directory, issued, authorities);
    NodeTls::load(&config).unwrap().unwrap()
}

/// Connects one node to another, and returns the result on each side.
async fn call(caller: &NodeTls, called: &NodeTls) -> (io::Result<()>, io::Result<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let calling = async {
        let mut stream = caller.connect(TcpStream::connect(address).await?).await?;
        // A rejected client certificate shows only with the first reply (RFC 8446 §4.4.2.4).
        stream.read_u8().await.map(drop)
    };
    let taking = async {
        let (socket, _) = listener.accept().await?;
        let mut stream = called.accept(socket).await?;
        stream.write_u8(1).await?;
        stream.flush().await
    };
    tokio::join!(calling, taking)
}

fn error_text(outcome: io::Result<()>) -> String {
    outcome.map_or_else(|error| error.to_string(), |()| String::new())
}

#[tokio::test]
async fn nodes_with_certificates_for_the_same_cluster_trust_each_other() {
    let authority = Authority::new();
    let new = || {
        node(
            &authority.issue(&["node-1.example", CLUSTER]),
            &[&authority],
        )
    };
    let (called, taken) = call(&new(), &new()).await;
    called.unwrap();
    taken.unwrap();
}

#[tokio::test]
async fn a_certificate_of_another_authority_is_refused_on_both_sides() {
    let (ours, theirs) = (Authority::new(), Authority::new());
    let node_of = |own: &Authority, trusted: &[&Authority]| node(&own.issue(&[CLUSTER]), trusted);
    let stranger = node_of(&theirs, &[&ours, &theirs]);
    let (called, taken) = call(&stranger, &node_of(&ours, &[&ours])).await;
    assert!(error_text(taken).contains("UnknownIssuer"));
    assert!(error_text(called).contains("received fatal alert"));
    let (called, _) = call(&node_of(&ours, &[&ours]), &stranger).await;
    assert!(error_text(called).contains("UnknownIssuer"));
}

#[tokio::test]
async fn certificate_from_the_same_ca_for_another_cluster_is_rejected() {
    let authority = Authority::new();
    let directory = Directory::new();
    let mut config = files(
        &directory,
        &authority.issue(&["padua.example"]),
        &[&authority],
    );
    let refused = NodeTls::load(&config).unwrap_err().to_string();
    let words = "is issued for padua.example, not for verona.example";
    assert!(refused.contains(words), "{refused}");
    config.name = "padua.example".to_owned();
    let stranger = NodeTls::load(&config).unwrap().unwrap();
    let own = node(&authority.issue(&[CLUSTER]), &[&authority]);
    let (called, _) = call(&own, &stranger).await;
    let words = error_text(called);
    assert!(words.contains("not valid for name"), "{words}");
    // The accepting node's certificate has both names, so the connecting node trusts it. Any
    // refusal must come from the accepting node.
    let both = node(&authority.issue(&[CLUSTER, "padua.example"]), &[&authority]);
    let (called, taken) = call(&stranger, &both).await;
    assert!(error_text(taken).contains("not valid for name"));
    assert!(error_text(called).contains("received fatal alert"));
}

#[tokio::test]
async fn cluster_ca_can_be_rotated_without_a_restart() {
    let (old, new) = (Authority::new(), Authority::new());
    let directory = Directory::new();
    let config = files(&directory, &old.issue(&[CLUSTER]), &[&old]);
    let node = NodeTls::load(&config).unwrap().unwrap();
    let other = self::node(&new.issue(&[CLUSTER]), &[&new]);
    assert!(call(&node, &other).await.0.is_err());
    assert!(node.refresh(0).is_none(), "nothing has changed");
    files(&directory, &new.issue(&[CLUSTER]), &[&old, &new]);
    assert!(matches!(node.refresh(0), Some(Ok(()))));
    let (called, taken) = call(&node, &other).await;
    called.unwrap();
    taken.unwrap();
    directory.write("ca.pem", "");
    assert!(matches!(node.refresh(0), Some(Err(_))));
    assert!(
        call(&node, &other).await.0.is_ok(),
        "the last good files stay in use"
    );
}

#[test]
fn error_names_the_missing_cluster_tls_setting() {
    assert!(NodeTls::load(&NodeTlsConfig::default()).unwrap().is_none());
    let config = NodeTlsConfig {
        ca: Some("ca.pem".into()),
        ..NodeTlsConfig::default()
    };
    let error = NodeTls::load(&config).unwrap_err().to_string();
    assert!(
        error.starts_with("cluster.tls.certificate is not set"),
        "{error}"
    );
}

/// Connects two nodes, and returns the caller's and the listener's wait for a refusal.
async fn refusals(
    caller: &NodeTls,
    called: &NodeTls,
) -> [impl Future<Output = io::Error> + use<>; 2] {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let socket = TcpStream::connect(listener.local_addr().unwrap())
        .await
        .unwrap();
    let accepted = listener.accept().await.unwrap().0;
    let (outgoing, incoming) =
        tokio::try_join!(caller.connect(socket), called.accept(accepted)).unwrap();
    [caller.refusal_of(&outgoing), called.refusal_of(&incoming)]
}

#[tokio::test]
async fn a_removed_ca_ends_connections_in_both_directions() {
    let (old, new, directory) = (Authority::new(), Authority::new(), Directory::new());
    let own = new.issue(&[CLUSTER]);
    let rotated = NodeTls::load(&files(&directory, &own, &[&old, &new]))
        .unwrap()
        .unwrap();
    let [stale, current] = [&old, &new].map(|it| node(&it.issue(&[CLUSTER]), &[&new]));
    let [outgoing, _] = refusals(&rotated, &stale).await;
    let [_, incoming] = refusals(&stale, &rotated).await;
    let [kept, _] = refusals(&rotated, &current).await;
    let (mut outgoing, mut incoming) = (Box::pin(outgoing), Box::pin(incoming));
    let moment = Duration::from_millis(50);
    timeout(moment, &mut outgoing).await.unwrap_err();
    timeout(moment, &mut incoming).await.unwrap_err();
    files(&directory, &own, &[&new]);
    rotated.refresh(0).unwrap().unwrap();
    for refusal in [outgoing, incoming] {
        let error = timeout(moment, refusal).await.unwrap();
        assert!(error.to_string().contains("UnknownIssuer"), "{error}");
    }
    timeout(moment, kept).await.unwrap_err();
}

#[tokio::test]
async fn an_expiring_certificate_ends_connections_in_both_directions() {
    let authority = Authority::new();
    let mut params = rcgen::CertificateParams::new([CLUSTER.to_owned()]).unwrap();
    let now = UNIX_EPOCH + Duration::from_millis(Clock::system().unix_millis());
    params.not_after = (now + Duration::from_secs(3)).into();
    let node = node(&authority.sign(&params), &[&authority]);
    for refusal in refusals(&node, &node).await {
        let error = timeout(Duration::from_secs(30), refusal).await.unwrap();
        assert!(error.to_string().contains("expired"), "{error}");
    }
}

//! Tests of a failover behind a proxy, where existing connections stay on the former primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use rookery_storage_redis::{RedisConfig, RedisDurability};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use crate::messages::{account, append, message, owed};
use crate::servers::{RedisFixture, RedisProcess};

const COUNT_ROWS: &str = "XLEN rookery:{romeo@montague.example}:rows";

/// A proxy on loopback.
struct FailoverProxy {
    port: u16,
    /// Port that new connections are forwarded to.
    to: Arc<AtomicU16>,
    /// A listener that never answers. The demoted Redis server is made its replica, so that it never resyncs.
    silence: std::net::TcpListener,
}

impl FailoverProxy {
    async fn start(to: &RedisProcess) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (to, runtime) = (Arc::new(AtomicU16::new(to.port)), Handle::current());
        let target = Arc::clone(&to);
        runtime.clone().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                runtime.spawn(forward(client, target.load(Ordering::SeqCst)));
            }
        });
        let silence = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        Self { port, to, silence }
    }
}

/// Forwards bytes in both directions until the connection closes.
async fn forward(mut client: TcpStream, port: u16) {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
}

/// Number of messages appended before the failover; enough to open all of the store's connections.
const ROWS: u64 = 4;

/// Appends messages and then simulates a failover: promotes the replica and points the proxy at it. The former primary
/// is demoted but keeps its client connections. The messages reach the replica only if `replicated`.
async fn after_failover(replicated: bool) -> (RedisFixture, FailoverProxy) {
    let former = RedisProcess::start(&[]);
    let next = RedisProcess::replica_of(&former).await;
    let proxy = FailoverProxy::start(&former).await;
    let config = RedisConfig {
        urls: vec![format!("redis://127.0.0.1:{}", proxy.port)],
        durability: RedisDurability::Reply,
        ..RedisConfig::default()
    };
    let fixture = RedisFixture::open(&config, vec![former, next]).await;
    assert_eq!(fixture.health(), Ok(()));
    let romeo = account("romeo@montague.example");
    let [former, next] = fixture.servers.as_slice() else {
        panic!()
    };
    if !replicated {
        next.ask("REPLICAOF NO ONE");
    }
    for count in 0..ROWS {
        append(&*fixture.store, message(&romeo, count))
            .await
            .unwrap();
    }
    assert_eq!(owed(&*fixture.store, &romeo).await, 4);
    if replicated {
        next.until(COUNT_ROWS, |answer| answer == "int(4)").await;
        next.ask("REPLICAOF NO ONE");
    }
    // Demote the former primary to a replica of a listener that never answers, so that it keeps its data.
    let silence = proxy.silence.local_addr().unwrap().port();
    former.ask(&format!("REPLICAOF 127.0.0.1 {silence}"));
    proxy.to.store(next.port, Ordering::SeqCst);
    (fixture, proxy)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn writes_and_later_reads_go_to_the_new_primary() {
    let (fixture, _proxy) = after_failover(true).await;
    let romeo = account("romeo@montague.example");
    append(&*fixture.store, message(&romeo, ROWS))
        .await
        .unwrap();
    assert_eq!(owed(&*fixture.store, &romeo).await, 5);
    fixture.servers[1]
        .until(COUNT_ROWS, |answer| answer == "int(5)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn unreplicated_rows_of_a_former_primary_are_written_again() {
    let (fixture, _proxy) = after_failover(false).await;
    let romeo = account("romeo@montague.example");
    // Append the same messages again. The former primary would report duplicates, but they must reach the new primary.
    for count in 0..ROWS {
        append(&*fixture.store, message(&romeo, count))
            .await
            .unwrap();
    }
    fixture.servers[1]
        .until(COUNT_ROWS, |answer| answer == "int(4)")
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_read_only_client_notices_a_failover() {
    let (fixture, _proxy) = after_failover(true).await;
    let romeo = account("romeo@montague.example");
    let config = RedisConfig {
        urls: vec![fixture.servers[1].url()],
        durability: RedisDurability::Reply,
        ..RedisConfig::default()
    };
    let other = RedisFixture::open(&config, Vec::new()).await;
    append(&*other.store, message(&romeo, ROWS)).await.unwrap();
    while owed(&*fixture.store, &romeo).await < 5 {
        tokio::time::sleep(std::time::Duration::from_millis(20)).await;
    }
}

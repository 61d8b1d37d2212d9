//! Test with two nodes that advertise the same address by mistake.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::maybe_done;
use parking_lot::Mutex;
use rookery_lifecycle::TaskScope;
use rookery_routing::ClusterRoutingTable;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

use crate::running::{NodeBuilder, new};

/// Proxies each connection to the address currently in `behind`.
async fn proxy(front: TcpListener, behind: Arc<Mutex<String>>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = front.accept().await {
        let to = behind.lock().clone();
        connections.spawn(async move {
            let mut node = TcpStream::connect(to).await?;
            copy_bidirectional(&mut client, &mut node).await
        });
    }
}

/// When a new member joins at an existing member's address, the leader normally assumes a lost disk and removes the old
/// member. It must not do so while the old member still runs.
///
/// The test does not wait for the new node to finish starting: that succeeds only if the new node gets its lease before
/// the old one first calls it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_live_member_is_not_replaced_by_a_new_one_at_its_address() {
    let front = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = front.local_addr().unwrap().to_string();
    let behind = Arc::new(Mutex::new(String::new()));
    let scope = TaskScope::new("front", Handle::current(), 1);
    scope
        .spawn("front", proxy(front, Arc::clone(&behind)))
        .unwrap();
    let first = new(&[]).await;
    let at_that_address = async || {
        let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[&first.address]).await;
        *behind.lock() = std::mem::replace(&mut plan.settings.address, address.clone());
        plan
    };
    let second = at_that_address().await.start().await.unwrap();
    let third = at_that_address().await;
    let mut third = pin!(maybe_done(third.start()));
    let watched = async {
        let has_joined = |table: &ClusterRoutingTable| table.members().len() == 3;
        first.until("the third node joins", has_joined).await;
        let is_removed = first.node.until(|node| node.table().members().len() < 3);
        tokio::time::timeout(Duration::from_secs(8), is_removed).await
    };
    let starting = third.as_mut().then(|()| pending());
    let removed = tokio::select! {
        removed = watched => removed,
        never = starting => never,
    };
    assert!(removed.is_err(), "one of them is gone: {removed:?}");
    if let Some(third) = third.take_output() {
        third.unwrap().stop().await;
    }
    for running in [second, first] {
        running.stop().await;
    }
    scope.close(Duration::ZERO).await;
}

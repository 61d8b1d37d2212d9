//! Tests of bootstrapping and rejoining a cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rookery_cluster::{BootstrapMode, ClusterError};
use rookery_storage::ClusterBootstrapStore;
use rookery_storage::memory::MemoryStore;
use tempfile::TempDir;

use crate::running::{ClusterTestNode, NodeBuilder, new, start, wait_for_voters};

/// Starts nodes concurrently. They share one store, list each other as peers, and may all bootstrap a cluster.
async fn together(directories: Vec<TempDir>, store: &Arc<MemoryStore>) -> Vec<ClusterTestNode> {
    let plans = join_all(
        directories
            .into_iter()
            .map(|one| NodeBuilder::new(one, &[])),
    )
    .await;
    let addresses: Vec<String> = plans
        .iter()
        .map(|plan| plan.settings.address.clone())
        .collect();
    let started = plans.into_iter().map(|mut plan| {
        plan.settings.peers.clone_from(&addresses);
        plan.settings.claims = store.clone();
        plan.start()
    });
    let started = join_all(started).await;
    started.into_iter().map(Result::unwrap).collect()
}

fn directories(count: usize) -> Vec<TempDir> {
    std::iter::repeat_with(|| tempfile::tempdir().unwrap())
        .take(count)
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_that_start_together_bootstrap_one_cluster() {
    let store = Arc::new(MemoryStore::new());
    let nodes = together(directories(3), &store).await;
    wait_for_voters(&nodes.iter().collect::<Vec<_>>()).await;
    let mut members: Vec<u64> = nodes.iter().map(|running| running.node.id().0).collect();
    members.sort_unstable();
    members.dedup();
    assert_eq!(members.len(), 3);
    // Stop all nodes, then restart them at new addresses.
    let mut left = Vec::new();
    for running in nodes {
        left.push(running.stop().await);
    }
    let nodes = together(left, &store).await;
    for running in &nodes {
        let id = running.node.id();
        assert!(members.contains(&id.0), "{id} must keep its member id");
        running
            .until("all addresses are updated", |table| {
                let members = table.members();
                let is_there = |running: &ClusterTestNode| {
                    let member = members.get(running.node.id());
                    member.is_some_and(|member| *member.address == *running.address)
                };
                nodes.iter().all(is_there)
            })
            .await;
    }
    for running in nodes {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_cluster_is_replaced_only_when_configured() {
    let store = Arc::new(MemoryStore::new());
    store.claim("cluster", "verona").await.unwrap();
    let disk = tempfile::tempdir().unwrap();
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[]).await;
    plan.settings.claims = store.clone();
    plan.settings.directory = disk.path().to_owned();
    let waiting = tokio::time::timeout(Duration::from_secs(1), plan.start());
    assert!(waiting.await.is_err(), "it waits for the nodes of verona");
    // Restart the same node, now configured to replace the cluster that it was waiting for.
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[]).await;
    plan.settings.claims = store.clone();
    plan.settings.directory = disk.path().to_owned();
    plan.settings.replaces = Some("verona".to_owned());
    let running = plan.start().await.unwrap();
    assert_ne!(store.claim("cluster", "verona").await.unwrap(), "verona");
    running.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_is_not_replaced_while_one_of_its_nodes_runs() {
    let store = Arc::new(MemoryStore::new());
    let first = together(directories(1), &store).await.remove(0);
    let cluster = first.node.cluster().to_owned();
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[]).await;
    plan.settings.claims = store.clone();
    plan.settings.replaces = Some(cluster.clone());
    let wait = plan.settings.wait.clone();
    let loss = async {
        while !wait
            .current()
            .is_some_and(|it| it.reason.contains(&first.address))
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(
            store.claimed("cluster").await.unwrap(),
            Some(cluster.clone())
        );
        first.stop().await;
    };
    let both = tokio::time::timeout(Duration::from_secs(30), async {
        tokio::join!(plan.start(), loss)
    });
    let second = Box::pin(both).await.unwrap().0.unwrap();
    assert_ne!(second.node.cluster(), cluster);
    second.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_of_another_store_or_cluster_gets_a_helpful_error() {
    let first = new(&[]).await;
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[&first.address]).await;
    plan.settings
        .claims
        .claim("cluster", "padua")
        .await
        .unwrap();
    plan.settings.bootstrap = BootstrapMode::Auto;
    let refused = plan.start().await.err().unwrap().to_string();
    assert!(
        refused.contains("the store belongs to cluster padua"),
        "{refused}"
    );
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[&first.address]).await;
    plan.settings.replaces = None;
    let refused = plan.start().await.err().unwrap().to_string();
    assert!(
        refused.contains("the store belongs to no cluster"),
        "{refused}"
    );
    let other = new(&[]).await;
    let directory = other.stop().await;
    let refused = start(directory, &[&first.address]).await.err().unwrap();
    assert!(
        matches!(refused, ClusterError::OtherCluster { .. }),
        "{refused}"
    );
    let words = refused.to_string();
    assert!(words.contains("as a new member"), "{words}");
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_disk_replaces_its_former_member() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    wait_for_voters(&[&first, &second, &third]).await;
    let (lost, address) = (third.node.id(), third.address.clone());
    drop(third.stop().await);
    let listener = tokio::net::TcpListener::bind(&address).await.unwrap();
    let mut plan = NodeBuilder::new(tempfile::tempdir().unwrap(), &[&first.address]).await;
    plan.move_to(listener);
    let third = plan.start().await.unwrap();
    assert!(third.node.id() > lost);
    first
        .until("the former member is gone", |table| {
            let members = table.members();
            members.get(lost).is_none() && members.len() == 3
        })
        .await;
    wait_for_voters(&[&first, &second, &third]).await;
    for running in [first, second, third] {
        running.stop().await;
    }
}

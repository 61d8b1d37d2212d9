//! Integration tests with several cluster nodes in one process, over loopback.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "a test may panic"
)]

mod events;
mod founding;
mod leadership;
mod leaving;
mod metrics;
mod mutual_tls;
mod running;
mod shared_address;
mod slow_links;
mod unreachable;
mod versions;

use std::time::Duration;

use rookery_cluster::{ClusterError, NodeIdentityError};
use rookery_delivery::SessionId;
use rookery_routing::{
    MemberId, NodeProcessId, RouteChange, RouteChangeOutcome, RoutedSessionKey, RoutingCommand,
    RoutingCommandResult,
};

use tempfile::TempDir;

use leadership::have_lead;
use running::{bind, has, new, start, wait_for_voters};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_nodes_share_a_table_and_survive_a_leader_crash() {
    let first = new(&[]).await;
    assert_eq!(first.node.id(), MemberId(1));
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address, &second.address]).await;
    assert_eq!(third.node.run_id(), NodeProcessId(3));
    for node in [&second, &third] {
        assert_eq!(node.node.secret(), first.node.secret());
    }
    for (session, node) in [&first, &second, &third].into_iter().enumerate() {
        let account = format!("user{session}@example.com");
        assert_eq!(
            node.bind(&account, session as u64).await,
            RouteChangeOutcome::Done
        );
        assert!(
            has(node.node.table(), &account, session as u64),
            "its own table has it at once"
        );
        third
            .until("every table has it", |table| {
                has(table, &account, session as u64)
            })
            .await;
    }
    // Wait until all three are voters, so that the group tolerates the loss of one.
    let (a, b) = (second.node.id(), third.node.id());
    third
        .until("three members", |table| table.members().len() == 3)
        .await;
    wait_for_voters(&[&first, &second, &third]).await;
    first.stop().await;
    assert_eq!(
        second.bind("romeo@example.com", 50).await,
        RouteChangeOutcome::Done
    );
    third
        .until("the other nodes continue", |table| {
            has(table, "romeo@example.com", 50)
        })
        .await;
    assert!(
        second
            .node
            .leader()
            .is_some_and(|leader| leader == a || leader == b)
    );
    let down = RoutingCommand::Down(NodeProcessId(1));
    assert_eq!(
        third.node.propose(&down).await,
        Ok(RoutingCommandResult::Done)
    );
    second
        .until("its routes are gone", |table| {
            !has(table, "user0@example.com", 0)
        })
        .await;
    second.stop().await;
    third.stop().await;
}

/// A learner never starts an election, so it keeps its last known leader.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_has_a_leader_only_while_heartbeats_arrive() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    assert_eq!(
        second.node.voters(),
        [first.node.id()],
        "two nodes, one voter"
    );
    assert!(second.node.has_leader());
    let directory = first.stop().await;
    let is_led = async |led: bool| {
        let wait = async {
            while second.node.has_leader() != led {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let waited = tokio::time::timeout(Duration::from_secs(30), wait).await;
        waited.unwrap_or_else(|_| panic!("is_led never became {led}"));
    };
    is_led(false).await;
    assert_eq!(second.node.leader(), Some(MemberId(1)));
    let first = start(directory, &[&second.address]).await.unwrap();
    is_led(true).await;
    second.stop().await;
    first.stop().await;
}

/// Removes the files with this extension from a directory.
fn remove(directory: &TempDir, ending: &str) {
    for file in std::fs::read_dir(directory.path()).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|it| it == ending) {
            std::fs::remove_file(path).unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_is_the_same_member_with_a_new_run() {
    let first = new(&[]).await;
    first.bind("juliet@example.com", 1).await;
    let directory = first.stop().await;
    let again = start(directory, &[]).await.unwrap();
    assert_eq!(again.node.id(), MemberId(1));
    assert_eq!(again.node.run_id(), NodeProcessId(2));
    assert!(
        !has(again.node.table(), "juliet@example.com", 1),
        "sessions of the earlier run are removed"
    );
    assert_eq!(
        again.bind("juliet@example.com", 2).await,
        RouteChangeOutcome::Done
    );
    again.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_leader_that_restarts_at_another_address_is_reached_by_every_node() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    wait_for_voters(&[&first, &second, &third]).await;
    have_lead(&first, second.node.id()).await;
    let first = start(first.stop().await, &[&second.address]).await.unwrap();
    for node in [&second, &third] {
        assert!(
            node.node
                .query_progress()
                .await
                .contains_key(&first.node.id())
        );
    }
    for running in [first, second, third] {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_log_cannot_reuse_its_identity() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let directory = second.stop().await;
    remove(&directory, "log");
    let refused = start(directory, &[&first.address]).await.err();
    let identity = |error: &ClusterError| {
        matches!(
            error,
            ClusterError::Identity(NodeIdentityError::IdentityWithoutLog { .. })
        )
    };
    assert!(refused.as_ref().is_some_and(identity), "{refused:?}");
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_join_two_clusters_at_once() {
    let (one, other) = (new(&[]).await, new(&[]).await);
    let refused = start(
        tempfile::tempdir().unwrap(),
        &[&one.address, &other.address],
    )
    .await;
    assert!(matches!(
        refused.err(),
        Some(ClusterError::DifferentClusters(..))
    ));
    one.stop().await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_joiner_gets_the_table_as_a_snapshot() {
    let first = new(&[]).await;
    for session in 0..200 {
        first
            .bind(&format!("user{session}@example.com"), session)
            .await;
    }
    first.node.snapshot().await.unwrap();
    first.node.purge_log().await.unwrap();
    let second = new(&[&first.address]).await;
    let all = (0..200).all(|session| {
        has(
            second.node.table(),
            &format!("user{session}@example.com"),
            session,
        )
    });
    assert!(all);
    let directory = second.stop().await;
    let again = start(directory, &[&first.address]).await.unwrap();
    assert!(
        has(again.node.table(), "user199@example.com", 199),
        "it is on its own disk too"
    );
    again.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_before_any_snapshot_gets_log_entries() {
    let first = new(&[]).await;
    first.bind("juliet@example.com", 1).await;
    let second = new(&[&first.address]).await;
    assert!(has(second.node.table(), "juliet@example.com", 1));
    let installed = "rookery_raft_snapshot_duration_seconds_count{operation=\"install\"}";
    assert!(second.metric(installed) == 0.0);
    second.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_lost_its_snapshot_refuses_to_start() {
    let first = new(&[]).await;
    first.fill_table().await;
    let directory = first.stop().await;
    remove(&directory, "snapshot");
    let refused = start(directory, &[]).await.err().unwrap().to_string();
    assert!(refused.contains("join as a new member"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_of_one_run_are_applied_in_order() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let mut waiting = Vec::new();
    for session in 0..500 {
        let account = "juliet@example.com";
        let named = RoutedSessionKey {
            account: account.parse().unwrap(),
            resource: "balcony".into(),
            session: SessionId(session),
        };
        let proposals = second.proposals.clone();
        waiting.push(async move {
            let bound = proposals.change(bind(account, session)).await;
            (bound, proposals.change(RouteChange::Unbind(named)).await)
        });
    }
    for both in waiting {
        assert_eq!(
            both.await,
            (Ok(RouteChangeOutcome::Done), Ok(RouteChangeOutcome::Done))
        );
    }
    let account = "juliet@example.com".parse().unwrap();
    first
        .until("nothing is left", |table| table.routes(&account).is_empty())
        .await;
    second.stop().await;
    first.stop().await;
}

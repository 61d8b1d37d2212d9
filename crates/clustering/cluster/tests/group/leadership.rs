//! Tests of leadership transfer.

use futures_util::future::join_all;
use rookery_cluster::LeaderTransferError;
use rookery_routing::{MemberId, RouteChangeOutcome, RoutingCommand};

use crate::running::{ClusterTestNode, has, new, wait_for_voters};

/// Makes member `id` the leader. Retries, because on a busy machine another node may be elected
/// first.
pub(crate) async fn have_lead(asked: &ClusterTestNode, id: MemberId) {
    let led = || asked.node.until(|node| node.leader().is_some());
    led().await.unwrap();
    while asked.node.transfer_leadership(id).await.is_err() {
        led().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_works_during_table_changes() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    let nodes = [&first, &second, &third];
    wait_for_voters(&nodes).await;
    let changing = async {
        for (session, node) in (0..200).zip(nodes.iter().cycle()) {
            let account = format!("user{session}@example.com");
            assert_eq!(node.bind(&account, session).await, RouteChangeOutcome::Done);
        }
    };
    let leading = async {
        // Send the request to the leader, to the successor, and to a third node.
        for (asked, successor) in [(&first, &second), (&third, &third), (&second, &first)] {
            have_lead(asked, successor.node.id()).await;
        }
    };
    tokio::join!(changing, leading);
    while first.node.leader() == Some(first.node.id()) {
        first.node.step_down().await;
    }
    for node in nodes {
        assert!(!node.node.has_stopped());
        node.until("every table has the last change", |table| {
            has(table, "user199@example.com", 199)
        })
        .await;
    }
    for running in [first, second, third] {
        running.stop().await;
    }
}

/// While a voter is down, the successor needs the leader's vote, and so each of its entries.
///
/// On one thread, Raft has not yet seen the proposals when the transfer begins, as on a busy machine.
#[tokio::test]
async fn the_successor_is_elected_although_proposals_were_in_flight() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    wait_for_voters(&[&first, &second, &third]).await;
    second.stop().await;
    let (serve, successor) = (RoutingCommand::Serve(first.node.id()), third.node.id());
    for round in 0..5 {
        have_lead(&first, first.node.id()).await;
        first.node.propose(&serve).await.unwrap();
        let (proposed, transferred) = tokio::join!(
            biased;
            join_all([&serve; 4].map(|it| first.node.propose(it))),
            first.node.transfer_leadership(successor),
        );
        assert!(proposed.iter().all(Result::is_ok), "{proposed:?}");
        let lost = Err(LeaderTransferError::NotElected(successor.0));
        assert_ne!(transferred, lost, "round {round}");
    }
    first.stop().await;
    third.stop().await;
}

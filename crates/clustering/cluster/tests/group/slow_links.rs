//! Tests with large transfers and slow links.

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::{PeerForwarder, PeerQueueLimits};
use rookery_delivery::{AccountToSessionMessage, NodeId, PeerMessage, SessionId, SessionKey};
use rookery_routing::{
    BindConflictAction, ClusterRoutingTable, RouteChange, RouteChangeOutcome, RoutedSessionKey,
    RoutingCommand, RoutingCommandResult,
};
use tokio::time::Instant;

use crate::events::DiscardingHandler;
use crate::running::{ClusterTestNode, NodeBuilder, new, wait_for_voters};

/// Bandwidth of each connection, in bytes per second.
const BYTES_PER_SECOND: u32 = 10_000;

/// Time after which a voter without heartbeats has started an election: 20 heartbeats.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);

fn forwarder(of: &ClusterTestNode) -> PeerForwarder {
    let forwarder = of
        .node
        .forwarder(PeerQueueLimits::default(), &of.registry, &of.scope);
    forwarder.open(Arc::new(DiscardingHandler::default()));
    forwarder
}

async fn plan(peer: &ClusterTestNode) -> NodeBuilder {
    NodeBuilder::new(tempfile::tempdir().unwrap(), &[&peer.address]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_arrive_during_large_transfers_over_a_slow_link() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    let third = new(&[&first.address]).await;
    wait_for_voters(&[&first, &second, &third]).await;
    let directory = third.stop().await;
    first.fill_table().await;
    let elections = || (first.node.term(), first.node.leader());
    let before = elections();

    let mut plan = NodeBuilder::new(directory, &[&first.address]).await;
    let wire = plan.behind_a_wire().await;
    wire.slow_down(BYTES_PER_SECOND);
    let begin = Instant::now();
    let third = plan.start().await.unwrap();
    assert_eq!(elections(), before);
    assert!(
        begin.elapsed() > ELECTION_TIMEOUT,
        "the table is too small for this test"
    );

    let (from, _to) = (forwarder(&first), forwarder(&third));
    let begin = Instant::now();
    let session = SessionKey {
        jid: "juliet@example.com/balcony".parse().unwrap(),
        id: SessionId(1),
    };
    let state = AccountToSessionMessage::State(vec![7; 60_000].into());
    let to = NodeId(third.node.run_id().0.into());
    let message = PeerMessage::ToSession(session, state);
    from.post(to, message.into()).unwrap();
    while !from.are_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(elections(), before);
    assert!(
        begin.elapsed() > ELECTION_TIMEOUT,
        "the message is too small for this test"
    );
    for running in [first, second, third] {
        running.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_the_snapshot_neither_votes_nor_blocks_commits() {
    let first = new(&[]).await;
    let second = new(&[&first.address]).await;
    first.fill_table().await;
    let mut plan = plan(&first).await;
    let wire = plan.behind_a_wire().await;
    wire.slow_down(BYTES_PER_SECOND / 2);
    let others = async {
        let is_admitted = |table: &ClusterRoutingTable| table.members().len() == 3;
        first.until("the third is a member", is_admitted).await;
        for session in 0..20 {
            let account = format!("late{session}@example.com");
            assert_eq!(
                first.bind(&account, session).await,
                RouteChangeOutcome::Done
            );
            assert_eq!(first.node.voters(), [first.node.id()]);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        wire.slow_down(u32::MAX);
    };
    let (third, ()) = tokio::join!(plan.start(), others);
    let third = third.unwrap();
    wait_for_voters(&[&first, &second, &third]).await;
    for running in [first, second, third] {
        running.stop().await;
    }
}

/// The change exceeds the gRPC library's default message limit of four megabytes, which the cluster must raise.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_of_five_megabytes_reaches_every_node() {
    let heartbeat = Duration::from_secs(2);
    let mut founder = NodeBuilder::new(tempfile::tempdir().unwrap(), &[]).await;
    founder.settings.heartbeat = heartbeat;
    let first = founder.start().await.unwrap();
    let mut second = plan(&first).await;
    second.settings.heartbeat = heartbeat;
    let second = second.start().await.unwrap();
    let named = RoutedSessionKey {
        account: "juliet@example.com".parse().unwrap(),
        resource: "o".repeat(5 << 20).into(),
        session: SessionId(1),
    };
    let long = RoutingCommand::Batch {
        by: second.node.run_id(),
        changes: vec![RouteChange::Bind(named, BindConflictAction::Displace)],
    };
    let done = RoutingCommandResult::Changed(vec![RouteChangeOutcome::Done]);
    // `propose` returns only after this follower has applied the entry, so success shows that the large entry reached
    // the leader and was replicated back.
    assert_eq!(second.node.propose(&long).await, Ok(done));
    second.stop().await;
    first.stop().await;
}

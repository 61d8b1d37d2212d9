//! Raft behaviour with slow disks.

mod group;

use std::time::Duration;

use futures_util::future::join_all;
use openraft::RaftSnapshotBuilder;
use openraft::storage::RaftStateMachine;
use rookery_routing::{NodeProcessId, RoutingCommand};
use rookery_wire::raft::snapshot_chunk::Chunk;
use rookery_wire::raft::{SnapshotChunk, SnapshotHeader, Vote};
use tokio::time::{Instant, timeout};

use super::incoming::SnapshotReceiver;
use super::snapshot_file;
use group::Group;

/// A command without effect: it declares a node process dead that never existed.
fn nothing() -> bytes::Bytes {
    RoutingCommand::Down(NodeProcessId(u32::MAX))
        .encode()
        .into()
}

/// openraft syncs proposals one by one and sends no heartbeats meanwhile, so too many at once would cause an election.
#[tokio::test(start_paused = true)]
async fn a_leader_with_a_slow_disk_stays_leader_under_concurrent_proposals() {
    const NODES: usize = 20;
    let group = Group::bootstrap([Duration::from_millis(500); 3]).await;
    let leader = &group.members[0];
    let term = leader.raft.metrics().borrow().current_term;
    let proposing = (0..NODES).map(|_| async {
        for _ in 0..3 {
            leader.append_as_leader(nothing()).await.unwrap();
        }
    });
    join_all(proposing).await;
    for member in &group.members {
        let now = member.raft.metrics().borrow().clone();
        assert_eq!((now.current_term, now.current_leader), (term, Some(1)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_with_a_stalled_disk_blocks_no_commit_and_starts_no_election() {
    let hangs = Duration::from_secs(10);
    let group = Group::bootstrap([Duration::ZERO, Duration::ZERO, hangs]).await;
    let leader = &group.members[0];
    let term = leader.raft.metrics().borrow().current_term;
    let (begin, mut most) = (Instant::now(), 0);
    while begin.elapsed() < hangs * 2 {
        let proposed = timeout(Duration::from_secs(1), leader.append_as_leader(nothing())).await;
        proposed.expect("the other two are a quorum").unwrap();
        most = most.max(group.scope.running());
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    // Each request that waits for the stalled follower is one task. The limit allows for ten seconds of heartbeats, but
    // is exceeded if the leader's resent log entries pile up too.
    assert!(most <= 40, "{most}");
    let now = leader.raft.metrics().borrow().clone();
    assert_eq!((now.current_term, now.current_leader), (term, Some(1)));
}

/// A snapshot with millions of sessions takes seconds to load, and heartbeats must be answered meanwhile.
#[tokio::test]
async fn installing_a_snapshot_does_not_block_the_runtime() {
    let (_there, mut from) = group::machine();
    let (_here, mut to) = group::machine();
    let snapshot = from.get_snapshot_builder().await.build_snapshot().await;
    let snapshot = snapshot.unwrap();
    let mut installing = Box::pin(to.install_snapshot(&snapshot.meta, snapshot.snapshot));
    let begun = futures_util::poll!(&mut installing);
    assert!(begun.is_pending(), "the snapshot was loaded inline");
    installing.await.unwrap();
}

/// Receiving a second snapshot must wait while the first is in use. The test detects that wait with a timeout, which
/// slow file writes cannot trigger because tokio's clock is paused.
#[tokio::test(start_paused = true)]
async fn a_resent_snapshot_does_not_overwrite_the_one_being_read() {
    let directory = tempfile::tempdir().unwrap();
    let incoming = SnapshotReceiver::new(directory.path());
    let header = SnapshotHeader {
        vote: Some(Vote::default()),
        id: "1".to_owned(),
        ..SnapshotHeader::default()
    };
    let table = || {
        let chunks = [Chunk::Header(header.clone()), Chunk::End(0)].map(Some);
        futures_util::stream::iter(chunks.map(|chunk| Ok(SnapshotChunk { chunk })))
    };
    let first = incoming.receive(table()).await.unwrap();
    let kept = snapshot_file::newest(directory.path()).unwrap();
    assert!(kept.is_some(), "the snapshot is saved before any purge");
    let mut second = Box::pin(incoming.receive(table()));
    let early = timeout(Duration::from_secs(60), &mut second);
    assert!(early.await.is_err());
    drop(first);
    second.await.unwrap();
}

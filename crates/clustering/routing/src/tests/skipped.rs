//! A node that skips log entries by installing a snapshot still gets their events.

use super::{TestCluster, named};
use crate::snapshot::SnapshotDecoder;
use crate::{NodeProcessId, RouteChange, RouteChangeOutcome, RoutingEvent};

/// Node 2's table, in which Romeo has a session on each of the given nodes.
fn table_with(sessions: &[u32]) -> TestCluster {
    let mut cluster = TestCluster::of(3);
    let own = cluster.table.members().owner(NodeProcessId(2)).unwrap();
    cluster.table.set_own_member(own);
    cluster.bind(2, "unchanged@example.com/r", 100);
    for (id, node) in (0..).zip(sessions) {
        cluster.bind(*node, &romeo(id), id);
    }
    cluster.events();
    cluster
}

/// Sessions 0 and 2 compete for one resource.
fn romeo(session: u64) -> String {
    format!("romeo@example.com/{}", session % 2)
}

/// Whether node 2 acts on an event.
fn concerns_node(event: &RoutingEvent) -> bool {
    match event {
        RoutingEvent::Displaced { by: session, .. } | RoutingEvent::Promoted { session, .. } => {
            session.run.0 == 2
        }
        // A superseded bind times out instead.
        other => !matches!(other, RoutingEvent::BindSuperseded { .. }),
    }
}

fn compare(sessions: &[u32], change: impl Fn(&mut TestCluster) -> RouteChangeOutcome) {
    let (mut applying, skipping) = (table_with(sessions), table_with(sessions));
    change(&mut applying);
    let mut decoder = SnapshotDecoder::new();
    for frame in applying.table.snapshot().frames() {
        decoder.frame(&frame).unwrap();
    }
    let (derived, applied) = (skipping.table.install(decoder).unwrap(), applying.events());
    for event in applied.iter().filter(|it| concerns_node(it)) {
        assert!(
            derived.contains(event),
            "{sessions:?}: {event:?} is not in {derived:?}"
        );
    }
    // A false move would end a session. The other events may be repeated.
    let is_move = |it: &&RoutingEvent| matches!(it, RoutingEvent::SessionMoved { .. });
    assert!(
        derived
            .iter()
            .filter(is_move)
            .all(|it| applied.contains(it))
    );
    assert!(!format!("{derived:?}").contains("unchanged"));
}

#[test]
fn a_snapshot_yields_the_events_of_every_bind_unbind_and_move() {
    for (placement, count) in (0..27).flat_map(|it| (0..=3).map(move |count| (it, count))) {
        let sessions = &[1, 3, 9].map(|digit| placement / digit % 3 + 1)[..count];
        for node in 1..=3 {
            compare(sessions, |it| it.bind(node, &romeo(4), 4));
        }
        for (id, from) in (0..).zip(sessions) {
            compare(sessions, |it| it.unbind(*from, &romeo(id), id));
            // Session 2 waits for its resource, so it cannot move.
            for to in (1..=3).filter(|to| to != from && id < 2) {
                let moved = RouteChange::MoveSession(named(&romeo(id), id), NodeProcessId(to));
                compare(sessions, |it| it.change(*from, moved.clone()));
            }
        }
    }
}

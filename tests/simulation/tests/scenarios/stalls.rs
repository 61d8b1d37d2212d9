//! A node or the store stalls, without failing.

use std::time::Duration;

use tokio::time::Instant;

use super::{CHAT, ROOMS, run_scenario};
use crate::setup::SimulationSetup;

/// Regression: each reported the other as unreachable, and the leader evicted one.
#[test]
fn two_nodes_are_starved_in_turn() {
    run_scenario(CHAT, async |sim| {
        sim.log_in("romeo/one", 0).await;
        sim.starve_for(1, 15);
        sim.run_for(2000).await;
        sim.starve_for(2, 15);
    });
}

/// Regression: the starved node did not report the frozen one, so the leader took the freeze for a partial partition.
#[test]
fn a_node_freezes_briefly_while_another_is_starved() {
    run_scenario(CHAT, async |sim| {
        sim.log_in("romeo/one", 0).await;
        sim.pause(1, 8900);
        sim.run_for(1500).await;
        sim.starve_for(2, 20);
        sim.run_for(25_000).await;
    });
}

/// Regression (seed 7700024390): a message waited for its frozen home, and then the next home waited for a second
/// frozen node to register a session. Together, the two failovers outlasted the queue timeout.
#[test]
fn a_message_waits_for_two_failovers_in_a_row() {
    run_scenario(CHAT, async |sim| {
        sim.log_in("juliet/one", 2).await;
        // The home moves to the oldest remaining session.
        let juliet = sim.log_in("juliet/two", 0).await;
        sim.log_in("juliet/three", 1).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.freeze(2);
        sim.send_to(juliet, &sim.jid(romeo), false);
        sim.send_to(romeo, &sim.jid(juliet), false);
        let second_freeze = Instant::now() + Duration::from_secs(13);
        while Instant::now() < second_freeze {
            sim.run_for(100).await;
        }
        sim.freeze(1);
    });
}

/// Regression: a room's next node stopped waiting for the former one, and sent the remote occupant its messages again.
#[test]
fn a_room_moves_while_its_node_or_the_store_is_stalled() {
    run_scenario(ROOMS, async |sim| {
        let romeo = sim.log_in("romeo/one", 1).await;
        let node = 2 * sim.random_below(2);
        sim.take_down(node).await;
        (0..3).for_each(|room| sim.send_to_room(romeo, room));
        sim.run_for(1000).await;
        match sim.random_below(3) {
            0 => sim.pause(2 - node, 8500),
            1 => sim.starve_for(2 - node, 10),
            _ => sim.take_store_away(Duration::from_secs(20)),
        }
        sim.start(node);
        (0..3).for_each(|room| sim.send_to_room(romeo, room));
    });
}

/// Regression: a session's end waited for the store until the node exited. Its saved contacts still saw it as online.
#[test]
fn all_nodes_stop_while_an_ending_session_waits_for_the_store() {
    for nodes in [1, 3] {
        let setup = SimulationSetup {
            nodes,
            has_contacts: true,
            ..CHAT
        };
        run_scenario(setup, async |sim| {
            sim.log_in("romeo/one", 0).await;
            let juliet = sim.log_in_unmanaged("juliet/one", nodes - 1).await;
            sim.take_store_away(Duration::from_secs(19));
            sim.send_to(juliet, &sim.jid(juliet), false);
            sim.run_for(100).await;
            sim.restart_all();
            sim.until_nodes_serve().await;
            sim.resume_on(0, 0);
        });
    }
}

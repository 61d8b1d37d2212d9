//! Scripted runs in which nodes stop in order.

use std::time::Duration;

use super::{ALL, CHAT, play};
use crate::node::{COMPONENT, PUBSUB, REMOTE_USER};
use crate::setup::Setup;
use crate::world::World;

/// Lets three clients use everything while `stop` stops nodes in order.
async fn traffic_during(world: &mut World, nodes: usize, stop: impl FnOnce(&mut World)) {
    for (node, name) in ["romeo/one", "juliet/one", "nurse/one"].iter().enumerate() {
        world.log_in(name, node % nodes).await;
    }
    let mut stop = Some(stop);
    for round in 0..36 {
        if let Some(stop) = stop.take_if(|_| round == 9) {
            stop(world);
        }
        let client = round % 3;
        world.speak(client, round / 3 % 3);
        world.send_to_service(client, [PUBSUB, REMOTE_USER, COMPONENT][round / 3 % 3]);
        world.reconnect();
        world.work(15).await;
    }
}

#[test]
fn a_drain_loses_repeats_and_reorders_nothing() {
    play(ALL, async |world| {
        let node = world.any(3);
        traffic_during(world, 3, |world| world.drain(node)).await;
    });
}

#[test]
fn nobody_rejoins_after_a_restart_of_the_only_node() {
    play(Setup { nodes: 1, ..ALL }, async |world| {
        traffic_during(world, 1, World::restart_all).await;
    });
}

#[test]
fn nobody_rejoins_after_a_restart_of_all_nodes() {
    play(ALL, async |world| {
        traffic_during(world, 3, World::restart_all).await;
    });
}

/// Seed 31694: the home was too busy for the report of a lost connection. The session was saved as reported, and never woke its client.
#[test]
fn connections_are_lost_just_before_a_restart() {
    play(Setup { nodes: 1, ..CHAT }, async |world| {
        for account in ["romeo", "juliet", "nurse"] {
            for resource in ["one", "two", "three"] {
                world.log_in(&format!("{account}/{resource}"), 0).await;
            }
        }
        world.set_store_failing(true);
        world.restart_all_after(1);
        (0..9).for_each(|client| world.cut(client));
        world.work(3).await;
        world.set_store_failing(false);
    });
}

/// Seed 36670: a session waited to be saved while its home moved to another node, and held up the stop of both nodes.
#[test]
fn a_home_moves_away_while_all_nodes_stop() {
    play(CHAT, async |world| {
        world.log_in_unmanaged("juliet/one", 2).await;
        world.log_in("juliet/two", 0).await;
        world.log_in("juliet/three", 2).await;
        world.work(30).await;
        world.restart_all_after(0);
    });
}

/// Seed 21637: a room moved while its message waited for name resolution, so a remote occupant was sent it again.
#[test]
fn rooms_move_while_the_link_to_a_remote_occupant_is_slow() {
    play(ALL, async |world| {
        let romeo = world.log_in("romeo/one", 0).await;
        world.delay_link(Duration::from_millis(5500));
        (0..3).for_each(|room| world.speak(romeo, room));
        world.work(200).await;
        let node = 1 + world.any(2);
        world.drain(node);
    });
}

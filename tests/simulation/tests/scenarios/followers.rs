//! The positions and push notifications of room followers.

use std::time::Duration;

use super::{CHAT, run_scenario};
use crate::setup::SimulationSetup;

const CLUSTER: SimulationSetup = SimulationSetup {
    has_followers: true,
    ..CHAT
};
const ONE_NODE: SimulationSetup = SimulationSetup {
    nodes: 1,
    ..CLUSTER
};

/// Regression: a confirmation was lost if the old home handled it after its last write of the positions.
#[test]
fn a_subscriber_confirms_while_its_other_session_moves_the_home() {
    run_scenario(CLUSTER, async |sim| {
        sim.create_followed_rooms().await;
        let mover = sim.log_in("romeo/two", 0).await;
        let reader = sim.log_in("romeo/one", 0).await;
        sim.set_priority(mover, -1);
        sim.subscribe(reader).await;
        sim.stall(reader);
        sim.owner_posts(0);
        sim.run_for(500).await;
        sim.resume_on(mover, 1);
        sim.run_for(10).await;
        sim.unstall(reader);
        sim.run_for(1).await;
        sim.acknowledge(reader);
        sim.run_for(300).await;
        sim.stall(reader);
        sim.owner_posts(0);
        sim.run_for(1000).await;
        sim.stay_offline(reader);
        sim.cut(reader);
        sim.cut(mover);
        sim.end_round().await;
    });
}

/// Regression: the notification was skipped for good, because the phone's session still seemed connected.
#[test]
fn a_phone_loses_its_connection_before_it_rejoins() {
    for setup in [ONE_NODE, CLUSTER] {
        run_scenario(setup, async |sim| {
            sim.create_followed_rooms().await;
            let phone = sim.log_in("juliet/one", 0).await;
            sim.join_as_phone(phone).await;
            sim.cut(phone);
            sim.log_in_without_joining(phone, 0);
            sim.settle(Duration::from_secs(5)).await;
            sim.stay_offline(phone);
            if setup.nodes == 1 {
                sim.restart_all();
                sim.until_nodes_serve().await;
            } else {
                sim.drain(0);
            }
            sim.run_for(1000).await;
            sim.owner_posts(setup.nodes - 1);
            sim.end_round().await;
        });
    }
}

/// Regression: the notification waited in the memory of a session that still expected its client.
#[test]
fn a_node_crashes_before_a_restored_session_resumes() {
    for (is_joined, is_subscriber) in [(true, false), (false, true), (true, true)] {
        run_scenario(ONE_NODE, async |sim| {
            sim.create_followed_rooms().await;
            let phone = sim.log_in("nurse/one", 0).await;
            if is_subscriber {
                sim.subscribe(phone).await;
            }
            if is_joined {
                sim.join_as_phone(phone).await;
            }
            sim.stay_offline(phone);
            sim.restart_all();
            sim.until_nodes_serve().await;
            sim.run_for(200).await;
            sim.owner_posts(0);
            sim.run_for(200).await;
            // After an orderly stop, the room does not send the message again.
            sim.restart_all();
            sim.until_nodes_serve().await;
            sim.crash(0);
            sim.end_round().await;
        });
    }
}

/// Regression: the next home did not know that the old one had deferred the notification.
#[test]
fn a_home_moves_with_a_subscribers_deferred_push() {
    run_scenario(CLUSTER, async |sim| {
        sim.create_followed_rooms().await;
        let phone = sim.log_in("romeo/one", 0).await;
        sim.subscribe(phone).await;
        sim.set_priority(phone, -1);
        sim.settle(Duration::from_secs(1)).await;
        sim.stay_offline(phone);
        sim.drain(0);
        sim.run_for(1000).await;
        sim.owner_posts(1);
        sim.end_round().await;
    });
}

/// Regression: an occupant's messages counted as confirmed ten seconds after it had left.
#[test]
fn a_subscriber_leaves_without_reading_and_loses_its_connection() {
    for setup in [ONE_NODE, CLUSTER] {
        run_scenario(setup, async |sim| {
            sim.create_followed_rooms().await;
            let phone = sim.log_in("nurse/one", 0).await;
            sim.subscribe(phone).await;
            sim.join_as_phone(phone).await;
            sim.stall(phone);
            sim.owner_posts(0);
            sim.run_for(500).await;
            sim.leave_as_phone(phone);
            sim.run_for(22_000).await;
            sim.cut(phone);
            let before = sim.wrappers_read();
            sim.log_in("nurse/two", 0).await;
            assert_eq!(sim.wrappers_read(), before + 1);
        });
    }
}

/// Regression: only a later message of the room started the timer that confirms an occupant's messages.
#[test]
fn a_joined_subscriber_confirms_the_last_message_of_a_quiet_room() {
    run_scenario(ONE_NODE, async |sim| {
        sim.create_followed_rooms().await;
        let phone = sim.log_in("nurse/one", 0).await;
        sim.subscribe(phone).await;
        sim.join_as_phone(phone).await;
        sim.owner_posts(0);
        sim.settle(Duration::from_secs(320)).await;
        let before = sim.wrappers_read();
        sim.log_in("nurse/two", 0).await;
        assert_eq!(sim.wrappers_read(), before);
    });
}

/// Regression: the session waited for the write of its positions, and was lost with them.
#[test]
fn the_store_is_away_when_a_subscribers_session_is_saved() {
    run_scenario(ONE_NODE, async |sim| {
        sim.create_followed_rooms().await;
        let phone = sim.log_in("romeo/one", 0).await;
        sim.subscribe(phone).await;
        sim.owner_posts(0);
        sim.settle(Duration::from_secs(2)).await;
        sim.restart_all();
        sim.run_for(150).await;
        sim.take_store_away(Duration::from_secs(20));
        sim.end_round().await;
    });
}

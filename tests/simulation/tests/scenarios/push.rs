//! Notifications and room positions when loads fail, sessions end, or the push service is away.

use std::time::Duration;

use super::{CHAT, run_scenario};
use crate::client::AckPolicy;
use crate::node::RESUME_TIMEOUT;
use crate::setup::SimulationSetup;
use crate::simulator::Simulator;

const CLUSTER: SimulationSetup = SimulationSetup {
    has_followers: true,
    ..CHAT
};
const ONE_NODE: SimulationSetup = SimulationSetup {
    nodes: 1,
    ..CLUSTER
};

/// Logs in a phone that has subscribed to a room.
async fn subscriber(sim: &mut Simulator) -> usize {
    sim.create_followed_rooms().await;
    let phone = sim.log_in("nurse/one", 0).await;
    sim.subscribe(phone).await;
    phone
}

/// Logs in a phone that has joined a room.
async fn occupant(sim: &mut Simulator) -> usize {
    sim.create_followed_rooms().await;
    let phone = sim.log_in("nurse/one", 0).await;
    sim.join_as_phone(phone).await;
    phone
}

/// Stops the first node gracefully: a drain in a cluster, or else a restart.
fn stop(sim: &mut Simulator, setup: SimulationSetup) {
    if setup.nodes == 1 {
        sim.restart_all();
    } else {
        sim.drain(0);
    }
}

#[test]
fn a_node_stops_while_the_push_service_is_away() {
    for setup in [ONE_NODE, CLUSTER] {
        run_scenario(setup, async |sim| {
            let phone = subscriber(sim).await;
            let romeo = sim.log_in("romeo/one", setup.nodes - 1).await;
            sim.stay_offline(phone);
            sim.log_out(phone);
            sim.settle(Duration::from_secs(1)).await;
            sim.take_push_service_away(Duration::from_secs(60));
            sim.owner_posts(0);
            sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
            sim.run_for(3000).await;
            stop(sim, setup);
            sim.until_nodes_serve().await;
            sim.end_round().await;
        });
    }
}

#[test]
fn a_node_stops_before_an_account_has_loaded_and_taken_its_handover() {
    for setup in [ONE_NODE, CLUSTER] {
        run_scenario(setup, async |sim| {
            let phone = subscriber(sim).await;
            sim.stay_offline(phone);
            sim.log_out(phone);
            sim.settle(Duration::from_secs(1)).await;
            sim.take_push_service_away(Duration::from_secs(120));
            sim.owner_posts(0);
            sim.run_for(3000).await;
            sim.set_store_failing(true);
            for _ in 0..8 {
                sim.restart_all();
                sim.until_nodes_serve().await;
            }
            sim.end_round().await;
        });
    }
}

#[test]
fn a_node_stops_while_notifications_arise() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = subscriber(sim).await;
        sim.stay_offline(phone);
        sim.log_out(phone);
        sim.settle(Duration::from_secs(1)).await;
        sim.restart_all();
        for _ in 0..40 {
            sim.owner_posts(0);
            sim.run_for(5).await;
        }
        sim.until_nodes_serve().await;
        sim.settle(Duration::from_secs(90)).await;
        sim.end_round().await;
    });
}

#[test]
fn a_load_fails_as_the_last_session_ends() {
    for setup in [ONE_NODE, CLUSTER] {
        run_scenario(setup, async |sim| {
            let phone = subscriber(sim).await;
            sim.owner_posts(0);
            sim.settle(Duration::from_secs(1)).await;
            sim.set_store_failing(true);
            for _ in 0..8 {
                sim.send_to(phone, &sim.jid(phone), false);
                sim.run_for(20).await;
            }
            sim.log_out(phone);
            sim.run_for(200).await;
            stop(sim, setup);
            sim.end_round().await;
        });
    }
}

#[test]
fn a_session_moves_to_its_home_after_a_failed_load() {
    run_scenario(CLUSTER, async |sim| {
        subscriber(sim).await;
        let mover = sim.log_in("nurse/two", 1).await;
        sim.set_store_failing(true);
        for _ in 0..8 {
            sim.owner_posts(0);
            sim.send_to(mover, &sim.jid(mover), false);
            sim.run_for(20).await;
        }
        sim.resume_on(mover, 0);
        sim.run_for(500).await;
        sim.end_round().await;
    });
}

#[test]
fn a_home_crashes_between_a_join_and_a_leave() {
    run_scenario(CLUSTER, async |sim| {
        sim.create_followed_rooms().await;
        sim.log_in("nurse/two", 0).await;
        let phone = sim.log_in("nurse/one", 1).await;
        sim.join_as_phone(phone).await;
        sim.leave_as_phone(phone);
        sim.run_for(30).await;
        sim.crash(0);
        sim.end_round().await;
    });
}

#[test]
fn another_session_ends_while_a_lost_phone_seems_connected() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = subscriber(sim).await;
        let other = sim.log_in("nurse/two", 0).await;
        sim.set_priority(phone, -1);
        sim.settle(Duration::from_secs(1)).await;
        sim.stay_offline(phone);
        sim.cut(other);
        sim.cut(phone);
        sim.owner_posts(0);
        sim.end_round().await;
    });
}

#[test]
fn an_ended_session_refuses_a_rooms_message() {
    run_scenario(CLUSTER, async |sim| {
        sim.create_followed_rooms().await;
        sim.log_in("nurse/two", 0).await;
        let phone = sim.log_in_unmanaged("nurse/one", 1).await;
        sim.join_as_phone(phone).await;
        sim.stay_offline(phone);
        sim.cut(0);
        sim.cut(phone);
        sim.owner_posts(0);
        sim.end_round().await;
    });
}

#[test]
fn restored_sessions_confirm_while_their_account_fails_to_load() {
    for has_second in [false, true] {
        run_scenario(ONE_NODE, async |sim| {
            let phone = subscriber(sim).await;
            if has_second {
                sim.log_in("nurse/two", 0).await;
            }
            sim.set_acks(phone, AckPolicy::Never);
            sim.owner_posts(0);
            sim.settle(Duration::from_secs(1)).await;
            sim.restart_all();
            sim.set_store_failing(true);
            sim.until_nodes_serve().await;
            sim.reconnect();
            sim.run_for(500).await;
            sim.end_round().await;
        });
    }
}

#[test]
fn a_subscription_begins_while_a_phones_notification_waits() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = occupant(sim).await;
        sim.cut(phone);
        sim.log_in_without_joining(phone, 0);
        sim.settle(Duration::from_secs(1)).await;
        sim.owner_posts(0);
        sim.subscribe(phone).await;
        sim.stay_offline(phone);
        sim.cut(phone);
        sim.owner_posts(0);
        sim.end_round().await;
    });
}

#[test]
fn messages_overflow_the_window_while_a_resumption_waits() {
    run_scenario(
        SimulationSetup {
            has_small_window: true,
            ..CLUSTER
        },
        async |sim| {
            let phone = subscriber(sim).await;
            let romeo = sim.log_in("romeo/one", 2).await;
            sim.resume_on(phone, 1);
            for _ in 0..8 {
                sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
                sim.owner_posts(2);
                sim.run_for(4).await;
            }
            sim.stay_offline(phone);
            sim.cut(phone);
            sim.end_round().await;
        },
    );
}

#[test]
fn a_reloaded_room_resends_an_old_presence() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = occupant(sim).await;
        sim.set_store_failing(true);
        for _ in 0..4 {
            sim.leave_as_phone(phone);
            sim.owner_posts(0);
            sim.join_as_phone(phone).await;
        }
        sim.stay_offline(phone);
        sim.cut(phone);
        sim.end_round().await;
    });
}

#[test]
fn a_session_moves_while_it_reads_offline_messages() {
    run_scenario(
        SimulationSetup {
            has_small_window: true,
            ..CLUSTER
        },
        async |sim| {
            let phone = subscriber(sim).await;
            let romeo = sim.log_in("romeo/one", 2).await;
            sim.log_out(phone);
            sim.settle(Duration::from_secs(1)).await;
            for _ in 0..10 {
                sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
                sim.owner_posts(2);
            }
            sim.settle(Duration::from_secs(1)).await;
            sim.connect_to(phone, 0);
            sim.until_online(phone).await;
            sim.resume_on(phone, 1);
            sim.run_for(30).await;
            sim.stay_offline(phone);
            sim.cut(phone);
            sim.end_round().await;
        },
    );
}

#[test]
fn a_session_expires_after_many_notifications() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = subscriber(sim).await;
        sim.stay_offline(phone);
        sim.cut(phone);
        for _ in 0..230 {
            sim.owner_posts(0);
            sim.run_for(20).await;
        }
        sim.settle(RESUME_TIMEOUT).await;
        sim.end_round().await;
    });
}

#[test]
fn a_woken_phone_fetches_its_messages_and_confirms_none() {
    // The positions are in the handover after the short sleep, and in the store after the long one.
    for (setup, sleep) in [(CLUSTER, 1), (CLUSTER, 200), (ONE_NODE, 200)] {
        run_scenario(setup, async |sim| {
            let phone = sim.log_in("nurse/one", 0).await;
            let romeo = sim.log_in("romeo/one", 0).await;
            sim.log_out(phone);
            sim.settle(Duration::from_secs(1)).await;
            sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
            sim.settle(Duration::from_secs(sleep)).await;
            let node = sim.random_below(setup.nodes);
            sim.stall_events((node + 1) % setup.nodes, Duration::from_secs(2));
            sim.set_acks(phone, AckPolicy::Withheld);
            sim.log_in_without_joining(phone, node);
            sim.until_online(phone).await;
            sim.settle(Duration::from_millis(200)).await;
            sim.cut(phone);
            sim.settle(Duration::from_secs(1)).await;
        });
    }
}

#[test]
fn an_active_client_confirms_a_later_message_than_a_refused_notifications() {
    run_scenario(ONE_NODE, async |sim| {
        let desktop = sim.log_in("nurse/two", 0).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.set_priority(desktop, -1);
        sim.settle(Duration::from_secs(1)).await;
        sim.take_push_service_away(Duration::from_secs(5));
        sim.send_to(romeo, &sim.jid(desktop).bare().to_jid(), false);
        sim.settle(Duration::from_millis(500)).await;
        sim.send_to(desktop, &sim.jid(romeo), false);
        sim.send_to(romeo, &sim.jid(desktop), false);
        sim.settle(Duration::from_secs(1)).await;
    });
}

#[test]
fn a_subscriber_leaves_the_room_while_a_message_is_on_its_way() {
    run_scenario(ONE_NODE, async |sim| {
        let phone = subscriber(sim).await;
        sim.join_as_phone(phone).await;
        sim.take_store_away(Duration::from_secs(2));
        sim.send_to(phone, &sim.jid(phone), false);
        sim.leave_as_phone(phone);
        sim.log_out(phone);
        sim.stay_offline(phone);
        sim.run_for(100).await;
        sim.owner_posts(0);
        sim.end_round().await;
    });
}

#[test]
fn a_rooms_update_finds_the_queue_to_another_node_full() {
    let setup = SimulationSetup {
        has_short_queues: true,
        has_contacts: true,
        ..CLUSTER
    };
    for node in [1, 2] {
        run_scenario(setup, async |sim| {
            let phone = subscriber(sim).await;
            let romeo = sim.log_in("romeo/one", node).await;
            sim.stay_offline(phone);
            sim.cut(phone);
            sim.settle(Duration::from_secs(1)).await;
            sim.stall_forwarding(node, Duration::from_secs(5));
            for _ in 0..200 {
                sim.set_priority(romeo, 0);
                sim.run_for(3).await;
            }
            sim.owner_posts(node);
            sim.end_round().await;
        });
    }
}

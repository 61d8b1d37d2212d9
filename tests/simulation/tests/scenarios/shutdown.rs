//! Scripted runs with graceful shutdowns.

use std::time::Duration;

use tokio::time::Instant;

use super::{ALL, CHAT, run_scenario, run_scenario_from};
use crate::node::{COMPONENT, PUBSUB, REMOTE_USER};
use crate::setup::SimulationSetup;
use crate::simulator::Simulator;

/// Has three clients use the rooms and all services while `stop` shuts nodes down gracefully.
async fn traffic_during(sim: &mut Simulator, nodes: usize, stop: impl FnOnce(&mut Simulator)) {
    for (node, name) in ["romeo/one", "juliet/one", "nurse/one"].iter().enumerate() {
        sim.log_in(name, node % nodes).await;
    }
    let mut stop = Some(stop);
    for round in 0..36 {
        if let Some(stop) = stop.take_if(|_| round == 9) {
            stop(sim);
        }
        let client = round % 3;
        sim.send_to_room(client, round / 3 % 3);
        sim.send_to_service(client, [PUBSUB, REMOTE_USER, COMPONENT][round / 3 % 3]);
        sim.reconnect();
        sim.run_for(15).await;
    }
}

#[test]
fn a_drain_causes_no_loss_duplicates_or_reordering() {
    run_scenario(ALL, async |sim| {
        let node = sim.random_below(3);
        traffic_during(sim, 3, |sim| sim.drain(node)).await;
    });
}

#[test]
fn occupants_stay_in_rooms_across_a_single_node_restart() {
    run_scenario(SimulationSetup { nodes: 1, ..ALL }, async |sim| {
        traffic_during(sim, 1, Simulator::restart_all).await;
    });
}

#[test]
fn occupants_stay_in_rooms_across_a_full_cluster_restart() {
    run_scenario(ALL, async |sim| {
        traffic_during(sim, 3, Simulator::restart_all).await;
    });
}

/// Regression (seed 31694): a disconnected client never got a push notification. The account's actor was too busy to
/// accept the report of the lost connection, but the session was saved as if it had.
#[test]
fn connections_are_lost_just_before_a_restart() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        for account in ["romeo", "juliet", "nurse"] {
            for resource in ["one", "two", "three"] {
                sim.log_in(&format!("{account}/{resource}"), 0).await;
            }
        }
        sim.set_store_failing(true);
        sim.restart_all_after(1);
        (0..9).for_each(|client| sim.cut(client));
        sim.run_for(3).await;
        sim.set_store_failing(false);
    });
}

/// Regression (seed 36670): two nodes could not shut down, because a session waited to be saved while its account's
/// actor moved from one to the other.
#[test]
fn a_home_moves_away_while_all_nodes_stop() {
    run_scenario(CHAT, async |sim| {
        sim.log_in_unmanaged("juliet/one", 2).await;
        sim.log_in("juliet/two", 0).await;
        sim.log_in("juliet/three", 2).await;
        sim.run_for(30).await;
        sim.restart_all_after(0);
    });
}

/// Regression (seed 21637): an occupant on a remote server got a room message twice, because the room moved to another
/// node while the message waited for DNS resolution.
#[test]
fn rooms_move_while_the_link_to_a_remote_occupant_is_slow() {
    run_scenario(ALL, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.delay_link(Duration::from_millis(5500));
        (0..3).for_each(|room| sim.send_to_room(romeo, room));
        sim.run_for(200).await;
        let node = 1 + sim.random_below(2);
        sim.drain(node);
    });
}

/// Regression (seed 52000000034260): a session and its account's actor moved to another node while the store was still
/// marking messages as delivered.
#[test]
fn a_session_moves_just_after_it_has_confirmed_messages() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 1).await;
        for _ in 0..8 {
            sim.send_to(juliet, &sim.jid(juliet), false);
            sim.run_for(10).await;
        }
        sim.drain(1);
        sim.run_for(100).await;
    });
}

/// Regression (seed 52000000018814): a new login took the resource of a session that was moving to another node. The
/// request to close that session reached the node before the session did.
#[test]
fn a_resource_is_claimed_while_its_session_moves() {
    run_scenario(CHAT, async |sim| {
        sim.log_in("juliet/one", 1).await;
        sim.begin_login("juliet/one", 1);
        let millis = 1 + sim.random_below(8);
        sim.run_for(millis).await;
        sim.drain(1);
    });
}

/// Regression (seeds 53000000033959, 54000000076902): after a restart, a room waited for another node to restore its
/// sessions. That blocked the shutdown of the room's node, or of a node that had sent it stanzas.
#[test]
fn all_nodes_stop_again_just_after_a_restart() {
    run_scenario(ALL, async |sim| {
        traffic_during(sim, 3, |_| {}).await;
        sim.restart_all();
        sim.until_nodes_serve().await;
        sim.restart_all_after(0);
    });
}

/// Regression: after a full restart, the last node stopped again before the others noticed that it was back. Their
/// rooms kept waiting for it to restore its sessions, which blocked its shutdown.
#[test]
fn the_last_node_to_return_stops_again_at_once() {
    run_scenario(ALL, async |sim| {
        traffic_during(sim, 3, |_| {}).await;
        sim.restart_all();
        sim.until_nodes_serve().await;
        let node = sim.random_below(3);
        sim.drain(node);
    });
}

/// Regression: a client got a message again after acknowledging it. The account's actor had moved, and a slow read of
/// the message log on its new node still listed the message, which another, moving session was waiting for.
#[test]
fn a_message_is_confirmed_before_the_next_home_has_read_the_log() {
    run_scenario_from(550, CHAT, async |sim| {
        let first = sim.log_in("romeo/one", 0).await;
        sim.log_in("romeo/two", 0).await;
        sim.log_in("romeo/three", 2).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        let romeo = sim.jid(first).bare().to_jid();
        (0..3).for_each(|_| sim.send_to(juliet, &romeo, false));
        sim.run_for(10).await;
        sim.set_store_failing(true);
        sim.drain(0);
        for _ in 0..10 {
            sim.send_to(juliet, &romeo, false);
            sim.run_for(20).await;
        }
        sim.set_store_failing(false);
    });
}

/// Regression: two tasks waited for the same delivery confirmations to be stored. Each mistook the other for a pending
/// write, so both waited forever.
#[test]
fn stanzas_arrive_while_a_moving_session_waits_for_its_confirmations() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 1).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        for round in 0..40 {
            (0..3).for_each(|_| sim.send_to(romeo, &sim.jid(juliet), false));
            if round == 20 {
                sim.drain(1);
            }
            sim.run_for(6).await;
        }
    });
}

/// Regression: a client got a message again after acknowledging it. Its account could not be reloaded, and let the
/// session move without waiting for the confirmation that was queued ahead of the request to move.
#[test]
fn a_session_moves_while_its_account_cannot_be_reloaded() {
    run_scenario_from(2280, CHAT, async |sim| {
        let nurse = sim.log_in("nurse/one", 0).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.stall(nurse);
        sim.send_to(juliet, &sim.jid(nurse), false);
        sim.run_for(200).await;
        sim.set_store_failing(true);
        for _ in 0..12 {
            sim.send_to(nurse, &sim.jid(juliet), false);
            sim.run_for(40).await;
        }
        sim.unstall(nurse);
        sim.run_for(100).await;
        sim.drain(0);
        sim.run_for(20_000).await;
        sim.set_store_failing(false);
    });
}

/// Regression: the same, with the confirmation queued between a cancelled request to move and the next one.
#[test]
fn a_session_begins_to_move_twice_while_its_account_cannot_be_reloaded() {
    run_scenario_from(500, CHAT, async |sim| {
        let nurse = sim.log_in("nurse/one", 0).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.stall(nurse);
        sim.send_to(juliet, &sim.jid(nurse), false);
        sim.run_for(200).await;
        sim.set_store_failing(true);
        for _ in 0..24 {
            sim.send_to(juliet, &sim.jid(nurse), false);
            sim.run_for(40).await;
        }
        for node in [2, 0, 2] {
            sim.resume_on(nurse, node);
            sim.unstall(nurse);
            sim.run_for(300).await;
        }
        sim.run_for(20_000).await;
        sim.set_store_failing(false);
    });
}

/// Regression: a client logged in before its contact's node had restored its sessions. Neither saw the other.
#[test]
fn a_client_logs_in_while_its_contacts_are_saved() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        sim.log_in("romeo/one", 0).await;
        sim.log_in("nurse/one", 1).await;
        sim.restart_all();
        let node = sim.until_first_node_is_back().await;
        sim.log_in("juliet/one", node).await;
        sim.until_nodes_serve().await;
        sim.reconnect();
    });
}

/// Regression: a new session had taken a saved one's resource, and sent no presence. Contacts saw the saved one as online.
#[test]
fn a_saved_session_has_lost_its_resource() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        let romeo = sim.log_in("romeo/one", 1).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.restart_all();
        let node = sim.until_first_node_is_back().await;
        sim.log_in_without_joining(juliet, node);
        sim.stall(juliet);
        sim.until_nodes_serve().await;
        sim.cut(juliet);
        sim.resume_on(romeo, 1);
    });
}

/// Regression: the replaced session still counted as ready to be saved, so the node exited under the new one.
#[test]
fn a_login_replaces_a_session_that_waits_to_be_saved() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    for delay in [1, 3, 10, 30] {
        run_scenario(setup, async |sim| {
            let nurse = sim.log_in("nurse/one", 0).await;
            let romeo = sim.log_in("romeo/one", 0).await;
            sim.cut(romeo);
            sim.log_in_without_joining(romeo, 0);
            sim.restart_all_after(delay);
            sim.until_nodes_serve().await;
            sim.cut(romeo);
            sim.resume_on(nurse, 0);
        });
    }
}

/// Regression: a node that waited for the store outlived the others, and announced their saved sessions as gone.
#[test]
fn one_node_saves_its_sessions_long_after_the_others() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.run_for(2000).await;
        sim.take_store_away(Duration::from_secs(7));
        sim.send_to(juliet, &sim.jid(juliet), false);
        sim.run_for(20).await;
        sim.restart_all();
        sim.until_nodes_serve().await;
        sim.reconnect();
    });
}

/// Regression: the s2s link closed before the rooms had sent their last stanzas. Those bounced, and the rooms removed
/// their remote occupants.
#[test]
fn rooms_send_to_a_remote_occupant_while_all_nodes_stop() {
    for nodes in [1, 3] {
        run_scenario(SimulationSetup { nodes, ..ALL }, async |sim| {
            let romeo = sim.log_in_unmanaged("romeo/one", 0).await;
            sim.take_store_away(Duration::from_secs(1));
            (0..3).for_each(|room| sim.send_to_room(romeo, room));
            sim.run_for(20).await;
            sim.restart_all();
        });
    }
}

/// Regression: the rooms continued after the s2s link had closed, and removed their remote occupants.
#[test]
fn the_store_returns_while_a_late_node_saves_its_sessions() {
    run_scenario(SimulationSetup { nodes: 1, ..ALL }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in_unmanaged("juliet/one", 0).await;
        sim.take_store_away(Duration::from_secs(14));
        sim.send_to(romeo, &sim.jid(romeo), false);
        (0..3).for_each(|room| sim.send_to_room(juliet, room));
        sim.run_for(20).await;
        sim.restart_all();
    });
}

#[test]
fn the_store_returns_after_the_link_to_a_remote_server_has_closed() {
    for seconds in [6, 10, 14, 18] {
        run_scenario(SimulationSetup { nodes: 1, ..ALL }, async |sim| {
            let romeo = sim.log_in("romeo/one", 0).await;
            sim.take_store_away(Duration::from_secs(seconds));
            sim.send_to_service(romeo, REMOTE_USER);
            sim.run_for(100).await;
            sim.restart_all_after(20);
            sim.until_nodes_serve().await;
        });
    }
}

#[test]
fn a_draining_node_answers_a_request_after_a_long_wait_for_the_store() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in_unmanaged("romeo/one", 0).await;
        let nurse = sim.log_in("nurse/one", 1).await;
        sim.stall_forwarding(1, Duration::from_millis(600));
        sim.send_to(nurse, &sim.jid(romeo), false);
        sim.settle(Duration::from_millis(200)).await;
        let back = Instant::now() + Duration::from_secs(9);
        sim.take_store_away(Duration::from_secs(9));
        sim.settle(Duration::from_millis(600)).await;
        sim.drain(0);
        sim.run_for(200).await;
        sim.send_iq_to(nurse, sim.jid(romeo));
        while Instant::now() + Duration::from_millis(200) < back {
            sim.run_for(100).await;
        }
        sim.pause(1, 2000);
        sim.until_nodes_serve().await;
    });
}

/// The same with a session that is bound during the drain, just before a write hangs. The seed supplies the timing.
#[test]
fn a_draining_node_answers_a_request_that_waited_behind_a_late_login() {
    assert_eq!(
        crate::run_seed(3_200_602_796_918, None, false).violation,
        None
    );
}

//! Scripted regression tests, one for each bug that a generated run once found. They do not depend on the generator.
//!
//! A script fixes the actions; the seed varies the timing. `SIMULATION_SEED=N` runs one timing and prints its events.

mod backlog;
mod ending;
mod failovers;
mod followers;
mod handovers;
mod interrupted;
mod lag;
mod push;
mod resending;
mod shutdown;
mod stalls;

use crate::setup::SimulationSetup;
use crate::simulator::Simulator;
use crate::{env_number, run};

/// Number of seeds that each scenario runs with in `make test`. The simulation tier sets `SIMULATION_SEEDS` to 50.
const SEEDS_PER_SCENARIO: u64 = 10;

const CHAT: SimulationSetup = SimulationSetup {
    nodes: 3,
    has_short_queues: false,
    has_rooms: false,
    has_services: false,
    is_graceful: false,
    has_slow_dns: false,
    has_outages: false,
    has_small_window: false,
    has_bursts: false,
    has_contacts: false,
    has_overlapping_faults: false,
    has_followers: false,
    has_last_activity: false,
};
const ROOMS: SimulationSetup = SimulationSetup {
    has_rooms: true,
    ..CHAT
};
const ALL: SimulationSetup = SimulationSetup {
    has_services: true,
    ..ROOMS
};

fn run_scenario(setup: SimulationSetup, script: impl AsyncFn(&mut Simulator)) {
    run_scenario_from(0, setup, script);
}

/// Runs a scenario with consecutive seeds that start at `first`. Use it for a bug that only a few seeds trigger.
fn run_scenario_from(first: u64, setup: SimulationSetup, script: impl AsyncFn(&mut Simulator)) {
    let one = env_number("SIMULATION_SEED");
    let count = env_number("SIMULATION_SEEDS").unwrap_or(SEEDS_PER_SCENARIO);
    let seeds = one.map_or(first..first + count, |it| it..it + 1);
    let violations =
        seeds.filter_map(|seed| run(seed, setup, None, one.is_some(), &script).violation);
    assert_eq!(violations.collect::<Vec<_>>(), [""; 0]);
}

/// Regression (seeds 5988, 7118): stanzas that were queued before `<enable/>` and not yet written arrived after later
/// ones.
#[test]
fn a_connection_is_lost_while_stream_management_begins() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let juliet = sim.begin_login("juliet/one", 0);
        for _ in 0..6 {
            sim.send_to(romeo, &sim.jid(juliet), true);
            sim.run_for(3).await;
        }
        sim.stall(juliet);
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(20).await;
        sim.resume_on(juliet, 0);
    });
}

/// Regression (seed 11462): a message waited 15 seconds for a frozen node. The node that took over the recipient's
/// account then bounced it as too old.
#[test]
fn a_message_waits_for_a_frozen_home() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.log_in("juliet/one", 1).await;
        let juliet = sim.log_in("juliet/two", 2).await;
        sim.run_for(1000).await;
        sim.freeze(1);
        (0..20).for_each(|_| sim.send_to(romeo, &sim.jid(juliet), false));
        sim.run_for(50).await;
    });
}

/// Regression (seeds 12190, 20494): the node that took over a sender's account resent a delivered message. A client
/// that already had the message got a carbon copy of it.
#[test]
fn a_delivered_message_is_resent_after_priorities_changed() {
    run_scenario(CHAT, async |sim| {
        sim.log_in("romeo/one", 0).await;
        let romeo = sim.log_in("romeo/two", 1).await;
        let juliet = sim.log_in("juliet/one", 2).await;
        let other = sim.log_in("juliet/two", 2).await;
        sim.log_in("romeo/three", 2).await;
        sim.set_priority(juliet, 1);
        for _ in 0..6 {
            sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false);
            sim.run_for(12).await;
        }
        sim.set_priority(other, 5);
        sim.crash(0);
        sim.run_for(100).await;
    });
}

/// Regression (seeds 11974, 16444, 18927, 24996): a node crashed while a session was moving between nodes.
///
/// The checker lost track of the session and its pending IQ request, and the account's actor trusted stale reports from
/// the session's former node.
#[test]
fn a_node_crashes_while_a_session_moves() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 2).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.stall(juliet);
        sim.send_iq_to(romeo, sim.jid(juliet));
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(40).await;
        sim.resume_on(juliet, 1);
        sim.run_for(60).await;
        let node = sim.random_below(2);
        sim.crash(node);
    });
}

/// Regression (seed 12429): an IQ response was dropped because the queue to the node with the account's actor was full.
#[test]
fn an_iq_reply_survives_a_full_peer_queue() {
    let setup = SimulationSetup {
        has_short_queues: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.log_in("juliet/one", 0).await;
        let juliet = sim.log_in("juliet/two", 1).await;
        let nurse = sim.log_in("nurse/one", 1).await;
        for _ in 0..20 {
            sim.send_iq_to(romeo, sim.jid(juliet));
            (0..8).for_each(|_| sim.send_to(nurse, &sim.jid(romeo), false));
            sim.run_for(3).await;
        }
    });
}

/// Regression (seed 21717): a session moved to another node too early. It mistook the reply of the account's actor to a
/// cancelled move for the reply to its next move.
#[test]
fn a_session_begins_to_move_twice() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 2).await;
        sim.log_in("juliet/one", 2).await;
        let juliet = sim.log_in("juliet/two", 0).await;
        for node in [1, 0, 1, 0, 1] {
            (0..3).for_each(|_| sim.send_to(romeo, &sim.jid(juliet), false));
            sim.resume_on(juliet, node);
            sim.run_for(15).await;
        }
    });
}

/// Regression (seed 22572): the store rejected one message and stored the next, and a crash lost the error replies.
///
/// These two messages may arrive out of order, which is a documented exception. All other guarantees must hold.
#[test]
fn the_store_fails_and_then_the_home_crashes() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 1).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.set_store_failing(true);
        for _ in 0..8 {
            sim.send_to(romeo, &sim.jid(juliet), false);
            sim.run_for(6).await;
        }
        sim.crash(0);
    });
}

/// Regression (seeds 16062, 24516): a client got an error for its room join, but the join was stored anyway. After
/// moving to another node, the room treated the client as an occupant.
#[test]
fn the_store_fails_during_a_join_and_the_room_moves() {
    run_scenario(ROOMS, async |sim| {
        sim.log_in("romeo/one", 0).await;
        sim.set_store_failing(true);
        for name in ["romeo/two", "juliet/one", "nurse/one"] {
            sim.begin_login(name, 0);
            sim.send_to_room(0, 0);
            sim.run_for(60).await;
        }
        sim.set_store_failing(false);
        let node = 1 + sim.random_below(2);
        sim.crash(node);
    });
}

/// Regression (seed 18477): after a failed write, a room resent old messages, even to a client that had newer ones.
#[test]
fn a_room_reloads_after_a_failed_write() {
    run_scenario(ROOMS, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.log_in("juliet/one", 1).await;
        for round in 0..150 {
            sim.set_store_failing(round > 130);
            sim.send_to_room(romeo, usize::from(round > 2 && round < 140));
            sim.run_for(6).await;
        }
    });
}

/// Regression (seed 22638): stanzas that were buffered while a session moved between nodes arrived after newer room
/// messages.
#[test]
fn a_session_and_its_home_move_during_room_traffic() {
    run_scenario(ROOMS, async |sim| {
        let romeo = sim.log_in("romeo/one", 2).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        let nurse = sim.log_in("nurse/one", 0).await;
        for round in 0..30 {
            if round == 5 {
                sim.resume_on(juliet, 1);
                sim.resume_on(nurse, 2);
            }
            sim.send_to_room(romeo, round % 3);
            sim.send_to(romeo, &sim.jid(juliet), round % 8 == 0);
            sim.run_for(6).await;
        }
    });
}

/// Regression: an IQ request to a session on a frozen node was never answered, because the account's actor moved to
/// that node while the request was in flight.
#[test]
fn a_request_to_a_frozen_node_is_answered_after_the_last_session_ends() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        let other = sim.log_in("juliet/two", 1).await;
        sim.freeze(1);
        sim.send_iq_to(romeo, sim.jid(other));
        sim.run_for(100).await;
        sim.log_out(juliet);
    });
}

/// Regression: an ended session's unavailable presence was delayed, and reached the room after a new session with the
/// same JID had joined.
#[test]
fn a_client_logs_in_again_on_another_node_and_joins() {
    let setup = SimulationSetup {
        has_slow_dns: true,
        ..ROOMS
    };
    run_scenario(setup, async |sim| {
        let juliet = sim.begin_login("juliet/one", 2);
        for node in [0, 1, 2] {
            sim.run_for(200).await;
            sim.log_out(juliet);
            sim.run_for(100).await;
            sim.resume_on(juliet, node);
        }
    });
}

/// Regression (seed 3434): offline messages went to a session that was ending, and so reached the account's other
/// session after newer messages.
#[test]
fn a_session_ends_while_its_offline_messages_are_read() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let first = sim.log_in("juliet/one", 0).await;
        let second = sim.log_in("juliet/two", 0).await;
        let juliet = sim.jid(first).bare().to_jid();
        for _ in 0..8 {
            sim.set_priority(first, -1);
            sim.set_priority(second, -1);
            sim.run_for(300).await;
            sim.send_to(romeo, &juliet, false);
            sim.run_for(300).await;
            sim.set_priority(first, 0);
            sim.set_priority(second, 0);
            sim.run_for(2).await;
            sim.send_to(romeo, &juliet, false);
            sim.run_for(2).await;
            sim.log_out(first);
            sim.run_for(300).await;
            sim.reconnect();
            sim.run_for(300).await;
        }
    });
}

/// Regression (seed 32013): a room message survived a crash, but its sender's join did not. Both were resent, and the
/// room never echoed the message to the sender.
#[test]
fn a_room_crashes_between_a_message_and_the_join_of_its_sender() {
    run_scenario(ROOMS, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let names = [
            "romeo/two",
            "juliet/one",
            "juliet/two",
            "nurse/one",
            "nurse/two",
        ];
        let mut clients = vec![romeo];
        for round in 0..8 + sim.random_below(12) {
            if let Some(name) = names.get(round / 2).filter(|_| round % 2 == 0) {
                clients.push(sim.begin_login(name, 0));
            }
            for client in &clients {
                (0..3).for_each(|room| sim.send_to_room(*client, room));
            }
            sim.run_for(2).await;
        }
        let node = 1 + sim.random_below(2);
        sim.crash(node);
    });
}

/// Regression: an account's actor moved, and its former node crashed while a message was still in flight. That message
/// was resent after a later one.
#[test]
fn a_former_home_crashes_with_an_unsettled_message() {
    run_scenario(CHAT, async |sim| {
        let first = sim.log_in("romeo/one", 0).await;
        let romeo = sim.log_in("romeo/two", 1).await;
        let juliet = sim.log_in("juliet/one", 2).await;
        sim.pause(2, 3000);
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(100).await;
        sim.log_out(first);
        sim.run_for(600).await;
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(100).await;
        sim.crash(0);
    });
}

/// Regression: a client logged in again while a room's node was down. The unavailable presence of its old session then
/// removed the new session from the room.
#[test]
fn a_client_logs_in_again_elsewhere_while_a_room_is_down() {
    run_scenario(ROOMS, async |sim| {
        let node = sim.random_below(2);
        let juliet = sim.log_in("juliet/one", node).await;
        sim.freeze(2);
        sim.log_out(juliet);
        sim.run_for(200).await;
        sim.resume_on(juliet, 1 - node);
        for _ in 0..8 {
            sim.run_for(2000).await;
        }
    });
}

/// Regression (seed 34680621490951): an account's actor moved to a node and away again, while that node still waited
/// for the previous node to hand over the account's unprocessed stanzas.
#[test]
fn failed_logins_move_a_home_back_and_forth() {
    run_scenario_from(700, CHAT, async |sim| {
        for _ in 0..4 {
            sim.set_store_failing(true);
            for resource in ["one", "two", "three"] {
                let node = 1 + sim.random_below(2);
                sim.begin_login(&format!("juliet/{resource}"), node);
                let millis = 1 + sim.random_below(20);
                sim.run_for(millis).await;
            }
            sim.set_store_failing(false);
            sim.run_for(60).await;
        }
    });
}

/// Regression (seed 52000000014301): a client resumed its session while the account's actor could not read the store.
/// That actor did not send the new session state to the session's node, and then crashed.
#[test]
fn a_session_resumes_while_its_home_cannot_reload() {
    run_scenario(CHAT, async |sim| {
        let other = sim.log_in("juliet/one", 1).await;
        let juliet = sim.log_in("juliet/two", 0).await;
        sim.cut(juliet);
        sim.set_store_failing(true);
        for _ in 0..4 {
            sim.send_to(other, &sim.jid(other), false);
            sim.run_for(5).await;
        }
        sim.resume_on(juliet, 0);
        sim.run_for(40).await;
        sim.crash(1);
        sim.set_store_failing(false);
    });
}

/// Regression (seed 3087074939447): a short login on another node fenced an idle account. A message to the own account
/// was then retried ahead of an earlier one that is not stored.
#[test]
fn a_fenced_account_sends_to_itself() {
    run_scenario_from(100, CHAT, async |sim| {
        let nurse = sim.log_in("nurse/one", 1).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        let own = sim.jid(juliet).bare();
        for node in [2, 0] {
            sim.log_out(juliet);
            sim.run_for(200).await;
            sim.resume_on(juliet, node);
            sim.run_for(400).await;
        }
        sim.pause(1, 1000);
        sim.send_to(juliet, &sim.jid(nurse), true);
        sim.send_to(juliet, &sim.jid(nurse), false);
        sim.send_to(juliet, &own.to_jid(), true);
        sim.send_to(juliet, &own.to_jid(), false);
        sim.run_for(100).await;
    });
}

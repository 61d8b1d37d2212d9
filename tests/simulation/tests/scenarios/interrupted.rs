//! A crash, a move or the end of a session interrupts a delivery.

use std::time::Duration;

use super::{CHAT, run_scenario};
use crate::setup::SimulationSetup;

const CONTACTS: SimulationSetup = SimulationSetup {
    has_contacts: true,
    ..CHAT
};

/// Regression: only the latest `max_outgoing_bytes` of the messages that waited in the archive caused a push.
#[test]
fn a_client_leaves_while_more_than_its_queue_waits_in_the_archive() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.stall(juliet);
        for _ in 0..80 {
            sim.send_text_to(romeo, &sim.jid(juliet), &"but soft".repeat(100), false);
            sim.run_for(150).await;
        }
        sim.log_out(juliet);
    });
}

/// Regression: the checker did not see that an offline message was first sent to a session on a crashed node.
#[test]
fn an_offline_message_is_on_its_way_to_a_node_that_crashes() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let second = sim.log_in("juliet/two", 0).await;
        let first = sim.log_in("juliet/one", 2).await;
        let juliet = sim.jid(first).bare().to_jid();
        sim.set_priority(first, -1);
        sim.set_priority(second, -1);
        sim.run_for(500).await;
        sim.send_to(romeo, &juliet, false);
        sim.run_for(500).await;
        sim.stall_forwarding(0, Duration::from_secs(2));
        sim.set_priority(first, 0);
        sim.run_for(500).await;
        sim.set_priority(second, 0);
        sim.run_for(200).await;
        sim.send_to(romeo, &juliet, false);
        sim.run_for(500).await;
        sim.crash(2);
    });
}

/// Regression: the next home took the resent initial presence for an update, and did not probe the contacts.
#[test]
fn a_home_crashes_before_its_probes_are_answered() {
    run_scenario(CONTACTS, async |sim| {
        sim.log_in("romeo/one", 1).await;
        sim.log_in("nurse/two", 2).await;
        sim.stall_forwarding(1, Duration::from_secs(2));
        sim.begin_login("nurse/one", 0);
        sim.run_for(300).await;
        sim.crash(2);
    });
}

/// Regression: presence that a saved contact had missed was not repeated, because the sender's account had moved.
#[test]
fn an_account_moves_before_its_presence_is_repeated() {
    run_scenario(CONTACTS, async |sim| {
        sim.log_in("juliet/one", 0).await;
        sim.log_in("nurse/one", 1).await;
        sim.restart_all();
        let node = sim.until_first_node_is_back().await;
        let romeo = sim.log_in("romeo/one", node).await;
        sim.until_nodes_serve().await;
        sim.resume_on(romeo, (node + 1) % 3);
        sim.reconnect();
    });
}

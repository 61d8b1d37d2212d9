//! A busy node's routing table, or its handling of routing events, is seconds behind.

use std::time::Duration;

use super::{CHAT, ROOMS, run_scenario};
use crate::setup::SimulationSetup;

/// Regression: an account left a node and came back before the node handled the move. It kept its state, and did not
/// deliver the message that another node had stored meanwhile.
#[test]
fn an_account_returns_to_a_node_whose_events_lag() {
    run_scenario(CHAT, async |sim| {
        let node = sim.random_below(3);
        let romeo = sim.log_in("romeo/one", (node + 1) % 3).await;
        let juliet = sim.log_in("juliet/one", node).await;
        sim.stall_events(node, Duration::from_secs(2));
        sim.log_out(juliet);
        sim.run_for(200).await;
        sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false);
        sim.run_for(200).await;
        sim.log_in("juliet/two", node).await;
    });
}

/// Regression: the node asked the session's former node for it, and told the client that it did not exist.
#[test]
fn a_client_resumes_on_a_node_whose_table_lags() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.stall_table(2, Duration::from_secs(5));
        sim.must_resume_on(juliet, 1).await;
        sim.must_resume_on(juliet, 2).await;
    });
}

/// Regression: a session that had moved to a node, and was not restored yet, was reported as unknown.
#[test]
fn a_client_resumes_while_its_session_waits_to_be_restored() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.stall_events(1, Duration::from_secs(5));
        sim.resume_on(juliet, 1);
        sim.run_for(500).await;
        let node = 1 + sim.random_below(2);
        sim.must_resume_on(juliet, node).await;
    });
}

/// Regression: a departure or a bounce for a room was dropped because the queue to the room's node was full. The
/// occupant stayed in the room.
#[test]
fn an_occupant_leaves_while_the_queue_to_the_room_is_full() {
    let setup = SimulationSetup {
        nodes: 2,
        has_short_queues: true,
        has_contacts: true,
        ..ROOMS
    };
    run_scenario(setup, async |sim| {
        let node = sim.random_below(2);
        let romeo = sim.log_in("romeo/one", node).await;
        sim.log_in("juliet/one", 1 - node).await;
        sim.pause(1 - node, 8000);
        for _ in 0..170 {
            sim.set_priority(romeo, 0);
            sim.run_for(40).await;
        }
        sim.log_out(romeo);
        sim.until_nodes_serve().await;
    });
}

/// Regression: a crashed node was back before the others had handled its death. They left the unavailable presence of its
/// sessions to the new process, which knew nothing of them.
#[test]
fn a_node_is_back_before_the_others_have_handled_its_crash() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        let node = sim.random_below(3);
        let others = [(node + 1) % 3, (node + 2) % 3];
        sim.log_in("romeo/one", others[0]).await;
        sim.log_in("juliet/one", node).await;
        sim.log_in("nurse/one", node).await;
        for other in others {
            sim.stall_events(other, Duration::from_secs(2));
        }
        sim.crash(node);
    });
}

/// Regression: a session's unavailable presence arrived after the presence of the next session with the same JID.
#[test]
fn a_client_logs_in_again_while_its_former_node_forwards_slowly() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.stall_forwarding(1, Duration::from_millis(1500));
        sim.log_out(juliet);
        sim.run_for(400).await;
        sim.log_in_without_joining(juliet, 2);
        sim.run_for(1000).await;
    });
}

/// Regression (seed 7700032374): a new session took over a detached session's message. That session resumed and
/// confirmed the message while it was in flight, and the checker reported a delivery after the confirmation.
#[test]
fn a_message_is_confirmed_while_in_flight_to_another_session() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.cut(juliet);
        sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false);
        sim.run_for(1000).await;
        let other = sim.begin_login("juliet/two", 1);
        sim.until_online(other).await;
        sim.stall_forwarding(0, Duration::from_secs(4));
        sim.run_for(500).await;
        sim.must_resume_on(juliet, 0).await;
        sim.run_for(3000).await;
    });
}

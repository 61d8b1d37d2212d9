//! Scenarios in which a session ends while stanzas from it or for it are delayed.

use std::time::Duration;

use super::{CHAT, ROOMS, run_scenario, run_scenario_from};
use crate::setup::SimulationSetup;

const LAST_ACTIVITY: SimulationSetup = SimulationSetup {
    has_last_activity: true,
    ..CHAT
};

/// Regression: an ended session's room join and leave were resent after a new session with the same
/// JID had joined, and removed the new session.
#[test]
fn two_sessions_with_one_jid_join_a_room_on_a_frozen_node() {
    run_scenario(ROOMS, async |sim| {
        sim.log_in("juliet/one", 2).await;
        sim.run_for(500).await;
        let romeo = sim.begin_login("romeo/one", 0);
        sim.run_for(60).await;
        sim.freeze(2);
        sim.run_for(1000).await;
        sim.log_out(romeo);
        sim.run_for(4000).await;
        sim.resume_on(romeo, 1);
        sim.run_for(20_000).await;
    });
}

/// Regression: a session got both a message and its carbon copy. While the copy waited for a read of the message log,
/// the original's recipient logged out, so that read delivered the original too.
#[test]
fn the_offline_recipient_ends_while_a_carbon_waits() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let mut sessions = Vec::new();
        for name in ["juliet/one", "juliet/two", "juliet/three"] {
            sessions.push(sim.log_in(name, 0).await);
        }
        for _ in 0..10 {
            let (first, second) = (sessions[0], sessions[1]);
            (0..3).for_each(|_| sim.send_to(romeo, &sim.jid(first), false));
            for session in [first, second] {
                sim.run_for(12).await;
                sim.log_out(session);
            }
            sim.run_for(300).await;
            sessions.rotate_left(2);
            sim.reconnect();
            sim.run_for(300).await;
        }
    });
}

/// Regression: a message that is not stored was resent after a crash had ended its recipient's session. It reached
/// another session out of order, and was not marked as delayed.
#[test]
fn an_unstored_message_is_resent_after_its_recipient_crashed() {
    run_scenario(CHAT, async |sim| {
        let recipient = sim.log_in("juliet/one", 1).await;
        let other = sim.log_in("juliet/two", 0).await;
        sim.log_in("juliet/three", 2).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        for _ in 0..6 {
            for sender in [romeo, other] {
                sim.send_to(sender, &sim.jid(recipient), true);
                sim.send_to(sender, &sim.jid(recipient).bare().to_jid(), true);
            }
            sim.run_for(6).await;
        }
        sim.crash(1);
        sim.run_for(100).await;
    });
}

/// Regression: an IQ request for a session that had just ended was lost. The session's node acknowledged the request,
/// and crashed before handing it back for rerouting.
#[test]
fn a_node_crashes_while_it_returns_a_request() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.log_in("juliet/one", 0).await;
        let juliet = sim.log_in("juliet/two", 1).await;
        sim.log_out(juliet);
        for _ in 0..4 {
            sim.send_iq_to(romeo, sim.jid(juliet));
            sim.run_for(6).await;
        }
        sim.crash(1);
    });
}

/// Regression: a session's queue overflowed while it was moving to another node. The session then acknowledged a
/// bounced message, although its client could no longer get the error.
#[test]
fn a_moving_session_overflows_before_its_message_is_refused() {
    let setup = SimulationSetup {
        has_short_queues: true,
        ..CHAT
    };
    run_scenario_from(45, setup, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let nurse = sim.log_in("nurse/one", 2).await;
        let juliet = sim.log_in("juliet/one", 1).await;
        sim.pause(1, 2000);
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(50).await;
        sim.drain(0);
        for _ in 0..40 {
            (0..10).for_each(|_| sim.send_to(nurse, &sim.jid(romeo), true));
            sim.run_for(20).await;
        }
        sim.set_store_failing(true);
        sim.until_nodes_serve().await;
        sim.run_for(500).await;
        sim.set_store_failing(false);
        sim.reconnect();
        sim.run_for(500).await;
    });
}

/// Regression: a message to the bare JID was delivered twice. It was not stored, and was queued for a moving session
/// when the account's actor moved too. The new node sent it to all sessions again.
#[test]
fn a_home_moves_while_a_message_waits_for_one_of_two_sessions() {
    run_scenario(CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let oldest = sim.log_in("juliet/one", 0).await;
        let moving = sim.log_in("juliet/two", 2).await;
        sim.log_in("juliet/three", 0).await;
        let juliet = sim.jid(moving).bare().to_jid();
        sim.resume_on(moving, 1);
        let last = sim.random_below(6);
        for round in 0..12 {
            if round == last {
                sim.log_out(oldest);
            }
            sim.send_to(romeo, &juliet, true);
            sim.run_for(10).await;
        }
    });
}

/// Regression: a session got nothing after it had moved to its account's node. The account's actor was reopened there
/// before the session arrived, and registered it while its deliveries still went to its former node.
#[test]
fn a_home_is_reopened_while_a_session_moves_to_its_node() {
    run_scenario_from(1000, CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 2).await;
        let oldest = sim.log_in("romeo/one", 1).await;
        let moving = sim.log_in("romeo/three", 0).await;
        let other = sim.log_in("romeo/two", 0).await;
        sim.send_to(moving, &sim.jid(other), false);
        sim.resume_on(moving, 1);
        sim.run_for(30).await;
        sim.log_out(oldest);
        for _ in 0..10 {
            sim.send_to(juliet, &sim.jid(moving), false);
            sim.run_for(20).await;
        }
    });
}

/// Regression (seed 12992234595628): a session ended while its confirmation of a message waited to be retried. The
/// message then went to the account's other session.
#[test]
fn a_session_ends_while_its_confirmation_is_retried() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        for name in ["romeo/one", "romeo/two", "romeo/three"] {
            let romeo = sim.log_in(name, 0).await;
            sim.stall(romeo);
            (0..4).for_each(|_| sim.send_to(juliet, &sim.jid(romeo), false));
            sim.run_for(200).await;
            sim.set_store_failing(true);
            sim.unstall(romeo);
            sim.run_for(15).await;
            sim.log_out(romeo);
            sim.run_for(100).await;
            sim.set_store_failing(false);
        }
    });
}

/// Regression: an account with a full queue refused the echo of its own room message, and the room removed it. The
/// room's node then crashed. The resent join put the client back in the room, where it never got an answer.
#[test]
fn an_overloaded_account_sends_to_a_room_whose_node_crashes() {
    let setup = SimulationSetup {
        has_short_queues: true,
        ..ROOMS
    };
    run_scenario_from(130, setup, async |sim| {
        let nurse = sim.log_in("nurse/one", 1).await;
        sim.log_in("juliet/one", 1).await;
        sim.set_store_failing(true);
        let romeo = sim.begin_login("romeo/one", 0);
        for _ in 0..12 {
            (0..3).for_each(|room| sim.send_to_room(romeo, room));
            (0..12).for_each(|_| sim.send_to(nurse, &sim.jid(romeo), false));
            sim.run_for(20).await;
        }
        let node = 1 + sim.random_below(2);
        sim.crash(node);
        sim.set_store_failing(false);
        sim.run_for(100).await;
    });
}

/// Regression (seed 11339266134381): a room removed a crashed session, whose account then owed it no unavailable
/// presence. The session's resent join made it a ghost occupant.
#[test]
fn a_session_and_its_room_crash_during_the_join() {
    run_scenario(SimulationSetup { nodes: 2, ..ROOMS }, async |sim| {
        sim.log_in("romeo/two", 0).await;
        let clients = ["romeo/one", "romeo/three"].map(|name| sim.begin_login(name, 1));
        sim.run_for(60).await;
        sim.crash(1);
        // The successors keep the room's stanzas from bouncing, but do not join.
        for client in clients {
            sim.run_for(30).await;
            sim.log_in_without_joining(client, 1);
        }
        sim.run_for(500).await;
    });
}

/// Regression (seed 1215662888294): a session's former node crashed before it had acknowledged a delivery. The account
/// took the delivery for refused, and expired the session on its new node.
#[test]
fn a_node_crashes_with_unacknowledged_deliveries_to_a_session_that_has_left() {
    run_scenario_from(1960, CHAT, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.log_in("juliet/one", 0).await;
        let moving = sim.log_in("juliet/two", 1).await;
        sim.resume_on(moving, 2);
        for _ in 0..sim.random_below(30) {
            sim.send_to(romeo, &sim.jid(moving), false);
            sim.run_for(4).await;
        }
        sim.crash(1);
    });
}

/// Regression: an account's actor follows its oldest session, so it moves repeatedly when sessions end together. The
/// state of an ended session survived only one move, and its contacts got no unavailable presence.
#[test]
fn a_home_moves_repeatedly_while_its_sessions_end() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    run_scenario(setup, async |sim| {
        sim.log_in("romeo/one", 0).await;
        let mut sessions = Vec::new();
        for at in 0..12 {
            sessions.push(sim.log_in(&format!("juliet/{at}"), at % 3).await);
        }
        for session in sessions {
            sim.log_out(session);
            sim.run_for(10).await;
        }
        sim.run_for(2000).await;
    });
}

/// Regression (seed 7700101377): a session that waited to be saved was replaced by a new login. It did not end, so the
/// request that it held was never bounced.
#[test]
fn a_session_is_replaced_while_it_waits_to_be_saved() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.cut(juliet);
        sim.send_iq_to(romeo, sim.jid(juliet));
        sim.run_for(500).await;
        sim.take_store_away(Duration::from_secs(1));
        sim.send_to(romeo, &sim.jid(juliet), false);
        sim.run_for(50).await;
        sim.log_in_without_joining(juliet, 0);
        sim.run_for(50).await;
        sim.restart_all();
    });
}

/// Regression: the home that a new login started on another node fenced off the write of the last logout.
#[test]
fn a_logout_is_stored_before_a_login_moves_the_home() {
    run_scenario(LAST_ACTIVITY, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.cut(juliet);
        sim.run_for(500).await;
        sim.log_in_without_joining(juliet, 1);
        sim.settle(Duration::from_secs(2)).await;
        assert!(sim.has_last_logout(juliet).await);
    });
}

/// Regression: the home that a message for the offline account started fenced off the write of the last logout.
#[test]
fn a_logout_is_stored_before_a_message_moves_the_home() {
    run_scenario(LAST_ACTIVITY, async |sim| {
        let romeo = sim.log_in("romeo/one", 0).await;
        let node = sim.random_below(3);
        let juliet = sim.log_in("juliet/one", node).await;
        sim.log_out(juliet);
        for _ in 0..10 {
            sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false);
            sim.run_for(200).await;
        }
        sim.settle(Duration::from_secs(2)).await;
        assert!(sim.has_last_logout(juliet).await);
    });
}

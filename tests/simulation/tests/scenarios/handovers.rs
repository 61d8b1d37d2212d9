//! Accounts that change their node while a routing table, or its events, lag.

use std::time::Duration;

use rookery_stanza::Jid;

use super::{CHAT, run_scenario};
use crate::client::AckPolicy;
use crate::setup::SimulationSetup;

#[test]
fn a_node_stops_for_good_before_it_learns_that_an_account_has_moved() {
    for millis in [10, 30, 90] {
        run_scenario(CHAT, async |sim| {
            let phone = sim.log_in_unmanaged("nurse/one", 2).await;
            let romeo = sim.log_in("romeo/one", 0).await;
            sim.set_priority(phone, -1);
            sim.settle(Duration::from_secs(1)).await;
            sim.take_push_service_away(Duration::from_secs(60));
            sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
            sim.settle(Duration::from_millis(200)).await;
            sim.drain(2);
            sim.run_for(millis).await;
            sim.stall_events(2, Duration::from_secs(3));
            sim.leave_down(2).await;
        });
    }
}

#[test]
fn a_former_home_stores_the_push_positions_too_late() {
    for former in 0..3 {
        run_scenario(CHAT, async |sim| {
            let node = (former + 1) % 3;
            let phone = sim.log_in("nurse/one", node).await;
            let romeo = sim.log_in("romeo/one", node).await;
            sim.log_out(phone);
            sim.settle(Duration::from_secs(1)).await;
            sim.send_to(romeo, &sim.jid(phone).bare().to_jid(), false);
            sim.settle(Duration::from_secs(58)).await;
            sim.stall_table(former, Duration::from_secs(5));
            sim.set_acks(phone, AckPolicy::Withheld);
            sim.log_in_without_joining(phone, node);
            sim.until_online(phone).await;
            sim.settle(Duration::from_secs(6)).await;
            sim.cut(phone);
            sim.settle(Duration::from_secs(12)).await;
        });
    }
}

#[test]
fn presence_reaches_a_home_that_has_left_and_returned_unnoticed() {
    let setup = SimulationSetup {
        has_contacts: true,
        ..CHAT
    };
    for home in 0..3 {
        run_scenario(setup, async |sim| {
            let other = (home + 1) % 3;
            let romeo = sim.log_in("romeo/one", other).await;
            sim.send_to(romeo, &Jid::parse("juliet@sim.example").unwrap(), false);
            sim.settle(Duration::from_millis(200)).await;
            sim.stall_events(home, Duration::from_secs(4));
            let juliet = sim.log_in("juliet/one", other).await;
            sim.resume_on(juliet, home);
            sim.settle(Duration::from_millis(200)).await;
            sim.log_in("romeo/two", other).await;
            sim.settle(Duration::from_secs(5)).await;
        });
    }
}

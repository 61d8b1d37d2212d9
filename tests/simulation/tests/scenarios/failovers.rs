//! A node fails while a home moves or another failover is incomplete, or the store fails and no input follows.

use std::time::Duration;

use super::{CHAT, run_scenario};
use crate::client::AckPolicy;
use crate::setup::SimulationSetup;

const CONTACTS: SimulationSetup = SimulationSetup {
    has_contacts: true,
    ..CHAT
};
const QUIET_TIME: Duration = Duration::from_secs(1);

#[test]
fn the_node_that_announces_a_lost_session_fails_too() {
    for (has_surviving_home, second) in [(false, 0), (false, 2), (true, 2)] {
        run_scenario(CONTACTS, async |sim| {
            sim.log_in("romeo/one", 2 - second).await;
            if has_surviving_home {
                sim.log_in("juliet/two", second).await;
            }
            sim.log_in("juliet/one", 1).await;
            sim.log_in("nurse/one", 1).await;
            sim.stall_forwarding(second, Duration::from_secs(30));
            sim.crash(1);
            sim.settle(Duration::from_secs(6)).await;
            sim.crash(second);
        });
    }
}

#[test]
fn a_node_fails_before_it_registers_its_session_with_a_new_home() {
    run_scenario(CONTACTS, async |sim| {
        sim.log_in("romeo/one", 2).await;
        let mover = sim.log_in("nurse/two", 2).await;
        sim.log_in("nurse/one", 0).await;
        sim.freeze(0);
        sim.resume_on(mover, 1);
        sim.run_for(1000).await;
    });
}

#[test]
fn a_lost_sessions_unavailable_presence_is_overtaken_by_its_successor() {
    for slow in [0, 2] {
        run_scenario(CONTACTS, async |sim| {
            sim.log_in("romeo/one", 2 - slow).await;
            for name in ["juliet/one", "nurse/one"] {
                sim.log_in(name, 1).await;
            }
            sim.stall_forwarding(slow, Duration::from_secs(9));
            sim.crash(1);
            sim.settle(Duration::from_secs(5)).await;
            for client in [1, 2] {
                sim.log_in_without_joining(client, 2 - slow);
            }
            sim.settle(Duration::from_secs(10)).await;
        });
    }
}

#[test]
fn a_failed_read_is_repeated_without_further_input() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        let romeo = sim.log_in("romeo/one", 0).await;
        sim.set_acks(juliet, AckPolicy::Withheld);
        sim.cut(juliet);
        (0..150).for_each(|_| sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false));
        sim.settle(QUIET_TIME).await;
        sim.log_in_without_joining(juliet, 0);
        // The timeout of the replaced session is an input too.
        sim.settle(Duration::from_secs(12)).await;
        // Each confirmation of a page starts the read of the next.
        sim.set_store_failing(true);
        sim.set_acks(juliet, AckPolicy::WhenAsked);
        sim.acknowledge(juliet);
        sim.settle(QUIET_TIME).await;
        sim.set_store_failing(false);
        sim.settle(Duration::from_secs(25)).await;
        assert_eq!(sim.messages_read(juliet), 150);
    });
}

#[test]
fn restored_sessions_outlast_a_failed_load_of_their_accounts() {
    run_scenario(SimulationSetup { nodes: 1, ..CHAT }, async |sim| {
        let mut clients = Vec::new();
        for name in ["juliet/one", "romeo/one", "nurse/one"] {
            clients.push(sim.log_in(name, 0).await);
        }
        sim.restart_all();
        sim.set_store_failing(true);
        sim.until_nodes_serve().await;
        sim.set_store_failing(false);
        sim.settle(Duration::from_secs(18)).await;
        for client in clients {
            sim.must_resume_on(client, 0).await;
        }
    });
}

#[test]
fn a_phone_is_woken_for_what_its_crashed_session_had_not_confirmed() {
    for (is_home_elsewhere, is_moving) in [(false, false), (true, false), (false, true)] {
        for is_confirmed in [false, true] {
            run_scenario(CHAT, async |sim| {
                let romeo = sim.log_in("romeo/one", 2).await;
                if is_home_elsewhere {
                    let other = sim.log_in("nurse/two", 2).await;
                    sim.set_priority(other, -1);
                }
                let phone = sim.log_in("nurse/one", usize::from(is_moving)).await;
                if !is_confirmed {
                    sim.set_acks(phone, AckPolicy::Withheld);
                }
                sim.send_to(romeo, &sim.jid(phone), false);
                sim.settle(QUIET_TIME).await;
                if is_moving {
                    sim.resume_on(phone, 0);
                    sim.run_for(30).await;
                }
                sim.crash(0);
                sim.settle(Duration::from_secs(25)).await;
                assert_eq!(sim.is_woken(phone), !is_confirmed);
                sim.set_acks(phone, AckPolicy::WhenAsked);
            });
        }
    }
}

#[test]
fn an_old_message_reaches_a_next_home_that_has_yet_to_handle_the_failover() {
    for slow in [1, 2] {
        run_scenario(CHAT, async |sim| {
            let romeo = sim.log_in("romeo/one", 3 - slow).await;
            let juliet = sim.log_in("juliet/one", 0).await;
            sim.log_in("juliet/two", slow).await;
            sim.freeze(0);
            sim.send_to(romeo, &sim.jid(juliet).bare().to_jid(), false);
            sim.starve_for(slow, 12);
            sim.stall_events(slow, Duration::from_secs(45));
            sim.until_nodes_serve().await;
        });
    }
}

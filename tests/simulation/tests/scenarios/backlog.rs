//! A session moves while it reads a long backlog, and another device of its account is online.

use std::time::Duration;

use super::{CHAT, run_scenario};
use crate::client::AckPolicy;

const QUIET_TIME: Duration = Duration::from_secs(1);

/// Regression: the other device got the rest of the offline messages. The moved one missed the new messages, and
/// got a second page that overflowed its queue.
#[test]
fn a_moved_session_keeps_its_backlog() {
    for target in [Some(0), Some(2), None] {
        run_scenario(CHAT, async |sim| {
            let romeo = sim.log_in("romeo/one", 0).await;
            let phone = sim.log_in("juliet/one", 1).await;
            let juliet = sim.jid(phone).bare().to_jid();
            // The offline limit does not apply to the messages that a session leaves unacknowledged.
            sim.set_acks(phone, AckPolicy::Withheld);
            sim.cut(phone);
            (0..150).for_each(|_| sim.send_to(romeo, &juliet, false));
            sim.settle(QUIET_TIME).await;
            sim.log_in_without_joining(phone, 1);
            sim.settle(QUIET_TIME).await;
            let desktop = sim.log_in("juliet/two", 0).await;
            (0..3).for_each(|_| sim.send_to(romeo, &juliet, false));
            sim.settle(QUIET_TIME).await;
            assert!((1..=64).contains(&sim.messages_read(phone)), "one page");

            if target.is_none() {
                sim.drain(1);
                sim.run_for(1000).await;
            }
            sim.set_acks(phone, AckPolicy::WhenAsked);
            sim.must_resume_on(phone, target.unwrap_or(2)).await;
            sim.settle(QUIET_TIME).await;
            assert_eq!([phone, desktop].map(|it| sim.messages_read(it)), [153, 3]);
        });
    }
}

/// Regression: the moving session missed the messages that the other device confirmed meanwhile.
#[test]
fn both_devices_get_the_messages_sent_during_a_move() {
    for (desktop_node, is_drain) in [(0, false), (1, false), (2, false), (0, true), (1, true)] {
        run_scenario(CHAT, async |sim| {
            let romeo = sim.log_in("romeo/one", 0).await;
            let phone = sim.log_in("juliet/one", 1).await;
            let desktop = sim.log_in("juliet/two", desktop_node).await;
            let juliet = sim.jid(phone).bare().to_jid();
            sim.settle(QUIET_TIME).await;
            if is_drain {
                sim.drain(1);
            } else {
                sim.resume_on(phone, 2);
            }
            for _ in 0..60 {
                sim.send_to(romeo, &juliet, false);
                sim.run_for(20).await;
                sim.reconnect();
            }
            sim.settle(QUIET_TIME).await;
            // The drain may have disconnected a device after the last message.
            sim.reconnect();
            sim.settle(QUIET_TIME).await;
            let read = [phone, desktop].map(|it| sim.messages_read(it));
            assert_eq!(read, [60, 60], "node {desktop_node}, drain: {is_drain}");
        });
    }
}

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

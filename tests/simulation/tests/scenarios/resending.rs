//! After a crash, the sender's node resends unstored messages that the recipient may have already.

use super::{CHAT, run_scenario};
use crate::mutant::Mutant;
use crate::run;
use crate::simulator::Simulator;

/// Crashes a node between two clients while messages pass through it. It is the home of the account `on_it`.
async fn crash_between(sim: &mut Simulator, on_it: &str) {
    sim.log_in(&format!("{on_it}/one"), 0).await;
    let romeo = sim.log_in("romeo/two", 1).await;
    sim.log_in("juliet/three", 1).await;
    let juliet = sim.log_in("juliet/two", 2).await;
    for _ in 0..5 {
        sim.send_to(romeo, &sim.jid(juliet), true);
        sim.run_for(8).await;
    }
    sim.crash(0);
}

#[test]
fn an_unstored_message_arrives_once_although_a_home_crashes() {
    for on_it in ["romeo", "juliet"] {
        let script = async |sim: &mut Simulator| crash_between(sim, on_it).await;
        run_scenario(CHAT, script);
        let without_ids = |seed| run(seed, CHAT, Some(Mutant::ForgetDigest), false, script);
        let violation = (0..50).find_map(|seed| without_ids(seed).violation);
        assert!(violation.is_some_and(|it| it.contains("twice")), "{on_it}");
    }
}

/// Regression (seed 7700040927): a message to an unavailable resource went to two sessions. One was on a crashed node,
/// and its copy was rerouted to the other.
#[test]
fn a_message_to_an_unavailable_resource_arrives_once_although_a_session_crashes() {
    run_scenario(CHAT, async |sim| {
        let juliet = sim.log_in("juliet/one", 0).await;
        sim.log_in("juliet/two", 1).await;
        sim.freeze(1);
        let unavailable = "juliet@sim.example/three".parse().unwrap();
        sim.send_to(juliet, &unavailable, true);
        sim.run_for(100).await;
    });
}

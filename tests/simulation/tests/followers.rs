//! Tests of room followers. Every run has followers and nothing else, so a seed means another run than in `guarantees_hold`.

use crate::hazard::{Hazard, HazardCounts};
use crate::mutant::Mutant;
use crate::setup::SimulationSetup;
use crate::simulator::Simulator;
use crate::{RunOutcome, env_number, run};

const DEFAULT_RUNS: u64 = 120;

/// Minimum occurrences in a hundred runs.
const MIN_OCCURRENCES: [(Hazard, u64); 8] = [
    (Hazard::WrapperRead, 2000),
    (Hazard::FollowerRemoved, 100),
    (Hazard::SubscriberWoken, 300),
    (Hazard::PhoneWoken, 100),
    (Hazard::PhoneLeft, 10),
    (Hazard::Crash, 50),
    (Hazard::NodeDrained, 5),
    (Hazard::Expired, 50),
];

fn run_seed(seed: u64, mutant: Option<Mutant>, is_verbose: bool) -> RunOutcome {
    let setup = SimulationSetup {
        has_followers: true,
        has_rooms: false,
        has_services: false,
        has_contacts: false,
        ..SimulationSetup::of(seed)
    };
    run(seed, setup, mutant, is_verbose, Simulator::generate)
}

#[test]
#[ignore = "simulation tier"]
fn followers_are_served_under_random_faults() {
    if let Some(seed) = env_number("SIMULATION_SEED") {
        return assert_eq!(run_seed(seed, None, true).violation, None);
    }
    let first = env_number("SIMULATION_FIRST").unwrap_or(0);
    let runs = env_number("SIMULATION_SEEDS").unwrap_or(DEFAULT_RUNS);
    let (mut failures, mut hazards) = (0, HazardCounts::default());
    for seed in first..first + runs {
        let outcome = run_seed(seed, None, false);
        hazards.add(&outcome.hazards);
        if let Some(violation) = outcome.violation {
            println!("{violation}");
            failures += 1;
        }
    }
    for (excuse, times) in hazards.excuses() {
        println!("{times:>9}  excused: {excuse:?}");
    }
    let mut rare = Vec::new();
    for (hazard, least) in MIN_OCCURRENCES {
        println!("{:>9}  {hazard:?}", hazards.of(hazard));
        rare.extend((hazards.of(hazard) < least * (runs / 100)).then_some(hazard));
    }
    assert_eq!(failures, 0, "SIMULATION_SEED=N replays one");
    assert!(rare.is_empty(), "hazards that were too rare: {rare:?}");
}

#[test]
#[ignore = "simulation tier"]
fn each_mutant_fails_its_check() {
    for (mutant, expected) in [
        (Mutant::SkipUnreadMessages, "has missed"),
        (Mutant::ForgetRoomPosition, "was confirmed before"),
        (Mutant::ForgetPhone, "no push"),
    ] {
        let is_detected = |seed| {
            let violation = run_seed(seed, Some(mutant), false).violation;
            violation.is_some_and(|it| it.contains(expected))
                && run_seed(seed, None, false).violation.is_none()
        };
        assert!((0..DEFAULT_RUNS).any(is_detected), "{mutant:?}");
    }
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..8 {
        assert_eq!(run_seed(seed, None, false), run_seed(seed, None, false));
    }
}

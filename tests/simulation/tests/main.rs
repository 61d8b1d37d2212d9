//! Deterministic simulation: runs the server's real account actors and sessions on one thread with a paused clock.
//!
//! A seed decides what clients do and which faults occur, so one seed is one run. The server's guarantees must hold
//! throughout. `SIMULATION_SEED=N` executes one run of the test `guarantees_hold` and prints its events.
//! `SIMULATION_SEEDS=N` executes that many
//! runs, starting at `SIMULATION_FIRST`.
//!
//! * [`simulator`]: drives the clients and injects faults
//! * [`node`]: a server process. Wrappers around its ports report to the checker and implement the mutants
//! * [`disk`]: the message log, which outlives processes
//! * [`checker`]: the checker of the guarantees
//! * [`scenarios`]: scripted regression tests for bugs that a seed once found
//! * [`followers`]: runs with subscribers and phones that follow rooms
//! * [`cluster`]: models of consensus and of the network between nodes
//!
//! Half of the runs have one node. The others have two or three, which share the stores.

#![cfg(test)]

mod checker;
mod client;
mod cluster;
mod connection;
mod context;
mod disk;
mod followers;
mod hazard;
mod inspect;
mod mutant;
mod node;
mod overflow;
mod push;
mod random;
mod scenarios;
mod setup;
mod simulator;
mod stanzas;

use std::future::poll_fn;
use std::ops::Range;
use std::pin::pin;
use std::task::Poll;
use std::thread;

use actix_rt::System;
use tokio::runtime::Builder;
use tokio::time::Instant;

use crate::context::RunContext;
use crate::hazard::{HazardCounts, MIN_OCCURRENCES};
use crate::mutant::Mutant;
use crate::setup::SimulationSetup;
use crate::simulator::Simulator;

/// Number of generated runs in `make test`, and in the simulation tier.
const QUICK_RUNS: u64 = 300;
const DEFAULT_RUNS: u64 = 5_000;

/// Each mutant must be detected within this many runs.
const MAX_RUNS_PER_MUTANT: u64 = 2500;

/// Number of seeds that are executed twice to check determinism.
const DETERMINISM_RUNS: u64 = 100;

/// Number of polls without simulated time advancing after which a simulation counts as stuck in a busy loop.
const MAX_POLLS_PER_INSTANT: u32 = 20_000;

/// Result of one run.
#[derive(Debug, PartialEq, Eq)]
struct RunOutcome {
    /// The first guarantee that was violated.
    violation: Option<String>,
    hazards: HazardCounts,
    trace: u64,
}

/// Executes a generated run.
fn run_seed(seed: u64, mutant: Option<Mutant>, is_verbose: bool) -> RunOutcome {
    run(
        seed,
        SimulationSetup::of(seed),
        mutant,
        is_verbose,
        Simulator::generate,
    )
}

/// Executes a script and the final checks on this thread. The clock advances only when all tasks are idle.
fn run(
    seed: u64,
    setup: SimulationSetup,
    mutant: Option<Mutant>,
    is_verbose: bool,
    script: impl AsyncFnOnce(&mut Simulator),
) -> RunOutcome {
    let context = RunContext::new(seed, setup, mutant);
    overflow::begin_run();
    context.checker().is_verbose = is_verbose;
    let runtime = || {
        let mut runtime = Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap()
    };
    let has_ended = System::with_tokio_rt(runtime).block_on(unless_spinning(async {
        let mut sim = Simulator::new(seed, &context).await;
        script(&mut sim).await;
        sim.end().await;
    }));
    let mut checker = context.checker();
    if !has_ended {
        checker.violate(|| "tasks keep waking each other, and time does not advance".to_owned());
    }
    context.record_all(checker.faults.take_used());
    let violation = checker.violation.take();
    RunOutcome {
        violation: violation.map(|violation| format!("seed {seed}: {violation}")),
        hazards: context.hazards(),
        trace: checker.trace,
    }
}

/// Drives a run to its end. Returns false if it is abandoned because its tasks never become idle.
async fn unless_spinning(run: impl Future<Output = ()>) -> bool {
    let (mut run, mut since, mut polls) = (pin!(run), Instant::now(), 0);
    // Count polls to detect a busy loop. The runtime polls this future after each batch of tasks, so the count grows as
    // long as any task keeps running.
    poll_fn(|cx| {
        let now = Instant::now();
        polls = if now == since { polls + 1 } else { 0 };
        since = now;
        if polls > MAX_POLLS_PER_INSTANT {
            return Poll::Ready(false);
        }
        run.as_mut().poll(cx).map(|()| true)
    })
    .await
}

#[expect(
    clippy::disallowed_methods,
    reason = "the developer selects the seeds through the environment"
)]
fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|it| it.parse().expect(name))
}

/// Executes the runs of these seeds on two threads.
fn run_seeds(seeds: &Range<u64>) -> (Vec<String>, HazardCounts) {
    let part = |first: usize| {
        let (mut violations, mut hazards) = (Vec::new(), HazardCounts::default());
        for seed in seeds.clone().skip(first).step_by(2) {
            let outcome = run_seed(seed, None, false);
            violations.extend(outcome.violation);
            hazards.add(&outcome.hazards);
        }
        (violations, hazards)
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| part(1));
        let (mut violations, mut hazards) = part(0);
        let (more, more_hazards) = other.join().unwrap();
        violations.extend(more);
        hazards.add(&more_hazards);
        (violations, hazards)
    })
}

#[test]
fn the_first_seeds_violate_no_guarantee() {
    let (violations, _) = run_seeds(&(0..QUICK_RUNS));
    assert_eq!(violations, [""; 0], "SIMULATION_SEED=N replays one");
}

#[test]
#[ignore = "simulation tier"]
fn guarantees_hold_under_random_faults() {
    if let Some(seed) = env_number("SIMULATION_SEED") {
        return assert_eq!(run_seed(seed, None, true).violation, None);
    }
    let first = env_number("SIMULATION_FIRST").unwrap_or(0);
    let seeds = env_number("SIMULATION_SEEDS").unwrap_or(DEFAULT_RUNS);
    let (violations, hazards) = run_seeds(&(first..first + seeds));
    let mut rare = Vec::new();
    for (hazard, least) in MIN_OCCURRENCES {
        let (times, least) = (hazards.of(*hazard), least * seeds / 10_000);
        println!("{times:>9}  {hazard:?}, at least {least}");
        if times < least {
            rare.push(*hazard);
        }
    }
    for (excuse, times) in hazards.excuses() {
        println!("{times:>9}  excused: {excuse:?}");
    }
    for violation in &violations {
        println!("{violation}");
    }
    assert!(
        violations.is_empty(),
        "{} of {seeds} runs violated a guarantee; SIMULATION_SEED=N replays one: {}",
        violations.len(),
        violations[0]
    );
    assert!(rare.is_empty(), "hazards that were too rare: {rare:?}");
}

#[test]
#[ignore = "simulation tier"]
fn every_mutant_is_detected() {
    let find = |mutant: Mutant| {
        (0..MAX_RUNS_PER_MUTANT).find_map(|seed| run_seed(seed, Some(mutant), false).violation)
    };
    let missed = mutant::ALL.iter().filter(|mutant| {
        let found = find(**mutant);
        println!("{mutant:?}: {found:?}");
        found.is_none()
    });
    let missed: Vec<_> = missed.collect();
    assert!(missed.is_empty(), "undetected mutants: {missed:?}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let seeds = 0..env_number("SIMULATION_SEEDS").unwrap_or(DETERMINISM_RUNS);
    let differ = seeds.filter(|seed| run_seed(*seed, None, false) != run_seed(*seed, None, false));
    assert_eq!(differ.collect::<Vec<_>>(), [0; 0]);
}

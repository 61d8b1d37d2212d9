//! The simulation: the server's own homes and sessions on one thread and a paused clock, in a world where chance decides what
//! clients do and what goes wrong. The server's promises must hold all the while. One seed is one history.
//!
//! `SIMULATION_SEED=N` plays one run and prints what happened. `SIMULATION_SEEDS=N` plays that many, from `SIMULATION_FIRST` on.
//!
//! * [`world`]: clients, what they do, and what befalls them
//! * [`node`]: a process, with the server's parts in it. What these tell each other passes through wrappers: there the promises
//!   hear it, and there mistakes are made
//! * [`disk`]: the log, which outlives processes
//! * [`promises`]: what must hold
//! * [`scenarios`]: scripted runs for faults that a seed once found
//! * [`cluster`]: what joins several nodes
//!
//! Half of the histories have one node, the others two or three, which share the stores.

#![cfg(test)]

mod calls;
mod client;
mod cluster;
mod connection;
mod disk;
mod hazard;
mod history;
mod mistake;
mod node;
mod promises;
mod random;
mod reading;
mod scenarios;
mod setup;
mod stanzas;
mod world;

use std::ops::Range;
use std::thread;

use actix_rt::System;
use tokio::runtime::Builder;

use crate::hazard::{Hazards, LEAST};
use crate::history::History;
use crate::mistake::Mistake;
use crate::setup::Setup;
use crate::world::World;

/// Histories in each run of the tests.
const SEEDS: u64 = 5_000;

/// In as many histories each mistake has to be found.
const ENOUGH: u64 = 2500;

/// As many are played twice.
const TWICE: u64 = 100;

/// What came of a history.
#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    /// The promise that was broken.
    broken: Option<String>,
    hazards: Hazards,
    trace: u64,
}

/// Plays a generated run.
fn play(seed: u64, mistake: Option<Mistake>, is_noted: bool) -> Outcome {
    run(seed, Setup::of(seed), mistake, is_noted, World::generate)
}

/// Plays a script and then the end of a run on this thread, on which time passes when there is nothing else to do.
fn run(
    seed: u64,
    setup: Setup,
    mistake: Option<Mistake>,
    is_noted: bool,
    script: impl AsyncFnOnce(&mut World),
) -> Outcome {
    let history = History::new(seed, setup, mistake);
    history.promises().has_failed = setup.is_narrow;
    history.promises().is_noted = is_noted;
    let runtime = || {
        let mut runtime = Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap()
    };
    System::with_tokio_rt(runtime).block_on(async {
        let mut world = World::new(seed, &history).await;
        script(&mut world).await;
        world.end().await;
    });
    let mut promises = history.promises();
    let broken = promises.broken.take();
    Outcome {
        broken: broken.map(|broken| format!("seed {seed}: {broken}")),
        hazards: history.hazards(),
        trace: promises.trace,
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "whoever replays a history says which"
)]
fn setting(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Plays these histories, on two threads.
fn play_all(seeds: &Range<u64>) -> (Vec<String>, Hazards) {
    let part = |first: usize| {
        let (mut broken, mut hazards) = (Vec::new(), Hazards::default());
        for seed in seeds.clone().skip(first).step_by(2) {
            let outcome = play(seed, None, false);
            broken.extend(outcome.broken);
            hazards.add(&outcome.hazards);
        }
        (broken, hazards)
    };
    thread::scope(|scope| {
        let other = scope.spawn(|| part(1));
        let (mut broken, mut hazards) = part(0);
        let (more, met) = other.join().unwrap();
        broken.extend(more);
        hazards.add(&met);
        (broken, hazards)
    })
}

#[test]
fn every_promise_holds_whatever_happens() {
    if let Some(seed) = setting("SIMULATION_SEED") {
        return assert_eq!(play(seed, None, true).broken, None);
    }
    let first = setting("SIMULATION_FIRST").unwrap_or(0);
    let seeds = setting("SIMULATION_SEEDS").unwrap_or(SEEDS);
    let (broken, hazards) = play_all(&(first..first + seeds));
    let mut rare = Vec::new();
    for (hazard, least) in LEAST {
        let (times, least) = (hazards.of(*hazard), least * seeds / 10_000);
        println!("{times:>9}  {hazard:?}, at least {least}");
        if times < least {
            rare.push(*hazard);
        }
    }
    for broken in &broken {
        println!("{broken}");
    }
    assert!(
        broken.is_empty(),
        "{} of {seeds} histories broke a promise; SIMULATION_SEED=N replays one: {}",
        broken.len(),
        broken[0]
    );
    assert!(rare.is_empty(), "these happened too seldom: {rare:?}");
}

#[test]
fn every_mistake_is_found() {
    let find =
        |mistake: Mistake| (0..ENOUGH).find_map(|seed| play(seed, Some(mistake), false).broken);
    let missed = mistake::ALL.iter().filter(|mistake| {
        let found = find(**mistake);
        println!("{mistake:?}: {found:?}");
        found.is_none()
    });
    let missed: Vec<_> = missed.collect();
    assert!(missed.is_empty(), "nobody finds {missed:?}");
}

#[test]
fn one_seed_is_one_history() {
    let seeds = 0..setting("SIMULATION_SEEDS").unwrap_or(TWICE);
    let differ = seeds.filter(|seed| play(*seed, None, false) != play(*seed, None, false));
    assert_eq!(differ.collect::<Vec<_>>(), [0; 0]);
}

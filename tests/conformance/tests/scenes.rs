//! Runs all scenes, or those whose names contain one of the arguments.
//!
//! To a test runner such as cargo-nextest they are one test, because scenes share their servers.
#![expect(
    clippy::print_stdout,
    reason = "prints each scene's result, like Rust's test harness"
)]

use std::path::Path;
use std::process::ExitCode;

use rookery_conformance::SceneSuite;

/// The name of the one test that a test runner sees.
const TEST: &str = "all_scenes";

fn main() -> ExitCode {
    let has = |flag: &str| std::env::args().any(|argument| argument == flag);
    // No scene is ignored.
    if has("--ignored") {
        return ExitCode::SUCCESS;
    }
    if has("--list") {
        println!("{TEST}: test");
        return ExitCode::SUCCESS;
    }
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            println!("scenes cannot be played: {error}");
            ExitCode::FAILURE
        }
    }
}

/// The arguments that are neither options of Rust's test harness nor their values.
fn filters(mut arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut filters = Vec::new();
    while let Some(argument) = arguments.next() {
        if ["--color", "--format", "--skip", "--test-threads"].contains(&argument.as_str()) {
            arguments.next();
        } else if !argument.starts_with('-') && argument != TEST {
            filters.push(argument);
        }
    }
    filters
}

/// Returns whether every scene passed.
fn run() -> std::io::Result<bool> {
    let filters = filters(std::env::args().skip(1));
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenes");
    let suite = SceneSuite::find(&folder, &filters)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let outcomes = runtime.block_on(suite.play())?;
    for outcome in &outcomes {
        let result = if outcome.failure.is_some() {
            "FAILED"
        } else {
            "ok"
        };
        println!("scene {} ... {result}", outcome.scene);
    }
    let failures = outcomes
        .iter()
        .filter_map(|outcome| Some((&outcome.scene, outcome.failure.as_ref()?)));
    for (scene, failure) in failures.clone() {
        println!("\n---- {scene}\n{failure}");
    }
    let failed = failures.count();
    println!(
        "\nscenes: {} passed, {failed} failed",
        outcomes.len() - failed
    );
    // A filter may be meant for another test binary, and match nothing here.
    Ok(failed == 0 && !(outcomes.is_empty() && filters.is_empty()))
}

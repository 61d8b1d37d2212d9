//! Compares the cost of stanza handling, in instructions and allocations, with a recorded baseline.
//!
//! Counts are reproducible, unlike times. Valgrind runs each case of `benches/instructions` with two iteration
//! counts, and the difference is the cost without set-up.

mod baseline;
mod valgrind;

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;

use crate::finding::{CheckReport, CheckViolation};
use crate::repository::{GitRepository, RepositoryError};
use baseline::{BenchmarkBaseline, InstructionAndAllocCounts};

/// The file that records the baseline instruction and allocation counts of each benchmark case.
const BASELINE: &str = "benches/instructions.toml";
/// The command that updates the baseline, for use in error messages.
const RECORD: &str = "cargo xtask instructions --record \"why\"";

/// Why instructions and allocations cannot be counted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InstructionCountError {
    #[error("cannot run {0}: {1}")]
    NoProgram(&'static str, #[source] io::Error),
    #[error("{program} failed\n{output}")]
    Failed {
        program: &'static str,
        output: String,
    },
    #[error("cannot find the number of {0} in valgrind's output:\n{1}")]
    NoCount(&'static str, String),
    #[error("{BASELINE} cannot be read: {0}")]
    Baseline(#[from] toml::de::Error),
    #[error("the counts cannot be compared: the baseline was recorded on {0}")]
    OtherArchitecture(String),
    #[error("a new baseline needs the reason why the counts changed; run {RECORD}")]
    NoReason,
    #[error(transparent)]
    Repository(#[from] RepositoryError),
}

/// Counts instructions and allocations, and reports the benchmark cases that exceed the baseline by more than 10 %.
pub(crate) fn check(repository: &GitRepository) -> Result<CheckReport, InstructionCountError> {
    let baseline = BenchmarkBaseline::read(repository)?;
    if baseline.architecture != std::env::consts::ARCH {
        return Err(InstructionCountError::OtherArchitecture(
            baseline.architecture,
        ));
    }
    let costs = count()?;
    print_costs(&costs, &baseline);
    let findings = baseline.compare(&costs);
    let fewer = baseline.improved(&costs);
    let fewer = match fewer {
        0 => String::new(),
        fewer => format!("; {fewer} of them improved by over 10 %, so update the baseline"),
    };
    let summary = format!("{} cases match {BASELINE}{fewer}", costs.len());
    Ok(CheckReport { summary, findings })
}

/// Measures all cases, and updates the baseline of those that changed by more than 10 %, noting the reason.
pub(crate) fn record(
    repository: &GitRepository,
    reason: &str,
) -> Result<CheckReport, InstructionCountError> {
    if reason.trim().is_empty() {
        return Err(InstructionCountError::NoReason);
    }
    let mut baseline = BenchmarkBaseline::read(repository)?;
    let costs = count()?;
    print_costs(&costs, &baseline);
    let changed = baseline.update(&costs, reason);
    repository.replace(BASELINE, &baseline.text())?;
    Ok(CheckReport {
        summary: format!("{changed} cases recorded in {BASELINE}"),
        findings: Vec::new(),
    })
}

#[expect(clippy::print_stdout, reason = "the costs are for reading")]
fn print_costs(costs: &BTreeMap<String, InstructionAndAllocCounts>, baseline: &BenchmarkBaseline) {
    for (case, cost) in costs {
        let before = baseline.cost(case).map_or(String::new(), |before| {
            format!(
                " (recorded: {} and {})",
                before.instructions, before.allocations
            )
        });
        println!(
            "{case}: {} instructions, {} allocations{before}",
            cost.instructions, cost.allocations
        );
    }
}

/// Builds and measures all cases, one per CPU at a time.
fn count() -> Result<BTreeMap<String, InstructionAndAllocCounts>, InstructionCountError> {
    let program = build()?;
    let listed = run(Command::new(&program), "rookery-instructions")?;
    let cases: Vec<&str> = listed.lines().collect();
    let next = AtomicUsize::new(0);
    let workers = thread::available_parallelism().map_or(1, NonZero::get);
    let work = || {
        let mut costs = Vec::new();
        while let Some(case) = cases.get(next.fetch_add(1, Ordering::Relaxed)) {
            costs.push(((*case).to_owned(), valgrind::cost(&program, case)?));
        }
        Ok(costs)
    };
    let found: Result<Vec<Vec<_>>, InstructionCountError> = thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .map(|worker| {
                worker
                    .join()
                    .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
            })
            .collect()
    });
    Ok(found?.into_iter().flatten().collect())
}

fn build() -> Result<PathBuf, InstructionCountError> {
    let mut cargo = Command::new("cargo");
    cargo.args([
        "build",
        "--quiet",
        "--profile=instructions",
        "--package",
        "rookery-instructions",
    ]);
    run(cargo, "cargo")?;
    let target =
        std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from);
    Ok(target.join("instructions/rookery-instructions"))
}

/// Runs a program and returns its standard output.
fn run(mut command: Command, program: &'static str) -> Result<String, InstructionCountError> {
    let output = command
        .output()
        .map_err(|error| InstructionCountError::NoProgram(program, error))?;
    if output.status.success() {
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    } else {
        let output = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(InstructionCountError::Failed { program, output })
    }
}

/// Creates a violation that concerns the baseline file.
fn baseline_violation(message: String) -> CheckViolation {
    CheckViolation::file(BASELINE, message)
}

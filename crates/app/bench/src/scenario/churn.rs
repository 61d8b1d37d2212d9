//! Sessions repeatedly log in, send presence and log out, `--parallel` at a time.

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::options::BenchCommand;
use crate::report::BenchReport;

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
) -> Result<BenchReport, BenchError> {
    let window = harness.window();
    let workers = command.options.parallel.min(command.options.users);
    let mut tasks = JoinSet::new();
    for worker in 0..workers {
        tasks.spawn(cycles(harness.clone(), window, worker, workers));
    }
    let used = harness.measure(window).await?;
    let mut latency = LatencyHistogram::new();
    let mut done = 0;
    while let Some(task) = tasks.join_next().await {
        let (cycles, took) = task??;
        done += cycles;
        latency.add(&took);
    }
    Ok(BenchReport::new(command, "cycles", done, used).with_latency(&latency))
}

/// Logs the accounts `first`, `first + step`, … in and out, one at a time, until the measurement ends. Returns the
/// count and latency of these cycles.
async fn cycles(
    harness: BenchHarness,
    window: MeasurementWindow,
    first: u32,
    step: u32,
) -> Result<(u64, LatencyHistogram), BenchError> {
    let users = harness.options().users;
    let mut latency = LatencyHistogram::new();
    let mut done = 0;
    let mut accounts = (first..users)
        .step_by(usize::try_from(step).unwrap_or(1))
        .cycle();
    while let Some(index) = accounts.next().filter(|_| Instant::now() < window.until) {
        let begun = Instant::now();
        let mut session = harness.login.log_in(index).await?;
        session.output.extend_from_slice(b"<presence/>");
        session.close(harness.options()).await?;
        let ended = Instant::now();
        if window.contains(ended) {
            done += 1;
            latency.record(ended - begun);
        }
        harness.progress.count(1);
    }
    Ok((done, latency))
}

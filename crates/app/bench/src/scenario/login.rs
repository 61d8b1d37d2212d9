//! Login benchmark: every account logs in once and stays connected.

use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::options::BenchCommand;
use crate::report::BenchReport;

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
) -> Result<BenchReport, BenchError> {
    let users = command.options.users;
    // Log in once before measuring. That caches the SCRAM keys, so the client's key derivation is not measured.
    let warm_up_users = if command.options.cold { 0 } else { users };
    let (sessions, _) = harness.log_in(0..warm_up_users).await?;
    harness.close_sessions(sessions).await?;
    let begun = harness.mark()?;
    let (sessions, latency) = harness.log_in(0..users).await?;
    let used = begun.used(harness)?;
    harness.close_sessions(sessions).await?;
    Ok(BenchReport::new(command, "logins", u64::from(users), used).with_latency(&latency))
}

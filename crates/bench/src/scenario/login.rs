//! Every account logs in once and stays.

use crate::error::BenchError;
use crate::harness::Harness;
use crate::options::Command;
use crate::report::Report;

pub(super) async fn run(harness: &Harness, command: &Command) -> Result<Report, BenchError> {
    let users = command.options.users;
    // A first round caches the SCRAM keys, so that the generator's key derivation is not measured.
    let (sessions, _) = harness.log_in(0..users).await?;
    harness.leave(sessions).await?;
    let begun = harness.mark()?;
    let (sessions, latency) = harness.log_in(0..users).await?;
    let used = begun.used(harness)?;
    harness.leave(sessions).await?;
    Ok(Report::new(command, "logins", u64::from(users), used).with_latency(&latency))
}

//! Measures the memory of idle sessions that have fetched their roster and sent presence.
//!
//! Only half of the accounts log in, alternating by number, so that half of each account's contacts are online.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::options::BenchCommand;
use crate::report::{BenchReport, IdleSessionMemory};
use crate::session::BenchSession;

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
    warm_up_logins: u32,
) -> Result<BenchReport, BenchError> {
    let users = command.options.users;
    let rest = Duration::from_secs(command.options.settle);
    let (sessions, _) = harness.log_in(0..warm_up_logins.min(users)).await?;
    harness.close_sessions(sessions).await?;
    sleep(rest).await;
    let before = harness.memory()?;
    let begun = harness.mark()?;
    let (sessions, latency) = harness.log_in((0..users).step_by(2)).await?;
    let count = u64::try_from(sessions.len()).unwrap_or(u64::MAX);
    let mut tasks = JoinSet::new();
    for session in sessions {
        tasks.spawn(become_idle(session, rest, command.options.is_relay()));
    }
    let mut sessions = Vec::new();
    while let Some(session) = tasks.join_next().await {
        sessions.push(session??);
    }
    let with_sessions = harness.memory()?;
    let used = begun.used(harness)?;
    harness.close_sessions(sessions).await?;
    sleep(rest).await;
    let memory = IdleSessionMemory {
        before,
        with_sessions,
        after: harness.memory()?,
        per_session: with_sessions.saturating_sub(before) / count.max(1),
    };
    let mut report = BenchReport::new(command, "sessions", count, used).with_latency(&latency);
    report.memory = Some(memory);
    Ok(report)
}

/// Fetches the roster, sends presence, and then discards incoming stanzas for the duration `rest`.
async fn become_idle(
    mut session: BenchSession,
    rest: Duration,
    is_relay: bool,
) -> Result<BenchSession, BenchError> {
    if !is_relay {
        session.send_iq("roster", super::ROSTER_QUERY).await?;
    }
    session.output.extend_from_slice(b"<presence/>");
    session.flush().await?;
    session.discard_until(sleep(rest)).await?;
    Ok(session)
}

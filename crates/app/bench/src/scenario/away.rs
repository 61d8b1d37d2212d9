//! Measures the memory of detached sessions that await resumption (XEP-0198 §5), and of their queued messages.

use std::time::Duration;

use tokio::time::sleep;

use crate::accounts;
use crate::error::BenchError;
use crate::harness::BenchHarness;
use crate::options::BenchCommand;
use crate::report::{BenchReport, DetachedSessionMemory};

/// How many messages are buffered before each flush.
const BATCH: u32 = 100;

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
    waiting: u32,
) -> Result<BenchReport, BenchError> {
    let users = command.options.users;
    let rest = Duration::from_secs(command.options.settle);
    let (mut senders, _) = harness.log_in(1..2).await?;
    let before = harness.memory()?;
    let begun = harness.mark()?;
    let (mut sessions, latency) = harness.log_in((0..users).step_by(2)).await?;
    for session in &mut sessions {
        session.output.extend_from_slice(b"<presence/>");
        session.flush().await?;
    }
    sleep(rest).await;
    let connected = harness.memory()?;
    let count = u64::try_from(sessions.len()).unwrap_or(u64::MAX).max(1);
    // Drop the connections without closing the streams.
    drop(sessions);
    sleep(rest).await;
    let lost = harness.memory()?;
    if let Some(sender) = senders.first_mut() {
        for index in (0..users).step_by(2) {
            let to = accounts::jid(&command.options, index);
            let body = "x".repeat(100);
            let message = format!("<message to='{to}' type='chat'><body>{body}</body></message>");
            for number in 0..waiting {
                sender.output.extend_from_slice(message.as_bytes());
                if number % BATCH == BATCH - 1 {
                    sender.flush().await?;
                }
            }
            sender.flush().await?;
        }
    }
    sleep(rest).await;
    let full = harness.memory()?;
    let used = begun.used(harness)?;
    let mut report = BenchReport::new(command, "sessions", count, used).with_latency(&latency);
    report.away = Some(DetachedSessionMemory {
        before,
        connected,
        lost,
        full,
        per_session: lost.saturating_sub(before) / count,
        per_message: full.saturating_sub(lost) / (count * u64::from(waiting.max(1))),
    });
    Ok(report)
}

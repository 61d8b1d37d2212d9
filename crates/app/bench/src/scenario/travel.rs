//! Clients receive messages while their node stops or drains, and resume their streams on another node (XEP-0198 §5).

use std::net::SocketAddr;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, sleep_until, timeout_at};

use crate::accounts;
use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::options::BenchCommand;
use crate::payload::BenchStanzaPayload;
use crate::report::BenchReport;
use crate::session::BenchSession;

/// The interval between the sender's batches of messages.
const BATCH_INTERVAL: Duration = Duration::from_millis(10);

/// How soon a client that cannot connect tries again.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// A client that receives messages, and resumes its stream on another node when its connection is lost.
struct ResumingClient {
    harness: BenchHarness,
    window: MeasurementWindow,
    elsewhere: Vec<SocketAddr>,
    index: u32,
    session: BenchSession,
    ledger: SequenceTracker,
    /// How long each resumption took. A histogram for each client would cost a tenth of the generator's CPU time.
    resumed: Vec<Duration>,
}

/// How many of the benchmark sender's messages the server has acknowledged or bounced.
struct AckedAndBouncedCounts {
    /// Messages that the server acknowledged.
    acknowledged: u64,
    /// Messages that bounced.
    refused: u64,
}

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
    elsewhere: &[SocketAddr],
    rate: u32,
) -> Result<BenchReport, BenchError> {
    let refuge = elsewhere.first();
    let refuge = *refuge.ok_or(BenchError::Options("travel needs --elsewhere"))?;
    let users = command.options.users;
    let mut writer = harness.login.log_in_at(refuge, 0).await?;
    let (sessions, _) = harness.log_in(1..users).await?;
    let window = harness.window();
    let mut travellers = JoinSet::new();
    for (index, session) in (1..).zip(sessions) {
        let traveller = ResumingClient {
            harness: harness.clone(),
            window,
            elsewhere: elsewhere.to_vec(),
            index,
            session,
            ledger: SequenceTracker::default(),
            resumed: Vec::new(),
        };
        travellers.spawn(traveller.run());
    }
    let writing = write(harness, &mut writer, rate, window);
    let (used, written) = tokio::try_join!(harness.measure(window), writing)?;
    let (mut resumed, mut count, mut balance) =
        (LatencyHistogram::new(), 0, DeliveryCounts::default());
    while let Some(traveller) = travellers.join_next().await {
        let traveller = traveller?;
        for away in &traveller.resumed {
            resumed.record(*away);
            count += 1;
        }
        balance.add(
            traveller
                .ledger
                .final_counts(written.acknowledged_for(traveller.index, users)),
        );
    }
    balance.refused = written.refused;
    balance.lost = balance.lost.saturating_sub(written.refused);
    let report = BenchReport::new(command, "resumptions", count, used);
    Ok(report.with_latency(&resumed).with_delivery_counts(balance))
}

/// Sends messages to all other accounts in turn.
async fn write(
    harness: &BenchHarness,
    writer: &mut BenchSession,
    rate: u32,
    window: MeasurementWindow,
) -> Result<AckedAndBouncedCounts, BenchError> {
    let users = harness.options().users;
    let mut refused = 0;
    let mut sent = 0;
    let mut ticks = interval(BATCH_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let each = rate.div_ceil(100);
    while Instant::now() < window.until {
        tokio::select! {
            filled = writer.fill() => {
                filled?;
                refused += count_bounces(writer)?;
                continue;
            }
            _ = ticks.tick() => {}
        }
        for _ in 0..each {
            let (number, index) = (
                sent / receiver_count(users),
                sent % receiver_count(users) + 1,
            );
            let to = accounts::jid(harness.options(), u32::try_from(index).unwrap_or_default());
            let head = format!("<message to='{to}' type='chat'><body>");
            writer.output.extend_from_slice(head.as_bytes());
            let stamp = BenchStanzaPayload {
                run_id: harness.run_id,
                sender: 0,
                number,
                nanoseconds: harness.nanoseconds(Instant::now()),
            };
            stamp.write(&mut writer.output);
            writer.output.extend_from_slice(b"</body></message>");
            sent += 1;
        }
        writer.flush().await?;
    }
    // Stay connected until the deadline, to collect acks and bounces.
    while Instant::now() < window.deadline {
        if let Ok(filled) = timeout_at(window.deadline, writer.fill()).await {
            filled?;
            refused += count_bounces(writer)?;
        }
    }
    Ok(AckedAndBouncedCounts {
        acknowledged: writer.acknowledged().into(),
        refused,
    })
}

/// Counts the bounced messages.
fn count_bounces(writer: &mut BenchSession) -> Result<u64, BenchError> {
    let mut count = 0;
    writer.stanzas(|stanza| {
        count += u64::from(stanza.starts_with(b"<message"));
        Ok(())
    })?;
    Ok(count)
}

/// The number of receiving accounts: all except the one sender.
fn receiver_count(users: u32) -> u64 {
    u64::from(users).saturating_sub(1).max(1)
}

// === impl AckedAndBouncedCounts ===

impl AckedAndBouncedCounts {
    /// How many of the sender's messages to the account `index` the server has acknowledged. Only
    /// acknowledged messages count as lost if they do not arrive.
    fn acknowledged_for(&self, index: u32, users: u32) -> u64 {
        let (rounds, rest) = (
            self.acknowledged / receiver_count(users),
            self.acknowledged % receiver_count(users),
        );
        rounds + u64::from(u64::from(index) <= rest)
    }
}

// === impl ResumingClient ===

impl ResumingClient {
    /// Receives messages, and resumes on another node when the connection is lost.
    async fn run(mut self) -> Self {
        self.send_initial_presence().await;
        while Instant::now() < self.window.deadline {
            // Process buffered stanzas before waiting: some may have arrived together with `<resumed/>`.
            let read = match self.read() {
                Ok(()) => tokio::select! {
                    filled = self.session.fill() => filled,
                    () = sleep_until(self.window.deadline) => return self,
                },
                failed => failed,
            };
            if read.is_err() && !self.resume().await {
                return self;
            }
        }
        self
    }

    /// Sends initial presence, unless the server has already acknowledged it. After a resumption,
    /// this resends a lost presence (XEP-0198 §5).
    async fn send_initial_presence(&mut self) {
        if self.session.acknowledged() == 0 {
            // Ignore a failure to send: if the connection is lost, the next read detects that.
            drop(self.session.send("<presence/>").await);
        }
    }

    fn read(&mut self) -> Result<(), BenchError> {
        let (run, ledger) = (self.harness.run_id, &mut self.ledger);
        self.session.stanzas(|stanza| {
            if let Some(stamp) = BenchStanzaPayload::find(stanza, b"<body>", run) {
                ledger.receive(stamp.number);
            }
            Ok(())
        })
    }

    /// Resumes the stream on another node; false if that fails.
    async fn resume(&mut self) -> bool {
        let lost = Instant::now();
        let nodes = self.elsewhere.iter().cycle();
        let first = usize::try_from(self.index).unwrap_or_default() % self.elsewhere.len().max(1);
        for node in nodes.skip(first) {
            if Instant::now() > self.window.deadline {
                return false;
            }
            let resumed = self.harness.login.resume(*node, self.index, &self.session);
            match resumed.await {
                Ok(session) => {
                    self.session = session;
                    self.resumed.push(lost.elapsed());
                    self.harness.progress.count(1);
                    self.send_initial_presence().await;
                    return true;
                }
                // Only `<failed/>` means that the session is gone (XEP-0198 §5).
                Err(BenchError::Unexpected(_, answer)) if answer.starts_with("<failed") => {
                    return false;
                }
                Err(_) => sleep(RETRY_DELAY).await,
            }
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_robin_gives_the_remainder_to_the_first_recipients() {
        let written = AckedAndBouncedCounts {
            acknowledged: 5,
            refused: 0,
        };
        let promised = [1, 2, 3].map(|index| written.acknowledged_for(index, 4));
        assert_eq!(promised, [2, 2, 1]);
    }
}

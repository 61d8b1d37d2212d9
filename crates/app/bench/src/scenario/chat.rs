//! Pairs of accounts: one sends numbered messages, and the other checks their delivery.

use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::accounts;
use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::options::{BenchCommand, BenchScenario};
use crate::pacing::{Pacer, Pacing};
use crate::payload::{self, BenchStanzaPayload};
use crate::report::BenchReport;
use crate::session::BenchSession;

/// How often a sender writes while the server is far behind on it. A write for each message would take CPU time from a
/// server on the same machine, and bring it nothing sooner.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(250);

/// The server is far behind once this much of a sender's schedule is in flight.
const FAR_BEHIND: Duration = Duration::from_secs(1);

/// A sending and a receiving client of the chat benchmark.
struct ChatPair {
    harness: BenchHarness,
    window: MeasurementWindow,
    sender: BenchSession,
    receiver: BenchSession,
    head: Vec<u8>,
    padding: usize,
    sent: u64,
    refused: u64,
    ledger: SequenceTracker,
    result: ChatPairResult,
}

/// The measurements of one sender and receiver pair in the chat benchmark.
struct ChatPairResult {
    done: u64,
    latency: LatencyHistogram,
    late: LatencyHistogram,
    counts: DeliveryCounts,
}

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
) -> Result<BenchReport, BenchError> {
    let BenchScenario::Chat {
        in_flight,
        rate,
        body,
    } = command.scenario
    else {
        return Err(BenchError::Options("bug: chat ran with other options"));
    };
    let pairs = command.options.users / 2;
    let (sessions, _) = harness.log_in(0..pairs * 2).await?;
    let mut sessions = sessions.into_iter();
    let pacing = Pacing::new(in_flight, rate);
    let mut ready = Vec::new();
    let window = harness.window();
    for index in 0..pairs {
        let (Some(sender), Some(receiver)) = (sessions.next(), sessions.next()) else {
            break;
        };
        ready.push(ChatPair::new(
            harness,
            window,
            [sender, receiver],
            index * 2 + 1,
            body,
        ));
    }
    let mut tasks = JoinSet::new();
    for (place, pair) in (0..).zip(ready) {
        tasks.spawn(pair.run(pacing.pacer(window, place, pairs)));
    }
    let used = harness.measure(window).await?;
    let mut sum = ChatPairResult::new();
    while let Some(found) = tasks.join_next().await {
        sum.add(&found??);
    }
    let report = BenchReport::new(command, "messages", sum.done, used);
    let mut report = report
        .with_latency(&sum.latency)
        .with_delivery_counts(sum.counts);
    report.generator_late_ms = sum.late.percentiles();
    Ok(report)
}

// === impl ChatPair ===

impl ChatPair {
    fn new(
        harness: &BenchHarness,
        window: MeasurementWindow,
        pair: [BenchSession; 2],
        to: u32,
        body: u32,
    ) -> Self {
        let [sender, receiver] = pair;
        let jid = accounts::jid(harness.options(), to);
        Self {
            head: format!("<message to='{jid}' type='chat'><body>").into_bytes(),
            padding: usize::try_from(body)
                .unwrap_or(0)
                .saturating_sub(payload::LENGTH),
            harness: harness.clone(),
            window,
            sender,
            receiver,
            sent: 0,
            refused: 0,
            ledger: SequenceTracker::default(),
            result: ChatPairResult::new(),
        }
    }

    async fn run(mut self, mut pacer: Pacer) -> Result<ChatPairResult, BenchError> {
        for session in [&mut self.sender, &mut self.receiver] {
            session.output.extend_from_slice(b"<presence/>");
            session.flush().await?;
        }
        self.send_messages(&mut pacer).await?;
        self.result.late = pacer.late;
        self.wait_for_in_flight().await?;
        self.result.counts = self
            .ledger
            .final_counts(self.sent)
            .with_refused(self.refused);
        if self.in_flight() > 0 {
            // An overloaded server reads the end of the stream only after the messages before it.
            return Ok(self.result);
        }
        let options = self.harness.options();
        self.sender.close(options).await?;
        self.receiver.close(options).await?;
        Ok(self.result)
    }

    /// Sends messages and records their delivery until the measurement ends.
    async fn send_messages(&mut self, pacer: &mut Pacer) -> Result<(), BenchError> {
        let mut paused_until = Instant::now();
        loop {
            let now = Instant::now();
            let is_over = now >= self.window.until;
            if now >= paused_until || is_over {
                let is_behind = pacer.time_for(self.in_flight()) > FAR_BEHIND;
                if is_behind || self.sender.is_blocked() {
                    paused_until = now + BACKLOG_INTERVAL;
                    pacer.unblock(paused_until);
                }
                self.send_due(pacer, now, is_behind).await?;
            }
            if is_over {
                return Ok(());
            }
            self.read(pacer.wake_at(now).max(paused_until)).await?;
        }
    }

    /// Never waits, because the receiver must keep reading while the server does not read the sender.
    async fn send_due(
        &mut self,
        pacer: &mut Pacer,
        now: Instant,
        is_behind: bool,
    ) -> Result<(), BenchError> {
        if self.sender.is_blocked() {
            return Ok(());
        }
        while let Some(at) = pacer.take(now, self.in_flight()) {
            self.append_message(at);
            if is_behind {
                // The message gets its own ack request, as if it had been written on time.
                self.sender.start_flush()?;
            }
        }
        self.sender.try_flush().await
    }

    fn in_flight(&self) -> u64 {
        self.sent
            .saturating_sub(self.ledger.received() + self.refused)
    }

    /// Waits for the messages still in flight.
    async fn wait_for_in_flight(&mut self) -> Result<(), BenchError> {
        while self.in_flight() > 0 && Instant::now() < self.window.deadline {
            self.read(self.window.deadline).await?;
        }
        Ok(())
    }

    /// Appends the next message to the sender's output buffer, with `at` as its send time.
    fn append_message(&mut self, at: Instant) {
        let out = &mut self.sender.output;
        out.extend_from_slice(&self.head);
        let stamp = BenchStanzaPayload {
            run_id: self.harness.run_id,
            sender: 0,
            number: self.sent,
            nanoseconds: self.harness.nanoseconds(at),
        };
        stamp.write(out);
        out.resize(out.len() + self.padding, b'x');
        out.extend_from_slice(b"</body></message>");
        self.sent += 1;
    }

    /// Waits for input on either session, and records it.
    async fn read(&mut self, deadline: Instant) -> Result<(), BenchError> {
        tokio::select! {
            biased;
            filled = self.receiver.fill() => filled?,
            filled = self.sender.fill() => filled?,
            () = sleep_until(deadline) => return Ok(()),
        }
        let Self {
            harness,
            window,
            ledger,
            result: found,
            refused,
            ..
        } = self;
        let now = Instant::now();
        let before = found.done;
        self.receiver.stanzas(|stanza| {
            if let Some(stamp) = BenchStanzaPayload::find(stanza, b"<body>", harness.run_id) {
                ledger.receive(stamp.number);
                if window.contains(now) {
                    found.done += 1;
                    found.latency.record(harness.since(stamp.nanoseconds, now));
                }
            }
            Ok(())
        })?;
        self.sender.stanzas(|stanza| {
            *refused += u64::from(stanza.starts_with(b"<message"));
            Ok(())
        })?;
        harness.progress.count(found.done - before);
        Ok(())
    }
}

// === impl ChatPairResult ===

impl ChatPairResult {
    fn new() -> Self {
        Self {
            done: 0,
            latency: LatencyHistogram::new(),
            late: LatencyHistogram::new(),
            counts: DeliveryCounts::default(),
        }
    }

    fn add(&mut self, other: &Self) {
        self.done += other.done;
        self.latency.add(&other.latency);
        self.late.add(&other.late);
        self.counts.add(other.counts);
    }
}

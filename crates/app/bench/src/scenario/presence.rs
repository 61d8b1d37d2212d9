//! Presence benchmark: each account sends a new status as soon as all its contacts have received its previous one.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::options::BenchCommand;
use crate::payload::BenchStanzaPayload;
use crate::report::BenchReport;
use crate::session::BenchSession;

/// Counts deliveries of one sender's status updates, and wakes that sender when the count changes.
#[derive(Debug, Default)]
struct PresenceDeliveryCounter {
    /// How many of the sender's status updates its contacts have received in total.
    count: AtomicU64,
    changed: Notify,
}

/// One client of the presence benchmark, which sends status updates and receives those of its contacts.
struct PresenceBenchClient {
    harness: BenchHarness,
    window: MeasurementWindow,
    session: BenchSession,
    index: u32,
    ring: Arc<[PresenceDeliveryCounter]>,
    sent: u64,
    done: u64,
    ledgers: HashMap<u32, SequenceTracker>,
    latency: LatencyHistogram,
}

/// The results of one account in the presence scenario.
struct PresenceClientResult {
    index: u32,
    sent: u64,
    done: u64,
    ledgers: HashMap<u32, SequenceTracker>,
    latency: LatencyHistogram,
    session: BenchSession,
}

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
) -> Result<BenchReport, BenchError> {
    let users = command.options.users;
    let (mut sessions, _) = harness.log_in(0..users).await?;
    for session in &mut sessions {
        session.output.extend_from_slice(b"<presence/>");
        session.flush().await?;
    }
    sleep(Duration::from_secs(command.options.settle)).await;
    let ring: Arc<[PresenceDeliveryCounter]> = (0..users)
        .map(|_| PresenceDeliveryCounter::default())
        .collect();
    let window = harness.window();
    let mut tasks = JoinSet::new();
    for (index, session) in (0..).zip(sessions) {
        let member = PresenceBenchClient {
            harness: harness.clone(),
            window,
            session,
            index,
            ring: ring.clone(),
            sent: 0,
            done: 0,
            ledgers: HashMap::new(),
            latency: LatencyHistogram::new(),
        };
        tasks.spawn(member.run());
    }
    let used = harness.measure(window).await?;
    let mut all = Vec::new();
    while let Some(found) = tasks.join_next().await {
        all.push(found??);
    }
    all.sort_unstable_by_key(|found| found.index);
    let (balance, latency) = sum_results(harness, &all);
    let done: u64 = all.iter().map(|found| found.done).sum();
    if balance.received == 0 {
        return Err(BenchError::MissingPrerequisite(
            "no status reached a contact; `rookery bench rosters` makes the accounts contacts of each other",
        ));
    }
    harness
        .close_sessions(all.into_iter().map(|found| found.session).collect())
        .await?;
    let report = BenchReport::new(command, "deliveries", done, used);
    Ok(report.with_latency(&latency).with_delivery_counts(balance))
}

/// Sums the delivery counts and latencies of the status updates that all accounts received.
fn sum_results(
    harness: &BenchHarness,
    all: &[PresenceClientResult],
) -> (DeliveryCounts, LatencyHistogram) {
    let mut balance = DeliveryCounts::default();
    let mut latency = LatencyHistogram::new();
    let sent = |index: u32| {
        let found = usize::try_from(index).ok().and_then(|index| all.get(index));
        found.map_or(0, |found| found.sent)
    };
    let nothing = SequenceTracker::default();
    for found in all {
        latency.add(&found.latency);
        for contact in harness.options().neighbours(found.index) {
            let ledger = found.ledgers.get(&contact).unwrap_or(&nothing);
            balance.add(ledger.final_counts(sent(contact)));
        }
    }
    (balance, latency)
}

// === impl PresenceBenchClient ===

impl PresenceBenchClient {
    async fn run(mut self) -> Result<PresenceClientResult, BenchError> {
        let contacts = u64::from(self.harness.options().contacts);
        let ring = self.ring.clone();
        let place = usize::try_from(self.index).ok();
        let Some(own) = place.and_then(|place| ring.get(place)) else {
            return Err(BenchError::Options("bug: account index out of range"));
        };
        loop {
            let now = Instant::now();
            let seen = own.count.load(Ordering::Acquire);
            if now < self.window.until && seen >= self.sent * contacts {
                self.append_status(now);
                self.session.flush().await?;
            }
            // Keep reading until the deadline: the other accounts may still have stanzas in flight.
            if now >= self.window.deadline {
                return Ok(self.into_result());
            }
            tokio::select! {
                filled = self.session.fill() => filled?,
                () = own.changed.notified() => {}
                () = sleep_until(self.window.deadline) => {}
            }
            self.record_received()?;
        }
    }

    fn append_status(&mut self, now: Instant) {
        let out = &mut self.session.output;
        out.extend_from_slice(b"<presence><status>");
        let stamp = BenchStanzaPayload {
            run_id: self.harness.run_id,
            sender: self.index,
            number: self.sent,
            nanoseconds: self.harness.nanoseconds(now),
        };
        stamp.write(out);
        out.extend_from_slice(b"</status></presence>");
        self.sent += 1;
    }

    /// Records the received statuses, and notifies their senders.
    fn record_received(&mut self) -> Result<(), BenchError> {
        let Self {
            harness,
            window,
            index,
            ring,
            ledgers,
            latency,
            done,
            ..
        } = self;
        let contacts = u64::from(harness.options().contacts);
        let now = Instant::now();
        let before = *done;
        self.session.stanzas(|stanza| {
            let stamp = BenchStanzaPayload::find(stanza, b"<status>", harness.run_id);
            let stamp = stamp.filter(|stamp| stamp.sender != *index);
            let Some(stamp) = stamp else { return Ok(()) };
            ledgers
                .entry(stamp.sender)
                .or_default()
                .receive(stamp.number);
            if window.contains(now) {
                *done += 1;
                latency.record(harness.since(stamp.nanoseconds, now));
            }
            let place = usize::try_from(stamp.sender).ok();
            if let Some(sender) = place.and_then(|place| ring.get(place)) {
                let count = sender.count.fetch_add(1, Ordering::AcqRel) + 1;
                if count.is_multiple_of(contacts) {
                    sender.changed.notify_one();
                }
            }
            Ok(())
        })?;
        harness.progress.count(*done - before);
        Ok(())
    }

    fn into_result(self) -> PresenceClientResult {
        PresenceClientResult {
            index: self.index,
            sent: self.sent,
            done: self.done,
            ledgers: self.ledgers,
            latency: self.latency,
            session: self.session,
        }
    }
}

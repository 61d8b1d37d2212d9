//! Room benchmark (XEP-0045): in each room, one occupant sends numbered messages and all check their delivery.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::ledger::{DeliveryCounts, SequenceTracker};
use crate::muc::BenchRooms;
use crate::options::BenchCommand;
use crate::pacing::{Pacer, Pacing};
use crate::payload::BenchStanzaPayload;
use crate::report::{BenchReport, WallAndCpuTime};
use crate::session::BenchSession;

/// Counts the messages sent and delivered in one room, so that its sender knows when to send the next.
#[derive(Debug, Default)]
struct RoomDeliveryCounter {
    /// How many of the sender's messages the occupants have received in total.
    count: AtomicU64,
    /// How many messages the sender has sent.
    sent: AtomicU64,
    /// Whether the sender has sent its last message.
    is_finished: AtomicBool,
    changed: Notify,
}

/// One occupant of a room.
struct BenchOccupant {
    harness: BenchHarness,
    window: MeasurementWindow,
    session: BenchSession,
    index: u32,
    room: String,
    /// The number of occupants in the room.
    size: u64,
    feedback: Arc<RoomDeliveryCounter>,
    /// The schedule, if this occupant is the room's sender.
    pacer: Option<Pacer>,
    ledger: SequenceTracker,
    latency: LatencyHistogram,
    done: u64,
    /// When this occupant last sent a message, if it is the room's sender.
    last_sent: Option<Instant>,
    longest_pause: Duration,
}

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
    rooms: BenchRooms<'_>,
    pacing: Pacing,
) -> Result<BenchReport, BenchError> {
    let size = rooms.size;
    let room_count = command.options.users / size;
    let (sessions, _) = harness.log_in(0..room_count * size).await?;
    let sessions = rooms.join_all(harness, sessions).await?;
    let window = harness.window();
    let mut heard = Arc::new(RoomDeliveryCounter::default());
    let mut tasks = JoinSet::new();
    for (index, session) in (0..).zip(sessions) {
        let speaks = index % size == 0;
        if speaks {
            heard = Arc::default();
        }
        let occupant = BenchOccupant {
            harness: harness.clone(),
            window,
            session,
            index,
            room: rooms.jid(harness, index),
            size: size.into(),
            feedback: Arc::clone(&heard),
            pacer: speaks.then(|| pacing.pacer(window, index / size, room_count)),
            ledger: SequenceTracker::default(),
            latency: LatencyHistogram::new(),
            done: 0,
            last_sent: None,
            longest_pause: Duration::ZERO,
        };
        tasks.spawn(occupant.run());
    }
    let used = harness.measure(window).await?;
    finish(harness, command, tasks, used, pacing).await
}

/// Waits for the occupants, closes their sessions and sums their results.
async fn finish(
    harness: &BenchHarness,
    command: &BenchCommand,
    mut tasks: JoinSet<Result<BenchOccupant, BenchError>>,
    used: WallAndCpuTime,
    pacing: Pacing,
) -> Result<BenchReport, BenchError> {
    let (mut balance, mut latency, mut done) =
        (DeliveryCounts::default(), LatencyHistogram::new(), 0);
    let (mut sessions, mut pauses) = (Vec::new(), LatencyHistogram::new());
    let mut late = LatencyHistogram::new();
    while let Some(found) = tasks.join_next().await {
        let found = found??;
        if let Some(pacer) = &found.pacer {
            late.add(&pacer.late);
            pauses.record(found.longest_pause);
        }
        let sent = found.feedback.sent.load(Ordering::Acquire);
        balance.add(found.ledger.final_counts(sent));
        latency.add(&found.latency);
        done += found.done;
        sessions.push(found.session);
    }
    if balance.received == 0 {
        return Err(BenchError::MissingPrerequisite(
            "no message came back from a room; check the room domain in --service",
        ));
    }
    harness.close_sessions(sessions).await?;
    let report = BenchReport::new(command, "deliveries", done, used);
    let mut report = report.with_latency(&latency).with_delivery_counts(balance);
    report.generator_late_ms = late.percentiles();
    // The sender of an open loop does not pause when its room stalls.
    Ok(match pacing {
        Pacing::Closed(_) => report.with_pauses(&pauses),
        Pacing::Open(_) => report,
    })
}

// === impl RoomDeliveryCounter ===

impl RoomDeliveryCounter {
    /// The outstanding deliveries in a room of `size` occupants, rounded up to whole messages.
    fn in_flight(&self, size: u64) -> u64 {
        let delivered = self.count.load(Ordering::Acquire) / size;
        self.sent.load(Ordering::Acquire).saturating_sub(delivered)
    }
}

// === impl BenchOccupant ===

impl BenchOccupant {
    async fn run(mut self) -> Result<Self, BenchError> {
        let heard = Arc::clone(&self.feedback);
        loop {
            let now = Instant::now();
            self.append_due_messages(now);
            self.session.flush().await?;
            let is_drained = now >= self.window.until
                && heard.is_finished.load(Ordering::Acquire)
                && heard.in_flight(self.size) == 0;
            if is_drained || now >= self.window.deadline {
                return Ok(self);
            }
            let wake_at = match &self.pacer {
                Some(pacer) => pacer.wake_at(now),
                None => self.window.wake_at(now),
            };
            tokio::select! {
                filled = self.session.fill() => filled?,
                () = heard.changed.notified(), if self.pacer.is_some() => {}
                () = sleep_until(wake_at) => {}
            }
            self.record_received()?;
        }
    }

    fn append_due_messages(&mut self, now: Instant) {
        while let Some(pacer) = &mut self.pacer {
            let Some(at) = pacer.take(now, self.feedback.in_flight(self.size)) else {
                self.feedback
                    .is_finished
                    .store(pacer.is_finished(now), Ordering::Release);
                return;
            };
            self.append_message(at);
        }
    }

    /// Appends the next message to the output buffer, with `at` as its send time.
    fn append_message(&mut self, at: Instant) {
        if let Some(previous) = self.last_sent.replace(at)
            && self.window.contains(at)
        {
            self.longest_pause = self.longest_pause.max(at - previous);
        }
        let number = self.feedback.sent.fetch_add(1, Ordering::AcqRel);
        let out = &mut self.session.output;
        out.extend_from_slice(
            format!("<message type='groupchat' to='{}'><body>", self.room).as_bytes(),
        );
        let stamp = BenchStanzaPayload {
            run_id: self.harness.run_id,
            sender: self.index,
            number,
            nanoseconds: self.harness.nanoseconds(at),
        };
        stamp.write(out);
        out.extend_from_slice(b"</body></message>");
    }

    fn record_received(&mut self) -> Result<(), BenchError> {
        let Self {
            harness,
            window,
            size,
            feedback: heard,
            ledger,
            latency,
            done,
            ..
        } = self;
        let (now, before) = (Instant::now(), *done);
        self.session.stanzas(|stanza| {
            let Some(stamp) = BenchStanzaPayload::find(stanza, b"<body>", harness.run_id) else {
                return Ok(());
            };
            ledger.receive(stamp.number);
            if window.contains(now) {
                *done += 1;
                latency.record(harness.since(stamp.nanoseconds, now));
            }
            let count = heard.count.fetch_add(1, Ordering::AcqRel) + 1;
            if count.is_multiple_of(*size) {
                heard.changed.notify_one();
            }
            Ok(())
        })?;
        harness.progress.count(*done - before);
        Ok(())
    }
}

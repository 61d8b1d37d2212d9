//! Room benchmark (XEP-0045): in each room, one occupant sends a new message as soon as all occupants have received
//! the previous one.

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

/// The options of the `rooms` scenario.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoomScenarioOptions<'a> {
    pub(super) size: u32,
    /// The domain of the room service.
    pub(super) service: &'a str,
    /// Whether presence broadcast is disabled.
    pub(super) unannounced: bool,
}

/// Counts the messages sent and delivered in one room, so that its sender knows when to send the next.
#[derive(Debug, Default)]
struct RoomDeliveryCounter {
    /// How many of the sender's messages the occupants have received in total.
    count: AtomicU64,
    /// How many messages the sender has sent.
    sent: AtomicU64,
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
    is_sender: bool,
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
    rooms: RoomScenarioOptions<'_>,
) -> Result<BenchReport, BenchError> {
    let RoomScenarioOptions { size, service, .. } = rooms;
    let users = command.options.users / size * size;
    let (mut sessions, _) = harness.log_in(0..users).await?;
    enter(harness, &mut sessions, rooms).await?;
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
            room: room(harness, index / size, service),
            size: size.into(),
            feedback: Arc::clone(&heard),
            is_sender: speaks,
            ledger: SequenceTracker::default(),
            latency: LatencyHistogram::new(),
            done: 0,
            last_sent: None,
            longest_pause: Duration::ZERO,
        };
        tasks.spawn(occupant.run());
    }
    let used = harness.measure(window).await?;
    let (mut balance, mut latency, mut done) =
        (DeliveryCounts::default(), LatencyHistogram::new(), 0);
    let (mut sessions, mut pauses) = (Vec::new(), LatencyHistogram::new());
    while let Some(found) = tasks.join_next().await {
        let found = found??;
        if found.is_sender {
            pauses.record(found.longest_pause);
        }
        balance.add(
            found
                .ledger
                .final_counts(found.feedback.sent.load(Ordering::Acquire)),
        );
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
    let report = report.with_latency(&latency).with_delivery_counts(balance);
    Ok(report.with_pauses(&pauses))
}

/// The JID of the benchmark room with this number.
fn room(harness: &BenchHarness, number: u32, service: &str) -> String {
    format!("bench{}-{number}@{service}", harness.run_id)
}

/// Joins all sessions to their rooms. The first occupant creates and unlocks each room.
async fn enter(
    harness: &BenchHarness,
    sessions: &mut [BenchSession],
    rooms: RoomScenarioOptions<'_>,
) -> Result<(), BenchError> {
    const ENTERS: &str = "<x xmlns='http://jabber.org/protocol/muc'/></presence>";
    const OPENS: &str = "<query xmlns='http://jabber.org/protocol/muc#owner'><x xmlns='jabber:x:data' type='submit'>";
    const UNANNOUNCED: &str = "<field var='muc#roomconfig_presencebroadcast'/>";
    let RoomScenarioOptions { size, service, .. } = rooms;
    let field = if rooms.unannounced { UNANNOUNCED } else { "" };
    for is_first in [true, false] {
        for (index, session) in (0..).zip(sessions.iter_mut()) {
            if (index % size == 0) != is_first {
                continue;
            }
            let room = room(harness, index / size, service);
            let enter = format!("<presence to='{room}/{index}'>{ENTERS}");
            session.output.extend_from_slice(enter.as_bytes());
            if is_first {
                let open =
                    format!("<iq type='set' id='open' to='{room}'>{OPENS}{field}</x></query></iq>");
                session.output.extend_from_slice(open.as_bytes());
            }
            session.flush().await?;
        }
        sleep(Duration::from_secs(harness.options().settle)).await;
    }
    Ok(())
}

// === impl BenchOccupant ===

impl BenchOccupant {
    async fn run(mut self) -> Result<Self, BenchError> {
        let heard = Arc::clone(&self.feedback);
        loop {
            let now = Instant::now();
            let sent = heard.sent.load(Ordering::Acquire);
            let is_heard = heard.count.load(Ordering::Acquire) >= sent * self.size;
            if self.is_sender && is_heard && now < self.window.until {
                self.append_message(sent, now);
                self.session.flush().await?;
            }
            if now >= self.window.deadline {
                return Ok(self);
            }
            tokio::select! {
                filled = self.session.fill() => filled?,
                () = heard.changed.notified(), if self.is_sender => {}
                () = sleep_until(self.window.deadline) => {}
            }
            self.record_received()?;
        }
    }

    fn append_message(&mut self, number: u64, now: Instant) {
        if let Some(spoke) = self.last_sent.replace(now)
            && self.window.contains(now)
        {
            self.longest_pause = self.longest_pause.max(now - spoke);
        }
        self.feedback.sent.fetch_add(1, Ordering::AcqRel);
        let out = &mut self.session.output;
        out.extend_from_slice(
            format!("<message type='groupchat' to='{}'><body>", self.room).as_bytes(),
        );
        let stamp = BenchStanzaPayload {
            run_id: self.harness.run_id,
            sender: self.index,
            number,
            nanoseconds: self.harness.nanoseconds(now),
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

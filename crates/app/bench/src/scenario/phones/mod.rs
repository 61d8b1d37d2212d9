//! The mixed load of mobile clients: archived chat with carbons, rooms, presence, resumptions and archive queries.
//!
//! Each account has a phone, which performs the actions of [`mix`], and a desktop, which only receives.

mod archive;
mod inbox;
mod mix;
mod phone;
mod tally;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use self::inbox::DeviceInbox;
use self::mix::{Action, Device};
use self::phone::Phone;
use self::tally::{ActionId, ActionTally, ActionTotals};
use crate::accounts;
use crate::error::BenchError;
use crate::harness::{BenchHarness, MeasurementWindow};
use crate::latency::LatencyHistogram;
use crate::muc::BenchRooms;
use crate::options::BenchCommand;
use crate::pacing::Pacing;
use crate::report::{ActionReport, BenchReport, WallAndCpuTime};
use crate::session::BenchSession;

const PHONE_RESOURCE: &str = "phone";
const DEVICES_PER_ACCOUNT: u32 = 2;

/// The state that all devices share.
struct RunContext {
    harness: BenchHarness,
    window: MeasurementWindow,
    tally: Mutex<ActionTally>,
    /// The number of phones that have actions to start, or await deliveries or acks.
    active_phones: AtomicU32,
    /// How far the phones fell behind their schedules.
    late: Mutex<LatencyHistogram>,
}

pub(super) async fn run(
    harness: &BenchHarness,
    command: &BenchCommand,
    room_size: u32,
    service: Option<&str>,
    pacing: Pacing,
) -> Result<BenchReport, BenchError> {
    let mut options = command.options.clone();
    options.stream_management = true;
    let users = options.users;
    let harness = &harness.for_device(PHONE_RESOURCE, options)?;
    let rooms = BenchRooms {
        size: room_size * DEVICES_PER_ACCOUNT,
        service,
        unannounced: false,
        pause: Duration::ZERO,
    };
    let sessions = rooms.join_all(harness, log_in(harness).await?).await?;
    let window = harness.window();
    let context = Arc::new(RunContext {
        harness: harness.clone(),
        window,
        tally: Mutex::new(ActionTally::new(harness.options(), room_size, window)),
        active_phones: AtomicU32::new(users),
        late: Mutex::default(),
    });
    let mut tasks = JoinSet::new();
    for (device, session) in (0..users).flat_map(Device::both).zip(sessions) {
        let context = Arc::clone(&context);
        match device {
            Device::Phone(account) => {
                let pacer = pacing.pacer(window, account, users);
                let room = rooms.jid(harness, account * DEVICES_PER_ACCOUNT);
                tasks.spawn(Phone::new(context, account, session, pacer, room).run())
            }
            Device::Desktop(_) => tasks.spawn(run_desktop(context, device, session)),
        };
    }
    let finished = async {
        let mut sessions = Vec::new();
        while let Some(session) = tasks.join_next().await {
            sessions.push(session??);
        }
        Ok(sessions)
    };
    let (used, sessions) = tokio::try_join!(harness.measure(window), finished)?;
    let report = context.report(command, used);
    let lacks_acks = sessions.iter().any(|it| it.unacknowledged() > 0);
    harness.close_sessions(sessions).await?;
    // A report with faults explains more than this error does.
    if lacks_acks && report.is_clean() {
        return Err(BenchError::MissingPrerequisite(
            "the server delivered all stanzas, but did not acknowledge all within --settle (XEP-0198)",
        ));
    }
    Ok(report)
}

/// Brings all devices online. Returns the phone and then the desktop of each account.
async fn log_in(harness: &BenchHarness) -> Result<Vec<BenchSession>, BenchError> {
    let mut options = harness.options().clone();
    let accounts = 0..options.users;
    // In a cluster, each desktop connects to the node after that of its phone.
    options.nodes.push(options.server);
    options.server = options.nodes.remove(0);
    let (phones, _) = harness.log_in(accounts.clone()).await?;
    let (desktops, _) = harness
        .for_device("desktop", options)?
        .log_in(accounts)
        .await?;
    let sessions = phones.into_iter().zip(desktops).flat_map(<[_; 2]>::from);
    let step = |index, session| go_online(harness.clone(), index / DEVICES_PER_ACCOUNT, session);
    harness.prepare(sessions.collect(), step).await
}

/// Sends a client's usual first requests, which also shows whether the server supports the scenario.
async fn go_online(
    harness: BenchHarness,
    account: u32,
    mut session: BenchSession,
) -> Result<BenchSession, BenchError> {
    const CARBONS: &str = "<iq type='set' id='carbons'><enable xmlns='urn:xmpp:carbons:2'/></iq>";
    if !session.is_resumable() {
        return Err(BenchError::NotOffered("stream resumption (XEP-0198)"));
    }
    session
        .require("message carbons (XEP-0280)", "carbons", CARBONS)
        .await?;
    let query = archive::newest_message_query();
    session
        .require("an archive query (XEP-0313)", archive::QUERY_ID, &query)
        .await?;
    let roster = session
        .require("a roster query", "roster", super::ROSTER_QUERY)
        .await?;
    let options = harness.options();
    let is_listed = |contact| roster.contains(&accounts::jid(options, contact));
    if !options.neighbours(account).all(is_listed) {
        return Err(BenchError::MissingPrerequisite(
            "a roster lacks contacts; run `rookery bench rosters` with the same --users and --contacts",
        ));
    }
    session.send("<presence/>").await?;
    Ok(session)
}

async fn run_desktop(
    context: Arc<RunContext>,
    device: Device,
    mut session: BenchSession,
) -> Result<BenchSession, BenchError> {
    let mut inbox = DeviceInbox::new(device);
    loop {
        inbox.read(&context, &mut session)?;
        let now = Instant::now();
        if context.is_over(now) {
            return Ok(session);
        }
        if let Ok(filled) = timeout_at(context.window.wake_at(now), session.fill()).await {
            filled?;
        }
    }
}

// === impl RunContext ===

impl RunContext {
    fn is_over(&self, now: Instant) -> bool {
        let is_drained = self.active_phones.load(Ordering::Acquire) == 0;
        now >= self.window.deadline || (is_drained && now >= self.window.until)
    }

    fn record_delivery(&self, id: ActionId, device: Device, now: Instant) {
        if self.tally.lock().receive(id, device, now) {
            self.harness.progress.count(1);
        }
    }

    fn report(&self, command: &BenchCommand, used: WallAndCpuTime) -> BenchReport {
        let mut sum = ActionTotals::default();
        let actions = Action::ALL.map(|action| {
            let totals = self.tally.lock().totals(action);
            sum.done += totals.done;
            sum.latency.add(&totals.latency);
            sum.counts.add(totals.counts);
            ActionReport {
                name: action.name(),
                done: totals.done,
                latency_ms: totals.latency.percentiles(),
                balance: totals.counts,
            }
        });
        let mut report = BenchReport::new(command, "actions", sum.done, used);
        report.options.stream_management = true;
        report.actions = actions.into();
        report.generator_late_ms = self.late.lock().percentiles();
        report
            .with_latency(&sum.latency)
            .with_delivery_counts(sum.counts)
    }
}

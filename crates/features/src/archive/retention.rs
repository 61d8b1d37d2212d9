//! What leaves the logs by its age and number (XEP-0313 §3.2): a task that goes from log to log, at a gentle pace.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::Lost;
use rookery_lifecycle::{Clock, ScopeClosed, Settings, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{LogReads as _, MessageLog, Retention, RowId, Trimmed};
use rookery_telemetry::{Counter, CounterFamily, Gauge, Registry, label};
use tokio::time::sleep;

use super::Config;
use super::config::RetentionTimes;

/// Logs that are asked for at once.
const PAGE: usize = 100;

/// Rows that leave a log at once: what is done in a few milliseconds.
const STEP: usize = 500;

/// The time between two steps: at most 25 000 rows a second leave, or 50 logs a second are looked at.
const PAUSE: Duration = Duration::from_millis(20);

/// So much of a log's past, in milliseconds, leaves in one round at least, if it is due, and [`PACE`] times as much as rounds take if
/// that is more. More is due when the server was away for long, when
/// messages are to be kept for less time than before, and when the clock is wrong: then somebody can still notice.
const STRIDE: u64 = 3 * 24 * 60 * 60 * 1000;

/// So many times as quickly as time passes, logs lose what is due.
const PACE: u32 = 72;

/// The time between two rounds.
const REST: Duration = Duration::from_secs(60 * 60);

/// The time after a failure of the store.
const RECOVERY: Duration = Duration::from_secs(60);

/// What the task works with.
pub struct Parts {
    /// The logs.
    pub log: Arc<dyn MessageLog>,
    /// The prepared names of the hosts, and how the archives of each are kept.
    pub hosts: Settings<Vec<(String, Config)>>,
    /// The time.
    pub clock: Clock,
    /// Where metrics are registered.
    pub metrics: Registry,
}

/// Goes from log to log.
pub(super) struct Trimmer {
    log: Arc<dyn MessageLog>,
    hosts: Settings<Vec<(String, Config)>>,
    clock: Clock,
    metrics: Metrics,
    ledger: rookery_delivery::Metrics,
    /// How much of a log's past leaves in this round at most, in milliseconds.
    stride: u64,
}

#[derive(Clone, Debug)]
pub(super) struct Metrics {
    rows: CounterFamily<Left>,
    rounds: CounterFamily<Ended>,
    held_back: Counter,
    duration: Gauge,
    finished: Gauge,
}

label! {
    /// Why a row was kept that is kept no longer.
    enum Left("kept") {
        /// It was in the archive.
        Archived = "archived",
        /// A client had yet to receive it: the message is lost.
        Owed = "owed",
    }
}

label! {
    /// How a round ended.
    enum Ended("result") {
        /// It came to the last log.
        Done = "done",
        /// The store failed.
        Failed = "failed",
    }
}

/// What one round did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Round {
    pub(super) logs: usize,
    pub(super) removed: usize,
    pub(super) lost: usize,
    /// Logs in which more was due than may leave at once.
    pub(super) held_back: usize,
}

/// Has old rows leave for as long as the scope lasts.
///
/// # Errors
/// The scope takes no more tasks.
pub fn start(parts: Parts, scope: &TaskScope) -> Result<(), ScopeClosed> {
    let trimmer = Trimmer::new(parts);
    scope.spawn("archive-retention", async move { trimmer.run().await })
}

// === impl Trimmer ===

impl Trimmer {
    pub(super) fn new(parts: Parts) -> Self {
        let Parts {
            log,
            hosts,
            clock,
            metrics,
        } = parts;
        Self {
            log,
            hosts,
            clock,
            ledger: rookery_delivery::Metrics::of(&metrics),
            metrics: Metrics::register(&metrics),
            stride: STRIDE,
        }
    }

    /// One round after the other.
    pub(super) async fn run(mut self) -> ! {
        loop {
            let began = self.clock.now();
            let rest = match self.round().await {
                Ok(_) => REST,
                Err(error) => {
                    tracing::warn!(%error, "old messages could not be removed; trying again in a minute");
                    RECOVERY
                }
            };
            sleep(rest).await;
            let took = PACE * (self.clock.now() - began);
            self.stride = STRIDE.max(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        }
    }

    /// Looks at each log of each host once.
    pub(super) async fn round(&self) -> Result<Round, StoreError> {
        let began = self.clock.now();
        let mut round = Round::default();
        let mut outcome = Ok(());
        for (host, config) in self.hosts.keep().iter() {
            outcome = self.host(host, config.kept(), &mut round).await;
            if outcome.is_err() {
                break;
            }
        }
        let ended = if outcome.is_ok() {
            Ended::Done
        } else {
            Ended::Failed
        };
        self.metrics.rounds.of(ended).increment();
        outcome?;
        let took = self.clock.now() - began;
        self.metrics.duration.set(whole_seconds(took));
        self.metrics
            .finished
            .set(whole_seconds(Duration::from_millis(
                self.clock.unix_millis(),
            )));
        let Round {
            logs,
            removed,
            lost,
            held_back,
        } = round;
        if held_back > 0 {
            tracing::warn!(
                logs = held_back,
                "many days of messages are due to be removed at once, and leave little by little: is the clock right?"
            );
        }
        if removed + lost > 0 {
            tracing::info!(
                logs,
                removed,
                lost,
                seconds = took.as_secs(),
                "old messages were removed"
            );
        }
        Ok(round)
    }

    async fn host(
        &self,
        host: &str,
        kept: RetentionTimes,
        round: &mut Round,
    ) -> Result<(), StoreError> {
        let mut after: Option<String> = None;
        loop {
            let logs = self.log.logs(host, after.as_deref(), PAGE).await?;
            let Some(last) = logs.last() else {
                return Ok(());
            };
            after = last.local().map(str::to_owned);
            for account in &logs {
                self.account(account, kept, round).await?;
                round.logs += 1;
            }
        }
    }

    /// Step after step, until nothing is left to do.
    async fn account(
        &self,
        account: &BareJid,
        kept: RetentionTimes,
        round: &mut Round,
    ) -> Result<(), StoreError> {
        let (now, reach) = (self.clock.unix_millis(), self.reach(account, kept).await?);
        if now > reach {
            self.metrics.held_back.increment();
            round.held_back += 1;
        }
        let retention = Retention {
            now: now.min(reach),
            age: kept.age,
            rows: kept.rows,
            owed: kept.owed,
        };
        loop {
            let Trimmed {
                removed,
                lost,
                more,
            } = self.log.trim(account, retention, STEP).await?;
            self.metrics.rows.of(Left::Archived).add(removed as u64);
            self.metrics.rows.of(Left::Owed).add(lost as u64);
            // They had been settled when they were stored.
            self.ledger.accept(lost as u64);
            self.ledger.lose(Lost::Expired, lost as u64);
            round.removed += removed;
            round.lost += lost;
            if lost > 0 {
                let days = kept.owed / (24 * 60 * 60 * 1000);
                tracing::warn!(%account, lost, days, "messages were lost that no client came for");
            }
            sleep(PAUSE).await;
            if !more {
                return Ok(());
            }
        }
    }

    /// As of when this round may look at a log at the latest, whatever the clock says: when what follows its oldest messages
    /// within a stride is too old.
    async fn reach(&self, account: &BareJid, kept: RetentionTimes) -> Result<u64, StoreError> {
        let reach =
            |first: RowId, age: u64| first.time().saturating_add(age).saturating_add(self.stride);
        let span = self.log.span(account).await?;
        let archived = span.map(|span| reach(span.first, kept.age));
        let owed = match kept.owed {
            u64::MAX => None,
            age => {
                let owed = self.log.list_owed(account, None, 1).await?;
                owed.first().map(|row| reach(row.id, age))
            }
        };
        Ok(archived.into_iter().chain(owed).min().unwrap_or(u64::MAX))
    }
}

// === impl Metrics ===

impl Metrics {
    pub(super) fn register(registry: &Registry) -> Self {
        registry.shared(|registry| Self {
            rows: registry.counters(
                "archive_trimmed_rows_total",
                "How many messages left the logs by their age or number?",
            ),
            rounds: registry.counters(
                "archive_trim_rounds_total",
                "How often were all logs looked at for messages to remove?",
            ),
            held_back: registry.counter(
                "archive_trims_held_back_total",
                "How often was more of a log due to be removed than may leave at once? The clock may be wrong.",
            ),
            duration: registry.gauge(
                "archive_trim_duration_seconds",
                "How long did the last round through all logs take?",
            ),
            finished: registry.gauge(
                "archive_trim_finished_timestamp_seconds",
                "When did the last round through all logs end?",
            ),
        })
    }
}

fn whole_seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Parts")
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}

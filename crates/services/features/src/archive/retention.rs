//! Rate-limited background task that trims message logs by age and size (XEP-0313 §3.2).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rookery_delivery::MessageLossReason;
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope, TaskSpawnError};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    MessageLog, MessageLogPagingExt as _, MessageRetention, RetentionOutcome, StoredMessageId,
};
use rookery_telemetry::{Counter, CounterFamily, Gauge, MetricRegistry, label};
use tokio::time::sleep;

use super::ArchiveConfig;
use super::config::MessageRetentionLimits;

/// Number of message logs listed per store request.
const LOGS_PER_PAGE: usize = 100;

/// Maximum number of expired messages deleted per store request, so that a request takes only a few milliseconds.
const ROWS_PER_STEP: usize = 500;

/// Pause between the retention task's store requests. Limits it to 25 000 deleted messages, or 50 checked accounts,
/// per second.
const STEP_PAUSE: Duration = Duration::from_millis(20);

/// Limits how much one retention pass deletes from an account: its oldest three days of expired messages. If passes are
/// slow, the limit rises to [`CATCH_UP_FACTOR`] times the duration of a pass.
///
/// Many messages expire at once after long downtime, after retention was shortened, or when the clock is wrong.
/// Deleting them gradually gives operators time to notice.
const MIN_SPAN_MS: u64 = 3 * 24 * 60 * 60 * 1000;

/// Speed at which a backlog of expired messages is deleted: this many hours of history per hour of real time.
const CATCH_UP_FACTOR: u32 = 72;

/// Pause between retention rounds, each of which trims all message logs.
const ROUND_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Delay before a retry after a store failure.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Dependencies of the retention task.
pub struct RetentionTaskContext {
    /// The message logs.
    pub log: Arc<dyn MessageLog>,
    /// The normalised name and archive settings of each host.
    pub hosts: ReloadableSettings<Vec<(String, ArchiveConfig)>>,
    /// The clock that determines the age of messages.
    pub clock: Clock,
    /// The metrics registry.
    pub metrics: MetricRegistry,
}

/// Background task that periodically deletes the expired messages of all accounts.
pub(super) struct MessageLogTrimmer {
    log: Arc<dyn MessageLog>,
    hosts: ReloadableSettings<Vec<(String, ArchiveConfig)>>,
    clock: Clock,
    metrics: RetentionMetrics,
    delivery_metrics: rookery_delivery::DeliveryMetrics,
    /// Limits how much one retention pass deletes from an account: the oldest and the newest
    /// deleted message are at most this many milliseconds apart.
    max_span_ms: u64,
}

#[derive(Clone, Debug)]
pub(super) struct RetentionMetrics {
    rows: CounterFamily<ExpiredMessageKind>,
    rounds: CounterFamily<RetentionRoundResult>,
    held_back: Counter,
    duration: Gauge,
    finished: Gauge,
}

label! {
    /// Whether a deleted, expired message was an archived message or an undelivered offline message.
    enum ExpiredMessageKind("kept") {
        /// The message was archived.
        Archived = "archived",
        /// An offline message that expired before any client received it.
        Undelivered = "owed",
    }
}

label! {
    /// How a pass of the retention task over all accounts ended.
    enum RetentionRoundResult("result") {
        /// All message logs were checked.
        Done = "done",
        /// The store failed.
        Failed = "failed",
    }
}

/// Totals of one retention round over all message logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RetentionRoundStats {
    pub(super) logs: usize,
    pub(super) removed: usize,
    pub(super) lost: usize,
    /// Number of accounts that still have expired messages after the pass, because a pass deletes
    /// only a few days of history per account.
    pub(super) held_back: usize,
}

/// Starts the retention task, which runs until its task scope is closed.
///
/// # Errors
/// Fails if the task scope is already closed.
pub fn start(parts: RetentionTaskContext, scope: &TaskScope) -> Result<(), TaskSpawnError> {
    let trimmer = MessageLogTrimmer::new(parts);
    scope.spawn("archive-retention", async move { trimmer.run().await })
}

// === impl MessageLogTrimmer ===

impl MessageLogTrimmer {
    pub(super) fn new(parts: RetentionTaskContext) -> Self {
        let RetentionTaskContext {
            log,
            hosts,
            clock,
            metrics,
        } = parts;
        Self {
            log,
            hosts,
            clock,
            delivery_metrics: rookery_delivery::DeliveryMetrics::of(&metrics),
            metrics: RetentionMetrics::register(&metrics),
            max_span_ms: MIN_SPAN_MS,
        }
    }

    /// Runs retention rounds forever, with a pause after each.
    pub(super) async fn run(mut self) -> ! {
        loop {
            let began = self.clock.now();
            let rest = match self.round().await {
                Ok(_) => ROUND_INTERVAL,
                Err(error) => {
                    tracing::warn!(%error, "cannot remove expired messages from the archives; retrying in a minute");
                    RETRY_DELAY
                }
            };
            sleep(rest).await;
            let took = CATCH_UP_FACTOR * (self.clock.now() - began);
            self.max_span_ms = MIN_SPAN_MS.max(u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        }
    }

    /// Runs one retention round, which trims each message log of each host.
    pub(super) async fn round(&self) -> Result<RetentionRoundStats, StoreError> {
        let began = self.clock.now();
        let mut round = RetentionRoundStats::default();
        let mut outcome = Ok(());
        for (host, config) in self.hosts.snapshot().iter() {
            outcome = self
                .trim_host(host, config.retention_limits(), &mut round)
                .await;
            if outcome.is_err() {
                break;
            }
        }
        let ended = if outcome.is_ok() {
            RetentionRoundResult::Done
        } else {
            RetentionRoundResult::Failed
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
        let RetentionRoundStats {
            logs,
            removed,
            lost,
            held_back,
        } = round;
        if held_back > 0 {
            tracing::warn!(
                logs = held_back,
                "many days of archived messages expired at once and are being removed gradually; check the system clock"
            );
        }
        if removed + lost > 0 {
            tracing::info!(
                logs,
                removed,
                lost,
                seconds = took.as_secs(),
                "removed expired archived and offline messages"
            );
        }
        Ok(round)
    }

    async fn trim_host(
        &self,
        host: &str,
        kept: MessageRetentionLimits,
        round: &mut RetentionRoundStats,
    ) -> Result<(), StoreError> {
        let mut after: Option<String> = None;
        loop {
            let logs = self
                .log
                .list_logs(host, after.as_deref(), LOGS_PER_PAGE)
                .await?;
            let Some(last) = logs.last() else {
                return Ok(());
            };
            after = last.local().map(str::to_owned);
            for account in &logs {
                self.trim_account(account, kept, round).await?;
                round.logs += 1;
            }
        }
    }

    /// Removes the expired messages from one account's message log, in small batches.
    async fn trim_account(
        &self,
        account: &BareJid,
        kept: MessageRetentionLimits,
        round: &mut RetentionRoundStats,
    ) -> Result<(), StoreError> {
        let (now, reach) = (
            self.clock.unix_millis(),
            self.capped_now(account, kept).await?,
        );
        if now > reach {
            self.metrics.held_back.increment();
            round.held_back += 1;
        }
        let retention = MessageRetention {
            now: now.min(reach),
            max_archived_age: kept.max_archived_age_ms,
            max_archived_rows: kept.max_messages,
            max_owed_age: kept.max_undelivered_age_ms,
        };
        loop {
            let RetentionOutcome {
                removed,
                lost,
                has_more: more,
            } = self.log.trim(account, retention, ROWS_PER_STEP).await?;
            self.metrics
                .rows
                .of(ExpiredMessageKind::Archived)
                .add(removed as u64);
            self.metrics
                .rows
                .of(ExpiredMessageKind::Undelivered)
                .add(lost as u64);
            // Count each expired offline message as both accepted and lost. It was already counted as done when it was
            // stored, so counting only the loss would break the metrics' invariant `accepted = done + lost`.
            self.delivery_metrics.count_accepted(lost as u64);
            self.delivery_metrics
                .count_lost(MessageLossReason::Expired, lost as u64);
            round.removed += removed;
            round.lost += lost;
            if lost > 0 {
                let days = kept.max_undelivered_age_ms / (24 * 60 * 60 * 1000);
                tracing::warn!(%account, lost, days, "undelivered offline messages expired and were dropped");
            }
            sleep(STEP_PAUSE).await;
            if !more {
                return Ok(());
            }
        }
    }

    /// Returns the latest time that may be used as "now" when deleting an account's expired messages: `max_span_ms`
    /// after its oldest message expires. This cap keeps a clock jump from deleting all messages at once.
    async fn capped_now(
        &self,
        account: &BareJid,
        kept: MessageRetentionLimits,
    ) -> Result<u64, StoreError> {
        let reach = |first: StoredMessageId, age: u64| {
            first
                .time()
                .saturating_add(age)
                .saturating_add(self.max_span_ms)
        };
        let span = self.log.span(account).await?;
        let archived = span.map(|span| reach(span.first, kept.max_archived_age_ms));
        let owed = match kept.max_undelivered_age_ms {
            u64::MAX => None,
            age => {
                let owed = self.log.list_owed(account, None, 1).await?;
                owed.first().map(|row| reach(row.id, age))
            }
        };
        Ok(archived.into_iter().chain(owed).min().unwrap_or(u64::MAX))
    }
}

// === impl RetentionMetrics ===

impl RetentionMetrics {
    pub(super) fn register(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            rows: registry.counters(
                "archive_trimmed_rows_total",
                "Stored messages deleted by the age or size limit. The label says why the message \
                 had been stored. `archived`: for the archive. `owed`: as an offline message, \
                 which no client ever received.",
            ),
            rounds: registry.counters(
                "archive_trim_rounds_total",
                "Retention rounds, by result. Each round deletes old messages from all archives.",
            ),
            held_back: registry.counter(
                "archive_trims_held_back_total",
                "Times that many days of an archive's messages expired at once, so only the oldest \
                 were deleted. This safeguard keeps a jump of the system clock from emptying the \
                 archive. Check the clock.",
            ),
            duration: registry.gauge(
                "archive_trim_duration_seconds",
                "Duration of the last retention round, which deletes old messages from all \
                 archives.",
            ),
            finished: registry.gauge(
                "archive_trim_finished_timestamp_seconds",
                "Unix time at which the last retention round (deletion of old messages) finished.",
            ),
        })
    }
}

fn whole_seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

impl fmt::Debug for RetentionTaskContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RetentionTaskContext")
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}

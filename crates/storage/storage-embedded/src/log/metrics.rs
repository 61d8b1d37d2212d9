//! The metrics of the message log.

use std::time::Duration;

use rookery_telemetry::{
    Counter, CounterFamily, Gauge, GaugeFamily, Histogram, MetricRegistry, label,
};

label! {
    /// Metric label for a part of the message log: its segment files or its index.
    pub(crate) enum MessageLogPartLabel("part") {
        /// The segment files, which hold the messages.
        Log = "log",
        /// The SQLite index of the segment files.
        Index = "index",
    }
}

label! {
    /// Why a write to the message log failed, as a metric label.
    pub(crate) enum WriteFailureReason("reason") {
        /// The disk is full.
        Full = "full",
        /// The file system is read-only, or permission was denied.
        ReadOnly = "read_only",
        /// Appends are blocked: the index cannot be written, so the buffer of unindexed changes has filled up.
        Index = "index",
        /// Any other I/O error.
        Other = "other",
    }
}

/// Handles to the message log's metrics.
#[derive(Clone, Debug)]
pub(crate) struct MessageLogMetrics {
    rows: Counter,
    commits: Histogram,
    unindexed: Gauge,
    pub(crate) up: GaugeFamily<MessageLogPartLabel>,
    pub(crate) failures: CounterFamily<WriteFailureReason>,
    pub(crate) index_failures: Counter,
    pub(crate) syncs: Counter,
    /// Duration of the write in progress, in seconds, as of the last health check.
    pub(crate) write_seconds: Gauge,
    /// Length of the writer's queue.
    pub(crate) queued_writes: Gauge,
    /// Length of the readers' queue.
    pub(crate) queued_reads: Gauge,
}

// === impl MessageLogMetrics ===

impl MessageLogMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
            rows: registry.counter(
                "message_log_rows_total",
                "Messages appended to the message log (archive and offline storage), counted once \
                 for each account that stores them.",
            ),
            commits: registry.histogram(
                "message_log_commit_duration_seconds",
                "Time to durably write one batch to the message log, which holds archived and \
                 offline messages.",
            ),
            unindexed: registry.gauge(
                "message_log_unindexed",
                "Message log records that are not yet indexed.",
            ),
            up: registry.gauges(
                "message_log_up",
                "1 if the message log or its index is writable. 0 after a failed write or a disk stall of 10 seconds.",
            ),
            failures: registry.counters(
                "message_log_failures_total",
                "Failed writes of the message log, by reason. `full`: the disk is full. \
                 `read_only`: read-only file system, or permission denied. `index`: writes are \
                 blocked because the log's index cannot be written.",
            ),
            index_failures: registry.counter(
                "message_log_index_failures_total",
                "Failed writes of the message log index.",
            ),
            syncs: registry.counter(
                "message_log_syncs_total",
                "Syncs of the message log to disk.",
            ),
            write_seconds: registry.gauge(
                "message_log_writing_seconds",
                "Time that the current message log write has been waiting for the disk.",
            ),
            queued_writes: registry.gauge(
                "message_log_queue_writes",
                "Operations queued for the message log writer.",
            ),
            queued_reads: registry.gauge(
                "message_log_queue_reads",
                "Operations queued for the message log readers.",
            ),
        }
    }

    /// Records a commit: its number of messages, its duration, and the number of records not yet indexed.
    pub(crate) fn committed(&self, rows: u64, duration: Duration, unindexed: usize) {
        self.rows.add(rows);
        self.commits.observe(duration);
        self.unindexed
            .set(i64::try_from(unindexed).unwrap_or(i64::MAX));
    }
}

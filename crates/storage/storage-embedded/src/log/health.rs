//! Health of the message log writer: the result of the last write, and stall detection.

use std::io;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_storage::StoreError;
use tokio::time::Instant;

use super::failure;
use super::journal::JournalError;
use super::metrics::{MessageLogMetrics, MessageLogPartLabel, WriteFailureReason};

/// A write that takes longer than this fails the health check.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Tracks whether the message log can be written.
#[derive(Debug)]
pub(crate) struct MessageLogHealth {
    state: Mutex<LogHealthState>,
    metrics: MessageLogMetrics,
}

#[derive(Debug, Default)]
struct LogHealthState {
    failure: Option<StoreError>,
    /// Start time of the write in progress.
    write_started: Option<Instant>,
    /// Whether the write in progress has already been logged as stalled, so that it is logged only once.
    stalled: bool,
}

/// A failed write to the message log, with the `reason` label under which the metrics count it.
#[derive(Debug)]
pub(crate) struct LogWriteError {
    reason: WriteFailureReason,
    pub(crate) error: StoreError,
}

// === impl MessageLogHealth ===

impl MessageLogHealth {
    /// Starts in the healthy state.
    pub(crate) fn new(metrics: MessageLogMetrics) -> Self {
        for part in [MessageLogPartLabel::Log, MessageLogPartLabel::Index] {
            metrics.up.of(part).set(1);
        }
        Self {
            state: Mutex::default(),
            metrics,
        }
    }

    /// Fails if the message log cannot be written. Called every second.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        let mut state = self.state.lock();
        if let Some(failure) = &state.failure {
            return Err(failure.clone());
        }
        let time = state.write_started.map(|since| since.elapsed());
        let seconds = time.unwrap_or_default().as_secs();
        let writing = i64::try_from(seconds).unwrap_or(i64::MAX);
        self.metrics.write_seconds.set(writing);
        if seconds < STALL_TIMEOUT.as_secs() {
            return Ok(());
        }
        if !state.stalled {
            tracing::error!(
                seconds,
                "the message log cannot write: the disk is not responding, so new messages wait"
            );
            self.metrics.up.of(MessageLogPartLabel::Log).set(0);
            state.stalled = true;
        }
        Err(StoreError::Unavailable(format!(
            "the disk has not responded for {seconds} seconds"
        )))
    }

    /// Records the start of a write.
    pub(crate) fn record_write_start(&self) {
        self.state.lock().write_started = Some(Instant::now());
    }

    /// Records the result of writing a commit group or of probing the disk.
    pub(crate) fn record_result(&self, result: Result<(), &LogWriteError>) {
        let mut state = self.state.lock();
        state.write_started = None;
        let was_well = state.failure.is_none() && !std::mem::take(&mut state.stalled);
        match result {
            Ok(()) => {
                state.failure = None;
                if !was_well {
                    tracing::info!("the message log is writable again");
                }
            }
            Err(LogWriteError { reason, error }) => {
                if state.failure.is_none() {
                    tracing::error!(
                        %error,
                        "the message log cannot write: new messages are not stored; check the disk"
                    );
                }
                self.metrics.failures.of(*reason).increment();
                state.failure = Some(error.clone());
            }
        }
        if was_well != result.is_ok() {
            self.metrics
                .up
                .of(MessageLogPartLabel::Log)
                .set(i64::from(result.is_ok()));
        }
    }

    /// Counts a disk sync of the message log in the metrics.
    pub(crate) fn count_sync(&self) {
        self.metrics.syncs.increment();
    }
}

// === impl LogWriteError ===

impl LogWriteError {
    /// Wraps a disk error.
    pub(crate) fn of_io(error: io::Error) -> Self {
        Self {
            reason: WriteFailureReason::of(error.kind()),
            error: failure::of_io(error),
        }
    }

    /// Wraps a failure to write the index. Such a failure blocks appends once the buffer of
    /// unindexed changes is full.
    pub(crate) fn of_index(error: StoreError) -> Self {
        Self {
            reason: WriteFailureReason::Index,
            error,
        }
    }

    /// Wraps a segment file error if the disk caused it. Returns `None` otherwise, for example for an oversized record.
    pub(crate) fn of_journal(error: &JournalError) -> Option<Self> {
        match error {
            JournalError::Io(io) if io.kind() != io::ErrorKind::FileTooLarge => Some(Self {
                reason: WriteFailureReason::of(io.kind()),
                error: StoreError::Unavailable(io.to_string()),
            }),
            _ => None,
        }
    }
}

impl WriteFailureReason {
    fn of(kind: io::ErrorKind) -> Self {
        match kind {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full,
            io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied => Self::ReadOnly,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;

    fn assert_metric(registry: &MetricRegistry, line: &str) {
        let text = registry.render();
        assert!(
            text.lines().any(|one| one == line),
            "{line} is not in {text}"
        );
    }

    #[test]
    fn a_full_disk_is_reported_until_a_write_succeeds() {
        let registry = MetricRegistry::new();
        let health = MessageLogHealth::new(MessageLogMetrics::register(&registry));
        let full = LogWriteError::of_io(io::ErrorKind::StorageFull.into());
        health.record_result(Err(&full));
        health.record_result(Err(&full));
        assert_eq!(health.check(), Err(full.error));
        assert_metric(&registry, "rookery_message_log_up{part=\"log\"} 0");
        assert_metric(
            &registry,
            "rookery_message_log_failures_total{reason=\"full\"} 2",
        );
        health.record_result(Ok(()));
        assert_eq!(health.check(), Ok(()));
        assert_metric(&registry, "rookery_message_log_up{part=\"log\"} 1");
    }

    #[test]
    fn a_stalled_disk_is_reported_while_the_write_is_pending() {
        let registry = MetricRegistry::new();
        let health = MessageLogHealth::new(MessageLogMetrics::register(&registry));
        health.record_write_start();
        assert_eq!(health.check(), Ok(()));
        health.state.lock().write_started = Instant::now().checked_sub(STALL_TIMEOUT);
        assert!(health.check().is_err());
        assert_metric(&registry, "rookery_message_log_writing_seconds 10");
        assert_metric(&registry, "rookery_message_log_up{part=\"log\"} 0");
        health.record_result(Ok(()));
        assert_eq!(health.check(), Ok(()));
        assert_metric(&registry, "rookery_message_log_up{part=\"log\"} 1");
    }
}

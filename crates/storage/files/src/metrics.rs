//! Metrics of file uploads.

use rookery_telemetry::{Counter, CounterFamily, Gauge, MetricRegistry, label};
use rookery_telemetry::{Fault, FaultMonitor};

label! {
    /// Outcome of a slot request or an upload.
    pub(crate) enum UploadOutcome("outcome") {
        /// The file was stored.
        Stored = "stored",
        /// The file exceeds the maximum size.
        TooLarge = "too_large",
        /// The account's total or daily quota would be exceeded.
        Quota = "quota",
        /// The slot had expired, the upload did not match it or was interrupted, or the account had too many uploads
        /// waiting.
        Refused = "refused",
        /// The directory or bucket failed.
        Failed = "failed",
    }
}

/// The metrics of the upload service.
#[derive(Clone, Debug)]
pub(crate) struct UploadMetrics {
    pub(crate) reads: FaultMonitor,
    pub(crate) writes: FaultMonitor,
    pub(crate) loss: FaultMonitor,
    pub(crate) uploads: CounterFamily<UploadOutcome>,
    pub(crate) received: Counter,
    pub(crate) expired: Counter,
    pub(crate) pending_deletions: Gauge,
}

// === impl UploadMetrics ===

impl UploadMetrics {
    /// Counts an upload that the directory or bucket has failed.
    pub(crate) fn count_failure(&self, error: impl std::fmt::Display) {
        self.uploads.of(UploadOutcome::Failed).increment();
        self.writes.failed(error);
    }

    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        Self {
            reads: FaultMonitor::of(registry, Fault::FileReads),
            writes: FaultMonitor::of(registry, Fault::FileWrites),
            loss: FaultMonitor::of(registry, Fault::FilesLost),
            uploads: registry.counters(
                "uploads_total",
                "File uploads, by outcome. `quota`: over the account's total or daily quota. \
                 `refused`: the upload slot had expired or did not match, the upload was \
                 interrupted, or the account had too many uploads waiting. `failed`: the directory \
                 or bucket failed.",
            ),
            received: registry.counter("upload_bytes_total", "Bytes of files uploaded by users."),
            expired: registry.counter(
                "uploads_expired_total",
                "Uploaded files removed because they expired.",
            ),
            pending_deletions: registry.gauge(
                "upload_deletions_pending",
                "Deleted accounts whose uploaded files this node has yet to remove.",
            ),
        }
    }
}

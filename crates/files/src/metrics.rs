//! What is counted about files.

use rookery_telemetry::{Counter, CounterFamily, Gauge, Registry, label};

label! {
    /// What came of a request for a place for a file, or of the file.
    pub(crate) enum Outcome("outcome") {
        /// The file is there.
        Stored = "stored",
        /// It is larger than files may be.
        TooLarge = "too_large",
        /// The account has, or has sent, as much as it may.
        Quota = "quota",
        /// It came too late, was not what was announced, broke off, or its account had too many uploads waiting.
        Refused = "refused",
        /// The directory or bucket failed.
        Failed = "failed",
    }
}

/// The metrics of this crate.
#[derive(Clone, Debug)]
pub(crate) struct Metrics {
    pub(crate) uploads: CounterFamily<Outcome>,
    pub(crate) received: Counter,
    pub(crate) expired: Counter,
    pub(crate) pending_deletions: Gauge,
}

// === impl Metrics ===

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> Self {
        Self {
            uploads: registry.counters("uploads_total", "What comes of files that users send?"),
            received: registry.counter("upload_bytes_total", "How much do users send as files?"),
            expired: registry.counter(
                "uploads_expired_total",
                "How many files were removed because their time was over?",
            ),
            pending_deletions: registry.gauge(
                "upload_deletions_pending",
                "Deleted accounts whose uploaded files this node has yet to remove.",
            ),
        }
    }
}

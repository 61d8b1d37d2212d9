//! Metrics of file reloads.

use crate::family::GaugeFamily;
use crate::label;
use crate::registry::MetricRegistry;

label! {
    /// The kind of reloaded files.
    pub enum ReloadedFileKind("files") {
        /// The configuration.
        Settings = "settings",
        /// The configured certificates.
        Certificates = "certificates",
        /// The block lists.
        BlockLists = "block_lists",
    }
}

/// Gauges for the result of the last reload and the time of the last successful one.
#[derive(Clone, Debug)]
pub struct ReloadMetrics {
    successful: GaugeFamily<ReloadedFileKind>,
    success_at: GaugeFamily<ReloadedFileKind>,
}

// === impl ReloadMetrics ===

impl ReloadMetrics {
    /// Returns the registry's shared reload metrics.
    pub fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            successful: registry.gauges(
                "config_last_reload_successful",
                "1 if the last reload of these files succeeded.",
            ),
            success_at: registry.gauges(
                "config_last_reload_success_timestamp_seconds",
                "Unix time of the last successful reload of these files.",
            ),
        })
    }

    /// Records a successful reload at `now`, in Unix seconds.
    pub fn record_success(&self, files: ReloadedFileKind, now: i64) {
        self.successful.of(files).set(1);
        self.success_at.of(files).set(now);
    }

    /// Records a failed reload.
    pub fn record_failure(&self, files: ReloadedFileKind) {
        self.successful.of(files).set(0);
    }
}

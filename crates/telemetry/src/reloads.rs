//! Metrics of file reloads.

use crate::family::GaugeFamily;
use crate::label;
use crate::registry::Registry;

label! {
    /// The kind of reloaded files.
    pub enum FileKind("files") {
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
pub struct Reloads {
    successful: GaugeFamily<FileKind>,
    success_at: GaugeFamily<FileKind>,
}

// === impl Reloads ===

impl Reloads {
    /// Returns the registry's shared reload metrics.
    pub fn of(registry: &Registry) -> Self {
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
    pub fn all_good(&self, files: FileKind, now: i64) {
        self.successful.of(files).set(1);
        self.success_at.of(files).set(now);
    }

    /// Records a failed reload.
    pub fn something_bad(&self, files: FileKind) {
        self.successful.of(files).set(0);
    }
}

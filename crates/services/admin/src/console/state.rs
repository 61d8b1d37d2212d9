//! The console's state on one node, and the task that maintains it.

use rookery_telemetry::MetricRegistry;

use super::editors::OptionField;
use super::history::{self, LoadHistory};
use super::jobs::{self, Jobs};
use crate::executor::AdminOperations;

/// The console's load history, background jobs and latest audit entries. They are kept only in memory.
#[derive(Debug)]
pub struct ConsoleState {
    pub(super) history: LoadHistory,
    pub(super) jobs: Jobs,
    /// The newest first.
    pub(crate) audit: parking_lot::Mutex<std::collections::VecDeque<crate::operations::AuditEntry>>,
    pub(super) process_metrics: fn() -> String,
    pub(super) host_options: fn() -> Vec<OptionField>,
}

impl ConsoleState {
    /// Creates the state. `process_metrics` renders the `process_*` metrics as Prometheus text, and `host_options`
    /// describes the options of a host.
    pub fn new(
        registry: &MetricRegistry,
        process_metrics: fn() -> String,
        host_options: fn() -> Vec<OptionField>,
    ) -> Self {
        Self {
            history: LoadHistory::default(),
            jobs: Jobs::new(registry),
            audit: parking_lot::Mutex::default(),
            process_metrics,
            host_options,
        }
    }
}

/// Records the node's load and runs the console's jobs, until it is cancelled.
pub async fn run_tasks(operations: AdminOperations) {
    tokio::join!(
        history::record(&operations.services),
        jobs::run(&operations)
    );
}

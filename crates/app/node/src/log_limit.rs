//! Resets the rate limit of log lines every minute, and counts the suppressed lines in a metric.

use std::time::Duration;

use rookery_lifecycle::{TaskScope, TaskSpawnError};
use rookery_telemetry::MetricRegistry;

const INTERVAL: Duration = Duration::from_secs(60);

pub(crate) fn start(registry: &MetricRegistry, scope: &TaskScope) -> Result<(), TaskSpawnError> {
    let suppressed = registry.counter(
        "log_lines_suppressed_total",
        "Log lines dropped because one log statement exceeded its rate limit.",
    );
    scope.spawn("log rate limit", async move {
        let mut interval = tokio::time::interval(INTERVAL);
        loop {
            interval.tick().await;
            suppressed.add(rookery_telemetry::reset_log_rate_limit());
        }
    })
}

//! Metrics of all directories. Log lines name the directory.

use rookery_auth::directory::RevocationCause;
use rookery_telemetry::{CounterFamily, Gauge, GaugeFamily, Histogram, MetricRegistry, label};
use rookery_telemetry::{Fault, FaultMonitor};

label! {
    /// How a request to a directory ended.
    pub(crate) enum RequestResult("result") {
        /// The directory said yes or no.
        Answered = "answered",
        /// The directory gave no valid answer.
        Failed = "failed",
        /// The request was not sent, because too many were ahead of it.
        Busy = "busy",
    }
}

label! {
    /// A fault that needs an operator.
    pub(crate) enum Problem("problem") {
        /// The last request failed.
        Unavailable = "unavailable",
        /// No periodic check has been complete within `recheck_seconds`.
        Overdue = "overdue",
        /// A periodic check would log out too many users.
        Held = "held",
    }
}

#[derive(Clone, Debug)]
pub(crate) struct DirectoryMetrics {
    pub(crate) monitor: FaultMonitor,
    pub(crate) requests: CounterFamily<RequestResult>,
    pub(crate) duration: Histogram,
    pub(crate) queue: Gauge,
    pub(crate) problems: GaugeFamily<Problem>,
    pub(crate) revocations: CounterFamily<RevocationCause>,
}

/// Adds 1 to a gauge until it is dropped.
#[derive(Debug)]
pub(crate) struct Raised(Gauge);

impl DirectoryMetrics {
    pub(crate) fn new(registry: &MetricRegistry) -> Self {
        Self {
monitor: FaultMonitor::of(registry, Fault::Directory),
            requests: registry.counters("directory_requests_total", "Requests to directories. `busy`: not sent, because it waited too long for its turn."),
            duration: registry.histogram("directory_request_duration_seconds", "Duration of requests to directories."),
            queue: registry.gauge("directory_queue", "Requests that wait for their turn at a directory."),
            problems: registry.gauges("directory_problems", "Directories with a problem. `unavailable`: the last request failed. `overdue`: the periodic check of users and groups is late or incomplete. `held`: it would log out too many users."),
            revocations: registry.counters("directory_revocations_total", "Accounts that a periodic check has logged out, by the directory's answer."),
        }
    }

    pub(crate) fn raise(&self, problem: Problem) -> Raised {
        Raised::new(self.problems.of(problem))
    }
}

impl Raised {
    pub(crate) fn new(gauge: &Gauge) -> Self {
        gauge.add(1);
        Self(gauge.clone())
    }
}

impl Drop for Raised {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

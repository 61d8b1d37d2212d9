//! Administration metrics.

use rookery_telemetry::{Counter, CounterFamily2, MetricRegistry, label};

use crate::error::AdminError;
use crate::operation::AnyOperation;

label! {
    /// The outcome of a request.
    pub(crate) enum AdminOutcomeLabel("code") {
        /// The operation succeeded.
        Ok = "ok",
        /// The operation was refused, forbidden or not confirmed.
        Refused = "refused",
        /// The operation failed; a retry may succeed.
        Failed = "failed",
    }
}

/// The metrics of administration requests.
#[derive(Clone, Debug)]
pub(crate) struct AdminMetrics {
    requests: CounterFamily2<AnyOperation, AdminOutcomeLabel>,
    pub(crate) postponed: Counter,
}

impl AdminMetrics {
    pub(crate) fn register(registry: &MetricRegistry) -> Self {
        // Exports the gauge of the queues before their first use.
        crate::sender_queue::SenderQueues::of(registry);
        let requests = registry.counters2(
            "admin_requests_total",
            "Administration requests, by operation and outcome. `refused`: invalid, forbidden or \
             not confirmed. `failed`: an error that a retry may overcome.",
        );
        let postponed = registry.counter("motd_postponed_total", "Checks for a message of the day that were left to a later login: the queue was full, or the store failed.");
        Self {
            requests,
            postponed,
        }
    }

    pub(crate) fn count(&self, operation: AnyOperation, error: Option<&AdminError>) {
        let code = match error {
            None => AdminOutcomeLabel::Ok,
            Some(AdminError::Failed { .. } | AdminError::NoServer) => AdminOutcomeLabel::Failed,
            Some(_) => AdminOutcomeLabel::Refused,
        };
        self.requests.of(operation, code).increment();
    }
}

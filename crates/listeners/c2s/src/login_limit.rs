//! Limit on concurrent logins. Further connections wait to be accepted, so that a login storm is served in order
//! instead of every login timing out.

use std::sync::Arc;

use rookery_telemetry::{Counter, Gauge, MetricRegistry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Semaphore that limits concurrent logins. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct ConcurrentLoginLimit {
    permits: Arc<Semaphore>,
    in_progress: Gauge,
    waits: Counter,
}

/// One slot in the limit on concurrent logins. A connection holds it from accept until it authenticates or closes.
#[derive(Debug)]
pub(crate) struct ConcurrentLoginSlot {
    in_progress: Gauge,
    _permit: Option<OwnedSemaphorePermit>,
}

// === impl ConcurrentLoginLimit ===

impl ConcurrentLoginLimit {
    pub(crate) fn new(limit: usize, registry: &MetricRegistry) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS))),
            in_progress: registry.gauge(
                "logins_in_progress",
                "Connections that have not authenticated yet.",
            ),
            waits: registry.counter(
                "login_waits_total",
                "Times that a new connection waited to be accepted because \
                 `limits.logins_in_progress` was reached.",
            ),
        }
    }

    /// Waits for a free slot in the limit on concurrent logins.
    pub(crate) async fn enter(&self) -> ConcurrentLoginSlot {
        let turns = Arc::clone(&self.permits);
        if turns.available_permits() == 0 {
            self.waits.increment();
        }
        let permit = turns.acquire_owned().await;
        self.in_progress.add(1);
        ConcurrentLoginSlot {
            in_progress: self.in_progress.clone(),
            // The semaphore is never closed, so this is always `Some`.
            _permit: permit.ok(),
        }
    }
}

impl Drop for ConcurrentLoginSlot {
    fn drop(&mut self) {
        self.in_progress.add(-1);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn login_over_the_limit_waits_for_a_free_permit() {
        let registry = MetricRegistry::new();
        let login_limit = ConcurrentLoginLimit::new(1, &registry);
        let first = login_limit.enter().now_or_never().unwrap();
        let mut second = Box::pin(login_limit.enter());
        assert!((&mut second).now_or_never().is_none());
        drop(first);
        let second = second.now_or_never();
        assert!(second.is_some());
        let text = registry.render();
        for line in [
            "rookery_logins_in_progress 1",
            "rookery_login_waits_total 1",
        ] {
            assert!(text.contains(line), "{line} is not in {text}");
        }
    }
}

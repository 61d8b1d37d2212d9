//! The state of each service that users notice: the one source of the health report, the console and the alerts.
//!
//! A subsystem reports its attempts to a [`FaultMonitor`]. The node calls [`ServiceHealth::evaluate`] once a second.

mod attempts;
mod fault;

use std::fmt::Display;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::{Gauge, LabeledMetric, MetricLabel as _, MetricRegistry};
use attempts::{Attempt, Attempts};
pub use fault::{Fault, Service};

/// Maximum characters of an error text.
const MAX_DETAIL_CHARS: usize = 300;

/// The faults of one node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ServiceHealth {
    monitors: Arc<[FaultMonitor]>,
    degraded: LabeledMetric<Gauge, Fault>,
    since: LabeledMetric<Gauge, Fault>,
}

/// Collects the evidence for one [`Fault`]. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct FaultMonitor(Arc<MonitorState>);

#[derive(Debug, Default)]
struct MonitorState {
    attempts: Mutex<Attempts>,
    /// Keeps successes away from the lock.
    needs_successes: AtomicBool,
    /// The time of the last evaluation.
    now: AtomicU64,
}

/// A fault that is present.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Degradation {
    /// The service and the cause.
    pub fault: Fault,
    /// In Unix milliseconds.
    pub since: u64,
    /// The latest error, which may be empty.
    pub detail: String,
}

impl ServiceHealth {
    /// Returns the registry's instance.
    pub fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            monitors: Fault::ALL.iter().map(|_| FaultMonitor::default()).collect(),
            degraded: registry.family(
                "service_degraded",
                "1 while a service fails for users on this node, by cause. `rookery node health` has the details.",
            ),
            since: registry.family(
                "service_degraded_timestamp_seconds",
                "Unix time since which a service fails for users on this node; 0 if it works.",
            ),
        })
    }

    /// The monitor of a fault.
    pub fn monitor(&self, fault: Fault) -> FaultMonitor {
        self.monitors
            .get(fault as usize)
            .cloned()
            .unwrap_or_default()
    }

    /// Updates the states and the metrics, and logs each change. `now` is in Unix milliseconds.
    pub fn evaluate(&self, now: u64) {
        for (&fault, FaultMonitor(state)) in Fault::ALL.iter().zip(&*self.monitors) {
            state.now.store(now, Ordering::Relaxed);
            let mut attempts = state.attempts.lock();
            let before = attempts.since();
            attempts.evaluate(fault.threshold(), now);
            let since = attempts.since();
            state
                .needs_successes
                .store(attempts.needs_successes(), Ordering::Relaxed);
            self.degraded.get(fault).set(since.is_some().into());
            self.since
                .get(fault)
                .set(i64::try_from(since.unwrap_or(0) / 1000).unwrap_or(0));
            let (service, cause) = (fault.service().value(), fault.cause());
            match (before, since) {
                (None, Some(_)) => tracing::warn!(
                    service,
                    cause,
                    detail = attempts.detail,
                    "a service is degraded: {}",
                    fault.text()
                ),
                (Some(_), None) => tracing::info!(service, cause, "a service works again"),
                _ => {}
            }
        }
    }

    /// The faults that are present.
    pub fn degradations(&self) -> Vec<Degradation> {
        let present = |(&fault, monitor): (&Fault, &FaultMonitor)| {
            let attempts = monitor.0.attempts.lock();
            Some(Degradation {
                fault,
                since: attempts.since()?,
                detail: attempts.detail.clone(),
            })
        };
        Fault::ALL
            .iter()
            .zip(&*self.monitors)
            .filter_map(present)
            .collect()
    }
}

impl FaultMonitor {
    /// Returns the registry's monitor of a fault.
    pub fn of(registry: &MetricRegistry, fault: Fault) -> Self {
        ServiceHealth::of(registry).monitor(fault)
    }

    /// Records an attempt that has succeeded.
    #[inline]
    pub fn succeeded(&self) {
        if self.0.needs_successes.load(Ordering::Relaxed) {
            self.add(None, None);
        }
    }

    /// Records an attempt that has failed through no fault of a client or a remote server.
    pub fn failed(&self, error: impl Display) {
        self.add(None, Some(&error));
    }

    /// Records an attempt that has failed, perhaps through the fault of `party`. One party degrades no service.
    pub fn failed_for(&self, party: impl Hash, error: impl Display) {
        let mut hasher = DefaultHasher::new();
        party.hash(&mut hasher);
        self.add(Some(hasher.finish()), Some(&error));
    }

    /// Records whether the fault is known to be present, whatever the attempts show.
    pub fn set(&self, error: Option<impl Display>) {
        let mut attempts = self.0.attempts.lock();
        attempts.is_known = error.is_some();
        if let Some(error) = error {
            attempts.detail = shorten(&error);
        }
    }

    /// Counts every failure as the server's own until the next success, as after a change of its certificate.
    pub fn require_success(&self) {
        self.0.attempts.lock().unproven_at = Some(self.0.now.load(Ordering::Relaxed));
        self.0.needs_successes.store(true, Ordering::Relaxed);
    }

    fn add(&self, party: Option<u64>, error: Option<&dyn Display>) {
        let (at, detail) = (self.0.now.load(Ordering::Relaxed), error.map(shorten));
        let mut attempts = self.0.attempts.lock();
        attempts.add(Attempt {
            party,
            at,
            has_failed: detail.is_some(),
        });
        if let Some(detail) = detail {
            attempts.detail = detail;
            self.0.needs_successes.store(true, Ordering::Relaxed);
        }
    }
}

fn shorten(error: &dyn Display) -> String {
    error.to_string().chars().take(MAX_DETAIL_CHARS).collect()
}

//! The threads: workers (actix arbiters) for connections and sessions, and the control runtime for everything else.

use std::fs;
use std::time::Duration;

use actix_rt::{Arbiter, ArbiterHandle};
use rookery_lifecycle::{Clock, TaskScope, boot_time};
use rookery_telemetry::{CardinalityLimitedMetric, DurationGauge, Histogram, MetricRegistry};
use rookery_web::ThreadHeartbeats;
use tokio::runtime::{Builder, Runtime};
use tokio::time::Instant;

use crate::error::NodeError;
use rookery_config::RookeryConfig;

/// The interval of each thread's heartbeat.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// How often the node measures how long a task waits for a thread of Tokio's blocking pool.
const BLOCKING_PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// A heartbeat this late means that the process was stalled.
const STALL_THRESHOLD: Duration = Duration::from_secs(2);

/// The worker threads (actix arbiters) that run connections and sessions.
#[derive(Debug, Default)]
pub(crate) struct WorkerThreads {
    arbiters: Vec<Arbiter>,
}

/// The metrics that a worker thread updates with each heartbeat.
struct WorkerThreadMetrics {
    lag: Histogram,
    busy: DurationGauge,
    /// The thread's CPU time at the last heartbeat, and when that was.
    last: (Duration, Instant),
}

/// Builds the runtime for work that must neither block a worker thread nor wait for one: the store, password hashing,
/// HTTP, listeners.
///
/// # Errors
/// When its threads cannot be started.
pub fn control_runtime(config: &RookeryConfig) -> Result<Runtime, NodeError> {
    let threads = match config.runtime.control_threads {
        0 => processors().max(2),
        threads => threads,
    };
    let mut builder = Builder::new_multi_thread();
    builder
        .worker_threads(threads)
        .thread_name("control")
        .enable_all();
    builder.build().map_err(NodeError::Threads)
}

/// Raises the open-file limit to the hard limit, since each connection needs a descriptor.
pub(crate) fn raise_open_file_limit() {
    match rlimit::increase_nofile_limit(u64::MAX) {
        Ok(limit) => tracing::debug!(limit, "raised the limit of open files"),
        Err(error) => {
            tracing::warn!(%error, "the limit of open files cannot be raised; the current limit caps the number of connections");
        }
    }
}

/// The names of the threads with heartbeats: the worker threads, then the control runtime.
pub(crate) fn names(config: &RookeryConfig) -> Vec<String> {
    let arbiters = (0..count(config)).map(|index| format!("arbiter-{index}"));
    arbiters.chain(["control".to_owned()]).collect()
}

/// Starts two tasks on the control runtime: its heartbeat, and a probe that measures how long work
/// waits for a blocking thread. The heartbeat is reported under the last name in [`names`].
pub(crate) fn start_control_heartbeat(
    config: &RookeryConfig,
    heartbeats: &ThreadHeartbeats,
    clock: &Clock,
    registry: &MetricRegistry,
    scope: &TaskScope,
) -> Result<(), NodeError> {
    let lag = registry.histogram(
        "runtime_blocking_lag_seconds",
        "Time that blocking work, such as file I/O, waits for a thread.",
    );
    let beat = run_heartbeat(count(config), heartbeats.clone(), clock.clone(), None);
    scope.spawn("heartbeat", beat)?;
    Ok(scope.spawn("blocking work", measure_blocking_lag(lag, clock.clone()))?)
}

/// Periodically measures how long an empty task waits for a blocking thread.
#[expect(clippy::infinite_loop, reason = "the task is cancelled at shutdown")]
async fn measure_blocking_lag(lag: Histogram, clock: Clock) {
    loop {
        tokio::time::sleep(BLOCKING_PROBE_INTERVAL).await;
        let (asked, there) = (clock.now(), clock.clone());
        if let Ok(begun) = tokio::task::spawn_blocking(move || there.now()).await {
            lag.observe(begun.duration_since(asked));
        }
    }
}

// === impl WorkerThreads ===

impl WorkerThreads {
    /// Starts the worker threads and their heartbeats. Must be called within an actix system.
    pub(crate) fn start(
        config: &RookeryConfig,
        heartbeats: &ThreadHeartbeats,
        clock: &Clock,
        registry: &MetricRegistry,
    ) -> Self {
        let lag = registry.histogram(
            "runtime_scheduling_lag_seconds",
            "How late timers fire on the worker threads. High values mean that a worker thread is \
             blocked.",
        );
        let arbiters: Vec<Arbiter> = (0..count(config)).map(|_| Arbiter::new()).collect();
        let names = names(config);
        let names: Vec<&str> = names
            .iter()
            .take(arbiters.len())
            .map(String::as_str)
            .collect();
        let busy: CardinalityLimitedMetric<DurationGauge, ()> = registry.by_name(
            "runtime_worker_busy_ratio",
            "Fraction of the last second that each worker thread was busy.",
            "worker",
            &names,
        );
        for (index, (arbiter, name)) in arbiters.iter().zip(names).enumerate() {
            let pulse = WorkerThreadMetrics {
                lag: lag.clone(),
                busy: busy.of(name).get(()).clone(),
                last: (Duration::ZERO, clock.now()),
            };
            let beat = run_heartbeat(index, heartbeats.clone(), clock.clone(), Some(pulse));
            if !arbiter.spawn(beat) {
                tracing::error!(
                    index,
                    "a worker thread exited during start-up; this is a bug"
                );
            }
        }
        Self { arbiters }
    }

    pub(crate) fn handles(&self) -> Vec<ArbiterHandle> {
        self.arbiters.iter().map(Arbiter::handle).collect()
    }

    /// Stops the worker threads and joins them.
    pub(crate) fn stop(self) {
        for arbiter in &self.arbiters {
            arbiter.stop();
        }
        for arbiter in self.arbiters {
            if arbiter.join().is_err() {
                tracing::error!("a worker thread has panicked; this is a bug");
            }
        }
    }
}

/// Periodically records a heartbeat for the current thread, so that the health checks notice if the thread hangs.
#[expect(
    clippy::infinite_loop,
    reason = "the task ends with its thread, or is cancelled at shutdown"
)]
async fn run_heartbeat(
    thread: usize,
    heartbeats: ThreadHeartbeats,
    clock: Clock,
    mut pulse: Option<WorkerThreadMetrics>,
) {
    loop {
        let (due, since) = (clock.now() + HEARTBEAT_INTERVAL, boot_time());
        tokio::time::sleep_until(due).await;
        let now = clock.now();
        heartbeats.beat(thread, now);
        if let Some(pulse) = &mut pulse {
            pulse.lag.observe(now.duration_since(due));
            pulse.measure(cpu_time(), now);
            continue;
        }
        let late = boot_time().saturating_sub(since + HEARTBEAT_INTERVAL);
        if late >= STALL_THRESHOLD {
            let seconds = late.as_secs();
            tracing::warn!(
                seconds,
                "this server was stalled: its process was frozen, its machine slept, or it got no CPU time"
            );
        }
    }
}

/// This thread's CPU time, according to the kernel.
fn cpu_time() -> Duration {
    let line = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = line.split(' ').next().and_then(|first| first.parse().ok());
    Duration::from_nanos(nanoseconds.unwrap_or_default())
}

// === impl WorkerThreadMetrics ===

impl WorkerThreadMetrics {
    /// Updates the metric for the share of time that this thread spent on the CPU since its last heartbeat.
    fn measure(&mut self, cpu_time: Duration, now: Instant) {
        let (before, since) = self.last;
        let (worked, passed) = (cpu_time.saturating_sub(before), now.duration_since(since));
        self.last = (cpu_time, now);
        if !passed.is_zero() {
            let ratio = worked.as_secs_f64() / passed.as_secs_f64();
            self.busy.set(Duration::from_secs_f64(ratio.min(1.0)));
        }
    }
}

fn count(config: &RookeryConfig) -> usize {
    match config.runtime.arbiters {
        0 => processors(),
        arbiters => arbiters,
    }
}

fn processors() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

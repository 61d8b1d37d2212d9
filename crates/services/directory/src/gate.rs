//! Bounds the concurrency, rate and duration of the requests to one directory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_auth::directory::{DirectoryError, Purpose};
use rookery_lifecycle::TaskScope;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

use crate::config::DirectoryConfig;
use crate::metrics::{DirectoryMetrics, Problem, Raised, RequestResult};
use crate::source::{Answer, failure};

/// How long a request waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// After a pause, the requests of this much time may be sent at once.
const BURST: Duration = Duration::from_millis(100);
/// After this many timeouts in a row, one request at a time tries the directory, and the others fail at once.
const TIMEOUTS_UNTIL_PROBING: u32 = 3;

pub(crate) struct Gate {
    name: String,
    /// The permits for logins, recipients, periodic checks and groups.
    lanes: [Arc<Semaphore>; 4],
    probe: Arc<Semaphore>,
    interval: Duration,
    next_start: Mutex<Instant>,
    timeout: Duration,
    timeouts: AtomicU32,
    outage: Mutex<Option<Raised>>,
    scope: TaskScope,
    pub(crate) metrics: DirectoryMetrics,
}

impl Gate {
    pub(crate) fn new(
        config: &DirectoryConfig,
        scope: TaskScope,
        metrics: DirectoryMetrics,
    ) -> Arc<Self> {
        Arc::new(Self {
            name: config.name.clone(),
            lanes: [1, 4, 2, 4]
                .map(|part| Arc::new(Semaphore::new(config.concurrent_requests.div_ceil(part)))),
            probe: Arc::new(Semaphore::new(1)),
            interval: Duration::from_secs(1) / config.requests_per_second.max(1),
            next_start: Mutex::new(Instant::now()),
            timeout: config.timeout(),
            timeouts: AtomicU32::new(0),
            outage: Mutex::default(),
            scope,
            metrics,
        })
    }

    /// Runs a request in its turn, for at most `limit`. A started request runs to its end even if the caller leaves, so
    /// that a client cannot make the node drop connections or processes.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        purpose: Purpose,
        limit: Duration,
        request: BoxFuture<'static, Answer<T>>,
    ) -> Answer<T> {
        let permits = self.enter(purpose).await?;
        let (gate, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        let task = async move {
            let start = Instant::now();
            let answer = timeout(limit, request).await.unwrap_or_else(|_| {
                Err(failure(format!("no answer within {} s", limit.as_secs())))
            });
            // Logins may work while a list of groups is slow or cut off. The periodic check reports that.
            if purpose != Purpose::Groups {
                gate.record(answer.as_ref().err(), start.elapsed());
            }
            drop((permits, sender.send(answer)));
        };
        self.scope
            .spawn("directory request", task)
            .map_err(failure)?;
        receiver.await.unwrap_or_else(|_| {
            let error = failure("the answer cannot be read");
            self.record(Some(&error), Duration::ZERO);
            Err(error)
        })
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.outage.lock().is_some()
    }

    /// Ends a reported outage that no request has confirmed for this long.
    pub(crate) fn forget_outage(&self, age: Duration) {
        if self.next_start.lock().elapsed() > age {
            self.outage.lock().take();
        }
    }

    async fn enter(&self, purpose: Purpose) -> Answer<[Option<OwnedSemaphorePermit>; 2]> {
        let _queued = Raised::new(&self.metrics.queue);
        let [logins, recipients, rechecks, groups] = &self.lanes;
        let lane = match purpose {
            Purpose::Login => logins,
            Purpose::Recipient => recipients,
            Purpose::Recheck => rechecks,
            Purpose::Groups => groups,
        };
        let Ok(Ok(permit)) = timeout(MAX_WAIT, Arc::clone(lane).acquire_owned()).await else {
            self.metrics.requests.of(RequestResult::Busy).increment();
            return Err(failure("too many requests wait for the directory"));
        };
        let is_silent = self.timeouts.load(Ordering::Relaxed) >= TIMEOUTS_UNTIL_PROBING;
        let Ok(probe) = is_silent
            .then(|| Arc::clone(&self.probe).try_acquire_owned())
            .transpose()
        else {
            self.metrics.requests.of(RequestResult::Failed).increment();
            return Err(failure("the directory's last requests have timed out"));
        };
        let now = Instant::now();
        let start = {
            let mut next = self.next_start.lock();
            let start = now.checked_sub(BURST).unwrap_or(now).max(*next);
            if start > now + MAX_WAIT {
                self.metrics.requests.of(RequestResult::Busy).increment();
                return Err(failure("requests_per_second is reached"));
            }
            *next = start + self.interval;
            start
        };
        if start > now {
            sleep_until(start).await;
        }
        Ok([Some(permit), probe])
    }

    fn record(&self, error: Option<&DirectoryError>, duration: Duration) {
        self.metrics.duration.observe(duration);
        if error.is_some() && duration >= self.timeout {
            self.timeouts.fetch_add(1, Ordering::Relaxed);
        } else {
            self.timeouts.store(0, Ordering::Relaxed);
        }
        let result = error.map_or(RequestResult::Answered, |_| RequestResult::Failed);
        self.metrics.requests.of(result).increment();
        let outage = error.map(|_| self.metrics.raise(Problem::Unavailable));
        let before = std::mem::replace(&mut *self.outage.lock(), outage);
        match (before, error) {
            (None, Some(error)) => {
                tracing::warn!(directory = self.name, %error, "a request to a directory has failed; such logins get a temporary failure");
            }
            (Some(_), None) => tracing::info!(directory = self.name, "a directory answers again"),
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;
    use rookery_telemetry::MetricRegistry;

    use super::*;

    fn gate(requests_per_second: u32) -> Arc<Gate> {
        let config = DirectoryConfig {
            requests_per_second,
            ..DirectoryConfig::default()
        };
        Gate::new(
            &config,
            TaskScope::new("test", tokio::runtime::Handle::current(), 100),
            DirectoryMetrics::new(&MetricRegistry::new()),
        )
    }

    async fn request(gate: &Arc<Gate>, purpose: Purpose, seconds: u64) -> Answer<Instant> {
        let work = async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(Instant::now())
        };
        gate.run(purpose, gate.timeout, Box::pin(work)).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_storm_reaches_the_directory_at_the_configured_rate() {
        let (gate, start) = (gate(50), Instant::now());
        let answers = join_all((0..1000).map(|_| request(&gate, Purpose::Login, 0))).await;
        let within = |seconds| {
            answers
                .iter()
                .flatten()
                .filter(|at| **at < start + Duration::from_secs(seconds))
                .count()
        };
        assert_eq!((within(1), within(10)), (50, 500));
        assert!(answers[999].is_err() && !gate.is_failing());
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_recipients_do_not_delay_logins() {
        let (gate, start) = (gate(1000), Instant::now());
        let flood = join_all((0..30).map(|_| request(&gate, Purpose::Recipient, 1)));
        let (_, login) = tokio::join!(flood, request(&gate, Purpose::Login, 0));
        assert!(login.unwrap() - start < Duration::from_millis(10));
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_directory_gets_one_request_at_a_time_until_it_answers() {
        let gate = gate(1000);
        let successes = async |seconds| {
            join_all((0..5).map(|_| request(&gate, Purpose::Login, seconds)))
                .await
                .iter()
                .flatten()
                .count()
        };
        assert_eq!((successes(60).await, gate.is_failing()), (0, true));
        assert_eq!((successes(1).await, gate.is_failing()), (1, false));
        assert_eq!(successes(1).await, 5);
    }
}

//! The harness shared by all scenarios: logins and the measurement window.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Barrier, Semaphore};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until, timeout};

use crate::error::BenchError;
use crate::latency::LatencyHistogram;
use crate::options::BenchOptions;
use crate::payload;
use crate::process::ProcessTree;
use crate::progress::BenchProgress;
use crate::report::WallAndCpuTime;
use crate::session::{BenchSession, LoginContext};

/// How often a client checks, after the measurement, whether all stanzas have arrived.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options, clock and login state that all benchmark scenarios share.
#[derive(Clone, Debug)]
pub(crate) struct BenchHarness {
    pub(crate) login: Arc<LoginContext>,
    pub(crate) progress: BenchProgress,
    /// A random id that distinguishes the stanzas of this benchmark run from those of other runs.
    pub(crate) run_id: u32,
    /// The instant from which the send times in benchmark stanzas are counted.
    epoch: Instant,
}

/// The period of a benchmark in which results are measured. It follows the warm-up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MeasurementWindow {
    pub(crate) warm_up_from: Instant,
    pub(crate) from: Instant,
    pub(crate) until: Instant,
    /// Stanzas not received by this time count as lost.
    pub(crate) deadline: Instant,
}

/// An optional limit on logins started per second.
#[derive(Debug)]
struct LoginRateLimiter(Option<tokio::time::Interval>);

/// Generates a random id for this benchmark run.
fn run() -> Result<u32, BenchError> {
    let mut bytes = [0; 4];
    getrandom::fill(&mut bytes).map_err(|error| std::io::Error::other(error.to_string()))?;
    Ok(u32::from_be_bytes(bytes) % payload::RUN_ID_LIMIT)
}

// === impl BenchHarness ===

impl BenchHarness {
    pub(crate) fn new(options: BenchOptions) -> Result<Self, BenchError> {
        Ok(Self {
            login: Arc::new(LoginContext::new(options)?),
            progress: BenchProgress::default(),
            run_id: run()?,
            epoch: Instant::now(),
        })
    }

    /// A harness of the same run whose logins use these options and bind `resource`.
    pub(crate) fn for_device(
        &self,
        resource: &'static str,
        options: BenchOptions,
    ) -> Result<Self, BenchError> {
        let mut login = LoginContext::new(options)?;
        login.resource = resource;
        Ok(Self {
            login: Arc::new(login),
            ..self.clone()
        })
    }

    pub(crate) fn options(&self) -> &BenchOptions {
        &self.login.options
    }

    /// Converts an instant to nanoseconds since the load generator started.
    pub(crate) fn nanoseconds(&self, at: Instant) -> u64 {
        u64::try_from((at - self.epoch).as_nanos()).unwrap_or(u64::MAX)
    }

    /// The time elapsed since a timestamp, which is in nanoseconds since the load generator started.
    pub(crate) fn since(&self, nanoseconds: u64, now: Instant) -> Duration {
        Duration::from_nanos(self.nanoseconds(now).saturating_sub(nanoseconds))
    }

    /// Logs these accounts in. Returns the sessions in the same order, and the login latencies.
    pub(crate) async fn log_in(
        &self,
        accounts: impl Iterator<Item = u32>,
    ) -> Result<(Vec<BenchSession>, LatencyHistogram), BenchError> {
        let parallel = usize::try_from(self.options().parallel).unwrap_or(1);
        let permits = Arc::new(Semaphore::new(parallel));
        let mut pace = LoginRateLimiter::new(self.options().login_rate);
        let mut logins = JoinSet::new();
        let mut sessions = Vec::new();
        let mut latency = LatencyHistogram::new();
        for index in accounts {
            pace.wait().await;
            let harness = self.clone();
            // The semaphore is never closed, so this cannot fail.
            let Ok(permit) = permits.clone().acquire_owned().await else {
                break;
            };
            logins.spawn(async move {
                let begun = Instant::now();
                let session = harness.login.log_in(index).await?;
                drop(permit);
                harness.progress.count(1);
                Ok::<_, BenchError>((index, session, begun.elapsed()))
            });
            while let Some(done) = logins.try_join_next() {
                let (index, session, took) = done??;
                latency.record(took);
                sessions.push((index, session));
            }
        }
        while let Some(done) = logins.join_next().await {
            let (index, session, took) = done??;
            latency.record(took);
            sessions.push((index, session));
        }
        sessions.sort_unstable_by_key(|(index, _)| *index);
        let sessions = sessions.into_iter().map(|(_, session)| session).collect();
        Ok((sessions, latency))
    }

    /// Runs a setup step on every session, `--parallel` at a time, and returns the sessions in the same order.
    ///
    /// `step` gets a session with its position. Afterwards the session discards its input until all steps are done.
    pub(crate) async fn prepare<F>(
        &self,
        sessions: Vec<BenchSession>,
        step: impl Fn(u32, BenchSession) -> F,
    ) -> Result<Vec<BenchSession>, BenchError>
    where
        F: Future<Output = Result<BenchSession, BenchError>> + Send + 'static,
    {
        let parallel = usize::try_from(self.options().parallel).unwrap_or(1);
        let permits = Arc::new(Semaphore::new(parallel));
        let all_done = Arc::new(Barrier::new(sessions.len()));
        let limit = self.options().timeout();
        let mut tasks = JoinSet::new();
        for (index, session) in (0..).zip(sessions) {
            let (permits, all_done) = (permits.clone(), all_done.clone());
            let step = step(index, session);
            tasks.spawn(async move {
                let permit = permits.acquire().await;
                let mut session = timeout(limit, step)
                    .await
                    .map_err(|_| BenchError::Timeout)??;
                drop(permit);
                session.discard_until(all_done.wait()).await?;
                Ok::<_, BenchError>((index, session))
            });
        }
        let mut sessions = Vec::new();
        while let Some(done) = tasks.join_next().await {
            sessions.push(done??);
        }
        sessions.sort_unstable_by_key(|(index, _)| *index);
        Ok(sessions.into_iter().map(|(_, session)| session).collect())
    }

    /// Starts the warm-up now, and returns the measurement period that follows it.
    pub(crate) fn window(&self) -> MeasurementWindow {
        let options = self.options();
        let warm_up_from = Instant::now();
        let from = warm_up_from + Duration::from_secs(options.warm_up);
        let until = from + Duration::from_secs(options.seconds);
        let deadline = until + Duration::from_secs(options.settle);
        MeasurementWindow {
            warm_up_from,
            from,
            until,
            deadline,
        }
    }

    /// Waits until the measurement period ends, and returns the wall-clock and CPU time used during that period.
    pub(crate) async fn measure(
        &self,
        window: MeasurementWindow,
    ) -> Result<WallAndCpuTime, BenchError> {
        sleep_until(window.from).await;
        let begun = self.mark()?;
        sleep_until(window.until).await;
        begun.used(self)
    }

    /// Records the current wall-clock and CPU times as the start of a measurement.
    pub(crate) fn mark(&self) -> Result<MeasurementStartTimes, BenchError> {
        Ok(MeasurementStartTimes {
            at: Instant::now(),
            server: self.server().map(ProcessTree::cpu).transpose()?,
            generator: ProcessTree::new(&[std::process::id()]).cpu()?,
        })
    }

    /// The server's processes, if `--pid` names any.
    fn server(&self) -> Option<ProcessTree<'_>> {
        let pids = &self.options().pids;
        (!pids.is_empty()).then(|| ProcessTree::new(pids))
    }

    /// Resident memory of the server.
    pub(crate) fn memory(&self) -> Result<u64, BenchError> {
        self.server().map_or(Ok(0), ProcessTree::memory)
    }

    /// Closes all sessions cleanly, `--parallel` at a time.
    pub(crate) async fn close_sessions(
        &self,
        sessions: Vec<BenchSession>,
    ) -> Result<(), BenchError> {
        let parallel = usize::try_from(self.options().parallel).unwrap_or(1);
        let mut leaving = JoinSet::new();
        for session in sessions {
            let login = self.login.clone();
            leaving.spawn(async move { session.close(&login.options).await });
            if leaving.len() >= parallel {
                leaving.join_next().await.transpose()?.transpose()?;
            }
        }
        while let Some(left) = leaving.join_next().await {
            left??;
        }
        Ok(())
    }
}

/// The wall-clock and CPU times at the start of a measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MeasurementStartTimes {
    at: Instant,
    server: Option<Duration>,
    generator: Duration,
}

// === impl MeasurementStartTimes ===

impl MeasurementStartTimes {
    /// The wall-clock and CPU time used since the measurement started.
    pub(crate) fn used(self, harness: &BenchHarness) -> Result<WallAndCpuTime, BenchError> {
        let now = harness.mark()?;
        let server = now.server.zip(self.server);
        Ok(WallAndCpuTime {
            time: now.at - self.at,
            server: server.map(|(now, then)| now.saturating_sub(then)),
            generator: now.generator.saturating_sub(self.generator),
        })
    }
}

// === impl MeasurementWindow ===

impl MeasurementWindow {
    pub(crate) fn contains(&self, at: Instant) -> bool {
        self.from <= at && at < self.until
    }

    /// When a client that only waits for input must next check whether the run is over.
    pub(crate) fn wake_at(&self, now: Instant) -> Instant {
        if now < self.until {
            self.until
        } else {
            self.deadline.min(now + DRAIN_POLL_INTERVAL)
        }
    }

    #[cfg(test)]
    pub(crate) fn one_second() -> Self {
        let from = Instant::now();
        let until = from + Duration::from_secs(1);
        Self {
            warm_up_from: from,
            from,
            until,
            deadline: until,
        }
    }
}

// === impl LoginRateLimiter ===

impl LoginRateLimiter {
    fn new(rate: Option<u32>) -> Self {
        Self(rate.map(|rate| {
            let mut interval = interval(Duration::from_secs(1) / rate.max(1));
            interval.set_missed_tick_behavior(MissedTickBehavior::Burst);
            interval
        }))
    }

    async fn wait(&mut self) {
        if let Some(interval) = &mut self.0 {
            interval.tick().await;
        }
    }
}

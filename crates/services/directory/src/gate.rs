//! Bounds the concurrency, rate and duration of the requests to one directory.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_auth::directory::{DirectoryError, Purpose};
use rookery_lifecycle::TaskScope;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until, timeout};

use crate::config::DirectoryConfig;
use crate::lane::{Lane, Place, Sender, Usage};
use crate::metrics::{DirectoryMetrics, Problem, Raised, RequestResult};
use crate::source::{Answer, failure};

/// How long a request waits for its turn.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// After a pause, the requests of this much time may be sent at once.
const BURST: Duration = Duration::from_millis(100);
/// A request that fails or is refused after this time is slow.
const SLOW: Duration = Duration::from_secs(1);

pub(crate) struct Gate {
    name: String,
    /// The lanes for logins, recipients, periodic checks and groups.
    lanes: [Lane; 4],
    interval: Duration,
    next_start: Mutex<Instant>,
    timeout: Duration,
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
        let places = |part| config.concurrent_requests.div_ceil(part);
        Arc::new(Self {
            name: config.name.clone(),
            lanes: [
                Lane::for_clients(places(1)),
                Lane::for_clients(places(4)),
                Lane::for_checks(places(2)),
                Lane::for_checks(places(4)),
            ],
            interval: Duration::from_secs(1) / config.requests_per_second.max(1),
            next_start: Mutex::new(Instant::now()),
            timeout: config.timeout(),
            outage: Mutex::default(),
            scope,
            metrics,
        })
    }

    /// Runs a request that no single user has caused.
    pub(crate) async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        purpose: Purpose,
        limit: Duration,
        request: BoxFuture<'static, Answer<T>>,
    ) -> Answer<T> {
        self.run_for(Sender::default(), purpose, limit, request, |_| false)
            .await
    }

    /// Runs a request in its turn, for at most `limit`. A started request runs to its end even if the caller leaves, so
    /// that a client cannot make the node drop connections or processes.
    pub(crate) async fn run_for<T: Send + 'static>(
        self: &Arc<Self>,
        sender: Sender,
        purpose: Purpose,
        limit: Duration,
        request: BoxFuture<'static, Answer<T>>,
        is_refusal: fn(&T) -> bool,
    ) -> Answer<T> {
        let place = self.enter(purpose, &sender).await?;
        let (gate, (reply, receiver)) = (Arc::clone(self), oneshot::channel());
        let task = async move {
            let start = Instant::now();
            let answer = timeout(limit, request).await.unwrap_or_else(|_| {
                Err(failure(format!("no answer within {} s", limit.as_secs())))
            });
            let (lane, duration) = (gate.lane(purpose), start.elapsed());
            let usage = match &answer {
                Err(_) if duration >= gate.timeout => Usage::TimedOut,
                _ if duration >= SLOW && answer.as_ref().map_or(true, is_refusal) => Usage::Slow,
                _ => Usage::Fair,
            };
            let is_expected = usage == Usage::TimedOut && lane.is_slow(&sender);
            lane.record(&sender, usage);
            // Logins may work while a list of groups is slow or cut off. The periodic check reports that.
            if purpose != Purpose::Groups {
                gate.record(answer.as_ref().err(), duration, is_expected);
            }
            drop((place, reply.send(answer)));
        };
        self.scope
            .spawn("directory request", task)
            .map_err(failure)?;
        receiver.await.unwrap_or_else(|_| {
            let error = failure("the answer cannot be read");
            self.record(Some(&error), Duration::ZERO, false);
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

    fn lane(&self, purpose: Purpose) -> &Lane {
        let [logins, recipients, rechecks, groups] = &self.lanes;
        match purpose {
            Purpose::Login => logins,
            Purpose::Recipient => recipients,
            Purpose::Recheck => rechecks,
            Purpose::Groups => groups,
        }
    }

    async fn enter(&self, purpose: Purpose, sender: &Sender) -> Answer<Place> {
        let (lane, _queued) = (self.lane(purpose), Raised::new(&self.metrics.queue));
        // Clients that wait hold places in the node's own limits. A periodic check would only skip accounts.
        let is_pointless =
            lane.is_silent() && matches!(purpose, Purpose::Login | Purpose::Recipient);
        let wait = if is_pointless {
            Duration::ZERO
        } else {
            MAX_WAIT
        };
        let Ok(Some(place)) = timeout(wait, lane.enter(sender)).await else {
            let (result, problem) = if lane.is_silent() || lane.is_slow(sender) {
                (
                    RequestResult::Failed,
                    "the directory's last requests have timed out",
                )
            } else {
                (
                    RequestResult::Busy,
                    "too many requests wait for the directory",
                )
            };
            self.metrics.requests.of(result).increment();
            return Err(failure(problem));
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
        Ok(place)
    }

    /// Counts a request. One more timeout for a slow sender `is_expected`, and shows no outage.
    fn record(&self, error: Option<&DirectoryError>, duration: Duration, is_expected: bool) {
        self.metrics.duration.observe(duration);
        let result = error.map_or(RequestResult::Answered, |_| RequestResult::Failed);
        self.metrics.requests.of(result).increment();
        if is_expected {
            return;
        }
        match error {
            Some(error) => self.metrics.monitor.failed(error),
            None => self.metrics.monitor.succeeded(),
        }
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
    async fn no_request_waits_for_a_silent_directory() {
        let gate = gate(1000);
        let run = async |count, seconds| {
            let start = Instant::now();
            let one = async || {
                request(&gate, Purpose::Login, seconds)
                    .await
                    .map_err(|_| start.elapsed().as_secs())
            };
            let results = join_all((0..count).map(|_| one())).await;
            results
                .into_iter()
                .filter_map(Result::err)
                .collect::<Vec<_>>()
        };
        assert_eq!((run(16, 60).await, gate.is_failing()), (vec![5; 16], true));
        assert_eq!(run(20, 60).await, [vec![5; 16], vec![0; 4]].concat());
        assert_eq!((run(1, 1).await.len(), gate.is_failing()), (0, false));
        assert_eq!(run(50, 1).await.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_periodic_check_gets_past_names_that_time_out() {
        let gate = gate(1000);
        let check = |seconds| request(&gate, Purpose::Recheck, seconds);
        join_all([60; 16].map(check)).await;
        let answers = join_all([60; 8].into_iter().chain([0]).map(check)).await;
        assert!(answers[8].is_ok());
    }

    async fn login(gate: &Arc<Gate>, name: String, address: u8, seconds: u64) -> Answer<bool> {
        let sender = Sender {
            account: Some(rookery_stanza::BareJid::from_prepared(&format!(
                "{name}@example.org"
            ))),
            address: Some([192, 0, 2, address].into()),
        };
        let work = async move {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            Ok(seconds == 0)
        };
        gate.run_for(
            sender,
            Purpose::Login,
            gate.timeout,
            Box::pin(work),
            |is_right| !is_right,
        )
        .await
    }

    /// A device that tries one of `names` names again and again, each of which takes `seconds` to refuse.
    async fn keep_trying(gate: &Arc<Gate>, device: usize, names: usize, seconds: u64) {
        for attempt in 0.. {
            let name = format!("slow{}", (attempt * 300 + device) % names);
            drop(login(gate, name, 1, seconds).await);
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
    }

    async fn log_in_others(gate: &Arc<Gate>, address: u8, case: &str) {
        let start = Instant::now();
        for user in 0..60 {
            tokio::time::sleep(Duration::from_secs(1)).await;
            let asked = Instant::now();
            let answer = login(gate, format!("user{user}"), address, 0).await;
            assert_eq!(answer, Ok(true), "{case}, user {user}");
            // Only the first slow requests, which nothing has announced, cause a wait.
            assert!(asked.elapsed() < SLOW || asked - start < MAX_WAIT, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn slow_requests_do_not_shut_out_other_senders() {
        // The slow devices have the address 1.
        for (devices, names, seconds, others_address) in [
            (3, 1, 8, 1),
            (100, 1, 8, 1),
            (30, 30, 8, 1),
            (30, 30, 4, 1),
            (100, usize::MAX, 8, 2),
        ] {
            let (gate, case) = (gate(1000), format!("{devices} devices, {names} names"));
            tokio::select! {
                _ = join_all((0..devices).map(|it| keep_trying(&gate, it, names, seconds))) => unreachable!(),
                () = log_in_others(&gate, others_address, &case) => {}
            }
        }
    }
}

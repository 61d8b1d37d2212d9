//! The probe's metrics, and the HTTP listener that serves them.

use std::fmt;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use rookery_telemetry::{
    CounterFamily2, DynamicLabelMetric, Gauge, HistogramFamily, MetricLabel as _, MetricRegistry,
    label,
};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Limits of the listener.
const MAX_CONNECTIONS: usize = 32;
const MAX_REQUEST_BYTES: u64 = 16 * 1024;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

label! {
    /// A step of a round.
    pub(super) enum Step("step") {
        /// Connects, verifies the certificate, and logs in.
        Login = "login",
        /// Sends a message from one account to the other.
        Message = "message",
        /// Posts in a room.
        Room = "room",
        /// Uploads and fetches a file.
        Upload = "upload",
    }
}

label! {
    /// The result of a step.
    enum StepResult("result") {
        /// It has worked in time.
        Ok = "ok",
        /// It has not.
        Failed = "failed",
    }
}

pub(super) struct ProbeMetrics {
    registry: MetricRegistry,
    success: DynamicLabelMetric<Gauge, ()>,
    steps: CounterFamily2<Step, StepResult>,
    duration: HistogramFamily<Step>,
    last_round: Gauge,
}

impl ProbeMetrics {
    pub(super) fn new() -> Self {
        let registry = MetricRegistry::new();
        Self {
            success: registry.dynamic_family(
                "probe_success",
                "1 if the step worked in the last round. Absent if it did not run.",
                "step",
            ),
            steps: registry.counters2("probe_steps_total", "Steps of the probe, by result."),
            duration: registry.histograms(
                "probe_duration_seconds",
                "Duration of the probe's successful steps.",
            ),
            last_round: registry.gauge(
                "probe_last_round_timestamp_seconds",
                "Unix time at which the probe's last round ended.",
            ),
            registry,
        }
    }

    pub(super) fn record(&self, round: &[(Step, Result<Duration, String>)], now: u64) {
        let states: Vec<_> = round
            .iter()
            .map(|(step, it)| (step.value(), it.is_ok().into()))
            .collect();
        self.success.set_all(&states);
        for (step, outcome) in round {
            let result = outcome
                .as_ref()
                .map_or(StepResult::Failed, |_| StepResult::Ok);
            self.steps.of(*step, result).increment();
            if let Ok(duration) = outcome {
                self.duration.of(*step).observe(*duration);
            }
        }
        self.last_round
            .set(i64::try_from(now / 1000).unwrap_or(i64::MAX));
    }

    /// Answers every request with the metrics. Never returns.
    pub(super) async fn serve(&self, listener: TcpListener) {
        let sockets = stream::repeat(()).then(|()| listener.accept());
        let answered = sockets.for_each_concurrent(MAX_CONNECTIONS, |accepted| async {
            match accepted {
                // The scraper reports a failed request.
                Ok((socket, _)) => drop(timeout(REQUEST_TIMEOUT, self.answer(socket)).await),
                Err(_) => sleep(ACCEPT_RETRY).await,
            }
        });
        answered.await;
    }

    async fn answer(&self, mut socket: TcpStream) -> std::io::Result<()> {
        let mut lines = BufReader::new((&mut socket).take(MAX_REQUEST_BYTES)).lines();
        while lines.next_line().await?.is_some_and(|it| !it.is_empty()) {}
        let body = self.registry.render();
        let head = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain; version=0.0.4\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        socket.write_all((head + &body).as_bytes()).await
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.value())
    }
}

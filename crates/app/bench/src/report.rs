//! The results of a benchmark, as a table or JSON.

use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use crate::error::BenchError;
use crate::latency::{LatencyHistogram, LatencyPercentiles};
use crate::ledger::DeliveryCounts;
use crate::options::{BenchCommand, BenchOptions, BenchScenario};
use crate::pacing::Pacing;

/// The results of a benchmark.
#[derive(Clone, Debug, Serialize)]
pub struct BenchReport {
    /// The name of the scenario.
    pub scenario: &'static str,
    /// The scenario's own options, if it has any.
    pub detail: String,
    /// The command-line options that the benchmark ran with.
    pub options: BenchOptions,
    /// The operation that the scenario counts, such as `messages` or `logins`.
    pub unit: &'static str,
    /// How many operations (messages, logins, …) completed during the measurement.
    pub done: u64,
    /// The length of the measurement, in seconds.
    pub seconds: f64,
    /// Completed operations per second.
    pub per_second: f64,
    /// The latency of one operation, in milliseconds.
    pub latency_ms: Option<LatencyPercentiles>,
    /// Percentiles of the worst message latency in each room, in milliseconds. They show how long rooms stall, for
    /// example while they move to another node.
    pub pauses_ms: Option<LatencyPercentiles>,
    /// How far the load generator fell behind its sending schedule with `--rate`, in milliseconds.
    pub generator_late_ms: Option<LatencyPercentiles>,
    /// The server's CPU time in milliseconds per 1000 operations (messages, logins, …).
    pub server_cpu_ms_per_1000: Option<f64>,
    /// The load generator's CPU time in milliseconds per 1000 operations (messages, logins, …).
    pub generator_cpu_ms_per_1000: Option<f64>,
    /// The server's resident memory with idle sessions, as measured by the `idle` scenario.
    pub memory: Option<IdleSessionMemory>,
    /// The server's resident memory with sessions that await resumption, as measured by the `away` scenario.
    pub away: Option<DetachedSessionMemory>,
    /// Delivery counts of the whole benchmark, including the warm-up and the final wait for late stanzas. `None` if the
    /// scenario does not number its stanzas.
    pub balance: Option<DeliveryCounts>,
    /// The results of the `phones` scenario for each kind of action.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<ActionReport>,
}

/// The results for one kind of action in the `phones` scenario.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct ActionReport {
    /// The kind of action, such as `chat`.
    pub name: &'static str,
    /// How many actions completed during the measurement.
    pub done: u64,
    /// The time until the last recipient received the action, in milliseconds.
    pub latency_ms: Option<LatencyPercentiles>,
    /// Delivery counts of the whole benchmark.
    pub balance: DeliveryCounts,
}

/// The server's resident memory at each stage of the `idle` scenario.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct IdleSessionMemory {
    /// Resident bytes before the logins.
    pub before: u64,
    /// Resident bytes with all sessions connected.
    pub with_sessions: u64,
    /// Resident bytes after the logouts.
    pub after: u64,
    /// Resident bytes per idle session.
    pub per_session: u64,
}

/// The server's resident memory at each stage of the `away` scenario, in which clients drop their connections and their
/// sessions await resumption.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct DetachedSessionMemory {
    /// Resident bytes before the logins.
    pub before: u64,
    /// Resident bytes while the clients were connected.
    pub connected: u64,
    /// Resident bytes after the clients dropped their connections.
    pub lost: u64,
    /// Resident bytes with messages queued for the disconnected sessions that await resumption.
    pub full: u64,
    /// Resident bytes per disconnected session that awaits resumption.
    pub per_session: u64,
    /// Resident bytes per queued message.
    pub per_message: u64,
}

/// Wall-clock and CPU time used in the measurement window.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WallAndCpuTime {
    pub(crate) time: Duration,
    pub(crate) server: Option<Duration>,
    pub(crate) generator: Duration,
}

// === impl BenchReport ===

impl BenchReport {
    pub(crate) fn new(
        command: &BenchCommand,
        unit: &'static str,
        done: u64,
        used: WallAndCpuTime,
    ) -> Self {
        let per_1000 = |time: Duration| (done > 0).then(|| time.as_secs_f64() * 1e6 / float(done));
        let seconds = used.time.as_secs_f64();
        let detail = match command.scenario {
            BenchScenario::Chat {
                in_flight,
                rate,
                body,
            } => format!("{}, bodies of {body} bytes", Pacing::new(in_flight, rate)),
            BenchScenario::Phones {
                in_flight,
                rate,
                size,
                ..
            }
            | BenchScenario::Rooms {
                in_flight,
                rate,
                size,
                ..
            } => format!("{}, rooms of {size}", Pacing::new(in_flight, rate)),
            BenchScenario::Presence => format!("{} contacts", command.options.contacts),
            _ => String::new(),
        };
        Self {
            scenario: command.scenario.name(),
            detail,
            options: command.options.clone(),
            unit,
            done,
            seconds,
            per_second: if seconds > 0.0 {
                float(done) / seconds
            } else {
                0.0
            },
            latency_ms: None,
            pauses_ms: None,
            generator_late_ms: None,
            server_cpu_ms_per_1000: used.server.and_then(per_1000),
            generator_cpu_ms_per_1000: per_1000(used.generator),
            memory: None,
            away: None,
            balance: None,
            actions: Vec::new(),
        }
    }

    pub(crate) fn with_latency(mut self, latency: &LatencyHistogram) -> Self {
        self.latency_ms = latency.percentiles();
        self
    }

    pub(crate) fn with_pauses(mut self, pauses: &LatencyHistogram) -> Self {
        self.pauses_ms = pauses.percentiles();
        self
    }

    pub(crate) fn with_delivery_counts(mut self, balance: DeliveryCounts) -> Self {
        self.balance = Some(balance);
        self
    }

    /// Whether no stanza was lost, duplicated, reordered or bounced.
    pub fn is_clean(&self) -> bool {
        self.balance.is_none_or(|balance| balance.is_clean())
    }

    /// Formats the report as JSON.
    pub fn json(&self) -> Result<String, BenchError> {
        let mut text = serde_json::to_string_pretty(self)?;
        text.push('\n');
        Ok(text)
    }

    /// Formats the report as a table.
    pub fn table(&self) -> String {
        let mut rows = vec![
            (
                "scenario",
                format!("{} {}", self.scenario, self.detail)
                    .trim()
                    .to_owned(),
            ),
            ("against", self.describe_target()),
            (
                self.unit,
                format!(
                    "{} in {:.2} s, {:.0}/s",
                    self.done, self.seconds, self.per_second
                ),
            ),
        ];
        let times = [
            ("latency", self.latency_ms),
            ("longest pauses", self.pauses_ms),
            ("generator late", self.generator_late_ms),
        ];
        for (name, times) in times {
            if let Some(LatencyPercentiles {
                p50,
                p99,
                p999,
                max,
            }) = times
            {
                let text = format!(
                    "p50 {p50:.3} ms, p99 {p99:.3} ms, p99.9 {p999:.3} ms, max {max:.3} ms"
                );
                rows.push((name, text));
            }
        }
        self.add_cost_rows(&mut rows);
        rows.extend(self.actions.iter().map(|it| (it.name, it.describe())));
        let mut table = String::new();
        for (name, text) in rows {
            // Writing to a `String` cannot fail.
            writeln!(table, "{name:<15} {text}").unwrap_or_default();
        }
        table
    }

    /// Adds the rows for CPU, memory and delivery counts.
    fn add_cost_rows(&self, rows: &mut Vec<(&'static str, String)>) {
        if let Some(cpu) = self.server_cpu_ms_per_1000 {
            rows.push(("server CPU", format!("{cpu:.2} ms per 1000 {}", self.unit)));
        }
        if let Some(cpu) = self.generator_cpu_ms_per_1000 {
            rows.push((
                "generator CPU",
                format!("{cpu:.2} ms per 1000 {}", self.unit),
            ));
        }
        if let Some(away) = self.away {
            let (session, message) = (float(away.per_session) / 1024.0, away.per_message);
            rows.push((
                "away",
                format!("{session:.1} KiB a session, {message} bytes a message"),
            ));
        }
        if let Some(memory) = self.memory {
            let IdleSessionMemory {
                before,
                with_sessions,
                after,
                per_session,
            } = memory;
            let [before, with, after] =
                [before, with_sessions, after].map(|bytes| float(bytes) / 1_048_576.0);
            let each = float(per_session) / 1024.0;
            rows.push(("memory", format!("{each:.1} KiB a session")));
            rows.push((
                "",
                format!(
                    "{before:.1} MiB before, {with:.1} MiB with, {after:.1} MiB after the sessions"
                ),
            ));
        }
        if let Some(balance) = self.balance {
            rows.push(("sent", balance.sent.to_string()));
            rows.push(("received", balance.received.to_string()));
            rows.push(("faults", describe_faults(balance)));
        }
    }

    fn describe_target(&self) -> String {
        let BenchOptions {
            server,
            domain,
            mode,
            mechanism,
            users,
            ..
        } = &self.options;
        format!(
            "{domain} at {server}, {mode:?}, {}, {users} accounts",
            mechanism.name()
        )
    }
}

// === impl ActionReport ===

impl ActionReport {
    fn describe(&self) -> String {
        let mut parts = vec![format!("{} actions", self.done)];
        if let Some(LatencyPercentiles { p50, p99, .. }) = self.latency_ms {
            parts.push(format!("p50 {p50:.3} ms, p99 {p99:.3} ms"));
        }
        if !self.balance.is_clean() {
            parts.push(describe_faults(self.balance));
        }
        parts.join(", ")
    }
}

fn describe_faults(counts: DeliveryCounts) -> String {
    format!(
        "{} lost, {} repeated, {} reordered, {} refused",
        counts.lost, counts.repeated, counts.reordered, counts.refused
    )
}

#[expect(
    clippy::cast_precision_loss,
    reason = "for display only, and values stay far below 2^53"
)]
fn float(number: u64) -> f64 {
    number as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report() -> BenchReport {
        let command = BenchCommand {
            scenario: BenchScenario::Chat {
                in_flight: 10,
                rate: None,
                body: 100,
            },
            options: BenchOptions::default(),
        };
        let used = WallAndCpuTime {
            time: Duration::from_secs(2),
            server: Some(Duration::from_millis(60)),
            generator: Duration::from_millis(30),
        };
        let balance = DeliveryCounts {
            sent: 10,
            received: 9,
            lost: 1,
            ..DeliveryCounts::default()
        };
        let mut latency = LatencyHistogram::new();
        latency.record(Duration::from_millis(1));
        BenchReport::new(&command, "messages", 10_000, used)
            .with_delivery_counts(balance)
            .with_latency(&latency)
    }

    #[test]
    fn cpu_cost_is_reported_per_thousand_operations() {
        let report = report();
        assert_eq!(report.server_cpu_ms_per_1000, Some(6.0));
        assert!((report.per_second - 5_000.0).abs() < 1e-9);
        assert!(!report.is_clean());
    }

    #[test]
    fn table_and_json_report_losses_and_json_omits_the_password() {
        let report = report();
        let table = report.table();
        assert!(
            table.contains("1 lost, 0 repeated, 0 reordered, 0 refused"),
            "{table}"
        );
        assert!(table.contains("p99.9"), "{table}");
        let json = report.json().unwrap();
        assert!(
            json.contains("\"lost\": 1") && json.contains("\"p999\""),
            "{json}"
        );
        assert!(!json.contains("password"), "{json}");
    }
}

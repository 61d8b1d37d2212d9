//! Responses of the health probes. A probe depends on nothing outside the process.

use rookery_telemetry::{MetricLabel, MetricRegistry};
use tokio::time::Instant;

use crate::health::{NodeHealth, NodeLifecycleState};
use crate::{process, series};

/// Result of a probe: success or failure, and a human-readable text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    pub(crate) is_ok: bool,
    pub(crate) text: String,
}

/// Renders all metrics in the Prometheus text format.
pub(crate) fn metrics(registry: &MetricRegistry) -> String {
    let mut text = registry.render();
    text.push_str(&process::render());
    series::append(&mut text);
    text
}

/// Liveness: no thread is blocked and no fatal failure has occurred. Otherwise the process should be restarted.
pub(crate) fn live(health: &NodeHealth, now: Instant) -> ProbeResult {
    if let Some(failure) = health.failure() {
        let text = format!("failed: {failure}\n");
        return ProbeResult { is_ok: false, text };
    }
    let late = health.blocked_threads(now);
    if late.is_empty() {
        return ProbeResult {
            is_ok: true,
            text: "alive\n".to_owned(),
        };
    }
    ProbeResult {
        is_ok: false,
        text: format!("blocked: {}\n", late.join(", ")),
    }
}

/// Startup probe: succeeds once the local subsystems have started, so that a node is not killed while it waits for
/// other nodes.
pub(crate) fn started(health: &NodeHealth) -> ProbeResult {
    let state = health.state();
    ProbeResult {
        is_ok: state != NodeLifecycleState::Starting,
        text: format!("{}\n", state.value()),
    }
}

/// Readiness: the node can accept clients.
pub(crate) fn ready(health: &NodeHealth, verbose: bool) -> ProbeResult {
    let is_ok = health.is_ready();
    let mut lines: Vec<String> = Vec::new();
    if verbose {
        lines.push(format!("state {}", health.state().value()));
    }
    for (gate, open) in health.gates() {
        match (verbose, open) {
            (true, true) => lines.push(format!("gate {} open", gate.value())),
            (_, false) => lines.push(format!("gate {} shut", gate.value())),
            (false, true) => {}
        }
    }
    lines.extend(health.wait_status().current().map(|wait| wait.to_string()));
    if let Some(failure) = health.failure() {
        lines.push(format!("failed: {failure}"));
    }
    lines.push(if is_ok { "ready\n" } else { "not ready\n" }.to_owned());
    ProbeResult {
        is_ok,
        text: lines.join("\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::ReadinessGate;
    use crate::heartbeats::ThreadHeartbeats;

    fn health() -> NodeHealth {
        let heartbeats = ThreadHeartbeats::new(["arbiter-0".to_owned()], Instant::now());
        NodeHealth::new(&MetricRegistry::new(), heartbeats)
    }

    #[tokio::test(start_paused = true)]
    async fn liveness_names_the_blocked_thread() {
        let health = health();
        assert!(live(&health, Instant::now()).is_ok);
        tokio::time::advance(Duration::from_secs(16)).await;
        let answer = live(&health, Instant::now());
        assert_eq!(
            answer,
            ProbeResult {
                is_ok: false,
                text: "blocked: arbiter-0\n".to_owned()
            }
        );
    }

    #[tokio::test]
    async fn liveness_reports_a_fatal_error() {
        let health = health();
        health.fail("the disk is gone");
        let answer = live(&health, Instant::now());
        assert!(!answer.is_ok);
        assert_eq!(answer.text, "failed: the disk is gone\n");
    }

    #[tokio::test]
    async fn readiness_fails_after_a_fatal_error() {
        let health = health();
        health.enter(NodeLifecycleState::Serving);
        for (gate, _) in health.gates() {
            health.set(gate, true);
        }
        assert!(ready(&health, false).is_ok);
        health.fail("the others have given it up");
        let answer = ready(&health, false);
        assert!(!answer.is_ok);
        assert!(answer.text.contains("failed: the others have given it up"));
    }

    #[tokio::test]
    async fn readiness_names_the_gates_that_are_shut() {
        let health = health();
        health.enter(NodeLifecycleState::Serving);
        for gate in [
            ReadinessGate::Config,
            ReadinessGate::Listeners,
            ReadinessGate::Cluster,
            ReadinessGate::Certificate,
        ] {
            health.set(gate, true);
        }
        let answer = ready(&health, false);
        assert_eq!(answer.text, "gate store shut\nnot ready\n");
        assert!(ready(&health, true).text.contains("gate config open\n"));
        health.set(ReadinessGate::Store, true);
        assert_eq!(
            ready(&health, false),
            ProbeResult {
                is_ok: true,
                text: "ready\n".to_owned()
            }
        );
    }

    #[tokio::test]
    async fn startup_probe_passes_once_local_startup_is_complete() {
        let health = health();
        assert!(!started(&health).is_ok);
        health.enter(NodeLifecycleState::Joining);
        assert!(
            started(&health).is_ok,
            "peers may stay down for a long time"
        );
        assert!(!ready(&health, false).is_ok);
        health.enter(NodeLifecycleState::Serving);
        assert!(started(&health).is_ok);
        health.enter(NodeLifecycleState::Draining);
        assert!(started(&health).is_ok, "a node that drains has started");
    }
}

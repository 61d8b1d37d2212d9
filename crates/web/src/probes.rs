//! What each probe answers. A probe depends on nothing outside of the process.

use rookery_telemetry::{Label, Registry};
use tokio::time::Instant;

use crate::health::{Health, State};
use crate::{process, series};

/// An answer: whether all is well, and a text for whoever looks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Answer {
    pub(crate) well: bool,
    pub(crate) text: String,
}

/// All metrics.
pub(crate) fn metrics(registry: &Registry) -> String {
    let mut text = registry.render();
    text.push_str(&process::render());
    series::append(&mut text);
    text
}

/// Whether the process works at all; if not, it is to be killed and started again. No thread is
/// blocked, and nothing has failed for good.
pub(crate) fn live(health: &Health, now: Instant) -> Answer {
    if let Some(failure) = health.failure() {
        let text = format!("failed: {failure}\n");
        return Answer { well: false, text };
    }
    let late = health.late(now);
    if late.is_empty() {
        return Answer {
            well: true,
            text: "alive\n".to_owned(),
        };
    }
    Answer {
        well: false,
        text: format!("blocked: {}\n", late.join(", ")),
    }
}

/// Whether the start is over, as far as it depends on nobody else: a node that waits for others must not be killed for it.
pub(crate) fn started(health: &Health) -> Answer {
    let state = health.state();
    Answer {
        well: state != State::Starting,
        text: format!("{}\n", state.value()),
    }
}

/// Whether clients may be sent here.
pub(crate) fn ready(health: &Health, verbose: bool) -> Answer {
    let well = health.is_ready();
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
    lines.extend(health.wait().current().map(|wait| wait.to_string()));
    if let Some(failure) = health.failure() {
        lines.push(format!("failed: {failure}"));
    }
    lines.push(if well { "ready\n" } else { "not ready\n" }.to_owned());
    Answer {
        well,
        text: lines.join("\n"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::health::Gate;
    use crate::heartbeats::Heartbeats;

    fn health() -> Health {
        let heartbeats = Heartbeats::new(["arbiter-0".to_owned()], Instant::now());
        Health::new(&Registry::new(), heartbeats)
    }

    #[tokio::test(start_paused = true)]
    async fn liveness_names_the_blocked_thread() {
        let health = health();
        assert!(live(&health, Instant::now()).well);
        tokio::time::advance(Duration::from_secs(16)).await;
        let answer = live(&health, Instant::now());
        assert_eq!(
            answer,
            Answer {
                well: false,
                text: "blocked: arbiter-0\n".to_owned()
            }
        );
    }

    #[tokio::test]
    async fn liveness_says_what_has_failed_for_good() {
        let health = health();
        health.fail("the disk is gone");
        let answer = live(&health, Instant::now());
        assert!(!answer.well);
        assert_eq!(answer.text, "failed: the disk is gone\n");
    }

    #[tokio::test]
    async fn nobody_is_sent_to_a_node_that_has_failed_for_good() {
        let health = health();
        health.enter(State::Serving);
        for (gate, _) in health.gates() {
            health.set(gate, true);
        }
        assert!(ready(&health, false).well);
        health.fail("the others have given it up");
        let answer = ready(&health, false);
        assert!(!answer.well);
        assert!(answer.text.contains("failed: the others have given it up"));
    }

    #[tokio::test]
    async fn readiness_names_the_gates_that_are_shut() {
        let health = health();
        health.enter(State::Serving);
        for gate in [
            Gate::Config,
            Gate::Listeners,
            Gate::Cluster,
            Gate::Certificate,
        ] {
            health.set(gate, true);
        }
        let answer = ready(&health, false);
        assert_eq!(answer.text, "gate store shut\nnot ready\n");
        assert!(ready(&health, true).text.contains("gate config open\n"));
        health.set(Gate::Store, true);
        assert_eq!(
            ready(&health, false),
            Answer {
                well: true,
                text: "ready\n".to_owned()
            }
        );
    }

    #[tokio::test]
    async fn the_start_is_over_once_the_node_waits_for_nothing_of_its_own() {
        let health = health();
        assert!(!started(&health).well);
        health.enter(State::Joining);
        assert!(started(&health).well, "others may be away for long");
        assert!(!ready(&health, false).well);
        health.enter(State::Serving);
        assert!(started(&health).well);
        health.enter(State::Draining);
        assert!(started(&health).well, "a node that drains has started");
    }
}

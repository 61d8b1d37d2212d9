//! `cluster.auto_rebalance`: each node starts and stops `rookery cluster rebalance` for itself.

mod policy;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use rookery_cluster::{ClusterNode, ClusterSessionTransfer, NodeReplicationStatus};
use rookery_delivery::StanzaAdmission;
use rookery_telemetry::{GaugeFamily, MetricRegistry};
use tokio::time::{Instant, sleep};

use crate::settings::RunningSettings;
use policy::{Activity, Load, Observation, Policy, Round};

const INTERVAL: Duration = Duration::from_secs(2);
/// Counting scans the routing table, so the interval is at least this many times as long as that takes.
const COUNT_COST_FACTOR: u32 = 200;

/// Evens out this node's share of the sessions.
#[derive(Debug)]
pub(crate) struct AutoRebalance {
    node: Arc<ClusterNode>,
    sessions: ClusterSessionTransfer,
    policy: Policy,
    activity: Activity,
    /// The number of requests to rebalance after this task's last one. More mean that an operator has made one.
    requests: u64,
}

pub(crate) fn metric(registry: &MetricRegistry) -> GaugeFamily<Activity> {
    registry.gauges(
        "rebalance_state",
        "State of `cluster.auto_rebalance` on this node: 1 for the current state, 0 for the others.",
    )
}

impl AutoRebalance {
    pub(crate) fn new(node: Arc<ClusterNode>, sessions: ClusterSessionTransfer) -> Self {
        Self {
            node,
            sessions,
            policy: Policy::default(),
            activity: Activity::Off,
            requests: 0,
        }
    }

    pub(crate) async fn run(mut self, settings: RunningSettings, registry: MetricRegistry) -> ! {
        let (state, admission) = (metric(&registry), StanzaAdmission::of(&registry));
        loop {
            self.node.report_overload(admission.was_overloaded());
            let (config, mut interval) = (settings.get(), INTERVAL);
            let (activity, round) = if config.cluster.auto_rebalance {
                let wait = Duration::from_secs(config.cluster.rebalance_wait_seconds.get().into());
                let (load, took) = self.count().await;
                interval = interval.max(took * COUNT_COST_FACTOR);
                self.step(load, wait).await
            } else {
                self.policy = Policy::default();
                (Activity::Off, None)
            };
            self.apply(activity, round).await;
            state.set_only(activity);
            sleep(interval).await;
        }
    }

    async fn count(&self) -> (Load, Duration) {
        let table = Arc::clone(self.node.table());
        let counted = tokio::task::spawn_blocking(move || {
            let began = Instant::now();
            (table.serving_session_counts(), began.elapsed())
        });
        let (sessions, took) = counted.await.unwrap_or_default();
        let own = self.node.run_id();
        (Load { own, sessions }, took)
    }

    async fn step(&mut self, load: Load, wait: Duration) -> (Activity, Option<Round>) {
        let obstacle = if load.has_surplus() && !self.policy.is_paused(Instant::now()) {
            self.obstacle().await
        } else {
            None
        };
        let progress = self.sessions.rebalance_progress();
        if std::mem::replace(&mut self.requests, progress.requests) != progress.requests {
            self.policy.yield_to_operator(Instant::now());
            self.activity = Activity::Waiting;
        }
        let seen = Observation {
            load,
            obstacle,
            is_moving: progress.left > 0,
            tried: progress.tried,
        };
        self.policy.step(&seen, wait, Instant::now())
    }

    async fn obstacle(&self) -> Option<Activity> {
        let (members, nodes) = (
            self.node.table().members(),
            self.node.query_progress().await,
        );
        let any = |test: fn(&NodeReplicationStatus) -> bool| nodes.values().any(test);
        let all_serve = members.serving().count() == members.len() && nodes.len() == members.len();
        if !all_serve
            || !self.node.has_leader()
            || any(|it| it.stopping || !it.closed_gates.is_empty())
        {
            Some(Activity::Unhealthy)
        } else if any(|it| it.release != crate::build::VERSION) {
            Some(Activity::Upgrading)
        } else {
            any(|it| it.overloaded).then_some(Activity::Overloaded)
        }
    }

    async fn apply(&mut self, activity: Activity, round: Option<Round>) {
        let before = std::mem::replace(&mut self.activity, activity);
        if round.is_some() || before == Activity::Moving && activity != before {
            let age = round.map_or(0, |it| {
                u32::try_from(it.age.as_secs() + 1).unwrap_or(u32::MAX)
            });
            let rate = round.map_or(0, |it| it.rate);
            // A request to this node itself cannot fail.
            drop(
                self.sessions
                    .request_rebalance(self.node.id(), rate, age)
                    .await,
            );
            self.requests += 1;
        }
        self.node
            .report_clients_return(activity == Activity::ClientsReturn);
        if activity != before {
            log(activity);
        }
    }
}

fn log(activity: Activity) {
    match activity {
        Activity::ClientsReturn => tracing::warn!(
            "automatic rebalancing gives up, because the load balancer does not send the moved clients to the emptier \
             nodes; turn its session affinity off, and check that it knows all nodes"
        ),
        Activity::NoneMovable => tracing::info!(
            "automatic rebalancing pauses, because this node's sessions cannot resume or have just moved"
        ),
        _ => tracing::info!(state = ?activity, "automatic rebalancing changes its state"),
    }
}

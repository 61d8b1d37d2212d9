//! Shows the server's health and settings.

use rookery_telemetry::Service;

use super::ServiceState;
use super::prelude::*;
use crate::settings::Difference;

/// Show the problems, the state of each service, and each node's traffic counters.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde reads a JSON object only into braces"
)]
pub struct NodeHealth {}

/// The health of a server or a cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// What is wrong; empty if all is well.
    problems: Vec<String>,
    /// Whether each service works for users. A degraded one is also among the problems.
    #[serde(default)]
    pub services: Vec<ServiceState>,
    nodes: Vec<NodeReport>,
    /// When `rookery backup create` last succeeded.
    #[serde(default)]
    last_backup: Option<Timestamp>,
}

/// A running node. Its counters start at 0 with each restart.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct NodeReport {
    node: u64,
    version: String,
    started: Timestamp,
    /// Why the node is not ready.
    problems: Vec<String>,
    sessions: usize,
    /// The number of accepted messages.
    messages: u64,
    /// The number of login attempts.
    logins: u64,
}

/// A node's answer. Release 0.2.0 knows only the report.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeAnswer {
    #[serde(flatten)]
    report: NodeReport,
    #[serde(default)]
    faults: Vec<ServiceState>,
    #[serde(default)]
    last_backup: u64,
}

impl Operation for NodeHealth {
    type Answer = Health;
    const SPEC: OperationSpec =
        OperationSpec::read("node_health", "health", EVERYONE).command("node", "health");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Health> {
        let mut answers = cx.on_all_nodes(self).await?.rows;
        answers.sort_by_key(|it| it.report.node);
        let last_backup = answers
            .iter()
            .map(|it| it.last_backup)
            .max()
            .filter(|it| *it > 0);
        let mut unused = cx.node()?.health.unused_services();
        unused.extend(last_backup.is_none().then_some(Service::Backups));
        let (nodes, faults): (Vec<_>, Vec<_>) =
            answers.into_iter().map(|it| (it.report, it.faults)).unzip();
        let services = ServiceState::of_cluster(faults.into_iter().flatten(), &unused);
        let mut problems = match &cx.cluster {
            Some(cluster) => cluster.snapshot().await.problems(),
            None => nodes.iter().flat_map(|it| it.problems.clone()).collect(),
        };
        problems.extend(services.iter().filter_map(ServiceState::problem));
        Ok(Health {
            problems,
            services,
            nodes,
            last_backup: last_backup.map(|it| Timestamp(it * 1000)),
        })
    }
}

impl NodeQuery for NodeHealth {
    type Row = NodeAnswer;
    const NAME: &'static str = "node_health";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<NodeAnswer> {
        let metrics = node.metrics.render();
        let report = NodeReport {
            node: node.id,
            version: node.version.to_owned(),
            started: Timestamp::rounded(node.started),
            problems: node.health.problems(),
            sessions: node.sessions.count(),
            messages: total(&metrics, "rookery_messages_accepted_total"),
            logins: total(&metrics, "rookery_logins_total"),
        };
        vec![NodeAnswer {
            report,
            faults: ServiceState::of_node(node),
            last_backup: total(&metrics, "rookery_backup_last_success_timestamp_seconds"),
        }]
    }
}

/// Adds up all series of a counter in Prometheus text.
fn total(metrics: &str, name: &str) -> u64 {
    let series = metrics.lines().filter_map(|line| line.strip_prefix(name));
    let values = series.filter(|rest| rest.starts_with([' ', '{']));
    values
        .filter_map(|rest| rest.rsplit(' ').next()?.parse::<u64>().ok())
        .sum()
}

/// Compare this node's running settings with its configuration file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde reads a JSON object only into braces"
)]
pub struct CompareSettings {}

/// The comparison of the running settings with the configuration file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct SettingsComparison {
    /// The settings that differ, ordered by key.
    pub differences: Vec<Difference>,
}

impl Operation for CompareSettings {
    type Answer = SettingsComparison;
    const SPEC: OperationSpec = OperationSpec::read("compare_settings", "settings", OPERATORS);

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<SettingsComparison> {
        let settings = cx.settings.as_ref().ok_or(AdminError::NoServer)?;
        let differences = settings.differences().await.map_err(AdminError::refused)?;
        Ok(SettingsComparison { differences })
    }
}

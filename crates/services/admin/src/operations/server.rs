//! Shows the server's health and settings.

use super::prelude::*;
use crate::settings::Difference;

/// Show each node's problems and traffic counters.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::empty_structs_with_brackets,
    reason = "serde reads a JSON object only into braces"
)]
pub(super) struct NodeHealth {}

/// The health of a server or a cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(super) struct Health {
    /// What is wrong; empty if all is well.
    problems: Vec<String>,
    nodes: Vec<NodeReport>,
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

impl Operation for NodeHealth {
    type Answer = Health;
    const SPEC: OperationSpec =
        OperationSpec::read("node_health", "health", EVERYONE).command("node", "health");

    async fn run(self, cx: &OperationContext<'_>) -> AdminResult<Health> {
        let mut nodes = cx.on_all_nodes(self).await?.rows;
        nodes.sort_by_key(|it| it.node);
        let problems = match &cx.cluster {
            Some(cluster) => cluster.snapshot().await.problems(),
            None => nodes.iter().flat_map(|it| it.problems.clone()).collect(),
        };
        Ok(Health { problems, nodes })
    }
}

impl NodeQuery for NodeHealth {
    type Row = NodeReport;
    const NAME: &'static str = "node_health";

    fn answer(&self, node: &LocalNode, _: u64) -> Vec<NodeReport> {
        let metrics = node.metrics.render();
        vec![NodeReport {
            node: node.id,
            version: node.version.to_owned(),
            started: Timestamp::rounded(node.started),
            problems: node.health.problems(),
            sessions: node.sessions.count(),
            messages: total(&metrics, "rookery_messages_accepted_total"),
            logins: total(&metrics, "rookery_logins_total"),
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

//! `rookery cluster` and `rookery raft`: cluster status and leadership.

use clap::Subcommand;
use rookery_admin::cluster::Cluster;
use rookery_admin::operations::{NodeHealth, ServiceState, TransferLeader};

use crate::exit::CliError;
use crate::format::{JsonFlag, OutputFormat};
use crate::output;
use crate::overview::{self, NodeTableColumn};
use crate::rebalance::{RebalanceArgs, rebalance};
use crate::reform::reform;
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's problems, leader and nodes
    Status(JsonFlag),
    /// List the members, and which of them vote
    Members(JsonFlag),
    /// Check the cluster's health and print its problems: exit code 0 or 3; for monitoring
    ///
    /// A degraded service is printed too, but leaves the exit code at 0.
    Check(JsonFlag),
    /// Move sessions from overloaded nodes to the others, for example after adding nodes
    Rebalance(RebalanceArgs),
    /// Recover as a new cluster after a majority of the voters is permanently lost
    Reform {
        /// Confirm by giving the id of the lost cluster
        #[arg(long, value_name = "CLUSTER")]
        confirm: Option<String>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum RaftCommand {
    /// Show the leader, the voters, and each node's position in the Raft log
    Status(JsonFlag),
    /// Transfer leadership to another node
    TransferLeader {
        /// The node's id or address; by default the most up-to-date voter
        node: Option<String>,
    },
}

pub(crate) fn execute(
    command: ClusterCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let cluster = || AdminRequestTarget::connect(config)?.cluster();
    match command {
        ClusterCommand::Status(flag) => format.or(flag).print(&cluster()?, overview::status),
        ClusterCommand::Members(flag) => format.or(flag).print(&cluster()?, |cluster| {
            use NodeTableColumn::{Address, Node, Role, State};
            overview::table(cluster, &[Node, Address, Role, State])
        }),
        ClusterCommand::Check(flag) => check(format.or(flag), config),
        ClusterCommand::Rebalance(options) => rebalance(options, config, format),
        ClusterCommand::Reform { confirm } => reform(confirm.as_deref(), config, format),
    }
}

pub(crate) fn raft(
    command: RaftCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut server = AdminRequestTarget::connect(config)?;
    let cluster = server.cluster()?;
    match command {
        RaftCommand::Status(flag) => format.or(flag).print(&cluster, overview::raft_status),
        RaftCommand::TransferLeader { node } => {
            let to = node.map(|name| find(&cluster, &name)).transpose()?;
            format.print(&server.call(&TransferLeader { to })?, |leader| {
                format!("node {} leads\n", leader.node)
            })
        }
    }
}

/// A degraded service changes neither the exit code nor the JSON, so that it cannot block the rollout that repairs it.
fn check(format: OutputFormat, config: &RookeryConfig) -> Result<(), CliError> {
    let mut server = AdminRequestTarget::connect(config)?;
    let problems = server.cluster()?.problems();
    format.print(&problems, |_| String::new())?;
    let degraded: Vec<_> = match server.call(&NodeHealth {}) {
        Ok(health) => health
            .services
            .iter()
            .filter_map(ServiceState::problem)
            .collect(),
        Err(error) => vec![format!(
            "the services' states are unknown: {}",
            error.lines().join("; ")
        )],
    };
    for line in &degraded {
        match format {
            OutputFormat::Table => output::print(line)?,
            OutputFormat::Json => output::print_error(line),
        }
    }
    if !problems.is_empty() {
        return Err(CliError::RefusedWithDetails(problems));
    }
    format.print_progress(if degraded.is_empty() {
        "all is well"
    } else {
        "the nodes themselves are well"
    })
}

/// Finds a node by its id, its address, or the host part of its address.
pub(crate) fn find(cluster: &Cluster, name: &str) -> Result<u64, CliError> {
    let named = |address: &str| {
        let host = address.rsplit_once(':').map(|(host, _)| host);
        address == name || host == Some(name)
    };
    let mut meant = cluster
        .nodes
        .iter()
        .filter(|node| node.id.to_string() == name || named(&node.address));
    match (meant.next(), meant.next()) {
        (Some(node), None) => Ok(node.id),
        (Some(_), Some(_)) => Err(CliError::Usage(format!(
            "{name} is the host of several nodes: name one by its id"
        ))),
        (None, _) => Err(CliError::Usage(format!(
            "there is no node {name}; `rookery node list` lists them"
        ))),
    }
}

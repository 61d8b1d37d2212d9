//! `rookery cluster` and `rookery raft`: cluster status and leadership.

use clap::{Args, Subcommand};
use rookery_admin::cluster::Cluster;
use rookery_admin::{AdminClient, Request, Response};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::exit::CliError;
use crate::output;
use crate::overview::{self, NodeTableColumn};
use crate::rebalance::{RebalanceArgs, rebalance};
use crate::reform::reform;
use crate::user::unexpected;
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show the cluster's problems, leader and nodes
    Status(OutputFormat),
    /// List the members, and which of them vote
    Members(OutputFormat),
    /// Check the cluster's health and print its problems: exit code 0 or 3; for monitoring
    Check(OutputFormat),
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
    Status(OutputFormat),
    /// Transfer leadership to another node
    TransferLeader {
        /// The node's id or address; by default the most up-to-date voter
        node: Option<String>,
    },
}

/// The output format.
#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct OutputFormat {
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// A connection to the administration socket of the cluster node that runs on this machine.
#[derive(Debug)]
pub(crate) struct NodeAdminClient(AdminClient);

pub(crate) fn execute(command: ClusterCommand, config: &RookeryConfig) -> Result<(), CliError> {
    let cluster = || NodeAdminClient::connect(config)?.cluster();
    match command {
        ClusterCommand::Status(form) => form.print(&cluster()?, overview::status),
        ClusterCommand::Members(form) => form.print(&cluster()?, |cluster| {
            use NodeTableColumn::{Address, Node, Role, State};
            overview::table(cluster, &[Node, Address, Role, State])
        }),
        ClusterCommand::Check(form) => check(form, &cluster()?),
        ClusterCommand::Rebalance(options) => rebalance(options, config),
        ClusterCommand::Reform { confirm } => reform(confirm.as_deref(), config),
    }
}

pub(crate) fn raft(command: RaftCommand, config: &RookeryConfig) -> Result<(), CliError> {
    let mut server = NodeAdminClient::connect(config)?;
    let cluster = server.cluster()?;
    match command {
        RaftCommand::Status(form) => form.print(&cluster, overview::raft_status),
        RaftCommand::TransferLeader { node } => {
            let to = node.map(|name| find(&cluster, &name)).transpose()?;
            match server.request(&Request::TransferLeader { to })? {
                Response::Leader { node } => output::print(&format!("node {node} leads\n")),
                other => Err(unexpected(other)),
            }
        }
    }
}

fn check(form: OutputFormat, cluster: &Cluster) -> Result<(), CliError> {
    let problems = cluster.problems();
    if form.json {
        form.print(&problems, |_| String::new())?;
    } else if problems.is_empty() {
        output::print("all is well\n")?;
    }
    match problems.as_slice() {
        [] => Ok(()),
        problems => Err(CliError::RefusedWithDetails(problems.to_vec())),
    }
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

// === impl OutputFormat ===

impl OutputFormat {
    pub(crate) fn print<T: Serialize + DeserializeOwned>(
        self,
        value: &T,
        text: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        if !self.json {
            return output::print_table(value, text);
        }
        let json = serde_json::to_string_pretty(value);
        let json = json.map_err(|error| CliError::Failed(error.to_string()))?;
        output::print_document(&(json + "\n"))
    }
}

// === impl NodeAdminClient ===

impl NodeAdminClient {
    /// Connects to the node with this configuration, which must be running.
    pub(crate) fn connect(config: &RookeryConfig) -> Result<Self, CliError> {
        let socket = config.admin_socket();
        AdminClient::connect(&socket)?.map(Self).ok_or_else(|| {
            CliError::NoServer(format!(
                "no server answers on {}: run this where a node runs, with its configuration (--config)",
                socket.display()
            ))
        })
    }

    pub(crate) fn request(&mut self, request: &Request) -> Result<Response, CliError> {
        Ok(self.0.request(request)?)
    }

    pub(crate) fn cluster(&mut self) -> Result<Cluster, CliError> {
        match self.request(&Request::ClusterStatus)? {
            Response::Cluster(cluster) => Ok(cluster),
            other => Err(unexpected(other)),
        }
    }
}

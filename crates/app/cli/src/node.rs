//! `rookery node`: lists, drains and removes cluster nodes.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use rookery_admin::cluster::{Cluster, Node, State};
use rookery_admin::operations::{DrainNode, RemoveNode, UndrainNode};
use rookery_admin::{AdminError, AnyOperation, to_fields};

use crate::cluster::find;
use crate::exit::CliError;
use crate::format::{JsonFlag, OutputFormat};
use crate::overview::{self, NodeTableColumn};
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

/// How often the command polls the number of sessions that remain on a draining node.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// List the nodes with their states and session counts
    List(JsonFlag),
    /// Stop a node from accepting work, move its sessions to other nodes, and wait until it has none
    Drain(DrainArgs),
    /// Return a drained node to service
    Undrain {
        /// The node's id or address; by default this node
        node: Option<String>,
    },
    /// Drain a node and remove it permanently; also works for a lost node
    Decommission {
        #[command(flatten)]
        drained: DrainArgs,
        /// Confirm the removal
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node's id or address; by default this node
    node: Option<String>,
    /// How many seconds to wait at most; the drain continues after that
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u64,
}

pub(crate) fn execute(
    command: NodeCommand,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut server = AdminRequestTarget::connect(config)?;
    let cluster = server.cluster()?;
    match command {
        NodeCommand::List(flag) => format.or(flag).print(&cluster, |cluster| {
            overview::table(
                cluster,
                &[
                    NodeTableColumn::Node,
                    NodeTableColumn::Address,
                    NodeTableColumn::State,
                    NodeTableColumn::Sessions,
                    NodeTableColumn::Leaving,
                ],
            )
        }),
        NodeCommand::Drain(drained) => {
            let node = resolve_node(&cluster, drained.node.as_deref())?;
            drain(
                &mut server,
                node,
                Duration::from_secs(drained.timeout),
                format,
            )?;
            format.print(&serde_json::json!({ "answer": "done" }), |_| String::new())
        }
        NodeCommand::Undrain { node } => {
            let node = resolve_node(&cluster, node.as_deref())?;
            server.call(&UndrainNode { node })?;
            format.print_done(&format!("node {node} is back in service\n"))
        }
        NodeCommand::Decommission { drained, yes } => {
            let node = resolve_node(&cluster, drained.node.as_deref())?;
            let timeout = Duration::from_secs(drained.timeout);
            decommission(&mut server, &cluster, node, yes, timeout, format)
        }
    }
}

fn resolve_node(cluster: &Cluster, name: Option<&str>) -> Result<u64, CliError> {
    name.map_or(Ok(cluster.seen_by), |name| find(cluster, name))
}

#[expect(
    clippy::disallowed_methods,
    reason = "a command may block its own thread"
)]
fn drain(
    server: &mut AdminRequestTarget,
    node: u64,
    timeout: Duration,
    format: OutputFormat,
) -> Result<(), CliError> {
    server.call(&DrainNode { node })?;
    let deadline = Instant::now() + timeout;
    let mut last_printed = None;
    loop {
        let cluster = server.cluster()?;
        let Some(now) = cluster.node(node).filter(|node| node.state != State::Down) else {
            return format.print_progress(&format!("node {node} has ended\n"));
        };
        if last_printed != Some(now.sessions) {
            format.print_progress(&format!("{now} has {} sessions\n", now.sessions))?;
            last_printed = Some(now.sessions);
        }
        if now.sessions == 0 {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(CliError::Partial(format!(
                "{now} still has {} sessions; the drain continues: see `rookery node list`",
                now.sessions
            )));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Drains and removes a node. Checks first that removal is allowed, so that no node is drained in vain.
fn decommission(
    server: &mut AdminRequestTarget,
    cluster: &Cluster,
    node: u64,
    yes: bool,
    timeout: Duration,
    format: OutputFormat,
) -> Result<(), CliError> {
    let remove = |confirmed| RemoveNode { node, confirmed };
    match server.try_request(AnyOperation::of::<RemoveNode>(), to_fields(&remove(false))?)? {
        Err(AdminError::Unconfirmed { consequence }) if yes => {
            format.print_progress(&consequence)?;
        }
        other => drop(other?),
    }
    if !cluster.node(node).is_some_and(Node::is_unreachable) {
        drain(server, node, timeout, format)?;
    }
    server.call(&remove(true))?;
    format.print_done(&format!(
        "node {node} does not belong to the cluster any more: stop its process, if it runs"
    ))
}

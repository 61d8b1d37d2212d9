//! `rookery node`: the nodes of a cluster come and go.

use std::time::{Duration, Instant};

use clap::{Args, Subcommand};
use rookery_admin::cluster::{Cluster, Node, State};
use rookery_admin::{Request, Response};

use super::cluster::{Form, Server, find};
use super::exit::Failure;
use super::output;
use super::overview::{self, Column};
use super::user::unexpected;
use crate::config::Config;

/// How often is looked how many sessions are left.
const LOOK: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub(super) enum NodeCommand {
    /// The nodes, what each does and how many sessions it has
    List(Form),
    /// Have a node take nothing new and hand its sessions to the others; wait until it has none
    Drain(Drained),
    /// Have a node take its share again
    Undrain {
        /// Its number or address; this one if it is left out
        node: Option<String>,
    },
    /// Drain a node and take it out of the cluster for good; also one that is lost
    Decommission {
        #[command(flatten)]
        drained: Drained,
        /// That this is meant
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Drained {
    /// Its number or address; this one if it is left out
    node: Option<String>,
    /// How many seconds to wait at most; it goes on after that
    #[arg(long, value_name = "SECONDS", default_value_t = 300)]
    timeout: u64,
}

pub(super) fn execute(command: NodeCommand, config: &Config) -> Result<(), Failure> {
    let mut server = Server::reach(config)?;
    let cluster = server.cluster()?;
    match command {
        NodeCommand::List(form) => form.print(&cluster, |cluster| {
            overview::table(
                cluster,
                &[
                    Column::Node,
                    Column::Address,
                    Column::State,
                    Column::Sessions,
                    Column::Leaving,
                ],
            )
        }),
        NodeCommand::Drain(drained) => {
            let node = meant(&cluster, drained.node.as_deref())?;
            drain(&mut server, node, Duration::from_secs(drained.timeout))
        }
        NodeCommand::Undrain { node } => {
            let node = meant(&cluster, node.as_deref())?;
            done(server.ask(&Request::UndrainNode { node })?)?;
            output::print(&format!("node {node} takes its share again\n"))
        }
        NodeCommand::Decommission { drained, yes } => {
            let node = meant(&cluster, drained.node.as_deref())?;
            let timeout = Duration::from_secs(drained.timeout);
            decommission(&mut server, &cluster, node, yes, timeout)
        }
    }
}

fn meant(cluster: &Cluster, name: Option<&str>) -> Result<u64, Failure> {
    name.map_or(Ok(cluster.seen_by), |name| find(cluster, name))
}

#[expect(
    clippy::disallowed_methods,
    reason = "nobody else needs the thread of a command"
)]
fn drain(server: &mut Server, node: u64, timeout: Duration) -> Result<(), Failure> {
    done(server.ask(&Request::DrainNode { node })?)?;
    let deadline = Instant::now() + timeout;
    let mut told = None;
    loop {
        let cluster = server.cluster()?;
        let Some(now) = cluster.node(node).filter(|node| node.state != State::Down) else {
            return output::print(&format!("node {node} has ended\n"));
        };
        if told != Some(now.sessions) {
            output::print(&format!("{now} has {} sessions\n", now.sessions))?;
            told = Some(now.sessions);
        }
        if now.sessions == 0 {
            return Ok(());
        }
        if Instant::now() > deadline {
            return Err(Failure::Partly(format!(
                "{now} still has {} sessions; it goes on handing them over: see `rookery node list`",
                now.sessions
            )));
        }
        std::thread::sleep(LOOK);
    }
}

/// Whether it may be is asked first, so that no node is drained in vain.
fn decommission(
    server: &mut Server,
    cluster: &Cluster,
    node: u64,
    yes: bool,
    timeout: Duration,
) -> Result<(), Failure> {
    let remove = |confirmed| Request::RemoveNode { node, confirmed };
    match server.ask(&remove(false))? {
        Response::Unconfirmed { consequence } if !yes => {
            return Err(Failure::RefusedWithDetails(vec![
                format!("{consequence}."),
                "If that is meant, say so with --yes".to_owned(),
            ]));
        }
        Response::Unconfirmed { consequence } => output::print(&format!("{consequence}\n"))?,
        other => return Err(unexpected(other)),
    }
    if !cluster.node(node).is_some_and(Node::is_gone) {
        drain(server, node, timeout)?;
    }
    done(server.ask(&remove(true))?)?;
    output::print(&format!(
        "node {node} does not belong to the cluster any more: end its process, if it runs\n"
    ))
}

fn done(response: Response) -> Result<(), Failure> {
    match response {
        Response::Done => Ok(()),
        other => Err(unexpected(other)),
    }
}

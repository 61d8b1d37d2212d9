//! `rookery cluster rebalance`: nodes with many sessions give some to nodes with few.

use std::time::Duration;

use clap::Args;
use rookery_admin::cluster::Node;
use rookery_admin::{Request, Response};

use super::cluster::Server;
use super::exit::Failure;
use super::output;
use super::overview::{self, Column};
use super::user::unexpected;
use crate::config::Config;

/// How often is looked how many sessions are still to go.
const LOOK: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Args)]
pub(super) struct Rebalance {
    /// As many sessions leave each node in a second at most: each of their clients logs in anew
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Leave sessions alone that have been on their node for less than so many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    min_age: u32,
    /// Have no more sessions leave
    #[arg(long, conflicts_with_all = ["rate", "min_age"])]
    stop: bool,
}

/// Has it begin, and waits until it is over. It goes on if nobody waits.
#[expect(
    clippy::disallowed_methods,
    reason = "nobody else needs the thread of a command"
)]
pub(super) fn rebalance(options: Rebalance, config: &Config) -> Result<(), Failure> {
    let mut server = Server::reach(config)?;
    let Rebalance {
        rate,
        min_age,
        stop,
    } = options;
    let rate = if stop { 0 } else { rate };
    match server.ask(&Request::Rebalance { rate, min_age })? {
        Response::Done => {}
        other => return Err(unexpected(other)),
    }
    let mut told = None;
    loop {
        let cluster = server.cluster()?;
        let left: u64 = cluster.nodes.iter().map(|node: &Node| node.leaving).sum();
        if left == 0 || stop {
            use Column::{Address, Node, Sessions, State};
            return output::print_table(&cluster, |cluster| {
                overview::table(cluster, &[Node, Address, State, Sessions])
            });
        }
        if told != Some(left) {
            output::print(&format!("{left} sessions are still to go\n"))?;
            told = Some(left);
        }
        std::thread::sleep(LOOK);
    }
}

//! `rookery cluster rebalance`: moves sessions from overloaded nodes to the others.

use std::time::Duration;

use clap::Args;
use rookery_admin::cluster::Node;
use rookery_admin::operations::Rebalance;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::overview::{self, NodeTableColumn};
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

/// How often the command polls the number of sessions that have yet to move to other nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct RebalanceArgs {
    /// Maximum sessions per second that leave each node; each of their clients has to reconnect
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    /// Skip sessions that have been on their node for less than this many seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    min_age: u32,
    /// Stop rebalancing
    #[arg(long, conflicts_with_all = ["rate", "min_age"])]
    stop: bool,
}

/// Starts rebalancing and waits for it to finish. The cluster continues to rebalance if this command is interrupted.
#[expect(
    clippy::disallowed_methods,
    reason = "a command may block its own thread"
)]
pub(crate) fn rebalance(
    options: RebalanceArgs,
    config: &RookeryConfig,
    format: OutputFormat,
) -> Result<(), CliError> {
    let mut server = AdminRequestTarget::connect(config)?;
    let RebalanceArgs {
        rate,
        min_age,
        stop,
    } = options;
    let rate = if stop { 0 } else { rate };
    server.call(&Rebalance { rate, min_age })?;
    let mut told = None;
    loop {
        let cluster = server.cluster()?;
        let left: u64 = cluster.nodes.iter().map(|node: &Node| node.leaving).sum();
        if left == 0 || stop {
            use NodeTableColumn::{Address, Node, Sessions, State};
            let serving = cluster.nodes.iter().filter(|it| it.serves());
            if !stop && rookery_cluster::is_uneven(serving.map(|it| it.sessions)) {
                crate::output::print_error(
                    "the load is not even yet; sessions stay if they cannot resume or are younger than --min-age, and the load balancer may send clients back",
                );
            }
            return format.print(&cluster, |cluster| {
                overview::table(cluster, &[Node, Address, State, Sessions])
            });
        }
        if told != Some(left) {
            format.print_progress(&format!("{left} sessions are still to move\n"))?;
            told = Some(left);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

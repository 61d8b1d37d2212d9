//! `rookery s2s`: server-to-server streams.

use clap::Subcommand;
use rookery_admin::operations::{CloseStreams, ListStreams};
use rookery_admin::streams::{Direction, MAX_LISTED_STREAMS, Stream};
use tokio::runtime::Runtime;

use crate::exit::CliError;
use crate::format::{JsonFlag, OutputFormat};
use crate::target::AdminRequestTarget;
use rookery_config::RookeryConfig;

#[derive(Debug, Subcommand)]
pub(crate) enum S2sCommand {
    /// List the server-to-server streams of all nodes
    List {
        /// List only the streams with this remote domain
        domain: Option<String>,
        /// Only the streams of the node with this id
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
        #[command(flatten)]
        form: JsonFlag,
    },
    /// Test federation with another domain in both directions
    ///
    /// The inbound test covers our DNS records, port and certificate, so the server has to be running.
    Check {
        /// The remote domain, such as example.org
        domain: String,
        /// The local host or service domain to test; the first host by default
        #[arg(long, value_name = "DOMAIN")]
        from: Option<String>,
    },
    /// Close the streams with a domain once their queues are sent. The next stanza reconnects, even after a failure
    Close {
        /// The remote domain
        domain: String,
        /// Only the streams of the node with this id
        #[arg(long, value_name = "ID")]
        node: Option<u64>,
    },
}

pub(crate) fn execute(
    command: S2sCommand,
    load: impl FnOnce() -> Result<RookeryConfig, CliError>,
    format: OutputFormat,
) -> Result<(), CliError> {
    match command {
        S2sCommand::List { domain, node, form } => {
            let answer =
                AdminRequestTarget::connect(&load()?)?.call(&ListStreams { domain, node })?;
            format
                .or(form)
                .print(&answer.streams, |streams| table(streams))?;
            check_complete(&answer.missing_nodes)
        }
        S2sCommand::Check { domain, from } => {
            let config = load()?;
            let runtime = Runtime::new().map_err(|error| CliError::Failed(error.to_string()))?;
            let said = runtime.block_on(Box::pin(check(&config, &domain, from, format)))?;
            format.print_done(&said)
        }
        S2sCommand::Close { domain, node } => {
            let answer =
                AdminRequestTarget::connect(&load()?)?.call(&CloseStreams { domain, node })?;
            format.print(&answer, |answer| match answer.streams {
                1 => "closing 1 stream\n".to_owned(),
                streams => format!("closing {streams} streams\n"),
            })?;
            check_complete(&answer.missing_nodes)
        }
    }
}

fn check_complete(missing_nodes: &[u64]) -> Result<(), CliError> {
    if missing_nodes.is_empty() {
        return Ok(());
    }
    let nodes: Vec<_> = missing_nodes.iter().map(u64::to_string).collect();
    Err(CliError::Partial(format!(
        "these nodes did not answer: {}",
        nodes.join(", ")
    )))
}

async fn check(
    config: &RookeryConfig,
    domain: &str,
    from: Option<String>,
    format: OutputFormat,
) -> Result<String, CliError> {
    let tell = |step: String| {
        if format.print_progress(&step).is_err() {
            tracing::debug!(step, "cannot write to standard output");
        }
    };
    let checked = rookery_node::check_federation(config, from, domain, tell).await;
    match checked.map_err(|error| CliError::Failed(error.to_string()))? {
        Ok(()) => Ok(format!("local users can send to {domain}")),
        Err(reason) => Err(CliError::Failed(format!("{domain}: {reason}"))),
    }
}

fn table(streams: &[Stream]) -> String {
    let nothing = || "-".to_owned();
    let line = |stream: &Stream| {
        let direction = match stream.direction {
            Direction::In => "in",
            Direction::Out => "out",
        };
        let domain = stream.domain.clone().unwrap_or_else(nothing);
        let host = stream.host.clone().unwrap_or_else(nothing);
        let address = stream.address.clone().unwrap_or_else(nothing);
        let (waiting, node) = (stream.waiting, stream.node);
        format!("{domain:<30} {direction:<4} {waiting:>7}  {address:<24} {host:<30} {node}\n")
    };
    let mut table = format!(
        "{:<30} {:<4} {:>7}  {:<24} {:<30} NODE\n",
        "DOMAIN", "DIR", "WAITING", "ADDRESS", "HOST"
    );
    table.extend(streams.iter().map(line));
    if streams.len() == MAX_LISTED_STREAMS {
        table.push_str("There may be more: name a domain.\n");
    }
    table
}

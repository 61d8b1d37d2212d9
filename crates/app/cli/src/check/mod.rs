//! `rookery check`: whether a running server works, as clients and operators see it. Each check prints one line.

mod addresses;
mod metrics;
mod probe;
mod probe_metrics;
mod ready;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_bench::BenchError;
use rookery_bench::check::{
    CheckTlsOptions, CrossNodeDeliveryResult, LoginCheckCredentials, exchange, login,
};
use rookery_stanza::BareJid;
use tokio::runtime::Runtime;

use crate::exit::CliError;
use crate::format::OutputFormat;
use crate::{documents, import};
use addresses::{look_up, with_nodes};
use rookery_config::RookeryConfig;
use serde_json::json;

#[derive(Debug, Subcommand)]
pub(crate) enum CheckCommand {
    /// Log in to a server, with the first account in the list
    ///
    /// Requires TLS with a trusted certificate for the account's domain, SCRAM (with channel binding if the server
    /// offers it) or else PLAIN, resource binding, and stream management (XEP-0198).
    Login {
        /// The client address; by default the account's domain on port 5222, or 5223 with --direct-tls
        #[arg(value_name = "HOST:PORT")]
        server: Option<String>,
        #[command(flatten)]
        client: CheckClientArgs,
    },
    /// Send 100 messages each way between every pair of nodes, with the first two accounts in the list
    ///
    /// All must arrive once and in order, and the p99 latency must be within the limit.
    Nodes {
        /// The client address of each node. A name may resolve to several, like a Kubernetes headless service
        #[arg(value_name = "HOST:PORT", required = true)]
        nodes: Vec<String>,
        /// The limit for the p99 latency
        #[arg(long, value_name = "MILLISECONDS", default_value_t = 1000)]
        within: u32,
        #[command(flatten)]
        client: CheckClientArgs,
    },
    /// Use the server as a client would, with the first two accounts in the list: once, or as a probe for Prometheus
    ///
    /// A round verifies the certificate, logs in, exchanges a message, posts in a new room, and uploads and fetches a
    /// file. Nothing is archived, the room is destroyed, and the file expires after five minutes.
    Probe(probe::ProbeArgs),
    /// Check that the server with this configuration is ready for clients; for container health checks
    Ready,
    /// Check the metrics of nodes
    ///
    /// Each node must export all metrics of `rookery metrics list`. A cluster must have exactly one leader, and no
    /// message may have been lost.
    Metrics {
        /// The `[listener.ops]` address of each node. A name may resolve to several
        #[arg(value_name = "HOST:PORT", required = true)]
        nodes: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CheckClientArgs {
    /// A file with one JID and password per line, or - for standard input. `rookery user import FILE` creates the
    /// accounts. Do not use them for anything else
    #[arg(long, value_name = "FILE")]
    accounts: PathBuf,
    /// Use direct TLS instead of STARTTLS
    #[arg(long)]
    direct_tls: bool,
    /// The trusted CA certificates, in PEM; by default the system's
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
}

pub(crate) fn execute(
    command: CheckCommand,
    load: impl FnOnce() -> Result<RookeryConfig, CliError>,
    format: OutputFormat,
) -> Result<(), CliError> {
    let runtime = || Runtime::new().map_err(|error| CliError::Failed(error.to_string()));
    let said = match command {
        CheckCommand::Login { server, client } => {
            runtime()?.block_on(Box::pin(check_login(server, &client)))
        }
        CheckCommand::Nodes {
            nodes,
            within,
            client,
        } => {
            let accounts = client.accounts()?;
            let check =
                async |nodes: &[SocketAddr]| check_nodes(nodes, &accounts, within, &client).await;
            runtime()?.block_on(Box::pin(with_nodes(&nodes, check)))
        }
        CheckCommand::Probe(arguments) => runtime()?.block_on(Box::pin(probe::run(arguments))),
        CheckCommand::Ready => {
            let config = load()?;
            runtime()?.block_on(ready::check(&config))
        }
        CheckCommand::Metrics { nodes } => {
            let wanted = documents::all_metrics()?;
            let check = async |nodes: &[SocketAddr]| metrics::check(&wanted, nodes).await;
            runtime()?.block_on(Box::pin(with_nodes(&nodes, check)))
        }
    };
    match said {
        Ok(line) => format.print_result(&line, &json!({ "answer": "passed", "details": line })),
        Err(error) => {
            let details = error.lines().join("\n");
            format.print(&json!({ "answer": "failed", "details": details }), |_| {
                String::new()
            })?;
            Err(error)
        }
    }
}

async fn check_login(server: Option<String>, client: &CheckClientArgs) -> Result<String, CliError> {
    let [account] = client.accounts()?;
    let server = client.server(server, &account);
    let addresses = look_up(&server).await?;
    let done = login(&account, &client.security(), &addresses).await;
    let done = done.map_err(|error| failed(&server, error))?;
    let (user, domain) = (&account.user, &account.domain);
    let (address, tls, mechanism) = (done.server, done.tls, done.mechanism);
    let took = done.duration.as_millis();
    Ok(format!(
        "login works: {user}@{domain} at {address} in {took} ms, by {tls}, {mechanism} and stream management"
    ))
}

async fn check_nodes(
    nodes: &[SocketAddr],
    [one, other]: &[LoginCheckCredentials; 2],
    within: u32,
    client: &CheckClientArgs,
) -> Result<String, CliError> {
    if nodes.len() < 2 {
        let text = "there is only one node; name two or more";
        return Err(CliError::Failed(text.to_owned()));
    }
    let mut flows = Vec::new();
    for (at, &here) in nodes.iter().enumerate() {
        for &there in nodes.iter().skip(at + 1) {
            let done = exchange([one, other], &client.security(), [here, there]).await;
            flows.extend(done.map_err(|error| failed(&format!("{here} and {there}"), error))?);
        }
    }
    let faults: Vec<String> = flows
        .iter()
        .filter_map(|flow| delivery_problem(flow, within))
        .collect();
    if !faults.is_empty() {
        return Err(CliError::Failed(faults.join("; ")));
    }
    let messages: u64 = flows.iter().map(|flow| flow.counts.received).sum();
    let worst = |of: fn(&CrossNodeDeliveryResult) -> f64| flows.iter().map(of).fold(0.0, f64::max);
    let (median, slowest) = (worst(|it| it.delay_ms.p50), worst(|it| it.delay_ms.p99));
    Ok(format!(
        "{} nodes work: {messages} messages arrived once and in order; between the slowest two p50 is \
         {median:.1} ms, p99 {slowest:.1} ms",
        nodes.len()
    ))
}

/// Returns an error text if messages from one node to another were lost, duplicated or reordered, or if their p99
/// latency exceeds `within` milliseconds.
fn delivery_problem(flow: &CrossNodeDeliveryResult, within: u32) -> Option<String> {
    let CrossNodeDeliveryResult {
        from,
        to,
        counts: balance,
        delay_ms,
    } = flow;
    let (sent, p99) = (balance.sent, delay_ms.p99);
    if !balance.is_clean() {
        return Some(format!(
            "of {sent} messages from {from} to {to}, {} were lost, {} came twice, {} out of order",
            balance.lost, balance.repeated, balance.reordered
        ));
    }
    (p99 > f64::from(within))
        .then(|| format!("messages from {from} to {to} are slow: p99 is {p99:.0} ms"))
}

fn failed(place: &str, error: BenchError) -> CliError {
    let why = match error {
        BenchError::Login(user, answer) => {
            format!(
                "{user} cannot log in: {answer}; `rookery user import` creates the accounts in the list"
            )
        }
        error => error.to_string(),
    };
    CliError::Failed(format!("{place}: {why}"))
}

// === impl CheckClientArgs ===

impl CheckClientArgs {
    /// Reads the first `COUNT` accounts from the `--accounts` file.
    fn accounts<const COUNT: usize>(&self) -> Result<[LoginCheckCredentials; COUNT], CliError> {
        let account = |(jid, password): (BareJid, String)| LoginCheckCredentials {
            user: jid.local().unwrap_or_default().to_owned(),
            domain: jid.domain().to_owned(),
            password,
        };
        let listed = import::accounts(&self.accounts)?.into_iter();
        let accounts: Vec<LoginCheckCredentials> = listed.take(COUNT).map(account).collect();
        accounts.try_into().map_err(|_| {
            let file = self.accounts.display();
            CliError::Usage(format!(
                "{file}: name as many accounts as are needed: {COUNT}"
            ))
        })
    }

    /// The named address, or else the usual one of the account's domain.
    fn server(&self, named: Option<String>, account: &LoginCheckCredentials) -> String {
        let port = if self.direct_tls { 5223 } else { 5222 };
        named.unwrap_or_else(|| format!("{}:{port}", account.domain))
    }

    fn security(&self) -> CheckTlsOptions {
        CheckTlsOptions {
            direct_tls: self.direct_tls,
            ca: self.ca.clone(),
        }
    }
}

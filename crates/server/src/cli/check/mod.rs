//! `rookery check`: whether a running server works, as clients and operators see it. Each check prints one line.

mod addresses;
mod metrics;
mod ready;

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use rookery_bench::BenchError;
use rookery_bench::check::{Account, Flow, Security, exchange, login};
use rookery_stanza::BareJid;
use tokio::runtime::Runtime;

use super::exit::Failure;
use super::{documents, import, output};
use crate::config::Config;
use addresses::{look_up, with_nodes};

#[derive(Debug, Subcommand)]
pub(super) enum CheckCommand {
    /// Log in to a server, with the first account in the list
    ///
    /// This needs TLS with a certificate that is trusted and made out to the domain of the account, SCRAM, which is bound to the
    /// TLS channel if the server can do that, a resource, and stream management (XEP-0198).
    Login {
        /// Where clients connect; else the domain of the account, at port 5222, or 5223 with --direct-tls
        #[arg(value_name = "HOST:PORT")]
        server: Option<String>,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Send 100 messages each way between each two nodes of a cluster, with the first two accounts in the list
    ///
    /// All have to arrive, once and in order, and 99 of 100 in time.
    Nodes {
        /// Where clients connect to each node. A name may stand for several, such as that of a headless service of Kubernetes
        #[arg(value_name = "HOST:PORT", required = true)]
        nodes: Vec<String>,
        /// How long 99 of 100 messages may take at most
        #[arg(long, value_name = "MILLISECONDS", default_value_t = 1000)]
        within: u32,
        #[command(flatten)]
        client: ClientArgs,
    },
    /// Ask the server that runs with this configuration whether it is ready for clients, as health checks of containers do
    Ready,
    /// Read the metrics of nodes
    ///
    /// Each node has to have all metrics that `rookery metrics list` names. Exactly one node of a cluster has to lead, and no message
    /// may be lost.
    Metrics {
        /// Where each node listens for operators (`[listener.ops]`). A name may stand for several
        #[arg(value_name = "HOST:PORT", required = true)]
        nodes: Vec<String>,
    },
}

#[derive(Debug, Args)]
pub(super) struct ClientArgs {
    /// The list of accounts, each a line with a JID and its password, or - for standard input. `rookery user import FILE` makes
    /// them. They should be used for nothing else
    #[arg(long, value_name = "FILE")]
    accounts: PathBuf,
    /// Connect with TLS from the first byte, and not with STARTTLS
    #[arg(long)]
    direct_tls: bool,
    /// The authorities that are trusted, in PEM; else those that the system trusts
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
}

pub(super) fn execute(
    command: CheckCommand,
    load: impl FnOnce() -> Result<Config, Failure>,
) -> Result<(), Failure> {
    let runtime = || Runtime::new().map_err(|error| Failure::Failed(error.to_string()));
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
        CheckCommand::Ready => {
            let config = load()?;
            runtime()?.block_on(ready::check(&config))
        }
        CheckCommand::Metrics { nodes } => {
            let wanted = documents::rows()?;
            let check = async |nodes: &[SocketAddr]| metrics::check(&wanted, nodes).await;
            runtime()?.block_on(Box::pin(with_nodes(&nodes, check)))
        }
    };
    output::print(&format!("{}\n", said?))
}

async fn check_login(server: Option<String>, client: &ClientArgs) -> Result<String, Failure> {
    let [account] = client.accounts()?;
    let server = server.unwrap_or_else(|| {
        let port = if client.direct_tls { 5223 } else { 5222 };
        format!("{}:{port}", account.domain)
    });
    let addresses = look_up(&server).await?;
    let done = login(&account, &client.security(), &addresses).await;
    let done = done.map_err(|error| failed(&server, error))?;
    let (user, domain) = (&account.user, &account.domain);
    let (address, tls, mechanism) = (done.server, done.tls, done.mechanism);
    let took = done.took.as_millis();
    Ok(format!(
        "login works: {user}@{domain} at {address} in {took} ms, by {tls}, {mechanism} and stream management"
    ))
}

async fn check_nodes(
    nodes: &[SocketAddr],
    [one, other]: &[Account; 2],
    within: u32,
    client: &ClientArgs,
) -> Result<String, Failure> {
    if nodes.len() < 2 {
        let text = "there is only one node; name two or more";
        return Err(Failure::Failed(text.to_owned()));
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
        .filter_map(|flow| fault(flow, within))
        .collect();
    if !faults.is_empty() {
        return Err(Failure::Failed(faults.join("; ")));
    }
    let messages: u64 = flows.iter().map(|flow| flow.balance.received).sum();
    let worst = |of: fn(&Flow) -> f64| flows.iter().map(of).fold(0.0, f64::max);
    let (median, slowest) = (worst(|it| it.delay_ms.p50), worst(|it| it.delay_ms.p99));
    Ok(format!(
        "{} nodes work: {messages} messages arrived once and in order; between the slowest two p50 is {median:.1} ms, p99 {slowest:.1} ms",
        nodes.len()
    ))
}

/// What is wrong between two nodes, if anything is.
fn fault(flow: &Flow, within: u32) -> Option<String> {
    let Flow {
        from,
        to,
        balance,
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

fn failed(place: &str, error: BenchError) -> Failure {
    let why = match error {
        BenchError::Login(user, answer) => {
            format!(
                "{user} cannot log in: {answer}; `rookery user import` makes the accounts in the list"
            )
        }
        error => error.to_string(),
    };
    Failure::Failed(format!("{place}: {why}"))
}

// === impl ClientArgs ===

impl ClientArgs {
    /// The first accounts in the list.
    fn accounts<const COUNT: usize>(&self) -> Result<[Account; COUNT], Failure> {
        let account = |(jid, password): (BareJid, String)| Account {
            user: jid.local().unwrap_or_default().to_owned(),
            domain: jid.domain().to_owned(),
            password,
        };
        let listed = import::accounts(&self.accounts)?.into_iter();
        let accounts: Vec<Account> = listed.take(COUNT).map(account).collect();
        accounts.try_into().map_err(|_| {
            let file = self.accounts.display();
            Failure::Usage(format!(
                "{file}: name as many accounts as are needed: {COUNT}"
            ))
        })
    }

    fn security(&self) -> Security {
        Security {
            direct_tls: self.direct_tls,
            ca: self.ca.clone(),
        }
    }
}

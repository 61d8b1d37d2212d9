//! Measures the bind and unbind throughput of the routing table, with three processes that sync their logs.
//!
//! `cargo run --release -p rookery-cluster --example binds -- SECONDS SESSIONS RATE`: SESSIONS sessions on each node
//! bind and unbind in a loop. RATE is the total number of changes per second; 0 means no limit.

#![expect(clippy::print_stdout, reason = "that is what it is for")]

mod node;

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use hdrhistogram::Histogram;
use node::Result;
use rookery_cluster::ProposalQueue;
use rookery_delivery::SessionId;
use rookery_lifecycle::TaskScope;
use rookery_routing::{BindConflictAction, RouteChange, RouteChangeOutcome, RoutedSessionKey};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::Instant;

const NODES: u64 = 3;

/// The benchmark parameters, which are the same for every node process.
#[derive(Clone, Copy)]
struct BindBenchmarkParams {
    seconds: u64,
    sessions: u64,
    rate: u64,
}

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let number = |at: usize, default| arguments.get(at).map_or(Ok(default), |text| text.parse());
    let load = BindBenchmarkParams {
        seconds: number(0, 10)?,
        sessions: number(1, 2000)?,
        rate: number(2, 0)?,
    };
    match (arguments.get(3), arguments.get(4)) {
        (Some(listen), Some(founder)) => {
            let runtime = tokio::runtime::Runtime::new()?;
            runtime.block_on(run(load, listen, founder))
        }
        _ => all(load),
    }
}

/// Starts the nodes at the same time, and prints their output.
fn all(load: BindBenchmarkParams) -> Result<()> {
    let founder = std::net::TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let BindBenchmarkParams {
        seconds,
        sessions,
        rate,
    } = load;
    let start = |node| -> Result<(Child, BufReader<_>)> {
        let listen = if node == 0 {
            founder.to_string()
        } else {
            "127.0.0.1:0".to_owned()
        };
        let mut child = Command::new(std::env::current_exe()?)
            .args([seconds, sessions, rate].map(|number| number.to_string()))
            .args([listen, founder.to_string()])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut said = BufReader::new(child.stdout.take().ok_or("no output")?);
        said.read_line(&mut String::new())?;
        Ok((child, said))
    };
    let mut nodes = (0..NODES).map(start).collect::<Result<Vec<_>>>()?;
    for (child, _) in &mut nodes {
        writeln!(child.stdin.take().ok_or("no input")?)?;
    }
    for (_, said) in &mut nodes {
        let mut line = String::new();
        said.read_line(&mut line)?;
        print!("{line}");
    }
    for (mut child, _) in nodes {
        child.kill()?;
        child.wait()?;
    }
    Ok(())
}

/// Runs a node whose sessions bind and unbind.
async fn run(load: BindBenchmarkParams, listen: &str, founder: &str) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let listener = TcpListener::bind(listen).await?;
    let is_founder = listener.local_addr()?.to_string() == founder;
    let founder = (!is_founder).then(|| founder.to_owned());
    let scope = TaskScope::new("node", Handle::current(), 16);
    let node = node::start(directory.path(), listener, founder, &scope).await?;
    let proposals = node.proposals(&scope)?;
    println!("ready");
    tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new())).await??;
    node.until(|node| node.voters().len() == usize::try_from(NODES).unwrap_or(0))
        .await?;
    println!("{}", measure(load, node.id().0, &proposals).await?);
    std::future::pending().await
}

async fn measure(
    load: BindBenchmarkParams,
    node: u64,
    proposals: &ProposalQueue,
) -> Result<String> {
    let begin = Instant::now();
    let end = begin + Duration::from_secs(load.seconds);
    let changes = AtomicU64::new(0);
    let sessions = (0..load.sessions)
        .map(|session| come_and_go(load, node, session, proposals, &changes, end));
    let mut all = Histogram::<u64>::new(3)?;
    for taken in join_all(sessions).await {
        all.add(taken?)?;
    }
    let rate = changes.into_inner() * 1000 / u64::try_from(begin.elapsed().as_millis())?;
    let quantile = |quantile| all.value_at_quantile(quantile) / 1000;
    let (p50, p99) = (quantile(0.5), quantile(0.99));
    Ok(format!(
        "node {node}: {rate} changes/s, a bind p50 {p50} ms, p99 {p99} ms"
    ))
}

/// Runs one session, and returns its bind latencies in microseconds.
async fn come_and_go(
    load: BindBenchmarkParams,
    node: u64,
    session: u64,
    proposals: &ProposalQueue,
    changes: &AtomicU64,
    end: Instant,
) -> Result<Histogram<u64>> {
    let account = format!("user{session}-{node}@example.com").parse()?;
    let named = RoutedSessionKey {
        account,
        resource: "Conversations.a8Fq".into(),
        session: SessionId(session),
    };
    let mut taken = Histogram::new(3)?;
    // Microseconds per bind/unbind cycle of one session, before dividing by the total rate. A cycle is two routing
    // table changes, and the sessions of all nodes share the rate.
    let round = 2_000_000 * NODES * load.sessions;
    let pause = (load.rate > 0).then(|| round / load.rate);
    let first = pause.unwrap_or_default() * session / load.sessions;
    let pause = pause.map(Duration::from_micros);
    let mut next = Instant::now() + Duration::from_micros(first);
    while next < end {
        if pause.is_some() {
            tokio::time::sleep_until(next).await;
        }
        let begin = if pause.is_some() {
            next
        } else {
            Instant::now()
        };
        let bind = RouteChange::Bind(named.clone(), BindConflictAction::Displace);
        if proposals.change(bind).await? != RouteChangeOutcome::Done {
            return Err("a session did not get its resource".into());
        }
        taken.record(u64::try_from(begin.elapsed().as_micros())?)?;
        proposals.change(RouteChange::Unbind(named.clone())).await?;
        changes.fetch_add(2, Ordering::Relaxed);
        next = pause.map_or_else(Instant::now, |pause| next + pause);
    }
    Ok(taken)
}

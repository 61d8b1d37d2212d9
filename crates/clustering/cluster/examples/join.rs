//! Measures how long a new node takes to join a cluster whose routing table has many sessions, and
//! whether the join slows down resource binding.
//!
//! `cargo run --release -p rookery-cluster --example join -- SESSIONS`: binds SESSIONS sessions on
//! one node. A second node then joins while further sessions bind on the first, one at a time.

#![expect(clippy::print_stdout, reason = "that is what it is for")]

mod node;

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use node::{Result, start};
use rookery_cluster::{ClusterNode, ProposalQueue};
use rookery_delivery::SessionId;
use rookery_lifecycle::TaskScope;
use rookery_routing::{BindConflictAction, RouteChange, RouteChangeOutcome, RoutedSessionKey};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::Instant;

/// Number of concurrent binds.
const AT_ONCE: usize = 4096;

#[tokio::main]
async fn main() -> Result<()> {
    let sessions = std::env::args().nth(1);
    let sessions: u64 = sessions.map_or(Ok(1_000_000), |number| number.parse())?;
    let scope = TaskScope::new("nodes", Handle::current(), 64);
    let (directory, another) = (tempfile::tempdir()?, tempfile::tempdir()?);
    let listen = || TcpListener::bind("127.0.0.1:0");
    let first = start(directory.path(), listen().await?, None, &scope).await?;
    let proposals = first.proposals(&scope)?;
    let began = Instant::now();
    let binds = stream::iter(0..sessions).map(|session| bind(&proposals, session));
    binds
        .buffer_unordered(AT_ONCE)
        .try_for_each(async |_| Ok(()))
        .await?;
    println!(
        "{sessions} sessions in {:.1} s",
        began.elapsed().as_secs_f64()
    );

    let began = Instant::now();
    let address = first
        .table()
        .members()
        .get(first.id())
        .map(|member| member.address.to_string());
    let joining = async {
        let second = start(another.path(), listen().await?, address, &scope).await?;
        let has_all =
            |node: &ClusterNode| node.table().accounts() >= usize::try_from(sessions).unwrap_or(0);
        second.until(has_all).await?;
        println!(
            "a node has joined after {:.1} s",
            began.elapsed().as_secs_f64()
        );
        Result::Ok(second)
    };
    let mut joining = std::pin::pin!(joining);
    let (mut bound, mut slowest) = (0_u64, Duration::ZERO);
    let second = loop {
        tokio::select! {
            second = &mut joining => break second?,
            taken = bind(&proposals, sessions + bound) => {
                slowest = slowest.max(taken?);
                bound += 1;
            }
        }
    };
    println!(
        "{bound} sessions bound meanwhile, the slowest in {} ms",
        slowest.as_millis()
    );
    second.stop().await;
    first.stop().await;
    Ok(())
}

/// Binds a session of a new account, and returns the latency.
async fn bind(proposals: &ProposalQueue, session: u64) -> Result<Duration> {
    let named = RoutedSessionKey {
        account: format!("user{session}@example.com").parse()?,
        resource: "Conversations.a8Fq".into(),
        session: SessionId(session),
    };
    let began = Instant::now();
    match proposals
        .change(RouteChange::Bind(named, BindConflictAction::Displace))
        .await?
    {
        RouteChangeOutcome::Done => Ok(began.elapsed()),
        _ => Err("a session did not get its resource".into()),
    }
}

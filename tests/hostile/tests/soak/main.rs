//! Soak test: memory, file descriptors and message latency must stay stable under a long mixed load.
//!
//! The load has chatting users, short sessions, slow readers, hostile clients, and mobile clients that use
//! stream resumption (XEP-0198), the archive, carbons and push.
//!
//! The default run takes 75 seconds. For a long run, use
//! `SOAK_MINUTES=30 cargo test --release --package rookery-hostile --test soak -- --ignored --nocapture`.

#![cfg(test)]

mod attackers;
mod phones;
mod stats;
mod users;

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{LocalBoxFuture, join, join_all};
use rookery_testkit::{Server, ServerOptions};
use tokio::time::Instant;

use crate::phones::PhoneCounters;
use crate::stats::SoakStats;

/// Number of users that chat continuously, in pairs. Must be even.
const TALKERS: usize = 20;
const VISITORS: usize = 4;
const SLOW_READERS: usize = 2;
const ATTACKERS: usize = 3;
const PHONES: usize = 6;

/// Number of measurement windows. The first five are warm-up, and the rest are compared.
const WINDOWS: u32 = 15;
const WARM_UP: usize = 5;
const DEFAULT_DURATION: Duration = Duration::from_secs(75);

/// State shared by all clients of the soak test.
struct SoakContext {
    server: Server,
    stats: SoakStats,
    phones: PhoneCounters,
    start: Instant,
    /// When the clients stop.
    end: Instant,
}

// === impl SoakContext ===

impl SoakContext {
    fn is_running(&self) -> bool {
        Instant::now() < self.end
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "tests are configured through the environment"
)]
fn length() -> Duration {
    let minutes = std::env::var("SOAK_MINUTES").ok();
    minutes.map_or(DEFAULT_DURATION, |minutes| {
        Duration::from_secs(60 * minutes.parse::<u64>().unwrap())
    })
}

async fn server() -> Server {
    let talkers = (0..TALKERS).map(users::talker);
    let others = (0..VISITORS).map(users::visitor);
    let slow = (0..SLOW_READERS).flat_map(|number| [users::slow(number), users::flooder(number)]);
    let attackers = (0..ATTACKERS).map(attackers::attacker);
    let phones = (0..PHONES).flat_map(|number| [phones::phone(number), phones::caller(number)]);
    let phones = phones.chain([phones::SERVICE.to_owned()]);
    let options = ServerOptions {
        accounts: talkers
            .chain(others)
            .chain(slow)
            .chain(attackers)
            .chain(phones)
            .collect(),
        extra:
            "[session]\nmax_outgoing_bytes = 1048576\nresume_timeout_seconds = 5\n[stream]\nnegotiation_timeout_seconds = 5\n\
                [auth]\niterations = 4096\n[log]\nlevel = \"warn\"\n"
                .to_owned(),
        ..ServerOptions::default()
    };
    Server::start(options).await.unwrap()
}

/// Asserts that no sessions, connections or file descriptors have leaked.
async fn assert_no_leaks(soak: &SoakContext, descriptors: usize) {
    soak.server
        .until_metric("rookery_sessions", 0.0)
        .await
        .unwrap();
    for listener in ["c2s", "c2s_tls"] {
        let connections = format!("rookery_connections{{listener=\"{listener}\"}}");
        soak.server.until_metric(&connections, 0.0).await.unwrap();
    }
    for nothing in ["rookery_sm_detached_sessions", "rookery_sm_unacked_stanzas"] {
        soak.server.until_metric(nothing, 0.0).await.unwrap();
    }
    let open = soak.stats.descriptors(soak.server.pid());
    // The store opens a few files lazily.
    assert!(
        open <= descriptors + 8,
        "{open} descriptors after, {descriptors} before"
    );
    let slow = "rookery_connections_closed_total{listener=\"c2s\",reason=\"slow_consumer\"}";
    assert!(soak.server.metric(slow).await.unwrap() > Some(0.0));
    for zero in [
        "rookery_panics_total",
        "rookery_messages_lost_total{reason=\"overflow\"}",
    ] {
        assert_eq!(soak.server.metric(zero).await.unwrap(), Some(0.0), "{zero}");
    }
}

#[tokio::test]
#[ignore = "stress tier"]
async fn memory_descriptors_and_latency_stay_stable_under_mixed_load() {
    let server = server().await;
    server
        .log_in(&users::talker(0), "first")
        .await
        .unwrap()
        .log_out()
        .await
        .unwrap();
    server
        .until_metric("rookery_connections{listener=\"c2s\"}", 0.0)
        .await
        .unwrap();
    let stats = SoakStats::default();
    let descriptors = stats.descriptors(server.pid());
    let start = Instant::now();
    let soak = SoakContext {
        server,
        stats,
        phones: PhoneCounters::default(),
        start,
        end: start + length(),
    };

    let mut clients: Vec<LocalBoxFuture<'_, ()>> = Vec::new();
    clients.extend((0..TALKERS).map(|number| users::run_talker(&soak, number).boxed_local()));
    clients.extend((0..VISITORS).map(|number| users::run_visitor(&soak, number).boxed_local()));
    clients.extend(
        (0..SLOW_READERS).map(|number| users::run_slow_reader(&soak, number).boxed_local()),
    );
    clients.extend((0..ATTACKERS).map(|number| attackers::attacks(&soak, number).boxed_local()));
    clients.extend((0..PHONES).map(|number| phones::run_phone(&soak, number).boxed_local()));
    clients.extend((0..PHONES).map(|number| phones::message_phone(&soak, number).boxed_local()));
    clients.push(phones::run_push_service(&soak).boxed_local());
    let watch = soak.stats.watch(&soak.server, length() / WINDOWS, WINDOWS);
    join(join_all(clients), watch).await;

    soak.stats.assert_all_received();
    soak.phones.assert_used();
    soak.stats.assert_steady(WARM_UP);
    assert_no_leaks(&soak, descriptors).await;
}

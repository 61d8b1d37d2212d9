//! Tests of clusters that consist of several real server processes.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod rebalance;
mod devices;
mod failover;
mod scaling;
mod resumable_client;
mod resumption;
mod routing;
mod quorum;
mod reform;
mod rooms;
mod support;
mod stale_dns;
mod traces;
mod roaming;
mod web;

//! Three nodes, one server.
#![expect(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test may panic"
)]

mod balance;
mod devices;
mod gone;
mod life;
mod managed;
mod moving;
mod people;
mod quorum;
mod reform;
mod rooms;
mod stage;
mod stale_dns;
mod traces;
mod traffic;
mod web;

//! Tests of the PostgreSQL store against real servers.

#![expect(clippy::unwrap_used, reason = "test helpers")]

mod connections;
mod durability;
mod fixture;
mod model;
mod partitions;
mod schema;
mod suite;

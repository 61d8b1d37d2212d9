//! What tests need: a server process of its own for each test, and a client that says exactly what it is
//! told to say.
//!
//! The client is made of the parts of `rookery-xml` only; it shares no protocol logic with the server, so
//! that a mistake in one does not hide the same mistake in the other.

mod authority;
mod balancer;
mod client;
mod cluster;
mod disk;
pub mod hex_files;
pub mod http;
mod mover;
mod name_server;
mod network;
mod redis;
mod server;
mod talk;
mod transport;
mod wire;

pub use authority::{Authority, Issued};
pub use client::{Client, ClientError, Received};
pub use cluster::{Cluster, moves, nodes};
pub use disk::{Disk, Survivors};
pub use name_server::NameServer;
pub use network::Network;
pub use redis::Redis;
pub use server::{Options, Server, free_address};
pub use transport::{Trust, TrustError};
pub use wire::Wire;

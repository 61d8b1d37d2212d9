//! Test support: a separate server process for each test, and a raw XMPP client.
//!
//! The client uses only `rookery-xml`. It shares no protocol logic with the server, so
//! a bug in one cannot hide the same bug in the other.

mod authority;
mod balancer;
mod client;
mod client_helpers;
mod cluster;
mod disk;
mod drain_loop;
mod faulty_proxy;
pub mod hex_files;
pub mod http;
mod http_service;
mod latency;
mod name_server;
mod network;
mod ports;
mod postgres;
mod programs;
mod redis;
mod server;
mod shared_store;
mod signals;
mod transport;

pub use authority::{CertificateAndKey, TestCertificateAuthority};
pub use client::{Client, ClientError, ServerEvent};
pub use cluster::{Cluster, moves, nodes};
pub use disk::{PowerLossWritePolicy, SimulatedDisk};
pub use faulty_proxy::FaultyTcpProxy;
pub use http_service::{MockHttpRequest, MockHttpService};
pub use latency::exceeds_benchmark_limit;
pub use name_server::NameServer;
pub use network::NamespacedTestNetwork;
pub use ports::free_address;
pub use postgres::Postgres;
pub use programs::{previous_release, program};
pub use redis::Redis;
pub use server::{Server, ServerOptions};
pub use shared_store::SharedStore;
pub use signals::signal;
pub use transport::{TestTlsConnector, TrustedCertsLoadError};

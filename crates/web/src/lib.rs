//! HTTP edges, over actix-web: what operators and their tools see of a node, and what clients do that speak HTTP.
//!
//! * [`Health`] is what a node says about itself: its state, its readiness gates, the beat of its threads.
//! * [`listen`] answers `/metrics`, `/livez`, `/readyz` and `/startupz` from it and from the registry;
//! * [`Administration`] is the way to the operations of `rookery_admin`, there and on the local [`Socket`].
//! * [`serve`] answers clients, and carries their streams;
//! * [`process`] is what the kernel says about the process.
//!
//! This crate does not know what the gates stand for: whoever opens and shuts them does.

mod administration;
mod clients;
mod health;
mod heartbeats;
mod listening;
mod ops;
mod probes;
pub mod process;
mod series;
mod socket;

pub use administration::Administration;
pub use clients::{
    AcmeClient, AcmeConfig, AcmeError, Binding, Challenges, HttpListener, Issued, NoPlace,
    OtherNodes, Place, Streams, Upgraded, WebLimits, WebListener, WebMetrics, WebSources, serve,
    write_private,
};
pub use health::{Gate, Health, Phase, State};
pub use heartbeats::Heartbeats;
pub use ops::{Ops, OpsError, OpsListener, Sources, listen};
pub use rookery_lifecycle::ListenError;
pub use series::SERIES;
pub use socket::{Socket, SocketError};

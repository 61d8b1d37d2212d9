//! HTTP listeners, built on actix-web: one for operators and monitoring, and one for web clients.
//!
//! * [`Health`] holds a node's state, readiness gates and thread heartbeats.
//! * [`listen`] serves `/metrics`, `/livez`, `/readyz` and `/startupz`.
//! * [`Administration`] serves the operations of `rookery_admin`, on that listener and on the local [`Socket`].
//! * [`serve`] serves web clients and carries their streams.
//! * [`process`] reads the process metrics from the kernel.
//!
//! This crate only reports the readiness gates. Its callers open and shut them.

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
    Binding, BoshForwarder, HttpListener, NotAdmitted, StreamPermit, Streams, Upgraded, WebLimits,
    WebListener, WebMetrics, WebSources, serve,
};
pub use health::{Gate, Health, Phase, State};
pub use heartbeats::Heartbeats;
pub use ops::{Ops, OpsError, OpsListener, Sources, listen};
pub use rookery_lifecycle::ListenError;
pub use series::SERIES;
pub use socket::{Socket, SocketError};

//! HTTP listeners, built on actix-web: one for operators and monitoring, and one for web clients.
//!
//! * [`NodeHealth`] holds a node's state, readiness gates and thread heartbeats.
//! * [`listen`] serves `/metrics`, `/livez`, `/readyz` and `/startupz`.
//! * [`AdminApi`] serves the operations of `rookery_admin`, on that listener and on the local [`AdminSocket`].
//! * [`serve`] serves web clients and carries their streams.
//! * [`process`] reads the process metrics from the kernel.
//!
//! This crate only reports the readiness gates (the conditions for being ready). Its callers set them.

mod administration;
mod clients;
mod console;
mod ejabberd;
mod health;
mod heartbeats;
mod listening;
mod ops;
mod ops_connections;
mod probes;
pub mod process;
mod series;
mod shares;
mod socket;

pub use administration::AdminApi;
pub use clients::{
    AdmittedHttpClient, BoshForwarder, ClientNotAdmitted, HttpListenerConfig, HttpStreamAcceptor,
    HttpTransportKind, UpgradedConnection, WebLimits, WebListener, WebListenerDependencies,
    WebMetrics, serve,
};
pub use health::{NodeHealth, NodeLifecycleState, ReadinessGate, StartupPhase};
pub use heartbeats::ThreadHeartbeats;
pub use ops::{OpsListenerConfig, OpsListenerDependencies, OpsListenerError, OpsServer, listen};
pub use rookery_lifecycle::ListenError;
pub use series::SERIES;
pub use socket::{AdminSocket, AdminSocketError};

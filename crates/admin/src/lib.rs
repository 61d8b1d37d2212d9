//! Administrative operations, defined once and offered by HTTP and on the command line.
//!
//! * [`Request`] and [`Response`] define the API; [`http`] maps it to HTTP, and [`openapi`] describes it;
//! * [`AdminOperations`] executes requests on the account store. It reaches the cluster, rooms, server-to-server
//!   streams and settings through [`ClusterControl`], [`RoomControl`], [`FederationControl`] and [`SettingsComparer`];
//! * [`access`] has the roles and tokens;
//! * [`AdminClient`] sends requests to a server on this machine.
//!
//! This crate knows nothing of the command line or of sessions: it ends the sessions of an
//! account through the trait [`SessionControl`].

pub mod access;
mod client;
pub mod cluster;
mod config;
pub mod http;
mod metrics;
pub mod openapi;
mod operations;
mod request;
pub mod rooms;
mod settings;
pub mod streams;

pub use access::{AdminCaller, AdminRole, AdminTokenError, AdminTokens};
pub use client::{AdminClient, AdminClientError};
pub use cluster::ClusterControl;
pub use config::AdminConfig;
pub use operations::{AdminOperations, SessionControl};
pub use request::{MAX_USERS_PER_BATCH, NewUser, Request, Response, Secret};
pub use rooms::RoomControl;
pub use settings::{Difference, SettingsComparer};
pub use streams::FederationControl;

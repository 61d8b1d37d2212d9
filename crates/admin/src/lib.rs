//! Administrative operations, defined once and offered by HTTP and on the command line.
//!
//! * [`Request`] and [`Response`] define the API; [`http`] maps it to HTTP, and [`openapi`] describes it;
//! * [`Operations`] executes requests on the account store and, through the ports [`Nodes`], [`Rooms`],
//!   [`Streams`] and [`Configuration`], on the cluster, rooms, server-to-server streams and settings;
//! * [`access`] has the roles and tokens;
//! * [`Client`] sends requests to a server on this machine.
//!
//! This crate knows nothing of the command line or of sessions: it ends the sessions of an
//! account through the port [`Sessions`].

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

pub use access::{Actor, Role, TokenError, Tokens};
pub use client::{Client, ClientError};
pub use cluster::Nodes;
pub use config::Config;
pub use operations::{Operations, Sessions};
pub use request::{MAX_USERS_PER_BATCH, NewUser, Request, Response, Secret};
pub use rooms::Rooms;
pub use settings::{Configuration, Difference};
pub use streams::Streams;

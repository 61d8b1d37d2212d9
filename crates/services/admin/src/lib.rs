//! Administrative operations, defined once and offered by HTTP, on the command line and in the console.
//!
//! * [`operations`] has one type for each operation, which implements [`Operation`].
//! * [`AnyOperation`] lists them. From it derive the HTTP routes, [`openapi`], the commands and the [`console`].
//! * [`AdminOperations`] checks the caller's [`access`], runs an operation and writes the audit log.
//! * [`AdminServices`] is what operations act on, mostly through traits that the node implements.
//! * [`ServiceAdministration`] offers operations to XMPP clients (XEP-0133).
//! * [`landing`] renders the pages behind invitation and password-reset links.
//! * [`AdminClient`] sends requests to a server on this machine.

pub mod access;
mod ad_hoc;
mod audit;
mod client;
pub mod cluster;
mod config;
pub mod console;
mod error;
mod executor;
pub mod fields;
pub mod hosts;
pub mod landing;
mod last_use;
mod login_messages;
mod metrics;
mod node_queries;
pub mod openapi;
mod operation;
pub mod operations;
pub mod rooms;
mod sender_queue;
mod services;
mod settings;
mod signups;
pub mod streams;
mod user_session;
mod values;

pub use access::{AdminCaller, AdminRole, AdminTokenError, AdminTokens};
pub use ad_hoc::ServiceAdministration;
pub use client::{AdminClient, AdminClientError};
pub use cluster::ClusterControl;
pub use config::{AdminConfig, EjabberdApiConfig, InvalidAdminAccount};
pub use error::{AdminError, AdminResult, ErrorCode};
pub use executor::AdminOperations;
pub use login_messages::LoginMessageQueue;
pub use operation::{
    AnyOperation, JsonFields, MAX_BODY_BYTES, Operation, OperationSpec, PATH_PREFIX, to_fields,
};
pub use rooms::RoomControl;
pub use services::{
    AdminServices, HealthReporter, LastLogoutReader, LocalNode, OperationContext, SessionControl,
};
pub use settings::{Difference, SettingsComparer};
pub use streams::FederationControl;
pub use values::Secret;

//! The server side of RFC 6120 client streams, without I/O.
//!
//! A [`Negotiation`] is the state machine of one connection's stream. Its owner feeds it the peer's bytes
//! ([`Negotiation::receive`]) and the server's replies ([`Negotiation::handle`]), and executes the [`Effect`]s in
//! order:
//!
//! ```text
//! header → STARTTLS → header → SASL → header → resource binding → stanzas → both close handshakes
//! ```
//!
//! With XEP-0388 and XEP-0386, authentication and resource binding are one step, without a stream restart.
//!
//! A [`Service`] supplies the hosts, their features and random stream ids. [`Framing`] splits bytes into frames, and
//! [`stream_error`] maps XML errors to stream errors.
//!
//! This crate does not know sockets, TLS, passwords, sessions or what stanzas mean.

mod config;
mod effect;
mod failure;
mod features;
mod framing;
mod header;
mod input;
mod limit;
mod negotiation;
mod offer;
mod sasl;
mod sasl2;
mod service;
mod subprotocol;

pub use config::{Config, ConfigError, StartTls};
pub use effect::{
    Bind2, BindOptions, Effect, Ending, PreAuthRequest, Sasl2Options, SaslRequest, TokenUse,
};
pub use failure::stream_error;
pub use features::{limits, write_features};
pub use framing::{Frame, Framing, Scanned};
pub use input::{GrantedToken, Input, LoginGrants, SaslReply};
pub use limit::Limit;
pub use negotiation::{Negotiation, Security};
pub use offer::Offer;
pub use sasl::SaslCondition;
pub use service::{Inline, Mechanisms, Service, Stage, TlsFacts};
pub use subprotocol::Subprotocol;

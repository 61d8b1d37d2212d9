//! The server side of RFC 6120 client streams, without I/O.
//!
//! A [`StreamNegotiation`] is the state machine of one connection's stream. Its owner feeds it the peer's bytes
//! ([`StreamNegotiation::receive`]) and the server's replies ([`StreamNegotiation::handle`]), and executes the [`StreamEffect`]s in
//! order:
//!
//! ```text
//! header → STARTTLS → header → SASL → header → resource binding → stanzas → both close handshakes
//! ```
//!
//! With XEP-0388 and XEP-0386, authentication and resource binding are one step, without a stream restart.
//!
//! A [`StreamFeatureProvider`] supplies the hosts, their features and random stream ids. [`StreamFramer`] splits bytes into frames, and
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

pub use config::{ClientStreamConfig, ClientStreamConfigError, StartTlsPolicy};
pub use effect::{
    Bind2Options, BindOptions, FastLoginOptions, Sasl2Options, SaslRequest, StreamEffect,
    StreamEndReason, UnauthenticatedIq,
};
pub use failure::stream_error;
pub use features::{limits, write_features};
pub use framing::{FrameOrSkippedElement, StreamFrame, StreamFramer};
pub use input::{GrantedFastToken, Sasl2SuccessDetails, SaslReply, StreamInput};
pub use limit::StreamLimitKind;
pub use negotiation::{StreamNegotiation, StreamTlsMode};
pub use offer::SerializedSaslOffer;
pub use sasl::SaslCondition;
pub use service::{
    OfferedSaslMechanisms, Sasl2InlineFeatures, StreamFeatureProvider, StreamNegotiationStage,
    StreamTlsDetails,
};
pub use subprotocol::TransportFraming;

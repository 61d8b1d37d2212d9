//! Logs why streams with other servers fail.
//!
//! The log limits the rate of each statement. Events that come in floods have statements of their own, so they cannot
//! hide these.

use std::fmt::Display;
use std::net::SocketAddr;

/// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
pub(crate) fn log(peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
    let peer = peer.map(tracing::field::display);
    tracing::info!(peer, domain, %cause, "s2s failure");
}

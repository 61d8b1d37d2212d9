//! Logs why streams with other servers fail.
//!
//! Logging is rate-limited per call site. Failures have a call site of their own here, so that more frequent events
//! cannot cause them to be suppressed.

use std::fmt::Display;
use std::net::SocketAddr;

/// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
pub(crate) fn log(peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
    let peer = peer.map(tracing::field::display);
    tracing::info!(peer, domain, %cause, "s2s failure");
}

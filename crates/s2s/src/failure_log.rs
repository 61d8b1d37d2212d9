//! Logs why streams with other servers fail.
//!
//! Logging is rate-limited per call site. Frequent events are logged from other call sites, so that they cannot use
//! up the allowance of these failures.

use std::fmt::Display;
use std::net::SocketAddr;

/// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
pub(crate) fn log(peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
    let peer = peer.map(tracing::field::display);
    tracing::info!(peer, domain, %cause, "s2s failure");
}

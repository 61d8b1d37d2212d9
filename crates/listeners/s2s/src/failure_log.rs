//! Logs why streams with other servers fail.
//!
//! Log lines are rate-limited per call site. Stream failures have their own call site here, so that
//! more frequent events cannot use up their limit.

use std::fmt::Display;
use std::net::SocketAddr;

/// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
pub(crate) fn log(peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
    let peer = peer.map(tracing::field::display);
    tracing::info!(peer, domain, %cause, "s2s failure: a stream with a remote server, or its authentication, failed");
}

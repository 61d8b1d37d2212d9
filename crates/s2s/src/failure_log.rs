//! Logs why streams with other servers fail.
//!
//! Each log statement has its own rate limit. Stream failures get a statement of their own here, so that they are
//! still logged when more frequent events have used up their limits.

use std::fmt::Display;
use std::net::SocketAddr;

/// Logs a failure. `domain` is the one that the peer claims; it need not be authenticated.
pub(crate) fn log(peer: Option<SocketAddr>, domain: Option<&str>, cause: impl Display) {
    let peer = peer.map(tracing::field::display);
    tracing::info!(peer, domain, %cause, "s2s failure: a stream with a remote server, or its authentication, failed");
}

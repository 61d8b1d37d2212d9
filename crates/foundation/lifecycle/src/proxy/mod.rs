//! The PROXY protocol: reads the client's address from a trusted load balancer before the connection is admitted.

mod header;

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::AddressRange;
pub use header::{ConnectionOrigin, ProxyHeaderError, ProxyHeaderParser, ProxyHeaderProgress};

/// Timeout for receiving the PROXY header. A proxy sends it at once, but `proxy-protocol.txt` §2 recommends at least
/// 3 seconds to allow for a TCP retransmission.
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How many bytes are peeked from the socket at a time while parsing the PROXY header.
const PEEK_BYTES: usize = 512;

/// Maximum number of connections per listener whose PROXY header has not arrived yet.
pub const MAX_PENDING: usize = 4096;

/// Load balancers that report the client's address with the PROXY protocol (version 1 or 2). Limits,
/// logs and bans then apply to the client instead of the load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ProxyProtocolConfig {
    /// Addresses of the trusted proxies, such as `10.0.0.0/8` or `2001:db8::7`. A header from any other address is
    /// treated as invalid input.
    #[schemars(with = "Vec<String>")]
    pub trusted: Vec<AddressRange>,
    /// `required`: connections from these proxies must begin with a header. `optional`: they may omit it, which helps
    /// while a proxy is being set up.
    pub header: ProxyHeaderPolicy,
}

/// Whether a trusted proxy must send a PROXY header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyHeaderPolicy {
    /// The header is required.
    #[default]
    Required,
    /// The header is optional; without it, the proxy's address is used.
    Optional,
}

/// The result of reading a connection's PROXY header.
#[derive(Debug)]
pub struct ProxyHeaderOutcome {
    /// The proxy's address.
    pub proxy: SocketAddr,
    /// The socket, positioned after the header, and the client's address.
    pub outcome: Result<(TcpStream, SocketAddr), ProxyProtocolError>,
}

/// Why a proxy's connection was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum ProxyProtocolError {
    /// The header is invalid.
    #[error(transparent)]
    Header(#[from] ProxyHeaderError),
    /// The header did not come in time.
    #[error("timed out waiting for the PROXY header")]
    Timeout,
    /// The connection broke.
    #[error(transparent)]
    Socket(#[from] io::Error),
}

// === impl ProxyProtocolConfig ===

impl ProxyProtocolConfig {
    /// Whether `peer` is a trusted proxy.
    pub fn trusts(&self, peer: SocketAddr) -> bool {
        self.trusted.iter().any(|range| range.contains(peer.ip()))
    }
}

/// Reads the header of a connection from a trusted proxy.
pub async fn accept(
    mut socket: TcpStream,
    proxy: SocketAddr,
    header: ProxyHeaderPolicy,
) -> ProxyHeaderOutcome {
    let read = tokio::time::timeout(HEADER_TIMEOUT, read(&mut socket, header)).await;
    let outcome = match read {
        Ok(Ok(ConnectionOrigin::Client(client))) => Ok((socket, client)),
        Ok(Ok(ConnectionOrigin::Proxy)) => Ok((socket, proxy)),
        Ok(Err(error)) => Err(error),
        Err(_elapsed) => Err(ProxyProtocolError::Timeout),
    };
    ProxyHeaderOutcome { proxy, outcome }
}

/// Reads exactly the PROXY header from the socket, and leaves the client's data after it unread.
async fn read(
    socket: &mut TcpStream,
    header: ProxyHeaderPolicy,
) -> Result<ConnectionOrigin, ProxyProtocolError> {
    let mut reader = ProxyHeaderParser::default();
    let mut buffer = [0; PEEK_BYTES];
    let mut is_first = true;
    loop {
        let seen = socket.peek(&mut buffer).await?;
        let piece = buffer.get(..seen).unwrap_or_default();
        let Some(first) = piece.first() else {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        };
        let optional = is_first && header == ProxyHeaderPolicy::Optional;
        if optional && !ProxyHeaderParser::can_begin_with(*first) {
            return Ok(ConnectionOrigin::Proxy);
        }
        is_first = false;
        let taken = reader.read(piece)?;
        let piece = buffer.get_mut(..taken.bytes).unwrap_or_default();
        socket.read_exact(piece).await?;
        if let Some(source) = taken.source {
            return Ok(source);
        }
    }
}

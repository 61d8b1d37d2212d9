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
pub use header::{HeaderError, HeaderReader, Source, Taken};

/// How long a proxy may take: it sends the header at once, and at least 3 seconds cover that TCP has to send
/// it again (`proxy-protocol.txt` §2).
const HEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How much is looked at in one go.
const PEEK_BYTES: usize = 512;

/// The most connections of one listening socket whose headers are awaited at a time.
pub const MAX_PENDING: usize = 4096;

/// `proxy_protocol`: load balancers that pass connections on, and say with the PROXY protocol (version 1
/// or 2) from whom they are. Limits, logs and bans then concern the client and not the load balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct ProxyProtocol {
    /// The addresses of the proxies, such as `10.0.0.0/8` or `2001:db8::7`: whoever connects from there
    /// is believed. From anywhere else a header is what it looks like, garbage.
    #[schemars(with = "Vec<String>")]
    pub trusted: Vec<AddressRange>,
    /// `required`: connections from there must begin with a header. `optional`: they may, which is for
    /// the time while a proxy is being set up.
    pub header: ProxyHeader,
}

/// Whether a trusted proxy must say whom it speaks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ProxyHeader {
    /// It must.
    #[default]
    Required,
    /// It may; without a header the connection is its own.
    Optional,
}

/// A connection whose header was read, or why it was not.
#[derive(Debug)]
pub struct Proxied {
    /// Whom the socket is connected with.
    pub proxy: SocketAddr,
    /// The socket, with nothing of the header in it any more, and the address of the client.
    pub outcome: Result<(TcpStream, SocketAddr), ProxyError>,
}

/// Why a proxy's connection was not accepted.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    /// What it says is no header.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The header did not come in time.
    #[error("the PROXY header did not come in time")]
    Late,
    /// The connection broke.
    #[error(transparent)]
    Socket(#[from] io::Error),
}

// === impl ProxyProtocol ===

impl ProxyProtocol {
    /// Whether a connection from this address may say that it is somebody else's.
    pub fn trusts(&self, peer: SocketAddr) -> bool {
        self.trusted.iter().any(|range| range.contains(peer.ip()))
    }
}

/// Reads the header of a connection from a trusted proxy.
pub async fn accept(mut socket: TcpStream, proxy: SocketAddr, header: ProxyHeader) -> Proxied {
    let read = tokio::time::timeout(HEADER_TIMEOUT, read(&mut socket, header)).await;
    let outcome = match read {
        Ok(Ok(Source::Client(client))) => Ok((socket, client)),
        Ok(Ok(Source::Proxy)) => Ok((socket, proxy)),
        Ok(Err(error)) => Err(error),
        Err(_elapsed) => Err(ProxyError::Late),
    };
    Proxied { proxy, outcome }
}

/// Reads the header and not a byte more: what follows is the client's.
async fn read(socket: &mut TcpStream, header: ProxyHeader) -> Result<Source, ProxyError> {
    let mut reader = HeaderReader::default();
    let mut buffer = [0; PEEK_BYTES];
    let mut is_first = true;
    loop {
        let seen = socket.peek(&mut buffer).await?;
        let piece = buffer.get(..seen).unwrap_or_default();
        let Some(first) = piece.first() else {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        };
        let optional = is_first && header == ProxyHeader::Optional;
        if optional && !HeaderReader::can_begin_with(*first) {
            return Ok(Source::Proxy);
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

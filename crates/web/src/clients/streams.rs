//! Where streams that begin by HTTP go.

use std::net::{SocketAddr, TcpStream};

use async_trait::async_trait;
use rookery_stream::Subprotocol;
use rookery_tls::TlsSession;
use tokio::io::DuplexStream;

/// How a stream comes by HTTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Binding {
    /// RFC 7395.
    Websocket,
    /// XEP-0124.
    Bosh,
}

/// Where streams go.
#[async_trait]
pub trait Streams: Send + Sync {
    /// A place for a client at this address. `is_https`: nobody can read on its way what it says.
    async fn admit(
        &self,
        binding: Binding,
        client: SocketAddr,
        is_https: bool,
    ) -> Result<Box<dyn Place>, NoPlace>;

    /// Whether the node has reached `limits.memory_bytes`.
    fn is_short_of_memory(&self) -> bool;
}

/// A place for one client's stream.
pub trait Place: Send {
    /// A stream as it is over TCP, whose bytes HTTP carries.
    fn pipe(self: Box<Self>) -> Result<DuplexStream, NoPlace>;

    /// Goes on with the client's connection, which HTTP has nothing to do with any more.
    fn upgrade(self: Box<Self>, connection: Upgraded);
}

/// A connection that HTTP has begun.
#[derive(Debug)]
pub struct Upgraded {
    /// Its socket, which belongs to no event loop.
    pub socket: TcpStream,
    /// Its TLS session, if it has one.
    pub tls: Option<TlsSession>,
    /// How its stream is put into messages.
    pub subprotocol: Box<dyn Subprotocol>,
}

/// There is no place for one more client here, or at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoPlace;

//! The interface through which the HTTP listener opens client streams.

use std::net::{SocketAddr, TcpStream};

use async_trait::async_trait;
use rookery_stream::TransportFraming;
use rookery_tls::TlsSession;
use tokio::io::DuplexStream;

/// The HTTP transport of a client stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpTransportKind {
    /// WebSocket (RFC 7395).
    Websocket,
    /// BOSH (XEP-0124).
    Bosh,
}

/// Admits WebSocket and BOSH clients to the server's c2s layer.
#[async_trait]
pub trait HttpStreamAcceptor: Send + Sync {
    /// Admits a client from this address. `is_https` means that its traffic is encrypted.
    async fn admit(
        &self,
        binding: HttpTransportKind,
        client: SocketAddr,
        is_https: bool,
    ) -> Result<Box<dyn AdmittedHttpClient>, ClientNotAdmitted>;

    /// Whether the node has reached `limits.memory_bytes`.
    fn is_short_of_memory(&self) -> bool;
}

/// The connection slot of an admitted client, which lets it open one XMPP stream.
pub trait AdmittedHttpClient: Send {
    /// Opens an in-memory pipe that carries a TCP-style stream.
    fn pipe(self: Box<Self>) -> Result<DuplexStream, ClientNotAdmitted>;

    /// Takes over the client's connection after an HTTP upgrade.
    fn upgrade(self: Box<Self>, connection: UpgradedConnection);
}

/// A connection that was upgraded from HTTP.
#[derive(Debug)]
pub struct UpgradedConnection {
    /// The TCP socket, which is not registered with any runtime.
    pub socket: TcpStream,
    /// The TLS session, if the connection is encrypted.
    pub tls: Option<TlsSession>,
    /// The WebSocket framing around the XMPP stream.
    pub subprotocol: Box<dyn TransportFraming>,
}

/// The server cannot admit the client at present.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientNotAdmitted;

//! A raw XMPP client that sends exactly the given bytes, and exposes exactly what it receives.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use rookery_xml::{
    Element, FrameScanner, ScannedFrame, StreamNamespaces, XmlError, XmlLimits, read_header,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Instant, timeout_at};

use crate::transport::{TestTlsConnector, Transport};

/// How long a client waits for expected input.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(60);
const STREAM: &str = "http://etherx.jabber.org/streams";

/// A client's connection.
#[derive(Debug)]
pub struct Client {
    transport: Transport,
    buffer: BytesMut,
    raw: Bytes,
    scanner: FrameScanner,
    limits: XmlLimits,
    namespaces: StreamNamespaces,
    jid: Option<String>,
}

/// An event received from the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerEvent {
    /// The server's stream header, verbatim.
    Header(String),
    /// A first-level element.
    Element(Element),
    /// The server has closed its stream.
    StreamEnd,
    /// The server has closed the connection.
    Closed,
}

/// Why a client operation failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Io(#[from] io::Error),
    /// Nothing was received in time.
    #[error("timed out waiting for the server")]
    Silence,
    /// The server sent XML that is not allowed in a stream.
    #[error("the server sent bad XML: {0}")]
    Xml(#[from] XmlError),
    /// The server sent something unexpected.
    #[error("expected {expected}, received {received:?}")]
    Unexpected {
        /// What was expected.
        expected: &'static str,
        /// What was received.
        received: Box<ServerEvent>,
    },
}

// === impl Client ===

impl Client {
    /// Connects without sending anything.
    pub async fn connect(address: SocketAddr) -> Result<Self, ClientError> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self::over(Transport::Plain(socket)))
    }

    /// Connects with a socket receive buffer of about `bytes`, so that the server soon sees
    /// backpressure. Sends nothing.
    pub async fn connect_narrow(address: SocketAddr, bytes: u32) -> Result<Self, ClientError> {
        let socket = TcpSocket::new_v4()?;
        socket.set_recv_buffer_size(bytes)?;
        Ok(Self::over(Transport::Plain(socket.connect(address).await?)))
    }

    /// Connects from another local address, to appear as a different client. Sends nothing.
    pub async fn connect_from(source: IpAddr, address: SocketAddr) -> Result<Self, ClientError> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::new(source, 0))?;
        let socket = socket.connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self::over(Transport::Plain(socket)))
    }

    /// Connects with direct TLS (XEP-0368), without opening a stream.
    pub async fn connect_tls(
        address: SocketAddr,
        trust: &TestTlsConnector,
        host: &str,
    ) -> Result<Self, ClientError> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        Ok(Self::over(trust.secure(socket, host).await?))
    }

    fn over(transport: Transport) -> Self {
        let limits = XmlLimits {
            max_stanza_bytes: 16 << 20,
            max_depth: 512,
            ..XmlLimits::default()
        };
        Self {
            transport,
            buffer: BytesMut::new(),
            raw: Bytes::new(),
            scanner: FrameScanner::new(&limits),
            limits,
            namespaces: StreamNamespaces::default(),
            jid: None,
        }
    }

    /// The full JID, once a resource is bound.
    pub fn jid(&self) -> &str {
        self.jid.as_deref().unwrap_or_default()
    }

    /// The last first-level element that was received, as the server wrote it.
    pub fn raw(&self) -> &Bytes {
        &self.raw
    }

    /// The channel binding `tls-exporter` of a connection with TLS (RFC 9266 §2).
    pub fn exporter(&self) -> Option<[u8; 32]> {
        self.transport.exporter()
    }

    /// The certificate of the server, as DER, on a connection with TLS.
    pub fn certificate(&self) -> Option<&[u8]> {
        self.transport.certificate()
    }

    /// Sends bytes as they are.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) -> Result<(), ClientError> {
        self.transport.write_all(bytes.as_ref()).await?;
        self.transport.flush().await?;
        Ok(())
    }

    /// Drops the connection abruptly.
    pub fn abort(self) {
        drop(self);
    }

    /// Ends the sending side of the connection.
    pub async fn shut_down(&mut self) -> Result<(), ClientError> {
        self.transport.shutdown().await?;
        Ok(())
    }

    /// Receives the next event from the server. Fails with `Silence` on timeout.
    pub async fn receive(&mut self) -> Result<ServerEvent, ClientError> {
        self.receive_until(Instant::now() + RECEIVE_TIMEOUT).await
    }

    /// Receives the next event from the server. Fails with `Silence` if none arrives by `deadline`.
    pub async fn receive_until(&mut self, deadline: Instant) -> Result<ServerEvent, ClientError> {
        loop {
            if let Some(received) = self.next_buffered()? {
                return Ok(received);
            }
            let read = self.transport.read_buf(&mut self.buffer);
            let read = timeout_at(deadline, read)
                .await
                .map_err(|_| ClientError::Silence)?;
            match read {
                Ok(0) => return Ok(ServerEvent::Closed),
                Ok(_) => {}
                Err(error) if is_end(&error) => return Ok(ServerEvent::Closed),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn next_buffered(&mut self) -> Result<Option<ServerEvent>, ClientError> {
        while !self.buffer.is_empty() {
            let Some(frame) = self.scanner.scan(&self.buffer)? else {
                break;
            };
            match frame {
                ScannedFrame::Whitespace { len } => drop(self.buffer.split_to(len)),
                ScannedFrame::Header { len } => {
                    let header = self.buffer.split_to(len);
                    self.namespaces = read_header(&header, &self.limits)?.namespaces;
                    let text = String::from_utf8_lossy(&header).into_owned();
                    return Ok(Some(ServerEvent::Header(text)));
                }
                ScannedFrame::Stanza { len } => {
                    self.raw = self.buffer.split_to(len).freeze();
                    let element = Element::parse(&self.raw, &self.namespaces, &self.limits)?;
                    return Ok(Some(ServerEvent::Element(element)));
                }
                ScannedFrame::End { len } => {
                    drop(self.buffer.split_to(len));
                    return Ok(Some(ServerEvent::StreamEnd));
                }
            }
        }
        Ok(None)
    }

    /// The next element.
    pub async fn element(&mut self) -> Result<Element, ClientError> {
        match self.receive().await? {
            ServerEvent::Element(element) => Ok(element),
            received => Err(unexpected("an element", received)),
        }
    }

    /// Waits for the connection to close, discarding all input.
    pub async fn closed(&mut self) -> Result<(), ClientError> {
        while self.receive().await? != ServerEvent::Closed {}
        Ok(())
    }

    /// Opens a stream to `host` and returns the features.
    pub async fn open(&mut self, host: &str) -> Result<Element, ClientError> {
        self.restart();
        self.send(format!(
            "<?xml version='1.0'?><stream:stream to='{host}' version='1.0' xml:lang='en' \
             xmlns='jabber:client' xmlns:stream='{STREAM}'>"
        ))
        .await?;
        match self.receive().await? {
            ServerEvent::Header(_) => {}
            received => return Err(unexpected("a stream header", received)),
        }
        let features = self.element().await?;
        if features.is("features", STREAM) {
            return Ok(features);
        }
        Err(unexpected(
            "stream features",
            ServerEvent::Element(features),
        ))
    }

    /// Resets the XML scanner for a stream restart, so that it expects a new stream header.
    pub fn restart(&mut self) {
        self.scanner = FrameScanner::new(&self.limits);
    }

    /// Starts TLS in an open stream (RFC 6120 §5).
    pub async fn start_tls(
        &mut self,
        trust: &TestTlsConnector,
        host: &str,
    ) -> Result<(), ClientError> {
        self.send("<starttls xmlns='urn:ietf:params:xml:ns:xmpp-tls'/>")
            .await?;
        let answer = self.element().await?;
        if !answer.is("proceed", "urn:ietf:params:xml:ns:xmpp-tls") {
            return Err(unexpected("<proceed/>", ServerEvent::Element(answer)));
        }
        match std::mem::replace(&mut self.transport, Transport::Gone) {
            Transport::Plain(socket) => self.transport = trust.secure(socket, host).await?,
            transport => self.transport = transport,
        }
        Ok(())
    }

    /// Authenticates with PLAIN (RFC 4616) in an open stream.
    pub async fn authenticate(&mut self, user: &str, password: &str) -> Result<(), ClientError> {
        let message = STANDARD.encode(format!("\0{user}\0{password}"));
        self.send(format!(
            "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>{message}</auth>"
        ))
        .await?;
        let answer = self.element().await?;
        if answer.is("success", "urn:ietf:params:xml:ns:xmpp-sasl") {
            return Ok(());
        }
        Err(unexpected("<success/>", ServerEvent::Element(answer)))
    }

    /// Binds a resource in an open stream.
    pub async fn bind(&mut self, resource: &str) -> Result<(), ClientError> {
        let bind = "urn:ietf:params:xml:ns:xmpp-bind";
        self.send(format!(
            "<iq type='set' id='bind'><bind xmlns='{bind}'><resource>{resource}</resource></bind></iq>"
        ))
        .await?;
        let answer = self.element().await?;
        let jid = answer
            .child("bind", bind)
            .and_then(|bound| bound.child("jid", bind));
        let Some(jid) = jid else {
            return Err(unexpected("a bound resource", ServerEvent::Element(answer)));
        };
        self.jid = Some(jid.text().into_owned());
        Ok(())
    }

    /// Connects with STARTTLS, authenticates and binds.
    pub async fn log_in(
        address: SocketAddr,
        trust: &TestTlsConnector,
        user: &str,
        host: &str,
        password: &str,
        resource: &str,
    ) -> Result<Self, ClientError> {
        let mut client = Self::connect(address).await?;
        client
            .secure_and_bind(trust, user, host, password, resource)
            .await?;
        Ok(client)
    }

    /// Starts TLS on a new connection, authenticates and binds.
    pub async fn secure_and_bind(
        &mut self,
        trust: &TestTlsConnector,
        user: &str,
        host: &str,
        password: &str,
        resource: &str,
    ) -> Result<(), ClientError> {
        self.open(host).await?;
        self.start_tls(trust, host).await?;
        self.open(host).await?;
        self.authenticate(user, password).await?;
        self.open(host).await?;
        self.bind(resource).await
    }
}

fn unexpected(expected: &'static str, received: ServerEvent) -> ClientError {
    ClientError::Unexpected {
        expected,
        received: Box::new(received),
    }
}

/// Whether the error means that the connection was closed or reset.
fn is_end(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe
    )
}

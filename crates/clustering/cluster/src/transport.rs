//! Connections between nodes: mutual TLS, or plain TCP on a trusted network.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::future::{BoxFuture, Fuse, FusedFuture as _};
use futures_util::{FutureExt, Stream, StreamExt, TryFutureExt, stream};
use hyper_util::rt::TokioIo;
use rookery_lifecycle::handle_accept;
use rookery_tls::{NodeTls, NodeTlsStream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tonic::transport::server::{Connected, TcpConnectInfo};
use tonic::transport::{Channel, Endpoint, Uri};

/// Timeout for connecting, including the lookup and the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Interval and timeout of HTTP/2 keepalive pings.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Maximum number of concurrent TLS handshakes.
const MAX_CONCURRENT_HANDSHAKES: usize = 64;

/// Minimum interval between log lines about failed handshakes.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Timeout for finding out whether TLS is the reason why a node does not answer.
const DIAGNOSIS_TIMEOUT: Duration = Duration::from_millis(500);

/// A TLS connection that breaks as soon as the peer's certificate is no longer trusted.
pub(crate) struct TrustedStream {
    stream: NodeTlsStream,
    refusal: Fuse<BoxFuture<'static, io::Error>>,
}

/// Connects to other nodes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerDialer {
    tls: Option<NodeTls>,
}

// === impl PeerDialer ===

impl PeerDialer {
    /// Creates a dialer, which uses TLS if `tls` is set.
    pub(crate) fn new(tls: Option<NodeTls>) -> Self {
        Self { tls }
    }

    /// Whether connections to other nodes are plaintext, without TLS.
    pub(crate) fn is_plaintext(&self) -> bool {
        self.tls.is_none()
    }

    /// The error with which either side refuses a TLS handshake with the node at `address`.
    pub(crate) async fn tls_error(&self, address: &str) -> Option<String> {
        let tls = self.tls.as_ref()?;
        let handshake = async {
            let mut stream = tls.connect(TcpStream::connect(address).await?).await?;
            // The peer's verdict comes in place of its first byte.
            stream.read_u8().await
        };
        let error = tokio::time::timeout(DIAGNOSIS_TIMEOUT, handshake)
            .await
            .ok()?
            .err()?;
        (error.kind() == io::ErrorKind::InvalidData).then(|| error.to_string())
    }

    /// A channel to a socket address.
    pub(crate) fn channel_to(&self, socket: SocketAddr) -> Channel {
        self.channel(&socket.to_string(), move || ready(Ok(socket)))
    }

    /// A gRPC channel that detects a dead peer within seconds. It connects on first use, and calls `locate` to find
    /// the peer's socket address before each connection.
    pub(crate) fn channel<F>(
        &self,
        address: &str,
        locate: impl Fn() -> F + Send + 'static,
    ) -> Channel
    where
        F: Future<Output = io::Result<SocketAddr>> + Send + 'static,
    {
        let endpoint = Endpoint::from_shared(format!("http://{address}"));
        let endpoint = endpoint
            .unwrap_or_else(|_| Endpoint::from_static("http://[::]:0"))
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let Some(tls) = self.tls.clone() else {
            let connector = move |_: Uri| connect(locate()).map_ok(TokioIo::new);
            return endpoint.connect_with_connector_lazy(tower::service_fn(connector));
        };
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (tls, socket) = (tls.clone(), connect(locate()));
            async move {
                let stream = tls.connect(socket.await?).await?;
                Ok::<_, io::Error>(TokioIo::new(TrustedStream::new(stream, &tls)))
            }
        }))
    }
}

async fn connect(located: impl Future<Output = io::Result<SocketAddr>>) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(located.await?).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// Accepts TLS connections from nodes. Failed handshakes are dropped and logged.
pub(crate) fn incoming(
    listener: TcpListener,
    tls: NodeTls,
) -> impl Stream<Item = io::Result<TrustedStream>> {
    let sockets = stream::unfold(listener, async |listener| {
        let accepted = handle_accept(listener.accept().await, "cluster").await;
        Some((accepted, listener))
    });
    let mut last_logged: Option<Instant> = None;
    sockets
        .filter_map(ready)
        .map(move |(socket, from)| accept_tls(socket, from, tls.clone()))
        .buffer_unordered(MAX_CONCURRENT_HANDSHAKES)
        .filter_map(move |(from, handshake)| {
            if let Err(error) = &handshake
                && last_logged.is_none_or(|at| at.elapsed() > LOG_INTERVAL)
            {
                last_logged = Some(Instant::now());
                tracing::warn!(%from, %error, "TLS handshake failed on the cluster port; connection refused");
            }
            ready(handshake.ok().map(Ok))
        })
}

async fn accept_tls(
    socket: TcpStream,
    from: SocketAddr,
    tls: NodeTls,
) -> (SocketAddr, io::Result<TrustedStream>) {
    let handshake = async {
        socket.set_nodelay(true)?;
        Ok(TrustedStream::new(tls.accept(socket).await?, &tls))
    };
    let shaken = tokio::time::timeout(CONNECT_TIMEOUT, handshake).await;
    let late = || Err(io::Error::from(io::ErrorKind::TimedOut));
    (from, shaken.unwrap_or_else(|_| late()))
}

// === impl TrustedStream ===

impl TrustedStream {
    fn new(stream: NodeTlsStream, tls: &NodeTls) -> Self {
        let refusal = tls.refusal_of(&stream).boxed().fuse();
        Self { stream, refusal }
    }

    /// The stream, unless its peer is refused by now. A later refusal wakes the task.
    fn trusted(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut NodeTlsStream>> {
        if let Poll::Ready(error) = self.refusal.poll_unpin(cx) {
            let peer = self.connect_info().remote_addr.map(tracing::field::display);
            tracing::info!(peer, %error, "connection with a node closed: its certificate is no longer trusted; a new one must present a valid certificate");
        }
        if self.refusal.is_terminated() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl Connected for TrustedStream {
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.stream.get_ref().0.connect_info()
    }
}

impl AsyncRead for TrustedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_read(cx, buffer)
    }
}

impl AsyncWrite for TrustedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.trusted(cx)?.poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.trusted(cx)?.poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.trusted(cx)?.poll_shutdown(cx)
    }
}

//! How bytes travel between nodes: over TLS with certificates on both sides, or without where nobody else can reach them.

use std::future::ready;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::{Stream, StreamExt, TryFutureExt, stream};
use hyper_util::rt::TokioIo;
use rookery_lifecycle::accepted;
use rookery_tls::{NodeStream, NodeTls};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};

/// How long connecting takes at most, with the lookup and the handshake.
const CONNECT: Duration = Duration::from_secs(2);

/// Whoever has said nothing for so long is asked whether it is there, and has as long to answer.
pub(crate) const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// As many handshakes go on at once.
const HANDSHAKES: usize = 64;

/// Those who are refused are told of once in this time.
const QUIET: Duration = Duration::from_secs(10);

/// Connects to other nodes. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dialer {
    tls: Option<NodeTls>,
}

// === impl Dialer ===

impl Dialer {
    /// With TLS, if there is any.
    pub(crate) fn new(tls: Option<NodeTls>) -> Self {
        Self { tls }
    }

    /// Whether it goes without TLS.
    pub(crate) fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    /// A channel to a socket address.
    pub(crate) fn channel_to(&self, socket: SocketAddr) -> Channel {
        self.channel(&socket.to_string(), move || ready(Ok(socket)))
    }

    /// A channel that notices within seconds that the other end is gone. It connects when it is first used, and calls `locate`
    /// before each connection.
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
            .connect_timeout(CONNECT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true);
        let Some(tls) = self.tls.clone() else {
            let connector = move |_: Uri| connect(locate()).map_ok(TokioIo::new);
            return endpoint.connect_with_connector_lazy(tower::service_fn(connector));
        };
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (tls, socket) = (tls.clone(), connect(locate()));
            async move { Ok::<_, io::Error>(TokioIo::new(tls.connect(socket.await?).await?)) }
        }))
    }
}

async fn connect(located: impl Future<Output = io::Result<SocketAddr>>) -> io::Result<TcpStream> {
    let socket = TcpStream::connect(located.await?).await?;
    socket.set_nodelay(true)?;
    Ok(socket)
}

/// The nodes that connect. Whoever is none is refused, and named in the log.
pub(crate) fn incoming(
    listener: TcpListener,
    tls: NodeTls,
) -> impl Stream<Item = io::Result<NodeStream>> {
    let sockets = stream::unfold(listener, async |listener| {
        let accepted = accepted(listener.accept().await, "cluster").await;
        Some((accepted, listener))
    });
    let mut told: Option<Instant> = None;
    sockets
        .filter_map(ready)
        .map(move |(socket, from)| welcome(socket, from, tls.clone()))
        .buffer_unordered(HANDSHAKES)
        .filter_map(move |(from, handshake)| {
            if let Err(error) = &handshake
                && told.is_none_or(|at| at.elapsed() > QUIET)
            {
                told = Some(Instant::now());
                tracing::warn!(%from, %error, "a connection to the port of the nodes has not shown that it comes from one");
            }
            ready(handshake.ok().map(Ok))
        })
}

async fn welcome(
    socket: TcpStream,
    from: SocketAddr,
    tls: NodeTls,
) -> (SocketAddr, io::Result<NodeStream>) {
    let handshake = async {
        socket.set_nodelay(true)?;
        tls.accept(socket).await
    };
    let shaken = tokio::time::timeout(CONNECT, handshake).await;
    let late = || Err(io::Error::from(io::ErrorKind::TimedOut));
    (from, shaken.unwrap_or_else(|_| late()))
}

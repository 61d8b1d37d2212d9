//! Sockets and SIP transactions.
//!
//! The `rsipstack` library runs the transactions. This module owns the sockets, because the library's own
//! listeners have unbounded queues and another TLS stack.

mod connect;
mod convert;
mod framing;
mod parser;
mod proxy;
mod server;
mod stream;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rookery_lifecycle::{Clock, ListenError, ListenerOptions, RefillRate, TaskScope, TokenBucket};
use rookery_tls::S2sTls;
use rsipstack::EndpointBuilder;
use rsipstack::transaction::TransactionReceiver;
use rsipstack::transaction::endpoint::EndpointInnerRef;
use rsipstack::transport::SipConnection;
use rsipstack::transport::udp::{UdpConnection, UdpInner};
use socket2::{Domain, Socket, Type};
use tokio::net::{TcpListener, UdpSocket};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

use crate::config::{SipConfig, SipTransport};
use crate::metrics::{SipMetrics, SipRefusalReason};
use parser::ParsedSipMessage;
pub(crate) use proxy::SipProxy;
pub(crate) use server::serve;

/// Maximum number of SIP listeners and connections together. Each has one task.
const MAX_SOCKET_TASKS: usize = 1024;

/// Capacity of the queue of received SIP messages that have not been checked yet. While it is full,
/// the sockets are not read.
const MAX_RECEIVED: usize = 256;

/// The size of the kernel's UDP receive buffer to request, so that a burst of datagrams is not
/// lost.
const UDP_BUFFER_BYTES: usize = 4 << 20;

const LISTENER_OPTIONS: ListenerOptions = ListenerOptions {
    backlog: 128,
    keepalive: Duration::from_secs(60),
};

/// The SIP transport layer of this node: its sockets and its SIP transactions in progress.
pub(crate) struct SipEndpoint {
    config: SipConfig,
    transactions: EndpointInnerRef,
    udp: Vec<Arc<UdpSocket>>,
    tls: Option<S2sTls>,
    received: mpsc::Sender<ReceivedSipMessage>,
    /// The rate limit of new requests; `None` if there is none.
    requests: Option<(RefillRate, Mutex<TokenBucket>)>,
    /// The tasks that serve sockets and timers.
    pub(crate) scope: TaskScope,
    clock: Clock,
    metrics: SipMetrics,
}

/// The gateway's listening sockets, and its queues of received SIP messages and new transactions.
pub(crate) struct SipListeners {
    streams: Vec<(TcpListener, SipTransport)>,
    received: mpsc::Receiver<ReceivedSipMessage>,
    transactions: TransactionReceiver,
}

/// A SIP message from a proxy.
struct ReceivedSipMessage {
    parsed: ParsedSipMessage,
    /// The connection on which to respond.
    connection: SipConnection,
    source: SocketAddr,
}

impl SipEndpoint {
    /// Binds the configured addresses. Must be called inside the runtime that will serve them.
    pub(crate) fn bind(
        config: &SipConfig,
        tls: Option<S2sTls>,
        clock: &Clock,
        metrics: &SipMetrics,
    ) -> Result<(Arc<Self>, SipListeners), ListenError> {
        let mut streams = Vec::new();
        for transport in [SipTransport::Tcp, SipTransport::Tls] {
            let bound = LISTENER_OPTIONS.bind(config.addresses(transport))?;
            streams.extend(bound.into_iter().map(|listener| (listener, transport)));
        }
        let bind =
            |&address| bind_udp(address).map_err(|source| ListenError::Bind { address, source });
        let udp = config.address.iter().map(bind).collect::<Result<_, _>>()?;
        let library = EndpointBuilder::new().with_user_agent("Rookery").build();
        let transactions = library.incoming_transactions();
        let transactions = transactions.map_err(|_| rookery_lifecycle::TaskSpawnError::Ended)?;
        let (sender, received) = mpsc::channel(MAX_RECEIVED);
        let rate = RefillRate::new(config.requests_per_second, config.requests_per_second);
        let endpoint = Self {
            config: config.clone(),
            transactions: library.inner,
            udp,
            tls,
            received: sender,
            requests: rate.map(|rate| (rate, Mutex::new(TokenBucket::new(rate, clock.now())))),
            scope: TaskScope::new("sip sockets", Handle::current(), MAX_SOCKET_TASKS),
            clock: clock.clone(),
            metrics: metrics.clone(),
        };
        Ok((
            Arc::new(endpoint),
            SipListeners {
                streams,
                received,
                transactions,
            },
        ))
    }

    /// Whether `source` is a trusted address of any SIP domain. If not, counts and logs the
    /// refusal.
    fn admits(&self, source: SocketAddr) -> bool {
        let is_trusted = self.config.domain.iter().any(|it| it.trusts(source.ip()));
        if !is_trusted {
            self.metrics.count_refusal(SipRefusalReason::Untrusted);
            tracing::info!(%source, "SIP traffic refused: its source is not a trusted proxy; see sip.domain.trusted");
        }
        is_trusted
    }

    /// Counts a new request against the rate limit. Returns false, without counting it, if it exceeds the limit.
    fn is_within_rate(&self) -> bool {
        let Some((rate, bucket)) = &self.requests else {
            return true;
        };
        let mut bucket = bucket.lock();
        let mut spent = *bucket;
        let is_within = spent.spend(*rate, 1, self.clock.now()).is_none();
        if is_within {
            *bucket = spent;
        }
        is_within
    }
}

fn bind_udp(address: SocketAddr) -> io::Result<Arc<UdpSocket>> {
    let socket = Socket::new(Domain::for_address(address), Type::DGRAM, None)?;
    socket.set_nonblocking(true)?;
    socket.set_recv_buffer_size(UDP_BUFFER_BYTES)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    UdpSocket::from_std(socket.into()).map(Arc::new)
}

/// Wraps a UDP socket so that the library can send on it.
async fn udp_connection(socket: &Arc<UdpSocket>) -> io::Result<SipConnection> {
    let inner = UdpInner {
        addr: socket.local_addr()?.into(),
        conn: socket.clone(),
    };
    Ok(SipConnection::Udp(
        UdpConnection::attach(inner, None, None).await,
    ))
}

//! A TCP or TLS connection with a SIP proxy, whichever side has opened it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rsipstack::transport::channel::ChannelConnection;
use rsipstack::transport::{SipConnection, TransportEvent};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::framing::{SipFrame, SipFramer};
use super::{ReceivedSipMessage, SipEndpoint};
use crate::metrics::SipRefusalReason;

/// Capacity of a connection's queue of outgoing SIP messages. While it is full, senders wait.
const MAX_UNWRITTEN: usize = 1024;

/// A connection is closed if its peer reads nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// A handle to a running connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct SipConnectionHandle {
    pub(super) connection: SipConnection,
    /// Cancelled when the connection has closed. Cancelling it closes the connection.
    pub(super) closed: CancellationToken,
    /// Counts the reads from the socket. If it does not change during a request's timeout, the
    /// connection is considered dead.
    reads: Arc<AtomicU64>,
}

impl SipConnectionHandle {
    /// Starts the task that reads and writes `socket`.
    pub(super) async fn start(
        endpoint: &Arc<SipEndpoint>,
        socket: impl AsyncRead + AsyncWrite + Send + 'static,
        peer: SocketAddr,
    ) -> io::Result<Self> {
        let (sender, unwritten) = mpsc::channel(MAX_UNWRITTEN);
        #[expect(
            clippy::disallowed_methods,
            reason = "the library demands this queue; nothing is ever put into it"
        )]
        let (_, unused) = mpsc::unbounded_channel();
        let channel =
            ChannelConnection::create_connection_bounded(unused, sender, peer.into(), None).await;
        let stream = Self {
            connection: SipConnection::Channel(channel.map_err(io::Error::other)?),
            closed: CancellationToken::new(),
            reads: Arc::default(),
        };
        let (served, shared) = (stream.clone(), Arc::clone(endpoint));
        let task = async move {
            let _closed = served.closed.clone().drop_guard();
            let ((reader, writer), pinged) = (tokio::io::split(socket), Notify::new());
            let outcome = tokio::select! {
                outcome = served.read(&shared, reader, &pinged, peer) => outcome,
                outcome = write(writer, unwritten, &pinged) => outcome,
                () = served.closed.cancelled() => Ok(()),
            };
            tracing::debug!(%peer, ?outcome, "SIP connection closed");
        };
        endpoint
            .scope
            .spawn("connection", task)
            .map_err(io::Error::other)?;
        Ok(stream)
    }

    pub(super) fn reads(&self) -> u64 {
        self.reads.load(Ordering::Relaxed)
    }

    async fn read(
        &self,
        endpoint: &SipEndpoint,
        mut reader: impl AsyncRead + Unpin,
        pinged: &Notify,
        source: SocketAddr,
    ) -> io::Result<()> {
        let mut framer = SipFramer::default();
        loop {
            match framer.next_frame() {
                Some(SipFrame::Message(parsed)) => {
                    let received = ReceivedSipMessage {
                        parsed: *parsed,
                        connection: self.connection.clone(),
                        source,
                    };
                    let sent = endpoint.received.send(received).await;
                    sent.map_err(|_| io::ErrorKind::BrokenPipe)?;
                }
                Some(SipFrame::Ping) => pinged.notify_one(),
                Some(SipFrame::Malformed) => {
                    endpoint.metrics.count_refusal(SipRefusalReason::Malformed);
                }
                Some(SipFrame::Unbounded) => {
                    endpoint.metrics.count_refusal(SipRefusalReason::Malformed);
                    return Err(io::Error::other("a SIP message has no valid length"));
                }
                None => {
                    framer.buffer.reserve(READ_BUFFER_BYTES);
                    if reader.read_buf(&mut framer.buffer).await? == 0 {
                        return Ok(());
                    }
                    self.reads.fetch_add(1, Ordering::Relaxed);
                }
            }
        }
    }
}

/// Writes the queued messages, and answers keep-alive pings (RFC 5626 §4.4.1).
async fn write(
    mut writer: impl AsyncWrite + Unpin,
    mut unwritten: mpsc::Receiver<TransportEvent>,
    pinged: &Notify,
) -> io::Result<()> {
    loop {
        let bytes = tokio::select! {
            event = unwritten.recv() => match event {
                Some(TransportEvent::Incoming(message, ..)) => message.to_bytes(),
                _ => return Ok(()),
            },
            () = pinged.notified() => b"\r\n".to_vec(),
        };
        let written = async {
            writer.write_all(&bytes).await?;
            writer.flush().await
        };
        timeout(WRITE_TIMEOUT, written).await??;
    }
}

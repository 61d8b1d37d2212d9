//! A TCP or TLS connection with a SIP proxy, whichever side has opened it.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::BytesMut;
use rsipstack::transport::channel::ChannelConnection;
use rsipstack::transport::stream::{SipCodec, SipCodecType};
use rsipstack::transport::{SipConnection, TransportEvent};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;
use tokio_util::codec::Decoder;
use tokio_util::sync::CancellationToken;

use super::{MAX_MESSAGE_BYTES, ReceivedMessage, SipEndpoint};
use crate::config::SipTransport;
use crate::metrics::SipRefusalReason;

/// Maximum messages that wait to be written. Further senders wait.
const MAX_UNWRITTEN: usize = 1024;

/// A connection is closed if its peer reads nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

const READ_BUFFER_BYTES: usize = 16 * 1024;

/// A handle to a running connection. Cheap to clone.
#[derive(Clone)]
pub(super) struct SipStream {
    pub(super) connection: SipConnection,
    /// Cancelled when the connection has closed. Cancelling it closes the connection.
    pub(super) closed: CancellationToken,
    /// The number of reads so far, which shows whether the peer is alive.
    reads: Arc<AtomicU64>,
}

impl SipStream {
    /// Starts the task that reads and writes `socket`.
    pub(super) async fn start(
        endpoint: &Arc<SipEndpoint>,
        socket: impl AsyncRead + AsyncWrite + Send + 'static,
        peer: SocketAddr,
        transport: SipTransport,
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
                outcome = served.read(&shared, reader, &pinged, peer, transport) => outcome,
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
        transport: SipTransport,
    ) -> io::Result<()> {
        let mut buffer = BytesMut::new();
        loop {
            let unread = buffer.len();
            if has_excessive_length(&buffer) {
                endpoint.metrics.count_refusal(SipRefusalReason::Malformed);
                return Err(io::Error::other("a message is too large"));
            }
            match SipCodec::new().decode(&mut buffer) {
                Ok(Some(SipCodecType::Message(message))) => {
                    let connection = self.connection.clone();
                    let received = ReceivedMessage {
                        message,
                        connection,
                        source,
                        transport,
                    };
                    endpoint
                        .received
                        .send(received)
                        .await
                        .map_err(|_| io::ErrorKind::BrokenPipe)?;
                }
                Ok(Some(SipCodecType::KeepaliveRequest)) => pinged.notify_one(),
                Ok(Some(SipCodecType::KeepaliveResponse)) => {}
                Ok(None) => {
                    buffer.reserve(READ_BUFFER_BYTES);
                    if reader.read_buf(&mut buffer).await? == 0 {
                        return Ok(());
                    }
                    self.reads.fetch_add(1, Ordering::Relaxed);
                }
                // All of a proxy's users share the connection, so keep it open if the bad message could be skipped.
                Err(_) => {
                    endpoint.metrics.count_refusal(SipRefusalReason::Malformed);
                    if buffer.len() == unread {
                        return Err(io::Error::other(
                            "a message is too large, or has an invalid length",
                        ));
                    }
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

/// Whether the first message in `buffer` announces a body that is too large. The library's decoder would add that length
/// to an offset without checking for overflow.
fn has_excessive_length(buffer: &[u8]) -> bool {
    let is_excessive = |line: &[u8]| {
        let (name, value) = str::from_utf8(line).ok()?.split_once(':')?;
        let is_length =
            name.eq_ignore_ascii_case("Content-Length") || name.eq_ignore_ascii_case("l");
        Some(is_length && value.trim().parse::<usize>().ok()? > MAX_MESSAGE_BYTES)
    };
    let head = memchr::memmem::find(buffer, b"\r\n\r\n").and_then(|end| buffer.get(..end));
    head.unwrap_or_default()
        .split(|byte| *byte == b'\n')
        .any(|line| is_excessive(line) == Some(true))
}

//! The TLS socket of an s2s connection. It reads and writes concurrently, so that two busy servers cannot deadlock.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use rookery_tls::TrustWatch;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use crate::read_buffer::{AdaptiveReadBuffer, wait_for_end};

/// The socket is not read while its write buffer holds at least this many bytes.
const MAX_UNWRITTEN_BYTES: usize = 256 * 1024;

/// Timeout for writing the final bytes.
const FINAL_WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// A TLS socket with a write buffer.
#[derive(Debug)]
pub(crate) struct BufferedTlsSocket {
    pub(crate) peer: Option<SocketAddr>,
    reader: ReadHalf<TlsStream<TcpStream>>,
    reading: AdaptiveReadBuffer,
    writer: WriteHalf<TlsStream<TcpStream>>,
    /// The write buffer.
    out: BytesMut,
    is_flushed: bool,
    /// Whether a write has failed. The socket is still read until it closes, because the peer's
    /// last acks and its stream error may be waiting there.
    is_write_closed: bool,
    trust: TrustWatch,
}

/// The result of one read or write on an s2s socket.
#[derive(Debug)]
pub(crate) enum S2sSocketEvent {
    /// Received bytes; empty at end of file.
    Read(BytesMut),
    /// A write or flush has finished.
    Written,
    /// The peer may no longer be trusted.
    TrustChanged,
}

// === impl BufferedTlsSocket ===

impl BufferedTlsSocket {
    pub(crate) fn new(stream: impl Into<TlsStream<TcpStream>>, trust: TrustWatch) -> Self {
        let stream = stream.into();
        let peer = stream.get_ref().0.peer_addr().ok();
        let (reader, writer) = tokio::io::split(stream);
        Self {
            peer,
            reader,
            reading: AdaptiveReadBuffer::default(),
            writer,
            out: BytesMut::new(),
            is_flushed: true,
            is_write_closed: false,
            trust,
        }
    }

    /// Appends bytes to the write buffer.
    pub(crate) fn queue_write(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// Number of bytes in the write buffer.
    pub(crate) fn unwritten(&self) -> usize {
        self.out.len()
    }

    /// Whether everything is written and flushed.
    pub(crate) fn is_fully_flushed(&self) -> bool {
        self.out.is_empty() && self.is_flushed
    }

    /// Performs the next read or write. Reads only after `may_read` completes. Cancel safe.
    pub(crate) async fn next(
        &mut self,
        may_read: impl Future<Output = ()>,
    ) -> io::Result<S2sSocketEvent> {
        let (reader, reading) = (&mut self.reader, &mut self.reading);
        let read = async {
            may_read.await;
            reading.next(reader).await
        };
        let (writer, out, is_flushed) = (&mut self.writer, &mut self.out, &mut self.is_flushed);
        let (has_room, has_more) = (
            out.len() < MAX_UNWRITTEN_BYTES,
            !out.is_empty() || !*is_flushed,
        );
        let write = async {
            if out.is_empty() {
                writer.flush().await?;
                // Free the buffer: the connection may stay idle for long.
                (*is_flushed, *out) = (true, BytesMut::new());
            } else {
                *is_flushed = false;
                if writer.write_buf(out).await? == 0 {
                    return Err(io::ErrorKind::WriteZero.into());
                }
            }
            io::Result::Ok(())
        };
        tokio::select! {
            read = read, if has_room || self.is_write_closed => Ok(S2sSocketEvent::Read(read?)),
            () = self.trust.changed() => Ok(S2sSocketEvent::TrustChanged),
            written = write, if has_more && !self.is_write_closed => {
                self.is_write_closed = written.is_err();
                Ok(S2sSocketEvent::Written)
            }
        }
    }

    /// Writes the remaining bytes, then closes the connection once the peer has closed its side or a timeout expires.
    pub(crate) async fn end(mut self) {
        let writing = async {
            self.writer.write_all(&self.out).await?;
            self.writer.shutdown().await
        };
        // Skip the graceful close if the final write fails, because the peer may already have disconnected.
        if let Ok(Ok(())) = timeout(FINAL_WRITE_TIMEOUT, writing).await {
            wait_for_end(&mut self.reader).await;
        }
    }
}

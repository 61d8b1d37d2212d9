//! A connection with another server behind TLS. It is read and written at the same time, so that two servers that both send much do not
//! wait for each other.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsStream;

use crate::reading::{Reading, wait_for_end};

/// How much may wait for the other server to take it until nothing more is read from it.
const UNWRITTEN: usize = 256 * 1024;

/// How long the last bytes may take.
const LAST_BYTES: Duration = Duration::from_secs(5);

/// The connection.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) peer: Option<SocketAddr>,
    reader: ReadHalf<TlsStream<TcpStream>>,
    reading: Reading,
    writer: WriteHalf<TlsStream<TcpStream>>,
    /// What is to be written.
    out: BytesMut,
    is_flushed: bool,
    /// A write has failed. Reading continues to the end, because the peer's last acks and its stream error may be unread.
    is_write_closed: bool,
}

/// What has happened on a connection.
#[derive(Debug)]
pub(crate) enum Moved {
    /// This was read; nothing at the end.
    Read(BytesMut),
    /// A write has ended.
    Written,
}

// === impl Line ===

impl Line {
    pub(crate) fn new(stream: impl Into<TlsStream<TcpStream>>) -> Self {
        let stream = stream.into();
        let peer = stream.get_ref().0.peer_addr().ok();
        let (reader, writer) = tokio::io::split(stream);
        Self {
            peer,
            reader,
            reading: Reading::default(),
            writer,
            out: BytesMut::new(),
            is_flushed: true,
            is_write_closed: false,
        }
    }

    /// Has this written.
    pub(crate) fn say(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    /// How much is not written yet.
    pub(crate) fn unwritten(&self) -> usize {
        self.out.len()
    }

    /// Whether the other server has taken everything.
    pub(crate) fn is_quiet(&self) -> bool {
        self.out.is_empty() && self.is_flushed
    }

    /// What happens next. Nothing is read before `may_read` ends. Whoever waits for something else meanwhile loses nothing.
    pub(crate) async fn next(&mut self, may_read: impl Future<Output = ()>) -> io::Result<Moved> {
        let (reader, reading) = (&mut self.reader, &mut self.reading);
        let read = async {
            may_read.await;
            reading.next(reader).await
        };
        let (writer, out, is_flushed) = (&mut self.writer, &mut self.out, &mut self.is_flushed);
        let (has_room, has_more) = (out.len() < UNWRITTEN, !out.is_empty() || !*is_flushed);
        let write = async {
            if out.is_empty() {
                writer.flush().await?;
                // Nothing may come for long.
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
            read = read, if has_room || self.is_write_closed => Ok(Moved::Read(read?)),
            written = write, if has_more && !self.is_write_closed => {
                self.is_write_closed = written.is_err();
                Ok(Moved::Written)
            }
        }
    }

    /// Writes what is left and closes the connection, once the other server has closed its side or a while is over.
    pub(crate) async fn end(mut self) {
        let writing = async {
            self.writer.write_all(&self.out).await?;
            self.writer.shutdown().await
        };
        // Whoever has gone does not hear it.
        if let Ok(Ok(())) = timeout(LAST_BYTES, writing).await {
            wait_for_end(&mut self.reader).await;
        }
    }
}

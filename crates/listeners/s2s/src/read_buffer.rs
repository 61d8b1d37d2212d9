//! Adaptive read buffer: large on busy connections, small on idle ones.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::time::timeout;

/// How long the other server may take to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

const MIN_BUFFER_BYTES: usize = 512;
const MAX_BUFFER_BYTES: usize = 64 * 1024;

/// Reads from a connection, and remembers how large a buffer to allocate for the next read.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdaptiveReadBuffer(usize);

// === impl AdaptiveReadBuffer ===

impl AdaptiveReadBuffer {
    /// Reads the next bytes; empty at end of file. Cancel safe.
    pub(crate) async fn next<S: AsyncRead + Unpin>(
        &mut self,
        stream: &mut S,
    ) -> io::Result<BytesMut> {
        let mut received = BytesMut::with_capacity(self.0);
        let read = stream.read_buf(&mut received).await?;
        self.0 = if read >= self.0 {
            MAX_BUFFER_BYTES.min(self.0 * 4)
        } else {
            MIN_BUFFER_BYTES.max(read)
        };
        Ok(received)
    }
}

/// Discards input until the peer closes its side or a timeout expires. Closing earlier could reset the connection
/// and lose our final bytes.
pub(crate) async fn wait_for_end<S: AsyncRead + Unpin>(stream: &mut S) {
    let mut reading = AdaptiveReadBuffer::default();
    let ended = async {
        while reading
            .next(stream)
            .await
            .is_ok_and(|read| !read.is_empty())
        {}
    };
    if timeout(CLOSE_TIMEOUT, ended).await.is_err() {
        tracing::debug!("timed out waiting for the remote server to close the s2s connection");
    }
}

impl Default for AdaptiveReadBuffer {
    fn default() -> Self {
        Self(MIN_BUFFER_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn read_buffer_grows_with_the_available_input() {
        let much = vec![b'x'; 200_000];
        let (mut reading, mut stream, mut sizes) =
            (AdaptiveReadBuffer::default(), &*much, Vec::new());
        loop {
            let read = reading.next(&mut stream).await.unwrap().len();
            if read == 0 {
                break;
            }
            sizes.push(read);
        }
        assert_eq!(sizes[..5], [512, 2048, 8192, 32_768, 65_536]);
        assert_eq!(reading.0, MIN_BUFFER_BYTES);
    }
}

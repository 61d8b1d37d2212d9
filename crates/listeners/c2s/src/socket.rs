//! The byte stream of a connection: a TCP socket, or an in-memory pipe to the HTTP listener.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_util::FutureExt;
use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, Interest, ReadBuf};
use tokio::net::TcpStream;

/// Size of the read-ahead buffer for an in-memory pipe from the HTTP listener. Unlike a socket, a
/// pipe can be tested for pending input only by reading from it.
const READ_AHEAD_BYTES: usize = 4096;

/// A client's socket that is registered with a worker thread's event loop.
#[derive(Debug)]
pub(crate) enum ClientSocket {
    Tcp(TcpStream),
    Pipe(Box<WebStreamSocket>),
}

#[derive(Debug)]
pub(crate) struct WebStreamSocket {
    /// Bytes that were read early, to test whether the pipe has input, and are not yet consumed.
    read_ahead: Vec<u8>,
    /// This connection's end of the in-memory pipe to the HTTP listener.
    stream: DuplexStream,
}

/// A socket that is not registered with any event loop.
#[derive(Debug)]
pub(crate) enum SocketWithoutEventLoop {
    Tcp(std::net::TcpStream),
    Pipe(Box<WebStreamSocket>),
}

// === impl ClientSocket ===

impl ClientSocket {
    /// Ready when the socket may be readable.
    pub(crate) fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match self {
            // Ignore an error here, because the read that follows reports it.
            Self::Tcp(socket) => socket.poll_read_ready(cx).map(drop),
            Self::Pipe(pipe) if !pipe.read_ahead.is_empty() => Poll::Ready(()),
            Self::Pipe(pipe) => {
                let mut bytes = [0; READ_AHEAD_BYTES];
                let mut buffer = ReadBuf::new(&mut bytes);
                let read = Pin::new(&mut pipe.stream).poll_read(cx, &mut buffer);
                pipe.read_ahead.extend_from_slice(buffer.filled());
                read.map(drop)
            }
        }
    }

    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(socket) => Pin::new(socket).poll_read(cx, buffer),
            Self::Pipe(pipe) if pipe.read_ahead.is_empty() => {
                Pin::new(&mut pipe.stream).poll_read(cx, buffer)
            }
            Self::Pipe(pipe) => {
                buffer.put_slice(&std::mem::take(&mut pipe.read_ahead));
                Poll::Ready(Ok(()))
            }
        }
    }

    pub(crate) fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Tcp(socket) => match Pin::new(&mut *socket).poll_write(cx, bytes) {
                // Linux reports a socket as writable only once a third of its buffer is free, which takes a slow client
                // minutes. A write succeeds earlier, and shows that the client reads.
                Poll::Pending => match SockRef::from(&*socket).send(bytes) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
                    sent => Poll::Ready(sent),
                },
                written @ Poll::Ready(_) => written,
            },
            Self::Pipe(pipe) => Pin::new(&mut pipe.stream).poll_write(cx, bytes),
        }
    }

    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Self::Pipe(pipe) => Pin::new(&mut pipe.stream).poll_shutdown(cx),
        }
    }

    /// Whether the kernel has reported that the peer closed its side.
    pub(crate) fn is_closed_by_peer(&self) -> bool {
        let Self::Tcp(socket) = self else {
            return false;
        };
        let ready = socket.ready(Interest::READABLE).now_or_never();
        matches!(ready, Some(Ok(ready)) if ready.is_read_closed())
    }

    /// Deregisters the socket from this worker thread's event loop.
    pub(crate) fn detach(self) -> io::Result<SocketWithoutEventLoop> {
        Ok(match self {
            Self::Tcp(socket) => SocketWithoutEventLoop::Tcp(socket.into_std()?),
            Self::Pipe(pipe) => SocketWithoutEventLoop::Pipe(pipe),
        })
    }
}

// === impl SocketWithoutEventLoop ===

impl SocketWithoutEventLoop {
    /// Registers the socket with this worker thread's event loop.
    pub(crate) fn attach(self) -> io::Result<ClientSocket> {
        Ok(match self {
            Self::Tcp(socket) => ClientSocket::Tcp(TcpStream::from_std(socket)?),
            Self::Pipe(pipe) => ClientSocket::Pipe(pipe),
        })
    }
}

impl From<DuplexStream> for SocketWithoutEventLoop {
    fn from(stream: DuplexStream) -> Self {
        let seen = Vec::new();
        Self::Pipe(Box::new(WebStreamSocket {
            read_ahead: seen,
            stream,
        }))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn peer_close_is_detected_before_pending_data_is_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        client.write_all(b"hello").await.unwrap();
        socket.readable().await.unwrap();
        let socket = ClientSocket::Tcp(socket);
        assert!(!socket.is_closed_by_peer());
        client.shutdown().await.unwrap();
        while !socket.is_closed_by_peer() {
            tokio::task::yield_now().await;
        }
        let ClientSocket::Tcp(socket) = socket else {
            panic!("a socket")
        };
        let mut text = [0; 9];
        assert_eq!(socket.try_read(&mut text).unwrap(), 5);
    }
}

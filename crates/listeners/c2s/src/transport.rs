//! Transport of a connection: the socket, optional TLS, and optional WebSocket framing.

use std::cell::RefCell;
use std::io;
use std::task::{Context, Poll};

use bytes::BytesMut;
use rookery_stream::TransportFraming;
use rookery_tls::{ClientTlsAcceptor, TlsError, TlsSession};
use tokio::io::ReadBuf;

use crate::socket::{self, ClientSocket};

/// Maximum number of bytes per read.
const READ_BUFFER_BYTES: usize = 64 * 1024;

thread_local! {
    // Read buffer that all connections of a thread share, so that an idle connection keeps no buffer of its own.
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BUFFER_BYTES].into_boxed_slice());
}

/// The socket of a connection, with its TLS session if it has one.
#[derive(Debug)]
pub(crate) struct ClientTransport<S = ClientSocket> {
    socket: S,
    tls: Option<Box<TlsSession>>,
    messages: Option<Box<TransportFramingState>>,
    // Output for the socket. The first `sent` bytes are already written.
    wire: Vec<u8>,
    sent: usize,
}

/// A transport whose socket is not registered with any event loop, so that it can move between worker threads.
pub(crate) type TransportWithoutEventLoop = ClientTransport<socket::SocketWithoutEventLoop>;

/// State of the message framing (WebSocket) around the stream.
#[derive(Debug)]
struct TransportFramingState {
    subprotocol: Box<dyn TransportFraming>,
    /// Whether bytes that were read together with the WebSocket upgrade request may still be
    /// unprocessed.
    has_more: bool,
    /// Whether the client has stopped sending.
    has_ended: bool,
}

/// Why the transport ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientTransportError {
    /// The socket failed.
    #[error(transparent)]
    Socket(#[from] io::Error),
    /// TLS failed; an alert may be waiting to be flushed.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// Result of a successful read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TransportReadOutcome {
    /// Data arrived.
    Some,
    /// The peer has closed its side.
    End,
}

// === impl TransportWithoutEventLoop ===

impl TransportWithoutEventLoop {
    /// Wraps a newly accepted socket.
    pub(crate) fn new(socket: impl Into<socket::SocketWithoutEventLoop>) -> Self {
        Self {
            socket: socket.into(),
            tls: None,
            messages: None,
            wire: Vec::new(),
            sent: 0,
        }
    }

    /// Wraps a connection that was upgraded from HTTP, with its TLS session if it has one.
    pub(crate) fn upgraded(
        socket: std::net::TcpStream,
        tls: Option<TlsSession>,
        subprotocol: Box<dyn TransportFraming>,
    ) -> Self {
        let messages = TransportFramingState {
            subprotocol,
            has_more: true,
            has_ended: false,
        };
        Self {
            tls: tls.map(Box::new),
            messages: Some(Box::new(messages)),
            ..Self::new(socket::SocketWithoutEventLoop::Tcp(socket))
        }
    }

    /// Registers the socket with this worker thread's event loop.
    pub(crate) fn attach(self) -> io::Result<ClientTransport> {
        self.with_socket(socket::SocketWithoutEventLoop::attach)
    }
}

// === impl ClientTransport ===

impl<S> ClientTransport<S> {
    fn with_socket<T>(
        self,
        change: impl FnOnce(S) -> io::Result<T>,
    ) -> io::Result<ClientTransport<T>> {
        let Self {
            socket,
            tls,
            messages,
            wire,
            sent,
        } = self;
        Ok(ClientTransport {
            socket: change(socket)?,
            tls,
            messages,
            wire,
            sent,
        })
    }
}

impl ClientTransport {
    /// Starts TLS. `host` is the domain from the stream header, if the client has sent one.
    pub(crate) fn start_tls(
        &mut self,
        acceptor: &ClientTlsAcceptor,
        host: Option<&str>,
    ) -> Result<(), TlsError> {
        self.tls = Some(Box::new(acceptor.session_for(host)?));
        Ok(())
    }

    pub(crate) fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    pub(crate) fn awaits_key_exchange(&self) -> bool {
        let tls = self.tls.as_ref();
        tls.is_some_and(|tls| tls.awaits_key_exchange())
    }

    pub(crate) fn tls(&self) -> Option<&TlsSession> {
        self.tls.as_deref()
    }

    /// Ready when input may be available.
    pub(crate) fn poll_readable(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.messages.as_ref().is_some_and(|it| it.has_more) {
            return Poll::Ready(());
        }
        self.socket.poll_readable(cx)
    }

    /// Whether the client closed its side before the TLS key exchange, so that the handshake cannot
    /// complete.
    pub(crate) fn closed_before_key_exchange(&self) -> bool {
        self.awaits_key_exchange() && self.socket.is_closed_by_peer()
    }

    /// Reads once, and appends the decrypted and unframed stream bytes to `plaintext`.
    pub(crate) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        plaintext: &mut BytesMut,
    ) -> Poll<Result<TransportReadOutcome, ClientTransportError>> {
        let Some(mut messages) = self.messages.take() else {
            return self.poll_plaintext(cx, plaintext);
        };
        let mut received = BytesMut::new();
        let read = if messages.has_ended {
            Poll::Ready(Ok(TransportReadOutcome::End))
        } else if std::mem::take(&mut messages.has_more) {
            Poll::Ready(Ok(TransportReadOutcome::Some))
        } else {
            self.poll_plaintext(cx, &mut received)
        };
        let read = match read {
            // Decode the received WebSocket data even at end of input: the peer may have sent it just before closing.
            Poll::Ready(Ok(read)) if read == TransportReadOutcome::Some || !received.is_empty() => {
                let mut answer = BytesMut::new();
                let subprotocol = &mut messages.subprotocol;
                messages.has_ended = !subprotocol.receive(&received, plaintext, &mut answer);
                let ended = if messages.has_ended {
                    TransportReadOutcome::End
                } else {
                    read
                };
                let answered = self.write(&answer).map_err(ClientTransportError::from);
                Poll::Ready(answered.map(|()| ended))
            }
            other => other,
        };
        self.messages = Some(messages);
        read
    }

    /// Reads once, and appends what arrived to `plaintext`, decrypted.
    fn poll_plaintext(
        &mut self,
        cx: &mut Context<'_>,
        plaintext: &mut BytesMut,
    ) -> Poll<Result<TransportReadOutcome, ClientTransportError>> {
        SCRATCH.with_borrow_mut(|scratch| {
            let mut buffer = ReadBuf::new(scratch);
            std::task::ready!(self.socket.poll_read(cx, &mut buffer))?;
            let arrived = buffer.filled();
            if arrived.is_empty() {
                return Poll::Ready(Ok(TransportReadOutcome::End));
            }
            let Some(tls) = &mut self.tls else {
                plaintext.extend_from_slice(arrived);
                return Poll::Ready(Ok(TransportReadOutcome::Some));
            };
            let received = tls.receive(arrived, plaintext);
            tls.take_urgent_output(&mut self.wire);
            received?;
            Poll::Ready(Ok(if tls.peer_closed() {
                TransportReadOutcome::End
            } else {
                TransportReadOutcome::Some
            }))
        })
    }

    /// Buffers a chunk of the stream for sending. The caller must keep this buffer small by waiting for
    /// [`poll_flush`](Self::poll_flush).
    pub(crate) fn send(&mut self, plaintext: &[u8]) -> Result<(), TlsError> {
        let Some(messages) = &mut self.messages else {
            return self.write(plaintext);
        };
        let mut out = BytesMut::with_capacity(plaintext.len().saturating_mul(5) / 4);
        messages.subprotocol.send(plaintext, &mut out);
        self.write(&out)
    }

    /// Appends bytes to the output buffer, encrypted if TLS is active.
    fn write(&mut self, plaintext: &[u8]) -> Result<(), TlsError> {
        match &mut self.tls {
            _ if plaintext.is_empty() => {}
            None => self.wire.extend_from_slice(plaintext),
            Some(tls) => {
                tls.send(plaintext)?;
                tls.take_output(&mut self.wire);
            }
        }
        Ok(())
    }

    /// Number of buffered bytes that are not yet written to the socket.
    pub(crate) fn unsent(&self) -> usize {
        self.wire.len().saturating_sub(self.sent)
    }

    /// Writes until the buffer is empty or the socket would block.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest @ [_, ..]) = self.wire.get(self.sent..) {
            let taken = std::task::ready!(self.socket.poll_write(cx, rest))?;
            if taken == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.sent += taken;
        }
        // Free the buffer, so that an idle connection holds none.
        self.wire = Vec::new();
        self.sent = 0;
        Poll::Ready(Ok(()))
    }

    /// Queues the WebSocket close frame and the TLS `close_notify`, where they apply.
    pub(crate) fn close(&mut self) {
        if let Some(messages) = &mut self.messages {
            let mut out = BytesMut::new();
            messages.subprotocol.close(&mut out);
            if let Err(error) = self.write(&out) {
                tracing::debug!(%error, "cannot send the WebSocket close frame");
            }
        }
        if let Some(tls) = &mut self.tls {
            tls.close();
            tls.take_output(&mut self.wire);
        }
    }

    /// Ends the writing side of the socket, after everything was flushed.
    pub(crate) fn poll_shutdown(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::task::ready!(self.poll_flush(cx))?;
        self.socket.poll_shutdown(cx)
    }

    /// Deregisters the socket from this worker thread's event loop.
    pub(crate) fn detach(self) -> io::Result<TransportWithoutEventLoop> {
        self.with_socket(ClientSocket::detach)
    }
}

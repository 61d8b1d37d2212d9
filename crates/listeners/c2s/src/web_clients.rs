//! Entry point for WebSocket (RFC 7395) and BOSH (XEP-0124) clients. They use the same stream code as TCP clients.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rookery_stream::TransportFraming;
use rookery_tls::TlsSession;
use tokio::io::DuplexStream;

use crate::admission::ClientConnectionSlot;
use crate::connection::{self, AcceptedConnection};
use crate::context::ClientConnectionContext;
use crate::metrics::{ClientListenerKind, ConnectionRejectReason};
use crate::transport::TransportWithoutEventLoop;

/// Capacity of the pipe between the HTTP listener and a connection, in bytes per direction.
const PIPE_BYTES: usize = 64 * 1024;

/// Admits WebSocket and BOSH clients. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WebClientAcceptor {
    context: Arc<ClientConnectionContext>,
    /// Round-robin counter that picks the next worker thread.
    next: Arc<AtomicUsize>,
}

/// Proof that a WebSocket or BOSH client is within the connection limits. It is consumed to open the connection.
#[derive(Debug)]
pub struct AdmittedWebClient {
    clients: WebClientAcceptor,
    listener: ClientListenerKind,
    peer: SocketAddr,
    is_https: bool,
    permit: ClientConnectionSlot,
}

// === impl WebClientAcceptor ===

impl WebClientAcceptor {
    pub(crate) fn new(context: Arc<ClientConnectionContext>) -> Self {
        Self {
            context,
            next: Arc::default(),
        }
    }

    /// Sets the `listener_up` metric of the WebSocket or BOSH listener.
    pub fn set_listener_up(&self, listener: ClientListenerKind, is_bound: bool) {
        let up = self.context.metrics.up.of(listener);
        up.set(i64::from(is_bound));
    }

    /// Whether the node has reached `limits.memory_bytes`.
    pub fn is_short_of_memory(&self) -> bool {
        self.context.admission.is_short_of_memory()
    }

    /// Admits a WebSocket or BOSH client if the connection limits allow it. The caller must ensure
    /// that the client uses HTTPS or connects from this machine.
    ///
    /// # Errors
    /// Returns the reason for rejecting the client.
    pub async fn admit(
        &self,
        listener: ClientListenerKind,
        peer: SocketAddr,
        is_https: bool,
    ) -> Result<AdmittedWebClient, ConnectionRejectReason> {
        let context = &self.context;
        let turn = context.login_limit.enter().await;
        let permit = context.admit(listener, peer.ip(), turn)?;
        Ok(AdmittedWebClient {
            clients: self.clone(),
            listener,
            peer,
            is_https,
            permit,
        })
    }
}

// === impl AdmittedWebClient ===

impl AdmittedWebClient {
    /// Opens a connection over an in-memory pipe. Returns `None` if the node has just stopped.
    pub fn pipe(self) -> Option<DuplexStream> {
        let (outside, inside) = tokio::io::duplex(PIPE_BYTES);
        self.start(TransportWithoutEventLoop::new(inside))
            .then_some(outside)
    }

    /// Takes over a connection that was upgraded from HTTP. Returns `false` if the node has just stopped.
    pub fn upgrade(
        self,
        socket: TcpStream,
        tls: Option<TlsSession>,
        subprotocol: Box<dyn TransportFraming>,
    ) -> bool {
        self.start(TransportWithoutEventLoop::upgraded(
            socket,
            tls,
            subprotocol,
        ))
    }

    fn start(self, transport: TransportWithoutEventLoop) -> bool {
        let WebClientAcceptor { context, next } = self.clients;
        let accepted = AcceptedConnection {
            listener: self.listener,
            transport,
            is_https: self.is_https,
            peer: self.peer,
            permit: self.permit,
        };
        let arbiter = next.fetch_add(1, Ordering::Relaxed) % context.arbiters.len().max(1);
        let for_connection = Arc::clone(&context);
        let target = context.arbiters.get(arbiter);
        target.is_some_and(|target| {
            target.spawn_fn(move || connection::accept(accepted, for_connection, arbiter))
        })
    }
}

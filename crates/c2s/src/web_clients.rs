//! The way in for clients whose streams begin by HTTP: over WebSocket (RFC 7395) and BOSH (XEP-0124). Their streams are those of TCP.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use rookery_stream::Subprotocol;
use rookery_tls::TlsSession;
use tokio::io::DuplexStream;

use crate::admission::ConnectionPermit;
use crate::connection::{self, Accepted};
use crate::context::ConnectionContext;
use crate::metrics::{Listener, Rejection};
use crate::transport::Detached;

/// How many bytes wait between HTTP and a connection, in each direction.
const BUFFER: usize = 64 * 1024;

/// Lets clients in that come by HTTP. Cheap to clone.
#[derive(Clone, Debug)]
pub struct WebClients {
    context: Arc<ConnectionContext>,
    /// The number of the connection that comes next.
    next: Arc<AtomicUsize>,
}

/// A place for a client that comes by HTTP.
#[derive(Debug)]
pub struct WebPlace {
    clients: WebClients,
    listener: Listener,
    peer: SocketAddr,
    is_https: bool,
    place: ConnectionPermit,
}

// === impl WebClients ===

impl WebClients {
    pub(crate) fn new(context: Arc<ConnectionContext>) -> Self {
        Self {
            context,
            next: Arc::default(),
        }
    }

    /// Whether clients can come in this way.
    pub fn bound(&self, listener: Listener, is_bound: bool) {
        let up = self.context.metrics.up.of(listener);
        up.set(i64::from(is_bound));
    }

    /// Whether the node has reached `limits.memory_bytes`.
    pub fn is_short_of_memory(&self) -> bool {
        self.context.admission.is_short_of_memory()
    }

    /// Finds a place for a client, whose stream is to be protected by HTTPS or comes from this machine.
    ///
    /// # Errors
    /// Why there is none.
    pub async fn admit(
        &self,
        listener: Listener,
        peer: SocketAddr,
        is_https: bool,
    ) -> Result<WebPlace, Rejection> {
        let context = &self.context;
        let turn = context.login_limit.enter().await;
        let admitted = context
            .admission
            .admit(peer.ip(), turn, context.clock.now());
        let place = admitted.inspect_err(|reason| {
            context.metrics.rejected.of(listener, *reason).increment();
        })?;
        context.metrics.accepted.of(listener).increment();
        Ok(WebPlace {
            clients: self.clone(),
            listener,
            peer,
            is_https,
            place,
        })
    }
}

// === impl WebPlace ===

impl WebPlace {
    /// Opens a connection whose bytes HTTP carries. None when the node has just ended.
    pub fn pipe(self) -> Option<DuplexStream> {
        let (outside, inside) = tokio::io::duplex(BUFFER);
        self.start(Detached::new(inside)).then_some(outside)
    }

    /// Goes on with a connection that HTTP has begun, and that is the client's own from now on. False when the node has just
    /// ended.
    pub fn upgrade(
        self,
        socket: TcpStream,
        tls: Option<TlsSession>,
        subprotocol: Box<dyn Subprotocol>,
    ) -> bool {
        self.start(Detached::upgraded(socket, tls, subprotocol))
    }

    fn start(self, transport: Detached) -> bool {
        let WebClients { context, next } = self.clients;
        let accepted = Accepted {
            listener: self.listener,
            transport,
            is_https: self.is_https,
            peer: self.peer,
            place: self.place,
        };
        let arbiter = next.fetch_add(1, Ordering::Relaxed) % context.arbiters.len().max(1);
        let for_connection = Arc::clone(&context);
        let target = context.arbiters.get(arbiter);
        target.is_some_and(|target| {
            target.spawn_fn(move || connection::accept(accepted, for_connection, arbiter))
        })
    }
}

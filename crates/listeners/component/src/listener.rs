//! Accepts component connections, and assigns each to a worker thread.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use rookery_lifecycle::{ListenError, ListenerOptions, handle_accept};
use tokio::net::{TcpListener, TcpStream};

use crate::connection;
use crate::listener_context::ComponentListenerContext;

const LISTENER_OPTIONS: ListenerOptions = ListenerOptions {
    backlog: 64,
    keepalive: Duration::from_secs(60),
};

/// Listens on `addresses` until the node begins to shut down. Binds all addresses or none.
pub(crate) fn listen(
    addresses: &[SocketAddr],
    edge: &Arc<ComponentListenerContext>,
) -> Result<Vec<SocketAddr>, ListenError> {
    let _runtime = edge.scope.runtime().enter();
    let listeners = LISTENER_OPTIONS.bind(addresses)?;
    let mut local = Vec::with_capacity(listeners.len());
    for listener in listeners {
        local.extend(listener.local_addr());
        let keeping = accept_loop(listener, Arc::clone(edge));
        edge.scope.spawn("component-listener", keeping)?;
    }
    Ok(local)
}

/// Accepts component connections until the node begins to shut down.
async fn accept_loop(listener: TcpListener, edge: Arc<ComponentListenerContext>) {
    let (mut drain, next) = (edge.drain.clone(), AtomicUsize::new(0));
    loop {
        let outcome = tokio::select! {
            outcome = listener.accept() => outcome,
            () = drain.draining() => return,
        };
        let Some((socket, peer)) = handle_accept(outcome, "component").await else {
            continue;
        };
        if let Err(error) = admit(socket, peer, &edge, &next) {
            tracing::debug!(%peer, %error, "cannot pass a new component connection to a worker thread; closing it");
        }
    }
}

fn admit(
    socket: TcpStream,
    peer: SocketAddr,
    edge: &Arc<ComponentListenerContext>,
    next: &AtomicUsize,
) -> io::Result<()> {
    let place = match edge.admit(peer.ip()) {
        Ok(place) => place,
        Err(reason) => {
            edge.components.metrics().attempts.of(reason).increment();
            tracing::warn!(%peer, ?reason, "component connection refused: a connection limit of listener.component is reached");
            return Ok(());
        }
    };
    let socket = socket.into_std()?;
    let arbiter = next.fetch_add(1, Ordering::Relaxed) % edge.arbiters.len().max(1);
    let (Some(arbiter), edge) = (edge.arbiters.get(arbiter), Arc::clone(edge)) else {
        return Ok(());
    };
    if !arbiter.spawn_fn(move || connection::accept(socket, peer, place, edge)) {
        return Err(io::Error::other("the worker thread has stopped"));
    }
    Ok(())
}

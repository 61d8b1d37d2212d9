//! The context shared by all component connections, and the connection limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::ArbiterHandle;
use parking_lot::Mutex;
use rookery_delivery::{Load, ServiceDirectory, ServiceInlet};
use rookery_lifecycle::{AddressLimiter, Clock, DrainSignal, Lease, Settings, TaskScope};

use crate::components::Components;
use crate::config::Listener;
use crate::metrics::Attempt;

/// Maximum number of networks that the connection rate limiter tracks.
const MAX_TRACKED_NETWORKS: usize = 4096;
const MINUTE: Duration = Duration::from_secs(60);

/// The dependencies and state shared by all component connections.
#[derive(Debug)]
pub(crate) struct ListenerContext {
    /// Tells the other nodes which components are connected here; `None` without a cluster.
    pub(crate) attendance: Option<Arc<dyn ServiceDirectory>>,
    /// The threads that run connections.
    pub(crate) arbiters: Vec<ArbiterHandle>,
    pub(crate) clock: Clock,
    pub(crate) components: Components,
    /// Signals that connections must close.
    pub(crate) drain: DrainSignal,
    /// The node's cluster lease. Without it, the node must not serve components.
    pub(crate) lease: Lease,
    /// Receives inbound stanzas for routing.
    pub(crate) inlet: Arc<dyn ServiceInlet>,
    /// The limit on stanzas and bytes from one component that may be in processing at once.
    pub(crate) in_flight: Load,
    pub(crate) places: ConnectionLimiter,
    /// Runs the listeners, and the tasks that bounce undelivered stanzas.
    pub(crate) scope: TaskScope,
    pub(crate) stream: Settings<rookery_stream::Config>,
}

/// Counts connections against their limit.
#[derive(Debug)]
pub(crate) struct ConnectionLimiter {
    taken: AtomicUsize,
    limit: usize,
    opened: Option<Mutex<AddressLimiter>>,
}

/// A connection's slot within the limit; released on drop.
#[derive(Debug)]
pub(crate) struct ConnectionPermit(Arc<ListenerContext>);

// === impl ListenerContext ===

impl ListenerContext {
    /// Waits until the node stops or drains, which disconnects all components.
    pub(crate) async fn ends(self: Arc<Self>) {
        let mut drain = self.drain.clone();
        tokio::select! {
            () = drain.draining() => {}
            () = self.components.draining() => {}
        }
    }

    /// Reserves a slot for a connection from `address`, or returns the reason for refusing it.
    pub(crate) fn admit(
        self: &Arc<Self>,
        address: std::net::IpAddr,
    ) -> Result<ConnectionPermit, Attempt> {
        let places = &self.places;
        if let Some(opened) = &places.opened
            && !opened.lock().admit(address, self.clock.now())
        {
            return Err(Attempt::Rate);
        }
        if places.taken.fetch_add(1, Ordering::Relaxed) >= places.limit {
            places.taken.fetch_sub(1, Ordering::Relaxed);
            return Err(Attempt::MaxConnections);
        }
        self.components.metrics().connections.add(1);
        Ok(ConnectionPermit(Arc::clone(self)))
    }
}

// === impl ConnectionLimiter ===

impl ConnectionLimiter {
    pub(crate) fn new(limits: &Listener) -> Self {
        let opened = limits.connections_per_address_and_minute;
        let opened =
            (opened > 0).then(|| AddressLimiter::new(opened, MINUTE, MAX_TRACKED_NETWORKS));
        Self {
            taken: AtomicUsize::new(0),
            limit: limits.connections,
            opened: opened.map(Mutex::new),
        }
    }

    /// The number of open connections.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.0.places.taken.fetch_sub(1, Ordering::Relaxed);
        self.0.components.metrics().connections.add(-1);
    }
}

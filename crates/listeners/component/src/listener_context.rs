//! The context shared by all component connections, and the connection limits.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix::ArbiterHandle;
use parking_lot::Mutex;
use rookery_delivery::{ComponentRouteRegistrar, Hooks, ServiceStanzaSink, StanzaAndByteCount};
use rookery_extension::VirtualHosts;
use rookery_lifecycle::{Clock, DrainSignal, IpRateLimiter, Lease, ReloadableSettings, TaskScope};

use crate::components::ComponentRegistry;
use crate::config::ComponentListenerConfig;
use crate::metrics::ComponentConnectOutcome;

/// Maximum number of IPv4 addresses and IPv6 /64 prefixes that the connection rate limiter tracks.
const MAX_TRACKED_NETWORKS: usize = 4096;
const MINUTE: Duration = Duration::from_secs(60);

/// The dependencies and state shared by all component connections.
#[derive(Debug)]
pub(crate) struct ComponentListenerContext {
    /// Tells the other nodes which components are connected here; `None` without a cluster.
    pub(crate) service_directory: Option<Arc<dyn ComponentRouteRegistrar>>,
    /// The threads that run connections.
    pub(crate) arbiters: Vec<ArbiterHandle>,
    pub(crate) clock: Clock,
    pub(crate) components: ComponentRegistry,
    /// Signals that connections must close.
    pub(crate) drain: DrainSignal,
    /// The node's time-limited permission from the cluster quorum to serve. Without it, components must disconnect.
    pub(crate) lease: Lease,
    /// The hosts, with the privileges that they grant.
    pub(crate) hosts: ReloadableSettings<VirtualHosts>,
    /// Checks the stanzas that components send for accounts.
    pub(crate) hooks: Hooks,
    /// Takes the stanzas received from components, and routes them to their recipients.
    pub(crate) inlet: Arc<dyn ServiceStanzaSink>,
    /// The limit on stanzas and bytes from one component that may be in processing at once.
    pub(crate) in_flight: StanzaAndByteCount,
    pub(crate) limiter: ComponentConnectionLimiter,
    /// Runs the listeners, and the tasks that bounce undelivered stanzas.
    pub(crate) scope: TaskScope,
    pub(crate) stream: ReloadableSettings<rookery_stream::ClientStreamConfig>,
}

/// Counts connections against their limit.
#[derive(Debug)]
pub(crate) struct ComponentConnectionLimiter {
    taken: AtomicUsize,
    limit: usize,
    rate_limiter: Option<Mutex<IpRateLimiter>>,
}

/// Counts one component connection against the connection limit until it is dropped.
#[derive(Debug)]
pub(crate) struct ComponentConnectionSlot(Arc<ComponentListenerContext>);

// === impl ComponentListenerContext ===

impl ComponentListenerContext {
    /// Waits until the node stops or drains, which disconnects all components.
    pub(crate) async fn wait_for_shutdown(self: Arc<Self>) {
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
    ) -> Result<ComponentConnectionSlot, ComponentConnectOutcome> {
        let places = &self.limiter;
        if let Some(opened) = &places.rate_limiter
            && !opened.lock().admit(address, self.clock.now())
        {
            return Err(ComponentConnectOutcome::Rate);
        }
        if places.taken.fetch_add(1, Ordering::Relaxed) >= places.limit {
            places.taken.fetch_sub(1, Ordering::Relaxed);
            return Err(ComponentConnectOutcome::MaxConnections);
        }
        self.components.metrics().connections.add(1);
        Ok(ComponentConnectionSlot(Arc::clone(self)))
    }
}

// === impl ComponentConnectionLimiter ===

impl ComponentConnectionLimiter {
    pub(crate) fn new(limits: &ComponentListenerConfig) -> Self {
        let opened = limits.connections_per_address_and_minute;
        let opened = (opened > 0).then(|| IpRateLimiter::new(opened, MINUTE, MAX_TRACKED_NETWORKS));
        Self {
            taken: AtomicUsize::new(0),
            limit: limits.connections,
            rate_limiter: opened.map(Mutex::new),
        }
    }

    /// The number of open connections.
    pub(crate) fn taken(&self) -> usize {
        self.taken.load(Ordering::Relaxed)
    }
}

impl Drop for ComponentConnectionSlot {
    fn drop(&mut self) {
        self.0.limiter.taken.fetch_sub(1, Ordering::Relaxed);
        self.0.components.metrics().connections.add(-1);
    }
}

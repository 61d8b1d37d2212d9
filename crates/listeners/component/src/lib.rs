//! External components (XEP-0114): gateways, bots and push services that serve their own domains.
//!
//! A component connects to the [listener](listen) and authenticates with its secret. It then receives the stanzas for
//! its domain and may send from any JID in it. [`ComponentRegistry`] is the registry of the configured components: each has a
//! bounded queue, from which its connection writes.
//!
//! * `stream`: a stream as a pure state machine, with `header` and `secret`;
//! * `queue`: a component's outgoing queue, as a pure state machine; `components`: the registry;
//! * `listener`, `connection`: the I/O.
//!
//! This crate knows neither accounts nor routing. It exchanges stanzas with the rest of the server through the traits
//! [`DomainService`](rookery_delivery::DomainService) and [`ServiceStanzaSink`].

mod components;
mod config;
mod connection;
mod header;
mod listener;
mod listener_context;
mod metrics;
mod queue;
mod secret;
mod stream;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use actix::ArbiterHandle;
use rookery_delivery::{ComponentRouteRegistrar, Hooks, ServiceStanzaSink, StanzaAndByteCount};
use rookery_extension::VirtualHosts;
use rookery_lifecycle::{Clock, DrainTrigger, Lease, ReloadableSettings, TaskScope};

pub use components::{ComponentDefinition, ComponentRegistry};
pub use config::{
    ComponentConfig, ComponentConfigError, ComponentListenerConfig, ComponentRosterAccess,
};
pub use rookery_lifecycle::ListenError;
pub use secret::ComponentSecret;

use listener_context::{ComponentConnectionLimiter, ComponentListenerContext};

/// How often shutdown checks whether all components have disconnected.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// What the listener needs from the rest of the server.
#[derive(Debug)]
pub struct ComponentListenerDependencies {
    /// Tells the other nodes which components are connected here; `None` without a cluster.
    pub service_directory: Option<Arc<dyn ComponentRouteRegistrar>>,
    /// The threads that run connections.
    pub arbiters: Vec<ArbiterHandle>,
    /// The clock for timeouts and rate limits.
    pub clock: Clock,
    /// The configured components.
    pub components: ComponentRegistry,
    /// The node's time-limited permission from the cluster quorum to serve. Without it, components must disconnect.
    pub lease: Lease,
    /// The hosts, with the privileges that they grant.
    pub hosts: ReloadableSettings<VirtualHosts>,
    /// Checks the stanzas that components send for accounts.
    pub hooks: Hooks,
    /// Takes the stanzas received from components, and routes them to their recipients.
    pub inlet: Arc<dyn ServiceStanzaSink>,
    /// The task scope that runs the accept loops.
    pub scope: TaskScope,
    /// `[stream]`: limits and timeouts, the same as for clients.
    pub stream: rookery_stream::ClientStreamConfig,
}

/// A handle to the running component listener.
#[derive(Debug)]
pub struct ComponentListenerHandle {
    /// The bound addresses.
    pub addresses: Vec<SocketAddr>,
    drain: DrainTrigger,
    context: Arc<ComponentListenerContext>,
}

/// Starts the listener, if any component is configured.
///
/// # Errors
/// The first address that cannot be listened on.
pub fn listen(
    config: &ComponentListenerConfig,
    services: ComponentListenerDependencies,
) -> Result<ComponentListenerHandle, ListenError> {
    let (drain, signal) = DrainTrigger::new();
    let edge = Arc::new(ComponentListenerContext {
        service_directory: services.service_directory,
        arbiters: services.arbiters,
        clock: services.clock,
        components: services.components,
        drain: signal,
        lease: services.lease,
        hosts: services.hosts,
        hooks: services.hooks,
        inlet: services.inlet,
        in_flight: StanzaAndByteCount {
            stanzas: config.in_flight_stanzas,
            bytes: config.in_flight_bytes,
        },
        limiter: ComponentConnectionLimiter::new(config),
        scope: services.scope,
        stream: ReloadableSettings::new(services.stream),
    });
    let none = edge.components.names().next().is_none();
    let addresses = if none { &[][..] } else { &config.address };
    Ok(ComponentListenerHandle {
        addresses: listener::listen(addresses, &edge)?,
        drain,
        context: edge,
    })
}

// === impl ComponentListenerHandle ===

impl ComponentListenerHandle {
    /// The reloadable settings for new streams.
    pub fn stream(&self) -> ReloadableSettings<rookery_stream::ClientStreamConfig> {
        self.context.stream.clone()
    }

    /// Stops accepting connections, closes all streams with `system-shutdown`, and waits up to `patience` for the
    /// components to disconnect.
    pub async fn stop(&self, patience: Duration) {
        self.drain.start();
        let gone = async {
            while self.context.limiter.taken() > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if tokio::time::timeout(patience, gone).await.is_err() {
            let connections = self.context.limiter.taken();
            tracing::info!(
                connections,
                "components did not disconnect in time; continuing to shut down"
            );
        }
    }
}

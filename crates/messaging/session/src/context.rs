//! The context that all sessions of a node share.

use std::fmt;
use std::sync::Arc;

use rookery_delivery::{AccountActors, SessionRegistry, SessionTransfer};
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_storage::message_log::MessageLog;
use rookery_telemetry::MetricRegistry;

use crate::client_state;
use crate::config::SessionConfig;
use crate::metrics::SessionMetrics;
use crate::resumable_streams::ResumableStreams;
use crate::stream_management;

/// Settings, metrics and services that all sessions of a node share.
pub struct SessionContext {
    /// Access to the actors of all accounts, which bind sessions and route their stanzas.
    pub homes: Arc<dyn AccountActors>,
    /// The logs of rooms and accounts, from which a client that is behind gets their messages.
    pub log: Arc<dyn MessageLog>,
    /// Moves sessions to other nodes, or saves them in the store when this node stops. `None` if neither is available.
    pub session_transfer: Option<Arc<dyn SessionTransfer>>,
    /// The registry in which sessions list themselves.
    pub registry: SessionRegistry,
    /// The current `[session]` settings.
    pub config: ReloadableSettings<SessionConfig>,
    /// Time source for timeouts and delay stamps.
    pub clock: Clock,
    /// Stanza metrics.
    pub metrics: Arc<SessionMetrics>,
    /// Stream management metrics.
    pub stream_management: stream_management::StreamManagementMetrics,
    /// Metrics of inactive clients.
    pub client_state: client_state::ClientStateMetrics,
    /// The streams that can be resumed.
    pub resumable: Arc<ResumableStreams>,
}

// === impl SessionContext ===

impl SessionContext {
    /// Creates the context and registers its metrics.
    pub fn new(
        (homes, log): (Arc<dyn AccountActors>, Arc<dyn MessageLog>),
        session_transfer: Option<Arc<dyn SessionTransfer>>,
        sessions: SessionRegistry,
        config: SessionConfig,
        clock: Clock,
        registry: &MetricRegistry,
    ) -> Arc<Self> {
        let stream_management = stream_management::StreamManagementMetrics::register(registry);
        let config = ReloadableSettings::new(config.with_capped_held_bytes());
        Arc::new(Self {
            homes,
            log,
            session_transfer,
            registry: sessions,
            metrics: SessionMetrics::register(registry, clock.clone()),
            resumable: ResumableStreams::new(config.clone(), stream_management.clone()),
            stream_management,
            client_state: client_state::ClientStateMetrics::register(registry),
            config,
            clock,
        })
    }

    /// Applies reloaded `[session]` settings. A reload does not change whether the stream features offer resumption.
    pub fn configure(&self, config: SessionConfig) {
        self.config.set(config.with_capped_held_bytes());
    }
}

impl fmt::Debug for SessionContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionContext")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

//! The context that all sessions of a node share.

use std::fmt;
use std::sync::Arc;

use rookery_delivery::{Homes, SessionTransfer};
use rookery_lifecycle::{Clock, Settings};
use rookery_telemetry::Registry;

use crate::client_state;
use crate::config::Config;
use crate::metrics::Metrics;
use crate::resumable_streams::ResumableStreams;
use crate::stream_management;

/// Settings, metrics and services that all sessions of a node share.
pub struct SessionContext {
    /// The account homes, which bind sessions and route their stanzas.
    pub homes: Arc<dyn Homes>,
    /// Moves or saves sessions that leave this node, if that is possible.
    pub session_transfer: Option<Arc<dyn SessionTransfer>>,
    /// The current `[session]` settings.
    pub config: Settings<Config>,
    /// Time source for timeouts and delay stamps.
    pub clock: Clock,
    /// Stanza metrics.
    pub metrics: Arc<Metrics>,
    /// Stream management metrics.
    pub stream_management: stream_management::Metrics,
    /// Metrics of inactive clients.
    pub client_state: client_state::Metrics,
    /// The streams that can be resumed.
    pub resumable: Arc<ResumableStreams>,
}

// === impl SessionContext ===

impl SessionContext {
    /// Creates the context and registers its metrics.
    pub fn new(
        homes: Arc<dyn Homes>,
        session_transfer: Option<Arc<dyn SessionTransfer>>,
        config: Config,
        clock: Clock,
        registry: &Registry,
    ) -> Arc<Self> {
        let stream_management = stream_management::Metrics::register(registry);
        let config = Settings::new(config.in_proportion());
        Arc::new(Self {
            homes,
            session_transfer,
            metrics: Metrics::register(registry, clock.clone()),
            resumable: ResumableStreams::new(config.clone(), stream_management.clone()),
            stream_management,
            client_state: client_state::Metrics::register(registry),
            config,
            clock,
        })
    }

    /// Applies reloaded settings. The stream features keep offering resumption, or not, as they did at startup.
    pub fn configure(&self, config: Config) {
        self.config.set(config.in_proportion());
    }
}

impl fmt::Debug for SessionContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionContext")
            .field("config", &self.config)
            .finish_non_exhaustive()
    }
}

//! The public handle of the Redis store: open, health and close.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::TaskScope;
use rookery_storage::StoreError;
use rookery_telemetry::Registry;
use tokio::runtime::Handle;

use crate::config::Config;
use crate::dial::{Dialer, OpenError};
use crate::health::{self, Health};
use crate::metrics::Metrics;
use crate::route::Routes;
use crate::scripts::Scripts;
use crate::wire::Dispatcher;

/// Maximum background tasks: the write connections of every server, plus the health check.
const MAX_TASKS: usize = 1024;

/// Implements all storage traits and the message log on Redis.
///
/// A write returns `Ok` when the configured number of replicas have it. Dropping the future does not cancel the
/// write.
pub struct RedisStore {
    pub(crate) wire: Dispatcher,
    health: Arc<Health>,
    scope: TaskScope,
}

// === impl RedisStore ===

impl RedisStore {
    /// Opens the store; its tasks run on `runtime`. [`Self::health`] reports unreachable or misconfigured servers.
    ///
    /// # Errors
    /// When a setting is wrong or a file that it names cannot be used.
    pub async fn open(
        config: &Config,
        runtime: Handle,
        registry: &Registry,
    ) -> Result<Arc<Self>, OpenError> {
        let (config, scripts) = (Arc::new(config.clone()), Arc::new(Scripts::new()));
        let dialer = Arc::new(Dialer::prepare(Arc::clone(&config), Arc::clone(&scripts)).await?);
        let metrics = Metrics::register(registry);
        let scope = TaskScope::new("redis", runtime, MAX_TASKS);
        let routes = Routes::new(Arc::clone(&dialer), scope.clone(), metrics.clone());
        let health = Health::new(metrics.clone());
        // Run the first health check before serving requests.
        health::check_all(&dialer, &routes, &health).await;
        let watch = health::watch(
            Arc::clone(&dialer),
            Arc::clone(&routes),
            Arc::clone(&health),
        );
        scope.spawn("redis-health", watch)?;
        Ok(Arc::new(Self {
            wire: Dispatcher::new(dialer, routes, scripts, metrics),
            health,
            scope,
        }))
    }

    /// Checks that the servers are reachable and correctly configured, for the readiness probe.
    ///
    /// # Errors
    /// A server is unreachable or misconfigured. The error names the fault and its remedy.
    pub fn health(&self) -> Result<(), StoreError> {
        self.health.check()
    }

    /// Rejects further work and drains the queues, for at most the retry timeout. Idempotent.
    pub async fn close(&self) {
        self.wire.routes.close();
        self.health.end();
        self.scope
            .close(self.wire.dialer.config().patience() + Duration::from_secs(1))
            .await;
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore")
            .field("urls", &self.wire.dialer.config().urls)
            .finish_non_exhaustive()
    }
}

//! The public handle of the Redis store: open, health and close.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use rookery_lifecycle::TaskScope;
use rookery_storage::StoreError;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::config::RedisConfig;
use crate::connect::{RedisConnector, RedisOpenError};
use crate::health::{self, RedisHealth};
use crate::metrics::RedisMetrics;
use crate::route::RedisSlotRouter;
use crate::scripts::LuaScripts;
use crate::wire::RedisDispatcher;

/// How long closing waits for queued writes. It is shorter than a node's time to stop.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum background tasks: the write connections of every server, plus the health check.
const MAX_TASKS: usize = 1024;

/// Implements all storage traits and the message log on Redis.
///
/// A write returns `Ok` when the configured number of replicas have it. Dropping the future does not cancel the
/// write.
pub struct RedisStore {
    pub(crate) dispatcher: RedisDispatcher,
    health: Arc<RedisHealth>,
    scope: TaskScope,
}

// === impl RedisStore ===

impl RedisStore {
    /// Opens the store; its tasks run on `runtime`. [`Self::health`] reports unreachable or misconfigured servers.
    ///
    /// # Errors
    /// When a setting is wrong or a file that it names cannot be used.
    pub async fn open(
        config: &RedisConfig,
        runtime: Handle,
        registry: &MetricRegistry,
    ) -> Result<Arc<Self>, RedisOpenError> {
        let (config, scripts) = (Arc::new(config.clone()), Arc::new(LuaScripts::new()));
        let dialer =
            Arc::new(RedisConnector::prepare(Arc::clone(&config), Arc::clone(&scripts)).await?);
        let metrics = RedisMetrics::register(registry);
        let scope = TaskScope::new("redis", runtime, MAX_TASKS);
        let routes = RedisSlotRouter::new(Arc::clone(&dialer), scope.clone(), metrics.clone());
        let health = RedisHealth::new(metrics.clone());
        // Run the first health check before serving requests.
        health::check_all(&dialer, &routes, &health).await;
        let watch = health::watch(
            Arc::clone(&dialer),
            Arc::clone(&routes),
            Arc::clone(&health),
        );
        scope.spawn("redis-health", watch)?;
        Ok(Arc::new(Self {
            dispatcher: RedisDispatcher::new(dialer, routes, scripts, metrics),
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

    /// The servers' settings for which writes are refused, and their remedy.
    pub fn unsafe_setting(&self) -> Option<String> {
        self.dispatcher.dialer.unsafe_setting.lock().clone()
    }

    /// Rejects further work and drains the queues, for at most the retry timeout. Idempotent.
    pub async fn close(&self) {
        self.dispatcher.routes.close();
        self.health.stop();
        self.scope
            .close(
                self.dispatcher
                    .dialer
                    .config()
                    .retry_timeout()
                    .min(CLOSE_TIMEOUT)
                    + Duration::from_secs(1),
            )
            .await;
    }
}

impl fmt::Debug for RedisStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RedisStore")
            .field("urls", &self.dispatcher.dialer.config().urls)
            .finish_non_exhaustive()
    }
}

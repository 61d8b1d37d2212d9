//! Starts and stops the webhooks.

use std::time::Duration;

use rookery_config::RookeryConfig;
use rookery_lifecycle::Clock;
use rookery_telemetry::MetricRegistry;
use rookery_webhooks::Webhooks;
use tokio::runtime::Handle;

use crate::context::NodeContext;
use crate::error::NodeError;
use crate::settings::RunningSettings;

/// Starts the webhooks of this configuration.
///
/// # Errors
/// A file that `[webhooks]` names cannot be loaded.
pub fn start(
    config: &RookeryConfig,
    runtime: &Handle,
    registry: &MetricRegistry,
) -> Result<Webhooks, NodeError> {
    let webhooks = Webhooks::start(runtime.clone(), Clock::system(), registry)?;
    webhooks.configure(&config.webhooks)?;
    webhooks.set_shared_rooms(matches!(config.muc.domains.as_deref(), Some([_])));
    Ok(webhooks)
}

/// Starts the webhooks of a node, which follow its reloads.
pub(crate) fn start_reloading(
    settings: &RunningSettings,
    runtime: &Handle,
    registry: &MetricRegistry,
) -> Result<Webhooks, NodeError> {
    let webhooks = start(&settings.get(), runtime, registry)?;
    let changed = webhooks.clone();
    settings.on_change(move |config| {
        if let Err(error) = changed.configure(&config.webhooks) {
            tracing::error!(%error, "cannot reload the webhook settings; keeping the current ones");
        }
    });
    Ok(webhooks)
}

/// Test-loads the files named in `[webhooks]`.
///
/// # Errors
/// A file cannot be loaded.
pub fn check_files(config: &RookeryConfig) -> Result<(), NodeError> {
    Ok(rookery_webhooks::check_files(&config.webhooks)?)
}

impl NodeContext {
    /// Sends the queued events for at most `within`.
    pub(crate) async fn stop_webhooks(&self, within: Duration) {
        self.health
            .wait_status()
            .begin("the webhook service to accept the queued events");
        let count = self.webhooks.stop(within).await;
        if count > 0 {
            tracing::warn!(count, reason = "shutdown", "webhook events dropped");
        }
    }
}

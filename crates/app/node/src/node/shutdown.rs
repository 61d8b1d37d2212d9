//! Stops a node's subsystems in order, within `shutdown.timeout_seconds`, and reports which step is in progress.

use std::time::Duration;

use rookery_c2s::ClientListenerKind;
use rookery_shards::{Shutdown, ShutdownListeners, ShutdownOutcome};
use rookery_web::NodeLifecycleState;
use tokio::time::timeout;

use super::ServerNode;
use crate::context::NodeContext;
use crate::drain_metrics::DrainMetrics;
use crate::saved_sessions;

/// How often shutdown checks whether all connections have closed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long background tasks get to finish at shutdown before they are cancelled.
const TASK_GRACE: Duration = Duration::from_secs(1);

// === impl ServerNode ===

impl ServerNode {
    /// Marks the node as not ready. Returns how long it should still accept clients, because load balancers take a
    /// while to notice.
    pub(crate) fn mark_not_ready(&self) -> Duration {
        let NodeContext { health, clock, .. } = &self.context;
        health.enter(NodeLifecycleState::Draining);
        if let Some(cluster) = &self.cluster {
            cluster.node.report_stopping();
        }
        let grace = Duration::from_secs(self.config().shutdown.grace_seconds);
        if health.was_recently_probed(clock.now()) {
            grace
        } else {
            Duration::ZERO
        }
    }

    /// Stops the node: stops accepting, moves sessions to other nodes, disconnects the remaining clients,
    /// finishes work in flight, and closes the store.
    pub(crate) async fn stop(&mut self) {
        let started = self.context.clock.now();
        let arbiters = std::mem::take(&mut self.arbiters);
        let NodeContext {
            health,
            scopes,
            control_runtime: control,
            ..
        } = &self.context;
        let wait = health.wait_status();
        // Mark the node as draining here too, in case the caller has not called `mark_not_ready`.
        health.enter(NodeLifecycleState::Draining);
        self.drain.start();
        let are_elsewhere = match &self.handover {
            Some(handover) => handover.leave().await,
            None => false,
        };
        let total = Duration::from_secs(self.config().shutdown.timeout_seconds);
        let shutdown = Shutdown {
            router: &self.router,
            account_tasks: &scopes.accounts,
            services: &self.context.services,
            sessions: self.listening.local_sessions(),
            saver: &self.saved_sessions,
            wait,
            timeout: total,
        };
        let outcome = Box::pin(shutdown.run(are_elsewhere, self)).await;
        self.save_sessions(outcome).await;
        scopes.accounts.close(TASK_GRACE).await;
        if let Some(cluster) = &self.cluster {
            wait.begin("the cluster to record that this node stops");
            cluster.leave().await;
        }
        wait.begin("the worker threads to stop");
        // Wait for the worker threads on a blocking thread, so that the shutdown timeout and signals still work.
        if let Err(error) = control.spawn_blocking(move || arbiters.stop()).await {
            tracing::error!(%error, "cannot wait for the worker threads to stop; shutdown continues");
        }
        wait.begin("the store to finish its writes");
        Box::pin(self.store_watch.detach()).await;
        self.stores.close().await;
        // An unreachable webhook service must not make the shutdown time out.
        let left = total.saturating_sub(self.context.clock.now() - started);
        self.context.stop_webhooks((total / 5).min(left / 2)).await;
        health.enter(NodeLifecycleState::Stopped);
        wait.begin("the operations listener to close");
        if let Some(ops) = self.ops.take() {
            ops.stop().await;
        }
        wait.end();
        scopes.node.cancel().await;
        tracing::info!("shutdown complete");
    }

    /// Saves the resumable sessions for the next start.
    async fn save_sessions(&self, outcome: ShutdownOutcome) {
        let (contents, count) = (outcome.saved, outcome.saved_sessions);
        if contents.is_empty() {
            return;
        }
        let directory = self.context.directory.clone();
        let keep = move || saved_sessions::save(&directory, &contents);
        match self.context.control_runtime.spawn_blocking(keep).await {
            Ok(Ok(())) => {
                DrainMetrics::of(&self.context.registry).record_saved(count);
                tracing::info!(count, "sessions saved for the next start");
            }
            Ok(Err(error)) => {
                tracing::error!(%error, "cannot save the sessions; their clients must log in again");
            }
            Err(error) => {
                tracing::error!(%error, "cannot save the sessions; their clients must log in again");
            }
        }
    }

    /// How long the close of a stream may take.
    fn close_timeout(&self) -> Duration {
        Duration::from_secs(self.config().stream.close_timeout_seconds)
    }
}

impl ShutdownListeners for ServerNode {
    /// A client that has not logged in, or does not close its side, gets at most the stream close timeout.
    async fn close_clients(&self) {
        let closed = async {
            while self.listening.connections() > 0 {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        if timeout(self.close_timeout(), closed).await.is_err() {
            tracing::info!(
                connections = self.listening.connections(),
                "timed out waiting for client connections to close; shutdown continues without them"
            );
        }
        if let Some(web) = &self.web {
            web.stop().await;
            let clients = self.listening.web();
            clients.set_listener_up(ClientListenerKind::Websocket, false);
            clients.set_listener_up(ClientListenerKind::Bosh, false);
        }
    }

    async fn close_servers(&self) {
        self.component.stop(self.close_timeout()).await;
        self.context
            .federation
            .stop_receiving(self.close_timeout())
            .await;
        let scopes = &self.context.scopes;
        scopes.listeners.close(TASK_GRACE).await;
        scopes.admin.close(TASK_GRACE).await;
        scopes.pass.cancel().await;
    }

    async fn close_outbound(&self) {
        self.context
            .federation
            .stop_sending(self.close_timeout())
            .await;
        self.context.scopes.federation.close(TASK_GRACE).await;
    }
}

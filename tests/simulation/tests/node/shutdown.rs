//! Graceful shutdown of a node: the server's own sequence, with models of the listeners.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use rookery_delivery::SessionCloseReason;
use rookery_lifecycle::StartStopProgressReporter;
use rookery_shards::{Shutdown, ShutdownListeners};
use tokio::time::{Instant, sleep, timeout};

use super::Node;
use crate::cluster::ClusterHandle;

/// The value of `shutdown.timeout_seconds`.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Time for the process to close its store and threads. Messages already written to other nodes arrive meanwhile.
const EXIT_TIME: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Result of a graceful shutdown.
#[derive(Debug)]
pub(crate) struct ShutdownOutcome {
    /// The serialised sessions.
    pub(crate) saved: Bytes,
    pub(crate) saved_sessions: usize,
    pub(crate) began: Instant,
    /// The first step that ran out of time. The node then drops unfinished work, as in a crash.
    pub(crate) late_step: Option<&'static str>,
}

impl Node {
    /// Moves the sessions to other nodes or saves them, and finishes in-flight work.
    ///
    /// The consensus log must already mark this node as draining.
    pub(crate) async fn stop(&self) -> ShutdownOutcome {
        let (began, wait) = (Instant::now(), &StartStopProgressReporter::default());
        let shutdown = Shutdown {
            router: &self.router,
            account_tasks: &self.account_tasks,
            services: &self.services.all,
            sessions: Arc::clone(&self.local_sessions),
            saver: &self.saved,
            wait,
            timeout: TIMEOUT,
        };
        let stop = async {
            wait.begin("the sessions to move");
            let outcome = shutdown.run(self.give_sessions().await, self).await;
            sleep(EXIT_TIME).await;
            outcome
        };
        let (saved, saved_sessions, late_step) = match timeout(TIMEOUT, stop).await {
            Ok(outcome) => (
                outcome.saved.into(),
                outcome.saved_sessions,
                outcome.late_step,
            ),
            Err(_) => (Bytes::new(), 0, wait.current().map(|it| it.target)),
        };
        ShutdownOutcome {
            saved,
            saved_sessions,
            began,
            late_step,
        }
    }

    /// Moves the resumable sessions to other nodes. Returns false if no other node is available to take them.
    async fn give_sessions(&self) -> bool {
        let Some(peers) = self.joined.as_ref().map(ClusterHandle::peer_sessions) else {
            return false;
        };
        peers.until_draining(true).await;
        let within = Duration::from_secs(1);
        peers
            .transfer_all(&*self.local_sessions, within, || {})
            .await;
        !peers.is_only_serving_node()
    }

    /// Waits until the remote server and the component have read their stanzas.
    async fn until_written(&self) {
        while !self.services.remote.is_empty() || !self.services.component.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl ShutdownListeners for Node {
    /// Closes the connections that were still binding a resource.
    async fn close_clients(&self) {
        while Arc::strong_count(&self.process.binding) > 1 {
            sleep(POLL_INTERVAL).await;
            let reason = SessionCloseReason::SystemShutdown;
            self.router.close_all(reason).await;
        }
    }

    async fn close_servers(&self) {
        self.until_written().await;
        self.disconnect_component();
        self.services.push.is_unheard.store(true, Ordering::Relaxed);
    }

    async fn close_outbound(&self) {
        self.until_written().await;
        self.services
            .remote
            .is_closed
            .store(true, Ordering::Relaxed);
    }
}

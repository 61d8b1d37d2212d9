//! Before a node exits, it sends each peer a `Flush` message and waits until no messages are in flight between them.
//!
//! Otherwise a peer would resend messages that this node has handled but not yet acknowledged, and would bounce the
//! requests that are still in transit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rookery_delivery::{FlowControlPermit, NodeId, PeerMessage};
use tokio::time::{sleep, timeout};

use super::PeerForwarder;
use super::peer_queue::PeerQueue;

/// How long an exiting node waits for its peers.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it then waits for exiting peers to acknowledge its `Flush`. They may be gone already.
const LINGER: Duration = Duration::from_millis(200);

const POLL_INTERVAL: Duration = Duration::from_millis(5);

// === impl PeerForwarder ===

impl PeerForwarder {
    /// Waits until each of `peers` has no messages in flight to this node, or is exiting too.
    ///
    /// The peers must already know that this node is draining. If all nodes are draining
    /// (`none_serves`), this node's accounts and rooms have nowhere to move, so messages for them
    /// keep arriving. This function then waits until all peers are exiting.
    pub(crate) async fn flush(&self, peers: Vec<NodeId>, none_serves: impl Fn() -> bool) {
        let queues: Vec<_> = peers.into_iter().filter_map(|it| self.queue(it)).collect();
        for queue in &queues {
            let number = queue.post(PeerMessage::Flush.into()).unwrap_or(0);
            queue.flush.store(number, Ordering::Release);
        }
        let is_acknowledged = |queue: &Arc<PeerQueue>| {
            let flush = queue.flush.load(Ordering::Acquire);
            queue.depth().is_none_or(|it| it.first > flush)
        };
        let is_flushed = |queue: &Arc<PeerQueue>| {
            queue.is_peer_exiting.load(Ordering::Acquire)
                || queue.depth().is_none()
                || is_acknowledged(queue) && !none_serves()
        };
        if timeout(FLUSH_TIMEOUT, until(|| queues.iter().all(is_flushed)))
            .await
            .is_err()
        {
            tracing::warn!(
                "timed out waiting for another node to finish forwarding stanzas to this one; \
                 exiting anyway, so that node may send some stanzas twice"
            );
        }
        // An exiting peer may be waiting for this node's `Flush`, which could still be in the queue.
        drop(timeout(LINGER, until(|| queues.iter().all(is_acknowledged))).await);
    }

    /// Handles a `Flush` message, with which node `from` asks whether it can exit. The `Flush` is
    /// acknowledged only after `from` has acknowledged every message queued for it.
    pub(super) fn answer_flush(&self, from: NodeId, permit: FlowControlPermit) {
        let Some(queue) = self.queue(from) else {
            return;
        };
        queue.is_peer_exiting.store(true, Ordering::Release);
        let task = async move {
            until(|| queue.is_empty()).await;
            drop(permit);
        };
        if let Err(closed) = self.shared.scope.spawn("flush of another node", task) {
            tracing::debug!(%closed, "letting another node exit without waiting for the stanzas queued for it: this node is stopping too");
        }
    }
}

async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(POLL_INTERVAL).await;
    }
}

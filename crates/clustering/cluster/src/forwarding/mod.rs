//! Forwards messages between two nodes, in order and exactly once. The sender keeps a message until it is *settled*:
//! the receiver has delivered, stored or bounced its stanzas.
//!
//! Each peer process has a queue of numbered messages. `sending` keeps one gRPC stream to the peer, and resumes after
//! a reconnect. `receiving` dispatches each message with a drop guard (`FlowControlPermit`); `acks` acknowledges the
//! message when that guard is dropped.
//!
//! When the routing table shows that a peer's process has ended, its queue is closed, and the actors of accounts and
//! rooms reroute the unacknowledged messages.

mod acked_presence;
mod acks;
pub mod codec;
mod flush;
mod load;
mod metrics;
mod pace;
mod peer_queue;
mod probing;
mod progress;
mod receiving;
mod returned_items;
mod send_window;
mod sending;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use parking_lot::{Mutex, RwLock};
use rookery_delivery::{ClusterEventHandler, NodeId, PeerEnvelope, UnprocessedPeerMessageRef};
use rookery_lifecycle::TaskScope;
use rookery_routing::NodeProcessId;
use rookery_telemetry::{MetricRegistry, Tracer};
use rookery_wire::RpcCallerIdentity;
use rookery_wire::forwarding::Batch;
use tokio::sync::SetOnce;
use tonic::Status;

use crate::peer_api::{PeerAckStream, PeerRpcClient};
pub(crate) use metrics::ForwardingMetrics;
use peer_queue::PeerQueue;
pub(crate) use receiving::ForwardingService;
use receiving::PeerInbox;

/// Size limits of the queue of messages to one other node.
///
/// At the limit, the queue refuses stanzas that can be bounced: messages, IQ requests, and client batches of them.
/// It refuses other stanzas at four times the limit.
#[derive(Clone, Copy, Debug)]
pub struct PeerQueueLimits {
    /// Maximum number of queued peer messages.
    pub messages: usize,
    /// Maximum memory used by the queued peer messages, in bytes.
    pub bytes: usize,
}

/// Read access to the routing table for forwarding: node addresses and the last applied Raft index.
pub trait RoutingTableView: Send + Sync + fmt::Debug {
    /// Index of the last Raft log entry applied to this node's routing table.
    fn applied(&self) -> u64;

    /// Waits until this node's routing table has applied the Raft log entry at `index`.
    fn until_applied(&self, index: u64) -> BoxFuture<'_, ()>;

    /// The `host:port` of a node; `None` if it has stopped or restarted since it got this id.
    fn address(&self, node: NodeId) -> Option<Arc<str>>;
}

/// Forwards messages to the other nodes, with one ordered queue per node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerForwarder {
    shared: Arc<PeerForwarderState>,
}

#[derive(Debug)]
struct PeerForwarderState {
    limits: PeerQueueLimits,
    table: Arc<dyn RoutingTableView>,
    peers: Arc<dyn PeerRpcClient>,
    /// This node's process id in the cluster, which changes with every restart.
    run: NodeProcessId,
    metrics: ForwardingMetrics,
    scope: TaskScope,
    /// The queue to each peer. A `Vec`, because there are few peers and it is searched for every message.
    queues: RwLock<Vec<Arc<PeerQueue>>>,
    inboxes: Mutex<HashMap<NodeId, PeerInbox>>,
    handler: SetOnce<Arc<dyn ClusterEventHandler>>,
    stopped_receiving: AtomicBool,
    stopped_acknowledging: Arc<AtomicBool>,
    tracer: Tracer,
}

// === impl PeerQueueLimits ===

impl Default for PeerQueueLimits {
    fn default() -> Self {
        Self {
            messages: 65_536,
            bytes: 64 << 20,
        }
    }
}

// === impl PeerForwarder ===

impl PeerForwarder {
    /// Creates the message forwarder of this node, whose process id is `run`. The forwarder calls
    /// other nodes through `peers`, and spawns its tasks in `scope`.
    pub fn new(
        settings: PeerQueueLimits,
        table: Arc<dyn RoutingTableView>,
        run: NodeProcessId,
        peers: Arc<dyn PeerRpcClient>,
        registry: &MetricRegistry,
        scope: &TaskScope,
    ) -> Self {
        Self {
            shared: Arc::new(PeerForwarderState {
                limits: settings,
                table,
                peers,
                run,
                metrics: crate::metrics::ClusterMetrics::of(registry).forwarder,
                scope: scope.clone(),
                queues: RwLock::default(),
                inboxes: Mutex::default(),
                handler: SetOnce::new(),
                stopped_receiving: AtomicBool::new(false),
                stopped_acknowledging: Arc::default(),
                tracer: Tracer::of(registry),
            }),
        }
    }

    /// Waits until this node's routing table has applied the log entry `index`.
    pub(crate) fn until_applied(&self, index: u64) -> BoxFuture<'_, ()> {
        self.shared.table.until_applied(index)
    }

    /// Starts dispatching incoming peer messages to `handler`.
    pub fn open(&self, handler: Arc<dyn ClusterEventHandler>) {
        if self.shared.handler.set(handler).is_err() {
            tracing::error!(
                "bug: a handler for peer messages was registered twice; the second is ignored"
            );
        }
    }

    /// Accepts a stream of peer messages from another node, and returns the stream of progress reports.
    ///
    /// # Errors
    /// When the calling node was declared dead, or this node is stopping.
    pub fn accept(
        &self,
        caller: &RpcCallerIdentity,
        messages: BoxStream<'static, Result<Batch, Status>>,
    ) -> Result<PeerAckStream, Status> {
        let inbox = self.shared.inbox(caller)?;
        Ok(acks::PeerAckReporter::new(inbox, messages).boxed())
    }

    /// Ignores further messages from other nodes, which then reroute them. Earlier ones are still acknowledged.
    pub(crate) fn stop_receiving(&self) {
        self.shared.stopped_receiving.store(true, Ordering::SeqCst);
    }

    /// Stops acknowledging messages from other nodes. Call it before stopping the account and room
    /// actors. Messages that a stopping actor drops then stay unacknowledged, so their senders
    /// reroute them.
    pub fn stop_acknowledging(&self) {
        self.stop_receiving();
        self.shared
            .stopped_acknowledging
            .store(true, Ordering::SeqCst);
    }

    /// Queues a peer message and returns its sequence number. Messages arrive in order, exactly once.
    ///
    /// # Errors
    /// Returns the message if the node is down, or if the queue is full and the message may be refused.
    pub fn post(&self, to: NodeId, envelope: PeerEnvelope) -> Result<u64, Box<PeerEnvelope>> {
        match self.queue(to) {
            Some(queue) => queue.post(envelope),
            None => Err(Box::new(envelope)),
        }
    }

    /// The sequence number up to which node `by` has acknowledged all messages from this node.
    ///
    /// Returns 0 if that node is down, because its unacknowledged messages are being rerouted.
    pub fn settled(&self, by: NodeId) -> u64 {
        self.existing_queue(by).map_or(0, |queue| queue.settled())
    }

    /// Removes and returns the queued messages that node `from` has reported it will not process.
    pub fn take_back(
        &self,
        from: NodeId,
        unbegun: &[UnprocessedPeerMessageRef],
    ) -> Vec<PeerEnvelope> {
        let queue = self.existing_queue(from);
        queue.map_or_else(Vec::new, |queue| queue.take_back(unbegun))
    }

    /// Whether the other nodes have acknowledged all messages queued for them.
    pub fn are_empty(&self) -> bool {
        let forwarder = self.shared.queues.read();
        forwarder.iter().all(|queue| queue.is_empty())
    }

    /// Closes the queue and inbox of a node that was declared dead, and returns its unacknowledged messages in order.
    pub fn close(&self, node: NodeId) -> Vec<PeerEnvelope> {
        self.shared.inboxes.lock().remove(&node);
        let mut forwarder = self.shared.queues.write();
        let at = forwarder.iter().position(|queue| queue.node == node);
        let closed = at.map(|at| forwarder.swap_remove(at));
        drop(forwarder);
        closed.map_or_else(Vec::new, |queue| queue.close())
    }

    fn existing_queue(&self, node: NodeId) -> Option<Arc<PeerQueue>> {
        let forwarder = self.shared.queues.read();
        forwarder.iter().find(|queue| queue.node == node).cloned()
    }

    /// The queue to a node, created on first use; `None` if the node is down.
    fn queue(&self, node: NodeId) -> Option<Arc<PeerQueue>> {
        if let Some(queue) = self.existing_queue(node) {
            return Some(queue);
        }
        let mut forwarder = self.shared.queues.write();
        if let Some(queue) = forwarder.iter().find(|queue| queue.node == node) {
            return Some(Arc::clone(queue));
        }
        let PeerForwarderState {
            limits: settings,
            table,
            metrics,
            scope,
            ..
        } = &*self.shared;
        // Look up the address while holding the lock. Otherwise a concurrent `close` for this peer could miss the new
        // queue.
        let address = table.address(node)?;
        let (metrics, table) = (metrics.peer(&address), Arc::clone(table));
        let queue = Arc::new(PeerQueue::new(node, address, *settings, table, metrics));
        let task = sending::run(Arc::clone(&queue), Arc::clone(&self.shared));
        if let Err(closed) = scope.spawn("peer messages to another node", task) {
            tracing::error!(
                node = node.0,
                %closed,
                "cannot start the task that forwards stanzas to another node; they stay queued"
            );
        }
        forwarder.push(Arc::clone(&queue));
        Some(queue)
    }
}

//! How peer messages travel between the homes of two nodes: in order, once, and kept until all that came of them is settled.
//!
//! Each run of a peer has a queue of numbered peer messages. `sending` keeps one gRPC stream to it, reconnects, and continues where
//! the last stream ended. `receiving` hands peer messages in, each with a permit; `answers` reports them settled when that is dropped.
//!
//! When the routing table says that a run is over, its queue is closed: what it has not settled is for the homes to send elsewhere.

mod answers;
pub mod codec;
mod flush;
mod load;
mod metrics;
mod outstanding;
mod pace;
mod peer_queue;
mod probing;
mod progress;
mod receiving;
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
use rookery_delivery::{ClusterHandler, Envelope, NodeId, Unprocessed};
use rookery_lifecycle::TaskScope;
use rookery_routing::RunId;
use rookery_telemetry::{Registry, Tracer};
use rookery_wire::Caller;
use rookery_wire::forwarding::Batch;
use tokio::sync::SetOnce;
use tonic::Status;

use crate::peer_api::{Answers, PeerApi};
pub(crate) use metrics::Metrics;
use peer_queue::PeerQueue;
pub(crate) use receiving::ForwardingService;
use receiving::Inbox;

/// How much may wait for one node before messages and requests for accounts there, and what clients sent to homes there, are
/// refused. Other stanzas are when there is four times as much.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// Peer messages.
    pub messages: usize,
    /// Bytes of memory that they take.
    pub bytes: usize,
}

/// What queues read of the routing table.
pub trait TableView: Send + Sync + fmt::Debug {
    /// The index of the entry that the table of this node has applied last.
    fn applied(&self) -> u64;

    /// Waits until the table of this node has applied the entry of this index.
    fn reaches(&self, index: u64) -> BoxFuture<'_, ()>;

    /// Where the run of a node is reached, `host:port`; `None` when it is over.
    fn address(&self, node: NodeId) -> Option<Arc<str>>;
}

/// The queues to all other nodes. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Forwarder {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    settings: QueueLimits,
    table: Arc<dyn TableView>,
    peers: Arc<dyn PeerApi>,
    /// The run of this node.
    run: RunId,
    metrics: Metrics,
    scope: TaskScope,
    /// Few, and read for each peer message.
    forwarder: RwLock<Vec<Arc<PeerQueue>>>,
    inboxes: Mutex<HashMap<NodeId, Inbox>>,
    handler: SetOnce<Arc<dyn ClusterHandler>>,
    silent: Arc<AtomicBool>,
    tracer: Tracer,
}

// === impl QueueLimits ===

impl Default for QueueLimits {
    fn default() -> Self {
        Self {
            messages: 65_536,
            bytes: 64 << 20,
        }
    }
}

// === impl Forwarder ===

impl Forwarder {
    /// Queues of a run of a node that sees this table, and calls others by `peers`. They run on tasks of this scope.
    pub fn new(
        settings: QueueLimits,
        table: Arc<dyn TableView>,
        (run, peers): (RunId, Arc<dyn PeerApi>),
        registry: &Registry,
        scope: &TaskScope,
    ) -> Self {
        Self {
            shared: Arc::new(Shared {
                settings,
                table,
                peers,
                run,
                metrics: crate::metrics::Metrics::of(registry).forwarder,
                scope: scope.clone(),
                forwarder: RwLock::default(),
                inboxes: Mutex::default(),
                handler: SetOnce::new(),
                silent: Arc::default(),
                tracer: Tracer::of(registry),
            }),
        }
    }

    /// Peer messages are handed to the homes of this node from now on; what cannot be delivered is given back to them.
    pub fn open(&self, handler: Arc<dyn ClusterHandler>) {
        if self.shared.handler.set(handler).is_err() {
            tracing::error!("the queues were opened twice");
        }
    }

    /// Takes the peer messages of another node: what it is told of them.
    ///
    /// # Errors
    /// When the run that calls is over, or this node is being stopped.
    pub fn accept(
        &self,
        caller: &Caller,
        messages: BoxStream<'static, Result<Batch, Status>>,
    ) -> Result<Answers, Status> {
        let inbox = self.shared.inbox(caller)?;
        Ok(answers::Answers::new(inbox, messages).boxed())
    }

    /// Nothing that comes is acknowledged any more. To be called before the homes of this node are stopped: what they drop
    /// then is not settled, and its senders find another way for it.
    pub fn stop_acknowledging(&self) {
        self.shared.silent.store(true, Ordering::SeqCst);
    }

    /// Posts a peer message: its number among those to this node. They arrive in order, once.
    ///
    /// # Errors
    /// With the peer message, when the node is gone, or when too much waits for it and the peer message can be refused.
    pub fn post(&self, to: NodeId, envelope: Envelope) -> Result<u64, Box<Envelope>> {
        match self.queue(to) {
            Some(queue) => queue.post(envelope),
            None => Err(Box::new(envelope)),
        }
    }

    /// All peer messages to a node up to this number are settled; 0 if the node is gone, since what it has not settled is on its way
    /// back.
    pub fn settled(&self, by: NodeId) -> u64 {
        self.known(by).map_or(0, |queue| queue.settled())
    }

    /// Takes out of the peer messages to a node what it has not begun.
    pub fn take_back(&self, from: NodeId, unbegun: &[Unprocessed]) -> Vec<Envelope> {
        let queue = self.known(from);
        queue.map_or_else(Vec::new, |queue| queue.take_back(unbegun))
    }

    /// Whether all peer messages are settled.
    pub fn are_empty(&self) -> bool {
        let forwarder = self.shared.forwarder.read();
        forwarder.iter().all(|queue| queue.is_empty())
    }

    /// The routing table says that a node is gone: all peer messages that it has not settled, in order. Nothing comes from it any
    /// more.
    pub fn close(&self, node: NodeId) -> Vec<Envelope> {
        self.shared.inboxes.lock().remove(&node);
        let mut forwarder = self.shared.forwarder.write();
        let at = forwarder.iter().position(|queue| queue.node == node);
        let closed = at.map(|at| forwarder.swap_remove(at));
        drop(forwarder);
        closed.map_or_else(Vec::new, |queue| queue.close())
    }

    fn known(&self, node: NodeId) -> Option<Arc<PeerQueue>> {
        let forwarder = self.shared.forwarder.read();
        forwarder.iter().find(|queue| queue.node == node).cloned()
    }

    /// The queue to a node, which is made for the first peer message; none if the node is gone.
    fn queue(&self, node: NodeId) -> Option<Arc<PeerQueue>> {
        if let Some(queue) = self.known(node) {
            return Some(queue);
        }
        let mut forwarder = self.shared.forwarder.write();
        if let Some(queue) = forwarder.iter().find(|queue| queue.node == node) {
            return Some(Arc::clone(queue));
        }
        let Shared {
            settings,
            table,
            metrics,
            scope,
            ..
        } = &*self.shared;
        // Looked up under the lock: the queue of a run that ends now is found when that is closed.
        let address = table.address(node)?;
        let (metrics, table) = (metrics.peer(&address), Arc::clone(table));
        let queue = Arc::new(PeerQueue::new(node, address, *settings, table, metrics));
        let task = sending::run(Arc::clone(&queue), Arc::clone(&self.shared));
        if let Err(closed) = scope.spawn("peer messages to another node", task) {
            tracing::error!(node = node.0, %closed, "peer messages to a node wait for ever");
        }
        forwarder.push(Arc::clone(&queue));
        Some(queue)
    }
}

//! The queue of peer messages to one node.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use rookery_delivery::{NodeId, PeerEnvelope, UnprocessedPeerMessageRef};
use rookery_wire::forwarding as wire;
use tokio::sync::Notify;

use super::metrics::PeerForwardingMetrics;
use super::returned_items::ReturnedItems;
use super::send_window::{OutgoingPeerBatch, QueuedPeerMessage, SendWindow};
use super::{PeerQueueLimits, RoutingTableView, load};

/// The ordered queue of messages to another node. If that node restarts, it gets a new queue.
///
/// A new message waits in `posted`, moves to `outstanding` for sending, and is removed once the peer acknowledges it.
/// Callers that queue messages lock only `posted`, so they never wait for encoding. Lock order: `outstanding`, then
/// `posted`.
#[derive(Debug)]
pub(super) struct PeerQueue {
    pub(super) node: NodeId,
    pub(super) address: Arc<str>,
    pub(super) metrics: PeerForwardingMetrics,
    limits: PeerQueueLimits,
    table: Arc<dyn RoutingTableView>,
    outstanding: Mutex<SendWindow>,
    posted: Mutex<UnbatchedPeerMessages>,
    /// The peer has acknowledged all messages up to this sequence number.
    settled: AtomicU64,
    /// Sequence number of the message that tells the peer that this node is about to exit; 0 until it is queued.
    pub(super) flush: AtomicU64,
    /// Whether the peer has sent a flush message, which means that it is about to exit.
    pub(super) is_peer_exiting: AtomicBool,
    /// Signalled when the queue is closed.
    closed: Notify,
}

/// Messages that are queued for a peer but not yet in a batch.
#[derive(Debug, Default)]
struct UnbatchedPeerMessages {
    queue: VecDeque<QueuedPeerMessage>,
    /// Sequence number of the newest queued message.
    last: u64,
    /// Number of messages that the peer has not acknowledged, including those in transit.
    messages: usize,
    bytes: usize,
    /// Wakes the gRPC stream that waits for new messages to send.
    waker: Option<Waker>,
    /// Set when the peer's process has ended. New messages are then refused.
    is_closed: bool,
}

/// The size of the queue to a peer, and the sequence numbers that it holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PeerQueueDepth {
    pub(super) messages: usize,
    pub(super) bytes: usize,
    /// Sequence number of the newest queued message.
    pub(super) last: u64,
    /// Sequence number of the first unacknowledged message; greater than `last` if there is none.
    pub(super) first: u64,
}

// === impl PeerQueue: adding and removing messages ===

impl PeerQueue {
    /// Creates an empty queue for messages to `node`, which is reached at `address`.
    pub(super) fn new(
        node: NodeId,
        address: Arc<str>,
        settings: PeerQueueLimits,
        table: Arc<dyn RoutingTableView>,
        metrics: PeerForwardingMetrics,
    ) -> Self {
        Self {
            node,
            address,
            metrics,
            limits: settings,
            table,
            outstanding: Mutex::new(SendWindow::new()),
            posted: Mutex::default(),
            settled: AtomicU64::new(0),
            flush: AtomicU64::new(0),
            is_peer_exiting: AtomicBool::new(false),
            closed: Notify::new(),
        }
    }

    /// Queues a peer message and returns its sequence number. Returns the message instead if the peer is down, or if
    /// the queue is full and the message may be refused.
    pub(super) fn post(&self, mut envelope: PeerEnvelope) -> Result<u64, Box<PeerEnvelope>> {
        let bytes = load::bytes(&envelope.message);
        let mut posted = self.posted.lock();
        if posted.is_closed {
            return Err(Box::new(envelope));
        }
        let PeerQueueLimits {
            messages,
            bytes: limit,
        } = self.limits;
        let is_full = |times: usize| {
            posted.messages >= messages.saturating_mul(times)
                || posted.bytes >= limit.saturating_mul(times)
        };
        if load::limit_factor(&envelope).is_some_and(is_full) {
            drop(posted);
            self.metrics.refused.increment();
            return Err(Box::new(envelope));
        }
        posted.last += 1;
        posted.messages += 1;
        posted.bytes += bytes;
        envelope.number = posted.last;
        posted.queue.push_back(QueuedPeerMessage {
            envelope,
            bytes,
            taken: ReturnedItems::default(),
        });
        let (number, waker) = (posted.last, posted.waker.take());
        drop(posted);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(number)
    }

    /// The sequence number up to which the peer has acknowledged all messages.
    pub(super) fn settled(&self) -> u64 {
        self.settled.load(Ordering::Acquire)
    }

    /// The queue's current size; `None` if the queue is closed.
    pub(super) fn depth(&self) -> Option<PeerQueueDepth> {
        let outstanding = self.outstanding.lock();
        let posted = self.posted.lock();
        (!posted.is_closed).then(|| PeerQueueDepth {
            messages: posted.messages,
            bytes: posted.bytes + outstanding.retained_bytes(),
            last: posted.last,
            first: outstanding.first(),
        })
    }

    /// Whether the peer has acknowledged all queued messages, not counting the `Flush` message that
    /// announces this node's exit.
    ///
    /// If `Flush` counted, two nodes that exit together would each wait for the other.
    pub(super) fn is_empty(&self) -> bool {
        let flush = self.flush.load(Ordering::Acquire);
        let depth = self.depth();
        depth.is_none_or(|it| it.messages <= usize::from(it.first <= flush))
    }

    /// Removes and returns the messages that the peer has reported as unprocessed, and so will never acknowledge.
    pub(super) fn take_back(&self, unbegun: &[UnprocessedPeerMessageRef]) -> Vec<PeerEnvelope> {
        let mut outstanding = self.outstanding.lock();
        let (back, done) = outstanding.take_back(unbegun);
        self.release_entries(outstanding, done);
        back
    }

    /// Closes the queue, and returns all unacknowledged messages in order.
    pub(super) fn close(&self) -> Vec<PeerEnvelope> {
        let mut outstanding = self.outstanding.lock();
        let mut posted = self.posted.lock();
        posted.is_closed = true;
        let mut back = outstanding.take_all();
        back.extend(posted.queue.drain(..).map(|it| it.envelope));
        (posted.messages, posted.bytes) = (0, 0);
        let waker = posted.waker.take();
        drop((posted, outstanding));
        self.closed.notify_one();
        if let Some(waker) = waker {
            waker.wake();
        }
        back
    }

    /// Drops queue entries that the peer has acknowledged or declined to process, and updates the queue's size.
    fn release_entries(
        &self,
        outstanding: MutexGuard<'_, SendWindow>,
        entries: Vec<QueuedPeerMessage>,
    ) {
        self.settled
            .fetch_max(outstanding.first() - 1, Ordering::AcqRel);
        drop(outstanding);
        let mut posted = self.posted.lock();
        posted.messages = posted.messages.saturating_sub(entries.len());
        let bytes = entries.iter().map(|entry| entry.bytes).sum();
        posted.bytes = posted.bytes.saturating_sub(bytes);
        drop(posted);
        // Drop the messages only after releasing the locks, because dropping a message notifies its
        // original sender that it was handled.
        drop(entries);
    }
}

// === impl PeerQueue: sending batches to the peer ===

impl PeerQueue {
    /// Waits until the queue is closed.
    pub(super) async fn closed(&self) {
        self.closed.notified().await;
    }

    /// Registers a new gRPC stream to the peer, which replaces the previous one. It may not send until `open` is
    /// called.
    pub(super) fn new_stream(&self) -> u64 {
        self.outstanding.lock().new_stream()
    }

    /// Allows the gRPC stream numbered `stream` to start sending. It skips the messages that the peer already has,
    /// according to its `first` report.
    pub(super) fn open(&self, stream: u64, first: &wire::Progress) {
        self.outstanding.lock().open(stream, first);
        let waker = self.posted.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Whether the current gRPC stream to the peer is allowed to send messages yet.
    pub(super) fn is_open(&self) -> bool {
        self.outstanding.lock().is_open()
    }

    /// Polls for the next batch to send on `stream`; `None` if the stream was replaced or the queue is closed.
    pub(super) fn poll_batch(
        &self,
        stream: u64,
        context: &Context<'_>,
    ) -> Poll<Option<OutgoingPeerBatch>> {
        let mut outstanding = self.outstanding.lock();
        let mut posted = self.posted.lock();
        if !outstanding.is_current_stream(stream) || posted.is_closed {
            return Poll::Ready(None);
        }
        if outstanding.is_open() {
            let wanted = outstanding.batch_room().min(posted.queue.len());
            outstanding.append(posted.queue.drain(..wanted));
        }
        if !outstanding.has_more() {
            posted.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(posted);
        // Send this node's applied Raft index with the batch; the receiver catches up to it before
        // dispatching. Read the index after dequeuing, so that it is no older than the routing
        // table that routed these messages.
        let filled = outstanding.batch(self.table.applied());
        drop(outstanding);
        self.metrics.sent.add(filled.stanzas);
        Poll::Ready(Some(filled))
    }

    /// Removes from the queue the messages that the peer acknowledges in `progress`.
    pub(super) fn progress(&self, progress: &wire::Progress) {
        let mut outstanding = self.outstanding.lock();
        let settled = outstanding.settle(&progress.settled);
        self.release_entries(outstanding, settled);
    }
}

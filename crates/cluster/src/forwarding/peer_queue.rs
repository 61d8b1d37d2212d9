//! The queue of peer messages to one node.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use rookery_delivery::{Envelope, NodeId, Unprocessed};
use rookery_wire::forwarding as wire;
use tokio::sync::Notify;

use super::metrics::PeerMetrics;
use super::outstanding::{Entry, Filled, Outstanding};
use super::{QueueLimits, TableView, load};

/// The queue of peer messages to one run of a node, which is the order in which they arrive there.
///
/// A peer message is posted, then in transit, and forgotten when it is settled. Whoever posts touches only the first part, so that
/// nobody waits while peer messages are written. Who locks both locks `outstanding` first.
#[derive(Debug)]
pub(super) struct PeerQueue {
    pub(super) node: NodeId,
    pub(super) address: Arc<str>,
    pub(super) metrics: PeerMetrics,
    settings: QueueLimits,
    table: Arc<dyn TableView>,
    outstanding: Mutex<Outstanding>,
    posted: Mutex<Posted>,
    /// All peer messages up to this one are settled.
    settled: AtomicU64,
    /// The number of this node's flush, or 0.
    pub(super) flush: AtomicU64,
    /// Whether the other node has sent a flush.
    pub(super) is_peer_exiting: AtomicBool,
    /// It is closed.
    closed: Notify,
}

/// What was posted, and is in no batch yet.
#[derive(Debug, Default)]
struct Posted {
    queue: VecDeque<Entry>,
    /// The number of the last peer message.
    last: u64,
    /// What is not settled, in transit or here.
    messages: usize,
    bytes: usize,
    /// Of the stream, when it has nothing to send.
    waker: Option<Waker>,
    /// The run is over, and nothing is taken any more.
    is_closed: bool,
}

/// What waits in a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Depth {
    pub(super) messages: usize,
    pub(super) bytes: usize,
    /// The number of the last peer message.
    pub(super) last: u64,
    /// The number of the first peer message that is not settled; beyond the last when all are.
    pub(super) first: u64,
}

// === impl PeerQueue: posting ===

impl PeerQueue {
    /// An empty queue to the run of a node that is reached there.
    pub(super) fn new(
        node: NodeId,
        address: Arc<str>,
        settings: QueueLimits,
        table: Arc<dyn TableView>,
        metrics: PeerMetrics,
    ) -> Self {
        Self {
            node,
            address,
            metrics,
            settings,
            table,
            outstanding: Mutex::new(Outstanding::new()),
            posted: Mutex::default(),
            settled: AtomicU64::new(0),
            flush: AtomicU64::new(0),
            is_peer_exiting: AtomicBool::new(false),
            closed: Notify::new(),
        }
    }

    /// Takes a peer message: its number. It comes back if the run is over, or if it can be refused and too much waits.
    pub(super) fn post(&self, mut envelope: Envelope) -> Result<u64, Box<Envelope>> {
        let bytes = load::bytes(&envelope.message);
        let mut posted = self.posted.lock();
        if posted.is_closed {
            return Err(Box::new(envelope));
        }
        let QueueLimits {
            messages,
            bytes: limit,
        } = self.settings;
        let is_full = |times: usize| {
            posted.messages >= messages.saturating_mul(times)
                || posted.bytes >= limit.saturating_mul(times)
        };
        if load::patience(&envelope).is_some_and(is_full) {
            drop(posted);
            self.metrics.refused.increment();
            return Err(Box::new(envelope));
        }
        posted.last += 1;
        posted.messages += 1;
        posted.bytes += bytes;
        envelope.number = posted.last;
        posted.queue.push_back(Entry {
            envelope,
            bytes,
            taken: Vec::new(),
        });
        let (number, waker) = (posted.last, posted.waker.take());
        drop(posted);
        if let Some(waker) = waker {
            waker.wake();
        }
        Ok(number)
    }

    /// All peer messages up to this one are settled.
    pub(super) fn settled(&self) -> u64 {
        self.settled.load(Ordering::Acquire)
    }

    /// What waits; `None` when the queue is closed.
    pub(super) fn depth(&self) -> Option<Depth> {
        let outstanding = self.outstanding.lock();
        let posted = self.posted.lock();
        (!posted.is_closed).then(|| Depth {
            messages: posted.messages,
            bytes: posted.bytes,
            last: posted.last,
            first: outstanding.first(),
        })
    }

    /// Whether all peer messages are settled. A flush does not count: two exiting nodes would wait for each other.
    pub(super) fn is_empty(&self) -> bool {
        let flush = self.flush.load(Ordering::Acquire);
        let depth = self.depth();
        depth.is_none_or(|it| it.messages <= usize::from(it.first <= flush))
    }

    /// What the other node has not begun of its peer messages. It is not settled by that node any more.
    pub(super) fn take_back(&self, unbegun: &[Unprocessed]) -> Vec<Envelope> {
        let mut outstanding = self.outstanding.lock();
        let (back, done) = outstanding.take_back(unbegun);
        self.forget(outstanding, done);
        back
    }

    /// The run is over: all peer messages that it has not settled, in order. Nothing is taken any more.
    pub(super) fn close(&self) -> Vec<Envelope> {
        let mut outstanding = self.outstanding.lock();
        let mut posted = self.posted.lock();
        posted.is_closed = true;
        let mut back = outstanding.take_all();
        back.extend(posted.queue.drain(..));
        (posted.messages, posted.bytes) = (0, 0);
        let waker = posted.waker.take();
        drop((posted, outstanding));
        self.closed.notify_one();
        if let Some(waker) = waker {
            waker.wake();
        }
        back.into_iter().map(|entry| entry.envelope).collect()
    }

    /// These are settled, or were taken back.
    fn forget(&self, outstanding: MutexGuard<'_, Outstanding>, entries: Vec<Entry>) {
        self.settled
            .fetch_max(outstanding.first() - 1, Ordering::AcqRel);
        drop(outstanding);
        let mut posted = self.posted.lock();
        posted.messages = posted.messages.saturating_sub(entries.len());
        let bytes = entries.iter().map(|entry| entry.bytes).sum();
        posted.bytes = posted.bytes.saturating_sub(bytes);
        drop(posted);
        // Permits are dropped here, where nobody waits for a lock.
        drop(entries);
    }
}

// === impl PeerQueue: sending ===

impl PeerQueue {
    /// Waits until the queue is closed.
    pub(super) async fn closed(&self) {
        self.closed.notified().await;
    }

    /// A new stream, which is the only one from now on. It may not send yet.
    pub(super) fn new_stream(&self) -> u64 {
        self.outstanding.lock().new_stream()
    }

    /// The other end of this stream has all peer messages up to `received`: the next ones may be sent.
    pub(super) fn open(&self, stream: u64, received: u64) {
        self.outstanding.lock().open(stream, received);
        let waker = self.posted.lock().waker.take();
        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Whether the last stream has got so far that it could send.
    pub(super) fn is_open(&self) -> bool {
        self.outstanding.lock().is_open()
    }

    /// The next peer messages for a stream; `None` when it is to end.
    pub(super) fn poll_batch(&self, stream: u64, context: &Context<'_>) -> Poll<Option<Filled>> {
        let mut outstanding = self.outstanding.lock();
        let mut posted = self.posted.lock();
        if !outstanding.is_present(stream) || posted.is_closed {
            return Poll::Ready(None);
        }
        if outstanding.is_open() {
            let wanted = outstanding.wanted().min(posted.queue.len());
            outstanding.take(posted.queue.drain(..wanted));
        }
        if !outstanding.has_more() {
            posted.waker = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(posted);
        // Read after the peer messages were taken: none of them was decided on a newer table.
        let filled = outstanding.batch(self.table.applied());
        drop(outstanding);
        self.metrics.sent.add(filled.stanzas);
        Poll::Ready(Some(filled))
    }

    /// The other node has said how far peer messages are.
    pub(super) fn progress(&self, progress: &wire::Progress) {
        let mut outstanding = self.outstanding.lock();
        let settled = outstanding.settle(&progress.settled);
        self.forget(outstanding, settled);
    }
}

//! Tracks which stanzas of a client are delivered, stored or bounced, and may therefore be acknowledged (XEP-0198 §4).

use std::future::poll_fn;
use std::mem;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::task::AtomicWaker;
use parking_lot::Mutex;

/// Collects the sequence numbers of stanzas that are delivered, stored or bounced, so that their
/// session can acknowledge them.
///
/// The collection is bounded, because a client may have only a limited number of stanzas in flight.
#[derive(Debug, Default)]
pub struct HandledStanzaNotifier {
    settled: Mutex<Vec<Range<u64>>>,
    waker: AtomicWaker,
}

// === impl HandledStanzaNotifier ===

impl HandledStanzaNotifier {
    /// Creates an empty collector.
    pub fn new() -> Arc<Self> {
        Arc::default()
    }

    /// Waits until more stanzas can be acknowledged, and returns their sequence numbers as ranges in any order. Only
    /// one task may wait at a time.
    pub async fn next(&self) -> Vec<Range<u64>> {
        poll_fn(|context| self.poll(context)).await
    }

    /// Polls for the sequence numbers of the stanzas that can now be acknowledged. This is the poll
    /// form of [`next`](Self::next).
    pub fn poll(&self, context: &Context<'_>) -> Poll<Vec<Range<u64>>> {
        let take = || Some(mem::take(&mut *self.settled.lock())).filter(|it| !it.is_empty());
        // Register the waker only if nothing is ready, then check again so that no wake-up is lost.
        let settled = take().or_else(|| {
            self.waker.register(context.waker());
            take()
        });
        settled.map_or(Poll::Pending, Poll::Ready)
    }

    /// Marks the stanzas with these sequence numbers as ready to be acknowledged, and wakes the session.
    pub(crate) fn settle(&self, numbers: Range<u64>) {
        self.settled.lock().push(numbers);
        self.waker.wake();
    }
}

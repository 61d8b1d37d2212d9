//! Limits the bytes queued for a client that reads slowly.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_telemetry::Gauge;

/// Counts the bytes queued for one session against a limit.
#[derive(Debug)]
pub struct SessionQueueByteLimit {
    queued: AtomicUsize,
    limit: usize,
    /// The client has lost its connection, so the queue is not being read.
    is_detached: AtomicBool,
    /// The server does not read from the client for now, so its silence is not its fault.
    is_reading_paused: AtomicBool,
    /// Reading has been paused since the session last asked.
    was_reading_paused: AtomicBool,
    /// The session has ended and accepts no more stanzas.
    is_closed: Mutex<bool>,
    /// Bytes queued for all sessions together.
    total_queued: Gauge,
}

// === impl SessionQueueByteLimit ===

impl SessionQueueByteLimit {
    /// Creates the counter for an empty queue of at most `limit` bytes. Reserved bytes are also
    /// added to `all`, the gauge for all sessions.
    pub fn new(limit: usize, all: Gauge) -> Self {
        Self {
            queued: AtomicUsize::new(0),
            limit,
            is_detached: AtomicBool::new(false),
            is_reading_paused: AtomicBool::new(false),
            was_reading_paused: AtomicBool::new(false),
            is_closed: Mutex::new(false),
            total_queued: all,
        }
    }

    /// The size of a full queue.
    pub fn limit(&self) -> usize {
        self.limit
    }

    /// Reserves `bytes` in the session's queue. Returns `false` and reserves nothing if they do not
    /// fit.
    ///
    /// An empty queue accepts any size, so that a stanza larger than the limit can still be
    /// delivered.
    pub fn try_reserve(&self, bytes: usize) -> bool {
        let fits = |queued: usize| {
            (queued == 0 || queued.saturating_add(bytes) <= self.limit)
                .then(|| queued.saturating_add(bytes))
        };
        let taken = self
            .queued
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .is_ok();
        if taken {
            self.total_queued.add(signed(bytes));
        }
        taken
    }

    /// Subtracts `bytes` from the queue size, after those stanzas were written to the client or
    /// handed back for rerouting.
    pub fn release(&self, bytes: usize) {
        let less = |queued: usize| Some(queued.saturating_sub(bytes));
        let before = self
            .queued
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, less)
            .unwrap_or_default();
        self.total_queued.add(-signed(before.min(bytes)));
    }

    /// Changes a reservation of `before` bytes to `after`, even beyond the limit.
    pub fn resize(&self, before: usize, after: usize) {
        let more = after.saturating_sub(before);
        self.queued.fetch_add(more, Ordering::Relaxed);
        self.total_queued.add(signed(more));
        self.release(before.saturating_sub(after));
    }

    /// Records whether the client has lost its connection.
    pub fn set_detached(&self, is_away: bool) {
        self.is_detached.store(is_away, Ordering::Relaxed);
    }

    /// Whether the client has lost its connection.
    pub fn is_detached(&self) -> bool {
        self.is_detached.load(Ordering::Relaxed)
    }

    /// Records whether the server leaves the client's input unread, because it has too much work.
    pub fn set_reading_paused(&self, is_paused: bool) {
        self.is_reading_paused.store(is_paused, Ordering::Relaxed);
        if is_paused {
            self.was_reading_paused.store(true, Ordering::Relaxed);
        }
    }

    /// Whether reading was paused at any time since the last call.
    pub fn take_reading_paused(&self) -> bool {
        let is_paused = self.is_reading_paused.load(Ordering::Relaxed);
        self.was_reading_paused.swap(is_paused, Ordering::Relaxed)
    }

    /// Marks the session as ended. Waits for a delivery in progress, so that all accepted stanzas are in the
    /// session's mailbox when this returns.
    pub fn close(&self) {
        *self.is_closed.lock() = true;
    }

    /// Returns a guard that keeps the session from ending, or `None` if it has ended.
    pub fn keep_open(&self) -> Option<impl Sized> {
        Some(self.is_closed.lock()).filter(|is_closed| !**is_closed)
    }

    /// Bytes in the queue now.
    pub fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }
}

impl Drop for SessionQueueByteLimit {
    fn drop(&mut self) {
        self.total_queued.add(-signed(self.queued()));
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;

    #[test]
    fn a_full_budget_refuses_and_recovers() {
        let all = MetricRegistry::new().gauge("session_queue_bytes", "How many?");
        let budget = SessionQueueByteLimit::new(100, all.clone());
        assert!(budget.try_reserve(80));
        assert!(!budget.try_reserve(30));
        budget.release(80);
        assert!(budget.try_reserve(500), "an empty queue accepts any size");
        assert!(!budget.try_reserve(1));
        assert_eq!((budget.queued(), all.get()), (500, 500));
        budget.release(600);
        assert_eq!((budget.queued(), all.get()), (0, 0));
        assert!(budget.try_reserve(7));
        drop(budget);
        assert_eq!(all.get(), 0, "dropping a budget releases its bytes");
    }
}

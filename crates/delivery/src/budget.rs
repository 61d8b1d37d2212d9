//! Limits the bytes queued for a client that reads slowly.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use rookery_telemetry::Gauge;

/// Counts the bytes queued for one session against a limit.
#[derive(Debug)]
pub struct Budget {
    queued: AtomicUsize,
    limit: usize,
    /// The client has lost its connection, so the queue is not being read.
    is_away: AtomicBool,
    /// The session has ended and accepts no more stanzas.
    is_closed: AtomicBool,
    /// Bytes queued for all sessions together.
    all: Gauge,
}

// === impl Budget ===

impl Budget {
    /// Creates an empty budget of `limit` bytes. Reserved bytes are also added to `all`, the gauge for all sessions.
    pub fn new(limit: usize, all: Gauge) -> Self {
        Self {
            queued: AtomicUsize::new(0),
            limit,
            is_away: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            all,
        }
    }

    /// Reserves `bytes`. Returns `false` and reserves nothing if they do not fit.
    ///
    /// An empty queue accepts any size, so a stanza larger than the budget cannot get stuck.
    pub fn take(&self, bytes: usize) -> bool {
        let fits = |queued: usize| {
            (queued == 0 || queued.saturating_add(bytes) <= self.limit)
                .then(|| queued.saturating_add(bytes))
        };
        let taken = self
            .queued
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits)
            .is_ok();
        if taken {
            self.all.add(signed(bytes));
        }
        taken
    }

    /// Releases `bytes` of the budget after their stanzas were written to the client or returned to the home.
    pub fn give_back(&self, bytes: usize) {
        let less = |queued: usize| Some(queued.saturating_sub(bytes));
        let before = self
            .queued
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, less)
            .unwrap_or_default();
        self.all.add(-signed(before.min(bytes)));
    }

    /// Records whether the client has lost its connection.
    pub fn set_away(&self, is_away: bool) {
        self.is_away.store(is_away, Ordering::Relaxed);
    }

    /// Whether the client has lost its connection.
    pub fn is_away(&self) -> bool {
        self.is_away.load(Ordering::Relaxed)
    }

    /// Marks the session as ended.
    pub fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    /// Whether the session has ended.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Bytes in the queue now.
    pub fn queued(&self) -> usize {
        self.queued.load(Ordering::Relaxed)
    }
}

impl Drop for Budget {
    fn drop(&mut self) {
        self.all.add(-signed(self.queued()));
    }
}

fn signed(bytes: usize) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::Registry;

    use super::*;

    #[test]
    fn a_full_budget_refuses_and_recovers() {
        let all = Registry::new().gauge("session_queue_bytes", "How many?");
        let budget = Budget::new(100, all.clone());
        assert!(budget.take(80));
        assert!(!budget.take(30));
        budget.give_back(80);
        assert!(budget.take(500), "an empty queue accepts any size");
        assert!(!budget.take(1));
        assert_eq!((budget.queued(), all.get()), (500, 500));
        budget.give_back(600);
        assert_eq!((budget.queued(), all.get()), (0, 0));
        assert!(budget.take(7));
        drop(budget);
        assert_eq!(all.get(), 0, "dropping a budget releases its bytes");
    }
}

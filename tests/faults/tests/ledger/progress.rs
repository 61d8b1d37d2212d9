//! An event counter that schedules faults by client progress, and a seeded random number generator.

use std::cell::Cell;

use tokio::sync::Notify;

/// Counts events up to a target, such as the count at which the server is killed.
pub(super) struct EventCounter {
    count: Cell<u64>,
    end: u64,
    changed: Notify,
}

/// A deterministic random number generator (splitmix64).
pub(super) struct SeededRng(pub(super) u64);

// === impl EventCounter ===

impl EventCounter {
    /// Creates a counter with this target.
    pub(super) fn after(end: u64) -> Self {
        Self {
            count: Cell::new(0),
            end,
            changed: Notify::new(),
        }
    }

    /// Counts one event.
    pub(super) fn increment(&self) {
        self.count.set(self.count.get() + 1);
        self.changed.notify_waiters();
    }

    /// Whether the target has been reached.
    pub(super) fn is_done(&self) -> bool {
        self.count.get() >= self.end
    }

    /// Waits until the target is reached.
    pub(super) async fn wait_done(&self) {
        self.wait_until(self.end).await;
    }

    /// Waits until half of the target is reached.
    pub(super) async fn wait_half(&self) {
        self.wait_until(self.end / 2).await;
    }

    /// Waits for this many more events, or until the target is reached.
    pub(super) async fn wait_for_more(&self, events: u64) {
        self.wait_until(self.end.min(self.count.get() + events))
            .await;
    }

    async fn wait_until(&self, count: u64) {
        loop {
            let changed = self.changed.notified();
            if self.count.get() >= count {
                return;
            }
            changed.await;
        }
    }
}

// === impl SeededRng ===

impl SeededRng {
    /// Returns a random number below the limit.
    pub(super) fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % limit
    }

    /// Returns true with a probability of 1 in `times`.
    pub(super) fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }
}

//! The progress of an import, which another thread displays.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};

/// A step of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Reading and sorting the source.
    Reading,
    /// Comparing it with the limits and the store.
    Checking,
    /// Writing to the store.
    Writing,
}

/// The current step, and how much of it is done.
#[derive(Debug, Default)]
pub struct Progress {
    phase: AtomicU8,
    done: AtomicU64,
    total: AtomicU64,
}

impl Progress {
    /// The step, the amount done, and the total.
    pub fn get(&self) -> (Phase, u64, u64) {
        let phase = match self.phase.load(Relaxed) {
            0 => Phase::Reading,
            1 => Phase::Checking,
            _ => Phase::Writing,
        };
        (phase, self.done.load(Relaxed), self.total.load(Relaxed))
    }

    pub(crate) fn set(&self, phase: Phase, done: u64, total: u64) {
        self.done.store(done, Relaxed);
        self.total.store(total, Relaxed);
        self.phase.store(phase as u8, Relaxed);
    }

    pub(crate) fn advance(&self, amount: u64) {
        self.done.fetch_add(amount, Relaxed);
    }
}

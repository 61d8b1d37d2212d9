//! Whether a process lives, and who hears it.

use std::future::pending;
use std::sync::atomic::{AtomicU8, Ordering};

use tokio::sync::Notify;

/// The life of a process. What a killed one asks for is never answered, and has no effect.
#[derive(Debug, Default)]
pub(crate) struct Life {
    /// Cloned for each session that waits for its resource.
    pub(super) binding: std::sync::Arc<()>,
    /// Which node's it is.
    pub(crate) node: usize,
    state: AtomicU8,
    changed: Notify,
}

/// How a process is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum State {
    Runs = 0,
    /// No other node hears it, and it hears none.
    IsCutOff = 1,
    /// It does nothing for now.
    IsFrozen = 2,
    IsOver = 3,
}

// === impl Life ===

impl Life {
    pub(crate) fn of(node: usize) -> Self {
        Self {
            node,
            binding: std::sync::Arc::default(),
            ..Self::default()
        }
    }

    pub(crate) fn set(&self, state: State) {
        // Nobody comes back to life.
        if !self.is_over() {
            self.state.store(state as u8, Ordering::Relaxed);
            self.changed.notify_waiters();
        }
    }

    fn is(&self, state: State) -> bool {
        self.state.load(Ordering::Relaxed) >= state as u8
    }

    pub(crate) fn is_over(&self) -> bool {
        self.is(State::IsOver)
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.is(State::IsFrozen)
    }

    /// Goes on if the process does, and never if it is over.
    pub(crate) async fn goes_on(&self) {
        self.until_better(State::IsFrozen).await;
    }

    /// The same for what other nodes hear or say.
    pub(crate) async fn is_reached(&self) {
        self.until_better(State::IsCutOff).await;
    }

    async fn until_better(&self, state: State) {
        while self.is(state) {
            if self.is_over() {
                pending::<()>().await;
            }
            self.changed.notified().await;
        }
    }
}

//! The drain signal: a one-time broadcast that starts a graceful shutdown.

use tokio::sync::watch;

/// The sender of the drain signal.
#[derive(Debug)]
pub struct DrainTrigger {
    sender: watch::Sender<bool>,
}

/// A receiver of the drain signal. Cheap to clone.
#[derive(Clone, Debug)]
pub struct DrainSignal {
    receiver: watch::Receiver<bool>,
}

// === impl DrainTrigger ===

impl DrainTrigger {
    /// Creates the trigger of a drain that has not started, and the signal that observes it.
    pub fn new() -> (Self, DrainSignal) {
        let (sender, receiver) = watch::channel(false);
        (Self { sender }, DrainSignal { receiver })
    }

    /// Starts the drain. Starting it again changes nothing.
    pub fn start(&self) {
        self.sender.send_replace(true);
    }
}

// === impl DrainSignal ===

impl DrainSignal {
    /// Whether the drain has started.
    pub fn is_draining(&self) -> bool {
        *self.receiver.borrow()
    }

    /// Returns when the drain starts, or when the sender is dropped.
    pub async fn draining(&mut self) {
        // An error means that the sender was dropped, which happens only when the process ends.
        drop(self.receiver.wait_for(|draining| *draining).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_listener_sees_the_drain() {
        let (drain, mut signal) = DrainTrigger::new();
        let mut other = signal.clone();
        assert!(!signal.is_draining());
        drain.start();
        signal.draining().await;
        other.draining().await;
        assert!(other.is_draining());
    }
}

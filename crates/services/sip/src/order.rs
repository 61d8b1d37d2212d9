//! Delivers the messages from one SIP user to one XMPP user (a *conversation*) in order of arrival.
//!
//! Messages could otherwise overtake each other: each request is handled in its own task, and a
//! proxy that forwards stored messages sends them without waiting for responses.

use std::collections::HashMap;

use tokio::sync::oneshot::{self, error::TryRecvError};

/// The number of tracked sender and recipient pairs below which those without a pending message are not cleaned up.
const MIN_SWEEP_SIZE: usize = 1024;

/// Tracks the latest message of each sender and recipient pair, so that the next message can wait
/// for it. The limit on open SIP transactions bounds the size of the map.
#[derive(Debug, Default)]
pub(crate) struct InboundMessageSequencer {
    last: HashMap<String, oneshot::Receiver<()>>,
    sweep_size: usize,
}

/// A message's place in the delivery order of its sender and recipient. Their next message waits
/// until this guard is released or dropped.
#[derive(Debug, Default)]
pub(crate) struct MessageSequenceGuard {
    previous: Option<oneshot::Receiver<()>>,
    next: Option<oneshot::Sender<()>>,
}

// === impl InboundMessageSequencer ===

impl InboundMessageSequencer {
    /// Queues a message behind the earlier ones with the same sender and recipient
    /// (`conversation`).
    pub(crate) fn push(&mut self, conversation: String) -> MessageSequenceGuard {
        if self.last.len() >= self.sweep_size.max(MIN_SWEEP_SIZE) {
            self.last
                .retain(|_, last| last.try_recv() == Err(TryRecvError::Empty));
            self.sweep_size = self.last.len() * 2;
        }
        let (next, released) = oneshot::channel();
        MessageSequenceGuard {
            previous: self.last.insert(conversation, released),
            next: Some(next),
        }
    }
}

// === impl MessageSequenceGuard ===

impl MessageSequenceGuard {
    /// Waits until the previous message has been routed or refused.
    pub(crate) async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            // Nothing is ever sent on this channel. The previous message signals by dropping the
            // sender.
            drop(previous.await);
        }
    }

    /// Allows the next message with the same sender and recipient to be delivered.
    pub(crate) fn release(&mut self) {
        self.next = None;
    }
}

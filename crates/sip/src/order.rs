//! Keeps the messages of each SIP user to each XMPP user in the order of their arrival.
//!
//! Every request is answered in a task of its own, and a proxy that forwards stored messages does not wait for answers.

use std::collections::HashMap;

use tokio::sync::oneshot::{self, error::TryRecvError};

/// The number of conversations at which finished ones are first removed.
const MIN_SWEEP_SIZE: usize = 1024;

/// The last message of each conversation. Its size follows the number of open transactions, which is bounded.
#[derive(Debug, Default)]
pub(crate) struct InboundOrder {
    last: HashMap<String, oneshot::Receiver<()>>,
    sweep_size: usize,
}

/// A message's place in its conversation. The next message waits until this is released or dropped.
#[derive(Debug, Default)]
pub(crate) struct OrderGuard {
    previous: Option<oneshot::Receiver<()>>,
    next: Option<oneshot::Sender<()>>,
}

// === impl InboundOrder ===

impl InboundOrder {
    /// Places a message behind the earlier ones of its conversation.
    pub(crate) fn push(&mut self, conversation: String) -> OrderGuard {
        if self.last.len() >= self.sweep_size.max(MIN_SWEEP_SIZE) {
            self.last
                .retain(|_, last| last.try_recv() == Err(TryRecvError::Empty));
            self.sweep_size = self.last.len() * 2;
        }
        let (next, released) = oneshot::channel();
        OrderGuard {
            previous: self.last.insert(conversation, released),
            next: Some(next),
        }
    }
}

// === impl OrderGuard ===

impl OrderGuard {
    /// Waits until the previous message has been routed or refused.
    pub(crate) async fn wait(&mut self) {
        if let Some(previous) = self.previous.take() {
            // The sender is only ever dropped.
            drop(previous.await);
        }
    }

    /// Lets the next message go.
    pub(crate) fn release(&mut self) {
        self.next = None;
    }
}

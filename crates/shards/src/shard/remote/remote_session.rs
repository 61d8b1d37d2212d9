//! A home's handle to a session on another node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::{
    Close, Credit, Delivery, Envelope, Load, NodeId, Nodes, PeerMessage, Permit, RejectReason,
    RejectedBatch, SessionKey, SessionPort, ToSession,
};
use rookery_lifecycle::Clock;

/// Maximum bytes in transit to one session or queued there. More means that its node has been unresponsive for a long
/// time.
const MAX_QUEUED_BYTES: usize = 8 * 1024 * 1024;

/// A handle to a session on another node.
#[derive(Debug)]
pub(in crate::shard) struct RemoteSession {
    nodes: Arc<dyn Nodes>,
    pub(super) node: NodeId,
    pub(super) key: SessionKey,
    clock: Clock,
    /// Counts the deliveries in transit.
    sent: Arc<Credit>,
    /// Bytes queued there for its client, as last reported.
    waiting: AtomicUsize,
    /// The state that was last sent to its node.
    state: Mutex<Bytes>,
}

// === impl RemoteSession ===

impl RemoteSession {
    pub(super) fn new(
        nodes: &Arc<dyn Nodes>,
        node: NodeId,
        key: SessionKey,
        clock: &Clock,
    ) -> Arc<Self> {
        Arc::new(Self {
            nodes: Arc::clone(nodes),
            node,
            key,
            clock: clock.clone(),
            sent: Credit::new(Load {
                stanzas: usize::MAX,
                bytes: MAX_QUEUED_BYTES,
            }),
            waiting: AtomicUsize::new(0),
            state: Mutex::default(),
        })
    }

    /// Records the reported size of the session's queue.
    pub(super) fn reports(&self, bytes: usize) {
        self.waiting.store(bytes, Ordering::Relaxed);
    }

    /// Sends a batch, in order. `permits` belong to the deliveries that are not stored anywhere.
    pub(in crate::shard) fn hand_over(
        &self,
        batch: Vec<Delivery>,
        mut permits: Vec<Permit>,
    ) -> Result<(), RejectedBatch> {
        if self.queued() >= MAX_QUEUED_BYTES {
            let why = RejectReason::Busy;
            return Err(RejectedBatch { why, batch });
        }
        let load = Load {
            stanzas: batch.len(),
            bytes: batch.iter().map(|delivery| delivery.stanza.size()).sum(),
        };
        let now: Instant = self.clock.now().into_std();
        permits.push(self.sent.take(load, now));
        let posted = self.post(ToSession::Deliver(batch), Permit::of_all(permits));
        match posted.map_err(|envelope| envelope.message) {
            // Its node is down, which will be reported shortly.
            Err(PeerMessage::ToSession(_, ToSession::Deliver(batch))) => {
                let why = RejectReason::Gone;
                Err(RejectedBatch { why, batch })
            }
            _ => Ok(()),
        }
    }

    /// Sends the session a message.
    pub(in crate::shard) fn tell(&self, to_session: ToSession, permit: Option<Permit>) {
        if self.post(to_session, permit).is_err() {
            // Its node is gone, and it has ended.
            tracing::debug!(session = %self.key.jid, "message for a remote session dropped: its node is down");
        }
    }

    fn post(&self, to_session: ToSession, permit: Option<Permit>) -> Result<u64, Box<Envelope>> {
        let message = PeerMessage::ToSession(self.key.clone(), to_session);
        let envelope = Envelope {
            permit,
            ..message.into()
        };
        self.nodes.post(self.node, envelope)
    }

    /// Sends the session its state, and confirms that deliveries have stopped.
    pub(in crate::shard) fn suspend(&self, state: Bytes, permit: Option<Permit>) {
        self.tell_state(state, None);
        self.tell(ToSession::Suspended, permit);
    }

    /// Sends the session's state to its node, if it has changed.
    pub(in crate::shard) fn tell_state(&self, state: Bytes, permit: Option<Permit>) {
        let mut to_session = self.state.lock();
        if *to_session != state {
            to_session.clone_from(&state);
            self.tell(ToSession::State(state), permit);
        }
    }
}

impl SessionPort for RemoteSession {
    fn deliver(&self, batch: Vec<Delivery>) -> Result<(), RejectedBatch> {
        self.hand_over(batch, Vec::new())
    }

    fn close(&self, reason: Close) {
        self.tell(ToSession::Close(reason), None);
    }

    fn suspended(&self, state: Bytes) {
        self.suspend(state, None);
    }

    fn queued(&self) -> usize {
        let sent = self.sent.in_flight().bytes;
        sent.saturating_add(self.waiting.load(Ordering::Relaxed))
    }
}

//! The handle through which an account's actor delivers to a session on another node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::{
    AccountToSessionMessage, BatchRejectReason, ClusterPeerRouting, FlowControlPermit, NodeId,
    PeerEnvelope, PeerMessage, RejectedBatch, SenderCredit, SessionCloseReason, SessionDelivery,
    SessionDeliverySink, SessionKey, StanzaAndByteCount,
};
use rookery_lifecycle::Clock;

/// Maximum bytes in transit to one remote session or queued at it. Reaching this limit means that the session's node
/// has been unresponsive for a long time.
const MAX_QUEUED_BYTES: usize = 8 * 1024 * 1024;

/// A handle to a session on another node.
#[derive(Debug)]
pub(in crate::shard) struct RemoteSession {
    nodes: Arc<dyn ClusterPeerRouting>,
    pub(super) node: NodeId,
    pub(super) key: SessionKey,
    clock: Clock,
    /// Counts the stanzas and bytes that are in transit to the session's node.
    sent: Arc<SenderCredit>,
    /// Bytes queued for the client on the session's node, as last reported.
    waiting: AtomicUsize,
    /// The serialised session state that was last sent to the session's node.
    state: Mutex<Bytes>,
}

// === impl RemoteSession ===

impl RemoteSession {
    pub(super) fn new(
        nodes: &Arc<dyn ClusterPeerRouting>,
        node: NodeId,
        key: SessionKey,
        clock: &Clock,
    ) -> Arc<Self> {
        Arc::new(Self {
            nodes: Arc::clone(nodes),
            node,
            key,
            clock: clock.clone(),
            sent: SenderCredit::new(StanzaAndByteCount {
                stanzas: usize::MAX,
                bytes: MAX_QUEUED_BYTES,
            }),
            waiting: AtomicUsize::new(0),
            state: Mutex::default(),
        })
    }

    /// Records the reported size of the session's queue.
    pub(super) fn set_reported_queue(&self, bytes: usize) {
        self.waiting.store(bytes, Ordering::Relaxed);
    }

    /// Sends a batch of stanzas to the session, in order. `permits` are the flow-control permits of
    /// the stanzas that are not in the message log; holding them delays the acknowledgement to
    /// their senders.
    pub(in crate::shard) fn send_batch(
        &self,
        batch: Vec<SessionDelivery>,
        mut permits: Vec<FlowControlPermit>,
    ) -> Result<(), RejectedBatch> {
        if self.queued() >= MAX_QUEUED_BYTES {
            let why = BatchRejectReason::Busy;
            return Err(RejectedBatch { why, batch });
        }
        let load = StanzaAndByteCount {
            stanzas: batch.len(),
            bytes: batch.iter().map(|delivery| delivery.stanza.size()).sum(),
        };
        let now: Instant = self.clock.now().into_std();
        permits.push(self.sent.take(load, now));
        let posted = self.post(
            AccountToSessionMessage::Deliver(batch),
            FlowControlPermit::merge(permits),
        );
        match posted.map_err(|envelope| envelope.message) {
            // The session's node is down, which the cluster will report shortly.
            Err(PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch))) => {
                let why = BatchRejectReason::Gone;
                Err(RejectedBatch { why, batch })
            }
            _ => Ok(()),
        }
    }

    /// Sends a peer message to the session on its node.
    pub(in crate::shard) fn send(
        &self,
        to_session: AccountToSessionMessage,
        permit: Option<FlowControlPermit>,
    ) {
        if self.post(to_session, permit).is_err() {
            // The session's node is down, so the session has ended.
            tracing::debug!(session = %self.key.jid, "message for a remote session dropped: its node is down");
        }
    }

    fn post(
        &self,
        to_session: AccountToSessionMessage,
        permit: Option<FlowControlPermit>,
    ) -> Result<u64, Box<PeerEnvelope>> {
        let message = PeerMessage::ToSession(self.key.clone(), to_session);
        let envelope = PeerEnvelope {
            permit,
            ..message.into()
        };
        self.nodes.post(self.node, envelope)
    }

    /// Tells a session that wants to move to another node that deliveries to it are paused. First
    /// sends it `state`, the data that its account keeps about it.
    pub(in crate::shard) fn suspend(&self, state: Bytes, permit: Option<FlowControlPermit>) {
        self.send_state(state, None);
        self.send(AccountToSessionMessage::Suspended, permit);
    }

    /// Sends the session's state to its node, if it has changed.
    pub(in crate::shard) fn send_state(&self, state: Bytes, permit: Option<FlowControlPermit>) {
        let mut to_session = self.state.lock();
        if *to_session != state {
            to_session.clone_from(&state);
            self.send(AccountToSessionMessage::State(state), permit);
        }
    }
}

impl SessionDeliverySink for RemoteSession {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        self.send_batch(batch, Vec::new())
    }

    fn close(&self, reason: SessionCloseReason) {
        self.send(AccountToSessionMessage::Close(reason), None);
    }

    fn suspended(&self, state: Bytes) {
        self.suspend(state, None);
    }

    fn queued(&self) -> usize {
        let sent = self.sent.in_flight().bytes;
        sent.saturating_add(self.waiting.load(Ordering::Relaxed))
    }
}

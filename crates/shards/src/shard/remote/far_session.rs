//! The way to a session that lives on another node, as the home of its account sees it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use parking_lot::Mutex;
use rookery_delivery::{
    Close, Credit, Delivery, Envelope, Load, NodeId, Nodes, PeerMessage, Permit, Refusal, Refused,
    SessionKey, SessionPort, ToSession,
};
use rookery_lifecycle::Clock;

/// Bytes that may be on their way to one session, or wait there. Of more its node has heard nothing for long.
const BYTES: usize = 8 * 1024 * 1024;

/// The way to a session that lives on another node.
#[derive(Debug)]
pub(in crate::shard) struct FarSession {
    nodes: Arc<dyn Nodes>,
    pub(super) node: NodeId,
    pub(super) key: SessionKey,
    clock: Clock,
    /// What is on its way there.
    sent: Arc<Credit>,
    /// Bytes that wait there for its client, when it last said so.
    waiting: AtomicUsize,
    /// What that node was told of it last.
    state: Mutex<Bytes>,
}

// === impl FarSession ===

impl FarSession {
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
                bytes: BYTES,
            }),
            waiting: AtomicUsize::new(0),
            state: Mutex::default(),
        })
    }

    /// So many bytes wait there for its client.
    pub(super) fn reports(&self, bytes: usize) {
        self.waiting.store(bytes, Ordering::Relaxed);
    }

    /// Hands over a batch, in order. `permits` are of those who sent what nobody else has.
    pub(in crate::shard) fn hand_over(
        &self,
        batch: Vec<Delivery>,
        mut permits: Vec<Permit>,
    ) -> Result<(), Refused> {
        if self.queued() >= BYTES {
            let why = Refusal::Busy;
            return Err(Refused { why, batch });
        }
        let load = Load {
            stanzas: batch.len(),
            bytes: batch.iter().map(|delivery| delivery.stanza.size()).sum(),
        };
        let now: Instant = self.clock.now().into_std();
        permits.push(self.sent.take(load, now));
        let posted = self.post(ToSession::Deliver(batch), Permit::of_all(permits));
        match posted.map_err(|envelope| envelope.message) {
            // It is gone with its node, which is about to be said.
            Err(PeerMessage::ToSession(_, ToSession::Deliver(batch))) => {
                let why = Refusal::Gone;
                Err(Refused { why, batch })
            }
            _ => Ok(()),
        }
    }

    /// Tells it something.
    pub(in crate::shard) fn tell(&self, told: ToSession, permit: Option<Permit>) {
        if self.post(told, permit).is_err() {
            // Its node is gone, and it has ended.
            tracing::debug!(session = %self.key.jid, "nothing is posted to it any more");
        }
    }

    fn post(&self, told: ToSession, permit: Option<Permit>) -> Result<u64, Box<Envelope>> {
        let message = PeerMessage::ToSession(self.key.clone(), told);
        let envelope = Envelope {
            permit,
            ..message.into()
        };
        self.nodes.post(self.node, envelope)
    }

    /// Tells it that nothing more is handed to it.
    pub(in crate::shard) fn suspend(&self, state: Bytes, permit: Option<Permit>) {
        self.tell_state(state, None);
        self.tell(ToSession::Suspended, permit);
    }

    /// Tells its node what is known of it, if that has changed.
    pub(in crate::shard) fn tell_state(&self, state: Bytes, permit: Option<Permit>) {
        let mut told = self.state.lock();
        if *told != state {
            told.clone_from(&state);
            self.tell(ToSession::State(state), permit);
        }
    }
}

impl SessionPort for FarSession {
    fn deliver(&self, batch: Vec<Delivery>) -> Result<(), Refused> {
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

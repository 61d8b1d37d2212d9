//! Pending binds: sessions that wait for a resource that another session still holds.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_delivery::{SessionId, SessionKey};
use tokio::sync::oneshot;

/// The resource binds on this node that wait for another session to release the resource. At most one per client.
#[derive(Debug, Default)]
pub(super) struct PendingBinds(Mutex<BTreeMap<SessionId, PendingClusterBind>>);

/// A resource bind that waits for another session to release the resource.
#[derive(Debug)]
struct PendingClusterBind {
    key: SessionKey,
    /// Receives whether the resource was granted.
    answer: oneshot::Sender<bool>,
}

// === impl PendingBinds ===

impl PendingBinds {
    /// Registers a bind, and returns the receiver of its result. Call it before proposing the bind, so that the result
    /// is not missed.
    pub(super) fn register(&self, key: &SessionKey) -> oneshot::Receiver<bool> {
        let (answer, answered) = oneshot::channel();
        let key = key.clone();
        let waiting = PendingClusterBind { key, answer };
        self.0.lock().insert(waiting.key.id, waiting);
        answered
    }

    /// Whether the session has a pending bind.
    pub(super) fn is_pending(&self, session: SessionId) -> bool {
        self.0.lock().contains_key(&session)
    }

    /// Cancels a pending bind.
    pub(super) fn cancel(&self, session: SessionId) {
        self.0.lock().remove(&session);
    }

    /// Completes a pending bind as granted or refused.
    pub(super) fn complete(&self, session: SessionId, has_it: bool) {
        let Some(waiting) = self.0.lock().remove(&session) else {
            return;
        };
        if waiting.answer.send(has_it).is_err() {
            tracing::debug!(
                session = %waiting.key.jid,
                "the cluster confirmed a resource binding after its client had given up"
            );
        }
    }

    /// The sessions with pending binds.
    pub(super) fn all(&self) -> Vec<SessionKey> {
        let waiting = self.0.lock();
        waiting
            .values()
            .map(|waiting| waiting.key.clone())
            .collect()
    }
}

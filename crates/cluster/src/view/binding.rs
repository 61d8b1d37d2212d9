//! Sessions that wait for a resource which another one still has.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use rookery_delivery::{SessionId, SessionKey};
use tokio::sync::oneshot;

/// The sessions of this node that wait. There are no more of them than clients that bind.
#[derive(Debug, Default)]
pub(super) struct Binding(Mutex<BTreeMap<SessionId, Waiting>>);

/// One of them.
#[derive(Debug)]
struct Waiting {
    key: SessionKey,
    /// Whether it has got the resource.
    answer: oneshot::Sender<bool>,
}

// === impl Binding ===

impl Binding {
    /// A session may have to wait: whether it got the resource. Registered before the resource is asked for, so that no
    /// answer comes too early.
    pub(super) fn expect(&self, key: &SessionKey) -> oneshot::Receiver<bool> {
        let (answer, answered) = oneshot::channel();
        let key = key.clone();
        let waiting = Waiting { key, answer };
        self.0.lock().insert(waiting.key.id, waiting);
        answered
    }

    /// Whether it waits.
    pub(super) fn is_expected(&self, session: SessionId) -> bool {
        self.0.lock().contains_key(&session)
    }

    /// It does not wait (any more).
    pub(super) fn forget(&self, session: SessionId) {
        self.0.lock().remove(&session);
    }

    /// It has the resource, or will not get it.
    pub(super) fn decide(&self, session: SessionId, has_it: bool) {
        let Some(waiting) = self.0.lock().remove(&session) else {
            return;
        };
        if waiting.answer.send(has_it).is_err() {
            tracing::debug!(session = %waiting.key.jid, "nobody waits for this resource any more");
        }
    }

    /// All that wait.
    pub(super) fn all(&self) -> Vec<SessionKey> {
        let waiting = self.0.lock();
        waiting
            .values()
            .map(|waiting| waiting.key.clone())
            .collect()
    }
}

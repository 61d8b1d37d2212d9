//! Queues the operations that act as one account, so that they leave most of its sessions to its clients.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rookery_stanza::BareJid;
use rookery_telemetry::{Gauge, MetricRegistry};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::error::{AdminError, AdminResult};

/// Maximum sessions that the operations of one node have open for one account.
const MAX_SESSIONS: usize = 16;
/// How long an operation waits for its turn.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A queue for each account that operations act as. The API's limit on concurrent requests bounds them.
#[derive(Clone)]
pub(crate) struct SenderQueues {
    accounts: Arc<Mutex<HashMap<BareJid, Weak<Semaphore>>>>,
    waiting: Gauge,
}

/// Counts a request as waiting until it is dropped.
struct WaitingRequest<'a>(&'a Gauge);

impl SenderQueues {
    /// The queues of the node that has this registry.
    pub(crate) fn of(registry: &MetricRegistry) -> Self {
        registry.shared(|registry| Self {
            accounts: Arc::default(),
            waiting: registry.gauge(
                "admin_sender_queue_requests",
                "Administration requests that wait for others that act as the same account.",
            ),
        })
    }

    /// Waits until an operation may open a session for the account.
    pub(crate) async fn turn(&self, account: &BareJid) -> AdminResult<OwnedSemaphorePermit> {
        self.waiting.add(1);
        let _waiting = WaitingRequest(&self.waiting);
        let turn = timeout(TIMEOUT, self.queue(account).acquire_owned()).await;
        turn.ok()
            .and_then(Result::ok)
            .ok_or_else(|| AdminError::Busy {
                reason: "too many requests act as this account; try again".to_owned(),
            })
    }

    fn queue(&self, account: &BareJid) -> Arc<Semaphore> {
        let mut accounts = self.accounts.lock();
        accounts.retain(|_, queue| queue.strong_count() > 0);
        let known = accounts.get(account).and_then(Weak::upgrade);
        known.unwrap_or_else(|| {
            let queue = Arc::new(Semaphore::new(MAX_SESSIONS));
            accounts.insert(account.clone(), Arc::downgrade(&queue));
            queue
        })
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

//! Holds back a drain's disconnections while the store does not answer, because no client could log in elsewhere.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    LocalSessions, MovedOrRestoredSession, NodeId, SessionKey, SessionMoveError, SessionMoveReason,
};
use rookery_lifecycle::Clock;
use rookery_stanza::BareJid;
use rookery_storage::AccountDataStore;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest wait for the store. The node may be drained because it alone has lost the store.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// How long the store is not checked after such a wait.
const BYPASS_TIME: Duration = Duration::from_secs(300);

/// This node's sessions, whose moves wait for the store. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DrainGate {
    sessions: Arc<dyn LocalSessions>,
    store: Arc<dyn AccountDataStore>,
    clock: Clock,
    /// Nothing waits beyond this time.
    deadline: Option<Instant>,
    next_check: Arc<Mutex<Instant>>,
}

impl DrainGate {
    pub(crate) fn new(
        sessions: Arc<dyn LocalSessions>,
        store: Arc<dyn AccountDataStore>,
        clock: Clock,
        deadline: Option<Instant>,
    ) -> Self {
        let next_check = Arc::new(clock.now().into());
        Self {
            sessions,
            store,
            clock,
            deadline,
            next_check,
        }
    }

    /// Waits until the store has recently answered a lookup.
    pub(crate) async fn pass(&self, account: &BareJid) {
        let mut next_check = self.next_check.lock().await;
        let now = self.clock.now();
        let until = self
            .deadline
            .map_or(now + MAX_WAIT, |it| it.min(now + MAX_WAIT));
        if now < *next_check || now >= until {
            return;
        }
        let answer = async {
            while self.store.account_exists(account).await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        let pause = timeout_at(until, answer)
            .await
            .map_or(BYPASS_TIME, |()| CHECK_INTERVAL);
        *next_check = self.clock.now() + pause;
    }
}

impl LocalSessions for DrainGate {
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        self.sessions.streams(age)
    }

    fn hand_over(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: SessionMoveReason,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        let (gate, account, stream) = (self.clone(), account.clone(), stream.to_owned());
        async move {
            gate.pass(&account).await;
            gate.sessions.hand_over(&account, &stream, to, why).await
        }
        .boxed()
    }

    fn restore(&self, session: &SessionKey, written: &[u8]) -> Option<MovedOrRestoredSession> {
        self.sessions.restore(session, written)
    }
}

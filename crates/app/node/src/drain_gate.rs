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
use rookery_telemetry::Histogram;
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
    check: Arc<StoreCheck>,
}

/// Decides when the store is checked, and how long a drain waits for it.
#[derive(Debug)]
pub(crate) struct StoreCheck {
    clock: Clock,
    /// Nothing waits beyond this time.
    deadline: Option<Instant>,
    next: Mutex<Instant>,
    waits: Histogram,
}

impl DrainGate {
    pub(crate) fn new(
        sessions: Arc<dyn LocalSessions>,
        store: Arc<dyn AccountDataStore>,
        check: StoreCheck,
    ) -> Self {
        let check = Arc::new(check);
        Self {
            sessions,
            store,
            check,
        }
    }

    /// Waits until the store has recently answered a lookup.
    pub(crate) async fn pass(&self, account: &BareJid) {
        let answer = async {
            while self.store.account_exists(account).await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
        };
        self.check.wait_if_due(answer).await;
    }
}

impl StoreCheck {
    pub(crate) fn new(clock: Clock, deadline: Option<Instant>, waits: Histogram) -> Self {
        let next = clock.now().into();
        Self {
            clock,
            deadline,
            next,
            waits,
        }
    }

    async fn wait_if_due(&self, answer: impl Future<Output = ()>) {
        let mut next = self.next.lock().await;
        let now = self.clock.now();
        let until = self
            .deadline
            .map_or(now + MAX_WAIT, |it| it.min(now + MAX_WAIT));
        if now < *next || now >= until {
            return;
        }
        let pause = timeout_at(until, answer)
            .await
            .map_or(BYPASS_TIME, |()| CHECK_INTERVAL);
        self.waits.observe(now.elapsed());
        *next = self.clock.now() + pause;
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

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;

    use super::*;
    use crate::drain_metrics::DrainMetrics;

    #[tokio::test(start_paused = true)]
    async fn moves_share_one_bounded_wait_for_the_store() {
        let seconds = Duration::from_secs;
        for (outage, deadline, expected) in [(3, None, 3), (99, None, 30), (99, Some(10), 10)] {
            let (began, metrics) = (Instant::now(), DrainMetrics::of(&MetricRegistry::new()));
            let deadline = deadline.map(|it| began + seconds(it));
            let check = StoreCheck::new(Clock::system(), deadline, metrics.store_waits);
            let wait = || check.wait_if_due(async { sleep(seconds(outage)).await });
            tokio::join!(wait(), wait());
            assert_eq!(began.elapsed(), seconds(expected));

            // Only a store that has answered is checked again soon.
            sleep(CHECK_INTERVAL).await;
            assert_eq!(wait().now_or_never().is_none(), outage == expected);
        }
    }
}

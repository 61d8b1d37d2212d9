//! Records that accounts with long-lived connections are in use, so that they do not count as unused after a crash.

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use rookery_delivery::SessionRegistry;
use rookery_stanza::BareJid;

use crate::executor::AdminOperations;
use crate::services::AdminServices;

const INTERVAL_MILLIS: u64 = 6 * 60 * 60 * 1000;
/// How much later than the stored time an account may have been used: the interval, the precision of the stored
/// time, and an hour for the writes.
pub(crate) const PRECISION_MILLIS: u64 = INTERVAL_MILLIS + 2 * 60 * 60 * 1000;
/// Polling follows the wall clock also when it is set, or the machine was suspended.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
const PAGE_SESSIONS: usize = 1000;
const CONCURRENT_ACCOUNTS: usize = 4;

impl AdminOperations {
    /// Records the accounts of this node's sessions at intervals. Runs until it is cancelled.
    pub async fn record_connected_accounts(self) {
        let mut last = self.services.now();
        while let Ok(node) = self.services.node() {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.services.now().abs_diff(last) >= INTERVAL_MILLIS {
                last = self.services.now();
                self.record_sessions(&node.sessions).await;
            }
        }
    }

    async fn record_sessions(&self, sessions: &SessionRegistry) {
        let mut after = String::new();
        loop {
            let page = sessions.list("", Some(&after), PAGE_SESSIONS, |_| true);
            let Some(last) = page.last() else { return };
            after = last.jid.to_string();
            let mut accounts: Vec<_> = page.into_iter().map(|it| it.jid.bare()).collect();
            accounts.dedup();
            let record = |account: BareJid| async move { self.services.record_use(&account).await };
            stream::iter(accounts)
                .for_each_concurrent(CONCURRENT_ACCOUNTS, record)
                .await;
        }
    }
}

impl AdminServices {
    pub(crate) async fn record_use(&self, account: &BareJid) {
        if let Err(error) = self.accounts.record_use(account).await {
            tracing::warn!(%account, %error, "cannot record that an account is in use");
        }
    }
}

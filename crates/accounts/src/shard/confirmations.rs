//! What clients have, and the log is to note. Nothing waits for it but who reads what is owed.
//!
//! On a server that runs alone it is gathered for a moment, so that one job of the log does for many messages. Where there are
//! several nodes the home may have to leave at any moment, and it is noted at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_delivery::Limit;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::message_log::MessageLog;
use tokio::sync::{Notify, OwnedRwLockReadGuard};

use super::HomeShard;
use super::message::Noted;

/// How long it is gathered. After a crash, clients get once more what they had said in this time that they have.
const MOMENT: Duration = Duration::from_millis(20);

/// What is to be noted, by account, until a task takes it.
#[derive(Debug, Default)]
pub(super) struct Gathered {
    accounts: Mutex<BTreeMap<BareJid, Noting>>,
    hurry: Notify,
}

/// What clients of one account have.
#[derive(Debug)]
struct Noting {
    rows: Vec<RowId>,
    /// Whether the log could not note it before.
    again: bool,
    /// Who reads what is owed waits for this.
    _confirming: Option<OwnedRwLockReadGuard<()>>,
}

// === impl Gathered ===

impl Gathered {
    /// Somebody waits for it to be noted.
    pub(super) fn hurry(&self) {
        if !self.accounts.lock().is_empty() {
            self.hurry.notify_one();
        }
    }

    /// Takes what has come within a moment.
    async fn next(&self) -> BTreeMap<BareJid, Noting> {
        // In time or before it, the moment is over.
        drop(tokio::time::timeout(MOMENT, self.hurry.notified()).await);
        std::mem::take(&mut *self.accounts.lock())
    }
}

// === impl HomeShard ===

impl HomeShard {
    /// Has the log note what clients have.
    pub(super) fn confirm(&mut self, account: &BareJid, rows: Vec<RowId>) {
        if self.remote.is_some() {
            return self.note(account, rows, false);
        }
        let gathered = Arc::clone(&self.gathered);
        let mut accounts = gathered.accounts.lock();
        if let Some(noting) = accounts.get_mut(account) {
            return noting.rows.extend(rows);
        }
        let Some(noting) = self.noting(account, rows, false) else {
            return;
        };
        let is_first = accounts.is_empty();
        accounts.insert(account.clone(), noting);
        drop(accounts);
        if !is_first {
            return;
        }
        let (log, shards, index) = (
            Arc::clone(&self.entities.log),
            Arc::clone(&self.shards),
            self.index,
        );
        let gathering = Arc::clone(&gathered);
        let task = async move {
            let accounts = gathering.next().await.into_iter();
            let tell = |noted| shards.tell(index, noted);
            join_all(accounts.map(|(account, noting)| noting.note(account, &*log, tell))).await;
        };
        if self.scope.spawn_here("log-confirm", task).is_err() {
            self.metrics.shared.exceeded(Limit::Tasks);
            for (account, noting) in std::mem::take(&mut *gathered.accounts.lock()) {
                self.noted(Noted::not(account, noting.rows));
            }
        }
    }

    /// Has the log note what clients of one account have, at once.
    fn note(&mut self, account: &BareJid, rows: Vec<RowId>, again: bool) {
        let Some(noting) = self.noting(account, rows, again) else {
            return;
        };
        let (log, shards, index) = (
            Arc::clone(&self.entities.log),
            Arc::clone(&self.shards),
            self.index,
        );
        let account = account.clone();
        let task = async move {
            let tell = |noted| shards.tell(index, noted);
            noting.note(account, &*log, tell).await;
        };
        if self.scope.spawn_here("log-confirm", task).is_err() {
            self.metrics.shared.exceeded(Limit::Tasks);
        }
    }

    fn noting(&mut self, account: &BareJid, rows: Vec<RowId>, again: bool) -> Option<Noting> {
        let confirming = self.slots.of(account)?.confirming().try_read_owned();
        Some(Noting {
            rows,
            again,
            _confirming: confirming.ok(),
        })
    }

    /// The log has noted what clients have, at the second attempt, or has not.
    pub(super) fn noted(&mut self, noted: Noted) {
        let Some(slot) = self.slots.of(&noted.account) else {
            return;
        };
        if noted.is_noted {
            return slot.home.account.noted(&noted.rows);
        }
        slot.home.account.not_noted(noted.rows);
        self.unnoted.insert(noted.account);
    }

    /// Asks the log once more to note what it could not.
    pub(super) fn confirm_again(&mut self) {
        for account in std::mem::take(&mut self.unnoted) {
            let Some(slot) = self.slots.of(&account) else {
                continue;
            };
            let rows = slot.home.account.unnoted();
            if rows.is_empty() {
                continue;
            }
            // Not while it is at it, nor while it reads: what it noted in between would be handed over again.
            if !slot.home.scheduler.is_busy() && !slot.confirms() {
                self.note(&account, rows, true);
            }
            self.unnoted.insert(account);
        }
    }
}

// === impl Noting ===

impl Noting {
    /// Has the log note it. The account hears of it when that fails, or works at last, before anybody reads what it is owed.
    async fn note<T: Future<Output = ()>>(
        self,
        account: BareJid,
        log: &dyn MessageLog,
        tell: impl Fn(Noted) -> T,
    ) {
        let noted = log.confirm(&account, self.rows.clone()).await;
        if let Err(error) = &noted {
            tracing::warn!(%account, %error, "what clients have could not be noted");
        }
        let is_noted = noted.is_ok();
        if is_noted == self.again {
            let rows = self.rows;
            tell(Noted {
                account,
                rows,
                is_noted,
            })
            .await;
        }
    }
}

// === impl Noted ===

impl Noted {
    fn not(account: BareJid, rows: Vec<RowId>) -> Self {
        Self {
            account,
            rows,
            is_noted: false,
        }
    }
}

//! What clients have, and the log is to note. Nothing waits for it but who reads what is owed.
//!
//! On a server that runs alone it is gathered for a moment, so that one job of the log does for many messages. Where there are
//! several nodes the home may have to leave at any moment, and it is noted at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::message_log::MessageLog;
use tokio::sync::{Notify, OwnedRwLockReadGuard};

use super::LocalHomes;
use super::message::Noted;
use super::slot::Slot;
use super::store_jobs::StoreJobs;
use super::todo::{Todo, Todos};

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

// === impl StoreJobs ===

impl StoreJobs {
    /// Has the log note what clients have.
    pub(super) fn confirm(&self, slot: &mut Slot, rows: Vec<RowId>, todo: &mut Todos) {
        if self.is_clustered {
            return self.note(slot, rows, false);
        }
        let mut accounts = self.gathered.accounts.lock();
        if let Some(noting) = accounts.get_mut(slot.home.account.jid()) {
            return noting.rows.extend(rows);
        }
        let is_first = accounts.is_empty();
        let noting = Noting::new(slot, rows, false);
        accounts.insert(slot.home.account.jid().clone(), noting);
        drop(accounts);
        if !is_first {
            return;
        }
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let gathered = Arc::clone(&self.gathered);
        let task = async move {
            let accounts = gathered.next().await.into_iter();
            let tell = |noted| shards.tell(index, noted);
            join_all(accounts.map(|(account, noting)| noting.note(account, &*log, tell))).await;
        };
        if !self.tasks.spawn_here("log-confirm", task) {
            for (account, noting) in std::mem::take(&mut *self.gathered.accounts.lock()) {
                todo.push_back(Todo::Noted(Box::new(Noted::not(account, noting.rows))));
            }
        }
    }

    /// Has the log note what clients of one account have, at once.
    fn note(&self, slot: &mut Slot, rows: Vec<RowId>, again: bool) {
        let (log, (shards, index)) = (Arc::clone(&self.entities.log), self.tasks.address());
        let (account, noting) = (
            slot.home.account.jid().clone(),
            Noting::new(slot, rows, again),
        );
        self.tasks.spawn_here("log-confirm", async move {
            let tell = |noted| shards.tell(index, noted);
            noting.note(account, &*log, tell).await;
        });
    }
}

// === impl LocalHomes ===

impl LocalHomes {
    pub(super) fn confirm(&mut self, account: &BareJid, rows: Vec<RowId>) {
        if let Some(slot) = self.slots.of(account) {
            self.store.confirm(slot, rows, &mut self.dispatcher.todo);
        }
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
                self.store.note(slot, rows, true);
            }
            self.unnoted.insert(account);
        }
    }
}

// === impl Noting ===

impl Noting {
    fn new(slot: &mut Slot, rows: Vec<RowId>, again: bool) -> Self {
        Self {
            rows,
            again,
            _confirming: slot.confirming().try_read_owned().ok(),
        }
    }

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

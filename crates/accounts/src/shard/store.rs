//! What one account asks of the store at once, and the store's answers.

use std::fmt;

use futures_util::future::BoxFuture;
use rookery_extension::Outcome;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::message_log::{Header, MessageLog, NewMessage, Opened};
use rookery_storage::records::as_home;
use rookery_storage::{
    AccountState, DataUpdate, DataWrite, RosterUpdate, RosterWrite, Store, StoreError, removal,
};
use tokio::sync::RwLock;

use super::appends::are_small;
use super::tombstones::Retraction;
use crate::account::{Answers, Change, DIRECTED, Debt, PAGE, Survey};

/// Everything that one account asks of the store at once.
pub(crate) struct Job {
    account: BareJid,
    epoch: u64,
    roster: Option<RosterUpdate>,
    append: Vec<NewMessage>,
    retractions: Vec<Retraction>,
    read: Option<Reading>,
    survey: bool,
    awaits_confirmations: bool,
    data: Vec<DataUpdate>,
    ask: Option<BoxFuture<'static, Outcome>>,
}

/// Rows that are owed are to be read.
struct Reading {
    /// Those after this one.
    after: Option<RowId>,
}

// === impl Job ===

impl Job {
    /// For an account whose home has this epoch.
    pub(crate) fn new(account: BareJid, epoch: u64) -> Self {
        Self {
            account,
            epoch,
            roster: None,
            append: Vec::new(),
            retractions: Vec::new(),
            read: None,
            survey: false,
            awaits_confirmations: false,
            data: Vec::new(),
            ask: None,
        }
    }

    /// Adds a change. A batch has at most one change of the roster, one read and one feature at work, at
    /// its end.
    pub(crate) fn add(&mut self, change: &mut Change) {
        match change {
            Change::Roster(update) => {
                let mut update = update.clone();
                let fence = (self.epoch > 0).then_some(RosterWrite::Fence(self.epoch));
                update.writes.extend(fence);
                self.roster = Some(update);
            }
            Change::Append(append) => {
                self.append
                    .push(append.to_message(&self.account, self.epoch));
                self.retractions.extend(Retraction::in_append(append));
            }
            Change::Read(after) => self.read = Some(Reading { after: *after }),
            Change::AwaitConfirmations => self.awaits_confirmations = true,
            Change::Survey(_) | Change::Offline(_) => self.survey = true,
            Change::Data(update) => {
                let mut update = update.clone();
                let fence = (self.epoch > 0).then_some(DataWrite::Fence(self.epoch));
                update.writes.extend(fence);
                self.data.push(update);
            }
            Change::Ask(asking) => self.ask = asking.outcome.take(),
        }
    }

    /// What it appends, if it does nothing else and that is little.
    pub(crate) fn take_small(&mut self) -> Option<Vec<NewMessage>> {
        let appends_only = self.roster.is_none()
            && self.retractions.is_empty()
            && !self.reads()
            && self.data.is_empty()
            && self.ask.is_none();
        let is_small = !self.append.is_empty() && are_small(&self.append);
        (appends_only && is_small).then(|| std::mem::take(&mut self.append))
    }

    /// Whether it depends on what is owed.
    pub(crate) fn reads(&self) -> bool {
        self.survey || self.awaits_confirmations || self.read.is_some()
    }

    /// Does it: first what is written, then what is read, when the confirmations that `confirming` knows are through.
    pub(crate) async fn run(
        self,
        store: &dyn Store,
        log: &dyn MessageLog,
        confirming: Option<&RwLock<()>>,
    ) -> Answers {
        let roster = match self.roster {
            Some(update) => Some(store.update_roster(update).await),
            None => None,
        };
        let mut answers = if self.append.is_empty() {
            Answers::default()
        } else {
            let appended = log.append(self.append).await;
            appended.map_or_else(|_| Answers::none(), Answers::appended)
        };
        answers.uncertain |= roster.as_ref().is_some_and(|it| *it != Ok(true));
        answers.roster = roster;
        // Before anybody hears of it.
        for retraction in self.retractions {
            retraction.carry_out(log, &self.account).await;
        }
        for update in self.data {
            answers.data.push_back(store.update_data(update).await);
        }
        if let Some(ask) = self.ask {
            let outcome = as_home(self.account.clone(), self.epoch, ask);
            answers.outcome = Some(Box::new(outcome.await));
        }
        if let Some(confirming) = confirming {
            drop(confirming.write().await);
        }
        if self.survey {
            let survey = Survey::read(log, &self.account).await;
            answers.survey = Some(survey.map(Box::new));
        }
        if let Some(Reading { after }) = self.read {
            answers.page = Some(log.read_owed(&self.account, after, PAGE).await);
        }
        answers
    }
}

// === impl Survey ===

impl Survey {
    /// Where the archive of an account begins and ends, and everything that it is owed.
    pub(crate) async fn read(log: &dyn MessageLog, account: &BareJid) -> Result<Self, StoreError> {
        let span = log.span(account).await?;
        let mut owed = Vec::new();
        loop {
            let after = owed.last().map(|row: &Header| row.id);
            let page = log.list_owed(account, after, PAGE).await?;
            let is_last = page.len() < PAGE;
            owed.extend(page);
            if is_last {
                return Ok(Self { span, owed });
            }
        }
    }
}

/// What the store has of an account.
#[derive(Debug)]
pub(crate) enum StoredAccount {
    /// There is no such account.
    Nobody,
    /// There is one.
    Account {
        /// Its data.
        state: Box<AccountState>,
        /// What came of opening its log.
        opened: Opened,
        /// What it is owed.
        debt: Debt,
    },
}

/// Reads an account, the end of its log, and how much it is owed. With an epoch, all earlier homes of the account are fenced
/// off first, so that nothing comes later that is not seen here.
pub(crate) async fn read_account(
    store: &dyn Store,
    log: &dyn MessageLog,
    (account, epoch): (&BareJid, Option<u64>),
    kinds: &[&'static str],
) -> Result<StoredAccount, StoreError> {
    let kinds: Vec<_> = kinds
        .iter()
        .copied()
        .chain([removal::REMOVED, DIRECTED])
        .collect();
    let Some(state) = store.load_account(account, &kinds).await? else {
        return Ok(StoredAccount::Nobody);
    };
    let opened = match epoch {
        Some(epoch) => log.open(account, epoch).await?,
        None => Opened::Home(log.tail(account).await?),
    };
    let debt = match opened {
        Opened::Home(tail) if tail.owed > 0 => read_debt(log, account, tail.owed).await?,
        Opened::Home(_) | Opened::Fenced { .. } => Debt::default(),
    };
    let state = Box::new(state);
    Ok(StoredAccount::Account {
        state,
        opened,
        debt,
    })
}

/// Reads how much is owed and, where that is little, whether it is something to read.
async fn read_debt(log: &dyn MessageLog, account: &BareJid, owed: u64) -> Result<Debt, StoreError> {
    if owed <= PAGE as u64
        && let Ok(rows) = log.read_owed(account, None, PAGE).await
        && rows.len() as u64 == owed
    {
        return Ok(Debt::of_rows(rows));
    }
    Ok(Debt::of_bytes(log.owed_bytes(account).await?))
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Job")
            .field("account", &self.account)
            .finish_non_exhaustive()
    }
}

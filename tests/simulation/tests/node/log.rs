//! The message log, for one node: what it asks for takes effect after a while and is answered after another, fails, or is
//! not answered in time. What a killed node has asked for is done or is not.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, RowId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    Appended, Batch, Filter, MessageLog, NewRow, Opened, Retention, Row, RowSet, Scan, Span, Tail,
    Trimmed,
};
use tokio::time::{Instant, sleep};

use super::{HOST, Life};
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::history::History;
use crate::mistake::Mistake;
use crate::promises::Appending;

type Answer<T> = Result<T, StoreError>;

/// What goes wrong with something that the store is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    None,
    /// It is not done, and fails.
    Fails,
    /// It is done, and fails.
    FailsLate,
    /// It is not done, and not answered in time.
    Hangs,
    /// It is done, and not answered in time.
    HangsLate,
}

/// The log as a node sees it.
#[derive(Debug)]
pub(super) struct Log {
    history: Arc<History>,
    life: Arc<Life>,
    disk: Arc<Disk>,
    /// Appends take effect in order: those of each room, and those of all accounts, which share batches.
    turns: Mutex<BTreeMap<Option<BareJid>, Arc<tokio::sync::Mutex<()>>>>,
    /// When the log last noted something for an account.
    noted: Mutex<BTreeMap<BareJid, Instant>>,
}

/// Messages whose append has not been answered. When nobody waits for the answer any more, that is as if it had failed.
struct Unanswered<'a> {
    history: &'a History,
    rows: Vec<Appending>,
    since: Instant,
}

// === impl Fault ===

impl Fault {
    /// So long a home waits.
    const PATIENCE: Duration = Duration::from_secs(15);

    /// That is longer.
    pub(super) const HANGS_FOR: Duration = Duration::from_secs(16);

    pub(super) fn of(history: &History, what: &'static str, account: &BareJid) -> Self {
        if !history.is_failing() {
            return Self::None;
        }
        history.chance(what, account, |chance| match chance.below(100) {
            0..=13 => Self::Fails,
            14..=22 => Self::FailsLate,
            23..=24 => Self::Hangs,
            25 => Self::HangsLate,
            _ => Self::None,
        })
    }

    pub(super) fn hangs(self) -> bool {
        matches!(self, Self::Hangs | Self::HangsLate)
    }

    pub(super) fn fails(self) -> bool {
        self != Self::None
    }

    fn is_done(self) -> bool {
        !matches!(self, Self::Fails | Self::Hangs)
    }

    pub(super) fn error() -> StoreError {
        StoreError::Unavailable("the simulation wants it so".to_owned())
    }
}

/// What the store takes its time for.
pub(super) async fn pause(history: &History, what: &'static str, account: &BareJid) {
    let millis = history.chance(what, account, |chance| match chance.below(20) {
        0..=7 => 0,
        8..=18 => chance.below(8),
        _ => chance.below(200),
    });
    if millis > 0 {
        sleep(Duration::from_millis(millis as u64)).await;
    }
}

// === impl Unanswered ===

impl Unanswered<'_> {
    /// The promises hear what is in the log now.
    fn answered(mut self, appended: &[Appended]) {
        let mut promises = self.history.promises();
        for (row, appended) in std::mem::take(&mut self.rows).into_iter().zip(appended) {
            if let Appended::At(id) | Appended::Repeat(id) = appended {
                let hazards = promises.appended(row, *id, matches!(appended, Appended::Repeat(_)));
                self.history.met_all(hazards);
            }
        }
    }
}

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if !self.rows.is_empty() {
            let rows = std::mem::take(&mut self.rows);
            let is_in_vain = self.since.elapsed() >= Fault::PATIENCE;
            self.history.promises().not_appended(&rows, is_in_vain);
        }
    }
}

// === impl Log ===

impl Log {
    pub(super) fn new(history: &Arc<History>, life: &Arc<Life>, disk: &Arc<Disk>) -> Self {
        Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
            disk: Arc::clone(disk),
            turns: Mutex::default(),
            noted: Mutex::default(),
        }
    }

    async fn add(&self, messages: Vec<NewRow>) -> Answer<Vec<Appended>> {
        let history = &*self.history;
        let Some(first) = messages.first() else {
            return Ok(Vec::new());
        };
        let first = first.account.clone();
        let unanswered = Unanswered {
            history,
            rows: history.promises().appending(&messages),
            since: Instant::now(),
        };
        if history.has(Mistake::AnswerBeforeDurable) {
            let appended = self.disk.append(messages, false);
            unanswered.answered(&appended);
            return Ok(appended);
        }
        let room = (first.domain() != HOST).then(|| first.clone());
        let turn = Arc::clone(self.turns.lock().entry(room).or_default());
        if turn.try_lock().is_err() {
            history.met(Hazard::SeveralAppends);
        }
        let turn = turn.lock().await;
        let fault = Fault::of(history, "append", &first);
        pause(history, "append", &first).await;
        if self.life.is_over() {
            history.met(Hazard::CrashWithAppendUnanswered);
            history.met(Hazard::UnansweredAppendLost);
            pending::<()>().await;
        }
        let appended = fault.is_done().then(|| self.make(messages.clone()));
        drop(turn);
        if fault.hangs() {
            history.met(Hazard::StoreHung);
            sleep(Fault::HANGS_FOR).await;
        }
        pause(history, "append", &first).await;
        if self.life.is_over() {
            history.met(Hazard::CrashWithAppendUnanswered);
            history.met(Hazard::UnansweredAppendSurvived);
            if messages.iter().any(|row| row.message.purpose.is_owed()) {
                history.met(Hazard::CrashBetweenAppendAndDelivery);
            }
            pending::<()>().await;
        }
        if fault.fails() {
            history.met(Hazard::AppendFailed);
            if fault.is_done() {
                history.met(Hazard::FailedAppendWasMade);
            }
        }
        match appended.filter(|_| !fault.fails()) {
            Some(appended) => {
                unanswered.answered(&appended);
                Ok(appended)
            }
            None => Err(Fault::error()),
        }
    }

    fn make(&self, mut messages: Vec<NewRow>) -> Vec<Appended> {
        let is_backwards = self.history.has(Mistake::AppendBackwards);
        if is_backwards {
            // An adapter that also swaps the ids, or the log would refuse the rows.
            let ids: Vec<RowId> = messages.iter().map(|row| row.id).collect();
            messages.reverse();
            if messages
                .iter()
                .all(|row| row.account == messages[0].account)
            {
                for (row, id) in messages.iter_mut().zip(ids) {
                    row.id = id;
                }
            }
        }
        let mut appended = self.disk.append(messages.clone(), true);
        let fenced = appended.iter().find_map(|row| match row {
            Appended::Fenced { epoch } => Some(*epoch),
            _ => None,
        });
        if let Some(epoch) = fenced {
            self.history.met(Hazard::AppendFencedOff);
            if self.history.has(Mistake::ForgetEpochs) {
                for row in &mut messages {
                    row.epoch = epoch;
                }
                appended = self.disk.append(messages.clone(), true);
            }
        }
        for (row, appended) in messages.iter().zip(&appended) {
            if let Appended::At(_) = appended {
                self.history.promises().writes(self.life.node, &row.account);
            }
        }
        if is_backwards {
            appended.reverse();
        }
        appended
    }

    async fn scan_owed(
        &self,
        account: &BareJid,
        after: Option<RowId>,
        limit: usize,
    ) -> Answer<Batch> {
        let history = &*self.history;
        if self.noted.lock().get(account) == Some(&Instant::now()) {
            history.met(Hazard::ReadWaitedForConfirmation);
        }
        let fault = Fault::of(history, "read", account);
        history.promises().note(|| {
            format!(
                "   {account} is read by node {} after {after:?}: {fault:?}",
                self.life.node
            )
        });
        let mut rows = self.disk.read_owed(account, after, limit);
        let is_last = rows.len() < limit;
        pause(history, "read", account).await;
        if fault.hangs() {
            history.met(Hazard::StoreHung);
            history.promises().waits_in_vain(account);
            sleep(Fault::HANGS_FOR).await;
        }
        self.life.goes_on().await;
        if fault.fails() {
            history.met(Hazard::ReadFailed);
            history.promises().is_late(account);
            return Err(Fault::error());
        }
        self.plant_in_page(&mut rows);
        Ok(Batch { rows, is_last })
    }

    fn plant_in_page(&self, page: &mut Vec<Row>) {
        if self.history.has(Mistake::ReadBackwards) {
            page.reverse();
        }
        if self.history.has(Mistake::SkipRow) && page.len() > 1 {
            page.remove(0);
        }
        if self.history.has(Mistake::SecondId) {
            for row in page {
                row.id = RowId::from_halves(row.id.order(), row.id.salt() ^ 1);
            }
        }
    }
}

#[async_trait]
impl MessageLog for Log {
    async fn open(&self, account: &BareJid, epoch: u64) -> Answer<Opened> {
        pause(&self.history, "open", account).await;
        self.life.goes_on().await;
        let opened = self.disk.log().open(account, epoch).await;
        let node = self.life.node;
        self.history
            .promises()
            .note(|| format!("   node {node} opens {account} with {epoch}: {opened:?}"));
        if let Ok(Opened::Fenced { .. }) = opened {
            self.history.met(Hazard::HomeFencedOffBeforeItBegan);
        } else {
            self.history.promises().opens(node, account);
        }
        pause(&self.history, "open", account).await;
        self.life.goes_on().await;
        opened
    }

    async fn tail(&self, account: &BareJid) -> Answer<Tail> {
        self.disk.log().tail(account).await
    }

    async fn append(&self, messages: Vec<NewRow>) -> Answer<Vec<Appended>> {
        self.add(messages).await
    }

    fn syncs_together(&self) -> bool {
        true
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<RowId>) -> Answer<()> {
        let history = &*self.history;
        if history.has(Mistake::WaitForEver) {
            pending::<()>().await;
        }
        pause(history, "confirm", account).await;
        if self.life.is_over() {
            history.met(Hazard::ConfirmLostInCrash);
            pending::<()>().await;
        }
        let fails = || history.chance("confirm", account, |chance| chance.happens(500));
        if history.is_failing() && fails() {
            history.met(Hazard::ConfirmFailed);
            history.promises().not_confirmed(account, &rows);
            if history.has(Mistake::ForgetRefusedConfirmation) {
                return Ok(());
            }
            return Err(Fault::error());
        }
        if history.promises().confirmed(account, &rows) {
            history.met(Hazard::ConfirmedAgain);
        }
        if !history.has(Mistake::ForgetConfirmation) {
            self.disk.confirm(account, rows);
        }
        self.noted.lock().insert(account.clone(), Instant::now());
        Ok(())
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: Scan,
        limit: usize,
        bytes: usize,
    ) -> Answer<Batch> {
        match scan {
            Scan::Owed { after } => self.scan_owed(account, after, limit).await,
            scan => self.disk.log().scan(account, scan, limit, bytes).await,
        }
    }

    async fn get(
        &self,
        account: &BareJid,
        set: RowSet,
        ids: &[RowId],
        bytes: usize,
    ) -> Answer<Vec<Option<Row>>> {
        self.disk.log().get(account, set, ids, bytes).await
    }

    async fn owed_bytes(&self, account: &BareJid) -> Answer<u64> {
        self.disk.log().owed_bytes(account).await
    }

    async fn count(&self, account: &BareJid, filter: Filter, limit: usize) -> Answer<usize> {
        self.disk.log().count(account, filter, limit).await
    }

    async fn span(&self, account: &BareJid) -> Answer<Option<Span>> {
        self.disk.log().span(account).await
    }

    async fn replace(&self, account: &BareJid, row: RowId, payload: Bytes) -> Answer<bool> {
        self.disk.log().replace(account, row, payload).await
    }

    async fn trim(&self, account: &BareJid, limits: Retention, limit: usize) -> Answer<Trimmed> {
        self.disk.log().trim(account, limits, limit).await
    }

    async fn logs(&self, host: &str, after: Option<&str>, limit: usize) -> Answer<Vec<BareJid>> {
        self.disk.log().logs(host, after, limit).await
    }

    async fn erase(&self, account: &BareJid) -> Answer<()> {
        self.disk.log().erase(account).await
    }
}

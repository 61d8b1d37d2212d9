//! A node's message log, with injected latency, failures and hangs.
//!
//! An operation takes effect after one delay and returns after another. If the node is killed meanwhile, the
//! operation may or may not take effect.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchiveRange,
    ForeignArchiveId, LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome, MessageLogScan,
    MessageLogScanResult, MessageRetention, MessageRow, NewMessageRow, RetentionOutcome,
    StoredMessageSet,
};
use tokio::time::{Instant, sleep};

use super::store_fault::{StoreFault, pause};
use super::{HOST, NodeProcess, followers};
use crate::checker::PendingLogMessage;
use crate::context::RunContext;
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::mutant::Mutant;

type StoreReturn<T> = Result<T, StoreError>;

/// A `MessageLog` on the shared disk that injects faults.
#[derive(Debug)]
pub(super) struct FaultyLog {
    context: Arc<RunContext>,
    process: Arc<NodeProcess>,
    disk: Arc<Disk>,
    /// Locks that keep writes to the message log in order. Each room has its own. All accounts share the one with the
    /// key `None`, because one write can span several accounts.
    append_locks: Mutex<BTreeMap<Option<BareJid>, Arc<tokio::sync::Mutex<()>>>>,
    /// When a message of each account was last marked as delivered.
    confirmed_at: Mutex<BTreeMap<BareJid, Instant>>,
}

/// An append that has not returned. If it is dropped, the checker treats the append as failed.
struct PendingAppend<'a> {
    context: &'a RunContext,
    rows: Vec<PendingLogMessage>,
    since: Instant,
}

// === impl PendingAppend ===

impl PendingAppend<'_> {
    /// Tells the checker which messages are now on disk, although the write has not returned yet.
    fn written(&self, appended: &[AppendOutcome]) {
        let mut checker = self.context.checker();
        for (row, appended) in self.rows.iter().zip(appended) {
            if let AppendOutcome::Stored(id) | AppendOutcome::Duplicate(id) = appended {
                checker.written(row, *id);
            }
        }
    }

    /// Tells the checker that the write has returned, and which messages it stored.
    fn answered(mut self, appended: &[AppendOutcome]) {
        let mut checker = self.context.checker();
        for (row, appended) in std::mem::take(&mut self.rows).into_iter().zip(appended) {
            if let AppendOutcome::Stored(id) | AppendOutcome::Duplicate(id) = appended {
                let hazards =
                    checker.appended(row, *id, matches!(appended, AppendOutcome::Duplicate(_)));
                self.context.record_all(hazards);
            }
        }
    }
}

impl Drop for PendingAppend<'_> {
    fn drop(&mut self) {
        if !self.rows.is_empty() {
            let rows = std::mem::take(&mut self.rows);
            let is_timeout = self.since.elapsed() >= StoreFault::TIMEOUT;
            self.context.checker().not_appended(&rows, is_timeout);
        }
    }
}

// === impl FaultyLog ===

impl FaultyLog {
    pub(super) fn new(
        context: &Arc<RunContext>,
        process: &Arc<NodeProcess>,
        disk: &Arc<Disk>,
    ) -> Self {
        Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
            disk: Arc::clone(disk),
            append_locks: Mutex::default(),
            confirmed_at: Mutex::default(),
        }
    }

    async fn add(&self, messages: Vec<NewMessageRow>) -> StoreReturn<Vec<AppendOutcome>> {
        let context = &*self.context;
        let Some(first) = messages.first() else {
            return Ok(Vec::new());
        };
        let first = first.account.clone();
        let unanswered = PendingAppend {
            context,
            rows: context.checker().appending(&messages),
            since: Instant::now(),
        };
        if context.has(Mutant::AnswerBeforeDurable) {
            let appended = self.disk.append(messages, false);
            unanswered.answered(&appended);
            return Ok(appended);
        }
        let room = (first.domain() != HOST).then(|| first.clone());
        let turn = Arc::clone(self.append_locks.lock().entry(room).or_default());
        if turn.try_lock().is_err() {
            context.record(Hazard::SeveralAppends);
        }
        let turn = turn.lock().await;
        let fault = StoreFault::of_append(context, &first, &messages);
        pause(context, "append", &first).await;
        if self.process.is_dead() {
            context.record(Hazard::CrashWithAppendUnanswered);
            context.record(Hazard::UnansweredAppendLost);
            pending::<()>().await;
        }
        let appended = fault.is_done().then(|| self.write_rows(messages.clone()));
        drop(turn);
        unanswered.written(appended.as_deref().unwrap_or_default());
        if fault.hangs() {
            context.record(Hazard::StoreHung);
            sleep(StoreFault::HANG_DURATION).await;
        }
        pause(context, "append", &first).await;
        if self.process.is_dead() {
            context.record(Hazard::CrashWithAppendUnanswered);
            context.record(Hazard::UnansweredAppendSurvived);
            if messages.iter().any(|row| row.message.purpose.is_owed()) {
                context.record(Hazard::CrashBetweenAppendAndDelivery);
            }
            pending::<()>().await;
        }
        if fault.fails() {
            context.record(Hazard::AppendFailed);
            if fault.is_done() {
                context.record(Hazard::FailedAppendTookEffect);
            }
        }
        match appended.filter(|_| !fault.fails()) {
            Some(appended) => {
                unanswered.answered(&appended);
                Ok(appended)
            }
            None => Err(StoreFault::error()),
        }
    }

    fn write_rows(&self, mut messages: Vec<NewMessageRow>) -> Vec<AppendOutcome> {
        let is_backwards = self.context.has(Mutant::AppendBackwards);
        if is_backwards {
            // Reverse the messages but keep their ids ascending, or the message log would reject them.
            let ids: Vec<StoredMessageId> = messages.iter().map(|row| row.id).collect();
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
            AppendOutcome::Fenced { epoch } => Some(*epoch),
            _ => None,
        });
        if let Some(epoch) = fenced {
            self.context.record(Hazard::AppendFencedOff);
            if self.context.has(Mutant::ForgetEpochs) {
                for row in &mut messages {
                    row.epoch = epoch;
                }
                appended = self.disk.append(messages.clone(), true);
            }
        }
        for (row, appended) in messages.iter().zip(&appended) {
            if let AppendOutcome::Stored(_) = appended {
                self.context
                    .checker()
                    .writes(self.process.node, &row.account);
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
        after: Option<StoredMessageId>,
        limit: usize,
    ) -> StoreReturn<MessageLogScanResult> {
        let context = &*self.context;
        if self.confirmed_at.lock().get(account) == Some(&Instant::now()) {
            context.record(Hazard::ReadWaitedForConfirmation);
        }
        let fault = StoreFault::of(context, "read", account);
        context.checker().log_event(|| {
            format!(
                "   {account} is read by node {} after {after:?}: {fault:?}",
                self.process.node
            )
        });
        let mut rows = self.disk.read_owed(account, after, limit);
        let is_last = rows.len() < limit;
        pause(context, "read", account).await;
        if fault.hangs() {
            context.record(Hazard::StoreHung);
            context.checker().store_timed_out(account);
            sleep(StoreFault::HANG_DURATION).await;
        }
        self.process.until_running().await;
        if fault.fails() {
            context.record(Hazard::ReadFailed);
            context.checker().is_late(account);
            return Err(StoreFault::error());
        }
        self.mutate_page(&mut rows);
        Ok(MessageLogScanResult { rows, is_last })
    }

    fn mutate_page(&self, page: &mut Vec<MessageRow>) {
        if self.context.has(Mutant::ReadBackwards) {
            page.reverse();
        }
        if self.context.has(Mutant::SkipRow) && page.len() > 1 {
            page.remove(0);
        }
        if self.context.has(Mutant::ChangeRowId) {
            for row in page {
                row.id = StoredMessageId::from_halves(row.id.order(), row.id.salt() ^ 1);
            }
        }
    }
}

#[async_trait]
impl MessageLog for FaultyLog {
    async fn open(&self, account: &BareJid, epoch: u64) -> StoreReturn<MessageLogOpenOutcome> {
        pause(&self.context, "open", account).await;
        self.process.until_running().await;
        let opened = self.disk.log().open(account, epoch).await;
        let node = self.process.node;
        self.context
            .checker()
            .log_event(|| format!("   node {node} opens {account} with {epoch}: {opened:?}"));
        if let Ok(MessageLogOpenOutcome::Fenced { .. }) = opened {
            self.context.record(Hazard::HomeFencedAtStart);
        } else {
            self.context.checker().opens(node, account);
        }
        pause(&self.context, "open", account).await;
        self.process.until_running().await;
        opened
    }

    async fn tail(&self, account: &BareJid) -> StoreReturn<LastIdAndUndeliveredCount> {
        self.disk.log().tail(account).await
    }

    async fn append(&self, mut messages: Vec<NewMessageRow>) -> StoreReturn<Vec<AppendOutcome>> {
        followers::fix_salts(&mut messages);
        self.add(messages).await
    }

    fn commits_across_entities(&self) -> bool {
        true
    }

    async fn confirm(&self, account: &BareJid, rows: Vec<StoredMessageId>) -> StoreReturn<()> {
        let context = &*self.context;
        if context.has(Mutant::ConfirmHangs) {
            pending::<()>().await;
        }
        pause(context, "confirm", account).await;
        if self.process.is_dead() {
            context.record(Hazard::ConfirmLostInCrash);
            pending::<()>().await;
        }
        let fails = || context.with_rng("confirm", account, |rng| rng.happens(500));
        if context.is_failing() && fails() {
            context.record(Hazard::ConfirmFailed);
            context.checker().not_confirmed(account, &rows);
            context.checker().followers.positions.write_failed(account);
            if context.has(Mutant::ForgetRefusedConfirmation) {
                return Ok(());
            }
            return Err(StoreFault::error());
        }
        if context.checker().confirmed(account, &rows) {
            context.record(Hazard::ConfirmedAgain);
        }
        if !context.has(Mutant::ForgetConfirmation) {
            self.disk.confirm(account, rows);
        }
        self.confirmed_at
            .lock()
            .insert(account.clone(), Instant::now());
        Ok(())
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        limit: usize,
        bytes: usize,
    ) -> StoreReturn<MessageLogScanResult> {
        match scan {
            MessageLogScan::Owed { after } => self.scan_owed(account, after, limit).await,
            // A room's log is read between two bounds for a session that is behind, and after a crash.
            MessageLogScan::Archive {
                after: Some(_),
                before: Some(_),
                ..
            } => {
                self.context.record(Hazard::CaughtUpFromRoomLog);
                let page = self.disk.log().scan(account, scan, limit, bytes).await;
                pause(&self.context, "catch up", account).await;
                let fails = self.context.is_failing()
                    && (self.context).with_rng("catch up", account, |rng| rng.below(4) == 0);
                self.process.until_running().await;
                if fails {
                    self.context.checker().store_fails(account, false);
                    Err(StoreFault::error())
                } else {
                    page
                }
            }
            scan => self.disk.log().scan(account, scan, limit, bytes).await,
        }
    }

    async fn scan_many(
        &self,
        ranges: &[ArchiveRange],
        end: ArchivePageDirection,
        limit: usize,
        bytes: usize,
    ) -> StoreReturn<Vec<MessageLogScanResult>> {
        let ranges = followers::begin_read(&self.context, &self.process, ranges).await?;
        let pages = self.disk.log().scan_many(&ranges, end, limit, bytes).await;
        pause(&self.context, "unread", &ranges[0].owner).await;
        pages
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> StoreReturn<Vec<Option<MessageRow>>> {
        self.disk.log().get(account, set, ids, bytes).await
    }

    async fn owed_bytes(&self, account: &BareJid) -> StoreReturn<u64> {
        self.disk.log().owed_bytes(account).await
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> StoreReturn<usize> {
        self.disk.log().count(account, filter, limit).await
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> StoreReturn<Option<StoredMessageId>> {
        self.disk.log().find_foreign(account, id).await
    }

    async fn span(&self, account: &BareJid) -> StoreReturn<Option<ArchiveIdRange>> {
        self.disk.log().span(account).await
    }

    async fn replace(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        payload: Bytes,
    ) -> StoreReturn<bool> {
        self.disk.log().replace(account, row, payload).await
    }

    async fn trim(
        &self,
        account: &BareJid,
        limits: MessageRetention,
        limit: usize,
    ) -> StoreReturn<RetentionOutcome> {
        self.disk.log().trim(account, limits, limit).await
    }

    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> StoreReturn<Vec<BareJid>> {
        self.disk.log().list_logs(host, after, limit).await
    }

    async fn erase(&self, account: &BareJid) -> StoreReturn<()> {
        self.disk.log().erase(account).await
    }
}

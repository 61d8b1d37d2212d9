//! Batches the store operations of one account into a job, and runs it.

use std::fmt;

use futures_util::future::BoxFuture;
use rookery_archive::followers::UnreadQuery;
use rookery_extension::{AccountData as _, IqAnswerWithActions, RoomServices};
use rookery_stanza::{BareJid, StoredMessageId};
use rookery_storage::message_log::{
    MessageIdAssigner, MessageLog, MessageLogPagingExt as _, MessageRowHeader, NewMessageRow,
};
use rookery_storage::{
    AccountRecordUpdate, OpenForWritingResult, RosterUpdate, StoreAndMessageLog, StoreError,
    WriteFencingToken, removal,
};
use tokio::sync::watch;

use crate::account::{
    Account, AccountStoreOperation, DIRECTED, EffectsAwaitingStoreWrite, MessageLogSummary,
    PAGE_ROWS, PUSH_PROGRESS, StoreJobResults, UnackedMessageSummary,
};
use crate::tombstones::PendingRetraction;

/// Maximum bytes of an account's new messages that may share one message log write with those of other accounts. Larger
/// appends are written alone, so that they do not delay the others.
const SMALL_APPEND_BYTES: usize = 32 * 1024;

/// How many headers of unconfirmed messages are read at a time.
const SUMMARY_PAGE_ROWS: usize = 2000;

/// A batch of store operations for one account.
pub struct AccountStoreJob {
    account: BareJid,
    epoch: u64,
    roster: Option<RosterUpdate>,
    append: Vec<NewMessageRow>,
    retractions: Vec<PendingRetraction>,
    read: Option<UnackedMessagesPageRequest>,
    room_read: Option<Box<UnreadQuery>>,
    summarizes_log: bool,
    /// Whether `read` would find no message, and so need not ask the store.
    owes_nothing: bool,
    awaits_confirmations: bool,
    data: Vec<AccountRecordUpdate>,
    feature_request: Option<BoxFuture<'static, IqAnswerWithActions>>,
}

/// A request to read a page of stored messages that no client has confirmed.
struct UnackedMessagesPageRequest {
    /// The page starts after the message with this id.
    after: Option<StoredMessageId>,
}

// === impl AccountStoreJob ===

impl AccountStoreJob {
    /// Creates an empty job. `epoch` is this node's fencing number for the account, with which the store rejects the
    /// writes of earlier owners.
    pub(crate) fn new(account: BareJid, epoch: u64) -> Self {
        Self {
            account,
            epoch,
            roster: None,
            append: Vec::new(),
            retractions: Vec::new(),
            read: None,
            room_read: None,
            summarizes_log: false,
            owes_nothing: false,
            awaits_confirmations: false,
            data: Vec::new(),
            feature_request: None,
        }
    }

    /// Collects the store writes that the account's handled inputs (`steps`) have requested into one job.
    pub fn of(account: &mut Account, steps: &mut EffectsAwaitingStoreWrite) -> Self {
        let mut job = Self::new(account.jid().clone(), account.epoch());
        job.append.reserve_exact(steps.len());
        for (write, _) in steps.iter_mut().flat_map(|(step, _)| &mut step.writes) {
            account.note_operation(&write.change);
            job.add(&mut write.change, &mut account.writer);
        }
        if !job.append.is_empty() {
            account.record_append();
        }
        job.owes_nothing = account.owes_nothing();
        job
    }

    /// Adds a store operation to the job. A roster change, a read or a feature request must be the job's last
    /// operation, so a job has at most one of each.
    pub(crate) fn add(
        &mut self,
        change: &mut AccountStoreOperation,
        writer: &mut MessageIdAssigner,
    ) {
        match change {
            AccountStoreOperation::Roster(update) => {
                self.roster = Some(RosterUpdate::clone(update));
            }
            AccountStoreOperation::Append(append) => {
                self.append
                    .push(writer.next_row(self.account.clone(), append.to_message()));
                self.retractions
                    .extend(PendingRetraction::in_append(append));
            }
            AccountStoreOperation::Read(after) => {
                self.read = Some(UnackedMessagesPageRequest { after: *after });
            }
            AccountStoreOperation::ReadRooms(query) => self.room_read = Some(std::mem::take(query)),
            AccountStoreOperation::AwaitConfirmations(_) => self.awaits_confirmations = true,
            AccountStoreOperation::SummarizeLog(_) | AccountStoreOperation::Offline(_) => {
                self.summarizes_log = true;
            }
            AccountStoreOperation::Data(update) => {
                self.data.push(AccountRecordUpdate::clone(update));
            }
            AccountStoreOperation::FeatureRequest(asking) => {
                self.feature_request = asking.outcome.take();
            }
        }
    }

    /// Takes the job's messages so that they can share a write with other accounts. `None` if they are large, or if
    /// the job does more than append them to the message log.
    pub fn take_small_appends(&mut self) -> Option<Vec<NewMessageRow>> {
        let appends_only = self.roster.is_none()
            && self.retractions.is_empty()
            && !self.reads()
            && self.room_read.is_none()
            && self.data.is_empty()
            && self.feature_request.is_none();
        let bytes: usize = self.append.iter().map(|it| it.message.payload.len()).sum();
        let is_small = !self.append.is_empty() && bytes <= SMALL_APPEND_BYTES;
        (appends_only && is_small).then(|| std::mem::take(&mut self.append))
    }

    /// Whether the job reads which messages are undelivered, and so must wait until pending delivery confirmations are
    /// written.
    pub fn reads(&self) -> bool {
        self.summarizes_log || self.awaits_confirmations || self.read.is_some()
    }

    /// Runs the job's writes, and then its reads. The reads first wait until clients' delivery
    /// confirmations are written, which is when all receivers of `confirming` have been dropped.
    pub async fn run(
        self,
        entities: &StoreAndMessageLog,
        confirming: Option<&watch::Sender<()>>,
    ) -> StoreJobResults {
        let (store, log, fence) = (
            &*entities.store,
            &*entities.log,
            WriteFencingToken::at(self.epoch),
        );
        let roster = match self.roster {
            Some(update) => Some(store.update_roster(update, fence).await),
            None => None,
        };
        let mut answers = if self.append.is_empty() {
            StoreJobResults::default()
        } else {
            let appended = log.append(self.append).await;
            appended.map_or_else(|_| StoreJobResults::unknown(), StoreJobResults::appended)
        };
        // Replace a retracted message with its tombstone before clients are told of the retraction (XEP-0424).
        for retraction in self.retractions {
            if let Err(error) = retraction.apply(log, &self.account).await
                && !answers.uncertain
            {
                tracing::warn!(account = %self.account, %error, "cannot replace a retracted message with a tombstone; its write counts as failed");
                answers = StoreJobResults::unknown();
            }
        }
        answers.uncertain |= roster.as_ref().is_some_and(|it| *it != Ok(true));
        answers.roster = roster;
        for update in self.data {
            answers
                .data
                .push_back(store.update_data(update, fence).await);
        }
        if let Some(ask) = self.feature_request {
            answers.outcome = Some(Box::new(ask.await));
        }
        if let Some(query) = self.room_read {
            answers.room_page = query.run(entities, &self.account).await.ok().map(Box::new);
        }
        if let Some(confirming) = confirming {
            confirming.closed().await;
        }
        if self.summarizes_log {
            let survey = MessageLogSummary::read(log, &self.account).await;
            answers.log_summary = Some(survey.map(Box::new));
        }
        if let Some(UnackedMessagesPageRequest { after }) = self.read {
            answers.page = Some(if self.owes_nothing {
                Ok(Vec::new())
            } else {
                log.read_owed(&self.account, after, PAGE_ROWS).await
            });
        }
        answers
    }
}

// === impl MessageLogSummary ===

impl MessageLogSummary {
    /// Reads the range of an account's archive, and the headers of all stored messages that no client has confirmed.
    pub(crate) async fn read(log: &dyn MessageLog, account: &BareJid) -> Result<Self, StoreError> {
        let span = log.span(account).await?;
        let mut owed = Vec::new();
        loop {
            let after = owed.last().map(|row: &MessageRowHeader| row.id);
            let page = log.list_owed(account, after, SUMMARY_PAGE_ROWS).await?;
            let is_last = page.len() < SUMMARY_PAGE_ROWS;
            owed.extend(page);
            if is_last {
                return Ok(Self { span, owed });
            }
        }
    }
}

/// Loads an account from the store, with a summary of its stored messages that no client has confirmed.
pub async fn open_account(
    entities: &StoreAndMessageLog,
    account: &BareJid,
    fence: WriteFencingToken,
    kinds: &[&'static str],
) -> Result<(OpenForWritingResult, UnackedMessageSummary), StoreError> {
    let own = [
        removal::REMOVED_CONTACT_KIND,
        PUSH_PROGRESS,
        DIRECTED,
        RoomServices::KIND,
        rookery_storage::access::KIND,
    ];
    let further = own.into_iter().filter(|it| !kinds.contains(it));
    let kinds: Vec<_> = kinds.iter().copied().chain(further).collect();
    let opening = entities.open(account, fence, &kinds).await?;
    let owed_summary = match &opening {
        OpenForWritingResult::Found(_, tail) if tail.owed > 0 => {
            UnackedMessageSummary::read(&*entities.log, account, tail.owed).await?
        }
        _ => UnackedMessageSummary::default(),
    };
    Ok((opening, owed_summary))
}

impl fmt::Debug for AccountStoreJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountStoreJob")
            .field("account", &self.account)
            .finish_non_exhaustive()
    }
}

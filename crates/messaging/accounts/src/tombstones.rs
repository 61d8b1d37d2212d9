//! Replaces retracted messages with tombstones in an account's archive and offline messages (XEP-0424 §4).

use rookery_archive::tombstone::{retracts, tombstone};
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageQuery, ArchivePageResult, MessageIdDigest, MessageLog,
    MessageLogPagingExt as _, MessageLogScan, MessageRow, PAGE_BYTES, StoredMessageId,
};

use crate::account::PendingMessageAppend;

/// How many archived messages that have the retracted id are examined, newest first. More than one exists only if a
/// sender reuses ids.
const MAX_CANDIDATES: usize = 16;

/// How many later messages are searched for corrections of the retracted one.
const MAX_LATER_MESSAGES: usize = 100;

/// The undelivered messages are searched in at most this many pages of this many messages.
const MAX_OWED_PAGES: usize = 16;
const OWED_PAGE_ROWS: usize = 1000;

/// A message retraction (XEP-0424) that is being appended to an account's message log.
pub(super) struct PendingRetraction {
    message: Stanza,
    with: Jid,
    received: i64,
    /// The id of the retracted message.
    target: MessageIdDigest,
}

// === impl PendingRetraction ===

impl PendingRetraction {
    /// Returns the retraction if the appended message is one.
    pub(super) fn in_append(append: &PendingMessageAppend) -> Option<Self> {
        let (message, with, received) = append.parts();
        let of = MessageIdDigest::of(&retracts(message)?.id);
        Some(Self {
            message: message.clone(),
            with: with.clone(),
            received: i64::try_from(received).unwrap_or(i64::MAX),
            target: of,
        })
    }

    /// Replaces the retracted message in the log of `account` with a tombstone.
    pub(super) async fn apply(
        self,
        log: &dyn MessageLog,
        account: &BareJid,
    ) -> Result<(), StoreError> {
        let (with, mut is_archived) = (self.with.bare(), false);
        for row in log
            .by_origin(account, &with, self.target, MAX_CANDIDATES)
            .await?
        {
            let id = row.id;
            if self.replace(row, log, account).await? {
                self.retract_corrections(id, log, account).await?;
                is_archived = true;
            }
        }
        if !is_archived && self.message.from.as_ref() == Some(&self.with) {
            self.retract_undelivered(log, account).await?;
        }
        Ok(())
    }

    /// Replaces an incoming message and its corrections if they are stored for delivery only.
    async fn retract_undelivered(
        &self,
        log: &dyn MessageLog,
        account: &BareJid,
    ) -> Result<(), StoreError> {
        let mut after = None;
        for _ in 0..MAX_OWED_PAGES {
            let scan = MessageLogScan::Owed { after };
            let page = log.scan(account, scan, OWED_PAGE_ROWS, PAGE_BYTES).await?;
            after = page.rows.last().map(|it| it.id);
            for row in page.rows {
                if row.with.bare_str() == self.with.bare_str() {
                    self.replace(row, log, account).await?;
                }
            }
            if page.is_last || after.is_none() {
                break;
            }
        }
        Ok(())
    }

    /// Also replaces the corrections (XEP-0308) of the retracted message, which would reveal its text.
    async fn retract_corrections(
        &self,
        of: StoredMessageId,
        log: &dyn MessageLog,
        account: &BareJid,
    ) -> Result<(), StoreError> {
        let later = ArchivePageQuery {
            filter: ArchiveFilter {
                with: Some(self.with.bare().to_jid()),
                ..ArchiveFilter::default()
            },
            after: Some(of),
            limit: MAX_LATER_MESSAGES,
            ..ArchivePageQuery::default()
        };
        if let ArchivePageResult::Page(page) = log.page(account, later).await? {
            for row in page.rows {
                self.replace(row, log, account).await?;
            }
        }
        Ok(())
    }

    /// Replaces a stored message with a tombstone if the retraction applies to it. Returns whether it did.
    async fn replace(
        &self,
        row: MessageRow,
        log: &dyn MessageLog,
        account: &BareJid,
    ) -> Result<bool, StoreError> {
        let id = row.id;
        let Some(tombstone) = self.tombstone(row) else {
            return Ok(false);
        };
        let mut payload = Vec::new();
        tombstone.write(&mut payload);
        log.replace(account, id, payload.into()).await
    }

    /// Builds the tombstone for a stored message, if the retraction applies to it.
    fn tombstone(&self, row: MessageRow) -> Option<Stanza> {
        let original = Stanza::parse_trusted(row.payload).ok()?;
        tombstone(&original, &self.message, self.received)
    }
}

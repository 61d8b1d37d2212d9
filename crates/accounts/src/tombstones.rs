//! XEP-0424 §4: what the archive of an account keeps of a message that its sender takes back.

use rookery_archive::tombstone::{retracts, tombstone};
use rookery_stanza::{BareJid, Jid, Stanza};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    Filter, LogReads as _, MessageLog, Origin, PageQuery, Paged, Row, RowId,
};

use crate::account::Append;

/// Messages with the same id that are looked at. The one that is meant is among the last, unless somebody uses ids again
/// and again.
const CANDIDATES: usize = 16;

/// Messages after it that are looked at for corrections of it.
const LATER: usize = 100;

/// A message that takes an earlier one back, on its way into the log of an account.
pub(super) struct Retraction {
    message: Stanza,
    with: Jid,
    received: i64,
    /// The id of the message that is meant.
    of: Origin,
}

// === impl Retraction ===

impl Retraction {
    /// What `append` takes back, if it takes something back.
    pub(super) fn in_append(append: &Append) -> Option<Self> {
        let (message, with, received) = append.parts();
        let of = Origin::of(&retracts(message)?.id);
        Some(Self {
            message: message.clone(),
            with: with.clone(),
            received: i64::try_from(received).unwrap_or(i64::MAX),
            of,
        })
    }

    /// Puts a tombstone in the place of what it takes back in the log of `account`. What cannot be replaced stays.
    pub(super) async fn carry_out(self, log: &dyn MessageLog, account: &BareJid) {
        if let Err(error) = self.try_to(log, account).await {
            tracing::warn!(%account, %error, "a message that was taken back is still in the archive");
        }
    }

    async fn try_to(&self, log: &dyn MessageLog, account: &BareJid) -> Result<(), StoreError> {
        let with = self.with.bare();
        for row in log.by_origin(account, &with, self.of, CANDIDATES).await? {
            let id = row.id;
            if self.replace(row, log, account).await? {
                self.take_corrections_back(id, log, account).await?;
            }
        }
        Ok(())
    }

    /// What was corrected (XEP-0308) is not to be read in other words.
    async fn take_corrections_back(
        &self,
        of: RowId,
        log: &dyn MessageLog,
        account: &BareJid,
    ) -> Result<(), StoreError> {
        let later = PageQuery {
            filter: Filter {
                with: Some(self.with.bare().to_jid()),
                ..Filter::default()
            },
            after: Some(of),
            limit: LATER,
            ..PageQuery::default()
        };
        if let Paged::Page(page) = log.page(account, later).await? {
            for row in page.rows {
                self.replace(row, log, account).await?;
            }
        }
        Ok(())
    }

    /// Puts a tombstone in the place of a message, if it is meant. Whether it was.
    async fn replace(
        &self,
        row: Row,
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

    /// What stands in the place of a message, if it is meant.
    fn tombstone(&self, row: Row) -> Option<Stanza> {
        let original = Stanza::parse_again(row.payload).ok()?;
        tombstone(&original, &self.message, self.received)
    }
}

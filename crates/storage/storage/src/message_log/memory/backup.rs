//! Backup export and import for the in-memory log.

use async_trait::async_trait;
use rookery_stanza::BareJid;

use super::{MemoryMessageLog, MemoryMessageRow};
use crate::backup::{
    MessageLogExportPage, MessageLogExportStore, MessageLogImportStore, MessageRowBackup,
};
use crate::error::StoreError;
use crate::message_log::{MessageLog, PAGE_BYTES, StoredMessageId};

/// Messages per exported page. Small, so that tests need several pages.
const ROWS_PER_PAGE: usize = 10;

#[async_trait]
impl MessageLogExportStore for MemoryMessageLog {
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError> {
        Ok(self.tail(account).await?.last)
    }

    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        self.query(account, |log| {
            let later = log.rows.iter().filter(|(id, _)| Some(**id) > after);
            let copies = later.filter_map(|(_, kept)| {
                Some(MessageRowBackup {
                    row: kept.read()?,
                    origin: kept.origin.filter(|_| kept.archived),
                })
            });
            let mut bytes = 0;
            let within = |copy: &MessageRowBackup| {
                let before = bytes;
                bytes += copy.row.payload.len();
                before < PAGE_BYTES
            };
            MessageLogExportPage {
                rows: copies.take(ROWS_PER_PAGE).take_while(within).collect(),
                damaged: Vec::new(),
            }
        })
    }
}

#[async_trait]
impl MessageLogImportStore for MemoryMessageLog {
    async fn import_rows(
        &self,
        account: &BareJid,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let mut state = self.state()?;
        let log = state.logs.entry(account.clone()).or_default();
        for MessageRowBackup { row, origin } in rows {
            log.last = log.last.max(Some(row.id));
            let kept = MemoryMessageRow {
                archived: row.purpose.is_archived(),
                owed: row.purpose.is_owed(),
                origin,
                row,
            };
            log.rows.insert(kept.row.id, kept);
        }
        log.last = log.last.max(end);
        Ok(())
    }
}

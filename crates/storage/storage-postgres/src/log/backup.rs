//! Export and import of message logs for backups.

use async_trait::async_trait;
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{
    MessageLogBackup, MessageLogExportPage, MessageLogExportStore, MessageLogImportStore,
    MessageRowBackup,
};
use rookery_storage::message_log::{MessageToStore, PAGE_BYTES, StoredMessageId};

use super::columns::{MessageColumns, optional_id};
use super::scan::{self, PageLimits};
use crate::statement::{Statement, bound, localpart};
use crate::store::PostgresStore;

const EXPORT_PAGE: PageLimits = PageLimits {
    rows: 2000,
    bytes: PAGE_BYTES,
};

#[async_trait]
impl MessageLogExportStore for PostgresStore {
    async fn last_row_id(&self, account: &BareJid) -> Result<Option<StoredMessageId>, StoreError> {
        let read =
            "SELECT last_key, last_salt FROM rookery.logs WHERE host = $1 AND localpart = $2";
        let rows = self
            .database
            .run(Statement::lookup(read).with_address(account))
            .await?;
        rows.first().map_or(Ok(None), |row| optional_id(row, 0))
    }

    async fn export_page(
        &self,
        account: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogExportPage, StoreError> {
        // Each source returns a full page, so the first page of their union has no gap. Of a message that both have,
        // keep the archive's copy, which has more columns.
        let read = Statement::lookup(
            "SELECT DISTINCT ON (sort_key) * FROM (
                SELECT *, 1 AS source FROM rookery.read_archive($1, $2, $3, NULL, false, $4, $5)
                UNION ALL SELECT *, 2 FROM rookery.read_undelivered($1, $2, $3, $4, $5)
            ) AS messages ORDER BY sort_key, source",
        )
        .with_address(account)
        .with(scan::key_after(after))
        .with(bound(EXPORT_PAGE.rows))
        .with(bound(EXPORT_PAGE.bytes));
        Ok(MessageLogExportPage {
            rows: scan::page(&self.database.run(read).await?, EXPORT_PAGE)?,
            damaged: Vec::new(),
        })
    }
}

#[async_trait]
impl MessageLogImportStore for PostgresStore {
    async fn import_rows(
        &self,
        account: &BareJid,
        rows: Vec<MessageRowBackup>,
        end: Option<StoredMessageId>,
    ) -> Result<(), StoreError> {
        let account = account.clone();
        self.import_logs(vec![MessageLogBackup { account, rows, end }])
            .await
    }

    async fn import_logs(&self, logs: Vec<MessageLogBackup>) -> Result<(), StoreError> {
        let (mut messages, mut foreign_ids) = (MessageColumns::default(), Vec::new());
        let (mut ends, mut log_numbers) = (Vec::new(), Vec::new());
        let logs = logs
            .into_iter()
            .filter_map(|log| Some((log.end.max(log.rows.last().map(|it| it.row.id))?, log)));
        for (number, (end, log)) in (1_i32..).zip(logs) {
            for MessageRowBackup { row, origin } in log.rows {
                log_numbers.push(number);
                foreign_ids.push(row.foreign_id.map(|id| id.as_str().to_owned()));
                let words = self.searchable.words(&log.account, &row.payload);
                let message = MessageToStore {
                    ingress: row.ingress,
                    received: row.received,
                    origin,
                    with: row.with,
                    purpose: row.purpose,
                    payload: row.payload,
                };
                messages.push(row.id, &message, words);
            }
            ends.push((log.account, end));
        }
        if ends.is_empty() {
            return Ok(());
        }
        let import = Statement::write(
            "SELECT rookery.import_logs(
                $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17, $18, $19, $20, $21
            ) FROM rookery.begin_write($1)",
)
.with_each(&ends, |(account, _)| account.domain().to_owned())
.with_each(&ends, |(account, _)| localpart(account))
.with_each(&ends, |(_, end)| end.order().cast_signed())
.with_each(&ends, |(_, end)| end.salt().cast_signed())
.with(log_numbers)
.with(foreign_ids);
        let (write, pool) = (messages.add_to(import), self.database.writers.clone());
        let imported =
            self.database.detach(
                &self.database.writers,
                async move { write.run(&pool).await },
            );
        imported.await.map(drop)
    }
}

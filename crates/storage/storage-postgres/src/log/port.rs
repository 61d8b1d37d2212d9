//! `MessageLog` implementation for PostgreSQL.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use rookery_stanza::BareJid;
use rookery_storage::message_log::{
    AppendOutcome, ArchiveFilter, ArchiveIdRange, ArchivePageDirection, ArchiveRange, DueLogsPage,
    ForeignArchiveId, LastIdAndUndeliveredCount, MessageLog, MessageLogOpenOutcome, MessageLogScan,
    MessageLogScanResult, MessageLogSize, MessageRetention, MessageRow, NewMessageRow,
    RetentionLease, RetentionOutcome, StoredMessageId, StoredMessageSet, WordFilter, scan_each,
};
use rookery_storage::{OpenForWritingResult, StoreError, WriteFencingToken};
use tokio_postgres::Row;

use super::columns::{self, optional_id};
use super::scan::{self, PageLimits};
use crate::maintenance::purge_erased;
use crate::statement::{Statement, bound, column, localpart, only, optional, unsigned, value};
use crate::store::PostgresStore;

/// Reads archived messages by id, until their payloads reach `$5` bytes. Returns a row of nulls for an unknown id.
const GET_ARCHIVED: &str = "
    SELECT * FROM (
        SELECT found.*, number, sum(length(payload)) OVER (ORDER BY number ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW)
        FROM unnest($3, $4) WITH ORDINALITY AS wanted (sort_key, salt, number) LEFT JOIN LATERAL (
            SELECT * FROM rookery.read_archive($1, $2, wanted.sort_key, wanted.sort_key, false, 0, 0)
            WHERE salt = wanted.salt
        ) AS found ON true
    ) AS page WHERE sum IS NULL OR sum < $5 ORDER BY number";

/// Like [`GET_ARCHIVED`], for undelivered messages.
const GET_UNDELIVERED: &str = "
    WITH state AS MATERIALIZED (SELECT id, first_key FROM rookery.logs WHERE host = $1 AND localpart = $2)
    SELECT * FROM (
        SELECT found.*, number, sum(length(payload)) OVER (ORDER BY number ROWS UNBOUNDED PRECEDING EXCLUDE CURRENT ROW)
        FROM unnest($3, $4) WITH ORDINALITY AS wanted (sort_key, salt, number) LEFT JOIN LATERAL (
            SELECT sort_key, salt, dedup_session, dedup_count, received, NULL::integer AS origin, correspondent,
                NULL::text AS foreign_id, payload,
                (was_archived AND sort_key >= (SELECT first_key FROM state)) IS TRUE, resources
            FROM rookery.undelivered
            WHERE log = (SELECT id FROM state) AND sort_key = wanted.sort_key AND salt = wanted.salt OFFSET 0
        ) AS found ON true
    ) AS page WHERE sum IS NULL OR sum < $5 ORDER BY number";

#[async_trait]
impl MessageLog for PostgresStore {
    async fn open(
        &self,
        account: &BareJid,
        epoch: u64,
    ) -> Result<MessageLogOpenOutcome, StoreError> {
        let open = Statement::write(
            "SELECT last_key, last_salt, undelivered, epoch FROM rookery.begin_write($1), rookery.open_log($3, $4, $5)",
        );
        let open = open.with_address(account).with(epoch.cast_signed());
        let rows = self.database.run(open).await?;
        let row = only(&rows)?;
        Ok(match unsigned(row, 3)? {
            stored if stored == epoch => MessageLogOpenOutcome::Home(read_tail(row, 0)?),
            epoch => MessageLogOpenOutcome::Fenced { epoch },
        })
    }

    fn open_with_state<'a>(
        &'a self,
        entity: &'a BareJid,
        fence: WriteFencingToken,
        kinds: &'a [&'static str],
    ) -> Option<BoxFuture<'a, Result<OpenForWritingResult, StoreError>>> {
        if self.database.readers.is_read_only() {
            return None;
        }
        Some(Box::pin(self.open_entity(entity, fence, kinds)))
    }

    async fn tail(&self, account: &BareJid) -> Result<LastIdAndUndeliveredCount, StoreError> {
        let read = Statement::read(
            "SELECT last_key, last_salt, (SELECT count(*) FROM rookery.undelivered WHERE log = id)
            FROM rookery.logs WHERE host = $1 AND localpart = $2",
        );
        let rows = self.database.run(read.with_address(account)).await?;
        let tail = rows.first().map(|row| read_tail(row, 0));
        Ok(tail.transpose()?.unwrap_or_default())
    }

    async fn sizes(&self, accounts: &[BareJid]) -> Result<Vec<MessageLogSize>, StoreError> {
        let read = Statement::read("SELECT * FROM rookery.log_sizes($1, $2)")
            .with_each(accounts, |it| it.domain().to_owned())
            .with_each(accounts, localpart);
        let size = |row| {
            Ok(MessageLogSize {
                tail: read_tail(row, 0)?,
                archived: unsigned(row, 3)?,
            })
        };
        let rows = self.database.run(read).await?;
        rows.iter().map(size).collect()
    }

    async fn append(&self, rows: Vec<NewMessageRow>) -> Result<Vec<AppendOutcome>, StoreError> {
        self.appender.append(rows).await
    }

    /// The appender combines the calls itself. A call for several logs would wait or fail with the worst of them.
    fn commits_across_entities(&self) -> bool {
        false
    }

    fn pipelines_appends(&self) -> bool {
        true
    }

    async fn confirm(
        &self,
        account: &BareJid,
        ids: Vec<StoredMessageId>,
    ) -> Result<(), StoreError> {
        self.appender.confirm(account, ids).await
    }

    async fn scan(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        rows: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        self.read_page(account, scan, None, PageLimits { rows, bytes })
            .await
    }

    async fn scan_many(
        &self,
        ranges: &[ArchiveRange],
        end: ArchivePageDirection,
        rows: usize,
        bytes: usize,
    ) -> Result<Vec<MessageLogScanResult>, StoreError> {
        if ranges.iter().any(|it| it.filter.with.is_some()) {
            return scan_each(self, ranges, end, rows, bytes).await;
        }
        let limits = PageLimits { rows, bytes };
        let found = self
            .database
            .run(scan::of_many(ranges, end, limits))
            .await?;
        let mut by_range: Vec<[Vec<Row>; 2]> = ranges.iter().map(|_| Default::default()).collect();
        for row in found {
            let part = size(column(&row, row.len() - 1)?);
            if let Some(rows) = by_range.as_flattened_mut().get_mut(part) {
                rows.push(row);
            }
        }
        let merge = |([archived, undelivered], range): (&[Vec<Row>; 2], &ArchiveRange)| {
            let archived = scan::result(archived, limits)?;
            if undelivered.is_empty() {
                return Ok(archived);
            }
            Ok(archived.interleave(scan::result(undelivered, limits)?, range.before, rows))
        };
        by_range.iter().zip(ranges).map(merge).collect()
    }

    async fn scan_by_words(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        words: WordFilter,
        rows: usize,
        bytes: usize,
    ) -> Result<MessageLogScanResult, StoreError> {
        self.read_page(account, scan, Some(words), PageLimits { rows, bytes })
            .await
    }

    async fn get(
        &self,
        account: &BareJid,
        set: StoredMessageSet,
        ids: &[StoredMessageId],
        bytes: usize,
    ) -> Result<Vec<Option<MessageRow>>, StoreError> {
        let read = Statement::read(match set {
            StoredMessageSet::Archived => GET_ARCHIVED,
            StoredMessageSet::Owed => GET_UNDELIVERED,
        })
        .with_address(account)
        .with(
            ids.iter()
                .map(|id| id.order().cast_signed())
                .collect::<Vec<_>>(),
        )
        .with(
            ids.iter()
                .map(|id| id.salt().cast_signed())
                .collect::<Vec<_>>(),
        )
        .with(bound(bytes));
        let message = |row| match optional_id(row, 0)? {
            Some(_) => Ok(Some(columns::message(row)?.row)),
            None => Ok(None),
        };
        let rows = self.database.run(read).await?;
        rows.iter().map(message).collect()
    }

    async fn owed_bytes(&self, account: &BareJid) -> Result<u64, StoreError> {
        let read = Statement::read(
            "SELECT coalesce(sum(length(payload)), 0) FROM rookery.undelivered
            WHERE log = (SELECT id FROM rookery.logs WHERE host = $1 AND localpart = $2)",
        );
        unsigned(
            only(&self.database.run(read.with_address(account)).await?)?,
            0,
        )
    }

    async fn count(
        &self,
        account: &BareJid,
        filter: ArchiveFilter,
        limit: usize,
    ) -> Result<usize, StoreError> {
        let read = if filter == ArchiveFilter::default() {
            Statement::lookup(
                "SELECT archived_rows FROM rookery.logs WHERE host = $1 AND localpart = $2",
            )
            .with_address(account)
        } else {
            let sql = "SELECT count(*) FROM rookery.read_archive($1, $2, 0, NULL, false, $3, NULL, $4, $5, $6, $7)";
            scan::with_filter(
                Statement::lookup(sql)
                    .with_address(account)
                    .with(bound(limit)),
                &filter,
            )
        };
        let count: Option<i64> = optional(&self.database.run(read).await?)?;
        Ok(size(count.unwrap_or_default()).min(limit))
    }

    async fn find_foreign(
        &self,
        account: &BareJid,
        id: &ForeignArchiveId,
    ) -> Result<Option<StoredMessageId>, StoreError> {
        let find = Statement::lookup("SELECT * FROM rookery.find_foreign($1, $2, $3)");
        let rows = self
            .database
            .run(find.with_address(account).with(id.as_str().to_owned()))
            .await?;
        rows.first().map(|row| columns::id(row, 0)).transpose()
    }

    async fn span(&self, account: &BareJid) -> Result<Option<ArchiveIdRange>, StoreError> {
        let read = Statement::lookup(
            "SELECT first_key, first_salt, newest_key, newest_salt FROM rookery.logs
            WHERE host = $1 AND localpart = $2 AND first_key + 0 IS NOT NULL",
        );
        let rows = self.database.run(read.with_address(account)).await?;
        let span = |row| {
            let (first, last) = (columns::id(row, 0)?, columns::id(row, 2)?);
            Ok(ArchiveIdRange { first, last })
        };
        rows.first().map(span).transpose()
    }

    async fn replace(
        &self,
        account: &BareJid,
        id: StoredMessageId,
        payload: Bytes,
    ) -> Result<bool, StoreError> {
        let [words_high, words_low] = self.searchable.words(account, &payload);
        let replace = Statement::write(
            "SELECT rookery.replace_message($3, $4, $5, $6, $7, $8, $9) FROM rookery.begin_write($1)",
        )
        .with_address(account)
        .with(id.order().cast_signed())
        .with(id.salt().cast_signed())
        .with(payload.to_vec())
        .with(words_high)
        .with(words_low);
        value(&self.database.run(replace).await?)
    }

    async fn unarchive(
        &self,
        account: &BareJid,
        rows: &[StoredMessageId],
    ) -> Result<usize, StoreError> {
        let halves = |half: fn(StoredMessageId) -> u64| {
            rows.iter()
                .map(|it| half(*it).cast_signed())
                .collect::<Vec<_>>()
        };
        let remove = Statement::write(
            "SELECT rookery.unarchive($3, $4, $5, $6) FROM rookery.begin_write($1)",
        )
        .with_address(account)
        .with(halves(StoredMessageId::order))
        .with(halves(StoredMessageId::salt));
        value(&self.database.run(remove).await?).map(size)
    }

    async fn trim(
        &self,
        account: &BareJid,
        retention: MessageRetention,
        limit: usize,
    ) -> Result<RetentionOutcome, StoreError> {
        let trim = "SELECT step.* FROM rookery.begin_write($1), rookery.trim_log(false, $3, $4, $5, $6, $7, $8) AS step";
        let trim = Statement::write(trim)
            .with_address(account)
            .with(bound(retention.oldest_archived()))
            .with(bound(retention.max_archived_rows))
            .with(bound(retention.oldest_owed()))
            .with(bound(limit));
        let rows = self.database.run(trim).await?;
        let row = only(&rows)?;
        Ok(RetentionOutcome {
            removed: size(column(row, 0)?),
            lost: size(column(row, 1)?),
            has_more: column(row, 2)?,
        })
    }

    async fn list_logs(
        &self,
        host: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<BareJid>, StoreError> {
        let list = "SELECT localpart FROM rookery.logs
            WHERE host = $1 AND ($2 IS NULL OR localpart > $2) ORDER BY localpart LIMIT $3";
        self.list_addresses(list, host, after, limit).await
    }

    async fn list_due_logs(
        &self,
        host: &str,
        retention: MessageRetention,
        after: Option<&str>,
        limit: usize,
    ) -> Result<DueLogsPage, StoreError> {
        self.read_due_logs(host, retention, after, limit).await
    }

    async fn lease_retention(
        &self,
        holder: u64,
        period: Duration,
    ) -> Result<Option<RetentionLease>, StoreError> {
        self.take_retention_lease(holder, period).await.map(Some)
    }

    async fn finish_retention(&self, holder: u64) -> Result<(), StoreError> {
        self.end_retention_pass(holder).await
    }

    async fn erase(&self, account: &BareJid) -> Result<(), StoreError> {
        let erase =
            Statement::write("SELECT rookery.erase_log($3, $4) FROM rookery.begin_write($1)");
        match value(&self.database.run(erase.with_address(account)).await?)? {
            // If this is interrupted, the next maintenance round deletes the rest.
            log @ Some(_) => purge_erased(&self.database, log).await,
            None => Ok(()),
        }
    }
}

impl PostgresStore {
    async fn read_page(
        &self,
        account: &BareJid,
        scan: MessageLogScan,
        words: Option<WordFilter>,
        limits: PageLimits,
    ) -> Result<MessageLogScanResult, StoreError> {
        let found = self
            .database
            .run(scan::statement(account, scan, words, limits))
            .await?;
        scan::result(&found, limits)
    }
}

/// Reads the last id and the number of undelivered messages from three columns.
pub(crate) fn read_tail(row: &Row, first: usize) -> Result<LastIdAndUndeliveredCount, StoreError> {
    Ok(LastIdAndUndeliveredCount {
        last: optional_id(row, first)?,
        owed: unsigned(row, first + 2)?,
    })
}

fn size(count: i64) -> usize {
    usize::try_from(count).unwrap_or_default()
}

//! One-time migration of offline messages from a legacy table into the message log.

use std::collections::BTreeMap;

use prost::Message;
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::message_log::{
    MessageIdAssigner, MessageIdDigest, MessageLog, MessageLogPagingExt as _,
    MessageStoragePurpose, MessageToStore, NewMessageRow, StanzaDedupId,
};
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{StoreError, WriteFencingToken};
use rusqlite::{Connection, params};

use crate::accounts::count;
use crate::failure::EmbeddedStoreError;
use crate::store::EmbeddedStore;

/// Messages migrated per batch.
const MIGRATION_BATCH: usize = 256;

/// Fixed pseudo session id for migrated messages. It becomes part of their deduplication ids, so that a restarted
/// migration can tell which messages it has already copied.
const MIGRATION_SESSION: u64 = u64::from_be_bytes(*b"offline:");

/// A row of the legacy `offline_messages` table.
#[derive(Debug)]
struct LegacyOfflineRow {
    /// The account's SQL id, and the position of the message in the account's offline queue.
    position: (i64, i64),
    account: BareJid,
    message: LegacyOfflineMessage,
}

/// Stored form of a legacy offline message.
#[derive(Clone, PartialEq, Message)]
struct LegacyOfflineMessage {
    /// When the server received the message, in milliseconds since 1970-01-01T00:00:00Z.
    #[prost(uint64, tag = "1")]
    received: u64,
    /// The whole `<message/>` in the namespace `jabber:client`.
    #[prost(bytes = "vec", tag = "2")]
    xml: Vec<u8>,
}

// === impl EmbeddedStore ===

impl EmbeddedStore {
    /// Migrates all legacy offline messages in order and drops their table; later calls cost one query. Call this
    /// before anything else is appended to the message log.
    ///
    /// # Errors
    /// The store or the message log failed, or a message cannot be read. A retry resumes where this attempt stopped.
    pub async fn migrate_legacy_messages(&self, log: &dyn MessageLog) -> Result<(), StoreError> {
        let mut is_first = true;
        while let Some(mut page) = self.read(read).await? {
            let last = page.last().map(|earlier| earlier.position);
            if std::mem::take(&mut is_first) {
                skip_migrated(&mut page, log).await?;
            }
            if !page.is_empty() {
                let messages = page.len();
                append(page, log).await?;
                tracing::info!(
                    messages,
                    "migrated offline messages of an earlier version into the message log"
                );
            }
            self.write(move |connection| remove(connection, last))
                .await?;
        }
        Ok(())
    }
}

/// Reads the next batch of legacy messages, grouped by account and in order; `None` if the legacy table is gone.
fn read(connection: &Connection) -> Result<Option<Vec<LegacyOfflineRow>>, EmbeddedStoreError> {
    let sql = "SELECT 1 FROM sqlite_schema WHERE name = 'offline_messages'";
    if !connection.prepare(sql)?.exists([])? {
        return Ok(None);
    }
    let sql = "SELECT account, position, host, local, record FROM offline_messages
               JOIN accounts ON accounts.id = account ORDER BY account, position LIMIT ?1";
    let mut statement = connection.prepare(sql)?;
    let mut rows = statement.query([count(MIGRATION_BATCH)])?;
    let mut page = Vec::new();
    while let Some(row) = rows.next()? {
        let (host, local): (String, String) = (row.get(2)?, row.get(3)?);
        let account = BareJid::from_parts(Some(&local), &host)
            .map_err(|error| StoreError::Corrupt(format!("invalid account JID: {error}")))?;
        let record = row.get_ref(4)?.as_blob().map_err(rusqlite::Error::from)?;
        page.push(LegacyOfflineRow {
            position: (row.get(0)?, row.get(1)?),
            account,
            message: LegacyOfflineMessage::from_record(record)?,
        });
    }
    Ok(Some(page))
}

/// Skips messages that an interrupted migration has already appended.
///
/// The message log cannot detect these duplicates itself: it checks only messages received in the last hour, and
/// migrated messages keep their old receive time.
async fn skip_migrated(
    page: &mut Vec<LegacyOfflineRow>,
    log: &dyn MessageLog,
) -> Result<(), StoreError> {
    let mut moved: BTreeMap<BareJid, u64> = BTreeMap::new();
    for account in page.chunk_by(|one, next| one.account == next.account) {
        let Some(LegacyOfflineRow { account, .. }) = account.first() else {
            continue;
        };
        let mut after = None;
        loop {
            let rows = log.read_owed(account, after, MIGRATION_BATCH).await?;
            let Some(last) = rows.last() else { break };
            after = Some(last.id);
            let ingress = rows.iter().map(|row| row.ingress);
            let counts = ingress
                .filter(|it| it.session == MIGRATION_SESSION)
                .map(|it| it.count);
            if let Some(highest) = counts.max() {
                moved.insert(account.clone(), highest);
            }
        }
    }
    page.retain(|earlier| moved.get(&earlier.account) < Some(&earlier.sequence_number()));
    Ok(())
}

/// Appends legacy messages to the message logs of their accounts.
async fn append(page: Vec<LegacyOfflineRow>, log: &dyn MessageLog) -> Result<(), StoreError> {
    let mut rows: Vec<NewMessageRow> = Vec::with_capacity(page.len());
    let mut writer = MessageIdAssigner::default();
    for earlier in page {
        let account = earlier.account.clone();
        if rows.last().is_none_or(|row| row.account != account) {
            writer =
                MessageIdAssigner::new(WriteFencingToken::NONE, log.tail(&account).await?.last);
        }
        rows.push(writer.next_row(account, earlier.into_message()));
    }
    log.append(rows).await.map(drop)
}

/// Deletes the messages up to `last`, or drops the table if `last` is `None`.
fn remove(connection: &Connection, last: Option<(i64, i64)>) -> rusqlite::Result<()> {
    let Some((account, position)) = last else {
        return connection.execute_batch("DROP TABLE offline_messages");
    };
    let sql = "DELETE FROM offline_messages WHERE (account, position) <= (?1, ?2)";
    connection.execute(sql, params![account, position])?;
    Ok(())
}

// === impl LegacyOfflineRow ===

impl LegacyOfflineRow {
    /// The message's sequence number within its account, for deduplication.
    fn sequence_number(&self) -> u64 {
        self.position.1.unsigned_abs()
    }

    /// Converts to a message that awaits delivery and is not archived: the earlier version had no archive.
    fn into_message(self) -> MessageToStore {
        let count = self.sequence_number();
        let Self {
            account,
            message: kept,
            ..
        } = self;
        let stanza = Stanza::parse_trusted(kept.xml.clone().into()).ok();
        let id = stanza.as_ref().and_then(|stanza| stanza.id.as_deref());
        let origin = id.map(MessageIdDigest::of);
        MessageToStore {
            ingress: StanzaDedupId {
                session: MIGRATION_SESSION,
                count,
            },
            received: kept.received,
            origin,
            payload: kept.xml.into(),
            with: stanza
                .and_then(|stanza| stanza.from)
                .unwrap_or_else(|| account.to_jid()),
            purpose: MessageStoragePurpose::Delivery(Vec::new()),
        }
    }
}

// === impl LegacyOfflineMessage ===

impl VersionedRecord for LegacyOfflineMessage {
    const NAME: &'static str = "offline message";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use rookery_storage::message_log::MemoryMessageLog;
    use rookery_telemetry::MetricRegistry;

    use super::*;
    use crate::EmbeddedStoreConfig;

    /// An offline message record in the legacy format.
    const RECORD: &[u8] = b"\x08\x01\x12\x10\x08\xc0\x84\x3d\x12\x0a<message/>";

    const HOUR: u64 = 60 * 60 * 1000;

    /// A message received `number` hours after the Unix epoch.
    fn message(number: u64) -> LegacyOfflineMessage {
        LegacyOfflineMessage {
            received: number * HOUR,
            xml: format!("<message from='romeo@example.com/o' id='{number}'/>").into_bytes(),
        }
    }

    #[test]
    fn a_record_of_an_earlier_version_is_read() {
        let kept = LegacyOfflineMessage {
            received: 1_000_000,
            xml: b"<message/>".to_vec(),
        };
        assert_eq!(kept.to_record(), RECORD);
        assert_eq!(LegacyOfflineMessage::from_record(RECORD), Ok(kept));
    }

    /// A legacy store with 500 offline messages for `juliet` and 100 for `nurse`.
    fn earlier_store(path: &Path) -> Arc<EmbeddedStore> {
        let earlier = Connection::open(path).unwrap();
        for script in [
            include_str!("schema/1.sql"),
            include_str!("schema/2.sql"),
            include_str!("schema/3.sql"),
            "PRAGMA application_id = 0x526f6f6b; PRAGMA user_version = 3;
             INSERT INTO accounts (host, local) VALUES ('example.com', 'juliet'), ('example.com', 'nurse');
             BEGIN;",
        ] {
            earlier.execute_batch(script).unwrap();
        }
        for number in 0..600 {
            let sql = "INSERT INTO offline_messages VALUES (?1, ?2, ?3)";
            let account = if number < 500 { 1 } else { 2 };
            let record = message(number).to_record();
            let values = params![account, number.cast_signed(), record];
            earlier.execute(sql, values).unwrap();
        }
        earlier.execute_batch("COMMIT").unwrap();
        drop(earlier);
        EmbeddedStore::open(
            path,
            &EmbeddedStoreConfig::default(),
            &MetricRegistry::new(),
        )
        .unwrap()
    }

    async fn check_moved(log: &MemoryMessageLog) {
        for (name, numbers) in [("juliet", 0..500), ("nurse", 500..600)] {
            let account = BareJid::from_parts(Some(name), "example.com").unwrap();
            let owed = log.read_owed(&account, None, 1000).await.unwrap();
            let received: Vec<u64> = owed.iter().map(|row| row.received / HOUR).collect();
            assert_eq!(received, numbers.collect::<Vec<_>>());
            assert_eq!(owed[7].payload, message(received[7]).xml);
            assert_eq!(owed[7].with.as_str(), "romeo@example.com/o");
        }
    }

    #[tokio::test]
    async fn legacy_offline_messages_are_migrated_once_and_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let (store, log) = (earlier_store(&path), MemoryMessageLog::new());
        store.migrate_legacy_messages(&log).await.unwrap();
        store.migrate_legacy_messages(&log).await.unwrap();
        check_moved(&log).await;
        store.close().await;
        let left = "SELECT count(*) FROM sqlite_schema WHERE name = 'offline_messages'";
        let store = Connection::open(&path).unwrap();
        assert_eq!(
            store.query_row(left, [], |row| row.get::<_, i64>(0)),
            Ok(0),
            "the table is gone"
        );
    }

    #[tokio::test]
    async fn a_crash_during_migration_duplicates_no_message() {
        let directory = tempfile::tempdir().unwrap();
        let store = earlier_store(&directory.path().join("store"));
        let log = MemoryMessageLog::new();
        let page = store.read(read).await;
        let page = page.unwrap().unwrap().into_iter();
        // Simulate a migration that crashed after it had appended only part of a batch.
        let appended = page.take(200).collect();
        append(appended, &log).await.unwrap();
        store.migrate_legacy_messages(&log).await.unwrap();
        check_moved(&log).await;
    }
}

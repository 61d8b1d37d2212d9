//! Converts messages to the arrays that the SQL functions take, and result rows back to messages.

use bytes::Bytes;
use rookery_lifecycle::DomainSet;
use rookery_stanza::{BareJid, Jid};
use rookery_storage::StoreError;
use rookery_storage::backup::MessageRowBackup;
use rookery_storage::message_log::{
    ForeignArchiveId, MessageIdDigest, MessageRow, MessageStoragePurpose, MessageToStore,
    NewMessageRow, StanzaDedupId, StoredMessageId, WordFilter,
};
use tokio::time::Instant;
use tokio_postgres::Row;

use crate::failure::Failure;
use crate::pool::ConnectionPool;
use crate::statement::{Statement, column, unsigned};

/// The domains whose archived messages get a word filter for full-text search. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct SearchableDomains(DomainSet);

/// Messages as thirteen arrays, in the order in which `rookery.append` and `rookery.import_logs` take them.
#[derive(Debug, Default)]
pub(super) struct MessageColumns {
    sort_keys: Vec<i64>,
    salts: Vec<i64>,
    dedup_sessions: Vec<i64>,
    dedup_counts: Vec<i64>,
    receive_times: Vec<i64>,
    words_highs: Vec<Option<i64>>,
    words_lows: Vec<Option<i64>>,
    conversations: Vec<i32>,
    origins: Vec<Option<i32>>,
    correspondents: Vec<String>,
    payloads: Vec<Vec<u8>>,
    are_archived: Vec<bool>,
    resource_lists: Vec<Option<Vec<u8>>>,
}

/// A statement that stores messages, and creates the partitions that they need.
pub(super) struct MessageWrite {
    pub(super) statement: Statement,
    archived_keys: Vec<i64>,
}

// === impl SearchableDomains ===

impl SearchableDomains {
    pub(crate) fn new(domains: DomainSet) -> Self {
        Self(domains)
    }

    /// The halves of a message's word filter; null unless the account's domain is searchable.
    pub(super) fn words(&self, account: &BareJid, payload: &Bytes) -> [Option<i64>; 2] {
        if !self.0.contains(account.domain()) {
            return [None; 2];
        }
        let halves = WordFilter::of_message(payload).halves();
        halves.map(|half| Some(half.cast_signed()))
    }
}

// === impl MessageColumns ===

impl MessageColumns {
    pub(super) fn push(
        &mut self,
        id: StoredMessageId,
        message: &MessageToStore,
        words: [Option<i64>; 2],
    ) {
        let [words_high, words_low] = words;
        self.sort_keys.push(id.order().cast_signed());
        self.salts.push(id.salt().cast_signed());
        self.dedup_sessions
            .push(message.ingress.session.cast_signed());
        self.dedup_counts.push(message.ingress.count.cast_signed());
        self.receive_times.push(message.received.cast_signed());
        self.words_highs.push(words_high);
        self.words_lows.push(words_low);
        self.conversations.push(conversation(&message.with));
        self.origins
            .push(message.origin.map(|it| it.bits().cast_signed()));
        self.correspondents.push(message.with.as_str().to_owned());
        self.payloads.push(message.payload.to_vec());
        self.are_archived.push(message.purpose.is_archived());
        self.resource_lists.push(resource_list(message));
    }

    pub(super) fn add_to(self, statement: Statement) -> MessageWrite {
        let keys = self.sort_keys.iter().zip(&self.are_archived);
        let archived_keys = keys.filter(|(_, it)| **it).map(|(key, _)| *key).collect();
        let statement = statement
            .with(self.sort_keys)
            .with(self.salts)
            .with(self.dedup_sessions)
            .with(self.dedup_counts)
            .with(self.receive_times)
            .with(self.words_highs)
            .with(self.words_lows)
            .with(self.conversations)
            .with(self.origins)
            .with(self.correspondents)
            .with(self.payloads)
            .with(self.are_archived)
            .with(self.resource_lists);
        MessageWrite {
            statement,
            archived_keys,
        }
    }
}

// === impl MessageWrite ===

impl MessageWrite {
    /// A cheaper statement for one archived message. It returns a row only if it has stored the message.
    pub(super) fn single(row: &NewMessageRow, searchable: &SearchableDomains) -> Self {
        let (message, key) = (&row.message, row.id.order().cast_signed());
        let [words_high, words_low] = searchable.words(&row.account, &message.payload);
        let sql = "SELECT WHERE rookery.append_one(
            $1, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15, $16, $17)";
        let statement = Statement::write(sql)
            .frequent()
            .with_address(&row.account)
            .with(row.epoch.cast_signed())
            .with(key)
            .with(row.id.salt().cast_signed())
            .with(message.ingress.session.cast_signed())
            .with(message.ingress.count.cast_signed())
            .with(message.received.cast_signed())
            .with(words_high)
            .with(words_low)
            .with(conversation(&message.with))
            .with(message.origin.map(|it| it.bits().cast_signed()))
            .with(message.with.as_str().to_owned())
            .with(message.payload.to_vec())
            .with(resource_list(message));
        Self {
            statement,
            archived_keys: vec![key],
        }
    }

    /// Runs the statement. If a partition is missing, as in a restore of old messages, creates it and tries again.
    pub(super) async fn run(self, pool: &ConnectionPool) -> Result<Vec<Row>, Failure> {
        let deadline = pool.deadline();
        loop {
            match pool.run(&self.statement, deadline).await {
                Err(Failure::NoPartition) if Instant::now() < deadline => {}
                result => return result,
            }
            let add = "SELECT rookery.add_partitions($3, $4) FROM rookery.begin_write($1)";
            let add = Statement::write(add).with(self.archived_keys.clone());
            let days = i32::from(pool.config().partition_days.get());
            pool.run(&add.with(days), deadline).await?;
        }
    }
}

/// The resources that an undelivered message was sent to, each followed by a zero byte.
fn resource_list(message: &MessageToStore) -> Option<Vec<u8>> {
    let resources = message.purpose.routed()?.iter();
    Some(resources.flat_map(|it| it.bytes().chain([0])).collect())
}

/// The hash of a correspondent's bare JID, by which a conversation is indexed.
pub(super) fn conversation(with: &Jid) -> i32 {
    MessageIdDigest::of(with.bare_str()).bits().cast_signed()
}

/// Reads a message id from two neighbouring columns; `None` if they are null.
pub(super) fn optional_id(row: &Row, index: usize) -> Result<Option<StoredMessageId>, StoreError> {
    let key: Option<i64> = column(row, index)?;
    key.map(|_| id(row, index)).transpose()
}

/// Reads a message id from two neighbouring columns.
pub(super) fn id(row: &Row, index: usize) -> Result<StoredMessageId, StoreError> {
    let (order, salt) = (unsigned(row, index)?, unsigned(row, index + 1)?);
    Ok(StoredMessageId::from_halves(order, salt))
}

/// Reads a row of the SQL type `rookery.message`.
pub(super) fn message(row: &Row) -> Result<MessageRowBackup, StoreError> {
    let id = id(row, 0)?;
    let corrupt = |what| StoreError::Corrupt(format!("stored message {id}: {what}"));
    let resources = column::<Option<&[u8]>>(row, 10)?.map(|list| {
        let list = String::from_utf8_lossy(list);
        list.split_terminator('\0').map(str::to_owned).collect()
    });
    let purpose = MessageStoragePurpose::of(column(row, 9)?, resources);
    let origin: Option<i32> = column(row, 5)?;
    Ok(MessageRowBackup {
        row: MessageRow {
            id,
            ingress: StanzaDedupId {
                session: unsigned(row, 2)?,
                count: unsigned(row, 3)?,
            },
            received: unsigned(row, 4)?,
            with: Jid::parse(column(row, 6)?)
                .map_err(|_| corrupt("its correspondent is not a JID"))?,
            purpose: purpose.ok_or_else(|| corrupt("neither archived nor awaiting delivery"))?,
            payload: Bytes::copy_from_slice(column(row, 8)?),
            foreign_id: column::<Option<&str>>(row, 7)?.and_then(ForeignArchiveId::parse),
        },
        origin: origin.map(|bits| MessageIdDigest::from_bits(bits.cast_unsigned())),
    })
}

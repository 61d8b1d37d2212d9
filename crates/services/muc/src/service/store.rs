//! Reads and writes a room's records and message log.

use std::collections::VecDeque;
use std::sync::Arc;

use rookery_stanza::{BareJid, StanzaDedupId, StoredMessageId};
use rookery_storage::message_log::{
    ArchivePageDirection, ArchivePageQuery, ArchivePageResult, ArchiveRange, MessageLog,
    MessageLogPagingExt as _, MessageLogScanResult, MessageRow, MessageStoragePurpose,
    MessageToStore, PAGE_BYTES,
};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, FencedStoreWriter,
    RecordUpdateOutcome, StoreError, WriteFencingToken,
};

use crate::home::{PendingArchiveMessage, RoomStoreWrite, StoredRoomState};
use crate::room::record::RoomDeliveryProgressRecord;
use crate::room::{HistoryMessage, Keeping, Room};

/// Maximum total size of a room's records.
const MAX_RECORD_BYTES: u64 = 64 << 20;

/// Maximum number of possibly undelivered messages that a room resends to its occupants when it is reloaded.
const MAX_REPLAY: usize = 1000;

/// Maximum number of messages that a reloaded room resends if the store has no record of its
/// delivery progress. The room may last have run on an older release, which did not write that
/// record.
const MAX_REPLAY_WITHOUT_CHECKPOINT: usize = 50;
/// Maximum age of the messages that are resent when a room is loaded without a record of its delivery progress.
const REPLAY_WINDOW_WITHOUT_CHECKPOINT_MS: u64 = 60_000;

/// A room that is loaded looks for its history among at least this many archived messages.
const MIN_HISTORY_SCAN: usize = 50;

/// Maximum messages in one read of a room's log.
pub(super) const PAGE_SIZE: usize = 500;

/// The store for room records, and the message log for room archives.
pub(super) struct RoomStore {
    pub(super) store: Arc<dyn AccountDataStore>,
    pub(super) log: Arc<dyn MessageLog>,
}

// === impl RoomStore ===

impl RoomStore {
    /// Reads from the store the id of the cluster node that hosts the room; 0 if there is none.
    pub(super) async fn holder(&self, room: &BareJid) -> Result<u64, StoreError> {
        let found = self
            .store
            .read_data(room, RoomDeliveryProgressRecord::KIND, Some(""))
            .await?;
        let record = found
            .first()
            .map(|it| RoomDeliveryProgressRecord::from_record(&it.value));
        Ok(record.transpose()?.map_or(0, |it| it.holder))
    }

    /// Waits until the store commits writes for this room, by one that changes nothing. It may answer reads while it
    /// waits for a replica.
    pub(super) async fn until_writable(&self, room: &BareJid) -> Result<(), StoreError> {
        let update = AccountRecordUpdate {
            account: room.clone(),
            writes: Vec::new(),
            limit: MAX_RECORD_BYTES,
        };
        let written = self.store.update_data(update, WriteFencingToken::NONE);
        written.await.map(drop)
    }

    /// Reads the newest archived messages of a room, oldest first.
    async fn newest(&self, room: &BareJid, limit: usize) -> Result<Vec<MessageRow>, StoreError> {
        let query = ArchivePageQuery {
            end: ArchivePageDirection::Newest,
            limit,
            ..ArchivePageQuery::default()
        };
        Ok(match self.log.page(room, query).await? {
            ArchivePageResult::Page(page) => page.rows,
            ArchivePageResult::NoSuchRow(_) => Vec::new(),
        })
    }

    /// Reads the next messages of a room's log, whether they are archived or kept for delivery only.
    pub(super) async fn read_after(
        &self,
        room: &BareJid,
        after: Option<StoredMessageId>,
    ) -> Result<MessageLogScanResult, StoreError> {
        let (range, end) = (
            ArchiveRange::for_delivery(room, after, None),
            ArchivePageDirection::Oldest,
        );
        range.scan(&*self.log, end, PAGE_SIZE, PAGE_BYTES).await
    }

    /// Reads a room's discussion history, and the recent messages whose delivery is not recorded as complete. `newest`
    /// is the end of its log.
    pub(super) async fn load_history(
        &self,
        mut loaded: Room,
        newest: Option<StoredMessageId>,
        now: u64,
    ) -> Result<StoredRoomState, StoreError> {
        let room = loaded.jid().clone();
        let checkpoint = &loaded.checkpoint;
        let (unsettled_after, max_replay) = if checkpoint.holder == 0 {
            (
                checkpoint
                    .settled_until
                    .max(now.saturating_sub(REPLAY_WINDOW_WITHOUT_CHECKPOINT_MS)),
                MAX_REPLAY_WITHOUT_CHECKPOINT,
            )
        } else {
            (checkpoint.settled_until, MAX_REPLAY)
        };
        if loaded.access.has_archive() {
            let limit = loaded.history_length().max(MIN_HISTORY_SCAN);
            for row in self.newest(&room, limit).await? {
                let message = row.to_room_message(&room);
                if let Some(stanza) = message.filter(|it| Keeping::of(it) == Keeping::History) {
                    loaded.add_to_history(stanza, row.received);
                }
            }
        }
        let repeated = self
            .unsettled(&room, unsettled_after, newest, max_replay)
            .await?;
        Ok(StoredRoomState {
            room: loaded,
            unsettled_after,
            messages_to_resend: repeated,
            newest,
        })
    }

    /// Reads the last messages that the room received after the time `settled`, at most `limit`.
    async fn unsettled(
        &self,
        room: &BareJid,
        settled: u64,
        newest: Option<StoredMessageId>,
        limit: usize,
    ) -> Result<Vec<HistoryMessage>, StoreError> {
        // A message's id is never earlier than its time.
        let start = StoredMessageId::from_halves(StoredMessageId::order_at(settled), 0);
        let (mut after, mut messages) = (Some(start), VecDeque::new());
        while after < newest {
            let page = self.read_after(room, after).await?;
            for row in page.rows.iter().filter(|it| it.received > settled) {
                let (stanza, received) = (row.to_room_message(room), row.received);
                messages.extend(stanza.map(|stanza| HistoryMessage { stanza, received }));
            }
            messages.drain(..messages.len().saturating_sub(limit));
            after = page
                .rows
                .last()
                .filter(|_| !page.is_last)
                .map(|it| it.id)
                .or(newest);
            // Only the archive can be read from its end, to skip what is beyond the limit anyway.
            if after < newest
                && let Some(oldest) = self
                    .newest(room, limit + 1)
                    .await?
                    .into_iter()
                    .rev()
                    .nth(limit)
            {
                after = after.max(Some(oldest.id));
            }
        }
        Ok(messages.into())
    }

    /// Writes a room's changes to the store, and returns the archive ids of the appended messages.
    /// The room's records are written last, so they stay unchanged if an earlier part fails.
    ///
    /// Messages without a deduplication id get consecutive ids, starting at `ingress`.
    pub(super) async fn write(
        &self,
        handle: &FencedStoreWriter,
        mut write: RoomStoreWrite,
        authors: Vec<AccountRecordWrite>,
        ingress: StanzaDedupId,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        if write.destroys {
            return self.destroy(handle, write).await.map(|()| Vec::new());
        }
        if write.creates {
            handle.create().await?;
        }
        // Apply retractions before archiving the messages that request them. If the write fails in
        // between and is retried, applying a retraction twice is harmless.
        for retraction in write.retractions {
            self.retract(handle.entity(), retraction, &write.holders)
                .await?;
        }
        if !authors.is_empty() {
            // The index of authors only grows, so it must leave space for the room's other records.
            let outcome = handle.update(authors, MAX_RECORD_BYTES / 2).await?;
            if matches!(outcome, RecordUpdateOutcome::QuotaExceeded) {
                tracing::warn!(room = %handle.entity(), "the room's index of authors is full; export and deletion of an account may miss this room");
            }
        }
        if write.begins_progress {
            // Otherwise a crash could leave a message that no home sends to the followers.
            handle
                .update(
                    write.records.extract_if(.., |it| is_progress(it)).collect(),
                    2 * MAX_RECORD_BYTES,
                )
                .await?;
        }
        let rows = append(handle, write.messages, ingress).await?;
        if write.records.is_empty() {
            return Ok(rows);
        }
        match handle.update(write.records, MAX_RECORD_BYTES).await? {
            RecordUpdateOutcome::Done => Ok(rows),
            RecordUpdateOutcome::NoSuchAccount => {
                Err(StoreError::Unavailable("the room was removed".to_owned()))
            }
            RecordUpdateOutcome::QuotaExceeded => Err(StoreError::Unavailable(
                "the room's storage is full".to_owned(),
            )),
        }
    }

    /// Deletes the copies of the room's messages, its archive and then its records. The tombstone among the records, if
    /// there is one, is written first.
    async fn destroy(
        &self,
        handle: &FencedStoreWriter,
        mut write: RoomStoreWrite,
    ) -> Result<(), StoreError> {
        write.records.retain(|it| {
            matches!(it, AccountRecordWrite::Put { kind, .. } if *kind == RoomDeliveryProgressRecord::KIND)
        });
        if let Some(tombstone) = write.records.pop() {
            // A room that is full can be destroyed too.
            handle.update(vec![tombstone], 2 * MAX_RECORD_BYTES).await?;
        }
        self.withdraw_all(handle.entity(), None, &write.holders)
            .await?;
        handle.destroy().await
    }
}

async fn append(
    handle: &FencedStoreWriter,
    messages: Vec<PendingArchiveMessage>,
    first: StanzaDedupId,
) -> Result<Vec<StoredMessageId>, StoreError> {
    if messages.is_empty() {
        return Ok(Vec::new());
    }
    let own_ids = (first.count..).map(|count| StanzaDedupId { count, ..first });
    let messages = messages.into_iter().zip(own_ids.clone());
    let messages: Vec<MessageToStore> = messages
        .map(|(said, own)| new_message(said.ingress.unwrap_or(own), said))
        .collect();
    // The store detects duplicates of messages from other servers by their content, but a user may
    // really send the same text twice. If the stored copy is too old for this to be a
    // retransmission, append the message under a new deduplication id.
    let by_content = messages.iter();
    let by_content = by_content.map(|it| it.ingress.is_of_content().then(|| it.clone()));
    let by_content: Vec<_> = by_content.zip(own_ids).collect();
    let mut rows = Vec::with_capacity(messages.len());
    let appended = handle.append(messages).await?.into_iter();
    for ((mut row, is_duplicate), (message, ingress)) in appended.zip(by_content) {
        if let Some(message) = message.filter(|it| is_duplicate && !it.is_duplicate_of(row)) {
            let anew = handle.append(vec![MessageToStore { ingress, ..message }]);
            row = anew.await?.first().map_or(row, |(row, _)| *row);
        }
        rows.push(row);
    }
    Ok(rows)
}

fn new_message(ingress: StanzaDedupId, said: PendingArchiveMessage) -> MessageToStore {
    let PendingArchiveMessage {
        append, received, ..
    } = said;
    let mut payload = Vec::with_capacity(append.stanza.size());
    append.stanza.write(&mut payload);
    MessageToStore {
        ingress,
        received,
        origin: None,
        payload: payload.into(),
        with: append.with,
        purpose: if append.is_archived {
            MessageStoragePurpose::Archive
        } else {
            MessageStoragePurpose::Delivery(Vec::new())
        },
    }
}

fn is_progress(write: &AccountRecordWrite) -> bool {
    let (AccountRecordWrite::Put { kind, .. }
    | AccountRecordWrite::Remove { kind, .. }
    | AccountRecordWrite::Clear { kind }) = write;
    *kind == RoomDeliveryProgressRecord::KIND
}

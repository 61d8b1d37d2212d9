//! Erases the messages of deleted accounts from a room's archive, while the room keeps working.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_delivery::FlowControlPermit;
use rookery_stanza::Stanza;
use rookery_storage::message_log::MessageRow;
use rookery_storage::{AccountRecordWrite, FencedStoreWriter, StoreError, removal};

use super::RoomContext;
use crate::room::{CopyHolders, DeletedAuthor, is_sent_by, tombstone};

/// Maximum number of archive pages that a node erases from at a time.
pub(super) const MAX_CONCURRENT_PAGES: usize = 4;

/// The unfinished erasures of one room. One scan of the archive serves all that are queued when it starts.
#[derive(Default)]
pub(super) struct DeletedAuthorQueue {
    /// The authors, and the holders of copies when the last of them was queued.
    queued: Mutex<(Vec<DeletedAuthor>, CopyHolders)>,
    scan: tokio::sync::Mutex<()>,
}

impl DeletedAuthorQueue {
    pub(super) fn is_busy(&self) -> bool {
        self.scan.try_lock().is_err()
    }

    /// Erases an author's messages. Holds the `permit` of the removal notice meanwhile, so that its sender waits.
    pub(super) async fn erase(
        self: Arc<Self>,
        context: Arc<RoomContext>,
        handle: FencedStoreWriter,
        author: DeletedAuthor,
        holders: CopyHolders,
        permit: Option<FlowControlPermit>,
    ) {
        {
            let mut queued = self.queued.lock();
            queued.0.push(author);
            queued.1 = holders;
        }
        let _scan = self.scan.lock().await;
        let (authors, holders) = std::mem::take(&mut *self.queued.lock());
        if !authors.is_empty()
            && let Err(error) = erase_all(&context, &handle, &authors, &holders).await
        {
            context.shared.metrics.failed_writes.increment();
            tracing::warn!(room = %handle.entity(), %error, "cannot erase a deleted account's messages; retrying when the room is next loaded");
        }
        drop(permit);
    }
}

async fn erase_all(
    context: &RoomContext,
    handle: &FencedStoreWriter,
    authors: &[DeletedAuthor],
    holders: &CopyHolders,
) -> Result<(), StoreError> {
    let (room, store) = (handle.entity(), &context.store);
    let stone = tombstone("", context.shared.clock.unix_millis(), None);
    for author in authors {
        store
            .withdraw_expired(room, &[&*author.occupant_id], author.until, holders)
            .await?;
    }
    let mut after = None;
    loop {
        let _turn = context.erasure_turns.acquire().await;
        let mut page = store.read_after(room, after).await?;
        after = page.rows.last().map(|row| row.id);
        page.rows.retain(|row| is_by_any(row, authors));
        store.replace(room, page.rows, &stone, holders).await?;
        if page.is_last || after.is_none() {
            break;
        }
    }
    let done = authors.iter().map(|it| AccountRecordWrite::Remove {
        kind: removal::REMOVED_CONTACT_KIND,
        name: it.record_name(),
    });
    let done = done.collect();
    handle.update(done, u64::MAX).await.map(drop)
}

fn is_by_any(row: &MessageRow, authors: &[DeletedAuthor]) -> bool {
    let mut authors = authors.iter().filter(|it| row.received <= it.until);
    // A tombstone lacks the `<x/>` with the author's JID.
    Stanza::parse_trusted(row.payload.clone()).is_ok_and(|message| {
        message.has("x", crate::ns::USER) && authors.any(|it| is_sent_by(&message, &it.occupant_id))
    })
}

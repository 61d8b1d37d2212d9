//! Replaces archived messages with tombstones (XEP-0424 §5.1), and clears an archive.

use rookery_stanza::{BareJid, Condition, MessageType, Stanza, StoredMessageId, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchivePageDirection, ArchiveRange, ForeignArchiveId, MessageLogPagingExt as _, MessageRow,
    PAGE_BYTES,
};
use rookery_xml::Element;

use super::store::{PAGE_SIZE, RoomStore};
use crate::home::{LoadedRoom, RoomWritesAndActions};
use crate::ns;
use crate::room::{
    CopyHolders, ErasedMessages, MessageErasureRequest, MessageRetraction, MessageVersions,
    ModerationRequest, is_sent_by,
};

/// How many pages of later messages an author's own retraction searches for corrections. The room waits meanwhile.
const MAX_PAGES_FOR_AUTHOR: usize = 4;

/// How many messages an erasure holds in memory.
const ERASURE_BATCH: usize = 100;

/// For how many other versions of a moderated message the occupants get a retraction.
const MAX_ANNOUNCED_VERSIONS: usize = 100;

/// Handles the result of a moderator's retraction: the ids of the message's other versions, if it was found.
pub(super) fn moderated(
    home: &mut LoadedRoom,
    id: &str,
    found: Result<Option<Vec<Box<str>>>, StoreError>,
    moderation: ModerationRequest,
) -> Vec<RoomWritesAndActions> {
    let condition = match found {
        Ok(Some(versions)) => {
            let versions = versions.iter().rev().take(MAX_ANNOUNCED_VERSIONS);
            let mut all: Vec<_> = versions
                .filter_map(|it| Some((&**it, moderation.of_version(it)?)))
                .collect();
            all.insert(0, (id, moderation));
            let finish = |(id, moderation)| {
                let step = home.room.finish_moderation(id, moderation);
                home.wrap_step(step)
            };
            return all.into_iter().map(finish).collect();
        }
        Ok(None) => Condition::ItemNotFound,
        Err(_) => Condition::ResourceConstraint,
    };
    let request = moderation.request;
    let reply = request.and_then(|it| it.error_reply(&condition.into()));
    vec![RoomWritesAndActions::reply(reply)]
}

/// Handles the result of erasing a user's messages.
pub(super) fn erased(
    home: &mut LoadedRoom,
    ids: Result<Vec<Box<str>>, StoreError>,
    erasure: MessageErasureRequest,
) -> Vec<RoomWritesAndActions> {
    match ids {
        Ok(ids) => {
            let steps = home.room.finish_erasure(&ids, erasure).into_iter();
            steps.map(|step| home.wrap_step(step)).collect()
        }
        Err(error) => {
            tracing::warn!(room = %home.room.jid(), %error, "cannot erase a user's messages from the room archive; the requester gets an error");
            let refusal = Condition::ResourceConstraint.into();
            vec![RoomWritesAndActions::reply(
                erasure.request.error_reply(&refusal),
            )]
        }
    }
}

/// Whether a stored message has been retracted or erased. A user can add `<retracted/>` to a message, but cannot leave
/// out the `<x/>` with the real JID.
pub(super) fn is_tombstone(row: &MessageRow) -> bool {
    Stanza::parse_trusted(row.payload.clone())
        .is_ok_and(|it| it.has("retracted", names::RETRACTION) && !it.has("x", ns::USER))
}

// === impl RoomStore ===

impl RoomStore {
    /// Replaces a message and its other versions (XEP-0308) with tombstones, and returns the archive ids of those
    /// versions. `None` if the message does not exist, or is from another sender.
    pub(super) async fn retract(
        &self,
        room: &BareJid,
        retraction: MessageRetraction,
        holders: &CopyHolders,
    ) -> Result<Option<Vec<Box<str>>>, StoreError> {
        let (sender, tombstone) = (retraction.sender.as_deref(), retraction.tombstone);
        let Some(row) = self.find(room, &retraction.id).await? else {
            return Ok(None);
        };
        let message = Stanza::parse_trusted(row.payload.clone()).ok();
        let Some(message) = message.filter(|it| sender.is_none_or(|id| is_sent_by(it, id))) else {
            return Ok(None);
        };
        let pages = sender.map_or(usize::MAX, |_| MAX_PAGES_FOR_AUTHOR);
        let mut rows = self.other_versions(room, row.id, &message, pages).await?;
        let ids = rows.iter().map(MessageRow::archive_id).collect();
        // The named message comes last, because a retry needs it to find the others.
        rows.push(row);
        self.replace(room, rows, &tombstone, holders).await?;
        Ok(Some(ids))
    }

    /// Finds the other versions of a message: in the archive's page before it, and in as many `pages` after it.
    async fn other_versions(
        &self,
        room: &BareJid,
        id: StoredMessageId,
        message: &Stanza,
        pages: usize,
    ) -> Result<Vec<MessageRow>, StoreError> {
        let Some(mut versions) = MessageVersions::of(message) else {
            return Ok(Vec::new());
        };
        let parse = |row: &MessageRow| Stanza::parse_trusted(row.payload.clone());
        let mut found = Vec::new();
        if versions.lacks_original() {
            let earlier = ArchiveRange {
                with_undelivered: false,
                ..ArchiveRange::for_delivery(room, None, Some(id))
            };
            let end = ArchivePageDirection::Newest;
            found = earlier
                .scan(&*self.log, end, PAGE_SIZE, PAGE_BYTES)
                .await?
                .rows;
            found.sort_by_key(|it| std::cmp::Reverse(it.id));
            found.retain(|row| parse(row).is_ok_and(|it| versions.add_earlier(&it)));
            found.retain(|row| !is_tombstone(row));
        }
        let mut after = Some(id);
        for _ in 0..pages {
            let mut page = self.read_after(room, after).await?;
            after = page.rows.last().map(|row| row.id);
            page.rows
                .retain(|row| parse(row).is_ok_and(|it| versions.add_later(&it)));
            found.append(&mut page.rows);
            if page.is_last || after.is_none() {
                break;
            }
        }
        Ok(found)
    }

    /// Reads a message by its own id, or else by the id that it had on another server.
    async fn find(&self, room: &BareJid, id: &str) -> Result<Option<MessageRow>, StoreError> {
        if let Ok(own) = id.parse()
            && let Some(row) = self.row(room, own).await?
        {
            return Ok(Some(row));
        }
        if let Some(foreign) = ForeignArchiveId::parse(id)
            && let Some(own) = self.log.find_foreign(room, &foreign).await?
        {
            return self.row(room, own).await;
        }
        Ok(None)
    }

    pub(super) async fn row(
        &self,
        room: &BareJid,
        id: StoredMessageId,
    ) -> Result<Option<MessageRow>, StoreError> {
        match self.log.rows(room, vec![id]).await?.pop().flatten() {
            None => Ok(self.log.owed_rows(room, vec![id]).await?.pop().flatten()),
            archived => Ok(archived),
        }
    }

    /// Replaces messages with tombstones. Their copies go first, because a retry needs the messages to find them.
    pub(super) async fn replace(
        &self,
        room: &BareJid,
        rows: Vec<MessageRow>,
        tombstone: &Element,
        holders: &CopyHolders,
    ) -> Result<(), StoreError> {
        self.withdraw(room, &rows, holders).await?;
        for row in rows {
            let Ok(original) = Stanza::parse_trusted(row.payload) else {
                continue;
            };
            let mut stone = Stanza::message(MessageType::Groupchat);
            stone.from.clone_from(&original.from);
            stone.id.clone_from(&original.id);
            if let Ok(Some(id)) = original.child("occupant-id", ns::OCCUPANT_ID) {
                stone.append(id);
            }
            stone.append(tombstone.clone());
            let mut payload = Vec::new();
            stone.write(&mut payload);
            self.log.replace(room, row.id, payload.into()).await?;
        }
        Ok(())
    }

    /// The ids of an occupant's stored messages that are not retracted.
    pub(super) async fn messages_by(
        &self,
        room: &BareJid,
        id: &str,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        self.select(room, None, |it| is_sent_by(it, id)).await
    }

    /// The ids of the matching messages behind `after` that are not retracted.
    pub(super) async fn select(
        &self,
        room: &BareJid,
        mut after: Option<StoredMessageId>,
        is_meant: impl Fn(&Stanza) -> bool,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        let mut said = Vec::new();
        loop {
            let page = self.read_after(room, after).await?;
            after = page.rows.last().map(|row| row.id);
            for row in page.rows {
                let message = Stanza::parse_trusted(row.payload.clone());
                if message.is_ok_and(|it| is_meant(&it)) && !is_tombstone(&row) {
                    said.push(row.id);
                }
            }
            if page.is_last || after.is_none() {
                return Ok(said);
            }
        }
    }

    /// Deletes the messages up to `until`, oldest first, after their copies.
    pub(super) async fn clear(
        &self,
        room: &BareJid,
        until: StoredMessageId,
        holders: &CopyHolders,
    ) -> Result<(), StoreError> {
        self.withdraw_all(room, Some(until), holders).await?;
        let mut after = None;
        loop {
            let rows = self.read_after(room, after).await?.rows;
            let ids: Vec<_> = rows
                .iter()
                .map(|it| it.id)
                .filter(|it| *it <= until)
                .collect();
            after = ids.last().copied();
            if after.is_none() {
                return Ok(());
            }
            self.log.unarchive(room, &ids).await?;
            self.log.confirm(room, ids).await?;
        }
    }

    /// Replaces messages with tombstones, and returns their archive ids, as clients see them.
    pub(super) async fn erase(
        &self,
        room: &BareJid,
        messages: &ErasedMessages,
        tombstone: &Element,
        holders: &CopyHolders,
    ) -> Result<Vec<Box<str>>, StoreError> {
        let mut erased = Vec::new();
        let ids = match messages {
            ErasedMessages::Author(id) => {
                self.withdraw_expired(room, &[&**id], u64::MAX, holders)
                    .await?;
                self.messages_by(room, id).await?
            }
            ErasedMessages::Listed(ids) => ids.clone(),
        };
        for batch in ids.chunks(ERASURE_BATCH) {
            let mut rows = Vec::new();
            for id in batch {
                rows.extend(self.row(room, *id).await?);
            }
            erased.extend(rows.iter().map(MessageRow::archive_id));
            self.replace(room, rows, tombstone, holders).await?;
        }
        Ok(erased)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use rookery_storage::backup::MessageLogImportStore as _;
    use rookery_storage::memory::MemoryStore;
    use rookery_storage::message_log::MemoryMessageLog;
    use rookery_storage_suite::backup::rows_with_foreign_ids;

    use super::*;

    #[tokio::test]
    async fn an_imported_message_is_retracted_by_the_id_that_clients_see() {
        let room = BareJid::parse("cave@rooms.example").unwrap();
        let log = Arc::new(MemoryMessageLog::new());
        let rows = rows_with_foreign_ids();
        log.import_rows(&room, rows.clone(), None).await.unwrap();
        let store = Arc::new(MemoryStore::new());
        let store = RoomStore { store, log };
        let retraction = |id: &str| MessageRetraction {
            id: id.into(),
            sender: None,
            tombstone: Element::new("retracted", names::RETRACTION),
        };
        let holders = CopyHolders::default();
        assert_eq!(
            store.retract(&room, retraction("unknown"), &holders).await,
            Ok(None)
        );
        for imported in rows.into_iter().map(|it| it.row) {
            let id = imported.archive_id();
            let found = store
                .retract(&room, retraction(&id), &holders)
                .await
                .unwrap();
            assert!(found.is_some(), "{id}");
            let row = store.row(&room, imported.id).await.unwrap().unwrap();
            let mut stanza = Stanza::parse_trusted(row.payload.clone()).unwrap();
            assert!(stanza.has("retracted", names::RETRACTION));

            row.add_stanza_id(&mut stanza, &room);
            let shown = stanza
                .child("stanza-id", names::STANZA_ID)
                .unwrap()
                .unwrap();
            assert_eq!(shown.attribute("id"), Some(&*id));
        }
    }
}

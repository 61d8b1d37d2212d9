//! Replaces archived messages with tombstones (XEP-0424 §5.1), and erases an archive that was turned off.

use rookery_stanza::{BareJid, Condition, MessageType, Stanza, StoredMessageId, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    ArchiveFilter, ArchivePageDirection, ArchiveRange, ForeignArchiveId, MessageLogPagingExt as _,
    MessageRetention, MessageRow, PAGE_BYTES,
};
use rookery_storage::record::VersionedRecord as _;
use rookery_xml::Element;

use super::store::{PAGE_SIZE, RoomStore};
use crate::home::{LoadedRoom, RoomWritesAndActions};
use crate::ns;
use crate::room::record::RoomConfigRecord;
use crate::room::{
    ErasedMessages, MessageErasureRequest, MessageRetraction, MessageVersions, ModerationRequest,
    is_sent_by,
};

/// How many pages of later messages an author's own retraction searches for corrections. The room waits meanwhile.
const MAX_PAGES_FOR_AUTHOR: usize = 4;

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
    ) -> Result<Option<Vec<Box<str>>>, StoreError> {
        let (sender, tombstone) = (retraction.sender.as_deref(), retraction.tombstone);
        let Some(row) = self.find(room, &retraction.id).await? else {
            return Ok(None);
        };
        let message = Stanza::parse_trusted(row.payload.clone()).ok();
        let Some(message) = message.filter(|it| sender.is_none_or(|id| is_sent_by(it, id))) else {
            return Ok(None);
        };
        let (mut ids, pages) = (
            Vec::new(),
            sender.map_or(usize::MAX, |_| MAX_PAGES_FOR_AUTHOR),
        );
        // The named message comes last, because a retry needs it to find the others.
        for version in self.other_versions(room, row.id, &message, pages).await? {
            ids.push(version.archive_id());
            self.replace(room, version, tombstone.clone()).await?;
        }
        Ok(self.replace(room, row, tombstone).await?.then_some(ids))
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

    /// Replaces a message with a tombstone.
    pub(super) async fn replace(
        &self,
        room: &BareJid,
        row: MessageRow,
        tombstone: Element,
    ) -> Result<bool, StoreError> {
        let Ok(original) = Stanza::parse_trusted(row.payload) else {
            return Ok(false);
        };
        let mut stone = Stanza::message(MessageType::Groupchat);
        stone.from.clone_from(&original.from);
        stone.id.clone_from(&original.id);
        if let Ok(Some(id)) = original.child("occupant-id", ns::OCCUPANT_ID) {
            stone.append(id);
        }
        stone.append(tombstone);
        let mut payload = Vec::new();
        stone.write(&mut payload);
        self.log.replace(room, row.id, payload.into()).await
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

    /// Erases a room's archived messages if its archive has been off for `age` milliseconds.
    pub(super) async fn erase_former_archive(
        &self,
        room: &BareJid,
        age: u64,
        now: u64,
    ) -> Result<(), StoreError> {
        // PostgreSQL deletes messages beyond a number at once, but only hides expired ones.
        let retention = MessageRetention {
            max_archived_rows: 0,
            ..MessageRetention::forever(now)
        };
        let kind = RoomConfigRecord::KIND;
        while let Some(stored) = self.store.read_data(room, kind, Some("")).await?.pop() {
            let since = RoomConfigRecord::from_record(&stored.value)?.archive_off_since;
            if !(1..now.saturating_sub(age)).contains(&since) {
                break;
            }
            // Counting first spares the new messages of an archive that is turned on meanwhile.
            let earlier = ArchiveFilter {
                end: Some(since),
                ..ArchiveFilter::default()
            };
            let due = self.log.count(room, earlier, PAGE_SIZE).await?;
            if due == 0 || self.log.trim(room, retention, due).await?.removed == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Replaces messages with tombstones, and returns their archive ids, as clients see them.
    pub(super) async fn erase(
        &self,
        room: &BareJid,
        messages: &ErasedMessages,
        tombstone: &Element,
    ) -> Result<Vec<Box<str>>, StoreError> {
        let mut erased = Vec::new();
        let ids = match messages {
            ErasedMessages::Author(id) => self.messages_by(room, id).await?,
            ErasedMessages::Listed(ids) => ids.clone(),
        };
        for own in ids {
            if let Some(row) = self.row(room, own).await? {
                erased.push(row.archive_id());
                self.replace(room, row, tombstone.clone()).await?;
            }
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
        assert_eq!(store.retract(&room, retraction("unknown")).await, Ok(None));
        for imported in rows.into_iter().map(|it| it.row) {
            let id = imported.archive_id();
            let found = store.retract(&room, retraction(&id)).await.unwrap();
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

//! Replaces archived messages with tombstones (XEP-0424 §5.1).

use rookery_stanza::{BareJid, Condition, MessageType, Stanza, StoredMessageId, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _};
use rookery_xml::Element;

use super::store::RoomStore;
use crate::home::{LoadedRoom, RoomWritesAndActions};
use crate::ns;
use crate::room::{MessageErasureRequest, MessageRetraction, ModerationRequest, is_sent_by};

/// Number of archived messages read per page when searching for a user's messages.
const PAGE_SIZE: usize = 500;

/// Handles the result of a moderator's retraction: whether the message was found.
pub(super) fn moderated(
    home: &mut LoadedRoom,
    row: StoredMessageId,
    found: &Result<bool, StoreError>,
    moderation: ModerationRequest,
) -> RoomWritesAndActions {
    let condition = match found {
        Ok(true) => {
            let step = home.room.finish_moderation(row, moderation);
            return home.wrap_step(step);
        }
        Ok(false) => Condition::ItemNotFound,
        Err(_) => Condition::ResourceConstraint,
    };
    let request = moderation.request;
    RoomWritesAndActions::reply(request.and_then(|it| it.error_reply(&condition.into())))
}

/// Handles the result of erasing a user's messages.
pub(super) fn erased(
    home: &mut LoadedRoom,
    rows: Result<Vec<StoredMessageId>, StoreError>,
    erasure: MessageErasureRequest,
) -> Vec<RoomWritesAndActions> {
    match rows {
        Ok(rows) => {
            let steps = home.room.finish_erasure(&rows, erasure).into_iter();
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

// === impl RoomStore ===

impl RoomStore {
    /// Replaces a message with a tombstone. False if it does not exist, or is from another sender.
    pub(super) async fn retract(
        &self,
        room: &BareJid,
        retraction: MessageRetraction,
    ) -> Result<bool, StoreError> {
        let MessageRetraction {
            row,
            sender,
            tombstone,
        } = retraction;
        let sender = sender.as_deref();
        let found = self
            .log
            .rows(room, vec![row])
            .await?
            .into_iter()
            .flatten()
            .next();
        let original = found.and_then(|row| Stanza::parse_trusted(row.payload).ok());
        let Some(original) = original.filter(|it| sender.is_none_or(|id| is_sent_by(it, id)))
        else {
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
        self.log.replace(room, row, payload.into()).await
    }

    /// The ids of an occupant's archived messages that are not retracted.
    pub(super) async fn messages_by(
        &self,
        room: &BareJid,
        id: &str,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        let mut said = Vec::new();
        let mut after = None;
        loop {
            let query = ArchivePageQuery {
                after,
                limit: PAGE_SIZE,
                ..ArchivePageQuery::default()
            };
            let ArchivePageResult::Page(page) = self.log.page(room, query).await? else {
                return Ok(said);
            };
            after = page.rows.last().map(|row| row.id);
            for row in page.rows {
                let message = Stanza::parse_trusted(row.payload);
                if message
                    .is_ok_and(|it| is_sent_by(&it, id) && !it.has("retracted", names::RETRACTION))
                {
                    said.push(row.id);
                }
            }
            if page.complete || after.is_none() {
                return Ok(said);
            }
        }
    }

    /// Replaces all messages of an occupant with tombstones, and returns their ids.
    pub(super) async fn erase(
        &self,
        room: &BareJid,
        id: &str,
        tombstone: &Element,
    ) -> Result<Vec<StoredMessageId>, StoreError> {
        let said = self.messages_by(room, id).await?;
        for row in &said {
            let retraction = MessageRetraction {
                row: *row,
                sender: Some(id.to_owned()),
                tombstone: tombstone.clone(),
            };
            self.retract(room, retraction).await?;
        }
        Ok(said)
    }
}

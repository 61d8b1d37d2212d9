//! Messages that are taken out of the archive (XEP-0424 §5.1): a tombstone stands in the place of each.

use rookery_stanza::{BareJid, Condition, MessageType, RowId, Stanza, ns as names};
use rookery_storage::StoreError;
use rookery_storage::message_log::{LogReads as _, PageQuery, Paged};
use rookery_xml::Element;

use super::store::RoomStore;
use crate::home::{RoomHome, RoomStep};
use crate::ns;
use crate::room::{Erasure, Moderation, Retraction};

/// How many messages are read at once.
const PAGE: usize = 500;

/// What came of taking a message back; else the request to answer, and why not.
pub(super) type Retracted = Result<(RowId, Option<Moderation>), Option<(Stanza, Condition)>>;

/// A message was taken out of the archive, or not. Everybody is told if a moderator asked for it.
pub(super) fn retracted(home: &mut RoomHome, retracted: Retracted) -> Vec<RoomStep> {
    match retracted {
        Ok((row, Some(moderation))) => {
            let step = home.room.moderated(row, moderation);
            vec![home.take(step)]
        }
        Ok((row, None)) => {
            home.room.retracted(row);
            Vec::new()
        }
        Err(Some((request, condition))) => {
            vec![RoomStep::reply(request.error_reply(&condition.into()))]
        }
        Err(None) => Vec::new(),
    }
}

/// All messages of an occupant were taken out of the archive, or not.
pub(super) fn erased(
    home: &mut RoomHome,
    rows: Result<Vec<RowId>, StoreError>,
    erasure: Erasure,
) -> Vec<RoomStep> {
    match rows {
        Ok(rows) => {
            let steps = home.room.erased(&rows, erasure).into_iter();
            steps.map(|step| home.take(step)).collect()
        }
        Err(error) => {
            tracing::warn!(room = %home.room.jid(), %error, "messages could not be erased");
            let refusal = Condition::ResourceConstraint.into();
            vec![RoomStep::reply(erasure.request.error_reply(&refusal))]
        }
    }
}

// === impl RoomStore ===

impl RoomStore {
    /// Puts a tombstone in the place of a message.
    pub(super) async fn retract(&self, room: &BareJid, retraction: Retraction) -> Retracted {
        let Retraction {
            row,
            sender,
            tombstone,
            moderation,
        } = retraction;
        let moderation = moderation.map(|it| *it);
        let refused = |moderation: Option<Moderation>, condition| {
            let request = moderation.and_then(|moderation| moderation.request);
            Err(request.map(|request| (request, condition)))
        };
        match self.bury(room, row, sender.as_deref(), tombstone).await {
            Ok(true) => Ok((row, moderation)),
            Ok(false) => refused(moderation, Condition::ItemNotFound),
            Err(_) => refused(moderation, Condition::ResourceConstraint),
        }
    }

    /// Puts a tombstone in the place of a message, if this occupant has sent it; whether there was one.
    pub(super) async fn bury(
        &self,
        room: &BareJid,
        row: RowId,
        sender: Option<&str>,
        tombstone: Element,
    ) -> Result<bool, StoreError> {
        let found = self
            .log
            .rows(room, vec![row])
            .await?
            .into_iter()
            .flatten()
            .next();
        let original = found.and_then(|row| Stanza::parse_again(row.payload).ok());
        let Some(original) = original.filter(|it| sender.is_none_or(|id| is_by(it, id))) else {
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

    /// The messages of an occupant that are in the archive.
    pub(super) async fn said_by(&self, room: &BareJid, id: &str) -> Result<Vec<RowId>, StoreError> {
        let mut said = Vec::new();
        let mut after = None;
        loop {
            let query = PageQuery {
                after,
                limit: PAGE,
                ..PageQuery::default()
            };
            let Paged::Page(page) = self.log.page(room, query).await? else {
                return Ok(said);
            };
            after = page.rows.last().map(|row| row.id);
            for row in page.rows {
                let message = Stanza::parse_again(row.payload);
                if message.is_ok_and(|it| is_by(&it, id) && !it.has("retracted", names::RETRACTION))
                {
                    said.push(row.id);
                }
            }
            if page.complete || after.is_none() {
                return Ok(said);
            }
        }
    }

    /// Puts tombstones in the place of all that an occupant has said: which messages those were.
    pub(super) async fn erase(
        &self,
        room: &BareJid,
        id: &str,
        tombstone: &Element,
    ) -> Result<Vec<RowId>, StoreError> {
        let said = self.said_by(room, id).await?;
        for row in &said {
            self.bury(room, *row, Some(id), tombstone.clone()).await?;
        }
        Ok(said)
    }
}

/// Whether a message was sent by this occupant.
fn is_by(message: &Stanza, sender: &str) -> bool {
    let id = message.child("occupant-id", ns::OCCUPANT_ID).ok().flatten();
    id.is_some_and(|id| id.attribute("id") == Some(sender))
}

//! Prepares a room that does not exist yet, for a stanza that may create it.

use std::sync::Arc;

use rookery_stanza::{Condition, Stanza};

use super::RoomActorState;
use crate::home::LoadedRoom;
use crate::room::Room;
use crate::room::followers::creates_room;
use crate::service::refusal::is_join;

impl RoomActorState {
    /// Prepares a room if the stanza is a join, a subscription or an owner's request from a user who may create rooms.
    pub(super) fn create(&self, stanza: &Stanza) -> Result<Box<LoadedRoom>, Condition> {
        let is_form = stanza.kind.is_request() && stanza.has("query", crate::ns::OWNER);
        if !is_join(stanza) && !creates_room(stanza) && !is_form {
            return Err(Condition::ItemNotFound);
        }
        if self.handle.entity().as_jid().has_extended_localpart() {
            return Err(Condition::JidMalformed);
        }
        let from = stanza.from.as_ref();
        let may_create = |from| {
            self.context
                .shared
                .may_create(from, self.handle.entity().domain())
        };
        if self.is_creation_refused || !from.is_some_and(may_create) {
            return Err(if is_form {
                Condition::ItemNotFound
            } else {
                Condition::NotAllowed
            });
        }
        let mut room = Room::with_default_options(
            self.handle.entity().clone(),
            Arc::clone(&self.context.shared_config),
        );
        room.created = self.context.shared.clock.unix_millis();
        Ok(Box::new(LoadedRoom::new(room, true, self.context.holder())))
    }
}

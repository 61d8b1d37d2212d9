//! Tells the account of an ending session how far its client has read in each local room. A subscriber (MUC/Sub) gets the
//! later messages at the next login.

use std::collections::BTreeMap;

use rookery_archive::followers::occupant_position;
use rookery_delivery::{LastRoomMessageIds, SessionDelivery};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, StoredMessageId, ns};

use crate::catch_up::DeferredStanzas;

/// The sort key of the last message that has been passed on towards the client, by room.
#[derive(Debug, Default)]
pub(crate) struct OccupantPositions(BTreeMap<BareJid, u64>);

impl OccupantPositions {
    pub(crate) fn new(received: &LastRoomMessageIds, deferred: Option<&DeferredStanzas>) -> Self {
        // The entries without a localpart are a subscriber's.
        let rooms = received.iter().filter(|(room, _)| room.contains('@'));
        let mut positions = Self(
            rooms
                .map(|(room, row)| (BareJid::from_prepared(room), row.order()))
                .collect(),
        );
        for (room, first) in deferred
            .into_iter()
            .flat_map(DeferredStanzas::first_in_logs)
        {
            // `received` forgets a room that the client has left.
            positions
                .0
                .entry(BareJid::from_prepared(room.as_str()))
                .or_insert(first);
            positions.stay_before(room.as_str(), first);
        }
        positions
    }

    /// Takes the ids to confirm.
    pub(crate) fn take(&mut self, undelivered: &[SessionDelivery]) -> Vec<StoredMessageId> {
        if self.0.is_empty() {
            return Vec::new();
        }
        for mut stanza in undelivered.iter().map(|it| it.stanza.clone()) {
            stanza.retain(|it| it.namespace() != ns::DELAY);
            if let Some((row, from)) = StanzaId::row_of_room(&stanza).zip(stanza.from) {
                self.stay_before(from.bare_str(), row.order());
            }
        }
        let positions = std::mem::take(&mut self.0).into_iter();
        positions
            .map(|(room, order)| occupant_position(&room, order))
            .collect()
    }

    fn stay_before(&mut self, room: &str, unread: u64) {
        if let Some(order) = self.0.get_mut(room) {
            *order = unread.saturating_sub(1).min(*order);
        }
    }
}

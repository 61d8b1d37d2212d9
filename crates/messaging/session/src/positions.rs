//! Tracks the newest stored message delivered to a session from its account and from each of this server's rooms.
//!
//! After a node crash, the node that takes over an account or room resends messages that may not have arrived. Stored
//! messages come in order, so a resent one is a duplicate unless it is newer than the last one delivered.

use rookery_delivery::{LastRoomMessageIds, SessionDelivery, UndeliveredStanzaRecovery};
use rookery_stanza::StoredMessageId;

/// The newest stored messages that one session has received, for detecting duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LastDeliveredMessageIds {
    /// Id of the newest message or carbon that was delivered from the account's message log.
    pub(crate) account: Option<StoredMessageId>,
    pub(crate) rooms: LastRoomMessageIds,
}

impl LastDeliveredMessageIds {
    /// Returns whether the client has already been sent this stanza, and otherwise records it.
    /// `has_rooms` tells whether a domain is a MUC service of this server.
    pub(crate) fn is_duplicate(
        &mut self,
        delivery: &SessionDelivery,
        has_rooms: impl Fn(&str) -> bool,
    ) -> bool {
        if let Some((room, order)) = delivery
            .recovery
            .row()
            .and_then(StoredMessageId::room_position)
        {
            return self.rooms.is_duplicate_position(room, order);
        }
        match delivery.recovery {
            UndeliveredStanzaRecovery::RepeatedCopy(row) if self.account >= Some(row) => true,
            // Record the message id, but never drop the message, even if the id is old. It may just
            // be late: rerouted from another session, or overtaken by offline messages. An old id
            // proves a duplicate only for a carbon that was resent after a crash.
            UndeliveredStanzaRecovery::Log(row)
            | UndeliveredStanzaRecovery::Copy(Some(row))
            | UndeliveredStanzaRecovery::RepeatedCopy(row) => {
                self.account = self.account.max(Some(row));
                false
            }
            _ => self.rooms.is_duplicate(&delivery.stanza, has_rooms),
        }
    }
}

#[cfg(test)]
mod tests {
    use rookery_stanza::{MessageType, Stanza};

    use super::*;

    fn row(order: u64) -> StoredMessageId {
        StoredMessageId::from_halves(order, 1)
    }

    #[test]
    fn a_repeated_carbon_is_dropped_after_its_message_and_an_older_message_is_not() {
        let mut positions = LastDeliveredMessageIds::default();
        let modes = [
            UndeliveredStanzaRecovery::Log(row(2)),
            UndeliveredStanzaRecovery::RepeatedCopy(row(2)),
            UndeliveredStanzaRecovery::Log(row(1)),
            UndeliveredStanzaRecovery::RepeatedCopy(row(3)),
            UndeliveredStanzaRecovery::RepeatedCopy(row(3)),
            UndeliveredStanzaRecovery::Copy(Some(row(1))),
        ];
        let dropped = modes.map(|recovery| {
            let delivery = SessionDelivery {
                recovery,
                ..Stanza::message(MessageType::Chat).into()
            };
            positions.is_duplicate(&delivery, |_| false)
        });
        assert_eq!(dropped, [false, true, false, false, true, false]);
    }
}

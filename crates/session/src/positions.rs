//! Tracks the newest stored message delivered to a session from its account and from each of this server's rooms.
//!
//! After a crash, the next home resends messages that may not have arrived. Stored messages come in order, so one that
//! is not newer than the tracked position is a duplicate.

use rookery_delivery::{RoomPositions, SessionDelivery, StanzaCustody};
use rookery_stanza::RowId;

/// The newest stored messages that one session has received, for detecting duplicates.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeliveredLogPositions {
    /// Id of the newest message or carbon that was delivered from the account's message log.
    pub(crate) account: Option<RowId>,
    pub(crate) rooms: RoomPositions,
}

impl DeliveredLogPositions {
    /// Records a delivery, and returns whether it is a duplicate. `has_rooms` says whether a domain has rooms of this
    /// server.
    pub(crate) fn is_duplicate(
        &mut self,
        delivery: &SessionDelivery,
        has_rooms: impl Fn(&str) -> bool,
    ) -> bool {
        match delivery.custody {
            StanzaCustody::RepeatedCopy(row) if self.account >= Some(row) => true,
            // An older message is otherwise no duplicate: another session may have returned it undelivered, or offline
            // messages may have overtaken it.
            StanzaCustody::Log(row)
            | StanzaCustody::Copy(Some(row))
            | StanzaCustody::RepeatedCopy(row) => {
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

    fn row(order: u64) -> RowId {
        RowId::from_halves(order, 1)
    }

    #[test]
    fn a_repeated_carbon_is_dropped_after_its_message_and_an_older_message_is_not() {
        let mut positions = DeliveredLogPositions::default();
        let custodies = [
            StanzaCustody::Log(row(2)),
            StanzaCustody::RepeatedCopy(row(2)),
            StanzaCustody::Log(row(1)),
            StanzaCustody::RepeatedCopy(row(3)),
            StanzaCustody::RepeatedCopy(row(3)),
            StanzaCustody::Copy(Some(row(1))),
        ];
        let dropped = custodies.map(|custody| {
            let delivery = SessionDelivery {
                custody,
                ..Stanza::message(MessageType::Chat).into()
            };
            positions.is_duplicate(&delivery, |_| false)
        });
        assert_eq!(dropped, [false, true, false, false, true, false]);
    }
}

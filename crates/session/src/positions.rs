//! The newest row delivered to a session from each log: its account's, and those of this server's rooms.
//!
//! After a crash the next home resends what may not have arrived. Rows come in order, so whatever is not newer is a duplicate.

use rookery_delivery::{Custody, Delivery, RoomPositions};
use rookery_stanza::RowId;

/// The positions of one session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogPositions {
    /// The newest message or carbon.
    pub(crate) account: Option<RowId>,
    pub(crate) rooms: RoomPositions,
}

impl LogPositions {
    /// Notes a delivery, and returns whether it is a duplicate. `has_rooms` says whether a domain has rooms of this server.
    pub(crate) fn is_duplicate(
        &mut self,
        delivery: &Delivery,
        has_rooms: impl Fn(&str) -> bool,
    ) -> bool {
        match delivery.custody {
            Custody::RepeatedCopy(row) if self.account >= Some(row) => true,
            // Other deliveries of older rows are due: another session has returned them, or offline messages have overtaken them.
            Custody::Log(row) | Custody::Copy(Some(row)) | Custody::RepeatedCopy(row) => {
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
        let mut positions = LogPositions::default();
        let custodies = [
            Custody::Log(row(2)),
            Custody::RepeatedCopy(row(2)),
            Custody::Log(row(1)),
            Custody::RepeatedCopy(row(3)),
            Custody::RepeatedCopy(row(3)),
            Custody::Copy(Some(row(1))),
        ];
        let dropped = custodies.map(|custody| {
            let delivery = Delivery {
                custody,
                ..Stanza::message(MessageType::Chat).into()
            };
            positions.is_duplicate(&delivery, |_| false)
        });
        assert_eq!(dropped, [false, true, false, false, true, false]);
    }
}

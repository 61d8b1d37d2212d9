//! Gives the rows of one log their epoch and their ids.

use rookery_stanza::BareJid;

use super::{NewMessage, NewRow, RowId};
use crate::Fence;

/// The position of a home in its log. The home is the only writer, so it generates the ids.
#[derive(Clone, Debug, Default)]
pub struct LogWriter {
    epoch: u64,
    /// The highest id that the log has reported or that was generated here, whether or not its row was stored.
    last: Option<RowId>,
}

impl LogWriter {
    /// A writer for a log that was opened with this fence and ended with `last`.
    pub fn new(fence: Fence, last: Option<RowId>) -> Self {
        let epoch = fence.epoch().unwrap_or_default();
        Self { epoch, last }
    }

    /// The epoch of its rows; 0 without a cluster.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Sets the epoch of later rows.
    pub fn set_epoch(&mut self, epoch: u64) {
        self.epoch = epoch;
    }

    /// Advances past `last`, after the end of the log was read again.
    pub fn continue_after(&mut self, last: Option<RowId>) {
        self.last = self.last.max(last);
    }

    /// Makes the next row. Rows must reach the log in the order in which they are made.
    pub fn row(&mut self, account: BareJid, message: NewMessage) -> NewRow {
        // The thread's generator is cryptographically secure, so the id cannot be guessed (XEP-0359 §6).
        let id = RowId::next(self.last, message.received, rand::random());
        self.last = Some(id);
        NewRow {
            account,
            epoch: self.epoch,
            id,
            message,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message_log::{IngressId, Purpose};

    fn id_at(writer: &mut LogWriter, received: u64) -> RowId {
        let account = BareJid::parse("romeo@montague.example").unwrap();
        let message = NewMessage {
            ingress: IngressId {
                session: 1,
                count: 1,
            },
            received,
            origin: None,
            with: account.to_jid(),
            purpose: Purpose::Archive,
            payload: "<message/>".into(),
        };
        writer.row(account, message).id
    }

    #[test]
    fn ids_rise_above_the_log_and_above_rows_that_were_not_stored() {
        let stored = RowId::next(None, 5000, 0);
        let mut writer = LogWriter::new(Fence::NONE, Some(stored));
        let first = id_at(&mut writer, 1000);
        writer.continue_after(Some(stored));
        let second = id_at(&mut writer, 1000);
        assert!(stored.order() < first.order() && first.order() < second.order());
        assert_ne!(first.salt(), second.salt());
        assert_eq!(id_at(&mut writer, 9000).time(), 9000);
    }
}

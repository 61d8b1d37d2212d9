//! Stores the badges and the positions, so that they outlast the account's unloading.

use std::collections::BTreeMap;

use prost::Message;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::{AccountRecord, AccountRecordWrite};

use super::Push;
use super::record::PositionRecord;
use super::rule::Rule;

/// The store's record kind.
pub(crate) const PUSH_PROGRESS: &str = "push_progress";

/// The positions are stored this long after a notification. Most devices have fetched their messages by then, and need no write.
pub(super) const POSITIONS_DELAY_MS: u64 = 60_000;

#[derive(Clone, PartialEq, Message)]
pub(super) struct ProgressRecord {
    /// The number of unread room messages, by the key of a device.
    #[prost(btree_map = "fixed64, uint64", tag = "1")]
    pub(super) badges: BTreeMap<u64, u64>,
    #[prost(message, repeated, tag = "2")]
    pub(super) positions: Vec<PositionRecord>,
}

impl VersionedRecord for ProgressRecord {
    const NAME: &'static str = "progress of push notifications";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        Ok(Self::decode(body)?)
    }
}

impl Push {
    /// Reads the stored record, when the account is loaded for the first time. An unreadable one counts as empty.
    pub(in crate::account) fn load(&mut self, records: &[AccountRecord]) {
        if let Some(record) = records.iter().find(|it| it.kind == PUSH_PROGRESS) {
            let record = ProgressRecord::from_record(&record.value).unwrap_or_default();
            self.state().badges.load(record.badges);
            self.state().rule.restore_positions(record.positions);
        }
    }

    /// Makes the write of the positions due now. Returns false if there is none, or it is due already.
    pub(in crate::account) fn hasten_write(&mut self) -> bool {
        let due = self.0.as_mut().and_then(|it| it.positions_due.as_mut());
        due.is_some_and(|it| std::mem::take(it) > 0)
    }

    /// The write that is due for the registered `devices`. `owes_chats` means that the account's own log has unconfirmed messages.
    pub(in crate::account) fn take_write(
        &mut self,
        devices: &[u64],
        owes_chats: bool,
        now: u64,
    ) -> Option<AccountRecordWrite> {
        let state = self.0.as_mut()?;
        let positions_are_due = state.positions_due.take_if(|it| *it <= now).is_some()
            && (owes_chats || state.rule.has_room_positions());
        if !positions_are_due && state.badges.deadline().is_none_or(|it| it > now) {
            return None;
        }
        state.badges.mark_stored(now);
        state.positions_due = None;
        // Only a notification that its service has taken counts.
        let mut taken = Rule {
            positions: state.rule.positions.clone(),
            ..Rule::default()
        };
        taken.retain_devices(|it| devices.contains(&it));
        for (device, notification) in state.outbox.iter() {
            for (_, position) in &notification.covers {
                taken.rewind(device, *position);
            }
        }
        let record = ProgressRecord {
            badges: state.badges.counts(),
            positions: taken.position_records(),
        };
        let (kind, name) = (PUSH_PROGRESS, String::new());
        Some(if record == ProgressRecord::default() {
            AccountRecordWrite::Remove { kind, name }
        } else {
            AccountRecordWrite::Put {
                kind,
                name,
                value: record.to_record(),
                terms: Vec::new(),
            }
        })
    }
}

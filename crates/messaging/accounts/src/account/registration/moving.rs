//! Tells an account's next node about the messages that were routed to a session while it moved.
//!
//! A moving session's own state is from the start of its move, so the account's other sessions carry the rest. Otherwise
//! it would miss each such message that another client confirms.

use std::collections::{BTreeMap, BTreeSet};

use rookery_delivery::SessionId;
use rookery_stanza::StoredMessageId;

use super::record::BacklogRecord;
use crate::account::Account;

impl Account {
    /// What has changed in the backlogs of the moving sessions, apart from `carrier`, since they were saved.
    pub(super) fn moving_backlogs(&self, carrier: SessionId) -> BTreeMap<u64, BacklogRecord> {
        let mut records = BTreeMap::<u64, BacklogRecord>::new();
        for session in self.sessions.iter().filter(|it| it.key.id != carrier) {
            let Some(backlog) = session.backlog.as_ref().filter(|_| session.suspended) else {
                continue;
            };
            let id = session.key.id.0;
            for (&row, &had) in &backlog.routed_rows {
                if had && !backlog.confirmed.contains(&row) {
                    records.entry(id).or_default().had.push(row.into());
                } else if backlog.is_after_suspension(row) {
                    records.entry(id).or_default().own.push(row.into());
                }
            }
        }
        records
    }

    /// Completes the backlogs of the sessions that were just `restored`. Returns the ids of the confirmed messages.
    pub(super) fn restore_moving_backlogs(
        &mut self,
        records: Vec<(u64, BacklogRecord)>,
        restored: &[SessionId],
    ) -> Vec<StoredMessageId> {
        let mut confirmed = Vec::new();
        for (id, BacklogRecord { own, had, .. }) in records {
            confirmed.extend(had.iter().copied().map(StoredMessageId::from));
            let session = self.sessions.get_mut(SessionId(id));
            let session = session.filter(|it| restored.contains(&it.key.id));
            let Some(backlog) = session.and_then(|it| it.backlog.as_mut()) else {
                continue;
            };
            for row in own.into_iter().chain(had).map(StoredMessageId::from) {
                // The session's own state decides about earlier messages: the record may be from a previous move.
                if backlog.is_after_suspension(row) {
                    backlog.routed_rows.entry(row).or_default();
                }
            }
        }
        confirmed
    }

    /// Removes from the backlogs of moving sessions the messages that another client has confirmed since they were
    /// saved. Returns their ids, which the caller must confirm in the message log before the account moves too.
    pub fn take_confirmed_by_others(&mut self) -> Vec<StoredMessageId> {
        self.take_confirmed_except(&BTreeSet::new())
    }

    /// Like [`Self::take_confirmed_by_others`], but leaves the messages that another session's state carries.
    pub fn take_uncarried_confirmations(&mut self) -> Vec<StoredMessageId> {
        if self.sessions.iter().any(|it| !it.suspended) {
            return Vec::new();
        }
        let backlogs = self.sessions.iter().flat_map(|it| &it.backlog);
        let carried = backlogs.flat_map(|it| &it.confirmed).copied().collect();
        self.take_confirmed_except(&carried)
    }

    fn take_confirmed_except(
        &mut self,
        carried: &BTreeSet<StoredMessageId>,
    ) -> Vec<StoredMessageId> {
        let mut rows = Vec::new();
        let moving = self.sessions.iter_mut().filter(|it| it.suspended);
        for backlog in moving.flat_map(|it| &mut it.backlog) {
            backlog.routed_rows.retain(|row, had| {
                let is_unsaved = *had && !backlog.confirmed.contains(row) && !carried.contains(row);
                rows.extend(is_unsaved.then_some(*row));
                !is_unsaved
            });
        }
        rows
    }
}

//! Tells an account's next node which messages in a moving session's backlog another client has confirmed.
//!
//! The message log must keep them until that session has them, and its own state is from the start of its move. So the
//! states of the account's other sessions carry their ids.

use std::collections::BTreeSet;

use rookery_stanza::StoredMessageId;

use crate::account::Account;

impl Account {
    /// The messages in the backlogs of moving sessions that were confirmed after the move began.
    pub(super) fn confirmed_during_moves(&self) -> impl Iterator<Item = StoredMessageId> {
        let moving = self.sessions.iter().filter(|it| it.suspended);
        moving.flat_map(|it| &it.backlog).flat_map(|backlog| {
            let rows = backlog.routed_rows.iter();
            rows.filter_map(|(row, had)| (*had && !backlog.confirmed.contains(row)).then_some(*row))
        })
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

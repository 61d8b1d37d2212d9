//! Tells an account's next node which messages in a moving session's backlog another client has confirmed.
//!
//! The message log must keep them until that session has them, and its own state is from the start of its move. So the
//! states of the account's other sessions carry their ids.

use std::collections::BTreeSet;

use rookery_stanza::StoredMessageId;

use crate::account::sessions::AccountSessions;

impl AccountSessions {
    /// The messages in the backlogs of moving sessions that were confirmed after the move began.
    pub(in crate::account) fn confirmed_during_moves(
        &self,
    ) -> impl Iterator<Item = StoredMessageId> {
        let moving = self.iter().filter(|it| it.suspended);
        moving.flat_map(|it| &it.inbox.backlog).flat_map(|backlog| {
            let rows = backlog.routed_rows.iter();
            rows.filter_map(|(row, had)| (*had && !backlog.confirmed.contains(row)).then_some(*row))
        })
    }

    /// Like [`Self::take_confirmed_except`], for the messages that no other session's state carries.
    pub(in crate::account) fn take_uncarried_confirmations(&mut self) -> Vec<StoredMessageId> {
        let of_closing = self.take_confirmed_of_closing();
        if !of_closing.is_empty() || self.iter().any(|it| !it.suspended) {
            return of_closing;
        }
        let backlogs = self.iter().flat_map(|it| &it.inbox.backlog);
        let carried = backlogs.flat_map(|it| &it.confirmed).copied().collect();
        self.take_confirmed_except(&carried)
    }

    /// Removes the confirmed messages that only closing sessions have yet to get. Their state may not reach the next node.
    fn take_confirmed_of_closing(&mut self) -> Vec<StoredMessageId> {
        let mut rows = BTreeSet::new();
        let closing = self.iter_mut().filter(|it| it.is_held());
        for backlog in closing.flat_map(|it| &mut it.inbox.backlog) {
            backlog.routed_rows.retain(|row, had| {
                rows.extend(had.then_some(*row));
                !*had
            });
        }
        rows.into_iter().filter(|it| !self.have_row(*it)).collect()
    }

    /// Removes from the backlogs of moving sessions the messages that another client has confirmed since they were saved.
    pub(in crate::account) fn take_confirmed_except(
        &mut self,
        carried: &BTreeSet<StoredMessageId>,
    ) -> Vec<StoredMessageId> {
        let mut rows = Vec::new();
        let moving = self.iter_mut().filter(|it| it.suspended);
        for backlog in moving.flat_map(|it| &mut it.inbox.backlog) {
            backlog.routed_rows.retain(|row, had| {
                let is_unsaved = *had && !backlog.confirmed.contains(row) && !carried.contains(row);
                rows.extend(is_unsaved.then_some(*row));
                !is_unsaved
            });
        }
        rows
    }
}

//! Gives each part of an account what it needs from the rest, and passes the parts' public questions on.

use std::collections::BTreeSet;

use rookery_delivery::SessionId;
use rookery_extension::AccountView;
use rookery_stanza::{Jid, Stanza, StoredMessageId};

use rookery_storage::message_log::MessageRow;

use super::contacts::ContactHandler;
use super::deliver::stored_message;
use super::effect::AccountInputOutcome;
use super::offline::{OfflineDelivery, UnackedMessageSummary};
use super::profile::{self, Profile};
use super::rooms::RoomFeeds;
use super::session::AccountSession;
use super::sessions::AccountSessions;
use super::{Account, AccountInputContext, CrashedSessionPresence, SharedAccountContext};

/// Borrows only the fields of a [`Profile`], so that a part can change meanwhile.
macro_rules! profile {
    ($account:ident) => {
        Profile {
            jid: &$account.jid,
            existence: $account.existence,
            access: &$account.access,
            feature_state: &$account.feature_state,
            epoch: $account.writer.epoch(),
        }
    };
}

impl Account {
    pub(super) fn offline(&mut self) -> OfflineDelivery<'_> {
        self.owed.with(&mut self.sessions)
    }

    pub(super) fn room_feeds(&mut self) -> RoomFeeds<'_> {
        RoomFeeds {
            rooms: &mut self.rooms,
            sessions: &mut self.sessions,
            profile: profile!(self),
            roster: self.contacts.roster(),
        }
    }

    /// The contacts, for work that involves no feature's actions.
    pub(super) fn contacts(&mut self) -> ContactHandler<'_> {
        (self.contacts).with(
            profile!(self),
            &mut self.sessions,
            &mut self.ingress,
            &mut self.iq_ids,
        )
    }

    /// Lets the contacts do some work, and then runs the actions that features have requested.
    pub(super) fn with_contacts<T>(
        &mut self,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
        work: impl FnOnce(&mut ContactHandler<'_>, &mut AccountInputOutcome) -> T,
    ) -> T {
        let mut contacts = self.contacts();
        let result = work(&mut contacts, step);
        for (orders, session) in contacts.into_orders() {
            self.run_orders(orders, session.as_ref(), cx, step);
        }
        result
    }

    /// The account, as features see it.
    #[inline]
    pub(super) fn view(&self, cx: &AccountInputContext<'_>) -> AccountView<'_> {
        profile!(self).view(self.contacts.roster(), &self.sessions, cx)
    }

    pub(super) fn is_archived(&self, cx: &AccountInputContext<'_>) -> bool {
        profile!(self).is_archived(cx)
    }

    pub(super) fn still_passes_filters(
        &self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        profile::still_passes_filters(stanza, self.view(cx), cx)
    }

    pub(super) fn hidden_from(
        &self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> Vec<SessionId> {
        profile::hidden_from(stanza, &self.sessions, self.view(cx), cx)
    }

    /// Whether `jid` may see the account's presence: a subscriber, or the account itself.
    pub(super) fn may_see(&self, jid: &Jid) -> bool {
        self.is_own(jid) || self.contacts.roster().is_subscriber(jid)
    }

    /// Delivers a page of the account's log.
    pub(super) fn deliver_page(
        &mut self,
        rows: Vec<MessageRow>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.owed.take_read_for_push() {
            self.note_unreported(&rows, cx);
            self.notify_devices(None, cx, step);
            return self.offline().read_next_page(step);
        }
        let (profile, roster) = (profile!(self), self.contacts.roster());
        let prepare = |row: &MessageRow, sessions: &AccountSessions| {
            stored_message(row, profile.view(roster, sessions, cx), cx)
        };
        self.owed
            .with(&mut self.sessions)
            .deliver_page(rows, cx, prepare, step);
    }

    /// Stores the positions in rooms that have moved.
    pub(super) fn store_room_positions(&mut self, step: &mut AccountInputOutcome) {
        step.write_records(&self.jid, self.rooms.take_writes(&self.sessions));
    }

    /// Takes over the current groups if no client can notice that. Returns false if the account needs a
    /// [`crate::AccountInput::GroupsChanged`].
    pub fn try_refresh_groups(&mut self, env: &SharedAccountContext) -> bool {
        self.contacts().try_refresh_groups(env)
    }

    /// Consumes an account that has panicked, and returns its sessions that have sent presence.
    pub fn into_lost_sessions(mut self) -> Vec<CrashedSessionPresence> {
        let crashed = |session: &mut AccountSession| {
            let (was_available, shared) = session.end_presence();
            let jid = session.key.jid.clone();
            (was_available || !shared.is_empty()).then_some(CrashedSessionPresence {
                jid,
                was_available,
                directed_recipients: shared,
            })
        };
        self.sessions.iter_mut().filter_map(crashed).collect()
    }

    /// The sessions whose one-to-one messages wait in the log, because their clients have too many unread.
    pub fn backlogged_sessions(&self) -> usize {
        self.sessions.iter().filter(|it| it.is_backlogged()).count()
    }

    /// Removes from the backlogs of moving sessions the messages that another client has confirmed since they were
    /// saved. Returns their ids, which the caller must confirm in the message log before the account moves too.
    pub fn take_confirmed_by_others(&mut self) -> Vec<StoredMessageId> {
        self.sessions.take_confirmed_except(&BTreeSet::new())
    }

    /// Like [`Self::take_confirmed_by_others`], but leaves the messages that another session's state carries.
    pub fn take_uncarried_confirmations(&mut self) -> Vec<StoredMessageId> {
        self.sessions.take_uncarried_confirmations()
    }

    /// Records delivery confirmations that could not be persisted, so that their messages are not delivered again.
    pub fn confirmations_failed(&mut self, rows: Vec<StoredMessageId>) {
        self.owed.confirmations_failed(rows);
    }

    /// Records that the delivery confirmations of these messages are now persisted.
    pub fn confirmations_persisted(&mut self, rows: &[StoredMessageId]) {
        self.owed.confirmations_persisted(rows);
    }

    /// Whether any delivery confirmation is not persisted yet.
    pub fn has_unpersisted_confirmations(&self) -> bool {
        self.owed.has_unpersisted_confirmations()
    }

    /// The ids of the messages whose delivery confirmation could not be written to the store, and must be retried.
    pub fn unpersisted_confirmations(&self) -> Vec<StoredMessageId> {
        self.owed.unpersisted_confirmations()
    }

    /// Records that a store job may append messages.
    pub(crate) fn record_append(&mut self) {
        self.owed.record_append();
    }

    /// Whether the message log is known to have no unconfirmed message.
    pub(crate) fn owes_nothing(&self) -> bool {
        self.owed.owes_nothing()
    }

    /// Sets the summary of the unconfirmed stored messages, as read from the message log.
    pub(crate) fn set_owed(&mut self, summary: UnackedMessageSummary) {
        self.owed.set_usage(&summary);
        self.unread.set_quiet(summary.quiet);
    }

    /// Whether the account has sessions, and its message log must be scanned for messages that none of them has.
    pub(crate) fn needs_offline_scan(&self) -> bool {
        self.owed.has_unclaimed() && !self.sessions.is_empty()
    }
}

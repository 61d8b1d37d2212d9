//! The stanzas that wait for a client that is behind. Each room and contact has its own queue, so that a busy room
//! delays no other.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use rookery_delivery::SessionDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, MessageType, PresenceType, StanzaType, StoredMessageId, ns};

use super::account_queue::{AccountLogPage, AccountQueue, ArchivedMessage, is_copied_chat_state};
use super::sender_queue::{ReleasedStanzas, RoomLogPage, SenderQueue};
use super::window::Volume;
use crate::client_state::is_chat_state;
use crate::stream_management::UnacknowledgedStanza;

/// The messages, presence and chat states that a session has yet to send to its client.
#[derive(Clone, Debug, Default)]
pub struct DeferredStanzas {
    pub(super) queues: BTreeMap<BareJid, SenderQueue>,
    /// Served before the other queues.
    pub(super) account: AccountQueue,
    /// The sender whose queue had the last turn.
    served: Option<BareJid>,
    bytes: usize,
}

/// The circumstances in which a stanza arrives.
pub(super) struct Deferral<'a> {
    /// Whether the client's window is full.
    pub(super) is_full: bool,
    /// Whether it has so much unread that one-to-one messages wait too.
    pub(super) is_far_behind: bool,
    /// Whether archived one-to-one messages may be left in the account's log.
    pub(super) has_archive: bool,
    /// In unix milliseconds.
    pub(super) now: u64,
    /// Whether the stored messages of this domain's rooms may be left in their logs.
    pub(super) has_log: &'a dyn Fn(&str) -> bool,
}

/// The next step of a client's catch-up.
#[derive(Debug)]
pub(super) enum CatchUpStep {
    Send(Vec<SessionDelivery>),
    /// Read the room's messages with these sort keys, for [`DeferredStanzas::take_page`].
    Read(BareJid, Range<u64>),
    /// The same for these messages of the account's archive.
    ReadAccount(Vec<ArchivedMessage>),
}

/// The result of a step that reads.
#[derive(Debug)]
pub(super) enum LogPage {
    Room(BareJid, RoomLogPage),
    Account(AccountLogPage),
}

impl LogPage {
    pub(super) fn messages(&self) -> usize {
        match self {
            Self::Room(_, page) => page.messages.len(),
            Self::Account(page) => page.0.len(),
        }
    }
}

impl DeferredStanzas {
    pub(super) fn from_queues(
        queues: BTreeMap<BareJid, SenderQueue>,
        account: AccountQueue,
    ) -> Self {
        Self {
            bytes: queues.values().map(SenderQueue::bytes).sum(),
            served: None,
            queues,
            account,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.account.is_empty()
    }

    /// The approximate size of the stanzas and positions.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.account.bytes()
    }

    /// The deferred stanzas that are in no log.
    pub(crate) fn copies(&self) -> impl Iterator<Item = &SessionDelivery> {
        let of_senders = self.queues.values().flat_map(SenderQueue::copies);
        self.account.copies().chain(of_senders)
    }

    /// The sort key of each room's first message that was left in its log.
    pub(crate) fn first_in_logs(&self) -> impl Iterator<Item = (&BareJid, u64)> {
        self.queues
            .iter()
            .filter_map(|(room, it)| Some((room, it.spans().next()?.start)))
    }

    /// The stored one-to-one messages and the MUC/Sub wrappers that the client has to confirm.
    pub(crate) fn owed_rows(&self) -> impl Iterator<Item = StoredMessageId> {
        let wrappers = self.queues.values().flat_map(SenderQueue::copies);
        self.account
            .owed_rows()
            .chain(wrappers.filter_map(|it| it.recovery.row()))
    }

    /// Defers the one-to-one messages and carbons that [`offer`](Self::offer) has `passed`, if they must wait, and
    /// returns them.
    pub(super) fn offer_to_account(
        &mut self,
        passed: &mut Vec<SessionDelivery>,
        deferral: &Deferral<'_>,
    ) -> Vec<SessionDelivery> {
        if self.account.is_empty() && !deferral.is_far_behind {
            return Vec::new();
        }
        // They would be outdated on arrival.
        passed.retain(|it| !is_copied_chat_state(it));
        // Copies alone would save no memory.
        let is_archived = |it| deferral.has_archive && ArchivedMessage::of(it).is_some();
        if self.account.is_empty() && !passed.iter().any(is_archived) {
            return Vec::new();
        }
        let taken: Vec<_> = passed
            .extract_if(.., |it| AccountQueue::takes(it))
            .collect();
        for delivery in taken.iter().cloned() {
            let sent = deferral.now;
            (self.account).offer(
                UnacknowledgedStanza { delivery, sent },
                deferral.has_archive,
            );
        }
        taken
    }

    /// Defers a stanza and returns true, or adds it to `passed`.
    ///
    /// A stanza that cannot wait takes its sender's queue along, to keep their order (RFC 6120 §10.1). It overtakes only
    /// a queue that needs a room's log, so that requests to that room are answered meanwhile.
    pub(super) fn offer(
        &mut self,
        delivery: &SessionDelivery,
        deferral: &Deferral<'_>,
        passed: &mut Vec<SessionDelivery>,
    ) -> bool {
        let Some(from) = &delivery.stanza.from else {
            passed.push(delivery.clone());
            return false;
        };
        let sender = from.bare();
        let queue = self.queues.get(&sender);
        // The confirmation of a MUC/Sub wrapper covers all earlier messages of its room.
        let must_follow = is_wrapper(delivery) && queue.is_some_and(SenderQueue::needs_log);
        if must_follow || can_wait(delivery) && (deferral.is_full || queue.is_some()) {
            let row = StanzaId::row_of_room(&delivery.stanza).filter(|_| !must_follow);
            let row = row.filter(|_| (deferral.has_log)(from.domain()));
            self.change(&sender, |queue| match row {
                Some(row) => queue.push_stored(from, row.order()),
                None => queue.push_copy(UnacknowledgedStanza {
                    delivery: delivery.clone(),
                    sent: deferral.now,
                }),
            });
            return true;
        }
        if queue.is_some_and(|it| !it.needs_log()) {
            let mut all = ReleasedStanzas::unlimited();
            self.change(&sender, |queue| {
                if delivery.stanza.has("body", ns::CLIENT) {
                    queue.remove_chat_state(from, MessageType::Chat);
                }
                queue.release(RoomLogPage::default(), &mut all);
            });
            passed.append(&mut all.batch);
        }
        passed.push(delivery.clone());
        false
    }

    /// Gives the queues their turns until `limit` is reached or one needs its room's log. `None` if all are empty.
    pub(super) fn next_step(&mut self, limit: Volume) -> Option<CatchUpStep> {
        let mut released = ReleasedStanzas::up_to(limit);
        self.account
            .release(AccountLogPage::default(), &mut released);
        if !self.account.is_empty() {
            return Some(if released.batch.is_empty() {
                CatchUpStep::ReadAccount(self.account.next_read(limit.stanzas))
            } else {
                CatchUpStep::Send(released.batch)
            });
        }
        while let Some((sender, queue)) = self.next_queue().filter(|_| !released.is_full()) {
            let sender = sender.clone();
            match queue.next_read() {
                Some(_) if !released.batch.is_empty() => break,
                Some(orders) => {
                    self.served = Some(sender.clone());
                    return Some(CatchUpStep::Read(sender, orders));
                }
                None => self.change(&sender, |it| {
                    it.release(RoomLogPage::default(), &mut released);
                }),
            }
            self.served = Some(sender);
        }
        (!released.batch.is_empty()).then_some(CatchUpStep::Send(released.batch))
    }

    /// Returns the next stanzas of a room or of the account, given a page of its log.
    pub(super) fn take_page(&mut self, page: LogPage, limit: Volume) -> Vec<SessionDelivery> {
        let mut released = ReleasedStanzas::up_to(limit);
        match page {
            LogPage::Room(room, page) => self.change(&room, |it| it.release(page, &mut released)),
            LogPage::Account(page) => self.account.release(page, &mut released),
        }
        released.batch
    }

    fn next_queue(&self) -> Option<(&BareJid, &SenderQueue)> {
        let after = (self.served.as_ref()).map_or(Bound::Unbounded, Bound::Excluded);
        let mut later = self.queues.range::<BareJid, _>((after, Bound::Unbounded));
        later.next().or_else(|| self.queues.first_key_value())
    }

    fn change(&mut self, sender: &BareJid, change: impl FnOnce(&mut SenderQueue)) {
        let queue = self.queues.entry(sender.clone()).or_default();
        self.bytes -= queue.bytes();
        change(queue);
        if queue.is_empty() {
            self.queues.remove(sender);
        } else {
            self.bytes += queue.bytes();
        }
    }
}

fn is_wrapper(delivery: &SessionDelivery) -> bool {
    delivery
        .recovery
        .row()
        .is_some_and(|it| it.room_position().is_some())
}

fn can_wait(delivery: &SessionDelivery) -> bool {
    let is_deferrable = match delivery.stanza.kind {
        StanzaType::Message(MessageType::Groupchat)
        | StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => true,
        StanzaType::Message(MessageType::Chat) => is_chat_state(delivery.stanza.names()),
        _ => false,
    };
    is_deferrable && delivery.recovery.row().is_none()
}

//! Passes a room's archived messages on to its followers, and keeps the progress record until they have them.

use std::collections::BTreeMap;

use rookery_delivery::{InFlightCounter, RoutedPayload, RoutedStanzas, WeakInFlightCounter};
use rookery_stanza::payload::mucsub::EventNode;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId};
use rookery_storage::AccountRecordWrite;

use super::{LoadedRoom, RoomActionAfterWrite, RoomWritesAndActions};
use crate::progress::RoomDeliveryProgress;
use crate::room::followers::PublishedMessage;
use crate::room::record::RoomDeliveryProgressRecord;
use crate::room::{CopyHolders, SubscriberEvent, is_mention_notification};

/// A room's output for its followers.
#[derive(Debug)]
pub(crate) enum FollowerOutput {
    Message(PublishedMessage),
    Event(SubscriberEvent),
    /// An update for one account, if that is on this server.
    Update(Stanza),
    Bounced(BareJid, StoredMessageId),
    Refused,
}

#[derive(Debug, Default)]
pub(super) struct PublishingState {
    /// The sort key of the newest broadcast message.
    pub(super) newest: u64,
    /// The sort key of the last message that was repeated after loading.
    repeated: Option<u64>,
    /// The messages that wait for the store.
    pub(super) unwritten: usize,
    /// Whether the next write creates the progress record.
    pub(super) begins_progress: bool,
    /// Whether the positions of [`LoadedRoom::owed`] differ from the stored ones.
    pub(super) has_new_positions: bool,
    /// The recipients of the mention notification for the next message.
    pub(super) notified: Vec<Jid>,
    /// The message whose notification is about to be sent.
    pub(super) notified_of: Option<StoredMessageId>,
    /// See [`CopyHolders::in_flight`].
    notifications: Vec<(StoredMessageId, WeakInFlightCounter)>,
}

impl LoadedRoom {
    /// Notes a message that is about to be appended.
    pub(super) fn begin_publishing(&mut self) {
        self.publishing.unwritten += 1;
        self.room.has_log = true;
        if self.room.followers() > 0 {
            self.keep_progress();
        }
    }

    /// Tracks the mention notification among a step's stanzas until the local accounts have stored it.
    pub(crate) fn track_notification(
        &mut self,
        sent: &mut [RoutedStanzas],
        is_remote: impl Fn(&Jid) -> bool,
    ) {
        let Some(row) = self.publishing.notified_of.take() else {
            return;
        };
        let counter = InFlightCounter::default();
        for routed in sent {
            if let RoutedPayload::Many(stanza, to) = &routed.content
                && is_mention_notification(stanza)
                && !to.iter().any(&is_remote)
            {
                routed.permit = routed.permit.take().map(|it| it.counted_on(&counter));
            }
        }
        let notifications = &mut self.publishing.notifications;
        notifications.retain(|(_, it)| !it.is_drained());
        notifications.push((row, counter.downgrade()));
    }

    pub(crate) fn copy_holders(&self) -> CopyHolders {
        let mut holders = self.room.copy_holders();
        holders.in_flight.clone_from(&self.publishing.notifications);
        holders
    }

    /// The sort key of the newest message that the followers may get.
    pub(crate) fn newest_published(&self) -> u64 {
        self.publishing.newest
    }

    /// The positions of the subscribers on other servers that are behind. They are stored with the room's progress.
    pub(crate) fn owed(&self) -> &BTreeMap<String, u64> {
        &self.room.checkpoint.owed
    }

    pub(crate) fn set_owed(&mut self, subscriber: &BareJid, position: Option<u64>) {
        if self.owed().get(subscriber.as_str()).copied() == position {
            return;
        }
        self.keep_progress();
        self.publishing.has_new_positions = true;
        let owed = &mut self.room.checkpoint.owed;
        match position {
            Some(position) => owed.insert(subscriber.to_string(), position),
            None => owed.remove(subscriber.as_str()),
        };
    }

    fn keep_progress(&mut self) {
        if !self.room.tracks_progress() {
            let settled_until = self.room_time.saturating_sub(1);
            self.room.checkpoint = RoomDeliveryProgressRecord {
                settled_until,
                ..RoomDeliveryProgressRecord::default()
            };
            self.progress = RoomDeliveryProgress::new(settled_until);
            self.publishing.begins_progress = true;
        }
        self.room.is_publishing = true;
    }

    /// Removes an empty room's progress record once the followers have all messages.
    pub(super) fn end_publishing(&mut self, step: &mut RoomWritesAndActions) {
        if self.room.is_publishing
            && self.publishing.unwritten == 0
            && self.owed().is_empty()
            && self.progress.is_settled()
        {
            self.room.is_publishing = false;
            if !self.room.tracks_progress() {
                let (kind, name) = (RoomDeliveryProgressRecord::KIND, String::new());
                step.write
                    .records
                    .push(AccountRecordWrite::Remove { kind, name });
            }
        }
    }

    /// Publishes a groupchat message, which has its stanza id if it is archived as `row`.
    pub(super) fn publish(
        &mut self,
        stanza: &Stanza,
        row: Option<StoredMessageId>,
    ) -> Option<RoomActionAfterWrite> {
        let Some(row) = row else {
            let event =
                self.room
                    .event(EventNode::of_message(stanza), |_| true, || stanza.clone())?;
            return Some(RoomActionAfterWrite::Followers(FollowerOutput::Event(
                event,
            )));
        };
        // A sender's node may repeat an older message. Its predecessor is unknown, so subscribers will read the log.
        let previous = self.publishing.newest.min(row.order().saturating_sub(1));
        self.publishing.newest = self.publishing.newest.max(row.order());
        self.published(stanza, row, previous)
    }

    /// Publishes the next of the messages that the room's previous home may not have delivered.
    pub(super) fn republish(&mut self, stanza: &Stanza) -> Option<RoomActionAfterWrite> {
        let row = StanzaId::row_of_room(stanza)?;
        let previous = self.publishing.repeated.replace(row.order());
        self.published(
            stanza,
            row,
            previous.unwrap_or(row.order().saturating_sub(1)),
        )
    }

    fn published(
        &mut self,
        stanza: &Stanza,
        row: StoredMessageId,
        previous: u64,
    ) -> Option<RoomActionAfterWrite> {
        let notified = std::mem::take(&mut self.publishing.notified);
        let message = || PublishedMessage {
            stanza: stanza.clone(),
            row,
            previous,
            is_repeated: self.publishing.repeated == Some(row.order()),
            notified,
        };
        self.room
            .access
            .followers
            .has_readers(row.order())
            .then(|| RoomActionAfterWrite::Followers(FollowerOutput::Message(message())))
    }
}

//! The I/O-free part of a room's actor. It timestamps the room's stanzas, and records how far their
//! delivery has progressed.
//!
//! Handling a stanza or another event yields a `RoomWritesAndActions`, called `step` in the code:
//! store writes, and the stanzas to send once those writes are durable.
//!
//! The timestamps (`room_time`) are unix milliseconds, made strictly increasing.

mod changes;
mod effects;
mod publishing;

use rookery_delivery::RoomChange;
use rookery_homes::ActorInputOutcome as _;
use rookery_stanza::{Jid, Stanza, StanzaDedupId, StoredMessageId};
use rookery_storage::AccountRecordWrite;

use crate::progress::{RoomDeliveryProgress, RoomInFlight};
use crate::room::{
    CopyHolders, DeletedAuthor, HistoryMessage, MessageErasureRequest, MessageRetraction,
    ModerationRequest, Room, RoomArchiveEntry, RoomEffect, RoomInputOutcome,
};
pub(crate) use publishing::FollowerOutput;

/// Maximum lead of a room's stanza timestamps over the clock, in milliseconds. A burst of stanzas causes such a lead,
/// because each stanza gets a timestamp at least 1 ms after the previous one.
const MAX_CLOCK_LEAD_MS: u64 = 10_000;

/// A busy room stores its delivery progress after this many messages, so that few need resending after a crash.
const CHECKPOINT_MESSAGES: usize = 100;

/// A loaded room, with the state needed to store its changes and to track which of its stanzas were delivered.
#[derive(Debug)]
pub(crate) struct LoadedRoom {
    pub(crate) room: Room,
    /// The room is not in the store yet.
    is_new: bool,
    /// Timestamp of the last stanza that the room handled. Each stanza gets a unique timestamp, so
    /// the room can tell whether a client joined before or after a given message.
    room_time: u64,
    /// Archive id up to which all of the room's messages have been sent to the occupants.
    newest_sent: Option<StoredMessageId>,
    /// Archive id of the newest message in the room's last store write.
    newest_written: Option<StoredMessageId>,
    /// Id of this cluster node, which changes on restart. It is stored with the room, so that other
    /// nodes can see which node hosts the room.
    holder: u64,
    progress: RoomDeliveryProgress,
    /// The same for the messages to occupants outside this server's hosts.
    remote_progress: RoomDeliveryProgress,
    /// Number of messages archived since the room last stored its delivery progress.
    messages_since_checkpoint: usize,
    publishing: publishing::PublishingState,
}

/// The store writes that a room must make for one stanza or other event, and the actions to perform
/// once the writes are durable.
#[derive(Debug, Default)]
pub(crate) struct RoomWritesAndActions {
    write: RoomStoreWrite,
    /// When the room handled the stanza that caused these writes and actions, in unix milliseconds. `None` if no stanza
    /// caused them.
    time: Option<u64>,
    /// Whether these writes include a groupchat message to which the store has yet to assign an archive id.
    awaits_row: bool,
    row: Option<StoredMessageId>,
    /// Whether the room must wait for these writes to be stored before it handles the next stanza
    /// or event.
    pub(crate) ends_batch: bool,
    pub(crate) destroys_room: bool,
    /// Whether a defence against spam has refused the stanza.
    pub(crate) refuses_spam: bool,
    /// Whether the stanza was to create a room, and is refused because its sender has too many.
    pub(crate) exceeds_room_limit: bool,
    effects: Vec<RoomEffect>,
    /// The events for the hooks; empty if none are wanted.
    changes: Vec<RoomChange>,
}

/// A room loaded from the store.
#[derive(Debug)]
pub(crate) struct StoredRoomState {
    pub(crate) room: Room,
    /// All stanzas that the room sent up to this timestamp were delivered. Occupants may have
    /// missed later ones.
    pub(crate) unsettled_after: u64,
    /// Archived messages whose delivery was not confirmed before the room was unloaded. They are resent to occupants.
    pub(crate) messages_to_resend: Vec<HistoryMessage>,
    /// Archive id of the room's newest stored message.
    pub(crate) newest: Option<StoredMessageId>,
}

/// A room's changes that are written to the store together, in this order: retractions, messages,
/// records. If any part fails, the room is reloaded.
#[derive(Debug, Default)]
pub(crate) struct RoomStoreWrite {
    /// Whether this write must first create the room in the store.
    pub(crate) creates: bool,
    /// Whether the progress record must be written before the messages, because the room had none.
    pub(crate) begins_progress: bool,
    pub(crate) records: Vec<AccountRecordWrite>,
    pub(crate) messages: Vec<PendingArchiveMessage>,
    pub(crate) retractions: Vec<MessageRetraction>,
    /// The accounts from which the retractions, or a requested destruction, take their copies.
    pub(crate) holders: CopyHolders,
    /// Whether this write deletes the room from the store.
    pub(crate) destroys: bool,
}

/// A message that is waiting to be appended to the room's archive.
#[derive(Debug)]
pub(crate) struct PendingArchiveMessage {
    pub(crate) append: RoomArchiveEntry,
    pub(crate) ingress: Option<StanzaDedupId>,
    /// When the room received the message, in unix milliseconds.
    pub(crate) received: u64,
}

/// A stanza to send, or an archive operation to start, after the room's changes have been stored.
#[derive(Debug)]
pub(crate) enum RoomActionAfterWrite {
    One(Stanza),
    Many(Stanza, Vec<Jid>),
    /// An archive (MAM) query to answer.
    Archive(Stanza, ArchiveView),
    OptionsIgnored(Vec<String>),
    Moderate(MessageRetraction, Box<ModerationRequest>),
    Erase(Box<MessageErasureRequest>),
    EraseDeleted(DeletedAuthor),
    Clear(StoredMessageId),
    CheckSession(Jid),
    Followers(FollowerOutput),
}

/// The part of a room's archive that a requester may see.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ArchiveView {
    pub(crate) sees_jids: bool,
    /// The time of the last message, in unix milliseconds, because the requester may be removed while the query waits for
    /// the store. `None` if the archive is off.
    pub(crate) until: Option<u64>,
}

// === impl RoomWritesAndActions ===

impl RoomWritesAndActions {
    /// The number of recipients of its broadcasts, and the number of its error replies.
    pub(crate) fn recipients_and_errors(&self) -> (usize, usize) {
        self.effects
            .iter()
            .fold((0, 0), |(recipients, errors), effect| match effect {
                RoomEffect::FanOut(_, to)
                | RoomEffect::Reflect { to, .. }
                | RoomEffect::NotifyAbsent(_, to) => (recipients + to.len(), errors),
                RoomEffect::Send(stanza) if stanza.is_error() => (recipients, errors + 1),
                _ => (recipients, errors),
            })
    }

    /// Creates a value with no store writes, whose only action is to send `stanza`, if there is one.
    pub(crate) fn reply(stanza: Option<Stanza>) -> Self {
        Self {
            effects: stanza.map(RoomEffect::Send).into_iter().collect(),
            ..Self::default()
        }
    }

    /// Extracts the stanza that was passed to [`Self::reply`]. Writes, broadcasts and other actions are discarded.
    pub(crate) fn into_replies(self) -> impl Iterator<Item = Stanza> {
        self.effects.into_iter().filter_map(|effect| match effect {
            RoomEffect::Send(stanza) => Some(stanza),
            _ => None,
        })
    }
}

impl rookery_homes::ActorInputOutcome for RoomWritesAndActions {
    fn has_writes(&self) -> bool {
        !self.write.messages.is_empty() || !self.only_appends()
    }

    fn only_appends(&self) -> bool {
        self.write.records.is_empty() && self.write.retractions.is_empty() && !self.write.destroys
    }

    fn ends_batch(&self) -> bool {
        self.ends_batch
    }

    fn sends(&self) -> bool {
        !self.effects.is_empty()
    }
}

// === impl LoadedRoom ===

impl LoadedRoom {
    /// Creates the actor's state for a room. `holder` is the non-zero id of this cluster node; it
    /// is stored with the room to show which node hosts it.
    pub(crate) fn new(room: Room, is_new: bool, holder: u64) -> Self {
        Self {
            progress: RoomDeliveryProgress::new(room.checkpoint.settled_until),
            remote_progress: RoomDeliveryProgress::new(room.checkpoint.remote_settled_until),
            holder,
            messages_since_checkpoint: 0,
            publishing: publishing::PublishingState::default(),
            room,
            is_new,
            room_time: 0,
            newest_sent: None,
            newest_written: None,
        }
    }

    /// Restores a room that was loaded from the store. Removes the clients in `gone`, whose sessions have ended, and
    /// resends the stanzas that the room's previous node may not have delivered.
    pub(crate) fn reopened(
        stored: StoredRoomState,
        gone: &[Jid],
        holder: u64,
    ) -> (Self, Vec<RoomWritesAndActions>) {
        let StoredRoomState {
            room,
            unsettled_after,
            messages_to_resend: repeated,
            newest,
        } = stored;
        let said = repeated.last().map_or(0, |past| past.received);
        let mut home = Self {
            room_time: room
                .latest_join_time()
                .max(said)
                .max(StoredMessageId::from_halves(room.access.followers.latest_change(), 0).time())
                .max(newest.map_or(0, StoredMessageId::time))
                .max(room.checkpoint.settled_until),
            newest_sent: newest,
            ..Self::new(room, false, holder)
        };
        home.room.has_log = newest.is_some();
        home.publishing.newest = newest.map_or(0, StoredMessageId::order);
        if let Some(destruction) = home.room.finish_destruction() {
            let step = home.wrap_step(destruction);
            return (home, vec![step]);
        }
        // First record in the store that this cluster node hosts the room. If the room moves again, its next node waits
        // for this one to unload it, instead of resending stanzas that are still in flight.
        let mut claim = RoomWritesAndActions::default();
        if home.room.tracks_progress() && !home.holds_checkpoint() {
            home.write_checkpoint(holder, &mut claim);
            claim.ends_batch = true;
        }
        let mut forgotten = home
            .room
            .remove_deleted_accounts(newest.map_or(0, StoredMessageId::time));
        home.room.cancel_scheduled_erasure(&mut forgotten);
        home.room.apply_current_rules(&mut forgotten);
        home.room.remove_former_followers(&mut forgotten);
        if forgotten.destroys {
            let step = home.wrap_step(forgotten);
            return (home, vec![step]);
        }
        let mut steps = vec![claim, home.wrap_step(forgotten)];
        steps.extend(home.remove_lost_clients(gone));
        let entered = home.room.replay_joins(unsettled_after);
        steps.push(home.wrap_step(entered));
        let again = home.room.resend_messages(repeated);
        let mut replay = home.wrap_step(again);
        replay.time = Some(home.room_time);
        steps.push(replay);
        (home, steps)
    }

    /// Whether the room has sent stanzas whose delivery is not yet recorded in the store.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.publishing.has_new_positions
            || self.holds_checkpoint()
                && (self.room.is_publishing
                    || self.room.checkpoint.settled_until != self.progress.sent_until())
    }

    /// Whether the room tracks its progress and is recorded as hosted by this cluster node.
    pub(crate) fn holds_checkpoint(&self) -> bool {
        self.room.tracks_progress() && self.room.checkpoint.holder == self.holder
    }

    /// Whether all stanzas that the room has sent have been delivered.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.progress.is_settled()
    }

    /// Builds the write that records the time up to which all of the room's stanzas were delivered.
    ///
    /// With `is_last`, it also records that this node no longer hosts the room, so the next node need not wait for it.
    pub(crate) fn checkpoint(&mut self, is_last: bool) -> RoomWritesAndActions {
        let is_quiet = std::mem::take(&mut self.messages_since_checkpoint) == 0;
        let mut step = RoomWritesAndActions::default();
        let settled_until = if self.room.has_saved_occupant {
            self.room.checkpoint.settled_until
        } else {
            self.progress.settled_until()
        };
        let remote_settled_until = self.remote_progress.settled_until();
        if is_quiet || is_last {
            self.end_publishing(&mut step);
        }
        let has_new_positions = std::mem::take(&mut self.publishing.has_new_positions);
        if has_new_positions && self.room.tracks_progress()
            || self.holds_checkpoint()
                && (is_last || settled_until != self.room.checkpoint.settled_until)
        {
            self.room.checkpoint.settled_until = settled_until;
            self.room.checkpoint.remote_settled_until = remote_settled_until;
            self.write_checkpoint(if is_last { 0 } else { self.holder }, &mut step);
        }
        step
    }

    fn write_checkpoint(&mut self, holder: u64, into: &mut RoomWritesAndActions) {
        let checkpoint = &mut self.room.checkpoint;
        (checkpoint.occupants, checkpoint.holder) = (1, holder);
        let mut step = RoomInputOutcome::default();
        self.room.write_checkpoint(self.room_time, &mut step);
        into.write.records.append(&mut step.records);
    }

    /// Removes these clients from the room, because their sessions have ended.
    pub(crate) fn remove_lost_clients(&mut self, clients: &[Jid]) -> Vec<RoomWritesAndActions> {
        let lose = |client| {
            let mut step = RoomInputOutcome::default();
            self.room.remove_lost_client(client, &mut step);
            self.wrap_step(step)
        };
        clients.iter().map(lose).collect()
    }

    /// Timestamps a stanza and passes it to the room. Returns the resulting writes and actions.
    pub(crate) fn handle(
        &mut self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        now: u64,
    ) -> RoomWritesAndActions {
        let now = self.advance_room_time(now);
        let decided = self.room.handle(stanza, ingress, now);
        let mut step = self.wrap_step(decided);
        step.time = Some(now);
        for message in &mut step.write.messages {
            message.ingress = ingress;
        }
        step
    }

    /// Returns the timestamp for the next stanza: the current time, but at least 1 ms after the
    /// previous timestamp. Falls back to the current time if the clock was set far back.
    fn advance_room_time(&mut self, now: u64) -> u64 {
        let next = self.room_time + 1;
        self.room_time = if next > now + MAX_CLOCK_LEAD_MS {
            now
        } else {
            next.max(now)
        };
        self.room_time
    }

    /// Converts the output of the `Room` state machine into store writes and actions. Periodically adds a write that
    /// records up to when the room's stanzas were delivered.
    pub(crate) fn wrap_step(&mut self, decided: RoomInputOutcome) -> RoomWritesAndActions {
        if decided.append.is_some() {
            self.begin_publishing();
        }
        let message = decided.append.map(|append| PendingArchiveMessage {
            append,
            ingress: None,
            received: self.room_time,
        });
        let mut step = RoomWritesAndActions {
            write: RoomStoreWrite {
                records: decided.records,
                messages: message.into_iter().collect(),
                retractions: decided.retraction.into_iter().collect(),
                destroys: decided.destroys,
                ..RoomStoreWrite::default()
            },
            ends_batch: decided.destroys || decided.ends_subscription || decided.is_correction,
            refuses_spam: decided.refuses_spam,
            destroys_room: decided.destroys,
            effects: decided.effects,
            ..RoomWritesAndActions::default()
        };
        // Before sending anything, record in the store that this node hosts the room. If the room
        // moves, the new node then waits for this node to unload it.
        if (step.has_writes() || step.sends())
            && self.room.tracks_progress()
            && !self.holds_checkpoint()
        {
            self.write_checkpoint(self.holder, &mut step);
        }
        self.messages_since_checkpoint += step.write.messages.len();
        if self.messages_since_checkpoint >= CHECKPOINT_MESSAGES {
            let mut checkpoint = self.checkpoint(false);
            step.write.records.append(&mut checkpoint.write.records);
        }
        step
    }

    /// Merges the room's pending writes in `steps` into a single store write.
    pub(crate) fn write(&mut self, steps: Vec<&mut RoomWritesAndActions>) -> RoomStoreWrite {
        let mut all = RoomStoreWrite {
            creates: std::mem::take(&mut self.is_new),
            begins_progress: std::mem::take(&mut self.publishing.begins_progress),
            ..RoomStoreWrite::default()
        };
        for step in steps {
            let mut write = std::mem::take(&mut step.write);
            step.awaits_row = !write.messages.is_empty();
            all.records.append(&mut write.records);
            all.messages.append(&mut write.messages);
            all.retractions.append(&mut write.retractions);
            all.destroys |= write.destroys;
        }
        // A temporary room that ends by itself takes nothing back.
        if !all.retractions.is_empty()
            || self.room.checkpoint.destroyed.is_some() && self.room.has_log
        {
            all.holders = self.copy_holders();
        }
        all
    }

    /// Records that the store has completed the writes in `steps`. `rows` are the archive ids of the written messages.
    pub(crate) fn written(
        &mut self,
        steps: Vec<&mut RoomWritesAndActions>,
        rows: &[StoredMessageId],
    ) {
        // The room broadcasts the messages of one store write before it starts the next. So the messages of the
        // previous write have been sent by now.
        self.newest_sent = self.newest_sent.max(self.newest_written);
        self.newest_written = rows.iter().max().copied();
        for (step, row) in steps.into_iter().filter(|step| step.awaits_row).zip(rows) {
            step.row = Some(*row);
        }
    }

    /// Returns the stanzas to send and the archive operations to start for `step`. Call it after the store has
    /// completed the writes of `step`.
    ///
    /// Also returns the room's counters of in-flight stanzas. Each sent stanza must hold a clone until delivery;
    /// otherwise the room considers the stanza delivered and does not resend it after a crash.
    pub(crate) fn perform(
        &mut self,
        step: RoomWritesAndActions,
        now: u64,
    ) -> (Vec<RoomActionAfterWrite>, RoomInFlight) {
        let mut out = Vec::new();
        self.publishing.unwritten -= usize::from(step.awaits_row);
        for effect in step.effects {
            self.apply_effect(effect, step.row, now, &mut out);
        }
        let in_flight = RoomInFlight {
            all: self.progress.track_send(step.time).clone(),
            remote: self.remote_progress.track_send(step.time).clone(),
        };
        (out, in_flight)
    }

    /// For tests: performs the actions in `steps` at once, as if the store had given their messages the ids in `rows`.
    #[cfg(test)]
    pub(crate) fn run(
        &mut self,
        mut steps: Vec<RoomWritesAndActions>,
        rows: &[StoredMessageId],
        now: u64,
    ) -> Vec<RoomActionAfterWrite> {
        if steps.iter().any(RoomWritesAndActions::has_writes) {
            self.write(steps.iter_mut().collect());
            self.written(steps.iter_mut().collect(), rows);
        }
        let effects = steps.into_iter().map(|step| self.perform(step, now).0);
        effects.flatten().collect()
    }
}

#[cfg(test)]
mod tests;

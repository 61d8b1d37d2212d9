//! Wraps a room with timestamps and delivery checkpoints, without I/O. Each input yields a step, whose writes are
//! stored before its stanzas are sent.
//!
//! *Room time* is the timestamp that the room gives each stanza: unix milliseconds, made strictly increasing.

use rookery_delivery::InFlight;
use rookery_homes::Step as _;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{IngressId, Jid, RowId, Stanza};
use rookery_storage::DataWrite;

use crate::progress::FanOutProgress;
use crate::room::record::OccupiedRecord;
use crate::room::{Append, Effect, Erasure, HistoryMessage, Moderation, Retraction, Room, Step};

/// How far the timestamps that a room assigns to stanzas may run ahead of the clock, in milliseconds.
const MAX_CLOCK_LEAD_MS: u64 = 10_000;

/// A busy room writes a checkpoint after this many messages, which keeps the replay after a crash short.
const CHECKPOINT_MESSAGES: usize = 100;

/// A loaded room, with the state needed to store its changes and to track which of its stanzas were delivered.
#[derive(Debug)]
pub(crate) struct RoomHome {
    pub(crate) room: Room,
    /// The room is not in the store yet.
    is_new: bool,
    /// Timestamp of the last handled stanza. No two stanzas get the same one, so comparing it with join times shows
    /// who was present for each message.
    last: u64,
    /// Archive id of the newest message that, like all earlier ones, has been sent to all occupants.
    newest: Option<RowId>,
    /// Archive id of the newest message in the last write to the store.
    said: Option<RowId>,
    /// Id of this node process. Checkpoints record it, to show which process is sending for the room.
    holder: u64,
    progress: FanOutProgress,
    /// Messages appended since the last checkpoint.
    unchecked: usize,
}

/// The store writes that one input to a room causes, and the actions to perform once they are durable.
#[derive(Debug, Default)]
pub(crate) struct RoomStep {
    write: RoomWrite,
    /// Timestamp up to which the room has sent everything, once this step has been performed.
    time: Option<u64>,
    /// Whether this step's message is being written, and is waiting for the store to assign its archive id.
    awaits_row: bool,
    row: Option<RowId>,
    /// No further input is handled until this step is written.
    ends_batch: bool,
    pub(crate) ends_room: bool,
    then: Vec<Effect>,
}

/// A room loaded from the store.
#[derive(Debug)]
pub(crate) struct LoadedRoom {
    pub(crate) room: Room,
    /// Timestamp of the last checkpoint. Occupants may have missed stanzas that the room sent after it.
    pub(crate) unsettled_after: u64,
    /// The archived messages since the last checkpoint, which are resent to the occupants.
    pub(crate) repeated: Vec<HistoryMessage>,
    /// Archive id of the room's newest stored message.
    pub(crate) newest: Option<RowId>,
}

/// One write to the store: first the retractions, then the messages, then the records. If any part fails, the room is
/// reloaded.
#[derive(Debug, Default)]
pub(crate) struct RoomWrite {
    /// Whether this write must first create the room in the store.
    pub(crate) creates: bool,
    pub(crate) records: Vec<DataWrite>,
    pub(crate) messages: Vec<PendingMessage>,
    pub(crate) retractions: Vec<Retraction>,
    /// Whether this write deletes the room from the store.
    pub(crate) destroys: bool,
}

/// A message that is waiting to be appended to the room's archive.
#[derive(Debug)]
pub(crate) struct PendingMessage {
    pub(crate) append: Append,
    pub(crate) ingress: Option<IngressId>,
    /// When the room received the message, in unix milliseconds.
    pub(crate) received: u64,
}

/// An output of the room, ready to be carried out.
#[derive(Debug)]
pub(crate) enum RoomOutput {
    One(Stanza),
    Many(Stanza, Vec<Jid>),
    /// An archive request, and whether the requester may see real JIDs.
    Archive(Stanza, bool),
    Moderate(Retraction, Box<Moderation>),
    Erase(Box<Erasure>),
}

// === impl RoomStep ===

impl RoomStep {
    /// A step that sends this stanza, if there is one, and writes nothing.
    pub(crate) fn reply(stanza: Option<Stanza>) -> Self {
        Self {
            then: stanza.map(Effect::Send).into_iter().collect(),
            ..Self::default()
        }
    }

    /// Extracts the stanzas of a step built by [`Self::reply`].
    pub(crate) fn into_replies(self) -> impl Iterator<Item = Stanza> {
        self.then.into_iter().filter_map(|effect| match effect {
            Effect::Send(stanza) => Some(stanza),
            _ => None,
        })
    }
}

impl rookery_homes::Step for RoomStep {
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
        !self.then.is_empty()
    }
}

// === impl RoomHome ===

impl RoomHome {
    /// Wraps a room. `holder` is the non-zero id of this node process, which is recorded in checkpoints.
    pub(crate) fn new(room: Room, is_new: bool, holder: u64) -> Self {
        Self {
            progress: FanOutProgress::new(room.checkpoint.settled_until),
            holder,
            unchecked: 0,
            room,
            is_new,
            last: 0,
            newest: None,
            said: None,
        }
    }

    /// Reopens a room: removes the `gone` clients, and resends what its former home may not have delivered.
    pub(crate) fn reopened(stored: LoadedRoom, gone: &[Jid], holder: u64) -> (Self, Vec<RoomStep>) {
        let LoadedRoom {
            room,
            unsettled_after,
            repeated,
            newest,
        } = stored;
        let said = repeated.last().map_or(0, |past| past.received);
        let mut home = Self {
            last: room
                .last_entered()
                .max(said)
                .max(room.checkpoint.settled_until),
            newest,
            ..Self::new(room, false, holder)
        };
        // Store a checkpoint that names this node before handling any stanza. Otherwise the room's next home could
        // find no holder, skip waiting for this one, and resend the stanza.
        let mut claim = RoomStep::default();
        if home.room.occupants() > 0 && !home.is_held() {
            home.write_checkpoint(holder, &mut claim);
            claim.ends_batch = true;
        }
        let forgotten = home.room.forget_removed();
        let mut steps = vec![claim, home.take(forgotten)];
        steps.extend(home.lose(gone));
        let entered = home.room.replay_joins(unsettled_after);
        steps.push(home.take(entered));
        let again = home.room.repeat(repeated);
        let mut replay = home.take(again);
        replay.time = Some(home.last);
        steps.push(replay);
        (home, steps)
    }

    /// Whether the room has sent stanzas that the stored checkpoint does not cover yet.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.is_held() && self.room.checkpoint.settled_until != self.progress.sent_until()
    }

    /// Whether the room is occupied and its checkpoint names this node process as the one that sends for it.
    pub(crate) fn is_held(&self) -> bool {
        self.room.occupants() > 0 && self.room.checkpoint.holder == self.holder
    }

    /// Whether every stanza that the room has sent has been handed to its recipients.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.progress.is_settled()
    }

    /// Builds the step that stores up to which time all stanzas were delivered. `is_last` also releases the room, so
    /// that its next home need not wait for this one.
    pub(crate) fn checkpoint(&mut self, is_last: bool) -> RoomStep {
        self.unchecked = 0;
        let (settled_until, mut step) = (self.progress.settled_until(), RoomStep::default());
        if self.is_held() && (is_last || settled_until != self.room.checkpoint.settled_until) {
            self.room.checkpoint.settled_until = settled_until;
            self.write_checkpoint(if is_last { 0 } else { self.holder }, &mut step);
        }
        step
    }

    fn write_checkpoint(&mut self, holder: u64, into: &mut RoomStep) {
        let checkpoint = &mut self.room.checkpoint;
        (checkpoint.occupants, checkpoint.holder) = (1, holder);
        let mut step = Step::default();
        step.put_with(
            OccupiedRecord::KIND,
            "",
            checkpoint,
            vec![OccupiedRecord::term()],
        );
        into.write.records.append(&mut step.records);
    }

    /// Removes clients whose sessions have ended from the room.
    pub(crate) fn lose(&mut self, clients: &[Jid]) -> Vec<RoomStep> {
        let lose = |client| {
            let mut step = Step::default();
            self.room.lost(client, &mut step);
            self.take(step)
        };
        clients.iter().map(lose).collect()
    }

    /// Timestamps a stanza and passes it to the room. Returns the resulting writes and actions.
    pub(crate) fn handle(
        &mut self,
        stanza: Stanza,
        ingress: Option<IngressId>,
        now: u64,
    ) -> RoomStep {
        let now = self.tick(now);
        let session = ingress.map_or(0, |ingress| ingress.session);
        let decided = self.room.handle(stanza, session, now);
        let mut step = self.take(decided);
        step.time = Some(now);
        for message in &mut step.write.messages {
            message.ingress = ingress;
        }
        step
    }

    /// Returns the timestamp for the next stanza. Timestamps increase strictly, unless the clock was set back.
    fn tick(&mut self, now: u64) -> u64 {
        let next = self.last + 1;
        self.last = if next > now + MAX_CLOCK_LEAD_MS {
            now
        } else {
            next.max(now)
        };
        self.last
    }

    /// Converts a result of the room's state machine into a step of the home, and adds a checkpoint if one is due.
    pub(crate) fn take(&mut self, decided: Step) -> RoomStep {
        let message = decided.append.map(|append| PendingMessage {
            append,
            ingress: None,
            received: self.last,
        });
        let mut step = RoomStep {
            write: RoomWrite {
                creates: false,
                records: decided.records,
                messages: message.into_iter().collect(),
                retractions: decided.retraction.into_iter().collect(),
                destroys: decided.destroys,
            },
            ends_batch: decided.destroys,
            ends_room: decided.destroys,
            then: decided.then,
            ..RoomStep::default()
        };
        // Store a checkpoint that names this node before sending anything, so that the room's next home waits for this
        // one to finish.
        if (step.has_writes() || step.sends()) && self.room.occupants() > 0 && !self.is_held() {
            self.write_checkpoint(self.holder, &mut step);
        }
        self.unchecked += step.write.messages.len();
        if self.unchecked >= CHECKPOINT_MESSAGES {
            let mut checkpoint = self.checkpoint(false);
            step.write.records.append(&mut checkpoint.write.records);
        }
        step
    }

    /// Merges the writes of these steps into one.
    pub(crate) fn write(&mut self, steps: Vec<&mut RoomStep>) -> RoomWrite {
        let mut all = RoomWrite {
            creates: std::mem::take(&mut self.is_new),
            ..RoomWrite::default()
        };
        for step in steps {
            let mut write = std::mem::take(&mut step.write);
            step.awaits_row = !write.messages.is_empty();
            all.records.append(&mut write.records);
            all.messages.append(&mut write.messages);
            all.retractions.append(&mut write.retractions);
            all.destroys |= write.destroys;
        }
        all
    }

    /// Records that the write of these steps is durable. `rows` are the archive ids assigned to the written messages.
    pub(crate) fn written(&mut self, steps: Vec<&mut RoomStep>, rows: &[RowId]) {
        // The messages of the previous write have been sent by now.
        self.newest = self.newest.max(self.said);
        self.said = rows.iter().max().copied();
        for (step, row) in steps.into_iter().filter(|step| step.awaits_row).zip(rows) {
            step.row = Some(*row);
        }
    }

    /// Returns the output of a step whose writes are durable, and a delivery tracker. The caller must attach the
    /// tracker to every stanza that it sends, so that checkpoints wait for their delivery.
    pub(crate) fn perform(&mut self, step: RoomStep, now: u64) -> (Vec<RoomOutput>, &InFlight) {
        let mut out = Vec::new();
        for effect in step.then {
            self.carry_out(effect, step.row, now, &mut out);
        }
        (out, self.progress.send(step.time))
    }

    /// Writes and performs steps at once, as if the store had assigned these ids to their messages.
    #[cfg(test)]
    pub(crate) fn run(
        &mut self,
        mut steps: Vec<RoomStep>,
        rows: &[RowId],
        now: u64,
    ) -> Vec<RoomOutput> {
        if steps.iter().any(RoomStep::has_writes) {
            self.write(steps.iter_mut().collect());
            self.written(steps.iter_mut().collect(), rows);
        }
        let effects = steps.into_iter().map(|step| self.perform(step, now).0);
        effects.flatten().collect()
    }

    fn carry_out(
        &mut self,
        effect: Effect,
        row: Option<RowId>,
        now: u64,
        out: &mut Vec<RoomOutput>,
    ) {
        match effect {
            Effect::Send(stanza) => out.push(RoomOutput::One(stanza)),
            Effect::Fan(stanza, to) => out.push(RoomOutput::Many(stanza, to)),
            Effect::Reflect {
                mut stanza,
                mut to,
                mut is_history,
            } => {
                if let Some(row) = row.filter(|row| Some(*row) <= self.newest) {
                    // The sender resent this message after a crash, and the occupants already got it from the replay.
                    // Reflect it only to sender clients that rejoined later, which the replay missed.
                    (to, is_history) = (self.room.rejoined_senders(&stanza, row.time()), false);
                    if to.is_empty() {
                        return;
                    }
                }
                if let Some(row) = row {
                    StanzaId::add(&mut stanza, row, self.room.jid());
                }
                if is_history {
                    self.room.remember(stanza.clone(), now);
                }
                out.push(RoomOutput::Many(stanza, to));
            }
            Effect::Forward(mut stanza, to) => {
                if let Some(row) = row {
                    StanzaId::add(&mut stanza, row, self.room.jid());
                }
                out.push(RoomOutput::Many(self.room.mention(&stanza, now), to));
            }
            Effect::History(to, wanted) => {
                let earlier = self.room.earlier(wanted).into_iter();
                out.extend(earlier.map(|stanza| RoomOutput::One(stanza.with_to(to.clone()))));
            }
            Effect::Archive { request, sees_jids } => {
                out.push(RoomOutput::Archive(request, sees_jids));
            }
            Effect::Moderate(retraction, moderation) => {
                out.push(RoomOutput::Moderate(retraction, moderation));
            }
            Effect::Erase(erasure) => out.push(RoomOutput::Erase(erasure)),
        }
    }
}

#[cfg(test)]
mod tests;

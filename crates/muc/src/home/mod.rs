//! Adds room time and checkpoints to a room, without I/O. Turns inputs into steps, which are written and then
//! performed.

use rookery_delivery::InFlight;
use rookery_homes::Step as _;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{IngressId, Jid, RowId, Stanza};
use rookery_storage::DataWrite;

use crate::progress::FanOutProgress;
use crate::room::record::OccupiedRecord;
use crate::room::{Append, Effect, Erasure, HistoryMessage, Moderation, Retraction, Room, Step};

/// How far a room's time may be ahead of the clock, in milliseconds.
const MAX_CLOCK_LEAD_MS: u64 = 10_000;

/// A busy room writes a checkpoint after this many messages, which keeps the replay after a crash short.
const CHECKPOINT_MESSAGES: usize = 100;

/// An open room.
#[derive(Debug)]
pub(crate) struct RoomHome {
    pub(crate) room: Room,
    /// The room is not in the store yet.
    is_new: bool,
    /// Room time of the last stanza. No two get the same time, so it is clear who was present for each message.
    last: u64,
    /// The newest message that, like all before it, has been sent to all occupants.
    newest: Option<RowId>,
    /// The newest message of the last write.
    said: Option<RowId>,
    /// The run id of this node, which is written into checkpoints.
    holder: u64,
    progress: FanOutProgress,
    /// Messages appended since the last checkpoint.
    unchecked: usize,
}

/// The writes and effects of one input.
#[derive(Debug, Default)]
pub(crate) struct RoomStep {
    write: RoomWrite,
    /// The room time up to which everything is sent once its effects are.
    time: Option<u64>,
    /// The step's message is part of a write in progress.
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
    /// The room time after which its occupants may have missed something.
    pub(crate) unsettled_after: u64,
    /// The messages since then.
    pub(crate) repeated: Vec<HistoryMessage>,
    /// The newest message of its log.
    pub(crate) newest: Option<RowId>,
}

/// One write to the store: first the retractions, then the messages, then the records. If any part fails, the room is reloaded.
#[derive(Debug, Default)]
pub(crate) struct RoomWrite {
    /// The room is new.
    pub(crate) creates: bool,
    pub(crate) records: Vec<DataWrite>,
    pub(crate) messages: Vec<PendingMessage>,
    pub(crate) retractions: Vec<Retraction>,
    /// The room is to be deleted.
    pub(crate) destroys: bool,
}

/// A message for the log.
#[derive(Debug)]
pub(crate) struct PendingMessage {
    pub(crate) append: Append,
    pub(crate) ingress: Option<IngressId>,
    /// When the room received it, in unix milliseconds.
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
    /// `holder` names this run of the node, and is not 0.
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
        // Record this home as holder before it handles a stanza. A successor that checked earlier would not wait for
        // it, and would resend that stanza.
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

    /// Whether the store has an older checkpoint than it could have, now or when the fan-out is settled.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.is_held() && self.room.checkpoint.settled_until != self.progress.sent_until()
    }

    /// Whether the stored checkpoint names this home as the holder.
    pub(crate) fn is_held(&self) -> bool {
        self.room.occupants() > 0 && self.room.checkpoint.holder == self.holder
    }

    /// Whether everything sent has been handed to its recipients.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.progress.is_settled()
    }

    /// Stores how far the fan-out is settled. With `is_last`, the next home need not wait for this one.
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

    /// Removes the occupants of clients that are gone.
    pub(crate) fn lose(&mut self, clients: &[Jid]) -> Vec<RoomStep> {
        let lose = |client| {
            let mut step = Step::default();
            self.room.lost(client, &mut step);
            self.take(step)
        };
        clients.iter().map(lose).collect()
    }

    /// Handles a stanza.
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

    /// Advances the room time. It increases strictly, unless the clock was set back.
    fn tick(&mut self, now: u64) -> u64 {
        let next = self.last + 1;
        self.last = if next > now + MAX_CLOCK_LEAD_MS {
            now
        } else {
            next.max(now)
        };
        self.last
    }

    /// Wraps a step of the room, and adds checkpoints to it.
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
        // Record this home as holder before it sends anything, so that the next home waits for it.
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

    /// Records that the write of these steps is durable. `rows` are the ids of its messages.
    pub(crate) fn written(&mut self, steps: Vec<&mut RoomStep>, rows: &[RowId]) {
        // The messages of the previous write have been sent by now.
        self.newest = self.newest.max(self.said);
        self.said = rows.iter().max().copied();
        for (step, row) in steps.into_iter().filter(|step| step.awaits_row).zip(rows) {
            step.row = Some(*row);
        }
    }

    /// Returns the effects of a durable step. Their permits must be counted in the second result until they are
    /// settled.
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
                    // It was resent after a crash, and has been replayed. But the crash may have lost its sender's
                    // join.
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

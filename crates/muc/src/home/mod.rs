//! The home of a room, without I/O: stanzas come one after the other, and nothing that depends on a write leaves before the store
//! has confirmed it. Writes are made one at a time; what comes meanwhile is in the next one.

use std::collections::VecDeque;

use rookery_delivery::{InFlight, Permit, Source};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{IngressId, Jid, Kind, RowId, Stanza};
use rookery_storage::DataWrite;
use rookery_telemetry::Span;

use crate::progress::Progress;
use crate::room::record::OccupiedRecord;
use crate::room::{Append, Effect, Erasure, Past, Retraction, Room, Step};

/// How far a room's time may be ahead of the clock, in milliseconds.
const MOST_AHEAD: u64 = 10_000;

/// A busy room writes a checkpoint after so many messages, which keeps the replay after a crash short.
const CHECKPOINT_MESSAGES: usize = 100;

/// A room with its store.
#[derive(Debug)]
pub(crate) struct RoomHome {
    pub(crate) room: Room,
    pending: VecDeque<Pending>,
    /// What the next write is made of.
    next: Write,
    /// The number of the next write.
    number: u64,
    is_writing: bool,
    is_destroyed: bool,
    /// When the last stanza came. No two come at one time, so that it is clear who was there when something was said.
    last: u64,
    /// The newest message that everybody was told of, with those before it.
    newest: Option<RowId>,
    /// The newest one of the last write.
    said: Option<RowId>,
    /// What this home writes into checkpoints: the run of its node.
    holder: u64,
    progress: Progress,
    /// Messages appended since the last checkpoint.
    unchecked: usize,
}

/// What came, and what is to be done for it when its write is durable.
#[derive(Debug)]
struct Pending {
    cause: Cause,
    /// The room time up to which everything is sent once its effects are.
    time: Option<u64>,
    /// The write that it waits for.
    write: Option<u64>,
    /// Its message is the one of that write with this index.
    message: Option<usize>,
    row: Option<RowId>,
    then: Vec<Effect>,
}

/// A room as it was read.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) room: Room,
    /// The room time after which its occupants may have missed something.
    pub(crate) unsettled_after: u64,
    /// The messages since then.
    pub(crate) repeated: Vec<Past>,
    /// The newest message of its log.
    pub(crate) newest: Option<RowId>,
}

/// Who caused something.
#[derive(Debug, Default)]
pub(crate) struct Cause {
    /// What he sent.
    pub(crate) stanza: Option<Stanza>,
    /// What it is recognised by if it comes once more.
    pub(crate) ingress: Option<IngressId>,
    /// His credit.
    pub(crate) permit: Option<Permit>,
    /// The outbox that it came from.
    pub(crate) source: Source,
}

/// What is to be written: first the messages, then the records. If a part fails, the room is read again.
#[derive(Debug, Default)]
pub(crate) struct Write {
    /// The room is new.
    pub(crate) creates: bool,
    pub(crate) records: Vec<DataWrite>,
    pub(crate) messages: Vec<Said>,
    /// The room is over.
    pub(crate) destroys: bool,
}

/// A message for the log.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) append: Append,
    pub(crate) ingress: Option<IngressId>,
    /// When it came, in unix milliseconds.
    pub(crate) received: u64,
}

/// What leaves the room.
#[derive(Debug)]
pub(crate) enum Out {
    One(Stanza),
    Many(Stanza, Vec<Jid>),
    /// A request to the archive, and whether the asker sees who occupants are.
    Archive(Stanza, bool),
    Retract(Retraction),
    Erase(Box<Erasure>),
    /// All that came of a stanza is on its way, and is to be counted as in flight until it is settled.
    Done(Option<Kind>, Option<Permit>, InFlight),
}

// === impl RoomHome ===

impl RoomHome {
    /// `holder` names this run of the node, and is not 0.
    pub(crate) fn new(room: Room, is_new: bool, holder: u64) -> Self {
        let next = Write {
            creates: is_new,
            ..Write::default()
        };
        Self {
            progress: Progress::new(room.checkpoint.settled_until),
            holder,
            unchecked: 0,
            room,
            pending: VecDeque::new(),
            next,
            number: 0,
            is_writing: false,
            is_destroyed: false,
            last: 0,
            newest: None,
            said: None,
        }
    }

    /// A room goes on without the clients that are gone, and resends what its former home may not have delivered.
    pub(crate) fn reopened(stored: Stored, gone: &[Jid], holder: u64) -> Self {
        let Stored {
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
        if home.room.occupants() > 0 && !home.is_held() {
            home.write_checkpoint(holder);
        }
        let forgotten = home.room.forget_removed();
        home.take(Cause::default(), forgotten);
        home.lose(gone);
        let entered = home.room.repeat_entering(unsettled_after);
        home.take(Cause::default(), entered);
        let again = home.room.repeat(repeated);
        home.take_at(Some(home.last), Cause::default(), again);
        home
    }

    /// Whether the store has an older checkpoint than it could have, now or when the fan-out is settled.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.is_held() && self.room.checkpoint.settled_until != self.progress.sent_until()
    }

    /// Whether the store says that this home may be sending.
    pub(crate) fn is_held(&self) -> bool {
        self.room.occupants() > 0 && self.room.checkpoint.holder == self.holder
    }

    /// Whether every recipient has been handed everything.
    pub(crate) fn is_settled(&mut self) -> bool {
        self.progress.is_settled()
    }

    /// Stores how far the fan-out is settled. With `is_last`, the next home need not wait for this one.
    pub(crate) fn checkpoint(&mut self, is_last: bool) {
        self.unchecked = 0;
        let settled_until = self.progress.settled_until();
        if self.is_held() && (is_last || settled_until != self.room.checkpoint.settled_until) {
            self.room.checkpoint.settled_until = settled_until;
            self.write_checkpoint(if is_last { 0 } else { self.holder });
        }
    }

    fn write_checkpoint(&mut self, holder: u64) {
        let checkpoint = &mut self.room.checkpoint;
        (checkpoint.occupants, checkpoint.holder) = (1, holder);
        let mut step = Step::default();
        step.put_with(
            OccupiedRecord::KIND,
            "",
            checkpoint,
            vec![OccupiedRecord::term()],
        );
        self.next.records.append(&mut step.records);
    }

    /// These clients are gone.
    pub(crate) fn lose(&mut self, clients: &[Jid]) {
        for client in clients {
            let mut step = Step::default();
            self.room.lost(client, &mut step);
            self.take(Cause::default(), step);
        }
    }

    /// Takes a stanza.
    pub(crate) fn handle(&mut self, cause: Cause, now: u64) {
        if let Some(stanza) = cause.stanza.clone() {
            let now = self.tick(now);
            let session = cause.ingress.map_or(0, |ingress| ingress.session);
            let step = self.room.handle(stanza, session, now);
            self.take_at(Some(now), cause, step);
        }
    }

    /// When something comes: later than all that came before, unless the clock was set back.
    fn tick(&mut self, now: u64) -> u64 {
        let next = self.last + 1;
        self.last = if next > now + MOST_AHEAD {
            now
        } else {
            next.max(now)
        };
        self.last
    }

    /// Takes what the room has decided on.
    pub(crate) fn take(&mut self, cause: Cause, step: Step) {
        self.take_at(None, cause, step);
    }

    fn take_at(&mut self, time: Option<u64>, cause: Cause, mut step: Step) {
        let mut writes = !step.records.is_empty() || step.append.is_some() || step.destroys;
        self.next.records.append(&mut step.records);
        // Before this home sends anything, the store says so: the next one waits for it then.
        if (writes || !step.then.is_empty()) && self.room.occupants() > 0 && !self.is_held() {
            self.write_checkpoint(self.holder);
            writes = true;
        }
        self.unchecked += usize::from(step.append.is_some());
        if self.unchecked >= CHECKPOINT_MESSAGES {
            self.checkpoint(false);
        }
        let message = step.append.map(|append| {
            self.next.messages.push(Said {
                append,
                ingress: cause.ingress,
                received: self.last,
            });
            self.next.messages.len() - 1
        });
        self.next.destroys |= step.destroys;
        self.is_destroyed |= step.destroys;
        self.pending.push_back(Pending {
            cause,
            time,
            write: writes.then_some(self.number),
            message,
            row: None,
            then: step.then,
        });
    }

    /// What is to be written now.
    pub(crate) fn write(&mut self) -> Option<Write> {
        let next = &self.next;
        let is_something = !next.records.is_empty() || !next.messages.is_empty() || next.destroys;
        if self.is_writing || !is_something {
            return None;
        }
        self.is_writing = true;
        self.number += 1;
        Some(std::mem::take(&mut self.next))
    }

    /// The write is durable. Its messages have these ids.
    pub(crate) fn written(&mut self, rows: &[RowId]) {
        // What was written before has been said by now.
        self.newest = self.newest.max(self.said);
        self.said = rows.iter().max().copied();
        self.is_writing = false;
        let written = self.number.checked_sub(1);
        for pending in self.pending.iter_mut().filter(|it| it.write == written) {
            pending.write = None;
            pending.row = pending.message.and_then(|at| rows.get(at).copied());
        }
    }

    /// What may leave, in order.
    pub(crate) fn ready(&mut self, now: u64) -> Vec<Out> {
        let mut out = Vec::new();
        while self.pending.front().is_some_and(|it| it.write.is_none())
            && let Some(Pending {
                cause,
                time,
                row,
                then,
                ..
            }) = self.pending.pop_front()
        {
            for effect in then {
                self.carry_out(effect, row, now, &mut out);
            }
            let kind = cause.stanza.map(|stanza| stanza.kind);
            out.push(Out::Done(
                kind,
                cause.permit,
                self.progress.send(time).clone(),
            ));
        }
        out
    }

    fn carry_out(&mut self, effect: Effect, row: Option<RowId>, now: u64, out: &mut Vec<Out>) {
        match effect {
            Effect::Send(stanza) => out.push(Out::One(stanza)),
            Effect::Fan(stanza, to) => out.push(Out::Many(stanza, to)),
            Effect::Reflect {
                mut stanza,
                to,
                is_history,
            } => {
                if row.is_some() && row <= self.newest {
                    return; // It came once more, and was said before.
                }
                if let Some(row) = row {
                    StanzaId::add(&mut stanza, row, self.room.jid());
                }
                if is_history {
                    self.room.remember(stanza.clone(), now);
                }
                out.push(Out::Many(stanza, to));
            }
            Effect::Forward(mut stanza, to) => {
                if let Some(row) = row {
                    StanzaId::add(&mut stanza, row, self.room.jid());
                }
                out.push(Out::Many(self.room.mention(&stanza, now), to));
            }
            Effect::History(to, wanted) => {
                let earlier = self.room.earlier(wanted).into_iter();
                out.extend(earlier.map(|stanza| Out::One(stanza.with_to(to.clone()))));
            }
            Effect::Archive { request, sees_jids } => out.push(Out::Archive(request, sees_jids)),
            Effect::Retract(retraction) => out.push(Out::Retract(retraction)),
            Effect::Erase(erasure) => out.push(Out::Erase(erasure)),
        }
    }

    /// The span of what waits for a write, if it is traced.
    pub(crate) fn span(&self) -> Option<&Span> {
        let mut pending = self.pending.iter().filter(|it| it.write.is_some());
        pending.find_map(|pending| pending.cause.permit.as_ref()?.span())
    }

    /// Whether nothing waits.
    pub(crate) fn is_idle(&self) -> bool {
        self.pending.is_empty() && !self.is_writing && self.next.records.is_empty()
    }

    /// Whether the room is over.
    pub(crate) fn is_destroyed(&self) -> bool {
        self.is_destroyed
    }

    /// What had not been done when a write failed: all of it.
    pub(crate) fn undone(self) -> impl Iterator<Item = Cause> {
        self.pending.into_iter().map(|pending| pending.cause)
    }
}

#[cfg(test)]
mod tests;

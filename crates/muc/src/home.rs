//! The home of a room, without I/O: stanzas come one after the other, and nothing that depends on a write leaves before the store
//! has confirmed it. Writes are made one at a time; what comes meanwhile is in the next one.

use std::collections::VecDeque;

use rookery_delivery::{Permit, Source};
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{IngressId, Jid, Kind, RowId, Stanza};
use rookery_storage::DataWrite;
use rookery_telemetry::Span;

use crate::room::{Append, Effect, Erasure, Past, Retraction, Room, Step};

/// How far a room's time may be ahead of the clock, in milliseconds.
const MOST_AHEAD: u64 = 10_000;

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
}

/// What came, and what is to be done for it when its write is durable.
#[derive(Debug)]
struct Pending {
    cause: Cause,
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
    /// What was said there in the last moments.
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
    /// All that came of a stanza is on its way.
    Done(Option<Kind>, Option<Permit>),
}

// === impl RoomHome ===

impl RoomHome {
    pub(crate) fn new(room: Room, is_new: bool) -> Self {
        let next = Write {
            creates: is_new,
            ..Write::default()
        };
        Self {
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

    /// A room goes on without the clients that are gone. What was said last is said once more: not everybody may have heard it.
    pub(crate) fn reopened(stored: Stored, gone: &[Jid], now: u64) -> Self {
        let Stored {
            room,
            repeated,
            newest,
        } = stored;
        let said = repeated.last().map_or(0, |past| past.received);
        let mut home = Self {
            last: room.last_entered().max(said),
            newest,
            ..Self::new(room, false)
        };
        let forgotten = home.room.forget_removed();
        home.take(Cause::default(), forgotten);
        home.lose(gone);
        let entered = home.room.repeat_entering(now);
        home.take(Cause::default(), entered);
        let again = home.room.repeat(repeated);
        home.take(Cause::default(), again);
        home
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
            self.take(cause, step);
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
    pub(crate) fn take(&mut self, cause: Cause, mut step: Step) {
        let writes = !step.records.is_empty() || step.append.is_some() || step.destroys;
        self.next.records.append(&mut step.records);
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
                cause, row, then, ..
            }) = self.pending.pop_front()
        {
            for effect in then {
                self.carry_out(effect, row, now, &mut out);
            }
            let kind = cause.stanza.map(|stanza| stanza.kind);
            out.push(Out::Done(kind, cause.permit));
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
        self.pending.is_empty() && !self.is_writing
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
mod tests {
    use std::sync::Arc;

    use rookery_lifecycle::Settings;
    use rookery_stanza::BareJid;
    use rookery_xml::{Limits, StreamNamespaces};

    use super::*;
    use crate::config::Config;
    use crate::room::Rules;

    const ROOM: &str = "hall@rooms.example";

    fn stanza(from: &str, xml: &str) -> Stanza {
        let namespaces = StreamNamespaces::with_default(rookery_stanza::ns::CLIENT);
        let stanza = Stanza::parse(xml.to_owned().into(), &namespaces, &Limits::default()).unwrap();
        stanza.with_from(Jid::parse(from).unwrap())
    }

    fn comes(home: &mut RoomHome, from: &str, xml: &str, now: u64) {
        let cause = Cause {
            stanza: Some(stanza(from, xml)),
            ..Cause::default()
        };
        home.handle(cause, now);
    }

    fn enters(home: &mut RoomHome, name: &str, now: u64) {
        let join = format!(
            "<presence to='{ROOM}/{name}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        );
        comes(home, &format!("{name}@users.example/x"), &join, now);
    }

    fn says(home: &mut RoomHome, name: &str, now: u64) {
        let message = format!("<message to='{ROOM}' type='groupchat'><body>hello</body></message>");
        comes(home, &format!("{name}@users.example/x"), &message, now);
    }

    fn new_home() -> RoomHome {
        let rules = Rules {
            config: Settings::new(Config {
                most_occupants: 100,
                most_affiliations: 100,
                ..Config::default()
            }),
            secret: vec![7; 32],
        };
        let room = Room::new(BareJid::parse(ROOM).unwrap(), Arc::new(rules));
        RoomHome::new(room, true)
    }

    /// Everything that waits is written, and leaves: who gets a message or a presence.
    fn heard(home: &mut RoomHome, rows: &[RowId]) -> Vec<(Kind, String)> {
        while home.write().is_some() {
            home.written(rows);
        }
        let mut heard = Vec::new();
        for out in home.ready(2_000) {
            match out {
                Out::One(stanza) => {
                    let to = stanza.to.as_ref().map(ToString::to_string);
                    heard.push((stanza.kind, to.unwrap_or_default()));
                }
                Out::Many(stanza, to) => {
                    heard.extend(to.iter().map(|to| (stanza.kind, to.to_string())));
                }
                _ => {}
            }
        }
        heard
    }

    /// The room as the next home has it.
    fn reopened(home: RoomHome, repeated: Vec<Past>, newest: u64, now: u64) -> RoomHome {
        let stored = Stored {
            room: home.room,
            repeated,
            newest: Some(RowId::from_halves(newest, 1)),
        };
        RoomHome::reopened(stored, &[], now)
    }

    #[test]
    fn whoever_enters_after_a_message_in_the_same_millisecond_does_not_hear_it_again() {
        let mut home = new_home();
        enters(&mut home, "romeo", 1_000);
        says(&mut home, "romeo", 1_000);
        let said = home.next.messages[0].received;
        enters(&mut home, "juliet", 1_000);
        heard(&mut home, &[RowId::from_halves(5, 1)]);
        let message = format!("<message to='{ROOM}' type='groupchat'><body>hello</body></message>");
        let past = Past {
            stanza: stanza(ROOM, &message),
            received: said,
        };
        let mut next = reopened(home, vec![past], 5, 100_000);
        let heard = heard(&mut next, &[]);
        assert!(
            matches!(&heard[..], [(Kind::Message(_), to)] if to == "romeo@users.example/x"),
            "{heard:?}"
        );
    }

    #[test]
    fn a_message_that_comes_once_more_is_not_said_behind_newer_ones() {
        let mut home = new_home();
        enters(&mut home, "romeo", 1_000);
        heard(&mut home, &[]);
        let mut next = reopened(home, Vec::new(), 9, 100_000);
        says(&mut next, "romeo", 100_000);
        assert_eq!(heard(&mut next, &[RowId::from_halves(7, 1)]), []);
        says(&mut next, "romeo", 100_001);
        assert_eq!(heard(&mut next, &[RowId::from_halves(10, 1)]).len(), 1);
    }

    #[test]
    fn who_entered_just_before_the_home_fell_is_welcomed_by_the_next_one() {
        let mut home = new_home();
        enters(&mut home, "romeo", 1_000);
        heard(&mut home, &[]);
        let of = |heard: Vec<(Kind, String)>| {
            heard
                .into_iter()
                .filter(|(kind, _)| matches!(kind, Kind::Presence(_)))
                .count()
        };
        let mut next = reopened(home, Vec::new(), 1, 3_000);
        assert_eq!(of(heard(&mut next, &[])), 1, "his own presence");
        let mut later = reopened(next, Vec::new(), 1, 60_000);
        assert_eq!(of(heard(&mut later, &[])), 0);
    }
}

//! What the server promises, checked whenever something leaves it, and at the end.
//!
//! * P1: a message that `<a h/>` counted for its sender is in the hands of a client of its recipient or owed, or in his
//!   archive when no more could wait for him, or its sender was told that it could not be; it has one id for ever, each
//!   client gets it once, and none again that has said that it has it.
//! * P3: what one session sends to one account, whether to its bare or a full JID, is in the log, and is seen by each
//!   session, in the order in which it was sent; whatever comes to a session, comes in the order of the log.
//! * P4: each message is accounted for, and each request gets one answer.
//! * P7: what waits for a session is bounded.
//! * Whoever is in a room hears all that is said there, once and in the order of its archive, and whoever speaks hears himself or an error
//!   (see [`rooms`]).
//! * Pubsub, the remote domain and the component lose nothing and keep the order (see [`services`]).
//! * Each other client that wants copies gets one (XEP-0280), and clients are called for what waits (XEP-0357).
//!
//! A comment that starts with "Exception" marks an exception that `docs/architecture/guarantees.md` states.
//!
//! They know of the server what its ports hear: sessions say what they want of homes, homes hand over stanzas, the log
//! says what is durable. What a home knows at a moment can only be told from that: see [`sessions`].

mod calls;
mod copies;
mod end;
mod log;
mod order;
mod rooms;
mod services;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rookery_delivery::{Credit, Delivery};
use rookery_stanza::{BareJid, IqType, Jid, Kind, PresenceType, RowId, Stanza, ns};
use tokio::time::Instant;

use copies::Copied;
pub(crate) use log::Appending;
use order::Seen;
use rooms::{Guest, Speech};
use services::Traffic;
use sessions::Session;

use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::reading;

/// A stream of a client: from binding, over all resumptions, to its end. It has the number of its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StreamId(pub(crate) u64);

/// Stands for the user of another server.
pub(crate) const REMOTE_STREAM: StreamId = StreamId(0);

/// A message.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) stream: StreamId,
    pub(crate) from: Jid,
    pub(crate) to: BareJid,
    /// Other clients get copies of it (XEP-0280 §6.1).
    pub(crate) is_copied: bool,
    /// It has to be kept until a client has it.
    pub(crate) is_owed: bool,
    pub(crate) at: Instant,
    /// Given back when all is done that comes of it.
    pub(crate) credit: Option<Arc<Credit>>,
    /// `<a h/>` counted it.
    pub(crate) is_counted: bool,
    /// Its sender heard of an error, or would have if he were there.
    is_told: bool,
    /// A home has refused it. The error may have been lost in a crash.
    is_refused: bool,
    /// The log failed to keep its sender's copy.
    is_uncopied: bool,
    /// A client of the recipient has it.
    has_arrived: bool,
    /// The sessions that it was handed to without a row.
    handed_unstored: Vec<StreamId>,
    /// Those that had it at the first crash after that.
    handed_before_crash: Vec<StreamId>,
}

/// A request.
#[derive(Debug)]
pub(crate) struct Asked {
    stream: StreamId,
    /// The server has read it.
    is_read: bool,
    /// The session that was handed it.
    handed: Option<StreamId>,
    /// A client has it, and nothing is known of its answer: that may have been lost with its connection.
    is_left_to_client: bool,
    /// It was open when all nodes of a cluster stopped, or when a stop ran out of time.
    met_full_stop: bool,
    is_answered: bool,
}

/// Everything that was promised.
#[derive(Debug, Default)]
pub(crate) struct Promises {
    pub(crate) messages: BTreeMap<u64, Sent>,
    pub(crate) requests: BTreeMap<u64, Asked>,
    sessions: BTreeMap<StreamId, Session>,
    /// The accounts of the sessions that have ended.
    ended: BTreeMap<StreamId, BareJid>,
    /// The node that has opened each log last.
    owners: BTreeMap<BareJid, usize>,
    /// The requests whose sessions have taken an answer.
    handed_answers: BTreeSet<(StreamId, u64)>,
    seen: BTreeMap<StreamId, Seen>,
    copied: BTreeMap<(BareJid, u64), Copied>,
    /// The one id of each message in each log, and the other way round.
    ids: BTreeMap<(BareJid, u64), RowId>,
    numbers: BTreeMap<(BareJid, RowId), u64>,
    /// The sessions that a row was for when it came, and the one that it was handed to first; to another one it may come
    /// late.
    meant: BTreeMap<(BareJid, RowId), Vec<StreamId>>,
    /// Rows that came while a client was there that would have got them: nobody else was called.
    near: BTreeSet<(BareJid, RowId)>,
    /// Messages that could not be read when it was time, or that the log may have although it has failed.
    late: BTreeSet<(BareJid, u64)>,
    /// Rows of which the log has noted that clients have them, and those that it could not note.
    confirmed: BTreeSet<(BareJid, RowId)>,
    unnoted: BTreeSet<(BareJid, RowId)>,
    /// Rows that the log has failed to note at any time.
    were_unnoted: BTreeSet<(BareJid, RowId)>,
    /// What the client of each address has said that it has.
    had: BTreeSet<(Jid, RowId)>,
    /// For which messages clients were called, and for which nobody knows any more whether they were.
    called: BTreeSet<(BareJid, u64)>,
    perhaps_called: BTreeSet<(BareJid, u64)>,
    /// When the homes of accounts have last begun on another node.
    moved: BTreeMap<BareJid, Instant>,
    /// Accounts whose homes have begun.
    begun: BTreeSet<BareJid>,
    /// What each stream has heard in the room since it entered, and what was said there by whom.
    guests: BTreeMap<(BareJid, StreamId), Guest>,
    speeches: BTreeMap<u64, Speech>,
    traffic: Traffic,
    /// Something has failed. Before that nobody is told of errors.
    pub(crate) has_failed: bool,
    /// One of several nodes has fallen, and what it knew of what clients have.
    pub(crate) has_fallen: bool,
    /// The process of any node has ended.
    has_exited: bool,
    /// The store has left a home waiting for 15 seconds.
    has_hung: bool,
    /// Any node has crashed.
    has_crashed: bool,
    /// There are several nodes.
    pub(crate) is_shared: bool,
    /// What was broken first.
    pub(crate) broken: Option<String>,
    /// What happens is printed.
    pub(crate) is_noted: bool,
    since: Option<Instant>,
    /// What has happened, as a number that tells one history from another.
    pub(crate) trace: u64,
}

// === impl Sent ===

impl Sent {
    pub(crate) fn new(
        stream: StreamId,
        (from, to): (Jid, BareJid),
        (is_copied, is_owed): (bool, bool),
    ) -> Self {
        Self {
            stream,
            from,
            to,
            is_copied,
            is_owed,
            at: Instant::now(),
            credit: None,
            is_counted: false,
            is_told: false,
            is_refused: false,
            is_uncopied: false,
            has_arrived: false,
            handed_unstored: Vec::new(),
            handed_before_crash: Vec::new(),
        }
    }

    /// Whether all is done that comes of it.
    fn is_settled(&self) -> bool {
        let credit = self.credit.as_ref();
        credit.is_none_or(|credit| credit.in_flight().stanzas == 0)
    }
}

// === impl Asked ===

impl Asked {
    pub(crate) fn new(stream: StreamId) -> Self {
        Self {
            stream,
            is_read: false,
            handed: None,
            is_left_to_client: false,
            met_full_stop: false,
            is_answered: false,
        }
    }
}

// === impl Promises ===

impl Promises {
    pub(crate) fn break_with(&mut self, what: impl FnOnce() -> String) {
        if self.broken.is_none() {
            self.broken = Some(what());
        }
    }

    fn hold(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.break_with(what);
        }
    }

    pub(crate) fn note(&mut self, what: impl FnOnce() -> String) {
        if self.is_noted && self.broken.is_none() {
            let at = self.since.get_or_insert_with(Instant::now).elapsed();
            println!("{:>7} {}", at.as_millis(), what());
        }
    }

    fn trace(&mut self, number: u64) {
        self.trace = (self.trace.rotate_left(5) ^ number).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    /// Adds what a client reads, and when, to the trace.
    pub(crate) fn trace_read(&mut self, stream: StreamId, stanza: &Stanza) {
        let at = self.since.get_or_insert_with(Instant::now).elapsed();
        self.trace(u64::try_from(at.as_millis()).unwrap() ^ stream.0 << 48);
        let from = stanza.from.as_ref().map(Jid::as_str).unwrap_or_default();
        self.trace(from.bytes().map(u64::from).sum());
    }

    /// A stanza leaves a node. If it is an error, the message that it is about was refused.
    pub(crate) fn may_be_refusal(&mut self, stanza: &Stanza) {
        if !stanza.is_error() {
            return;
        }
        self.outgoing_refused(stanza);
        if let Some(number) = reading::numbered(stanza, "said") {
            self.speech_refused(number);
        }
        if let Some(message) = reading::number(stanza).and_then(|it| self.messages.get_mut(&it)) {
            message.is_refused = true;
        }
    }

    /// A session hands over what its client sent, for which its home may have no room.
    pub(crate) fn submitted(&mut self, batch: &[Stanza], is_refused: bool) {
        for stanza in batch {
            self.note(|| {
                let by = stanza.from.as_ref().map(Jid::as_str).unwrap_or_default();
                format!(
                    "   {by} sends {}, refused: {is_refused}",
                    reading::brief(stanza)
                )
            });
            if matches!(stanza.kind, Kind::Presence(_)) && !is_refused {
                self.says_priority(stanza);
            }
            let Some(number) = reading::number(stanza) else {
                continue;
            };
            self.trace(number);
            let is_answer = matches!(stanza.kind, Kind::Iq(IqType::Result | IqType::Error));
            if let Some(request) = self.requests.get_mut(&number) {
                request.is_read = true;
                request.is_left_to_client &= !is_answer;
            }
            if let (Some(message), true) = (self.messages.get_mut(&number), is_refused) {
                message.is_told = true;
            }
        }
    }

    /// A message under an id of an account's.
    fn one_id(&mut self, account: &BareJid, number: u64, row: RowId) {
        let id = *self.ids.entry((account.clone(), number)).or_insert(row);
        self.hold(id == row, || {
            format!("message {number} of {account} is {id} and {row}")
        });
        let key = (account.clone(), row);
        let known = *self.numbers.entry(key).or_insert(number);
        self.hold(known == number, || {
            format!("row {row} of {account} is message {known} and {number}")
        });
    }

    /// A home hands something to a session.
    pub(crate) fn handed(&mut self, to: StreamId, delivery: &Delivery, disk: &Disk) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        let stanza = &delivery.stanza;
        let Some(session) = self.sessions.get(&to) else {
            return self.handed_to_ended(to, delivery);
        };
        let account = session.jid.bare();
        if !session.is_bound() {
            hazards.push(Hazard::HandedWhileBinding);
        }
        self.note(|| {
            let row = delivery.custody.row();
            format!("   {to:?} is handed {}, {row:?}", reading::brief(stanza))
        });
        self.is_known(to);
        self.may_be_refusal(stanza);
        if let Kind::Presence(PresenceType::Available) = stanza.kind {
            self.is_told_of(to, stanza);
        }
        let number = reading::number(stanza);
        if reading::carbon(stanza).is_some() && !reading::is_of_error(stanza) {
            let number = reading::number_in(stanza.payload()).unwrap_or_default();
            self.copied(&account, number, to);
            hazards.push(Hazard::CarbonCopy);
        }
        let Some(number) = number else {
            return hazards;
        };
        self.trace(number ^ to.0 << 32);
        let asked = self.requests.get_mut(&number);
        if let Some(asked) = asked.filter(|_| stanza.is_request()) {
            asked.handed = Some(to);
        }
        if let Some(row) = reading::row(stanza, &account) {
            self.seen.entry(to).or_default().is_given(row);
        }
        let is_delayed = stanza.has("delay", ns::DELAY);
        if let Some(row) = delivery.custody.row() {
            if !is_delayed {
                self.gets_it_itself(&account, number, to);
            } else if self.is_meant(&account, row, to) {
                hazards.push(Hazard::NewMessageDuringReplay);
            }
            self.row_handed((&account, to), (number, row, is_delayed), disk);
            // The home may have routed it to the full JID before it handled the session's presence, which needs no write.
            let is_early = stanza.to.as_ref().is_some_and(Jid::is_full)
                && self
                    .sessions
                    .get(&to)
                    .is_some_and(|it| number <= it.told_after);
            self.note_apart(to, row, (is_delayed, is_early));
        } else if let Some(sent) = self.messages.get_mut(&number) {
            sent.handed_unstored
                .extend((!stanza.is_error()).then_some(to));
        }
        if is_delayed {
            hazards.push(Hazard::ReplayedWithDelay);
        }
        if stanza.is_error() {
            hazards.extend(self.failed(to, number));
        }
        hazards
    }

    /// A home hands something to a session whose end has not reached it. That session was chosen first, like one that ends later.
    fn handed_to_ended(&mut self, to: StreamId, delivery: &Delivery) -> Vec<Hazard> {
        if let (Some(account), Some(row)) = (self.ended.get(&to), delivery.custody.row()) {
            self.meant
                .entry((account.clone(), row))
                .or_insert_with(|| vec![to]);
        }
        Vec::new()
    }

    /// A session is told that its message has failed.
    fn failed(&mut self, to: StreamId, number: u64) -> Option<Hazard> {
        let message = self.messages.get_mut(&number)?;
        message.is_told = true;
        let is_late = message.at.elapsed().as_secs() >= 15;
        let is_excused = !message.is_owed || self.has_failed;
        self.hold(is_excused, || {
            format!("{to:?} is told that message {number} failed, and nothing has failed")
        });
        is_late.then_some(Hazard::WaitedTooLong)
    }

    fn row_handed(
        &mut self,
        (account, to): (&BareJid, StreamId),
        (number, row, is_delayed): (u64, RowId, bool),
        disk: &Disk,
    ) {
        self.one_id(account, number, row);
        let key = (account.clone(), row);
        self.near.remove(&key);
        self.hold(disk.has(account, row), || {
            format!("message {number} leaves as {row}, which is not in the log")
        });
        // Another client may be quicker, when they are on several nodes.
        let has_moved = self.moved.contains_key(account);
        let is_its = self.is_meant(account, row, to);
        let may_be = self.is_shared && (!is_delayed || has_moved || is_its) || self.has_fallen;
        let is_confirmed = self.confirmed.contains(&key);
        self.hold(!is_confirmed || may_be, || {
            format!("message {number} ({row}) is handed over once more although it was confirmed")
        });
        let jid = self.sessions.get(&to).map(|session| session.jid.clone());
        let had = jid.is_some_and(|jid| self.had.contains(&(jid, row)));
        // Exception: the store has failed to note a confirmation, and the home that knew of it has moved or restarted.
        let is_unnoted = self.were_unnoted.contains(&key) && (has_moved || self.has_exited);
        self.hold(!had || self.has_fallen || is_unnoted, || {
            format!(
                "{to:?} is handed message {number} ({row}), which its client has said that it has"
            )
        });
        self.meant.entry(key).or_insert_with(|| vec![to]);
    }

    /// A client has these rows, as its session says.
    pub(crate) fn has(&mut self, client: &Jid, rows: &[RowId]) {
        self.note(|| format!("   {client} has {rows:?}"));
        let rows = rows.iter().map(|row| (client.clone(), *row));
        self.had.extend(rows);
    }

    /// A client gets a request.
    pub(crate) fn requested(&mut self, stream: StreamId, number: u64) {
        if let Some(asked) = self.requests.get_mut(&number) {
            asked.is_left_to_client = true;
            let from = asked.stream;
            self.request_in_order(stream, from, number);
        }
    }

    /// A session has taken an answer. It would drop a second one, but only a crash may cause that.
    pub(crate) fn answer_handed(&mut self, stream: StreamId, number: u64) {
        let is_new = self.handed_answers.insert((stream, number));
        self.hold(is_new || self.has_fallen, || {
            format!("{stream:?} is handed two answers to request {number}")
        });
    }

    /// A client reads an answer.
    pub(crate) fn answered(&mut self, stream: StreamId, number: u64) {
        let Some(asked) = self.requests.get_mut(&number) else {
            return self.break_with(|| format!("nobody has asked {number}"));
        };
        // A later session with the same address may get an answer that it has not asked for.
        let is_allowed = asked.stream != stream || !std::mem::replace(&mut asked.is_answered, true);
        self.hold(is_allowed, || {
            format!("request {number} was answered twice")
        });
    }

    pub(crate) fn bounded(&mut self, what: &str, queued: usize, limit: usize) {
        self.hold(queued <= limit, || {
            format!("{queued} bytes wait for {what}, which has room for {limit}")
        });
    }

    /// The process of a node is killed, which may be one of several. What a client has may not have been noted, and nobody
    /// knows any more what was under way there.
    pub(crate) fn crashed(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.copied.clear();
        self.has_crashed = true;
        self.has_fallen |= !is_alone;
        for sent in self.messages.values_mut() {
            if sent.handed_before_crash.is_empty() {
                sent.handed_before_crash.clone_from(&sent.handed_unstored);
            }
        }
        self.exited((node, is_alone), disk)
    }

    /// The process of a node has ended, in order or not.
    pub(crate) fn exited(&mut self, (node, is_alone): (usize, bool), disk: &Disk) -> Vec<Hazard> {
        self.has_exited = true;
        self.forget_calls(|_| true);
        self.fall_with(node);
        self.forget_lost_sessions();
        self.unnoted.clear();
        self.are_unknown();
        if is_alone {
            self.begun.clear();
        }
        let mut in_logs = BTreeSet::new();
        for (account, _, kept) in disk.rows() {
            if kept.is_owed {
                self.perhaps_called.insert((account.clone(), kept.number));
            }
            in_logs.insert((account, kept.number));
        }
        let mut hazards = Vec::new();
        for (number, message) in &mut self.messages {
            if !self.sessions.contains_key(&message.stream) {
                message.credit = None;
            }
            let has = |account: BareJid| in_logs.contains(&(account, *number));
            if has(message.from.bare()) && !has(message.to.clone()) {
                hazards.push(Hazard::CrashBetweenTheRowsOfBothSides);
            }
        }
        hazards
    }
}

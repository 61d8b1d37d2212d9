//! P3: order, as each client sees it.

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::{BareJid, RowId};

use super::sessions::Session;
use super::{Promises, StreamId};

/// What one stream got.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// The last message and the last request of each stream that came when they were sent.
    messages: BTreeMap<StreamId, u64>,
    requests: BTreeMap<StreamId, u64>,
    /// The rows that it was handed.
    rows: BTreeSet<RowId>,
    /// The messages that it has read.
    pub(super) read: BTreeSet<u64>,
    /// Copies that it was handed, and read.
    pub(super) given_copies: BTreeSet<u64>,
    pub(super) copies: BTreeSet<(u64, bool)>,
    /// The highest row that it was handed when it came, and the highest of all.
    live: Option<RowId>,
    highest: Option<RowId>,
    /// The highest while it took messages for its account.
    taken: Option<RowId>,
    /// What it was handed while it took nothing for its account, and while it may have.
    apart: BTreeSet<RowId>,
    perhaps_apart: BTreeSet<RowId>,
}

// === impl Seen ===

impl Seen {
    pub(super) fn is_given(&mut self, row: RowId) {
        self.rows.insert(row);
    }

    /// A client reads a row, which has come before another one that it has. `None`: there is none.
    fn overtaken_by(&mut self, row: RowId) -> Option<RowId> {
        let is_apart = self.apart.contains(&row);
        let before = if is_apart { self.highest } else { self.taken };
        self.highest = self.highest.max(Some(row));
        if !is_apart && !self.perhaps_apart.contains(&row) {
            self.taken = self.taken.max(Some(row));
        }
        before.filter(|before| *before >= row)
    }
}

// === impl Promises ===

impl Promises {
    /// A session that takes no messages for its account gets only what is for itself: what is older may still come for the
    /// account. What is delayed may be from when it still took some.
    pub(super) fn note_apart(
        &mut self,
        to: StreamId,
        row: RowId,
        (is_delayed, is_early): (bool, bool),
    ) {
        let takes = self.sessions.get(&to).and_then(Session::takes);
        let seen = self.seen.entry(to).or_default();
        match takes {
            Some(true) if !is_early => {}
            Some(false) if !is_delayed => drop(seen.apart.insert(row)),
            _ => drop(seen.perhaps_apart.insert(row)),
        }
    }

    /// A client gets a request of a stream, in the order in which it was sent (RFC 6120 §10.1).
    pub(super) fn request_in_order(&mut self, stream: StreamId, from: StreamId, number: u64) {
        let seen = self.seen.entry(stream).or_default();
        let request = seen.requests.insert(from, number);
        let before = request.max(seen.messages.get(&from).copied());
        self.is_behind(stream, (from, number), before);
    }

    /// A client gets a message of a stream as it comes, in the order in which it was sent. One that nobody keeps may have
    /// waited behind those that are kept, and requests do not wait.
    fn message_in_order(
        &mut self,
        stream: StreamId,
        (from, number): (StreamId, u64),
        is_kept: bool,
    ) {
        let seen = self.seen.entry(stream).or_default();
        let message = seen.messages.insert(from, number);
        let request = seen.requests.get(&from).copied().filter(|_| is_kept);
        self.is_behind(stream, (from, number), message.max(request));
    }

    fn is_behind(
        &mut self,
        stream: StreamId,
        (from, number): (StreamId, u64),
        before: Option<u64>,
    ) {
        self.hold(before <= Some(number), || {
            format!("{stream:?} gets {number} of {from:?} after {before:?}")
        });
    }

    /// A client sees something as it comes. What it saw before is older.
    pub(super) fn live(&mut self, stream: StreamId, row: RowId) {
        let seen = self.seen.entry(stream).or_default();
        let before = seen.live.replace(row);
        self.hold(before.is_none_or(|before| before < row), || {
            format!("{stream:?} sees {row} after {before:?}")
        });
    }

    /// A client reads a message.
    pub(crate) fn message(
        &mut self,
        at: &BareJid,
        stream: StreamId,
        number: u64,
        (row, is_delayed): (Option<RowId>, bool),
    ) {
        self.trace(number ^ stream.0 << 40);
        let Some(sent) = self.messages.get_mut(&number) else {
            return self.break_with(|| format!("nobody has sent message {number}"));
        };
        let (from, is_owed, is_for) = (sent.stream, sent.is_owed, sent.to == *at);
        sent.has_arrived |= is_for;
        self.hold(is_for, || format!("message {number} came to {at}"));
        let seen = self.seen.entry(stream).or_default();
        if !seen.read.insert(number) {
            // Exception: an unstored message may come again after a crash, or when another session has ended without reading it.
            let may_repeat = match row {
                None => self.has_fallen || is_delayed,
                // Exception: see `row_handed`.
                Some(row) => self.were_unnoted.contains(&(at.clone(), row)),
            };
            return self.hold(may_repeat, || {
                format!("{stream:?} gets message {number} twice")
            });
        }
        // Exception: a message whose refusal was lost in a crash is resent, and may then follow later ones.
        if self.has_fallen && self.messages[&number].is_refused {
            return;
        }
        // Exception: an unstored message that is resent after a crash is routed anew, so the repeat may reach another session.
        let had_it = &self.messages[&number].handed_before_crash;
        let is_repeat = row.is_none() && !had_it.is_empty() && !had_it.contains(&stream);
        if !is_delayed && !is_repeat {
            self.message_in_order(stream, (from, number), is_owed);
        }
        let Some(row) = row else {
            return self.hold(!is_owed, || format!("message {number} has no id"));
        };
        self.one_id(at, number, row);
        let seen = self.seen.entry(stream).or_default();
        let was_handed = seen.rows.contains(&row);
        self.hold(was_handed, || {
            format!("row {row} (message {number}) came, and was not handed over")
        });
        if !is_delayed {
            self.live(stream, row);
        }
        let seen = self.seen.entry(stream).or_default();
        let overtaken = seen.overtaken_by(row);
        let is_for_others = !self.is_meant(at, row, stream);
        let is_late = self.late.contains(&(at.clone(), number));
        let is_excused = is_for_others || is_late;
        self.hold(is_excused || overtaken.is_none(), || {
            format!("message {number} ({row}) came after {overtaken:?}")
        });
    }

    /// Whether a row was for this session when it came, or for the next one that takes messages.
    pub(super) fn is_meant(&self, account: &BareJid, row: RowId, stream: StreamId) -> bool {
        let meant = self.meant.get(&(account.clone(), row));
        meant.is_none_or(|meant| meant.contains(&stream))
    }
}

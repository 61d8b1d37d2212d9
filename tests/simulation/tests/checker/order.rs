//! Checks the order in which each client receives stanzas (guarantee P3 in the parent module).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rookery_stanza::{BareJid, StoredMessageId};

use super::Breach;
use super::sessions::TrackedSession;
use super::{Checker, StreamId};

/// The stanzas that one client session has received, for detecting duplicates and reordering.
#[derive(Debug, Default)]
pub(super) struct ReceivedStanzaHistory {
    /// For each sender, the number of its last message that arrived without `<delay/>`. `requests` holds the same for
    /// IQ requests.
    messages: BTreeMap<StreamId, u64>,
    requests: BTreeMap<StreamId, u64>,
    /// Ids of the stored messages that were delivered to the session.
    rows: BTreeSet<StoredMessageId>,
    /// The messages that the client has read.
    pub(super) read: BTreeSet<u64>,
    /// Numbers of the messages whose carbon copy was delivered to the session. `copies` holds those that the client has
    /// read.
    pub(super) given_copies: BTreeSet<u64>,
    pub(super) copies: BTreeSet<(u64, bool)>,
    /// Id of the newest stored message that arrived without `<delay/>`. `highest` includes delayed ones.
    live: Option<StoredMessageId>,
    highest: Option<StoredMessageId>,
    /// Id of the newest stored message that arrived while the session was available for messages to the bare JID.
    taken: Option<StoredMessageId>,
    /// Stored messages that were delivered while the session received only messages to its full JID. `perhaps_direct`
    /// holds those for which that is uncertain.
    direct_only: BTreeSet<StoredMessageId>,
    perhaps_direct: BTreeSet<StoredMessageId>,
}

// === impl ReceivedStanzaHistory ===

impl ReceivedStanzaHistory {
    pub(super) fn record_row(&mut self, row: StoredMessageId) {
        self.rows.insert(row);
    }

    /// Records that the client reads the stored message `row`. If it is out of order, returns the id of the newer
    /// message that came first.
    fn overtaken_by(&mut self, row: StoredMessageId) -> Option<StoredMessageId> {
        let is_direct_only = self.direct_only.contains(&row);
        let before = if is_direct_only {
            self.highest
        } else {
            self.taken
        };
        self.highest = self.highest.max(Some(row));
        if !is_direct_only && !self.perhaps_direct.contains(&row) {
            self.taken = self.taken.max(Some(row));
        }
        before.filter(|before| *before >= row)
    }
}

// === impl Checker ===

impl Checker {
    pub(crate) fn messages_read(&self, stream: StreamId) -> usize {
        self.seen.get(&stream).map_or(0, |it| it.read.len())
    }

    /// Records whether the session was available for messages to the bare JID when it got the stored message `row`.
    ///
    /// If it was not, older messages to the bare JID may still follow without violating the order. A message with
    /// `<delay/>` counts as uncertain, because it may date from when the session was available.
    pub(super) fn classify_row(
        &mut self,
        to: StreamId,
        row: StoredMessageId,
        (is_delayed, is_early): (bool, bool),
    ) {
        let takes = self.sessions.get(&to).and_then(TrackedSession::takes);
        let seen = self.seen.entry(to).or_default();
        match takes {
            Some(true) if !is_early => {}
            Some(false) if !is_delayed => drop(seen.direct_only.insert(row)),
            _ => drop(seen.perhaps_direct.insert(row)),
        }
    }

    /// Checks that an IQ request does not arrive after later stanzas of the same sender (RFC 6120 §10.1).
    pub(super) fn request_in_order(&mut self, stream: StreamId, from: StreamId, number: u64) {
        let seen = self.seen.entry(stream).or_default();
        let request = seen.requests.insert(from, number);
        let before = request.max(seen.messages.get(&from).copied());
        self.check_order(stream, (from, number), before);
    }

    /// Checks that a message without `<delay/>` does not arrive after later stanzas of the same sender.
    ///
    /// An IQ request may overtake a message that is not stored, because that message can be queued behind stored ones.
    fn message_in_order(
        &mut self,
        stream: StreamId,
        (from, number): (StreamId, u64),
        is_kept: bool,
    ) {
        let seen = self.seen.entry(stream).or_default();
        let message = seen.messages.insert(from, number);
        let request = seen.requests.get(&from).copied().filter(|_| is_kept);
        self.check_order(stream, (from, number), message.max(request));
    }

    fn check_order(
        &mut self,
        stream: StreamId,
        (from, number): (StreamId, u64),
        before: Option<u64>,
    ) {
        self.require(before <= Some(number), || {
            format!("{stream:?} gets {number} of {from:?} after {before:?}")
        });
    }

    /// Checks that stored messages without `<delay/>` reach a client in the order in which they were stored.
    pub(super) fn live(&mut self, stream: StreamId, row: StoredMessageId) {
        let seen = self.seen.entry(stream).or_default();
        let before = seen.live.replace(row);
        self.require(before.is_none_or(|before| before < row), || {
            format!("{stream:?} sees {row} after {before:?}")
        });
    }

    /// Checks a message that a client reads: it must be for this account, in order, and not a duplicate.
    pub(crate) fn message(
        &mut self,
        at: &BareJid,
        stream: StreamId,
        number: u64,
        (row, is_delayed): (Option<StoredMessageId>, bool),
    ) {
        self.trace(number ^ stream.0 << 40);
        let Some(sent) = self.messages.get_mut(&number) else {
            return self.violate(|| format!("message {number} was never sent"));
        };
        let (from, is_owed, is_for) = (sent.stream, sent.is_owed, sent.to == *at);
        sent.has_arrived |= is_for;
        self.require(is_for, || format!("message {number} came to {at}"));
        let seen = self.seen.entry(stream).or_default();
        if !seen.read.insert(number) {
            // Exception: an unstored message may be duplicated if another session ended without reading it.
            let may_repeat = match row {
                None => is_delayed && self.may_be_rerouted(at, number),
                // Exception: a message may arrive twice if the store failed to mark it as delivered. See `row_handed`.
                Some(row) => self.ever_unpersisted.contains(&(at.clone(), row)),
            };
            return self.require(may_repeat, || {
                format!("{stream:?} gets message {number} twice")
            });
        }
        // Exception: if a crash lost a message's error reply, the message is resent, and may then
        // arrive after later ones.
        if self.messages[&number].is_refused
            && self.member_crash_excuses(Breach::ResentAfterError, number)
        {
            return;
        }
        if !is_delayed {
            self.message_in_order(stream, (from, number), is_owed);
        }
        let Some(row) = row else {
            return self.require(!is_owed, || format!("message {number} has no id"));
        };
        self.check_stable_id(at, number, row);
        let seen = self.seen.entry(stream).or_default();
        let was_handed = seen.rows.contains(&row);
        self.require(was_handed, || {
            format!("row {row} (message {number}) came, and was not handed over")
        });
        if !is_delayed {
            self.live(stream, row);
        }
        let seen = self.seen.entry(stream).or_default();
        let overtaken = seen.overtaken_by(row);
        let is_for_others = !self.is_addressee(at, row, stream);
        let is_late = self.late.contains(&(at.clone(), number));
        let is_excused = is_for_others || is_late;
        self.require(is_excused || overtaken.is_none(), || {
            format!("message {number} ({row}) came after {overtaken:?}")
        });
    }

    /// Whether a session that had an unstored message too may have ended since, by itself or with its node.
    fn may_be_rerouted(&self, account: &BareJid, number: u64) -> bool {
        let message = &self.messages[&number];
        // The home learns of an end on another node late, at worst with that node's failover.
        let known_end = self
            .last_end
            .get(account)
            .map(|at| *at + Duration::from_secs(17));
        known_end >= Some(message.at)
            || message.is_to_bare && self.member_crash_excuses(Breach::ArrivedTwice, number)
    }

    /// Records that a home has sent a stored message to a session on another node. The first such session is the
    /// recipient of an offline message, even if its node crashes before the message arrives.
    pub(crate) fn row_posted(&mut self, account: BareJid, row: StoredMessageId, to: StreamId) {
        let key = (account, row);
        if !self.confirmed.contains(&key) {
            self.posted_unconfirmed.insert((to, row));
        }
        self.addressees.entry(key).or_insert_with(|| vec![to]);
    }

    /// Whether the stored message `row` was addressed to the session `stream`. Also true for an offline message that
    /// has not been delivered to any session yet.
    pub(super) fn is_addressee(
        &self,
        account: &BareJid,
        row: StoredMessageId,
        stream: StreamId,
    ) -> bool {
        let addressees = self.addressees.get(&(account.clone(), row));
        addressees.is_none_or(|addressees| addressees.contains(&stream))
    }
}

//! Checks of carbon copies (XEP-0280 §7, §8).

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, Stanza, StoredMessageId};

use super::Breach;
use super::sessions::TrackedSession;
use super::{Checker, StreamId};
use crate::inspect;

/// The sessions of one account that get a message or its carbon copy.
#[derive(Debug, Default)]
pub(super) struct CarbonRecipients {
    /// Sessions that must get a copy.
    pub(super) expected: BTreeSet<StreamId>,
    /// Sessions that got a copy, with one entry per copy.
    made: Vec<StreamId>,
    /// Sessions that got the original.
    direct: BTreeSet<StreamId>,
    is_received: bool,
    /// Sessions on other nodes to which the account's actor has sent a copy.
    posted: BTreeSet<StreamId>,
}

impl Checker {
    /// Records which sessions of `account` must get a carbon copy of the stored message `number`. The sessions in `to`
    /// get the original instead.
    pub(super) fn expect_copies(
        &mut self,
        (account, number): (&BareJid, u64),
        to: &[(StreamId, bool)],
    ) {
        let Some(message) = self.messages.get(&number).filter(|it| it.is_copied) else {
            return;
        };
        let (from, is_received) = (&message.from, message.to == *account);
        let of_account = self.of(account);
        let expected = of_account
            .filter(|(id, session)| {
                session.gets_copies() && session.jid != *from && to.iter().all(|(to, _)| to != *id)
            })
            .map(|(id, _)| *id)
            .collect();
        let copied = self.copied.entry((account.clone(), number)).or_default();
        copied.expected = expected;
        copied.is_received = is_received;
    }

    /// Records a stanza that is on its way to a session on another node, if it is a carbon copy.
    pub(crate) fn copy_posted(&mut self, account: BareJid, stanza: &Stanza, to: StreamId) {
        let number = inspect::carbon(stanza).and_then(|_| inspect::number_in(stanza.payload()));
        if let Some(copied) = number.and_then(|it| self.copied.get_mut(&(account, it))) {
            copied.posted.insert(to);
        }
    }

    /// Stops expecting that the session `stream` gets carbon copies of the messages that are still in flight. If `all`
    /// is set, no copy of any earlier message is expected.
    pub(super) fn excuse_copies(&mut self, stream: StreamId, all: bool) {
        for ((_, number), copied) in &mut self.copied {
            let message = self.messages.get(number);
            // After the sender's node has crashed, the checker cannot tell whether a message is
            // still in flight, and assumes that it is.
            let is_in_flight = |it: &super::TrackedMessage| it.credit.is_none() || !it.is_settled();
            if all || copied.posted.contains(&stream) || message.is_some_and(is_in_flight) {
                copied.expected.remove(&stream);
            }
        }
    }

    /// Stops expecting carbon copies of an account's in-flight messages, because its actor has moved to another node.
    /// Clients find those messages only in the archive.
    pub(super) fn excuse_copies_of(&mut self, account: &BareJid) {
        let messages = &self.messages;
        let is_settled = |number: &u64| {
            messages
                .get(number)
                .is_some_and(super::TrackedMessage::is_settled)
        };
        self.copied
            .retain(|(of, number), _| of != account || is_settled(number));
    }

    /// Records that a session gets the original message.
    pub(super) fn handed_original(&mut self, account: &BareJid, number: u64, to: StreamId) {
        if let Some(copied) = self.copied.get_mut(&(account.clone(), number)) {
            copied.direct.insert(to);
        }
    }

    /// Records that a session gets the message from the store, and so needs no copy.
    pub(super) fn handed_stored(&mut self, account: &BareJid, number: u64, to: StreamId) {
        if let Some(copied) = self.copied.get_mut(&(account.clone(), number)) {
            copied.expected.remove(&to);
        }
    }

    /// Checks a carbon copy that the account's actor delivers to the session `to`: the session must have enabled
    /// carbons, and must not have sent or received the message.
    pub(super) fn copied(&mut self, account: &BareJid, number: u64, to: StreamId) {
        let wants = self
            .sessions
            .get(&to)
            .is_some_and(TrackedSession::wants_copies);
        self.require(wants, || {
            format!("{to:?} gets a copy of message {number} without enabling carbons")
        });
        let is_its_own = |message: &super::TrackedMessage| message.stream == to;
        let is_own = self.messages.get(&number).is_some_and(is_its_own);
        self.require(!is_own, || {
            format!("{to:?} gets a copy of message {number}, which it has sent")
        });
        self.seen.entry(to).or_default().given_copies.insert(number);
        let Some(copied) = self.copied.get_mut(&(account.clone(), number)) else {
            return;
        };
        let is_second = copied.made.contains(&to);
        copied.made.push(to);
        let has_it = copied.direct.contains(&to);
        // After a crash, the account's actor may deliver a carbon copy of a message that the session already has. The
        // session must drop it, which `Checker::copy` checks.
        self.require(
            !has_it || self.member_crash_excuses(Breach::HandedTwice, number),
            || format!("{to:?} of {account} has message {number}, and is handed a copy"),
        );
        self.require(
            !is_second || self.member_crash_excuses(Breach::HandedTwice, number),
            || format!("{to:?} of {account} is handed two copies of message {number}"),
        );
    }

    /// Checks that a carbon copy that a client reads is neither a duplicate nor out of order.
    pub(crate) fn copy(
        &mut self,
        at: &BareJid,
        stream: StreamId,
        (number, row): (u64, Option<StoredMessageId>),
        is_sent: bool,
    ) {
        // Skip messages that are not stored. If a session ends without delivering one, the server sends it again, so
        // its carbon copies may be duplicated.
        let message = self.messages.get(&number);
        if message.is_none_or(|message| !message.is_owed) {
            return;
        }
        let seen = self.seen.entry(stream).or_default();
        let is_new = seen.copies.insert((number, is_sent));
        let has_it = !is_sent && seen.read.contains(&number);
        self.require(is_new, || {
            format!("{stream:?} of {at} gets message {number} copied twice")
        });
        self.require(!has_it, || {
            format!("{stream:?} has message {number}, and gets a copy")
        });
        if let Some(row) = row {
            self.live(stream, row);
        }
    }

    /// Checks that every expected copy was delivered.
    pub(super) fn check_copies(&mut self) {
        for ((account, number), copied) in std::mem::take(&mut self.copied) {
            // A bounced message need not be copied.
            let is_bounced = self.messages.get(&number).is_some_and(|it| it.is_bounced);
            if is_bounced {
                continue;
            }
            let made: BTreeSet<_> = copied.made.into_iter().collect();
            let missing: Vec<_> = copied.expected.difference(&made).collect();
            // If none of the addressed sessions got the message, one other session gets the
            // original later instead of a carbon copy.
            let is_left = copied.is_received && copied.direct.is_empty();
            self.require(missing.len() <= usize::from(is_left), || {
                format!("{account} has not copied message {number} to {missing:?}")
            });
        }
    }

    /// Checks that each connected client has read the copies that were delivered to its session.
    pub(super) fn check_copies_read(&mut self, living: &BTreeSet<StreamId>) {
        let seen = self
            .seen
            .iter()
            .filter(|(stream, _)| living.contains(stream));
        let mut missed = Vec::new();
        for (stream, seen) in seen {
            for number in &seen.given_copies {
                let has_read = [true, false]
                    .iter()
                    .any(|way| seen.copies.contains(&(*number, *way)));
                let message = self.messages.get(number);
                // Exception: a crash may lose a carbon copy, because the session drops a copy that
                // is older than a message it already has.
                if !has_read
                    && message.is_some_and(|it| it.is_owed)
                    && !self.member_crash_excuses(Breach::CarbonLost, *number)
                {
                    missed.push((*stream, *number));
                }
            }
        }
        self.require(missed.is_empty(), || {
            format!("copies were not read: {missed:?}")
        });
    }
}

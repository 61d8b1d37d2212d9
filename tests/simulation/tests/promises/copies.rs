//! Copies for the other clients of an account (XEP-0280 §7, §8).

use std::collections::BTreeSet;

use rookery_stanza::{BareJid, RowId};

use super::sessions::Session;
use super::{Promises, StreamId};

/// Who gets copies of a message, of one account.
#[derive(Debug, Default)]
pub(super) struct Copied {
    /// Those that have to get one.
    pub(super) expected: BTreeSet<StreamId>,
    /// Those that got one, as often as they did.
    made: Vec<StreamId>,
    /// Those that got the message itself.
    direct: BTreeSet<StreamId>,
    is_received: bool,
}

impl Promises {
    /// A message is in the log of an account, and was for these sessions.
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

    /// A session may get nothing more: copies that are not made yet may be missing. `all`: also those that are made.
    pub(super) fn excuse_copies(&mut self, stream: StreamId, all: bool) {
        for ((_, number), copied) in &mut self.copied {
            let message = self.messages.get(number);
            // The credit of a sender that has crashed no longer tells whether a copy is on its way.
            let is_in_flight = |it: &super::Sent| it.credit.is_none() || !it.is_settled();
            if all || message.is_some_and(is_in_flight) {
                copied.expected.remove(&stream);
            }
        }
    }

    /// The home of an account has moved: copies that it was about to make are in the archive only.
    pub(super) fn excuse_copies_of(&mut self, account: &BareJid) {
        let messages = &self.messages;
        let is_settled = |number: &u64| messages.get(number).is_some_and(super::Sent::is_settled);
        self.copied
            .retain(|(of, number), _| of != account || is_settled(number));
    }

    /// A session gets the message itself.
    pub(super) fn gets_it_itself(&mut self, account: &BareJid, number: u64, to: StreamId) {
        if let Some(copied) = self.copied.get_mut(&(account.clone(), number)) {
            copied.direct.insert(to);
        }
    }

    /// A home gives a session a copy of a message.
    pub(super) fn copied(&mut self, account: &BareJid, number: u64, to: StreamId) {
        let wants = self.sessions.get(&to).is_some_and(Session::wants_copies);
        self.hold(wants, || {
            format!("{to:?} gets a copy of message {number}, and wants none")
        });
        let is_its_own = |message: &super::Sent| message.stream == to;
        let is_own = self.messages.get(&number).is_some_and(is_its_own);
        self.hold(!is_own, || {
            format!("{to:?} gets a copy of message {number}, which it has sent")
        });
        self.seen.entry(to).or_default().given_copies.insert(number);
        let Some(copied) = self.copied.get_mut(&(account.clone(), number)) else {
            return;
        };
        let is_second = copied.made.contains(&to);
        copied.made.push(to);
        let has_it = copied.direct.contains(&to);
        // After a crash a home may hand over a copy again, and the session must drop it: see `copy`.
        self.hold(!has_it || self.has_fallen, || {
            format!("{to:?} of {account} has message {number}, and is handed a copy")
        });
        self.hold(!is_second || self.has_fallen, || {
            format!("{to:?} of {account} is handed two copies of message {number}")
        });
    }

    /// A client reads a copy.
    pub(crate) fn copy(
        &mut self,
        at: &BareJid,
        stream: StreamId,
        (number, row): (u64, Option<RowId>),
        is_sent: bool,
    ) {
        // What nobody keeps is sent once more, copies and all, when a session returns it.
        let message = self.messages.get(&number);
        if message.is_none_or(|message| !message.is_owed) {
            return;
        }
        let seen = self.seen.entry(stream).or_default();
        let is_new = seen.copies.insert((number, is_sent));
        let has_it = !is_sent && seen.read.contains(&number);
        self.hold(is_new, || {
            format!("{stream:?} of {at} gets message {number} copied twice")
        });
        self.hold(!has_it, || {
            format!("{stream:?} has message {number}, and gets a copy")
        });
        if let Some(row) = row {
            self.live(stream, row);
        }
    }

    /// Each other client that wants copies has got one.
    pub(super) fn check_copies(&mut self) {
        for ((account, number), copied) in std::mem::take(&mut self.copied) {
            // Who was told that it failed has not promised it to others.
            let is_told = self.messages.get(&number).is_some_and(|it| it.is_told);
            if is_told {
                continue;
            }
            let made: BTreeSet<_> = copied.made.into_iter().collect();
            let missing: Vec<_> = copied.expected.difference(&made).collect();
            // Where nobody whom it was for took it, another one gets it later, and no copy.
            let is_left = copied.is_received && copied.direct.is_empty();
            self.hold(missing.len() <= usize::from(is_left), || {
                format!("{account} has not copied message {number} to {missing:?}")
            });
        }
    }

    /// A client that is there has read the copies that its session was handed.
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
                // Exception: a crash may lose a copy. The session drops one that is older than a message that it has.
                if !has_read && !self.has_fallen && message.is_some_and(|it| it.is_owed) {
                    missed.push((*stream, *number));
                }
            }
        }
        self.hold(missed.is_empty(), || {
            format!("copies were not read: {missed:?}")
        });
    }
}

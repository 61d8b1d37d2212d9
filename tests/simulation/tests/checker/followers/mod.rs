//! Checks of room followers (`docs/architecture/followers.md`). This file checks the messages that subscribers get.

mod membership;
mod positions;
mod push;

use std::collections::{BTreeMap, BTreeSet};

use rookery_stanza::payload::mucsub;
use rookery_stanza::{BareJid, Stanza, StanzaType, StoredMessageId};
use tokio::time::Instant;

use super::{Breach, Checker, PHONE_DEVICE, StreamId};
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::inspect;
pub(crate) use membership::MembershipChange;
use membership::{MembershipRequest, TrackedSubscription};
use positions::TrackedPositions;
pub(crate) use push::PHONE;
use push::PhoneState;

/// A user in one room.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Follower {
    pub(crate) room: BareJid,
    pub(crate) account: BareJid,
}

/// The checker's record of a [`Follower`]. Messages and requests are known by their numbers.
#[derive(Debug, Default)]
struct TrackedFollower {
    subscriptions: Vec<TrackedSubscription>,
    requests: BTreeMap<u64, MembershipRequest>,
    /// The messages that a client has read, as a subscriber or as an occupant.
    read: BTreeSet<u64>,
    /// The messages that were read in a wrapper, and those that were pushed to the bare JID.
    wrapped: BTreeMap<StoredMessageId, u64>,
    pushed_to_subscriber: BTreeSet<u64>,
    /// The last wrapped message of each stream.
    newest: BTreeMap<StreamId, StoredMessageId>,
    phone: PhoneState,
    /// The messages of others that were sent since the user went offline, each with whether the phone was following.
    sent_while_offline: BTreeMap<u64, bool>,
}

#[derive(Debug, Default)]
pub(crate) struct TrackedFollowers {
    all: BTreeMap<Follower, TrackedFollower>,
    pub(crate) positions: TrackedPositions,
    /// The accounts whose clients do not connect.
    pub(crate) asleep: BTreeSet<BareJid>,
}

impl TrackedFollowers {
    fn of(&mut self, follower: &Follower) -> &mut TrackedFollower {
        self.all.entry(follower.clone()).or_default()
    }
}

impl std::fmt::Display for Follower {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} in {}", self.account, self.room)
    }
}

impl Checker {
    /// The number of the last stanza that was sent.
    fn last_number(&self) -> u64 {
        self.faults.sent.keys().next_back().copied().unwrap_or(0)
    }

    pub(crate) fn remote_user_sends(&mut self, number: u64, stanza: &Stanza) {
        self.log_event(|| format!("outside sends {}", inspect::brief(stanza)));
        self.faults.sent.insert(number, Instant::now());
    }

    pub(super) fn has_followers(&self) -> bool {
        !self.followers.all.is_empty()
    }

    /// Checks a stanza that a client or the remote user reads from a room.
    pub(super) fn follower_reads(&mut self, stream: StreamId, stanza: &Stanza) -> Option<Hazard> {
        self.may_be_refusal(stanza);
        if let StanzaType::Iq(_) = stanza.kind {
            return self.membership_answered(stanza);
        }
        let follower = Follower {
            room: stanza.from.as_ref()?.bare(),
            account: self.accounts.get(&stream)?.clone(),
        };
        if let StanzaType::Presence(_) = stanza.kind {
            return self.phone_reads_presence(&follower, stream, stanza);
        }
        let inner = mucsub::unwrap(stanza).map(|(_, inner)| inner);
        let message = inner.as_ref().unwrap_or(stanza);
        let number = inspect::numbered(message, "said")?;
        let row = inspect::row(message, &follower.room)?;
        let tracked = self.followers.of(&follower);
        tracked.read.insert(number);
        inner?;
        tracked.wrapped.insert(row, number);
        let newest = tracked.newest.insert(stream, row);
        self.log_event(|| format!("   that is said{number}, on {stream:?}"));
        self.require(newest < Some(row), || {
            format!("{follower}: {stream:?} gets said{number} twice or out of order")
        });
        let is_allowed = self.may_send_to_session(&follower, stream, row);
        self.require(is_allowed, || {
            format!("{follower}: {stream:?} gets said{number}, which was confirmed before it began")
        });
        Some(Hazard::WrapperRead)
    }

    /// Checks the idle server. `readers` has the connected streams; the user of an available one must have all messages.
    pub(crate) fn check_followers(
        &mut self,
        disk: &Disk,
        readers: &BTreeSet<StreamId>,
    ) -> Vec<Hazard> {
        let (mut violations, mut hazards) = (Vec::new(), Vec::new());
        let mut archives = BTreeMap::new();
        for (follower, tracked) in &mut self.followers.all {
            let archive = archives.entry(&follower.room);
            let archive = archive.or_insert_with(|| disk.archive(&follower.room));
            let is_own = |it| {
                let session = self.sessions.get(it);
                session
                    .is_some_and(|it| it.jid.bare() == follower.account && it.takes() == Some(true))
            };
            // Exception: a crash loses the notifications that wait for a confirmation or for their service.
            let is_excused = |number| {
                let since = self.faults.sent.get(&number).copied();
                self.faults
                    .excuse_by_crash_of(Breach::PushMissing, &follower.account, since)
            };
            let is_pushed = |number| self.pushes.covers(&follower.account, PHONE_DEVICE, number);
            let found = (tracked.find_leak(archive))
                .or_else(|| tracked.find_loss(archive, readers.iter().any(is_own)))
                .or_else(|| {
                    tracked.find_missing_push(archive, &mut hazards, is_pushed, is_excused)
                });
            violations.extend(found.map(|it| format!("{follower}: {it}")));
            tracked.requests.clear();
            tracked.sent_while_offline.clear();
        }
        if let Some(first) = violations.into_iter().next() {
            self.violate(|| first);
        }
        hazards
    }
}

impl TrackedFollower {
    fn find_leak(&self, archive: &[(StoredMessageId, u64)]) -> Option<String> {
        let is_allowed = |number: u64| {
            let mut rows = archive.iter().filter(|it| it.1 == number);
            rows.any(|(row, _)| self.subscriptions.iter().any(|it| it.covers(*row, number)))
        };
        let number = self
            .wrapped
            .values()
            .chain(&self.pushed_to_subscriber)
            .find(|it| !is_allowed(**it))?;
        Some(format!("gets said{number} from outside the subscription"))
    }

    /// The end of a subscription ends the access to its unread messages, but must leave no gap before them.
    fn find_loss(&self, archive: &[(StoredMessageId, u64)], is_reading: bool) -> Option<String> {
        let lost = self.subscriptions.iter().find_map(|subscription| {
            let is_complete = is_reading && subscription.is_current();
            let is_its = |(row, number): &(StoredMessageId, u64)| {
                let mut covering = self
                    .subscriptions
                    .iter()
                    .filter(|it| it.covers(*row, *number));
                self.wrapped.contains_key(row) && covering.nth(1).is_none()
            };
            let due = archive
                .iter()
                .rev()
                .filter(|it| subscription.covers(it.0, it.1));
            let mut due = due.skip_while(|it| !is_complete && !is_its(it));
            due.find(|(_, number)| !self.read.contains(number))
        })?;
        Some(format!("has missed said{}", lost.1))
    }
}

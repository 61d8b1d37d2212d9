//! Tracks subscriptions by the rooms' records, and checks those against the requests and their answers.

use rookery_archive::followers::FollowerRecord;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecordUpdate, AccountRecordWrite};

use super::{Checker, Follower, TrackedFollower};
use crate::disk::Disk;
use crate::hazard::Hazard;
use crate::inspect;
use crate::node::HOST;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MembershipChange {
    Subscribe,
    Unsubscribe,
    Kick,
    Ban,
}

/// A request that has had no result. Its sender's next stanza is a message to the room.
#[derive(Debug)]
pub(super) struct MembershipRequest {
    change: MembershipChange,
    is_refused: bool,
    /// The newest archived message when the request was sent.
    preceding: Option<StoredMessageId>,
}

#[derive(Debug)]
pub(super) struct TrackedSubscription {
    /// The sort key in the room's record.
    since: u64,
    /// The newest archived message when the subscription was requested, and when its record was removed.
    preceding: Option<StoredMessageId>,
    last: Option<StoredMessageId>,
    /// The last stanzas that were sent before the record was written, and before it was removed.
    began_after: u64,
    ended_after: Option<u64>,
    /// Messages that were sent right behind a request that has ended the subscription.
    excluded: Vec<u64>,
}

impl TrackedSubscription {
    pub(super) fn is_current(&self) -> bool {
        self.ended_after.is_none()
    }

    /// Whether a message belongs to the subscription. The record decides only about those in flight when it began.
    pub(super) fn covers(&self, row: StoredMessageId, number: u64) -> bool {
        Some(row) > self.preceding
            && (number > self.began_after || row.order() > self.since)
            && (self.is_current() || Some(row) <= self.last)
            && !self.excluded.contains(&number)
    }
}

impl Follower {
    fn newest_archived(&self, disk: &Disk) -> Option<StoredMessageId> {
        disk.archive(&self.room).last().map(|it| it.0)
    }
}

impl TrackedFollower {
    /// Whether a request that removes the follower is in flight.
    pub(super) fn may_be_removed(&self) -> bool {
        let mut requests = self.requests.values();
        requests.any(|it| it.change != MembershipChange::Subscribe && !it.is_refused)
    }
}

impl Checker {
    pub(crate) fn requests_change(
        &mut self,
        follower: &Follower,
        change: MembershipChange,
        number: u64,
        disk: &Disk,
    ) {
        self.log_event(|| format!("change{number}: {change:?} {follower}"));
        let (tracked, is_refused) = (self.followers.of(follower), false);
        tracked.requests.insert(
            number,
            MembershipRequest {
                change,
                is_refused,
                preceding: follower.newest_archived(disk),
            },
        );
        tracked.phone_is_affected(change, number);
    }

    /// Checks that a request with a result has taken effect in the store.
    pub(super) fn membership_answered(&mut self, answer: &Stanza) -> Option<Hazard> {
        let number = inspect::numbered(answer, "change")?;
        let mut all = self.followers.all.values_mut();
        let tracked = all.find(|it| it.requests.contains_key(&number))?;
        if answer.is_error() {
            tracked.requests.get_mut(&number)?.is_refused = true;
            return None;
        }
        let change = tracked.requests.remove(&number)?.change;
        tracked.phone.removal_succeeded(number);
        let mut subscriptions = tracked.subscriptions.iter_mut();
        let is_stored = if change == MembershipChange::Subscribe {
            subscriptions.any(|it| it.ended_after.is_none_or(|end| end >= number))
        } else {
            subscriptions
                .filter(|it| it.began_after < number)
                .all(|it| {
                    it.excluded.push(number + 1);
                    !it.is_current()
                })
        };
        self.require(is_stored, || {
            format!("change{number} ({change:?}) has a result, but no effect")
        });
        (change != MembershipChange::Subscribe).then_some(Hazard::FollowerRemoved)
    }

    /// Records the changes of followers in a write that has taken effect.
    pub(crate) fn records_written(&mut self, update: &AccountRecordUpdate, disk: &Disk) {
        for write in &update.writes {
            let (name, record) = match write {
                AccountRecordWrite::Put {
                    kind: FollowerRecord::KIND,
                    name,
                    value,
                    ..
                } => (name, FollowerRecord::from_record(value).unwrap()),
                AccountRecordWrite::Remove {
                    kind: FollowerRecord::KIND,
                    name,
                } => (name, FollowerRecord::default()),
                _ => continue,
            };
            let follower = Follower {
                room: update.account.clone(),
                account: BareJid::parse(name).unwrap(),
            };
            self.log_event(|| format!("   {follower} is {record:?}"));
            if follower.account.domain() == HOST {
                self.subscription_written(&follower, record.nodes.map(|_| record.since), disk);
            }
        }
    }

    fn subscription_written(&mut self, follower: &Follower, since: Option<u64>, disk: &Disk) {
        let last = self.last_number();
        let tracked = self.followers.of(follower);
        let current = tracked
            .subscriptions
            .last_mut()
            .filter(|it| it.is_current());
        if current.as_ref().map(|it| it.since) == since {
            return;
        }
        let is_requested = |subscribes| {
            let mut requests = tracked.requests.values();
            requests.any(|it| (it.change == MembershipChange::Subscribe) == subscribes)
        };
        let has_cause =
            (current.is_none() || is_requested(false)) && (since.is_none() || is_requested(true));
        let mut requests = tracked.requests.values();
        let request = requests.find(|it| it.change == MembershipChange::Subscribe);
        if let Some(current) = current {
            current.ended_after = Some(last);
            current.last = follower.newest_archived(disk);
        }
        tracked
            .subscriptions
            .extend(since.map(|since| TrackedSubscription {
                since,
                preceding: request.and_then(|it| it.preceding),
                last: None,
                began_after: last,
                ended_after: None,
                excluded: Vec::new(),
            }));
        self.require(has_cause, || {
            format!("{follower}: the subscription changes without a request")
        });
    }
}

//! Records the faults, so that each excuses only what it can have caused: a store failure or a full queue an error for
//! the same account or room at the same time, and a crash the stanzas that were sent before the failover. Counts each use.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use rookery_stanza::BareJid;
use tokio::time::Instant;

use super::{Checker, StreamId};
use crate::hazard::Hazard;
use crate::overflow;

/// How long after its start a failing operation may return, if it does not hang.
const FAILURE_TIME: Duration = Duration::from_millis(500);

/// How long after its start a hanging operation may return.
const HANG_TIME: Duration = Duration::from_millis(16_500);

/// How long after a node is declared dead or replaced the others may still act as if it were alive.
const FAILOVER_TIME: Duration = Duration::from_secs(2);

/// A guarantee that did not hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Breach {
    MessageBounced,
    RoomMessageBounced,
    OccupantRemoved,
    RemoteOccupantGotRepeat,
    OutgoingBounced,
    PubsubError,
    NotificationLost,
    SlowStop,
    StalePresence,
    HandedTwice,
    ArrivedTwice,
    ResentAfterError,
    CarbonLost,
    PushMissing,
    PushRepeated,
    PositionLost,
}

/// A breach that the checker has accepted, by its cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Excuse {
    StoreFailure(Breach),
    StoreOutage(Breach),
    FullAccountQueue(Breach),
    /// Holds for all accounts, because they share the queues between nodes.
    FullPeerQueue(Breach),
    /// Holds for all accounts, because a stanza may pass through any node.
    Crash(Breach),
    /// The crashed node had the account's actor or one of its sessions.
    OwnCrash(Breach),
}

#[derive(Debug, Default)]
pub(crate) struct FaultRecord {
    /// When each numbered stanza was sent.
    pub(crate) sent: BTreeMap<u64, Instant>,
    /// When a queue between nodes last refused a message.
    pub(crate) peer_queue_full: Option<Instant>,
    /// For each node that has crashed, when its last failover ended; `None` until that is known.
    pub(super) crashes: BTreeMap<usize, Option<Instant>>,
    /// The account, room or service of each failed operation, and when the operation had returned at the latest.
    failures: Vec<(BareJid, Instant)>,
    /// When each node last had an account's actor, or crashed with one of its sessions.
    pub(super) hosted: BTreeMap<(BareJid, usize), Instant>,
    outage_end: Option<Instant>,
    used: RefCell<Vec<Hazard>>,
}

impl FaultRecord {
    /// Whether a breach is excused: one of `keys` has had a store failure or a full queue `since` then, or ever if that is `None`.
    pub(super) fn excuse(&self, breach: Breach, keys: &[&str], since: Option<Instant>) -> bool {
        self.excuse_if(breach, since, |key| keys.contains(&key))
    }

    /// Whether the stanza with this number was sent before a crash, or before its failover had ended.
    pub(super) fn excuse_by_crash(&self, breach: Breach, number: u64) -> bool {
        self.excuse_by_crash_since(breach, self.sent.get(&number).copied())
    }

    pub(super) fn excuse_by_crash_since(&self, breach: Breach, since: Option<Instant>) -> bool {
        let mut ends = self.crashes.values();
        ends.any(|end| end.is_none() || *end >= since) && self.count(Excuse::Crash(breach))
    }

    /// Whether a node has crashed that has had this account `since` then.
    pub(super) fn excuse_by_crash_of(
        &self,
        breach: Breach,
        account: &BareJid,
        since: Option<Instant>,
    ) -> bool {
        let is_concerned = |(node, end): (&usize, &Option<Instant>)| {
            let until = self.hosted.get(&(account.clone(), *node));
            (end.is_none() || *end >= since)
                && until.is_some_and(|it| Some(*it + FAILOVER_TIME) >= since)
        };
        self.crashes.iter().any(is_concerned) && self.count(Excuse::OwnCrash(breach))
    }

    /// Records that a node was declared dead, or has started again.
    pub(crate) fn fail_over(&mut self, node: usize) {
        if let Some(end) = self.crashes.get_mut(&node) {
            end.get_or_insert(Instant::now() + FAILOVER_TIME);
        }
    }

    /// Whether a stop that `began` then may have run out of time.
    pub(crate) fn excuse_slow_stop(&self, began: Option<Instant>) -> bool {
        if self.outage_end.is_some() && self.outage_end >= began {
            return self.count(Excuse::StoreOutage(Breach::SlowStop));
        }
        self.excuse_if(Breach::SlowStop, began, |_| true)
    }

    /// The excuses that were used.
    pub(crate) fn take_used(&self) -> Vec<Hazard> {
        self.used.take()
    }

    fn excuse_if(
        &self,
        breach: Breach,
        since: Option<Instant>,
        is_concerned: impl Fn(&str) -> bool,
    ) -> bool {
        let mut failures = self.failures.iter();
        if failures.any(|(key, until)| is_concerned(key.as_str()) && Some(*until) >= since) {
            return self.count(Excuse::StoreFailure(breach));
        }
        if overflow::has_happened(since, is_concerned) {
            return self.count(Excuse::FullAccountQueue(breach));
        }
        self.peer_queue_full.is_some_and(|at| Some(at) >= since)
            && self.count(Excuse::FullPeerQueue(breach))
    }

    pub(super) fn count(&self, excuse: Excuse) -> bool {
        self.used.borrow_mut().push(Hazard::Excused(excuse));
        true
    }
}

impl Checker {
    /// Records that an operation of this account, room or service has begun and will fail, or that its mailbox is full.
    pub(crate) fn store_fails(&mut self, key: &BareJid, hangs: bool) {
        let until = Instant::now() + if hangs { HANG_TIME } else { FAILURE_TIME };
        self.faults.failures.push((key.clone(), until));
    }

    pub(crate) fn store_is_away(&mut self, length: Duration) {
        self.log_event(|| format!("the store is away for {length:?}"));
        self.faults.outage_end = Some(Instant::now() + length);
    }

    /// Whether a cluster node's crash excuses a breach for the stanza with this number.
    pub(super) fn member_crash_excuses(&self, breach: Breach, number: u64) -> bool {
        self.is_clustered && self.faults.excuse_by_crash(breach, number)
    }

    /// The account of a client's stream; empty for the remote user.
    pub(super) fn account_of(&self, stream: StreamId) -> &str {
        self.accounts.get(&stream).map_or("", BareJid::as_str)
    }
}

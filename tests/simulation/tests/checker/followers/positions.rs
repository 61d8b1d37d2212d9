//! Checks that a later session gets a confirmed message again only if a fault can have lost the account's position.

use std::collections::BTreeMap;
use std::time::Duration;

use rookery_archive::followers::room_key;
use rookery_stanza::{BareJid, Jid, StoredMessageId};
use tokio::time::Instant;

use super::{Checker, Follower, StreamId};
use crate::checker::{Breach, Excuse};

/// A position must be in the store after this time without a fault.
const STORE_DELAY: Duration = Duration::from_secs(12);

/// How long a confirmation may take to reach a home on another node.
const TRANSIT_TIME: Duration = Duration::from_secs(1);

#[derive(Debug)]
struct Confirmation {
    client: Jid,
    at: Instant,
    /// The fault that may have lost it.
    excuse: Option<Excuse>,
}

#[derive(Debug, Default)]
pub(crate) struct TrackedPositions {
    confirmations: BTreeMap<(BareJid, StoredMessageId), Confirmation>,
    /// Until when a fault may delay the writes.
    delayed_until: Option<Instant>,
    /// No later fault can lose the confirmations from before this time.
    stored_until: Option<Instant>,
}

impl TrackedPositions {
    /// Records a fault that delays the writes for this time.
    pub(crate) fn delay(&mut self, time: Duration) {
        let now = Instant::now();
        if self.delayed_until.is_none_or(|it| it + STORE_DELAY <= now) {
            self.stored_until = now.checked_sub(STORE_DELAY);
        }
        self.delayed_until = self.delayed_until.max(Some(now + time));
    }

    pub(crate) fn node_crashed(&mut self) {
        self.lose(Excuse::Crash(Breach::PositionLost), |_| true);
    }

    pub(crate) fn write_failed(&mut self, account: &BareJid) {
        self.lose(Excuse::StoreFailure(Breach::PositionLost), |it| {
            it == account
        });
    }

    fn lose(&mut self, excuse: Excuse, is_affected: impl Fn(&BareJid) -> bool) {
        self.delay(Duration::ZERO);
        for ((account, _), confirmation) in &mut self.confirmations {
            if is_affected(account) && Some(confirmation.at) >= self.stored_until {
                confirmation.excuse = Some(excuse);
            }
        }
    }
}

impl Checker {
    /// Records a failing load, after which the account cannot store its positions.
    pub(crate) fn load_fails(&mut self, account: &BareJid) {
        self.log_event(|| format!("   {account} fails to load"));
        self.followers.positions.write_failed(account);
    }

    pub(in crate::checker) fn confirms_positions(&mut self, client: &Jid, ids: &[StoredMessageId]) {
        let at = Instant::now();
        let mut failovers = self.faults.crashes.values();
        let may_be_lost = self.is_clustered && failovers.any(|end| end.is_none_or(|it| it >= at));
        let confirmations = &mut self.followers.positions.confirmations;
        for id in ids.iter().filter(|it| it.room_position().is_some()) {
            let (key, client) = ((client.bare(), *id), client.clone());
            let excuse = may_be_lost.then_some(Excuse::Crash(Breach::PositionLost));
            confirmations
                .entry(key)
                .or_insert(Confirmation { client, at, excuse });
        }
    }

    /// Whether a message was unconfirmed when a session began, or its confirmation may be lost.
    pub(super) fn may_send_to_session(
        &self,
        follower: &Follower,
        stream: StreamId,
        row: StoredMessageId,
    ) -> bool {
        let id = StoredMessageId::of_room_position(room_key(&follower.room), row.order());
        let confirmation = self
            .followers
            .positions
            .confirmations
            .get(&(follower.account.clone(), id));
        let Some((confirmation, session)) = confirmation.zip(self.sessions.get(&stream)) else {
            return true;
        };
        let may_be_overtaken = self.is_clustered && confirmation.client != session.jid;
        confirmation.at + TRANSIT_TIME * u32::from(may_be_overtaken) >= session.began_at
            || confirmation.excuse.is_some_and(|it| self.faults.count(it))
    }
}

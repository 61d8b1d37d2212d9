//! The timers after which accounts store their positions in the logs of rooms, or repeat unfinished work.

use std::collections::VecDeque;
use std::time::Duration;

use rookery_accounts::{AccountInput, InputSourceAndPermit};
use rookery_stanza::BareJid;
use tokio::time::Instant;

use super::WorkerLocalAccounts;

/// After a crash, a subscriber gets the messages of this time again.
const DELAY: Duration = Duration::from_secs(10);

/// The deadlines in order. An account has at most one.
#[derive(Debug, Default)]
pub(super) struct RoomTimers(VecDeque<(Instant, BareJid)>);

impl WorkerLocalAccounts {
    pub(super) fn start_rooms_timer(&mut self, account: &BareJid) {
        self.room_timers
            .0
            .push_back((self.clock.now() + DELAY, account.clone()));
    }

    /// Tells the accounts whose deadlines have passed, unless they are busy.
    pub(super) fn pass_deadlines(&mut self) {
        if self.dispatcher.is_stopping {
            return;
        }
        let due = self.slots.watched().filter(|it| {
            it.home.account.deadline().is_some_and(|it| it <= self.now)
                && it.may_begin()
                && !it.home.scheduler.is_busy()
                && it.home.queue.is_empty()
        });
        for account in due
            .map(|it| it.home.account.jid().clone())
            .collect::<Vec<_>>()
        {
            self.submit_input(
                &account,
                AccountInput::DeadlinePassed,
                InputSourceAndPermit::default(),
            );
        }
    }

    pub(super) fn expire_room_timers(&mut self) {
        let now = self.clock.now();
        let expired = self
            .room_timers
            .0
            .partition_point(|(deadline, _)| *deadline <= now);
        for (_, account) in self.room_timers.0.drain(..expired).collect::<Vec<_>>() {
            match self.slots.of(&account).map(|it| it.may_begin()) {
                Some(true) => self.submit_input(
                    &account,
                    AccountInput::RoomsTimerExpired,
                    InputSourceAndPermit::default(),
                ),
                Some(false) => self.start_rooms_timer(&account),
                None => {}
            }
        }
    }
}

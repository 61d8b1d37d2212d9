//! The rule: an absent device is due a notification for a message beyond its position, unless an attended client has it.
//!
//! A device's *position* in a log is the newest message that it has confirmed or been notified of.

use std::collections::{BTreeMap, BTreeSet};

use super::device::Device;
use super::notice::{Notice, OWN_LOG, Position};

/// Maximum waiting one-to-one messages. An attended client that is further behind delays no notification.
const MAX_OWN_MESSAGES: usize = 16;
/// Maximum waiting messages. A newer one wakes the device instead.
const MAX_WAITING: usize = 256;
/// Maximum positions. Without its position, a device may be notified again of a message that it has not confirmed.
const MAX_POSITIONS: usize = 512;

/// The position of the clients in active use. In the account's own log, it counts what they were sent.
const ATTENDED: u64 = u64::MAX - 1;
/// The position that counts for every [session's device](Device::of_session).
const ALL_SESSIONS: u64 = u64::MAX - 2;

/// The messages that may still cause a notification, and the devices' positions.
#[derive(Debug, Default)]
pub(super) struct Rule {
    pub(super) waiting: Vec<Notice>,
    /// Sort keys, by device and log.
    pub(super) positions: BTreeMap<(u64, u64), u64>,
    /// Rises with each change of `waiting`, also across homes.
    pub(super) revision: u64,
}

/// Whether a client in active use gets a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::account) enum Reach {
    /// Its session has the message, and reports it if the client does not confirm it.
    Sent,
    /// Its session will get the message.
    Expected,
    None,
}

/// A message, and the registered devices to notify of it. If there are none, it is due for the hooks.
#[derive(Debug)]
pub(in crate::account) struct Due {
    pub(in crate::account) notice: Notice,
    pub(in crate::account) devices: Vec<u64>,
}

impl Rule {
    pub(super) fn add(&mut self, notice: Notice) {
        // The earlier messages needed no notice, because a client was in active use.
        if let Some(first) = notice.position.filter(|it| !it.is_of_room()) {
            self.positions
                .entry((ATTENDED, first.log))
                .or_insert(first.order.saturating_sub(1));
        }
        self.waiting.push(notice);
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn has_room_positions(&self) -> bool {
        self.positions.keys().any(|(_, log)| *log != OWN_LOG)
    }

    pub(super) fn forget(&mut self, is_over: impl Fn(&Notice) -> bool) {
        let before = self.waiting.len();
        self.waiting.retain(|it| !is_over(it));
        self.revision += u64::from(self.waiting.len() < before);
    }

    /// Records a confirmation. Any other session that was sent the message reports it if it does not confirm it too.
    pub(super) fn confirm(&mut self, position: Position, devices: &[u64], is_attending: bool) {
        for device in devices
            .iter()
            .copied()
            .chain(is_attending.then_some(ATTENDED))
        {
            self.raise(device, position);
        }
        // Sessions get the account's own messages in different orders.
        let is_confirmed =
            |it: Position| it == position || it.is_of_room() && it.is_at_most(position);
        self.forget(|it| it.position.is_some_and(is_confirmed));
    }

    pub(super) fn is_seen(&self, position: Position) -> bool {
        self.has_passed(ATTENDED, position)
    }

    pub(super) fn cover_sessions(&mut self, notice: &Notice) {
        if let Some(position) = notice.position {
            self.raise(ALL_SESSIONS, position);
        }
    }

    pub(super) fn retain_devices(&mut self, stays: impl Fn(u64) -> bool) {
        self.positions.retain(|(device, _), _| stays(*device));
    }

    /// Moves a device's position back before this message.
    pub(super) fn rewind(&mut self, device: u64, first: Position) {
        if let Some(order) = self.positions.get_mut(&(device, first.log)) {
            *order = first.order.saturating_sub(1).min(*order);
        }
    }

    fn has_passed(&self, device: u64, position: Position) -> bool {
        self.positions.get(&(device, position.log)) >= Some(&position.order)
    }

    pub(super) fn raise(&mut self, device: u64, position: Position) {
        let order = self.positions.entry((device, position.log)).or_default();
        *order = position.order.max(*order);
        if self.positions.len() > MAX_POSITIONS {
            let oldest = self.positions.values().min().copied();
            self.positions.retain(|_, it| Some(*it) != oldest);
        }
    }

    fn is_news_to(&self, device: &Device<'_>, notice: &Notice) -> bool {
        let has_passed = |position: Position| {
            self.has_passed(device.key, position)
                || !device.is_registered && self.has_passed(ALL_SESSIONS, position)
                || position.is_of_room() && self.is_seen(position)
        };
        device.wants(notice) && !notice.position.is_some_and(has_passed)
    }

    /// Applies the rule. Returns the messages that are due, oldest first, and keeps those that may become due.
    pub(super) fn due(
        &mut self,
        devices: &[Device<'_>],
        reach: impl Fn(&Notice) -> Reach,
        now: u64,
    ) -> Vec<Due> {
        let (mut waiting, mut due) = (std::mem::take(&mut self.waiting), Vec::new());
        let (before, has_new) = (waiting.len(), waiting.iter().any(|it| it.is_new));
        if has_new {
            waiting.sort_by_key(|it| {
                (
                    it.position.is_none(),
                    it.position,
                    it.held_until,
                    !it.is_new,
                )
            });
            waiting
                .dedup_by(|one, other| one.own_row().is_some() && one.position == other.position);
        }
        let mut later_own = waiting.iter().filter_map(Notice::own_row).count();
        waiting.retain_mut(|notice| {
            notice.held_until.take_if(|it| *it <= now);
            later_own -= usize::from(notice.own_row().is_some());
            let may_wait = notice.position.is_some()
                && (notice.own_row().is_none() || later_own < MAX_OWN_MESSAGES);
            let waits = match reach(notice) {
                Reach::Sent => {
                    if let Some(position) = notice.position.filter(|it| !it.is_of_room()) {
                        self.raise(ATTENDED, position);
                    }
                    false
                }
                Reach::Expected if may_wait => true,
                // A held message has not been offered to the absent devices yet.
                _ => {
                    self.offer(notice, devices, &mut due)
                        && (may_wait || notice.held_until.is_some())
                }
            };
            notice.is_new = false;
            waits
        });
        if has_new {
            remove_superseded(&mut waiting);
        }
        if has_new || waiting.len() < before {
            self.revision = now.max(self.revision + 1);
        }
        self.waiting = waiting;
        due
    }

    /// Makes a message due for the absent devices. Returns whether it is news to another one too.
    fn offer(&mut self, notice: &Notice, devices: &[Device<'_>], due: &mut Vec<Due>) -> bool {
        let (mut registered, mut is_due, mut waits) = (Vec::new(), false, false);
        for device in devices {
            if !self.is_news_to(device, notice) {
                continue;
            }
            if notice.held_until.is_some() || !device.is_absent_for(notice) {
                waits = true;
                continue;
            }
            is_due = true;
            registered.extend(device.is_registered.then_some(device.key));
            if let Some(position) = notice.position {
                self.raise(device.key, position);
            }
        }
        due.extend(is_due.then(|| Due {
            notice: notice.clone(),
            devices: registered,
        }));
        waits
    }
}

/// Keeps each room's newest message for each recipient, and also the newest one that is not muted.
fn remove_superseded(waiting: &mut Vec<Notice>) {
    let mut known = BTreeSet::new();
    waiting.reverse();
    waiting.retain(|it| {
        it.room_position().is_none_or(|(room, _)| {
            let mut is_first = |is_muted| known.insert((room, it.recipient().cloned(), is_muted));
            let is_newest = is_first(true);
            if it.is_muted {
                is_newest
            } else {
                is_first(false)
            }
        })
    });
    waiting.truncate(MAX_WAITING);
    waiting.reverse();
}

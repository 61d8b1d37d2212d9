//! Push notifications (XEP-0357), derived from state (`docs/architecture/push.md`).
//!
//! `rule` decides which devices are due a notification, `outbox` keeps each one until its service has taken it,
//! `badge` counts the unread messages, and `stored` writes what must outlast the account's unloading.

mod badge;
mod device;
mod notice;
mod outbox;
mod record;
mod rule;
mod stored;
#[cfg(test)]
mod tests;

use rookery_archive::followers::{parse_occupant_position, room_key};
use rookery_stanza::{Jid, StoredMessageId};

use badge::RoomBadges;
pub(super) use badge::UnreadChats;
pub(super) use device::{Device, DeviceState};
pub(super) use notice::{Notice, is_call, is_quiet};
use notice::{OWN_LOG, Position};
use outbox::Outbox;
pub(super) use outbox::SentRequest;
pub(super) use record::{PushHandoverRecord, PushRuleRecord};
use rule::Rule;
pub(super) use rule::{Due, Reach};
use stored::POSITIONS_DELAY_MS;
pub(crate) use stored::PUSH_PROGRESS;

/// An account's push state. Takes no memory until a message may need a notification.
#[derive(Debug, Default)]
pub(super) struct Push(Option<Box<PushState>>);

#[derive(Debug, Default)]
struct PushState {
    rule: Rule,
    outbox: Outbox,
    badges: RoomBadges,
    /// When to store the positions, in unix milliseconds. Until then the account stays in memory.
    positions_due: Option<u64>,
}

impl Push {
    fn state(&mut self) -> &mut PushState {
        self.0.get_or_insert_default()
    }

    /// Whether any message has been considered for a notification.
    pub(super) fn is_in_use(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a message that a device may not have. The next call of [`Self::due`] decides about it.
    pub(super) fn add(&mut self, notice: Notice) {
        self.state().rule.add(notice);
    }

    /// Whether a client in active use may have confirmed this message of the account's own log.
    pub(super) fn may_be_seen(&self, row: StoredMessageId) -> bool {
        self.0
            .as_ref()
            .is_none_or(|it| it.rule.is_seen(Position::of_own(row)))
    }

    /// A bound for the messages of the account's own log that this device has confirmed or been notified of.
    pub(super) fn own_position(&self, device: u64) -> StoredMessageId {
        let order = (self.0.as_ref()).and_then(|it| it.rule.positions.get(&(device, OWN_LOG)));
        StoredMessageId::from_halves(order.copied().unwrap_or_default(), u64::MAX)
    }

    /// Records that a client has confirmed messages. It runs on these `devices`, and the user `is_attending` to it or not.
    pub(super) fn confirm(
        &mut self,
        ids: &[StoredMessageId],
        devices: &[u64],
        is_attending: bool,
        now: u64,
    ) {
        let PushState {
            rule,
            outbox,
            badges,
            ..
        } = self.state();
        for id in ids {
            let of_room = parse_occupant_position(*id).or_else(|| id.room_position());
            let position = of_room.map_or(Position::of_own(*id), |(log, order)| Position {
                order,
                log,
            });
            rule.confirm(position, devices, is_attending);
            if position.is_of_room() {
                outbox.cancel(position, |it| is_attending || devices.contains(&it));
                badges.reset(|_| true, now);
            }
        }
    }

    /// Records that a client in active use has confirmed the last unconfirmed message of the account's own log.
    ///
    /// A single confirmation says nothing about earlier messages, which may wait for another session.
    pub(super) fn confirm_all_chats(&mut self) {
        let (order, log) = (u64::MAX, OWN_LOG);
        (self.state().outbox).cancel(Position { order, log }, |_| true);
    }

    /// Forgets messages of the account's own log that need no delivery any more.
    pub(super) fn forget_rows(&mut self, rows: &[StoredMessageId]) {
        if let Some(state) = &mut self.0 {
            state
                .rule
                .forget(|it| it.own_row().is_some_and(|it| rows.contains(&it)));
            (state.outbox).withdraw(|it| rows.iter().any(|row| Position::of_own(*row) == it));
        }
    }

    /// Forgets a room's messages for one phone or for all, because it is in the room again or has left for good.
    pub(super) fn forget_room(&mut self, room: &Jid, phone: Option<&Jid>) {
        if let Some(state) = self.0.as_mut().filter(|it| it.rule.has_waiting()) {
            let log = room_key(&room.bare());
            state.rule.forget(|it| {
                it.position.is_some_and(|it| it.log == log)
                    && it
                        .recipient()
                        .is_some_and(|it| phone.is_none_or(|phone| phone == it))
            });
        }
    }

    /// Whether a message may still cause a notification.
    pub(super) fn has_waiting(&self) -> bool {
        self.0.as_ref().is_some_and(|it| it.rule.has_waiting())
    }

    /// Whether [`Self::due`] can have any effect.
    #[inline]
    pub(super) fn has_work(&self) -> bool {
        self.0
            .as_ref()
            .is_some_and(|it| it.rule.has_waiting() || it.outbox.len() > 0 || !it.badges.is_zero())
    }

    /// Takes the messages for which `devices` must be notified now.
    pub(super) fn due(
        &mut self,
        devices: &[Device<'_>],
        reach: impl Fn(&Notice) -> Reach,
        now: u64,
    ) -> Vec<Due> {
        let PushState {
            rule,
            outbox,
            badges,
            ..
        } = self.state();
        let is_away = |key| {
            devices
                .iter()
                .any(|it| it.key == key && it.state != DeviceState::Online)
        };
        // The device may lose its connection again before it has confirmed these messages.
        for (device, first) in outbox.retain(is_away) {
            rule.rewind(device, first);
        }
        badges.reset(|it| !is_away(it), now);
        let due = rule.due(devices, reach, now);
        for Due { devices, .. } in due.iter().filter(|it| it.notice.is_room_message()) {
            for device in devices {
                badges.add(*device, now);
            }
        }
        due
    }

    /// Forgets the positions of the device that stood for an ended session in the hooks.
    pub(super) fn forget_device(&mut self, key: u64) {
        if let Some(state) = &mut self.0 {
            state.rule.retain_devices(|it| it != key);
        }
    }

    /// Records that the hooks were told of a message while no client was connected, so that no session reports it again.
    pub(super) fn cover_sessions(&mut self, notice: &Notice) {
        self.state().rule.cover_sessions(notice);
    }

    /// The number of unread room messages for a device's badge.
    pub(super) fn room_messages(&self, device: u64) -> u64 {
        self.0.as_ref().map_or(0, |it| it.badges.of(device))
    }

    /// Records a device's notification. Without a `request`, it needs no answer.
    pub(super) fn sent(
        &mut self,
        device: u64,
        notices: &[&Notice],
        request: Option<SentRequest>,
        now: u64,
    ) {
        let positions = notices.iter().filter_map(|it| it.position).collect();
        if let Some(&last) = notices
            .iter()
            .rfind(|it| it.is_message())
            .or(notices.last())
        {
            (self.state().outbox).sent(device, (last.clone(), positions), request, now);
        }
    }

    /// Records a push service's answer.
    pub(super) fn answered(&mut self, id: &str, is_taken: bool, now: u64) {
        let state = self.state();
        state.outbox.answered(id, is_taken, now);
        if is_taken {
            state.positions_due.get_or_insert(now + POSITIONS_DELAY_MS);
        }
    }

    /// Takes the notifications to send again, and the number of those that are given up.
    pub(super) fn take_retries(&mut self, now: u64) -> (Vec<(u64, Notice)>, usize) {
        self.0
            .as_mut()
            .map(|it| it.outbox.take_retries(now))
            .unwrap_or_default()
    }

    /// The notifications that no service has taken yet.
    pub(super) fn untaken(&self) -> usize {
        self.0.as_ref().map_or(0, |it| it.outbox.len())
    }

    pub(super) fn awaits_answer(&self) -> bool {
        let mut notifications = self.0.iter().flat_map(|it| it.outbox.iter());
        notifications.any(|(_, it)| it.request.is_some())
    }

    /// When a notification may become due or must be repeated, or the record stored.
    pub(super) fn deadline(&self) -> Option<u64> {
        let state = self.0.as_ref()?;
        state
            .outbox
            .deadline()
            .into_iter()
            .chain(state.badges.deadline())
            .chain(state.positions_due)
            .chain(state.rule.waiting.iter().filter_map(|it| it.held_until))
            .min()
    }
}

//! The devices that the push rule serves.

use rookery_delivery::SessionId;
use rookery_extension::WakeableDevice;
use rookery_stanza::Jid;

use super::Notice;
use crate::account::session::AccountSession;
use crate::account::sessions::AccountSessions;

/// A recipient of notifications: a push registration, or a stand-in for the devices that only the hooks know.
#[derive(Clone, Copy, Debug)]
pub(in crate::account) struct Device<'a> {
    pub(in crate::account) key: u64,
    /// `None` stands for every resource.
    pub(super) resource: Option<&'a str>,
    pub(super) state: DeviceState,
    pub(super) is_registered: bool,
}

/// The connection of a device, from worst to best.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::account) enum DeviceState {
    Absent,
    /// It is connected, but has sent no presence, or unavailable presence.
    Unavailable,
    /// Its session has moved, and waits for it to resume.
    Moved,
    Online,
}

impl DeviceState {
    /// A session that is closing counts as before, because its last confirmations may still come.
    fn of(session: &AccountSession) -> Self {
        match session {
            _ if session.is_detached() => Self::Absent,
            _ if session.presence.is_none() => Self::Unavailable,
            _ if session.is_absent_after_move() => Self::Moved,
            _ => Self::Online,
        }
    }
}

impl<'a> Device<'a> {
    /// Stands for the devices without a session that the provider notifies itself.
    pub(in crate::account) const OF_HOOKS: Self = Self {
        key: u64::MAX,
        resource: None,
        state: DeviceState::Absent,
        is_registered: false,
    };

    pub(in crate::account) fn registered(
        device: WakeableDevice<'a>,
        sessions: &AccountSessions,
    ) -> Self {
        let own = sessions
            .iter()
            .filter(|it| device.has_session(&it.key.jid, it.client));
        Self {
            key: device.key,
            resource: device.resource,
            state: own
                .map(DeviceState::of)
                .max()
                .unwrap_or(DeviceState::Absent),
            is_registered: true,
        }
    }

    /// Stands for a session's device in the hooks.
    pub(in crate::account) fn of_session(session: &'a AccountSession, has_ended: bool) -> Self {
        let state = match DeviceState::of(session) {
            _ if has_ended => DeviceState::Absent,
            DeviceState::Unavailable => DeviceState::Online,
            state => state,
        };
        Self {
            key: Self::key_of(session.key.id),
            resource: session.key.jid.resource(),
            state,
            is_registered: false,
        }
    }

    pub(in crate::account) fn key_of(session: SessionId) -> u64 {
        session.0 ^ 1 << 63
    }

    /// Whether a message is meant for this device. The hooks ignore a chat's notification setting.
    pub(super) fn wants(&self, notice: &Notice) -> bool {
        let is_meant = |own: &str| {
            notice
                .recipient()
                .and_then(Jid::resource)
                .is_none_or(|it| it == own)
                && !notice.is_not_for(own)
        };
        !(notice.is_muted && self.is_registered) && self.resource.is_none_or(is_meant)
    }

    /// Whether the device needs a notification to get a message.
    ///
    /// A connected device may still confirm an earlier message. A room's new message does not wait for a moved session,
    /// because only that session would have it, and a crash would lose the notification.
    pub(super) fn is_absent_for(&self, notice: &Notice) -> bool {
        match self.state {
            DeviceState::Absent => true,
            DeviceState::Unavailable => notice.is_new,
            DeviceState::Moved => notice.is_new && notice.is_room_message(),
            DeviceState::Online => false,
        }
    }
}

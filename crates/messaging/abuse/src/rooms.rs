//! The settings for limits in rooms.

use crate::InvalidSetting;

settings! {
    /// Limits in the rooms on a host's subdomains. A guest is a user whom nobody has granted an affiliation.
    RoomsConfig => RoomRules {
        /// How many joins, presence changes and messages all guests of a room may send at once. 0 is no limit. Public: 80.
        guest_burst: u32 = 0, public 80;
        /// How many more they may send each minute. Public: 600.
        guest_events_per_minute: u32 = 600, public 600;
        /// Whether a guest's message with `<no-store/>` is kept for `muc.unarchived_days`, so that moderators can retract
        /// it. Public: `true`.
        keep_guest_messages: bool = false, public true;
        /// How many rooms one account may have created. A room counts until it is destroyed. 0 is no limit. Public: 50.
        per_account: u32 = 0, public 50;
        /// Whether users may make themselves members of a new room by registering a nickname. Public: `false`.
        self_registration: bool = true, public false;
        /// Whether the accounts in `admin.accounts` have an owner's rights in their host's rooms. Public: `true`.
        admins_own_rooms: bool = false, public true;
    }
}

impl RoomsConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        let (key, rate) = (
            "rooms.guest_events_per_minute",
            self.guest_events_per_minute,
        );
        if rate == Some(0) {
            return Err(InvalidSetting::new(key, "must be at least 1"));
        }
        InvalidSetting::unless_at_most(key, rate, 600_000)?;
        InvalidSetting::unless_at_most("rooms.guest_burst", self.guest_burst, 1_000_000)
    }
}

//! The settings for limits in rooms.

use crate::InvalidSetting;

settings! {
    /// Limits in the rooms on a host's subdomains. A guest is a user without an affiliation.
    RoomsConfig => RoomRules {
        /// How many joins, presence changes and messages all guests of a room may send at once. 0 is no limit. Public: 60.
        guest_burst: u32 = 0, public 60;
        /// How many more they may send each minute. Public: 120.
        guest_events_per_minute: u32 = 120, public 120;
        /// How many rooms one account may own. 0 is no limit. Public: 50.
        per_account: u32 = 0, public 50;
        /// Whether users may make themselves members of a new room by registering a nickname. Public: `false`.
        self_registration: bool = true, public false;
        /// Whether the accounts in `admin.accounts` have an owner's rights in their host's rooms. Public: `true`.
        admins_own_rooms: bool = false, public true;
    }
}

impl RoomsConfig {
    pub(crate) fn validate(&self) -> Result<(), InvalidSetting> {
        if self.guest_events_per_minute == Some(0) {
            let key = "rooms.guest_events_per_minute";
            return Err(InvalidSetting::new(key, "must be at least 1"));
        }
        Ok(())
    }
}

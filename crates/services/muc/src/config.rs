//! The `[muc]` settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::room::RoomSettings;

/// `[muc]`: group chat rooms (XEP-0045), served on their own domains.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct MucConfig {
    /// The domains that serve rooms, such as `rooms.example.org`. By default each host gets `conference.` followed
    /// by its name, unless a component uses that domain. An empty list turns rooms off.
    #[schemars(extend("x-reload" = false))]
    pub domains: Option<Vec<String>>,
    /// Who may create a room by joining it. Operators can always create rooms with `rookery room create`.
    pub create: RoomCreationPolicy,
    /// Whether only its owner may join a room that was created by a join, until the owner has configured it (XEP-0045
    /// §10.1). Apps written for ejabberd may expect `false`.
    pub lock_new_rooms: bool,
    /// Maximum number of occupants per room. Up to 100 of the room's admins may join beyond this limit.
    pub max_occupants: usize,
    /// Maximum number of affiliations per room: members, admins, owners and banned users.
    pub max_affiliations: usize,
    /// Maximum number of followers per room: MUC/Sub subscribers, and users whose phones the room wakes by push.
    pub max_followers: usize,
    /// Days for which a room wakes a phone by push (XEP-0357) after its session has ended, unless the phone has left the room.
    pub push_days: u16,
    /// Average messages per second that a user may send to a room, with bursts of ten times as many. Private messages and
    /// invitations count too. 0 is no limit.
    pub messages_per_second: u32,
    /// Days to keep the archived messages of rooms; 0 keeps them forever. With PostgreSQL, a partition of the archive
    /// is dropped only when the messages of rooms have expired too.
    pub archive_max_age_days: u32,
    /// Days to keep a message that is not archived, for subscribers who are offline. That is each message of a room whose
    /// archive is off, and each with `<no-permanent-store/>`.
    pub unarchived_days: u16,
    /// Whether a deleted account's messages stay in the archives of rooms, with its JID. By default they are erased.
    pub keep_messages_of_deleted_accounts: bool,
    /// The options with which a new room starts, each as `OPTION=VALUE`, such as `["persistentroom=1", "publicroom=1"]`.
    /// `rookery room options ROOM` lists them. A room's owner can change them.
    pub default_options: Vec<String>,
}

/// Who may create rooms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RoomCreationPolicy {
    /// The users of the host whose direct subdomain the service is. All hosts share any other domain, and also a domain
    /// that is the only one in `domains`.
    #[default]
    Host,
    /// Any user with a local account.
    Accounts,
    /// Operators only.
    Nobody,
}

/// An invalid `[muc]` setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("muc.{0} {1}")]
pub struct MucConfigError(&'static str, String);

// === impl MucConfig ===

impl MucConfig {
    pub(crate) fn unarchived_ms(&self) -> u64 {
        u64::from(self.unarchived_days) * 24 * 60 * 60 * 1000
    }

    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// Returns an error that names the first limit that is zero.
    pub fn validate(&self) -> Result<(), MucConfigError> {
        let limits = [
            ("max_occupants", self.max_occupants),
            ("max_affiliations", self.max_affiliations),
            ("max_followers", self.max_followers),
            ("unarchived_days", self.unarchived_days.into()),
        ];
        let none = limits.iter().find(|(_, limit)| *limit == 0);
        if let Some((key, _)) = none {
            return Err(MucConfigError(key, "must be at least 1".to_owned()));
        }
        let defaults = RoomSettings::default().with_options(&self.default_options);
        defaults
            .map(drop)
            .map_err(|problem| MucConfigError("default_options", problem))
    }
}

impl Default for MucConfig {
    fn default() -> Self {
        Self {
            domains: None,
            create: RoomCreationPolicy::default(),
            lock_new_rooms: true,
            max_occupants: 10_000,
            max_affiliations: 20_000,
            max_followers: 20_000,
            push_days: 30,
            messages_per_second: 0,
            archive_max_age_days: 0,
            unarchived_days: 7,
            keep_messages_of_deleted_accounts: false,
            default_options: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zero_limit_is_reported_with_its_key() {
        let config = MucConfig {
            max_occupants: 0,
            ..MucConfig::default()
        };
        let error = config.validate().unwrap_err().to_string();
        assert_eq!(error, "muc.max_occupants must be at least 1");
        assert_eq!(MucConfig::default().validate(), Ok(()));
    }

    #[test]
    fn default_options_must_be_valid_options_of_a_room() {
        for (option, is_valid) in [
            ("persistentroom=1", true),
            ("muc#roomconfig_whois=anyone", true),
            ("persistentroom", false),
            ("persistentroom=perhaps", false),
            ("colour=red", false),
            ("roomowners=a@b.example", false),
        ] {
            let config = MucConfig {
                default_options: vec![option.to_owned()],
                ..MucConfig::default()
            };
            assert_eq!(config.validate().is_ok(), is_valid, "{option}");
        }
    }
}

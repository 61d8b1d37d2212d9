//! The `[muc]` settings.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
    /// Maximum number of occupants per room. Up to 100 of the room's admins may join beyond this limit.
    pub max_occupants: usize,
    /// Maximum number of affiliations per room: members, admins, owners and banned users.
    pub max_affiliations: usize,
    /// Average messages per second that an occupant may send to a room, with bursts of ten times as many.
    /// 0 is no limit.
    pub messages_per_second: u32,
}

/// Who may create rooms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RoomCreationPolicy {
    /// Any user with a local account.
    #[default]
    Accounts,
    /// Operators only.
    Nobody,
}

/// An invalid `[muc]` setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("muc.{0} must be at least 1")]
pub struct MucConfigError(&'static str);

// === impl MucConfig ===

impl MucConfig {
    /// Checks the constraints that the types cannot express.
    ///
    /// # Errors
    /// Returns an error that names the first limit that is zero.
    pub fn validate(&self) -> Result<(), MucConfigError> {
        let limits = [
            ("max_occupants", self.max_occupants),
            ("max_affiliations", self.max_affiliations),
        ];
        let none = limits.iter().find(|(_, limit)| *limit == 0);
        none.map_or(Ok(()), |(key, _)| Err(MucConfigError(key)))
    }
}

impl Default for MucConfig {
    fn default() -> Self {
        Self {
            domains: None,
            create: RoomCreationPolicy::default(),
            max_occupants: 10_000,
            max_affiliations: 20_000,
            messages_per_second: 0,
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
}

//! `[abuse]` and `[host.abuse]`, and the policy that results for a host.

use std::path::PathBuf;

use rookery_stanza::{BareJid, Jid};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    BlockListConfig, ContactRules, ContactsConfig, DeskConfig, DeskRules, RoomRules, RoomsConfig,
    SignupConfig, SignupRules,
};

/// Defences against spam. A key that `[host.abuse]` leaves out comes from `[abuse]`, and else from the preset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct AbuseConfig {
    /// `public` adds the defences that a service with open registration needs, and that also restrict honest users.
    pub preset: Option<Preset>,
    /// Bare JIDs and domains, such as those of bots, that have no limits and are strangers to nobody.
    pub exempt: Option<Vec<String>>,
    /// A file of phrases and URLs that strangers and rooms' guests may not send, one per line. Reloaded when it changes.
    pub phrase_file: Option<PathBuf>,
    /// Block lists, which all hosts share.
    pub block_list: Vec<BlockListConfig>,
    /// First contacts, and stanzas from strangers.
    pub contacts: ContactsConfig,
    /// Limits in rooms.
    pub rooms: RoomsConfig,
    /// Rules for new accounts.
    pub signup: SignupConfig,
    /// Stored reports.
    pub desk: DeskConfig,
}

/// A host's own defences against spam. A key that is left out comes from `[abuse]`, and else from the preset.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[schemars(extend("x-reload" = true))]
pub struct HostAbuseConfig {
    /// `public` turns on the defences that a service with open registration needs, and `none` turns them off.
    pub preset: Option<Preset>,
    /// Bare JIDs and domains, such as those of bots, that have no limits and are strangers to nobody.
    pub exempt: Option<Vec<String>>,
    /// First contacts, and stanzas from strangers.
    pub contacts: ContactsConfig,
    /// Limits in rooms.
    pub rooms: RoomsConfig,
    /// Rules for new accounts.
    pub signup: SignupConfig,
    /// Stored reports.
    pub desk: DeskConfig,
}

/// A set of values for the keys that are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    /// Only the defences that do not restrict honest users.
    #[default]
    None,
    /// The values for a public service.
    Public,
}

/// The defences of one host, and of the services on its subdomains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbusePolicy {
    /// The preset that applies.
    pub preset: Preset,
    exempt: Vec<BareJid>,
    /// First contacts, and stanzas from strangers.
    pub contacts: ContactRules,
    /// Limits in rooms.
    pub rooms: RoomRules,
    /// Rules for new accounts.
    pub signup: SignupRules,
    /// Stored reports.
    pub desk: DeskRules,
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidSetting {
    /// The path within `[abuse]`.
    pub key: &'static str,
    /// What is wrong with the value.
    pub text: String,
}

impl AbuseConfig {
    /// The policy of a host with these settings of its own.
    pub fn policy(&self, host: &HostAbuseConfig) -> AbusePolicy {
        let preset = host.preset.or(self.preset).unwrap_or_default();
        let exempt = host.exempt.iter().chain(&self.exempt).next();
        let exempt = exempt.into_iter().flatten();
        AbusePolicy {
            preset,
            exempt: exempt.filter_map(|it| BareJid::parse(it).ok()).collect(),
            contacts: self.contacts.rules(&host.contacts, preset),
            rooms: self.rooms.rules(&host.rooms, preset),
            signup: self.signup.rules(&host.signup, preset),
            desk: self.desk.rules(&host.desk, preset),
        }
    }

    /// Checks the keys that a host can override. Each block list has [its own check](BlockListConfig::validate).
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        let shared = HostAbuseConfig {
            preset: self.preset,
            exempt: self.exempt.clone(),
            contacts: self.contacts.clone(),
            rooms: self.rooms.clone(),
            signup: self.signup.clone(),
            desk: self.desk.clone(),
        };
        shared.validate()
    }
}

impl HostAbuseConfig {
    /// Checks what the types of the keys cannot express.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), InvalidSetting> {
        InvalidSetting::unless_addresses("exempt", self.exempt.as_deref())?;
        self.contacts.validate()?;
        self.rooms.validate()?;
        self.signup.validate()?;
        self.desk.validate()
    }
}

impl AbusePolicy {
    /// Whether `exempt` has this bare JID or its domain.
    pub fn exempts(&self, jid: &Jid) -> bool {
        (self.exempt.iter()).any(|it| it.as_str() == jid.bare_str() || it.as_str() == jid.domain())
    }
}

impl Default for AbusePolicy {
    fn default() -> Self {
        AbuseConfig::default().policy(&HostAbuseConfig::default())
    }
}

impl InvalidSetting {
    pub(crate) fn new(key: &'static str, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { key, text }
    }

    /// Refuses a list with anything but bare JIDs and domains.
    pub(crate) fn unless_addresses(key: &'static str, list: Option<&[String]>) -> Result<(), Self> {
        let mut list = list.into_iter().flatten();
        match list.find(|it| BareJid::parse(it).is_err()) {
            Some(bad) => Err(Self::new(
                key,
                format!("{bad:?} is not a bare JID or a domain"),
            )),
            None => Ok(()),
        }
    }

    /// Refuses a number above `max`.
    pub(crate) fn unless_at_most(
        key: &'static str,
        value: Option<u32>,
        max: u32,
    ) -> Result<(), Self> {
        match value {
            Some(value) if value > max => Err(Self::new(key, format!("must be at most {max}"))),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Strangers;

    #[test]
    fn a_value_comes_from_the_host_or_else_the_server_or_else_the_preset() {
        let mut server = AbuseConfig {
            preset: Some(Preset::Public),
            ..AbuseConfig::default()
        };
        let mut host = HostAbuseConfig::default();
        assert_eq!(server.policy(&host).contacts.strangers, Strangers::Refuse);
        server.contacts.first_contacts = Some(7);
        assert_eq!(server.policy(&host).contacts.first_contacts, 7);
        host.contacts.first_contacts = Some(0);
        assert_eq!(server.policy(&host).contacts.first_contacts, 0);
        host.preset = Some(Preset::None);
        assert_eq!(server.policy(&host), AbusePolicy::default());
    }

    #[test]
    fn an_exemption_covers_an_account_or_a_domain_but_no_subdomain() {
        let server = AbuseConfig {
            exempt: Some(vec!["Bot@a.example".to_owned(), "b.example".to_owned()]),
            ..AbuseConfig::default()
        };
        let policy = server.policy(&HostAbuseConfig::default());
        let exempts = |jid| policy.exempts(&Jid::parse(jid).unwrap());
        assert!(exempts("bot@a.example/1") && exempts("x@b.example"));
        assert!(!exempts("x@a.example") && !exempts("x@c.b.example"));
    }
}

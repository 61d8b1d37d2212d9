//! Protocol features, one file or folder for each standard.
//!
//! [`catalog`] lists them in installation order. [`declared`] lists the standards that other crates implement.
//! [`support`] generates documents from all declarations.

pub mod archive;
mod avatar_conversion;
pub mod blocking;
mod bookmarks;
pub mod caps;
pub mod carbons;
mod chat_notifications;
pub mod client_access;
pub mod client_state;
pub mod commands;
pub mod contact_addresses;
pub mod declared;
pub mod disco;
mod displayed;
pub mod entity_time;
pub mod extended_addressing;
pub mod external_services;
mod file_upload;
pub mod flexible_offline;
pub mod instant_messaging;
pub mod invitations;
pub mod last_activity;
pub mod outage_status;
pub mod personal_eventing;
pub mod ping;
pub mod privacy_lists;
pub mod private_storage;
pub mod privileged_entity;
pub mod push;
pub mod registration;
pub mod reports;
pub mod session_request;
pub mod software_version;
pub mod strangers;
pub mod support;
pub mod user_search;
pub mod vcard;
mod vcard4;
pub mod vcard_avatar;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;

pub use file_upload::{UploadContext, UploadService};

use std::sync::Arc;

use rookery_auth::Accounts;
use rookery_extension::{Feature, Hosts};
use rookery_files::Files;
use rookery_lifecycle::{Clock, Settings};
use rookery_storage::Store;
use rookery_storage::message_log::MessageLog;
use rookery_telemetry::Registry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use rookery_storage::records::AccountRecords;

use self::blocking::Blocking;
use self::extended_addressing::ExtendedAddressing;
use self::invitations::AccountInvitations;
use self::privacy_lists::PrivacyLists;
use self::registration::Registration;
use self::software_version::SoftwareVersion;

/// `[features]`: settings of protocol features.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Storage quota per account, in bytes, for data other than the roster and messages: vCard, private XML, block
    /// list. A request that exceeds it gets `resource-constraint`.
    pub bytes_per_account: u64,
    /// Discovery of client capabilities.
    pub caps: caps::Config,
    /// Replies to software version requests.
    pub software_version: software_version::Config,
    /// Block lists.
    pub blocking: blocking::Config,
    /// Privacy lists.
    pub privacy_lists: privacy_lists::Config,
    /// Spam and abuse reports.
    pub reports: reports::Config,
    /// Personal eventing (PEP).
    pub personal_eventing: personal_eventing::Config,
    /// Private XML storage.
    pub private_storage: private_storage::Config,
    /// Push notifications.
    pub push: push::Config,
    /// User profiles (vCards).
    pub vcard: vcard::Config,
    /// Invitation links.
    pub invitations: invitations::Config,
    /// In-band registration, password change and account removal.
    pub registration: registration::Config,
    /// Messages from unknown users on other servers.
    pub strangers: strangers::Config,
    /// Multicast of stanzas.
    pub extended_addressing: extended_addressing::Config,
    /// User directory search.
    pub user_search: user_search::Config,
    /// STUN and TURN servers for calls.
    pub external_services: external_services::Config,
}

/// An invalid setting in the `[features]` section.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("features.{key} {text}")]
pub struct ConfigError {
    /// The path of the setting within `[features]`.
    pub key: &'static str,
    /// Why the setting's value is invalid.
    pub text: String,
}

/// Dependencies of the features, other than their configuration.
#[derive(Clone, Debug)]
pub struct FeatureContext {
    /// The source of the current time.
    pub clock: Clock,
    /// The store of accounts and their records.
    pub store: Arc<dyn Store>,
    /// The message log, with archived and undelivered messages.
    pub log: Arc<dyn MessageLog>,
    /// The `[archive]` settings, which are outside `[features]`.
    pub archive: Settings<archive::Config>,
    /// Creates, changes and removes accounts.
    pub accounts: Accounts,
    /// The file store, if uploads are enabled.
    pub files: Option<Files>,
    /// The local domains.
    pub hosts: Hosts,
    /// The metrics registry.
    pub metrics: Registry,
}

// === impl Config ===

impl Default for Config {
    fn default() -> Self {
        Self {
            bytes_per_account: 1024 * 1024,
            caps: caps::Config::default(),
            software_version: software_version::Config::default(),
            blocking: blocking::Config::default(),
            privacy_lists: privacy_lists::Config::default(),
            reports: reports::Config::default(),
            personal_eventing: personal_eventing::Config::default(),
            private_storage: private_storage::Config::default(),
            push: push::Config::default(),
            vcard: vcard::Config::default(),
            invitations: invitations::Config::default(),
            registration: registration::Config::default(),
            strangers: strangers::Config::default(),
            extended_addressing: extended_addressing::Config::default(),
            user_search: user_search::Config::default(),
            external_services: external_services::Config::default(),
        }
    }
}

impl Config {
    /// Checks the constraints that the field types cannot express.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.caps.validate()?;
        self.blocking.validate()?;
        self.privacy_lists.validate()?;
        self.reports.validate()?;
        self.personal_eventing.validate()?;
        self.private_storage.validate()?;
        self.push.validate()?;
        self.vcard.validate()?;
        self.invitations.validate()?;
        self.registration.validate()?;
        self.extended_addressing.validate()?;
        self.user_search.validate()?;
        self.external_services.validate()
    }
}

// === impl ConfigError ===

impl ConfigError {
    pub(crate) fn new(key: &'static str, text: impl Into<String>) -> Self {
        let text = text.into();
        Self { key, text }
    }

    /// Refuses a limit of 0.
    pub(crate) fn at_least_one(key: &'static str, limit: usize) -> Result<(), Self> {
        match limit {
            0 => Err(Self::new(key, "must be at least 1")),
            _ => Ok(()),
        }
    }
}

/// Returns all features in installation order. They read `settings` on each use, so configuration reloads apply.
pub fn catalog(settings: &Settings<Config>, parts: &FeatureContext) -> Vec<Box<dyn Feature>> {
    let config = settings.keep();
    let records = AccountRecords::new(parts.store.clone(), config.bytes_per_account);
    let eventing = personal_eventing::PersonalEventing::new(settings, &records);
    let reports = reports::Reports::new(settings, parts);
    let mut features: Vec<Box<dyn Feature>> = vec![
        Box::new(disco::Disco),
        Box::new(caps::Caps::new(&config.caps, parts)),
        Box::new(commands::Commands),
        Box::new(contact_addresses::ContactAddresses),
        Box::new(ping::Ping),
        Box::new(SoftwareVersion::new(&config.software_version)),
        Box::new(entity_time::EntityTime::new(parts.clock.clone())),
        Box::new(session_request::SessionRequest),
        Box::new(instant_messaging::InstantMessaging),
        Box::new(carbons::Carbons),
        Box::new(client_state::ClientStateIndication),
        Box::new(reports.clone()),
        Box::new(Blocking::new(settings, &records, reports, parts)),
        Box::new(PrivacyLists::new(settings, &records)),
        Box::new(strangers::Strangers::new(settings, parts)),
        Box::new(archive::Archive::new(&records, parts)),
        Box::new(flexible_offline::FlexibleOffline::new(parts)),
        Box::new(eventing.clone()),
        Box::new(private_storage::PrivateStorage::new(
            settings, &records, &eventing,
        )),
        Box::new(push::PushNotifications::new(
            settings,
            &records,
            config.bytes_per_account,
            &parts.metrics,
        )),
        Box::new(vcard::VCard::new(settings, &records, &eventing)),
        Box::new(vcard_avatar::VCardAvatar),
        Box::new(last_activity::LastActivity::new(parts.clock.clone())),
        Box::new(AccountInvitations::new(settings, &records)),
        Box::new(Registration::new(settings, &records, parts)),
        Box::new(client_access::ClientAccess::new(parts)),
        Box::new(ExtendedAddressing::new(settings, parts)),
        Box::new(user_search::UserSearch::new(settings, parts)),
        Box::new(outage_status::OutageStatus),
        Box::new(file_upload::FileUpload::new(parts)),
        Box::new(external_services::ExternalServices::new(settings)),
        Box::new(privileged_entity::PrivilegedEntity),
    ];
    for spec in declared::SPECS {
        features.push(Box::new(*spec));
    }
    features
}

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
pub mod migration;
pub mod outage_status;
pub mod personal_eventing;
pub mod ping;
pub mod privacy_lists;
pub mod private_storage;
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
mod vcard_directory;

#[cfg(test)]
mod fixture;
#[cfg(test)]
mod tests;

pub use file_upload::{UploadService, UploadServiceContext};
pub use strangers::CORRESPONDENT_KIND;

use std::sync::Arc;

use rookery_auth::AccountManager;
use rookery_extension::{Feature, VirtualHosts};
use rookery_files::UploadManager;
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_storage::AccountDataStore;
use rookery_storage::message_log::MessageLog;
use rookery_telemetry::MetricRegistry;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use rookery_storage::records::QuotaLimitedRecordStore;

use self::blocking::BlockingFeature;
use self::extended_addressing::ExtendedAddressingFeature;
use self::invitations::InvitationsFeature;
use self::privacy_lists::PrivacyListsFeature;
use self::registration::RegistrationFeature;
use self::software_version::SoftwareVersionFeature;

/// `[features]`: settings of protocol features.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct FeaturesConfig {
    /// Storage quota per account, in bytes, for data other than the roster and messages: vCard, private XML, block
    /// list. A request that exceeds it gets `resource-constraint`.
    pub bytes_per_account: u64,
    /// Discovery of client capabilities.
    pub caps: caps::CapsConfig,
    /// Replies to software version requests.
    pub software_version: software_version::SoftwareVersionConfig,
    /// Block lists.
    pub blocking: blocking::BlockingConfig,
    /// Privacy lists.
    pub privacy_lists: privacy_lists::PrivacyListsConfig,
    /// Spam and abuse reports.
    pub reports: reports::AbuseReportsConfig,
    /// Personal eventing (PEP).
    pub personal_eventing: personal_eventing::PepConfig,
    /// Private XML storage.
    pub private_storage: private_storage::PrivateStorageConfig,
    /// Push notifications.
    pub push: push::PushConfig,
    /// User profiles (vCards).
    pub vcard: vcard::VCardConfig,
    /// Invitation links.
    pub invitations: invitations::InvitationsConfig,
    /// In-band registration, password change and account removal.
    pub registration: registration::RegistrationConfig,
    /// Messages from unknown users on other servers.
    pub strangers: strangers::StrangersConfig,
    /// Multicast of stanzas.
    pub extended_addressing: extended_addressing::ExtendedAddressingConfig,
    /// User directory search.
    pub user_search: user_search::UserSearchConfig,
    /// STUN and TURN servers for calls.
    pub external_services: external_services::ExternalServicesConfig,
}

/// An invalid setting in the `[features]` section.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("features.{key} {text}")]
pub struct FeaturesConfigError {
    /// The path of the setting within `[features]`.
    pub key: &'static str,
    /// Why the setting's value is invalid.
    pub text: String,
}

/// Dependencies of the features, other than their configuration.
#[derive(Clone, Debug)]
pub struct FeatureDependencies {
    /// The domains of the upload service.
    pub upload_domains: rookery_lifecycle::DomainSet,
    /// The source of the current time.
    pub clock: Clock,
    /// The store of accounts and their records.
    pub store: Arc<dyn AccountDataStore>,
    /// The message log, with archived and undelivered messages.
    pub log: Arc<dyn MessageLog>,
    /// The `[archive]` settings, which are outside `[features]`.
    pub archive: ReloadableSettings<archive::ArchiveConfig>,
    /// Creates, changes and removes accounts.
    pub accounts: AccountManager,
    /// The file store, if uploads are enabled.
    pub files: Option<UploadManager>,
    /// The local domains.
    pub hosts: ReloadableSettings<VirtualHosts>,
    /// The metrics registry.
    pub metrics: MetricRegistry,
    /// Finds the accounts behind the occupants of local rooms.
    pub occupants: Option<Arc<dyn rookery_abuse::OccupantResolver>>,
    /// Owns the features' background tasks.
    pub scope: rookery_lifecycle::TaskScope,
}

// === impl FeaturesConfig ===

impl Default for FeaturesConfig {
    fn default() -> Self {
        Self {
            bytes_per_account: 1024 * 1024,
            caps: caps::CapsConfig::default(),
            software_version: software_version::SoftwareVersionConfig::default(),
            blocking: blocking::BlockingConfig::default(),
            privacy_lists: privacy_lists::PrivacyListsConfig::default(),
            reports: reports::AbuseReportsConfig::default(),
            personal_eventing: personal_eventing::PepConfig::default(),
            private_storage: private_storage::PrivateStorageConfig::default(),
            push: push::PushConfig::default(),
            vcard: vcard::VCardConfig::default(),
            invitations: invitations::InvitationsConfig::default(),
            registration: registration::RegistrationConfig::default(),
            strangers: strangers::StrangersConfig::default(),
            extended_addressing: extended_addressing::ExtendedAddressingConfig::default(),
            user_search: user_search::UserSearchConfig::default(),
            external_services: external_services::ExternalServicesConfig::default(),
        }
    }
}

impl FeaturesConfig {
    /// Checks the constraints that the field types cannot express.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn validate(&self) -> Result<(), FeaturesConfigError> {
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

// === impl FeaturesConfigError ===

impl FeaturesConfigError {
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
pub fn catalog(
    settings: &ReloadableSettings<FeaturesConfig>,
    parts: &FeatureDependencies,
) -> Vec<Box<dyn Feature>> {
    let config = settings.snapshot();
    let records = QuotaLimitedRecordStore::new(parts.store.clone(), config.bytes_per_account);
    let eventing = personal_eventing::PepFeature::new(settings, &records);
    let reports = reports::AbuseReportsFeature::new(settings, parts);
    let mut features: Vec<Box<dyn Feature>> = vec![
        Box::new(disco::DiscoFeature),
        Box::new(caps::CapsFeature::new(&config.caps, parts)),
        Box::new(commands::AdHocCommandsFeature),
        Box::new(contact_addresses::ContactAddressesFeature),
        Box::new(ping::PingFeature),
        Box::new(SoftwareVersionFeature::new(&config.software_version)),
        Box::new(entity_time::EntityTimeFeature::new(parts.clock.clone())),
        Box::new(session_request::LegacySessionFeature),
        Box::new(instant_messaging::InstantMessagingFeature),
        Box::new(carbons::CarbonsFeature),
        Box::new(client_state::CsiFeature),
        Box::new(reports.clone()),
        Box::new(BlockingFeature::new(settings, &records, reports, parts)),
        Box::new(PrivacyListsFeature::new(settings, &records)),
        Box::new(strangers::StrangerFilter::new(settings, parts)),
        Box::new(archive::ArchiveFeature::new(&records, parts)),
        Box::new(flexible_offline::FlexibleOfflineFeature::new(parts)),
        Box::new(eventing.clone()),
        Box::new(private_storage::PrivateStorageFeature::new(
            settings, &records, &eventing,
        )),
        Box::new(push::PushFeature::new(
            settings,
            &records,
            config.bytes_per_account,
            &parts.metrics,
        )),
        Box::new(vcard::VCardFeature::new(settings, &records, &eventing)),
        Box::new(vcard_avatar::VCardAvatarFeature),
        Box::new(last_activity::LastActivityFeature::new(parts.clock.clone())),
        Box::new(InvitationsFeature::new(settings, &records)),
        Box::new(RegistrationFeature::new(settings, parts)),
        Box::new(client_access::ClientAccessFeature::new(parts)),
        Box::new(ExtendedAddressingFeature::new(settings, parts)),
        Box::new(user_search::UserSearchFeature::new(settings, parts)),
        Box::new(outage_status::OutageStatusFeature),
        Box::new(file_upload::FileUploadFeature::new(parts)),
        Box::new(external_services::ExternalServicesFeature::new(settings)),
    ];
    for spec in declared::SPECS {
        features.push(Box::new(*spec));
    }
    features
}

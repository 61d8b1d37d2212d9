//! Builds the table of virtual hosts, the authenticator, and the services for account administration.

use std::sync::Arc;

use rookery_admin::AdminServices;
use rookery_auth::{AccountReferenceLocations, Authenticator, AuthenticatorDependencies};
use rookery_extension::{ContactAddressKind, HostContactAddresses, VirtualHost, VirtualHosts};
use rookery_files::UploadManager;
use rookery_lifecycle::{Clock, TaskScope};
use rookery_muc::MucService;
use rookery_stanza::BareJid;
use rookery_storage::StoreAndMessageLog;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::stores::OpenedStores;
use crate::{files, service_names};
use rookery_config::{self as config, RookeryConfig};

/// Maximum concurrent writes of the time of a login. Further logins are not recorded. The limit keeps a login storm
/// from filling the store's queue.
const MAX_LOGIN_WRITES: usize = 256;

/// The dependencies of authentication and account administration.
#[derive(Debug)]
pub struct AccountDependencies<'a> {
    /// The server's configuration.
    pub config: &'a RookeryConfig,
    /// The XMPP domains that the server serves.
    pub hosts: &'a VirtualHosts,
    /// The opened database: the account store and the message log.
    pub stores: OpenedStores,
    /// The runtime whose blocking threads hash passwords.
    pub runtime: &'a Handle,
    /// The registry in which authentication and administration register their metrics.
    pub registry: &'a MetricRegistry,
    /// The server's random secret: generated at the first start, and shared by all nodes of a cluster.
    pub secret: [u8; 32],
    /// The store of uploaded files, if uploads are enabled.
    pub files: Option<UploadManager>,
}

// === impl AccountDependencies ===

impl AccountDependencies<'_> {
    /// Builds the authenticator.
    pub fn authenticator(&self) -> Authenticator {
        let services = AuthenticatorDependencies {
            store: self.stores.store(),
            scope: TaskScope::new("auth", self.runtime.clone(), MAX_LOGIN_WRITES),
            clock: Clock::system(),
            registry: self.registry.clone(),
            secret: self.secret,
        };
        let hosts = normalized_hosts(self.config)
            .map(|(jid, host)| (jid.domain().to_owned(), host.auth.clone()));
        Authenticator::new(&self.config.auth, hosts, services)
    }

    /// Builds the services of the administrative operations that need no running server.
    pub fn admin_services(&self, authenticator: &Authenticator) -> AdminServices {
        let data = StoreAndMessageLog {
            store: self.stores.store(),
            log: self.stores.log(),
        };
        AdminServices {
            files: self.files.clone(),
            last_logout: rookery_features::last_activity::last_logout,
            is_clustered: self.config.cluster.listen.is_some(),
            ..AdminServices::new(
                self.accounts(authenticator),
                self.host_names(),
                data,
                self.secret,
            )
        }
    }

    /// Builds the service that creates, changes and deletes accounts.
    pub fn accounts(&self, authenticator: &Authenticator) -> rookery_auth::AccountManager {
        let hashing = authenticator.hashing().clone();
        let store = self.stores.store();
        let accounts =
            rookery_auth::AccountManager::new(&self.config.auth, self.host_names(), store, hashing)
                .with_clients(authenticator.clients().clone())
                .with_log(self.stores.log())
                .with_lists(self.account_lists());
        match &self.files {
            Some(files) => accounts.with_external_data(Arc::new(files.clone())),
            None => accounts,
        }
    }

    /// Lists the domains and record kinds that may refer to an account, such as room affiliations
    /// and pubsub or PEP nodes. Deleting an account removes its references from these records.
    fn account_lists(&self) -> AccountReferenceLocations {
        let hosts = self.host_names();
        let rooms = service_names::rooms(self.config, &hosts);
        let pubsub = service_names::pubsub(self.config, &hosts);
        AccountReferenceLocations {
            domains: rooms.into_iter().chain(pubsub).chain(hosts).collect(),
            kinds: MucService::LISTS
                .iter()
                .chain(&[rookery_pubsub::NODES])
                .copied()
                .collect(),
        }
    }

    fn host_names(&self) -> Vec<String> {
        let names = self.hosts.iter().map(|host| host.name().to_owned());
        names.collect()
    }
}

/// Builds the table of served hosts from a validated configuration.
pub fn hosts(config: &RookeryConfig) -> VirtualHosts {
    VirtualHosts::new(normalized_hosts(config).map(|(jid, host)| VirtualHost {
        contacts: contacts(&host.contact),
        anonymous: host.auth.anonymous,
        anonymous_federation: host.auth.anonymous_federation,
        registration: host.registration,
        invitations: host.invitations,
        user_search: host.user_search,
        archive: host.archive.unwrap_or(config.archive.enabled),
        archive_search: host.archive_search,
        privacy_lists: host.privacy_lists,
        outages: host.outages.clone(),
        uploads: files::host_uploads(config, jid.domain()),
        ..VirtualHost::new(jid)
    }))
}

/// The hosts with their normalised names, in configuration order.
pub(crate) fn normalized_hosts(
    config: &RookeryConfig,
) -> impl Iterator<Item = (BareJid, &config::HostSection)> {
    config
        .host
        .iter()
        .filter_map(|host| Some((BareJid::parse(&host.name).ok()?, host)))
}

/// The archive retention settings of each host, and of each room service whose messages expire.
pub(crate) fn archive_configs(
    config: &RookeryConfig,
) -> Vec<(String, rookery_features::archive::ArchiveConfig)> {
    let hosts =
        normalized_hosts(config).map(|(name, host)| (name.to_string(), archive(config, host)));
    let mut domains: Vec<_> = hosts.collect();
    if config.muc.archive_max_age_days > 0 {
        let names: Vec<String> = domains.iter().map(|(name, _)| name.clone()).collect();
        let of_rooms = rookery_features::archive::ArchiveConfig {
            max_age_days: config.muc.archive_max_age_days,
            max_messages: 0,
            ..config.archive.clone()
        };
        let rooms = service_names::rooms(config, &names).into_iter();
        domains.extend(rooms.map(|name| (name, of_rooms.clone())));
    }
    domains
}

fn archive(
    config: &RookeryConfig,
    host: &config::HostSection,
) -> rookery_features::archive::ArchiveConfig {
    let general = &config.archive;
    rookery_features::archive::ArchiveConfig {
        max_age_days: host.archive_max_age_days.unwrap_or(general.max_age_days),
        max_messages: host.archive_max_messages.unwrap_or(general.max_messages),
        ..general.clone()
    }
}

fn contacts(contact: &config::HostContactConfig) -> HostContactAddresses {
    let addresses = [
        (ContactAddressKind::Abuse, &contact.abuse),
        (ContactAddressKind::Admin, &contact.admin),
        (ContactAddressKind::Feedback, &contact.feedback),
        (ContactAddressKind::Sales, &contact.sales),
        (ContactAddressKind::Security, &contact.security),
        (ContactAddressKind::Status, &contact.status),
        (ContactAddressKind::Support, &contact.support),
    ];
    let known = addresses
        .into_iter()
        .filter(|(_, addresses)| !addresses.is_empty());
    HostContactAddresses {
        addresses: known
            .map(|(kind, addresses)| (kind, addresses.clone()))
            .collect(),
    }
}

//! Derives from a configuration the tables in which the subsystems look up hosts and their services' domains.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use rookery_abuse::SpamLists;
use rookery_admin::hosts::{HostPolicy, HostQuota, HostState};
use rookery_auth::{AccountQuotas, HostAuthConfig};
use rookery_config::{self as config, RookeryConfig};
use rookery_extension::{ContactAddressKind, HostContactAddresses, VirtualHost, VirtualHosts};
use rookery_features::archive::ArchiveConfig;
use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_relay::StreamHosts;
use rookery_stanza::BareJid;
use rookery_webhooks::HostWebhook;

use super::provider::to_host_webhook;
use crate::{components, files, relay, service_names};

/// The current hosts and service domains. Cheap to clone, and every clone sees each change.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServedHosts {
    pub(crate) table: ReloadableSettings<VirtualHosts>,
    pub(crate) names: DomainSet,
    /// The hosts, and the domains of all services, components and gateways.
    pub(crate) all_domains: DomainSet,
    pub(crate) rooms: DomainSet,
    pub(crate) pubsub: DomainSet,
    pub(crate) upload: DomainSet,
    pub(crate) pass: DomainSet,
    pub(crate) proxy: StreamHosts,
    /// The domains whose archives can be searched.
    pub(crate) searchable: DomainSet,
    pub(crate) auth: ReloadableSettings<HashMap<String, HostAuthConfig>>,
    pub(crate) directories: rookery_auth::directory::Directories,
    pub(crate) notifier: rookery_auth::ChangeNotifier,
    pub(crate) withheld_scram: rookery_auth::WithheldScram,
    pub(crate) retention: ReloadableSettings<Vec<(String, ArchiveConfig)>>,
    /// The service domains that the configuration names itself.
    pub(super) configured_services: DomainSet,
    pub(crate) policies: ReloadableSettings<BTreeMap<String, HostPolicy>>,
    /// The domains that are suspended or being erased.
    pub(crate) closed: DomainSet,
    /// The closed hosts, and the domains of their own services and components.
    pub(crate) closed_with_subdomains: DomainSet,
    pub(crate) account_quotas: AccountQuotas,
    pub(crate) upload_quotas: ReloadableSettings<HashMap<String, u64>>,
    pub(crate) spam_lists: SpamLists,
}

impl ServedHosts {
    pub(crate) fn new(config: &RookeryConfig) -> Self {
        let hosts = Self::default();
        hosts.update(config);
        hosts
    }

    /// The room quotas, by the domain of the rooms.
    pub(crate) fn room_quotas(&self) -> HashMap<String, u64> {
        let quotas = self.quotas(HostQuota::Rooms).into_iter();
        let quotas = quotas.map(|(host, max)| (format!("conference.{host}"), max));
        quotas
            .filter(|(domain, _)| !self.configured_services.contains(domain))
            .collect()
    }

    pub(crate) fn webhooks(&self) -> BTreeMap<String, HostWebhook> {
        let policies = self.policies.get();
        let served = policies
            .iter()
            .filter(|(host, it)| self.names.contains(host) && !it.is_erasing);
        served
            .filter_map(|(host, it)| Some((host.clone(), to_host_webhook(it.webhook.as_ref()?))))
            .collect()
    }

    /// The quota of each host that has one. It is 0 unless the host is active.
    fn quotas(&self, quota: HostQuota) -> HashMap<String, u64> {
        let max = |policy: &HostPolicy| match policy.state() {
            HostState::Active => policy.quotas.get(&quota).copied(),
            HostState::Suspended | HostState::Erasing => Some(0),
        };
        let policies = self.policies.get();
        policies
            .iter()
            .filter_map(|(host, it)| Some((host.clone(), max(it)?)))
            .collect()
    }

    /// Replaces all tables but `policies`, which must be set first.
    pub(super) fn update(&self, config: &RookeryConfig) {
        let names = host_names(config);
        self.rooms.set(service_names::rooms(config, &names));
        self.pubsub.set(service_names::pubsub(config, &names));
        let upload = files::domains(config, &names).into_iter();
        self.upload
            .set(upload.filter(|it| !self.rooms.contains(it) && !self.pubsub.contains(it)));
        self.pass.set(relay::pass_domains(config, &names));
        self.proxy.set(relay::stream_hosts(config, &names));
        self.searchable.set(service_names::searchable(config));
        self.retention.set(archive_configs(config));
        let policies = self.policies.get();
        let closed = policies
            .iter()
            .filter(|(_, it)| it.state() != HostState::Active);
        self.closed.set(closed.map(|(host, _)| host.clone()));
        self.account_quotas
            .set(self.quotas(HostQuota::Accounts), &self.closed);
        self.upload_quotas.set(self.quotas(HostQuota::UploadBytes));
        let auth = normalized_hosts(config).map(|(jid, host)| {
            let mut auth = host.auth.clone();
            auth.is_suspended = self.closed.contains(jid.as_str());
            let policy = policies.get(jid.as_str());
            auth.erased_at = policy.and_then(|it| it.erased_at);
            if policy.is_some_and(|it| it.is_removed) {
                tracing::error!(host = %jid, "a host of the configuration file is suspended, because it has the data of a removed host: `rookery host resume` serves that data");
            }
            auth.login_tokens = Some(has_login_tokens(config, &auth));
            (jid.to_string(), auth)
        });
        self.auth.set(auth.collect());

        let built_in = [&self.rooms, &self.pubsub, &self.upload, &self.pass];
        let mut services: Vec<_> = built_in.into_iter().flat_map(DomainSet::to_vec).collect();
        services.extend(self.proxy.get().keys().cloned());
        let configured = service_names::configured(config);
        self.configured_services.set(configured.clone());
        let gateways = service_names::sip(config);
        self.all_domains
            .set(names.iter().chain(&services).chain(&configured).cloned());
        self.names.set(names);
        self.close_subdomains(config);
        // This table comes last, because it lets clients in.
        let table = hosts(config, &self.closed)
            .with_abuse(
                config
                    .abuse
                    .policy(&rookery_abuse::HostAbuseConfig::default()),
                self.spam_lists.clone(),
            )
            .with_federation(config.federation.is_enabled())
            .with_components(configured.into_iter().filter(|it| !gateways.contains(it)))
            .with_host_services(services)
            .with_gateway_domains(gateways)
            .with_privileges(&components::privileges(config));
        self.table.set(table);
    }

    /// Closes each domain whose nearest host is closed. A service's only configured domain is shared, and stays open.
    fn close_subdomains(&self, config: &RookeryConfig) {
        let services = [
            (&config.muc.domains, &self.rooms),
            (&config.pubsub.domains, &self.pubsub),
        ];
        let is_shared = |domain: &str| {
            services.iter().any(|(configured, served)| {
                matches!(configured.as_deref(), Some([_])) && served.contains(domain)
            })
        };
        let mut domains = self.all_domains.to_vec();
        domains.retain(|domain| {
            let host =
                std::iter::successors(Some(domain.as_str()), |it| Some(it.split_once('.')?.1))
                    .find(|it| self.names.contains(it));
            host.is_some_and(|it| self.closed.contains(it)) && !is_shared(domain)
        });
        self.closed_with_subdomains.set(domains);
    }
}

/// The normalised names of the hosts, in configuration order.
pub(crate) fn host_names(config: &RookeryConfig) -> Vec<String> {
    normalized_hosts(config)
        .map(|(jid, _)| jid.to_string())
        .collect()
}

/// The first host, which answers a stream that names no served host.
pub(crate) fn default_host(config: &RookeryConfig) -> String {
    normalized_hosts(config)
        .next()
        .map(|(jid, _)| jid.to_string())
        .unwrap_or_default()
}

/// Builds the table of served hosts from a validated configuration.
fn hosts(config: &RookeryConfig, closed: &DomainSet) -> VirtualHosts {
    VirtualHosts::new(normalized_hosts(config).map(|(jid, host)| {
        VirtualHost {
            contacts: contacts(&host.contact),
            anonymous: host.auth.anonymous,
            anonymous_federation: host.auth.anonymous_federation,
            has_directory: host.auth.directory.is_some(),
            local_accounts: host.auth.local_accounts.clone(),
            token_fields: (config.directory.iter())
                .find(|it| Some(&it.name) == host.auth.directory.as_ref())
                .and_then(rookery_directory::DirectoryConfig::token_fields),
            registration: host.registration && host.auth.directory.is_none(),
            invitations: host.invitations && host.auth.directory.is_none(),
            http_url: files::url(config, jid.domain()),
            user_search: host.user_search,
            archive: host.archive.unwrap_or(config.archive.enabled),
            archive_search: host.archive_search,
            privacy_lists: host.privacy_lists,
            outages: host.outages.clone(),
            uploads: files::host_uploads(config, jid.domain()),
            is_suspended: closed.contains(jid.domain()),
            login_tokens: has_login_tokens(config, &host.auth),
            abuse: Arc::new(config.abuse.policy(&host.abuse)),
            ..VirtualHost::new(jid)
        }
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

/// The archive retention settings of each host and room service.
fn archive_configs(config: &RookeryConfig) -> Vec<(String, ArchiveConfig)> {
    let hosts =
        normalized_hosts(config).map(|(name, host)| (name.to_string(), archive(config, host)));
    let mut domains: Vec<_> = hosts.collect();
    let names: Vec<String> = domains.iter().map(|(name, _)| name.clone()).collect();
    let of_rooms = ArchiveConfig {
        max_age_days: config.muc.archive_max_age_days,
        max_messages: 0,
        max_offline_days: config.muc.unarchived_days.into(),
        ..config.archive.clone()
    };
    let rooms = service_names::rooms(config, &names).into_iter();
    domains.extend(rooms.map(|name| (name, of_rooms.clone())));
    domains
}

fn archive(config: &RookeryConfig, host: &config::HostSection) -> ArchiveConfig {
    let general = &config.archive;
    ArchiveConfig {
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

/// Whether a host offers X-OAUTH2. Some libraries would prefer it to the PLAIN that a directory needs.
fn has_login_tokens(config: &RookeryConfig, auth: &HostAuthConfig) -> bool {
    (auth.login_tokens).unwrap_or(config.admin.ejabberd_api.enabled && auth.directory.is_none())
}

//! Builds the hosts, the authenticator and the account operations.

use std::sync::Arc;

use rookery_admin::{Operations, Sessions};
use rookery_auth::{AccountLists, Authenticator, Services};
use rookery_extension::{ContactKind, Contacts, Host, Hosts};
use rookery_files::Files;
use rookery_lifecycle::{Clock, TaskScope};
use rookery_muc::Rooms;
use rookery_stanza::BareJid;
use rookery_telemetry::Registry;
use tokio::runtime::Handle;

use crate::stores::Stores;
use crate::{files, service_names};
use rookery_config::{self as config, Config};

/// The dependencies of authentication and account administration.
#[derive(Debug)]
pub struct Accounts<'a> {
    /// The server's configuration.
    pub config: &'a Config,
    /// The XMPP domains that the server serves.
    pub hosts: &'a Hosts,
    /// The store, with the message log.
    pub stores: Stores,
    /// The runtime whose blocking threads hash passwords.
    pub runtime: &'a Handle,
    /// The registry in which authentication and administration register their metrics.
    pub registry: &'a Registry,
    /// The server's secret.
    pub secret: [u8; 32],
    /// The store of uploaded files, if uploads are enabled.
    pub files: Option<Files>,
}

// === impl Accounts ===

impl Accounts<'_> {
    /// Builds the authenticator.
    pub fn authenticator(&self) -> Authenticator {
        let services = Services {
            store: self.stores.store(),
            // Password hashing runs on the runtime's blocking threads, and the authenticator limits it itself.
            scope: TaskScope::new("auth", self.runtime.clone(), 1),
            clock: Clock::system(),
            registry: self.registry.clone(),
            secret: self.secret,
        };
        let hosts =
            prepared(self.config).map(|(jid, host)| (jid.domain().to_owned(), host.auth.clone()));
        Authenticator::new(&self.config.auth, hosts, services)
    }

    /// Builds the administration operations.
    pub fn operations(
        &self,
        authenticator: &Authenticator,
        sessions: Option<Arc<dyn Sessions>>,
    ) -> Operations {
        let accounts = self.accounts(authenticator);
        Operations::new(accounts, self.names(), sessions, self.registry)
    }

    /// Builds the service that creates, changes and deletes accounts.
    pub fn accounts(&self, authenticator: &Authenticator) -> rookery_auth::Accounts {
        let hashing = authenticator.hashing().clone();
        let store = self.stores.store();
        let accounts = rookery_auth::Accounts::new(&self.config.auth, self.names(), store, hashing)
            .with_clients(authenticator.clients().clone())
            .with_log(self.stores.log())
            .with_lists(self.lists());
        match &self.files {
            Some(files) => accounts.with_belongings(Arc::new(files.clone())),
            None => accounts,
        }
    }

    /// Names the stored lists that can refer to an account: those of rooms, and of pubsub and PEP nodes.
    fn lists(&self) -> AccountLists {
        let hosts = self.names();
        let rooms = service_names::rooms(self.config, &hosts);
        let pubsub = service_names::pubsub(self.config, &hosts);
        AccountLists {
            domains: rooms.into_iter().chain(pubsub).chain(hosts).collect(),
            kinds: Rooms::LISTS
                .iter()
                .chain(&[rookery_pubsub::NODES])
                .copied()
                .collect(),
        }
    }

    fn names(&self) -> Vec<String> {
        let names = self.hosts.iter().map(|host| host.name().to_owned());
        names.collect()
    }
}

/// Builds the table of served hosts from a validated configuration.
pub fn hosts(config: &Config) -> Hosts {
    Hosts::new(prepared(config).map(|(jid, host)| Host {
        contacts: contacts(&host.contact),
        anonymous: host.auth.anonymous,
        anonymous_federation: host.auth.anonymous_federation,
        registration: host.registration,
        invitations: host.invitations,
        user_search: host.user_search,
        archive: host.archive.unwrap_or(config.archive.enabled),
        privacy_lists: host.privacy_lists,
        outages: host.outages.clone(),
        uploads: files::of_host(config, jid.domain()),
        ..Host::new(jid)
    }))
}

/// The hosts with their normalised names, in configuration order.
pub(crate) fn prepared(config: &Config) -> impl Iterator<Item = (BareJid, &config::Host)> {
    config
        .host
        .iter()
        .filter_map(|host| Some((BareJid::parse(&host.name).ok()?, host)))
}

/// The archive retention settings of each host.
pub(crate) fn archives(config: &Config) -> Vec<(String, rookery_features::archive::Config)> {
    let hosts = prepared(config);
    hosts
        .map(|(name, host)| (name.to_string(), archive(config, host)))
        .collect()
}

fn archive(config: &Config, host: &config::Host) -> rookery_features::archive::Config {
    let general = &config.archive;
    rookery_features::archive::Config {
        max_age_days: host.archive_max_age_days.unwrap_or(general.max_age_days),
        max_messages: host.archive_max_messages.unwrap_or(general.max_messages),
        ..general.clone()
    }
}

fn contacts(contact: &config::Contact) -> Contacts {
    let addresses = [
        (ContactKind::Abuse, &contact.abuse),
        (ContactKind::Admin, &contact.admin),
        (ContactKind::Feedback, &contact.feedback),
        (ContactKind::Sales, &contact.sales),
        (ContactKind::Security, &contact.security),
        (ContactKind::Status, &contact.status),
        (ContactKind::Support, &contact.support),
    ];
    let known = addresses
        .into_iter()
        .filter(|(_, addresses)| !addresses.is_empty());
    Contacts {
        addresses: known
            .map(|(kind, addresses)| (kind, addresses.clone()))
            .collect(),
    }
}

//! Builds the authenticator and the services for account administration.

use std::sync::Arc;

use rookery_admin::AdminServices;
use rookery_auth::{AccountReferenceLocations, Authenticator, AuthenticatorDependencies};
use rookery_files::UploadManager;
use rookery_lifecycle::{Clock, DomainSet, ReloadableSettings, TaskScope};
use rookery_muc::MucService;
use rookery_storage::StoreAndMessageLog;
use rookery_telemetry::MetricRegistry;
use tokio::runtime::Handle;

use crate::hosts::{HostAdmin, HostRegistry};
use crate::rooms::StoredRooms;
use crate::stores::OpenedStores;
use rookery_config::RookeryConfig;

/// Maximum concurrent writes of the time of a login. Further logins are not recorded. The limit keeps a login storm
/// from filling the store's queue.
const MAX_LOGIN_WRITES: usize = 256;

/// The dependencies of authentication and account administration.
#[derive(Debug)]
pub struct AccountDependencies<'a> {
    /// The server's configuration.
    pub config: &'a RookeryConfig,
    /// The XMPP domains that the server serves.
    pub hosts: Arc<HostRegistry>,
    /// The opened database: the account store and the message log.
    pub stores: OpenedStores,
    /// The runtime whose blocking threads hash passwords.
    pub runtime: &'a Handle,
    /// The registry in which authentication and administration register their metrics.
    pub registry: &'a MetricRegistry,
    /// The server's random secret: generated at the first start, and shared by all nodes of a cluster.
    pub secret: [u8; 32],
    /// The key that signs login tokens and console cookies.
    pub token_key: ReloadableSettings<[u8; 32]>,
    /// The store of uploaded files, if uploads are enabled.
    pub files: Option<UploadManager>,
    /// The receiver of account events.
    pub hooks: rookery_delivery::Hooks,
    /// The setting `admin.accounts`.
    pub administrators: ReloadableSettings<Vec<rookery_stanza::BareJid>>,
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
        let hosts = self.hosts.served.auth.clone();
        let authenticator = Authenticator::with_token_key(
            &self.config.auth,
            hosts,
            services,
            self.token_key.clone(),
        );
        authenticator.connect_directories(self.accounts(&authenticator));
        authenticator
    }

    /// Builds the services of the administrative operations that need no running server.
    pub fn admin_services(&self, authenticator: &Authenticator) -> AdminServices {
        let data = StoreAndMessageLog {
            store: self.stores.store(),
            log: self.stores.log(),
        };
        AdminServices {
            secret: self.token_key.clone(),
            admin_accounts: self.administrators.clone(),
            files: self.files.clone(),
            all_domains: self.hosts.served.all_domains.clone(),
            host_control: Some(Arc::new(HostAdmin {
                registry: Arc::clone(&self.hosts),
                peers: None,
            })),
            user_rooms: Some(Arc::new(StoredRooms {
                data: data.clone(),
                domains: self.hosts.served.rooms.clone(),
            })),
            pubsub_domains: self.hosts.served.pubsub.clone(),
            last_logout: rookery_features::last_activity::last_logout,
            max_login_bytes: self.config.stream.max_stanza_bytes_before_auth,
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
        let served = &self.hosts.served;
        let hashing = authenticator.hashing().clone();
        let store = self.stores.store();
        let accounts =
            rookery_auth::AccountManager::new(&self.config.auth, self.host_names(), store, hashing)
                .with_clients(authenticator.clients().clone())
                .with_log(self.stores.log())
                .with_quotas(served.account_quotas.clone())
                .with_directories(
                    served.directories.clone(),
                    served.auth.clone(),
                    served.notifier.clone(),
                )
                .with_withheld_scram(served.withheld_scram.clone())
                .with_hooks(self.hooks.clone())
                .with_administrators(self.administrators.clone())
                .with_lists(self.account_lists());
        match &self.files {
            Some(files) => accounts.with_external_data(Arc::new(files.clone())),
            None => accounts,
        }
    }

    /// Lists the domains and record kinds that may refer to an account, such as room affiliations
    /// and pubsub or PEP nodes. Deleting an account removes its references from these records.
    fn account_lists(&self) -> Vec<AccountReferenceLocations> {
        let served = &self.hosts.served;
        let location = |domains: &DomainSet, kinds| AccountReferenceLocations {
            domains: domains.clone(),
            kinds,
        };
        vec![
            location(&served.rooms, MucService::LISTS),
            location(
                &served.pubsub,
                &[rookery_pubsub::NODES, rookery_pubsub::INDEX],
            ),
            location(
                &served.names,
                &[rookery_pubsub::NODES, rookery_features::CORRESPONDENT_KIND],
            ),
        ]
    }

    fn host_names(&self) -> DomainSet {
        self.hosts.served.names.clone()
    }
}

//! Creates and opens the built-in services: rooms, pubsub, uploads, the proxies and the SIP gateway.

use std::sync::Arc;

use rookery_config::RookeryConfig;
use rookery_delivery::DomainService;
use rookery_features::UploadService;
use rookery_files::UploadManager;
use rookery_homes::ServiceActorDeps;
use rookery_lifecycle::Clock;
use rookery_muc::MucService;
use rookery_pubsub_service::PubsubService;
use rookery_relay::{ProxyAcceptSocketService, Socks5ProxyXmppService, Socks5Relay};
use rookery_shards::AccountRouter;
use rookery_sip::SipGateway;
use rookery_storage::StoreAndMessageLog;
use rookery_telemetry::MetricRegistry;
use rookery_tls::CertificateStore;
use tokio::runtime::Handle;

use super::NodeContext;
use crate::cluster::JoinedCluster;
use crate::error::NodeError;
use crate::hosts::ServedHosts;
use crate::stores::OpenedStores;
use crate::threads::WorkerThreads;
use crate::webhooks::StoredRecipients;
use crate::{federation, pubsub, relay, rooms, sip};

/// The services that are part of the server and have domains of their own.
#[derive(Debug)]
pub(crate) struct BuiltInServices {
    pub(crate) rooms: MucService,
    pub(crate) pubsub: PubsubService,
    pub(crate) relay: Socks5ProxyXmppService,
    pub(crate) pass: ProxyAcceptSocketService,
    pub(crate) sip: SipGateway,
    upload: UploadService,
}

// === impl BuiltInServices ===

impl BuiltInServices {
    /// Creates the services. They accept no stanzas until they are opened.
    pub(super) fn prepare(
        config: &RookeryConfig,
        hosts: &ServedHosts,
        clock: &Clock,
        control: &Handle,
        registry: &MetricRegistry,
    ) -> Self {
        let relay = Socks5Relay::new(config.listener.relay.clone(), control.clone(), registry);
        Self {
            rooms: rooms::prepare(config, hosts, clock, registry),
            pubsub: pubsub::prepare(config, hosts, clock, registry),
            relay: Socks5ProxyXmppService::new(relay, hosts.proxy.clone(), hosts.names.clone()),
            pass: ProxyAcceptSocketService::new(hosts.pass.clone()),
            sip: SipGateway::new(&config.sip, registry),
            upload: UploadService::new(hosts.upload.clone()),
        }
    }

    /// The built-in services whose domains belong to this server. The SIP gateway is left out,
    /// because SIP domains are treated as remote.
    pub(super) fn local(&self) -> [Arc<dyn DomainService>; 5] {
        [
            Arc::new(self.rooms.clone()),
            Arc::new(self.pubsub.clone()),
            Arc::new(self.relay.clone()),
            Arc::new(self.pass.clone()),
            Arc::new(self.upload.clone()),
        ]
    }
}

// === impl NodeContext ===

impl NodeContext {
    /// Opens the upload service, if uploads are enabled.
    pub(crate) fn open_upload(
        &self,
        files: Option<UploadManager>,
        stores: &OpenedStores,
        router: &AccountRouter,
    ) {
        let Some(files) = files else { return };
        self.built_in
            .upload
            .open(rookery_features::UploadServiceContext {
                files,
                store: stores.store(),
                hosts: self.hosts.table.clone(),
                inlet: Arc::new(router.clone()),
                scope: self.scopes.accounts.clone(),
            });
    }

    /// Opens federation, rooms, pubsub, the proxies and the SIP gateway.
    pub(crate) fn open_services(
        &self,
        stores: &OpenedStores,
        arbiters: &WorkerThreads,
        certificates: &Arc<CertificateStore>,
        router: &AccountRouter,
        cluster: Option<&JoinedCluster>,
    ) -> Result<(), NodeError> {
        let recipients = StoredRecipients::new(&self.hosts, stores);
        self.webhooks.set_recipient_finder(Box::new(recipients));
        federation::open(self, certificates, router, cluster)?;
        let environment = ServiceActorDeps {
            entities: StoreAndMessageLog {
                store: stores.store(),
                log: stores.log(),
            },
            arbiters: arbiters.handles(),
            inlet: Arc::new(router.clone()),
            nodes: cluster.map(JoinedCluster::nodes),
            clock: self.clock.clone(),
        };
        let (scope, secret) = (self.scopes.accounts.clone(), self.directory.secret()?);
        self.built_in.rooms.open(
            environment.clone(),
            scope,
            secret.to_vec(),
            self.webhooks.hooks(),
        );
        let rooms = self.built_in.rooms.clone();
        let expiry = async move { rooms.expire_phones().await };
        self.scopes.node.spawn("expire phones", expiry)?;
        let finder = rooms::RoomAdmin(self.built_in.rooms.clone());
        self.webhooks.set_occupant_finder(Box::new(finder));
        relay::open_pass(self, &environment);
        sip::open(self, certificates, environment.clone())?;
        self.built_in.pubsub.open(environment);
        let (rooms, pubsub) = (self.built_in.rooms.clone(), self.built_in.pubsub.clone());
        let relay = self.built_in.relay.relay().clone();
        self.settings.on_change(move |config| {
            rooms.configure(config.muc.clone());
            rooms.set_administrators(config.admin.parse_accounts().unwrap_or_default());
            pubsub.configure(config.pubsub.clone());
            pubsub.reserve(pubsub::block_list_nodes(config));
            relay.configure(config.listener.relay.clone());
        });
        relay::open(self, Arc::new(router.clone()))?;
        federation::listen(self)
    }
}

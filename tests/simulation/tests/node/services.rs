//! The services of a simulated node: the real MUC and pubsub code, and fake connections to a remote server and a
//! component.

use std::sync::Arc;

use actix_rt::ArbiterHandle;
use rookery_delivery::{ClusterPeerRouting, DomainService, DomainServices, ServiceStanzaSink};
use rookery_homes::ServiceActorDeps;
use rookery_lifecycle::{Clock, DomainSet, TaskScope};
use rookery_muc::MucService;
use rookery_pubsub_service::PubsubService;
use rookery_shards::AccountRouter;
use rookery_storage::message_log::MessageLog;
use rookery_storage::{AccountDataStore, StoreAndMessageLog};
use rookery_telemetry::MetricRegistry;

use super::external::SimulatedExternalConnection;
use super::{HOST, NodeProcess, PUBSUB, ROOMS};
use crate::context::RunContext;
use crate::push::SimulatedPush;

#[derive(Clone, Debug)]
pub(crate) struct NodeServices {
    pub(crate) rooms: MucService,
    pubsub: PubsubService,
    pub(super) remote: Arc<SimulatedExternalConnection>,
    pub(super) component: Arc<SimulatedExternalConnection>,
    pub(super) push: SimulatedPush,
    pub(super) all: DomainServices,
}

/// Dependencies of a node's MUC and pubsub services.
pub(super) struct ServiceDependencies {
    pub(super) store: Arc<dyn AccountDataStore>,
    pub(super) log: Arc<dyn MessageLog>,
    pub(super) arbiters: Vec<ArbiterHandle>,
    pub(super) nodes: Option<Arc<dyn ClusterPeerRouting>>,
    pub(super) scope: TaskScope,
    pub(super) clock: Clock,
}

impl NodeServices {
    pub(super) fn new(
        context: &Arc<RunContext>,
        process: &Arc<NodeProcess>,
        clock: &Clock,
        registry: &MetricRegistry,
    ) -> Self {
        let rooms = MucService::new(rookery_muc::MucDependencies {
            suspended: DomainSet::default(),
            creator_components: Vec::new(),
            config: rookery_muc::MucConfig::default(),
            domains: DomainSet::from_iter([ROOMS]),
            host_table: rookery_lifecycle::ReloadableSettings::default(),
            hosts: DomainSet::from_iter([HOST]),
            searchable: DomainSet::default(),
            clock: clock.clone(),
            registry: registry.clone(),
        });
        let pubsub = PubsubService::new(rookery_pubsub_service::PubsubDependencies {
            suspended: DomainSet::default(),
            creator_components: Vec::new(),
            config: rookery_pubsub::PubsubConfig::default(),
            domains: DomainSet::from_iter([PUBSUB]),
            hosts: DomainSet::from_iter([HOST]),
            clock: clock.clone(),
            registry: registry.clone(),
        });
        let [remote, component] =
            [false, true].map(|it| SimulatedExternalConnection::new(context, process, it));
        let push = SimulatedPush::new(context, process);
        let own: [Arc<dyn DomainService>; 4] = [
            Arc::new(push.clone()),
            Arc::new(rooms.clone()),
            Arc::new(pubsub.clone()),
            component.clone(),
        ];
        let all =
            DomainServices::new(own).with_federation(remote.clone(), DomainSet::from_iter([HOST]));
        Self {
            rooms,
            pubsub,
            remote,
            component,
            push,
            all,
        }
    }

    pub(super) fn open(&self, router: &AccountRouter, running: ServiceDependencies) {
        let inlet: Arc<dyn ServiceStanzaSink> = Arc::new(router.clone());
        self.push.inlet.get_or_init(|| Arc::clone(&inlet));
        for socket in [&self.remote, &self.component] {
            socket.inlet.get_or_init(|| Arc::clone(&inlet));
            if let Some(nodes) = &running.nodes {
                socket.nodes.get_or_init(|| Arc::clone(nodes));
            }
            let write = Arc::clone(socket).write(Arc::clone(&inlet));
            running.scope.spawn("socket", write).unwrap();
        }
        let (store, log) = (running.store, running.log);
        let environment = ServiceActorDeps {
            entities: StoreAndMessageLog { store, log },
            arbiters: running.arbiters,
            inlet,
            nodes: running.nodes,
            clock: running.clock,
        };
        self.pubsub.open(environment.clone());
        (self.rooms).open(
            environment,
            running.scope,
            b"simulated".to_vec(),
            rookery_delivery::Hooks::default(),
        );
    }
}

//! The services of a node: the server's own rooms and pubsub, and the modelled sockets.

use std::sync::Arc;

use actix_rt::ArbiterHandle;
use rookery_delivery::{Nodes, Service, ServiceInlet, Services};
use rookery_homes::Environment;
use rookery_lifecycle::{Clock, TaskScope};
use rookery_muc::Rooms;
use rookery_pubsub_service::Pubsub;
use rookery_shards::Router;
use rookery_storage::message_log::MessageLog;
use rookery_storage::{Entities, Store};
use rookery_telemetry::Registry;

use super::external::ExternalLink;
use super::{HOST, NodeProcess, PUBSUB, ROOMS};
use crate::context::RunContext;

#[derive(Clone, Debug)]
pub(crate) struct NodeServices {
    pub(crate) rooms: Rooms,
    pubsub: Pubsub,
    pub(super) remote: Arc<ExternalLink>,
    pub(super) component: Arc<ExternalLink>,
    pub(super) all: Services,
}

/// What the services need to run.
pub(super) struct ServiceRuntime {
    pub(super) store: Arc<dyn Store>,
    pub(super) log: Arc<dyn MessageLog>,
    pub(super) arbiters: Vec<ArbiterHandle>,
    pub(super) nodes: Option<Arc<dyn Nodes>>,
    pub(super) scope: TaskScope,
    pub(super) clock: Clock,
}

impl NodeServices {
    pub(super) fn new(
        context: &Arc<RunContext>,
        process: &Arc<NodeProcess>,
        clock: &Clock,
        registry: &Registry,
    ) -> Self {
        let rooms = Rooms::new(rookery_muc::RoomsDependencies {
            config: rookery_muc::Config::default(),
            domains: vec![ROOMS.to_owned()],
            hosts: vec![HOST.to_owned()],
            clock: clock.clone(),
            registry: registry.clone(),
        });
        let pubsub = Pubsub::new(rookery_pubsub_service::PubsubDependencies {
            config: rookery_pubsub::Config::default(),
            domains: vec![PUBSUB.to_owned()],
            hosts: vec![HOST.to_owned()],
            clock: clock.clone(),
            registry: registry.clone(),
        });
        let [remote, component] = [false, true].map(|it| ExternalLink::new(context, process, it));
        let own: [Arc<dyn Service>; 3] = [
            Arc::new(rooms.clone()),
            Arc::new(pubsub.clone()),
            component.clone(),
        ];
        let all = Services::new(own).with_others(remote.clone(), [HOST.to_owned()].into());
        Self {
            rooms,
            pubsub,
            remote,
            component,
            all,
        }
    }

    pub(super) fn open(&self, router: &Router, running: ServiceRuntime) {
        let inlet: Arc<dyn ServiceInlet> = Arc::new(router.clone());
        for socket in [&self.remote, &self.component] {
            socket.inlet.get_or_init(|| Arc::clone(&inlet));
            if let Some(nodes) = &running.nodes {
                socket.nodes.get_or_init(|| Arc::clone(nodes));
            }
            let write = Arc::clone(socket).write(Arc::clone(&inlet));
            running.scope.spawn("socket", write).unwrap();
        }
        let (store, log) = (running.store, running.log);
        let environment = Environment {
            entities: Entities { store, log },
            arbiters: running.arbiters,
            inlet,
            nodes: running.nodes,
            clock: running.clock,
        };
        self.pubsub.open(environment.clone());
        (self.rooms).open(environment, running.scope, b"simulated".to_vec());
    }
}

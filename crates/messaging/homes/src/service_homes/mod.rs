//! The *homes* of rooms or pubsub domains on this node: one actor for each room or pubsub domain in use.

mod actor;
mod entity;
mod input;

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use actix::dev::channel::channel;
use actix::prelude::SendError;
use actix::{Actor, Addr, ArbiterHandle, Context, Handler, Message};
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    ClusterPeerRouting, RejectedStanza, ServiceStanza, ServiceStanzaSink, UnreachableReason,
};
use rookery_lifecycle::{Clock, DomainSet};
use rookery_stanza::BareJid;
use rookery_storage::StoreAndMessageLog;
use tokio::time::sleep;

use actor::ServiceActor;
pub use entity::{
    ServiceCloseProgress, ServiceOutput, ServiceStateMachine, ServiceUsageState, StoreFuture,
    StoredServiceState,
};
use input::{DeliverEvent, DeliverStanza, NodesChanged, Unload};

/// How often a stopping node checks whether its room and pubsub actors have stopped.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The store, threads and routing that a running node provides to the room or pubsub service.
#[derive(Clone, Debug)]
pub struct ServiceActorDeps {
    /// The store and message log of rooms and pubsub services.
    pub entities: StoreAndMessageLog,
    /// The worker threads that run the room and pubsub actors. If empty, the actors run on the
    /// caller's thread.
    pub arbiters: Vec<ArbiterHandle>,
    /// The entry point through which the room and pubsub actors send their stanzas.
    pub inlet: Arc<dyn ServiceStanzaSink>,
    /// The other nodes of the cluster; `None` on a single node.
    pub nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// The source of the current time.
    pub clock: Clock,
}

/// This node's actors for one kind of entity, such as rooms: one actor for each room or pubsub
/// domain in use.
pub struct ServiceActors<E: ServiceStateMachine> {
    environment: ServiceActorDeps,
    homes: Mutex<BTreeMap<BareJid, ServiceActorEntry<E>>>,
    is_stopping: AtomicBool,
}

struct ServiceActorEntry<E: ServiceStateMachine> {
    address: Addr<ServiceActor<E>>,
    /// The number of messages sent to the actor, which does not stop before it has received them all.
    sent: u64,
}

impl<E: ServiceStateMachine> ServiceActors<E> {
    /// Creates an empty set of actors. Each actor starts when its first stanza arrives.
    pub fn new(environment: ServiceActorDeps) -> Arc<Self> {
        Arc::new(Self {
            environment,
            homes: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        })
    }

    /// Passes a stanza to the actor of the room or pubsub domain `key`, and starts that actor if
    /// necessary.
    ///
    /// # Errors
    /// The actor's mailbox is full.
    pub fn deliver(
        self: &Arc<Self>,
        service: &Arc<E::Service>,
        key: BareJid,
        stanza: ServiceStanza,
    ) -> Result<(), Box<RejectedStanza>> {
        let sent = self.send(service, key, DeliverStanza(stanza));
        sent.map_err(|DeliverStanza(service_stanza)| {
            let why = UnreachableReason::NotReading;
            Box::new(RejectedStanza {
                service_stanza,
                why,
            })
        })
    }

    /// Passes an event to the actor of the room or domain `key`, and starts that actor if
    /// necessary.
    ///
    /// The event is dropped if the actor's queue is full, its state cannot be loaded, or `key`
    /// moves to another node first.
    pub fn deliver_event(self: &Arc<Self>, service: &Arc<E::Service>, key: BareJid, event: E::Event)
    where
        E::Event: Send,
    {
        drop(self.send(service, key, DeliverEvent(event)));
    }

    fn send<M>(
        self: &Arc<Self>,
        service: &Arc<E::Service>,
        key: BareJid,
        message: M,
    ) -> Result<(), M>
    where
        M: Message<Result = ()> + Send + 'static,
        ServiceActor<E>: Handler<M> + Actor<Context = Context<ServiceActor<E>>>,
    {
        let mut homes = self.homes.lock();
        let entry = homes
            .entry(key.clone())
            .or_insert_with(|| self.start(service, &key));
        if !entry.address.connected() {
            // The actor has panicked, so start a new one.
            *entry = self.start(service, &key);
        }
        entry
            .address
            .try_send(message)
            .map_err(SendError::into_inner)?;
        entry.sent += 1;
        Ok(())
    }

    fn start(self: &Arc<Self>, service: &Arc<E::Service>, key: &BareJid) -> ServiceActorEntry<E> {
        let mut hash = DefaultHasher::new();
        key.hash(&mut hash);
        let arbiters = &self.environment.arbiters;
        let at = usize::try_from(hash.finish() % arbiters.len().max(1) as u64).unwrap_or(0);
        // Create the mailbox by hand. `start_in_arbiter` starts with a capacity of 16, and would refuse further
        // stanzas until the actor runs.
        let (address, mailbox) = channel(E::MAX_QUEUED);
        let (homes, service, key) = (Arc::clone(self), Arc::clone(service), key.clone());
        let run = move || {
            Context::with_receiver(mailbox).run(ServiceActor::new(homes, service, key));
        };
        match arbiters.get(at) {
            Some(arbiter) => drop(arbiter.spawn_fn(run)),
            None => run(),
        }
        let address = Addr::new(address);
        ServiceActorEntry { address, sent: 0 }
    }

    /// Whether the room or pubsub domain `key` has a running actor on this node.
    pub fn contains(&self, key: &BareJid) -> bool {
        self.homes.lock().contains_key(key)
    }

    /// After a membership change, tells every actor to check whether this node still owns its room
    /// or pubsub domain.
    pub fn nodes_changed(&self) {
        for entry in self.homes.lock().values_mut() {
            entry.sent += u64::from(entry.address.try_send(NodesChanged).is_ok());
        }
    }

    /// Drops the state of the entities outside `domains`, which may be erased before their domain is served again.
    pub fn unload_except(&self, domains: &DomainSet) {
        for (key, entry) in &mut *self.homes.lock() {
            if !domains.contains(key.domain()) {
                entry.sent += u64::from(entry.address.try_send(Unload).is_ok());
            }
        }
    }

    /// Whether [`Self::close`] was called.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }

    /// Stops every room or pubsub actor once it has handled its queue.
    pub fn close(self: &Arc<Self>) -> BoxFuture<'static, ()> {
        self.is_stopping.store(true, Ordering::Release);
        self.nodes_changed();
        let homes = Arc::clone(self);
        let is_open = move || homes.homes.lock().values().any(|it| it.address.connected());
        Box::pin(async move {
            while is_open() {
                sleep(POLL_INTERVAL).await;
            }
        })
    }

    /// Whether the routing table places `key` on another node.
    fn is_elsewhere(&self, key: &BareJid) -> bool {
        let nodes = self.environment.nodes.as_ref();
        nodes.is_some_and(|nodes| nodes.home(key).is_some())
    }

    /// Removes the actor of `key`, provided that it has `received` as many messages as were sent to
    /// it. Returns whether it was removed.
    fn remove(&self, key: &BareJid, received: u64) -> bool {
        let mut homes = self.homes.lock();
        let is_drained = homes.get(key).is_none_or(|entry| entry.sent == received);
        if is_drained {
            homes.remove(key);
        }
        is_drained
    }
}

impl<E: ServiceStateMachine> fmt::Debug for ServiceActors<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.homes.lock().keys()).finish()
    }
}

//! The registry of configured components, each with its secret, queue and current connection.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Waker;

use parking_lot::Mutex;
use rookery_delivery::{
    DomainService, RejectedStanza, ResponsibleClusterNode, ServiceStanza, UnreachableReason,
};
use rookery_stanza::{Jid, StanzaType};
use rookery_telemetry::MetricRegistry;
use tokio::sync::watch;

use crate::config::ComponentListenerConfig;
use crate::metrics::{ComponentBounceReason, ComponentMetrics, ComponentStanzaDirection};
use crate::queue::{ComponentConnectionId, ComponentQueue, ComponentQueueLimits};
use crate::secret::ComponentSecret;
use crate::stream::ComponentSecretLookup;

/// The configuration of one component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ComponentDefinition {
    /// The component's domain, normalised.
    pub name: String,
    /// The secret with which the component authenticates.
    pub secret: ComponentSecret,
    /// Serialised stanzas to send to the component after its handshake.
    pub greeting: Vec<Vec<u8>>,
}

/// The serialised stanzas that each connection of a component gets once.
pub(crate) type Greeting = Arc<BTreeSet<Vec<u8>>>;

/// The registry of configured external components, with their secrets and outgoing queues. Cheap to clone.
#[derive(Clone)]
pub struct ComponentRegistry {
    inner: Arc<ComponentRegistryState>,
}

struct ComponentRegistryState {
    by_name: BTreeMap<String, RegisteredComponent>,
    metrics: ComponentMetrics,
    connections: AtomicU64,
    /// True while the node drains, which disconnects all components.
    draining: watch::Sender<bool>,
}

struct RegisteredComponent {
    greeting: Mutex<Greeting>,
    secret: Mutex<ComponentSecret>,
    outbox: Mutex<ComponentOutbox>,
}

/// A component's queue, and the waker of its connection.
struct ComponentOutbox {
    queue: ComponentQueue,
    /// Whether this node's connection is obsolete, because the component has since connected to
    /// another cluster node.
    is_replaced: bool,
    waker: Option<Waker>,
}

// === impl ComponentRegistry ===

impl ComponentRegistry {
    /// Creates the registry, with no component connected.
    pub fn new(
        credentials: impl IntoIterator<Item = ComponentDefinition>,
        limits: &ComponentListenerConfig,
        registry: &MetricRegistry,
    ) -> Self {
        let room = ComponentQueueLimits {
            stanzas: limits.queue_stanzas,
            bytes: limits.queue_bytes,
        };
        let component = |credentials: ComponentDefinition| {
            let link = Mutex::new(ComponentOutbox {
                queue: ComponentQueue::new(room),
                is_replaced: false,
                waker: None,
            });
            let component = RegisteredComponent {
                greeting: Mutex::new(Arc::new(credentials.greeting.into_iter().collect())),
                secret: Mutex::new(credentials.secret),
                outbox: link,
            };
            (credentials.name, component)
        };
        let by_name: BTreeMap<_, _> = credentials.into_iter().map(component).collect();
        let names: Vec<&str> = by_name.keys().map(String::as_str).collect();
        let metrics = ComponentMetrics::register(registry, &names);
        Self {
            inner: Arc::new(ComponentRegistryState {
                by_name,
                metrics,
                connections: AtomicU64::new(0),
                draining: watch::Sender::new(false),
            }),
        }
    }

    /// Replaces the secrets, and returns how many changed. Streams that used an old one end.
    ///
    /// Components that are not listed keep their secret, and unknown names are ignored.
    pub fn change_secrets(
        &self,
        credentials: impl IntoIterator<Item = ComponentDefinition>,
    ) -> usize {
        let changed =
            credentials
                .into_iter()
                .filter(|ComponentDefinition { name, secret, .. }| {
                    let component = self.inner.by_name.get(name);
                    component.is_some_and(|component| {
                        let before =
                            std::mem::replace(&mut *component.secret.lock(), secret.clone());
                        component.outbox.lock().wake();
                        before != *secret
                    })
                });
        changed.count()
    }

    /// Appends the stanzas of the component's greeting that are not in `sent`, and updates `sent`.
    pub(crate) fn write_greeting(
        &self,
        component: &str,
        sent: &mut Greeting,
        buffer: &mut Vec<u8>,
    ) {
        let component = self.inner.by_name.get(component);
        let current = component.map(|it| Arc::clone(&it.greeting.lock()));
        if let Some(current) = current.filter(|it| !Arc::ptr_eq(it, sent)) {
            buffer.extend(current.difference(sent).flatten());
            *sent = current;
        }
    }

    /// Replaces the stanzas that each component gets after its handshake. Connected components get the new ones.
    pub fn set_greetings(&self, greeting: impl Fn(&str) -> Vec<Vec<u8>>) {
        for (name, component) in &self.inner.by_name {
            *component.greeting.lock() = Arc::new(greeting(name).into_iter().collect());
            component.outbox.lock().wake();
        }
    }

    /// The domains of all components.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.inner.by_name.keys().map(String::as_str)
    }

    /// Whether a component is connected to this node.
    pub fn is_connected_here(&self, component: &str) -> bool {
        self.with_outbox(component, |link| link.is_connected_here())
            .unwrap_or(false)
    }

    /// Waits until the node drains, so that components should reconnect to other nodes.
    pub(crate) async fn draining(&self) {
        let mut draining = self.inner.draining.subscribe();
        // This cannot fail: `self` keeps the sender alive.
        drop(draining.wait_for(|is_draining| *is_draining).await);
    }

    pub(crate) fn metrics(&self) -> &ComponentMetrics {
        &self.inner.metrics
    }

    /// Allocates a connection id.
    pub(crate) fn next_id(&self) -> ComponentConnectionId {
        ComponentConnectionId(self.inner.connections.fetch_add(1, Ordering::Relaxed))
    }

    /// Makes an authenticated connection the component's current one. Returns whether it replaces an older one,
    /// which is then closed with `conflict`.
    pub(crate) fn take_over(&self, component: &str, connection: ComponentConnectionId) -> bool {
        let replaced = self.with_outbox(component, |link| {
            let replaced = link.queue.take_over(connection);
            link.is_replaced = false;
            link.wake();
            replaced.is_some()
        });
        let replaced = replaced.unwrap_or_default();
        self.metrics().connected.of(component).get(()).set(1);
        if replaced {
            self.metrics().replaced.of(component).get(()).increment();
        }
        replaced
    }

    /// Whether this connection is the component's current one. If so, registers `waker`, to be
    /// woken when stanzas are queued or a newer connection replaces this one.
    pub(crate) fn owns(
        &self,
        component: &str,
        connection: ComponentConnectionId,
        waker: &Waker,
    ) -> bool {
        let owns = self.with_outbox(component, |link| {
            let owns = link.is_connected_here() && link.queue.owner() == Some(connection);
            if owns
                && !link
                    .waker
                    .as_ref()
                    .is_some_and(|known| known.will_wake(waker))
            {
                link.waker = Some(waker.clone());
            }
            owns
        });
        owns.unwrap_or_default()
    }

    /// Appends queued stanzas to the connection's buffer. False if the queue is empty or the connection was replaced.
    pub(crate) fn write(
        &self,
        component: &str,
        connection: ComponentConnectionId,
        before: u64,
        buffer: &mut Vec<u8>,
        piece: usize,
    ) -> bool {
        let wrote = self.with_outbox(component, |link| {
            let writes = link.queue.owner() == Some(connection) && !link.queue.is_empty();
            if writes {
                link.queue.write(before, buffer, piece);
            }
            writes
        });
        wrote.unwrap_or_default()
    }

    /// Records the total bytes that the connection has written to its socket. Returns the types of
    /// the stanzas that are now completely written, and so count as delivered.
    pub(crate) fn written(
        &self,
        component: &str,
        connection: ComponentConnectionId,
        bytes: u64,
    ) -> Vec<StanzaType> {
        let through = self.with_outbox(component, |link| {
            let owns = link.queue.owner() == Some(connection);
            let through = owns.then(|| link.queue.written(bytes));
            self.update_queue_gauge(component, &link.queue);
            through.unwrap_or_default()
        });
        let through = through.unwrap_or_default();
        for kind in &through {
            self.metrics()
                .count_stanza(component, ComponentStanzaDirection::Out, *kind);
        }
        through
    }

    /// Detaches a closed connection. Returns the undelivered stanzas, unless a newer connection has taken over.
    pub(crate) fn detach(
        &self,
        component: &str,
        connection: ComponentConnectionId,
    ) -> Vec<ServiceStanza> {
        let left = self.with_outbox(component, |link| {
            if link.queue.owner() != Some(connection) {
                return Vec::new();
            }
            let left = link.queue.abandon();
            link.waker = None;
            self.update_queue_gauge(component, &link.queue);
            self.metrics().connected.of(component).get(()).set(0);
            left
        });
        let left = left.unwrap_or_default();
        self.count_bounces(component, ComponentBounceReason::ConnectionLost, &left);
        left
    }

    fn with_outbox<T>(
        &self,
        component: &str,
        act: impl FnOnce(&mut ComponentOutbox) -> T,
    ) -> Option<T> {
        let component = self.inner.by_name.get(component)?;
        Some(act(&mut component.outbox.lock()))
    }

    /// Counts bounced stanzas.
    fn count_bounces(&self, component: &str, why: ComponentBounceReason, batch: &[ServiceStanza]) {
        let returned = self.metrics().returned.of(component);
        for _ in batch {
            returned.of(why).increment();
        }
    }

    fn update_queue_gauge(&self, component: &str, queue: &ComponentQueue) {
        let bytes = i64::try_from(queue.bytes()).unwrap_or(i64::MAX);
        self.metrics().queued.of(component).get(()).set(bytes);
    }
}

impl DomainService for ComponentRegistry {
    fn domains(&self) -> Vec<String> {
        self.names().map(str::to_owned).collect()
    }

    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        ResponsibleClusterNode::Connection {
            is_here: self.is_connected_here(to.domain()),
        }
    }

    fn set_draining(&self, is_draining: bool) {
        self.inner.draining.send_replace(is_draining);
    }

    fn deliver(&self, outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let absent = |outward| {
            let why = UnreachableReason::NotConnected;
            Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }))
        };
        let to = outward.stanza.to.as_ref();
        let Some((name, component)) =
            to.and_then(|to| self.inner.by_name.get_key_value(to.domain()))
        else {
            return absent(outward);
        };
        let returned = self.metrics().returned.of(name);
        let mut link = component.outbox.lock();
        if !link.is_connected_here() {
            returned.of(ComponentBounceReason::Absent).increment();
            return absent(outward);
        }
        if !link.queue.has_room(outward.stanza.size()) {
            returned.of(ComponentBounceReason::QueueFull).increment();
            let why = UnreachableReason::NotReading;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        }
        let was_empty = link.queue.is_empty();
        link.queue.push(outward);
        self.update_queue_gauge(name, &link.queue);
        if was_empty {
            link.wake();
        }
        Ok(())
    }

    fn take_overdue(&self) -> Vec<ServiceStanza> {
        let mut overdue = Vec::new();
        for name in self.names() {
            let late = self.with_outbox(name, |link| {
                let late = link.queue.take_overdue();
                self.update_queue_gauge(name, &link.queue);
                late
            });
            let late = late.unwrap_or_default();
            self.count_bounces(name, ComponentBounceReason::Unread, &late);
            overdue.extend(late);
        }
        overdue
    }

    fn replaced(&self, domain: &str) {
        self.with_outbox(domain, |link| {
            if link.is_connected_here() {
                link.is_replaced = true;
                link.wake();
                self.metrics().replaced.of(domain).get(()).increment();
            }
        });
    }
}

impl ComponentSecretLookup for ComponentRegistry {
    fn secret(&self, component: &str) -> Option<ComponentSecret> {
        let component = self.inner.by_name.get(component)?;
        Some(component.secret.lock().clone())
    }
}

impl fmt::Debug for ComponentRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}

// === impl ComponentOutbox ===

impl ComponentOutbox {
    /// Whether the component's latest connection is to this node.
    fn is_connected_here(&self) -> bool {
        self.queue.owner().is_some() && !self.is_replaced
    }

    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

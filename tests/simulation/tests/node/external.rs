//! Models of the two services that write to a socket: the link to a remote domain, and the stream of a component.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rookery_delivery::{
    ClusterPeerRouting, DomainService, RejectedStanza, RemoteRoomDeduplicator,
    ResponsibleClusterNode, ServiceStanza, ServiceStanzaSink, UnreachableReason,
};
use rookery_stanza::{BareJid, Jid};
use tokio::sync::Notify;

use super::{COMPONENT, NodeProcess, REMOTE_USER};
use crate::context::RunContext;

/// A simulated connection to the remote server or to the component, with its queue of outgoing stanzas.
#[derive(Debug)]
pub(crate) struct SimulatedExternalConnection {
    context: Arc<RunContext>,
    process: Arc<NodeProcess>,
    is_component: bool,
    /// Whether the component is connected to this node.
    pub(crate) is_connected: AtomicBool,
    /// Whether the shutdown has closed the link, which then refuses stanzas.
    pub(super) is_closed: AtomicBool,
    /// The closed link keeps the stanzas of rooms and clients instead.
    abandoned: Mutex<Vec<ServiceStanza>>,
    queue: Mutex<VecDeque<ServiceStanza>>,
    queued: Notify,
    occupants: Mutex<RemoteRoomDeduplicator>,
    /// The link has no stream, because the name of the remote domain is not resolved yet.
    is_connecting: AtomicBool,
    pub(super) inlet: OnceLock<Arc<dyn ServiceStanzaSink>>,
    pub(super) nodes: OnceLock<Arc<dyn ClusterPeerRouting>>,
}

impl SimulatedExternalConnection {
    pub(super) fn new(
        context: &Arc<RunContext>,
        process: &Arc<NodeProcess>,
        is_component: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            context: Arc::clone(context),
            process: Arc::clone(process),
            is_component,
            is_connected: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            abandoned: Mutex::default(),
            queue: Mutex::default(),
            queued: Notify::new(),
            occupants: Mutex::default(),
            is_connecting: AtomicBool::new(!is_component),
            inlet: OnceLock::new(),
            nodes: OnceLock::new(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Writes the queued stanzas, once the name of the remote domain is resolved.
    #[expect(clippy::infinite_loop, reason = "it ends with the run")]
    pub(super) async fn write(self: Arc<Self>, inlet: Arc<dyn ServiceStanzaSink>) {
        self.queued.notified().await;
        if !self.is_component {
            self.context.resolve(self.process.node, 4000).await;
            self.is_connecting.store(false, Ordering::Relaxed);
        }
        loop {
            while !self.is_empty() {
                let down_until = *self.context.link_down_until.lock();
                if let Some(until) = down_until.filter(|_| !self.is_component) {
                    self.is_connecting.store(true, Ordering::Relaxed);
                    tokio::time::sleep_until(until).await;
                    self.is_connecting.store(false, Ordering::Relaxed);
                }
                self.context.pause("socket", self.process.node).await;
                self.process.until_running().await;
                // Deliver all queued stanzas at once, as a single socket write would.
                for written in std::mem::take(&mut *self.queue.lock()) {
                    let hazard = self.context.checker().outside_reads(&written.stanza);
                    self.context.record_all(hazard.into_iter().collect());
                    inlet.written(written.stanza.kind);
                }
            }
            self.queued.notified().await;
        }
    }
}

impl DomainService for SimulatedExternalConnection {
    fn domains(&self) -> Vec<String> {
        let domain = self.is_component.then(|| COMPONENT.to_owned());
        domain.into_iter().collect()
    }

    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        if self.is_component {
            let is_here = self.is_connected.load(Ordering::Relaxed);
            return ResponsibleClusterNode::Connection { is_here };
        }
        ResponsibleClusterNode::Home(BareJid::parse(to.domain()).unwrap())
    }

    fn deliver(&self, mut outward: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        if self.is_component && !self.is_connected.load(Ordering::Relaxed) {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why,
            }));
        }
        let inlet = self.inlet.get().unwrap();
        let has_rooms = |domain: &str| inlet.has_rooms(domain);
        let from = outward.stanza.from.as_ref();
        if self.is_closed.load(Ordering::Relaxed)
            && from.is_some_and(|it| it.is_full() || has_rooms(it.domain()))
        {
            self.abandoned.lock().push(outward);
            return Ok(());
        }
        if self
            .occupants
            .lock()
            .is_duplicate(&outward.stanza, has_rooms)
        {
            RemoteRoomDeduplicator::adopt_original(&mut outward, self.queue.lock().iter_mut());
            inlet.written(outward.stanza.kind);
            return Ok(());
        }
        if self.is_closed.load(Ordering::Relaxed) {
            self.context.checker().log_event(|| {
                format!(
                    "   the closed link refuses {}",
                    crate::inspect::brief(&outward.stanza)
                )
            });
            self.occupants.lock().forget(outward.stanza.to.as_ref());
            return Err(Box::new(RejectedStanza {
                service_stanza: outward,
                why: UnreachableReason::NoAnswer,
            }));
        }
        self.queue.lock().push_back(outward);
        self.queued.notify_one();
        Ok(())
    }

    fn nodes_changed(&self) {
        let domain = BareJid::parse(Jid::parse(REMOTE_USER).unwrap().domain()).unwrap();
        let has_moved = self
            .nodes
            .get()
            .is_some_and(|it| it.home(&domain).is_some());
        if has_moved && self.is_connecting.load(Ordering::Relaxed) && !self.is_empty() {
            let unstarted = std::mem::take(&mut *self.queue.lock());
            *self.occupants.lock() = RemoteRoomDeduplicator::default();
            self.inlet.get().unwrap().not_owner(unstarted.into());
        }
    }

    fn replaced(&self, _: &str) {
        self.is_connected.store(false, Ordering::Relaxed);
    }
}

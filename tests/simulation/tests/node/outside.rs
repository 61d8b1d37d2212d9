//! Models of the two services that write to a socket: the link to a remote domain, and the stream of a component.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use rookery_delivery::{ForService, NotTaken, Placement, Service, ServiceInlet, Unreachable};
use rookery_stanza::{BareJid, Jid};
use tokio::sync::Notify;

use super::{COMPONENT, Life};
use crate::history::History;

/// An ordered queue to a peer outside the cluster.
#[derive(Debug)]
pub(crate) struct Socket {
    history: Arc<History>,
    life: Arc<Life>,
    is_component: bool,
    /// Whether the component is connected to this node.
    pub(crate) is_connected: AtomicBool,
    queue: Mutex<VecDeque<ForService>>,
    queued: Notify,
}

impl Socket {
    pub(super) fn new(history: &Arc<History>, life: &Arc<Life>, is_component: bool) -> Arc<Self> {
        Arc::new(Self {
            history: Arc::clone(history),
            life: Arc::clone(life),
            is_component,
            is_connected: AtomicBool::new(false),
            queue: Mutex::default(),
            queued: Notify::new(),
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    /// Writes what is queued, after the name of the remote domain is resolved.
    #[expect(clippy::infinite_loop, reason = "it ends with the run")]
    pub(super) async fn write(self: Arc<Self>, inlet: Arc<dyn ServiceInlet>) {
        self.queued.notified().await;
        if !self.is_component {
            self.history.resolve(self.life.node, 4000).await;
        }
        loop {
            while !self.is_empty() {
                self.history.pause("socket", self.life.node).await;
                self.life.goes_on().await;
                // One write takes all that is queued.
                for written in std::mem::take(&mut *self.queue.lock()) {
                    let hazard = self.history.promises().outside_reads(&written.stanza);
                    self.history.met_all(hazard.into_iter().collect());
                    inlet.written(written.stanza.kind);
                }
            }
            self.queued.notified().await;
        }
    }
}

impl Service for Socket {
    fn domains(&self) -> Vec<String> {
        let domain = self.is_component.then(|| COMPONENT.to_owned());
        domain.into_iter().collect()
    }

    fn placement(&self, to: &Jid) -> Placement {
        if self.is_component {
            let is_here = self.is_connected.load(Ordering::Relaxed);
            return Placement::Connection { is_here };
        }
        Placement::Home(BareJid::parse(to.domain()).unwrap())
    }

    fn deliver(&self, outward: ForService) -> Result<(), Box<NotTaken>> {
        if self.is_component && !self.is_connected.load(Ordering::Relaxed) {
            let why = Unreachable::Absent;
            return Err(Box::new(NotTaken { outward, why }));
        }
        self.queue.lock().push_back(outward);
        self.queued.notify_one();
        Ok(())
    }

    fn replaced(&self, _: &str) {
        self.is_connected.store(false, Ordering::Relaxed);
    }
}

//! Test nodes that have only queues, and a routing table that the test controls.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{ClusterHandler, Envelope, NodeId, PeerMessage, SessionKey, Stanzas};
use rookery_lifecycle::TaskScope;
use rookery_routing::RunId;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza};
use rookery_telemetry::Registry;
use rookery_testkit::Wire;
use rookery_wire::{Caller, ClusterCheck};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::transport::server::TcpIncoming;

use super::super::{Forwarder, ForwardingService, QueueLimits, TableView};
use crate::addresses::Resolver;
use crate::listener;
use crate::peer_api::PeerApi;
use crate::peers::Peers;

/// A routing table that the test controls. Nodes share its content, but each has its own applied index.
#[derive(Clone, Debug)]
pub(super) struct FakeTable {
    applied: watch::Sender<u64>,
    nodes: Arc<Mutex<HashMap<NodeId, Arc<str>>>>,
}

/// A test node that consists of a forwarder and its listener.
pub(super) struct ForwardingNode {
    pub(super) node: NodeId,
    pub(super) forwarder: Forwarder,
    pub(super) view: FakeTable,
    pub(super) registry: Registry,
    /// Messages received from peers.
    pub(super) received: mpsc::Receiver<Envelope>,
    pub(super) scope: TaskScope,
}

#[derive(Debug)]
struct RecordingHandler {
    received: mpsc::Sender<Envelope>,
}

// === impl FakeTable ===

impl FakeTable {
    pub(super) fn new() -> Self {
        Self {
            applied: watch::Sender::new(1),
            nodes: Arc::default(),
        }
    }

    /// A view of the same table for another node, with its own applied index.
    pub(super) fn of_another_node(&self) -> Self {
        Self {
            applied: watch::Sender::new(*self.applied.borrow()),
            nodes: Arc::clone(&self.nodes),
        }
    }

    pub(super) fn apply(&self, index: u64) {
        self.applied.send_replace(index);
    }

    /// Adds a run to the table, or removes it if `address` is `None`.
    pub(super) fn set(&self, node: NodeId, address: Option<&Arc<str>>) {
        let mut nodes = self.nodes.lock();
        match address {
            Some(address) => nodes.insert(node, Arc::clone(address)),
            None => nodes.remove(&node),
        };
    }
}

impl TableView for FakeTable {
    fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    fn reaches(&self, index: u64) -> BoxFuture<'_, ()> {
        let mut applied = self.applied.subscribe();
        Box::pin(async move {
            applied.wait_for(|applied| *applied >= index).await.unwrap();
        })
    }

    fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.nodes.lock().get(&node).cloned()
    }
}

// === impl RecordingHandler ===

impl ClusterHandler for RecordingHandler {
    fn receive(&self, _: NodeId, peer_messages: Vec<Envelope>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for envelope in peer_messages {
                drop(self.received.send(envelope).await);
            }
        })
    }

    fn fell(&self, _: NodeId, _: Vec<Envelope>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn arrived(&self, _: SessionKey, _: Bytes) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn left(&self, _: SessionKey) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn moved(&self, _: BareJid) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn departed(&self, _: Vec<Jid>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

// === impl ForwardingNode ===

impl ForwardingNode {
    /// Starts a run of a node and adds it to the table.
    pub(super) async fn start(run: u32, settings: QueueLimits, view: FakeTable) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Arc<str> = socket.local_addr().unwrap().to_string().into();
        let scope = TaskScope::new("node", Handle::current(), 64);
        let cluster = "verona".to_owned();
        let service = ForwardingService::default();
        let checking = ClusterCheck {
            cluster: cluster.clone(),
        };
        let server = listener::server()
            .add_service(listener::messages(service.clone(), checking))
            .serve_with_incoming(TcpIncoming::from(socket).with_nodelay(Some(true)));
        let serving = async move { server.await.unwrap() };
        scope.spawn("listener", serving).unwrap();
        let node = NodeId(run.into());
        view.set(node, Some(&address));
        let caller = Caller {
            cluster,
            member: run.into(),
            run_id: run,
            address: address.to_string(),
        };
        let registry = Registry::new();
        let peers = Peers::new(caller, Resolver::for_tests(), &registry);
        let table = Arc::new(view.clone());
        let peers: Arc<dyn PeerApi> = Arc::new(peers);
        let run = (RunId(run), peers);
        let forwarder = Forwarder::new(settings, table, run, &registry, &scope);
        service.open(forwarder.clone());
        let (received, handed_in) = mpsc::channel(1 << 20);
        forwarder.open(Arc::new(RecordingHandler { received }));
        Self {
            node,
            forwarder,
            view,
            registry,
            received: handed_in,
            scope,
        }
    }

    /// Two nodes, the first with these settings.
    pub(super) async fn two(settings: QueueLimits) -> (Self, Self) {
        let view = FakeTable::new();
        let there = view.of_another_node();
        let first = Self::start(1, settings, view).await;
        let second = Self::start(2, QueueLimits::default(), there).await;
        (first, second)
    }

    /// Routes peer messages to a node through a test proxy.
    pub(super) async fn wire_to(&self, node: NodeId) -> Wire {
        let address = self.view.address(node).unwrap();
        let wire = Wire::to(&address).await.unwrap();
        self.view.set(node, Some(&wire.address));
        wire
    }

    /// Number of stanzas sent to a node.
    pub(super) fn sent_to(&self, node: NodeId) -> u64 {
        let address = self.view.address(node).unwrap();
        self.forwarder.shared.metrics.peer(&address).sent.get()
    }

    /// The next received message, with a generous timeout.
    pub(super) async fn next(&mut self) -> Envelope {
        with_timeout(self.received.recv()).await.unwrap()
    }
}

/// A peer message that carries a chat message with this id.
pub(super) fn message(id: u64) -> Envelope {
    let to: BareJid = "juliet@capulet.example".parse().unwrap();
    let stanza = Stanza::message(MessageType::Chat)
        .with_to(to)
        .with_id(id.to_string());
    PeerMessage::Stanzas(Stanzas::One(stanza, None)).into()
}

/// The id of the stanza in a peer message.
pub(super) fn id(envelope: &Envelope) -> u64 {
    let PeerMessage::Stanzas(Stanzas::One(stanza, _)) = &envelope.message else {
        panic!("{envelope:?}");
    };
    stanza.id.as_ref().unwrap().parse().unwrap()
}

/// Applies a generous timeout.
pub(super) async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    let waited = tokio::time::timeout(Duration::from_secs(30), what).await;
    waited.expect("timed out")
}

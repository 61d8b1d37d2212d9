//! Minimal test nodes that only forward messages to each other, using a fake routing table instead of Raft.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use rookery_delivery::{
    ClusterEventHandler, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SessionKey,
};
use rookery_lifecycle::TaskScope;
use rookery_routing::NodeProcessId;
use rookery_stanza::{BareJid, Jid, MessageType, Stanza};
use rookery_telemetry::MetricRegistry;
use rookery_testkit::FaultyTcpProxy;
use rookery_wire::{RpcCallerIdentity, SameClusterInterceptor};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::transport::server::TcpIncoming;

use super::super::{ForwardingService, PeerForwarder, PeerQueueLimits, RoutingTableView};
use crate::addresses::PeerAddressResolver;
use crate::listener;
use crate::peer_api::PeerRpcClient;
use crate::peers::PeerChannels;

/// A routing table that the test controls. Nodes share its content, but each has its own applied index.
#[derive(Clone, Debug)]
pub(super) struct FakeRoutingTable {
    applied: watch::Sender<u64>,
    nodes: Arc<Mutex<HashMap<NodeId, Arc<str>>>>,
}

/// A test node that consists of a forwarder and its listener.
pub(super) struct ForwardingTestNode {
    pub(super) node: NodeId,
    pub(super) forwarder: PeerForwarder,
    pub(super) view: FakeRoutingTable,
    pub(super) registry: MetricRegistry,
    /// Messages received from peers.
    pub(super) received: mpsc::Receiver<PeerEnvelope>,
    pub(super) scope: TaskScope,
}

#[derive(Debug)]
struct RecordingHandler {
    received: mpsc::Sender<PeerEnvelope>,
}

// === impl FakeRoutingTable ===

impl FakeRoutingTable {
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

    /// Adds a node process to the routing table, or removes it if `address` is `None`.
    pub(super) fn set(&self, node: NodeId, address: Option<&Arc<str>>) {
        let mut nodes = self.nodes.lock();
        match address {
            Some(address) => nodes.insert(node, Arc::clone(address)),
            None => nodes.remove(&node),
        };
    }
}

impl RoutingTableView for FakeRoutingTable {
    fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    fn until_applied(&self, index: u64) -> BoxFuture<'_, ()> {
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

impl ClusterEventHandler for RecordingHandler {
    fn receive(&self, _: NodeId, peer_messages: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            for envelope in peer_messages {
                drop(self.received.send(envelope).await);
            }
        })
    }

    fn node_down(&self, _: NodeId, _: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn session_arrived(&self, _: SessionKey, _: Bytes) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn session_left(&self, _: SessionKey) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn home_moved(&self, _: BareJid, _: u64) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    fn sessions_lost(&self, _: Vec<Jid>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}

// === impl ForwardingTestNode ===

impl ForwardingTestNode {
    /// Starts a node process with the id `run`, and adds it to the routing table.
    pub(super) async fn start(run: u32, settings: PeerQueueLimits, view: FakeRoutingTable) -> Self {
        let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address: Arc<str> = socket.local_addr().unwrap().to_string().into();
        let scope = TaskScope::new("node", Handle::current(), 64);
        let cluster = "verona".to_owned();
        let service = ForwardingService::default();
        let checking = SameClusterInterceptor {
            cluster: cluster.clone(),
        };
        let server = listener::server()
            .add_service(listener::forwarding_server(service.clone(), checking))
            .serve_with_incoming(TcpIncoming::from(socket).with_nodelay(Some(true)));
        let serving = async move { server.await.unwrap() };
        scope.spawn("listener", serving).unwrap();
        let node = NodeId(run.into());
        view.set(node, Some(&address));
        let caller = RpcCallerIdentity {
            cluster,
            member: run.into(),
            run_id: run,
            address: address.to_string(),
        };
        let registry = MetricRegistry::new();
        let peers = PeerChannels::new(caller, PeerAddressResolver::for_tests(), &registry);
        let table = Arc::new(view.clone());
        let peers: Arc<dyn PeerRpcClient> = Arc::new(peers);
        let forwarder = PeerForwarder::new(
            settings,
            table,
            NodeProcessId(run),
            peers,
            &registry,
            &scope,
        );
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

    /// Starts two test nodes. The first has the queue limits `settings`, and the second the default limits.
    pub(super) async fn two(settings: PeerQueueLimits) -> (Self, Self) {
        let view = FakeRoutingTable::new();
        let there = view.of_another_node();
        let first = Self::start(1, settings, view).await;
        let second = Self::start(2, PeerQueueLimits::default(), there).await;
        (first, second)
    }

    /// Routes peer messages to a node through a test proxy.
    pub(super) async fn wire_to(&self, node: NodeId) -> FaultyTcpProxy {
        let address = self.view.address(node).unwrap();
        let wire = FaultyTcpProxy::to(&address).await.unwrap();
        self.view.set(node, Some(&wire.address));
        wire
    }

    /// Number of stanzas sent to a node.
    pub(super) fn sent_to(&self, node: NodeId) -> u64 {
        let address = self.view.address(node).unwrap();
        self.forwarder.shared.metrics.peer(&address).sent.get()
    }

    /// The next received message, with a generous timeout.
    pub(super) async fn next(&mut self) -> PeerEnvelope {
        with_timeout(self.received.recv()).await.unwrap()
    }
}

/// A peer message that carries a chat message with this id.
pub(super) fn message(id: u64) -> PeerEnvelope {
    let to: BareJid = "juliet@capulet.example".parse().unwrap();
    let stanza = Stanza::message(MessageType::Chat)
        .with_to(to)
        .with_id(id.to_string());
    PeerMessage::Stanzas(RoutedPayload::One(stanza, None)).into()
}

/// The id of the stanza in a peer message.
pub(super) fn id(envelope: &PeerEnvelope) -> u64 {
    let PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) = &envelope.message else {
        panic!("{envelope:?}");
    };
    stanza.id.as_ref().unwrap().parse().unwrap()
}

/// Awaits `what`, and panics if it takes more than 30 seconds.
pub(super) async fn with_timeout<T>(what: impl Future<Output = T>) -> T {
    let waited = tokio::time::timeout(Duration::from_secs(30), what).await;
    waited.expect("timed out")
}

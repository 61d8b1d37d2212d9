//! Tests of how a node handles routing events.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_cluster::AppliedRaftEntry;
use rookery_delivery::{ClusterEventHandler, DomainServices, NodeId, PeerEnvelope, SessionKey};
use rookery_routing::{ClusterRoutingTable, NodeProcessId, RoutingEvent};
use rookery_stanza::{BareJid, Jid};
use tokio::sync::{mpsc, oneshot};

use crate::running::new;

/// A cluster handler that discards everything.
#[derive(Debug, Default)]
pub(crate) struct DiscardingHandler {
    swept_parts: AtomicUsize,
}

impl ClusterEventHandler for DiscardingHandler {
    fn receive(&self, _: NodeId, _: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn session_arrived(&self, _: SessionKey, _: Bytes) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn session_left(&self, _: SessionKey) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn home_moved(&self, _: BareJid) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn node_down(&self, _: NodeId, _: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn sessions_lost(&self, _: Vec<Jid>) -> BoxFuture<'_, ()> {
        self.swept_parts.fetch_add(1, Ordering::Relaxed);
        async {}.boxed()
    }
}

#[tokio::test]
async fn a_dead_nodes_sessions_are_swept_during_continuous_events() {
    let running = new(&[]).await;
    let router = running
        .node
        .cluster_view(&running.registry, &running.scope)
        .unwrap();
    let handler = Arc::new(DiscardingHandler::default());
    let (log, applied) = mpsc::channel(1);
    router
        .open(
            handler.clone(),
            DomainServices::default(),
            applied,
            &running.scope,
        )
        .unwrap();
    let entry = |events| AppliedRaftEntry { index: 1, events };

    log.send(entry(vec![RoutingEvent::Down(NodeProcessId(99))]))
        .await
        .unwrap();
    let (done, swept) = oneshot::channel();
    let events = async move {
        while handler.swept_parts.load(Ordering::Relaxed) < ClusterRoutingTable::PARTS {
            log.send(entry(Vec::new())).await.unwrap();
        }
        done.send(()).unwrap();
    };
    running.scope.spawn("events", events).unwrap();
    let swept = tokio::time::timeout(Duration::from_secs(30), swept).await;
    swept.expect("the sweep did not finish").unwrap();
    running.stop().await;
}

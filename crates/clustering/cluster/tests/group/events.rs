//! Tests of how a node handles routing events.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use rookery_cluster::AppliedRaftEntry;
use rookery_delivery::{
    ClusterEventHandler, DomainServices, NodeId, PeerEnvelope, SessionId, SessionKey,
};
use rookery_routing::{ClusterRoutingTable, NodeProcessId, RoutingEvent};
use rookery_stanza::{BareJid, Jid};
use tokio::sync::{RwLock, mpsc, oneshot, watch};
use tokio::time::timeout;

use crate::running::{ClusterTestNode, new};

const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster handler that discards everything.
#[derive(Debug, Default)]
pub(crate) struct DiscardingHandler {
    swept_parts: AtomicUsize,
    /// Write-locked while the worker threads are busy.
    workers: RwLock<()>,
    /// The calls so far.
    calls: watch::Sender<Vec<&'static str>>,
}

impl DiscardingHandler {
    fn record(&self, call: &'static str) -> BoxFuture<'_, ()> {
        self.calls.send_modify(|calls| calls.push(call));
        self.workers.read().map(drop).boxed()
    }

    async fn until_calls(&self, count: usize) -> Vec<&'static str> {
        let mut calls = self.calls.subscribe();
        let enough = calls.wait_for(|calls| calls.len() >= count);
        timeout(WAIT_TIMEOUT, enough)
            .await
            .unwrap()
            .unwrap()
            .clone()
    }
}

impl ClusterEventHandler for DiscardingHandler {
    fn receive(&self, _: NodeId, _: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn session_arrived(&self, _: SessionKey, _: Bytes) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn session_left(&self, _: SessionKey) -> BoxFuture<'_, ()> {
        self.record("session_left")
    }

    fn home_moved(&self, _: BareJid, _: u64) -> BoxFuture<'_, ()> {
        self.record("home_moved")
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        self.record("nodes_changed")
    }

    fn node_down(&self, _: NodeId, _: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async {}.boxed()
    }

    fn sessions_lost(&self, _: Vec<Jid>) -> BoxFuture<'_, ()> {
        self.swept_parts.fetch_add(1, Ordering::Relaxed);
        async {}.boxed()
    }
}

/// Starts a node's event task. Returns its handler, and the sender of its events.
fn open(running: &ClusterTestNode) -> (Arc<DiscardingHandler>, mpsc::Sender<AppliedRaftEntry>) {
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
    (handler, log)
}

fn entry(events: Vec<RoutingEvent>) -> AppliedRaftEntry {
    AppliedRaftEntry { index: 1, events }
}

#[tokio::test]
async fn events_wait_only_for_their_own_account_and_for_membership_changes() {
    const ACCOUNTS: usize = 1000;
    let running = new(&[]).await;
    let (handler, log) = open(&running);
    let moves = |user| {
        let account: BareJid = format!("user{user}@example.com").parse().unwrap();
        let moved = RoutingEvent::SessionMoved {
            account: account.clone(),
            resource: "phone".into(),
            session: SessionId(1),
            to: NodeProcessId(99),
        };
        [moved, RoutingEvent::AccountLeftNode { account, index: 1 }]
    };
    let mut events: Vec<_> = (0..ACCOUNTS).flat_map(moves).collect();
    events.push(RoutingEvent::MembersChanged);
    events.extend(moves(ACCOUNTS));

    let busy = handler.workers.write().await;
    log.send(entry(events)).await.unwrap();
    assert_eq!(
        handler.until_calls(ACCOUNTS).await,
        vec!["session_left"; ACCOUNTS]
    );
    drop(busy);
    let calls = handler.until_calls(2 * ACCOUNTS + 3).await;
    assert!(calls.ends_with(&["home_moved", "nodes_changed", "session_left", "home_moved"]));
    running.stop().await;
}

#[tokio::test]
async fn a_dead_nodes_sessions_are_swept_during_continuous_events() {
    let running = new(&[]).await;
    let (handler, log) = open(&running);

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
    let swept = timeout(WAIT_TIMEOUT, swept).await;
    swept.expect("the sweep did not finish").unwrap();
    running.stop().await;
}

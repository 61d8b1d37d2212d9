//! Wrappers around the interfaces between nodes. They report to the checker and inject deliberate bugs (mutants).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    AccountToSessionMessage, ClusterEventHandler, ClusterPeerRouting, LocalSessions,
    MovedOrRestoredSession, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SessionId,
    SessionKey, SessionMoveError, SessionMoveReason, SessionRegistration, SessionTransfer,
    UnprocessedPeerMessageRef,
};
use rookery_stanza::{BareJid, Jid};
use tokio::time::{Instant, sleep};

use super::homes::InstrumentedAccountActors;
use super::port::InstrumentedDeliverySink;
use crate::checker::StreamId;
use crate::context::RunContext;
use crate::hazard::Hazard;
use crate::inspect;
use crate::mutant::Mutant;

/// Wraps a node's `ClusterPeerRouting`, to observe and tamper with the messages that it sends to other nodes.
#[derive(Debug)]
pub(super) struct InstrumentedPeerRouting {
    pub(super) context: Arc<RunContext>,
    pub(super) node: usize,
    pub(super) nodes: Arc<dyn ClusterPeerRouting>,
}

/// Wraps a node's `ClusterEventHandler`, to observe and tamper with the messages that it receives from other nodes.
#[derive(Debug)]
pub(super) struct InstrumentedClusterEventHandler {
    pub(super) homes: InstrumentedAccountActors,
    pub(super) handler: Arc<dyn ClusterEventHandler>,
}

/// Wraps a node's `SessionTransfer`, to tell the checker when sessions move to other nodes.
#[derive(Debug)]
pub(super) struct InstrumentedTransfer {
    pub(super) context: Arc<RunContext>,
    pub(super) session_transfer: Arc<dyn SessionTransfer>,
}

/// Wraps a node's `LocalSessions`, through which other nodes reach its sessions, to report to the checker.
#[derive(Debug)]
pub(super) struct InstrumentedSessions {
    pub(super) homes: InstrumentedAccountActors,
    pub(super) local_sessions: rookery_session::NodeSessions,
}

// === impl InstrumentedPeerRouting ===

impl InstrumentedPeerRouting {
    /// Reports error stanzas and the recipients of stored messages to the checker, because they may be lost in transit.
    fn observe(&self, to: NodeId, message: &PeerMessage) {
        let mut checker = self.context.checker();
        checker.log_event(|| {
            format!(
                "   post from node {} to run {}: {}",
                self.node,
                to.0,
                inspect::peer_message(message)
            )
        });
        match message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) => checker.may_be_refusal(stanza),
            PeerMessage::ToSession(key, AccountToSessionMessage::Deliver(batch)) => {
                for delivery in batch {
                    if let Some(row) = delivery.recovery.row() {
                        checker.row_posted(key.jid.bare(), row, StreamId(key.id.0));
                    }
                    checker.copy_posted(key.jid.bare(), &delivery.stanza, StreamId(key.id.0));
                    checker.may_be_refusal(&delivery.stanza);
                }
            }
            PeerMessage::Recall(key) if key.domain() != super::HOST => {
                self.context.record(Hazard::ServiceHomeRecalled);
            }
            _ => {}
        }
    }

    /// Whether to inject this deliberate bug now. If it is active, it affects 5 % of the calls, at random.
    fn triggers(&self, mutant: Mutant) -> bool {
        self.context.has(mutant)
            && (self.context).with_node_rng("mistake", self.node, |rng| rng.happens(50))
    }
}

impl ClusterPeerRouting for InstrumentedPeerRouting {
    fn own_id(&self) -> NodeId {
        self.nodes.own_id()
    }

    fn home(&self, account: &BareJid) -> Option<NodeId> {
        self.nodes.home(account)
    }

    fn epoch(&self, account: &BareJid) -> Option<u64> {
        self.nodes.epoch(account)
    }

    fn sessions(&self, account: &BareJid) -> Vec<(SessionKey, NodeId)> {
        self.nodes.sessions(account)
    }

    fn moved_sessions(&self, account: &BareJid) -> Vec<SessionId> {
        self.nodes.moved_sessions(account)
    }

    fn is_serving(&self) -> bool {
        self.nodes.is_serving()
    }

    fn is_any_serving(&self) -> bool {
        self.nodes.is_any_serving()
    }

    fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.is_alive(node)
    }

    fn component(&self, domain: &str) -> Option<NodeId> {
        self.nodes.component(domain)
    }

    fn post(&self, to: NodeId, envelope: PeerEnvelope) -> Result<u64, Box<PeerEnvelope>> {
        if let PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) = &envelope.message
            && self.triggers(Mutant::SendTwice)
        {
            let again = PeerMessage::Stanzas(RoutedPayload::One(stanza.clone(), None));
            drop(self.nodes.post(to, again.into()));
        }
        self.observe(to, &envelope.message);
        let posted = self.nodes.post(to, envelope);
        if posted.is_err() {
            self.context.record(Hazard::PeerQueueFull);
            self.context.checker().faults.peer_queue_full = Some(Instant::now());
        }
        posted
    }

    fn settled_up_to(&self, by: NodeId) -> u64 {
        if self.context.has(Mutant::SendAhead) {
            return u64::MAX;
        }
        self.nodes.settled_up_to(by)
    }

    fn take_back(&self, from: NodeId, unbegun: &[UnprocessedPeerMessageRef]) -> Vec<PeerEnvelope> {
        self.nodes.take_back(from, unbegun)
    }

    fn released(&self, session: &SessionKey) {
        if !self.context.has(Mutant::KeepResource) {
            self.nodes.released(session);
        }
    }
}

// === impl InstrumentedClusterEventHandler ===

impl InstrumentedClusterEventHandler {
    /// Injects the deliberate bugs that drop a session's state or unacknowledged messages when the session registers
    /// with its account's actor on a new node.
    fn forget(&self, session: &mut SessionRegistration) {
        if self.homes.context.has(Mutant::RegisterWithoutState) {
            session.state.clear();
        }
        if self.homes.context.has(Mutant::RegisterWithoutRows) {
            session.unconfirmed.clear();
        }
    }

    fn mutate(&self, messages: &mut Vec<PeerEnvelope>) {
        let (context, node) = (&self.homes.context, self.homes.node);
        let happens = || context.with_node_rng("planted", node, |rng| rng.happens(50));
        if context.has(Mutant::ReceiveBackwards) {
            messages.reverse();
        }
        for envelope in messages {
            match &mut envelope.message {
                PeerMessage::Returned(back) if !back.unprocessed.is_empty() => {
                    context.record(Hazard::StanzasReturned);
                }
                PeerMessage::Register(_, sessions) => {
                    context.record(Hazard::HomeRebuilt);
                    for session in sessions {
                        self.forget(session);
                    }
                }
                PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch))
                    if context.has(Mutant::LoseCopyBetweenNodes) =>
                {
                    batch.retain(|it| !it.recovery.is_copy() || !happens());
                }
                PeerMessage::ToSession(_, AccountToSessionMessage::Deliver(batch))
                    if context.has(Mutant::ForgetDigest) =>
                {
                    for delivery in batch.iter_mut().filter(|it| it.recovery.digest().is_some()) {
                        delivery.recovery = rookery_delivery::UndeliveredStanzaRecovery::Session;
                    }
                }
                PeerMessage::Stanzas(RoutedPayload::One(stanza, _))
                    if context.has(Mutant::LoseBetweenNodes)
                        && inspect::number(stanza).is_some()
                        && happens() =>
                {
                    stanza.to = Some("nobody@sim.example".parse().unwrap());
                }
                _ => {}
            }
        }
    }
}

impl ClusterEventHandler for InstrumentedClusterEventHandler {
    fn receive(&self, from: NodeId, mut messages: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async move {
            self.homes.process.until_running().await;
            self.mutate(&mut messages);
            self.handler.receive(from, messages).await;
        }
        .boxed()
    }

    fn node_down(&self, node: NodeId, mut unsettled: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async move {
            self.homes.process.until_running().await;
            let context = &self.homes.context;
            context.record_all(vec![Hazard::UnsettledTakenBack; unsettled.len()]);
            if context.has(Mutant::ForgetUnsettled) {
                unsettled.clear();
            }
            // Delay the crash notification at random, to simulate busy account actors.
            let late = context.with_node_rng("fell", self.homes.node, |rng| rng.below(200));
            sleep(Duration::from_millis(late as u64)).await;
            self.handler.node_down(node, unsettled).await;
        }
        .boxed()
    }

    fn session_arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()> {
        self.handler.session_arrived(session, written)
    }

    fn session_left(&self, session: SessionKey) -> BoxFuture<'_, ()> {
        self.handler.session_left(session)
    }

    fn home_moved(&self, account: BareJid, epoch: u64) -> BoxFuture<'_, ()> {
        self.homes.context.record(Hazard::AccountLeftNode);
        self.handler.home_moved(account, epoch)
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        self.handler.nodes_changed()
    }

    fn sessions_lost(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()> {
        self.handler.sessions_lost(sessions)
    }
}

// === impl InstrumentedTransfer ===

impl SessionTransfer for InstrumentedTransfer {
    fn fetch(
        &self,
        account: &BareJid,
        stream: &str,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        self.session_transfer.fetch(account, stream)
    }

    fn saves(&self, account: &BareJid) -> bool {
        self.session_transfer.saves(account)
    }

    fn ready(
        &self,
        account: &BareJid,
        to: NodeId,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        self.session_transfer.ready(account, to)
    }

    fn transfer(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        self.context
            .checker()
            .starts_transfer(StreamId(session.id.0));
        self.session_transfer.transfer(session, to, written)
    }
}

// === impl InstrumentedSessions ===

impl LocalSessions for InstrumentedSessions {
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        self.local_sessions.streams(age)
    }

    fn hand_over(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: SessionMoveReason,
    ) -> BoxFuture<'static, Result<(), SessionMoveError>> {
        self.local_sessions.hand_over(account, stream, to, why)
    }

    fn restore(&self, session: &SessionKey, written: &[u8]) -> Option<MovedOrRestoredSession> {
        let arrived = self.local_sessions.restore(session, written)?;
        if self.homes.process.is_dead() {
            return None;
        }
        let (context, node) = (&self.homes.context, self.homes.node);
        context.record(Hazard::SessionMoved);
        let carbons = context.checker().moves(StreamId(session.id.0), node);
        let port = InstrumentedDeliverySink::new(
            (session.clone(), carbons),
            arrived.port,
            self.homes.clone(),
        );
        Some(MovedOrRestoredSession {
            port: Arc::new(port),
            ..arrived
        })
    }
}

//! What the homes of a node and other nodes tell each other, and the mistakes that are made there.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rookery_delivery::{
    ClusterHandler, Envelope, LocalSessions, MoveError, MoveReason, NodeId, Nodes, PeerMessage,
    ReceivedSession, Registration, SessionId, SessionKey, SessionTransfer, Stanzas, ToSession,
    UnprocessedItems,
};
use rookery_stanza::{BareJid, Jid};
use tokio::time::sleep;

use super::homes::Homes;
use super::port::Port;
use crate::hazard::Hazard;
use crate::history::History;
use crate::mistake::Mistake;
use crate::promises::StreamId;
use crate::reading;

/// The other nodes, as the homes of one see them.
#[derive(Debug)]
pub(super) struct Others {
    pub(super) history: Arc<History>,
    pub(super) node: usize,
    pub(super) nodes: Arc<dyn Nodes>,
}

/// The homes of a node, as others see them.
#[derive(Debug)]
pub(super) struct Receiving {
    pub(super) homes: Homes,
    pub(super) handler: Arc<dyn ClusterHandler>,
}

/// The other nodes, as the sessions of one see them.
#[derive(Debug)]
pub(super) struct Moving {
    pub(super) history: Arc<History>,
    pub(super) session_transfer: Arc<dyn SessionTransfer>,
}

/// The sessions of a node, as others see them.
#[derive(Debug)]
pub(super) struct Sessions {
    pub(super) homes: Homes,
    pub(super) local_sessions: rookery_session::NodeSessions,
}

// === impl Others ===

impl Others {
    /// Tells the checker of errors, which may be lost on their way.
    fn observe(&self, to: NodeId, message: &PeerMessage) {
        let mut promises = self.history.promises();
        promises.note(|| {
            format!(
                "   post from node {} to run {}: {}",
                self.node,
                to.0,
                reading::peer_message(message)
            )
        });
        match message {
            PeerMessage::Stanzas(Stanzas::One(stanza, _)) => promises.may_be_refusal(stanza),
            PeerMessage::ToSession(_, ToSession::Deliver(batch)) => {
                for delivery in batch {
                    promises.may_be_refusal(&delivery.stanza);
                }
            }
            PeerMessage::Recall(key) if key.domain() != super::HOST => {
                self.history.met(Hazard::ServiceHomeRecalled);
            }
            _ => {}
        }
    }

    /// Whether this mistake is made now.
    fn makes(&self, mistake: Mistake) -> bool {
        self.history.has(mistake)
            && (self.history).node_chance("mistake", self.node, |chance| chance.happens(50))
    }
}

impl Nodes for Others {
    fn own(&self) -> NodeId {
        self.nodes.own()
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

    fn is_any_serving(&self) -> bool {
        self.nodes.is_any_serving()
    }

    fn is_alive(&self, node: NodeId) -> bool {
        self.nodes.is_alive(node)
    }

    fn component(&self, domain: &str) -> Option<NodeId> {
        self.nodes.component(domain)
    }

    fn post(&self, to: NodeId, envelope: Envelope) -> Result<u64, Box<Envelope>> {
        if let PeerMessage::Stanzas(Stanzas::One(stanza, _)) = &envelope.message
            && self.makes(Mistake::SendTwice)
        {
            let again = PeerMessage::Stanzas(Stanzas::One(stanza.clone(), None));
            drop(self.nodes.post(to, again.into()));
        }
        self.observe(to, &envelope.message);
        let posted = self.nodes.post(to, envelope);
        if posted.is_err() {
            self.history.met(Hazard::QueueOfNodeFull);
        }
        posted
    }

    fn settled(&self, by: NodeId) -> u64 {
        if self.history.has(Mistake::SendAhead) {
            return u64::MAX;
        }
        self.nodes.settled(by)
    }

    fn take_back(&self, from: NodeId, unbegun: &[UnprocessedItems]) -> Vec<Envelope> {
        self.nodes.take_back(from, unbegun)
    }

    fn released(&self, session: &SessionKey) {
        if !self.history.has(Mistake::KeepResource) {
            self.nodes.released(session);
        }
    }
}

// === impl Receiving ===

impl Receiving {
    /// A session registers, and something is not said of it.
    fn forget(&self, session: &mut Registration) {
        if self.homes.history.has(Mistake::RegisterWithoutState) {
            session.state.clear();
        }
        if self.homes.history.has(Mistake::RegisterWithoutRows) {
            session.unconfirmed.clear();
        }
    }

    fn plant(&self, messages: &mut Vec<Envelope>) {
        let (history, node) = (&self.homes.history, self.homes.node);
        let happens = || history.node_chance("planted", node, |chance| chance.happens(50));
        if history.has(Mistake::ReceiveBackwards) {
            messages.reverse();
        }
        for envelope in messages {
            match &mut envelope.message {
                PeerMessage::Returned(back) if !back.unbegun.is_empty() => {
                    history.met(Hazard::Returned);
                }
                PeerMessage::Register(_, sessions) => {
                    history.met(Hazard::HomeRebuilt);
                    for session in sessions {
                        self.forget(session);
                    }
                }
                PeerMessage::ToSession(_, ToSession::Deliver(batch))
                    if history.has(Mistake::LoseCopyBetweenNodes) =>
                {
                    batch.retain(|it| !it.custody.is_copy() || !happens());
                }
                PeerMessage::Stanzas(Stanzas::One(stanza, _))
                    if history.has(Mistake::LoseBetweenNodes)
                        && reading::number(stanza).is_some()
                        && happens() =>
                {
                    stanza.to = Some("nobody@sim.example".parse().unwrap());
                }
                _ => {}
            }
        }
    }
}

impl ClusterHandler for Receiving {
    fn receive(&self, from: NodeId, mut messages: Vec<Envelope>) -> BoxFuture<'_, ()> {
        async move {
            self.homes.life.goes_on().await;
            self.plant(&mut messages);
            self.handler.receive(from, messages).await;
        }
        .boxed()
    }

    fn fell(&self, node: NodeId, mut unsettled: Vec<Envelope>) -> BoxFuture<'_, ()> {
        async move {
            self.homes.life.goes_on().await;
            let history = &self.homes.history;
            history.met_all(vec![Hazard::TakenBack; unsettled.len()]);
            if history.has(Mistake::ForgetUnsettled) {
                unsettled.clear();
            }
            // The homes are busy with other things, and do not know it yet.
            let late = history.node_chance("fell", self.homes.node, |chance| chance.below(200));
            sleep(Duration::from_millis(late as u64)).await;
            self.handler.fell(node, unsettled).await;
        }
        .boxed()
    }

    fn arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()> {
        self.handler.arrived(session, written)
    }

    fn left(&self, session: SessionKey) -> BoxFuture<'_, ()> {
        self.handler.left(session)
    }

    fn moved(&self, account: BareJid) -> BoxFuture<'_, ()> {
        self.homes.history.met(Hazard::HomeMoved);
        self.handler.moved(account)
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        self.handler.nodes_changed()
    }

    fn departed(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()> {
        self.handler.departed(sessions)
    }
}

// === impl Moving ===

impl SessionTransfer for Moving {
    fn fetch(&self, account: &BareJid, stream: &str) -> BoxFuture<'static, Result<(), MoveError>> {
        self.session_transfer.fetch(account, stream)
    }

    fn saves(&self, account: &BareJid) -> bool {
        self.session_transfer.saves(account)
    }

    fn ready(&self, account: &BareJid, to: NodeId) -> BoxFuture<'static, Result<(), MoveError>> {
        self.session_transfer.ready(account, to)
    }

    fn go(
        &self,
        session: &SessionKey,
        to: NodeId,
        written: Bytes,
    ) -> BoxFuture<'static, Result<(), MoveError>> {
        self.history.promises().goes(StreamId(session.id.0));
        self.session_transfer.go(session, to, written)
    }
}

// === impl Sessions ===

impl LocalSessions for Sessions {
    fn streams(&self, age: Duration) -> Vec<(BareJid, Box<str>)> {
        self.local_sessions.streams(age)
    }

    fn give(
        &self,
        account: &BareJid,
        stream: &str,
        to: NodeId,
        why: MoveReason,
    ) -> BoxFuture<'static, Result<(), MoveError>> {
        self.local_sessions.give(account, stream, to, why)
    }

    fn take(&self, session: &SessionKey, written: &[u8]) -> Option<ReceivedSession> {
        let arrived = self.local_sessions.take(session, written)?;
        if self.homes.life.is_over() {
            return None;
        }
        let (history, node) = (&self.homes.history, self.homes.node);
        history.met(Hazard::SessionMoved);
        let carbons = history.promises().moves(StreamId(session.id.0), node);
        let port = Port::new((session.clone(), carbons), arrived.port, self.homes.clone());
        Some(ReceivedSession {
            port: Arc::new(port),
            ..arrived
        })
    }
}

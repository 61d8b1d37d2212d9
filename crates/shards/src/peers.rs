//! Distributes peer messages and cluster events to the shards and the service router.

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_delivery::{ClusterHandler, Envelope, NodeId, PeerMessage, SessionKey, Stanzas};
use rookery_stanza::{BareJid, Jid};

use crate::homes::Router;
use crate::shard::{
    FromNode, HomeMoved, NodeDown, NodesChanged, SessionArrived, SessionLeft, SessionLost,
};

impl Router {
    /// Splits peer messages into those for services, and those for each shard.
    fn sort(&self, messages: Vec<Envelope>) -> (Vec<Envelope>, Vec<Vec<Envelope>>) {
        let mut shards: Vec<Vec<Envelope>> = self.shards.all().iter().map(|_| Vec::new()).collect();
        let (router, mut services) = (self.shards.service_router.as_ref(), Vec::new());
        for envelope in messages {
            if router.is_some_and(|it| it.takes(&envelope.message)) {
                services.push(envelope);
            } else {
                self.divide(envelope, &mut shards);
            }
        }
        (services, shards)
    }

    /// Assigns a peer message to the shard of its account. A message for several accounts is split among their shards.
    fn divide(&self, mut envelope: Envelope, shards: &mut [Vec<Envelope>]) {
        let account = match &envelope.message {
            PeerMessage::Stanzas(Stanzas::One(stanza, _)) => stanza.to.as_ref(),
            PeerMessage::Stanzas(Stanzas::Many(_, to) | Stanzas::Probe(_, to)) if to.len() < 2 => {
                to.first()
            }
            PeerMessage::Stanzas(Stanzas::Many(_, to) | Stanzas::Probe(_, to)) => {
                let mut parts: Vec<Vec<u32>> = shards.iter().map(|_| Vec::new()).collect();
                for (at, to) in (0..).zip(to) {
                    if let Some(part) = parts.get_mut(self.shards.index_of(to)) {
                        part.push(at);
                    }
                }
                return Self::spread(&envelope, shards, &parts);
            }
            PeerMessage::FromSession(session, _) | PeerMessage::ToSession(session, _) => {
                Some(&session.jid)
            }
            PeerMessage::Register(account, _)
            | PeerMessage::AskToRegister(account)
            | PeerMessage::Recall(account)
            | PeerMessage::CloseAccount(account, _) => Some(account.as_jid()),
            PeerMessage::Returned(back) => Some(back.key.as_jid()),
            PeerMessage::ForService(..) | PeerMessage::Notice(_) | PeerMessage::Flush => None,
        };
        let index = match (account, &envelope.message) {
            (Some(account), _) => Some(self.shards.index_of(account)),
            // A probe without recipients measures latency, so it queues at a shard like other messages, round-robin.
            (None, PeerMessage::Stanzas(Stanzas::Probe(..))) => {
                usize::try_from(envelope.number % shards.len().max(1) as u64).ok()
            }
            (None, _) => None,
        };
        if let Some(shard) = index.and_then(|index| shards.get_mut(index)) {
            envelope.items = None;
            shard.push(envelope);
        }
    }

    fn spread(envelope: &Envelope, shards: &mut [Vec<Envelope>], parts: &[Vec<u32>]) {
        for (shard, items) in shards.iter_mut().zip(parts) {
            if items.is_empty() {
                continue;
            }
            let (message, _) = envelope.message.clone().take(items);
            shard.push(Envelope {
                message,
                permit: envelope.permit.clone(),
                number: envelope.number,
                items: Some(items.as_slice().into()),
            });
        }
    }
}

impl ClusterHandler for Router {
    fn receive(&self, from: NodeId, messages: Vec<Envelope>) -> BoxFuture<'_, ()> {
        async move {
            let (services, shards) = self.sort(messages);
            if let Some(router) = &self.shards.service_router
                && !services.is_empty()
            {
                router.receive(from, services).await;
            }
            let shards = shards
                .into_iter()
                .enumerate()
                .filter(|(_, messages)| !messages.is_empty());
            let hand_in = |(index, messages)| self.shards.tell(index, FromNode { from, messages });
            join_all(shards.map(hand_in)).await;
        }
        .boxed()
    }

    fn fell(&self, node: NodeId, unsettled: Vec<Envelope>) -> BoxFuture<'_, ()> {
        async move {
            let (services, shards) = self.sort(unsettled);
            if let Some(router) = &self.shards.service_router {
                router.node_down(node, services);
            }
            let shards = shards.into_iter();
            let tell = |(index, unsettled)| self.shards.tell(index, NodeDown { node, unsettled });
            join_all(shards.enumerate().map(tell)).await;
        }
        .boxed()
    }

    fn arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(&session.jid);
        self.shards
            .tell(home, SessionArrived { session, written })
            .boxed()
    }

    fn left(&self, session: SessionKey) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(&session.jid);
        self.shards.tell(home, SessionLeft(session)).boxed()
    }

    fn moved(&self, account: BareJid) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(account.as_jid());
        self.shards.tell(home, HomeMoved(account)).boxed()
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        async {
            let shards = 0..self.shards.all().len();
            join_all(shards.map(|shard| self.shards.tell(shard, NodesChanged))).await;
        }
        .boxed()
    }

    fn departed(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()> {
        async move {
            for session in sessions {
                let home = self.shards.index_of(&session);
                self.shards.tell(home, SessionLost(session)).await;
            }
        }
        .boxed()
    }
}

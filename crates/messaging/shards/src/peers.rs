//! Distributes messages from other nodes, and cluster events, to the actors that run accounts and to the service
//! router.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_delivery::{
    ClusterEventHandler, NodeId, PeerEnvelope, PeerMessage, RoutedPayload, SessionKey,
};
use rookery_stanza::{BareJid, Jid};

use crate::homes::AccountRouter;
use crate::shard::{
    AccountLeftNode, NodeDown, NodesChanged, PeerMessageBatch, ReportCrashedSession,
    SessionMovedAway, SessionMovedHere,
};

impl AccountRouter {
    /// Splits messages from another node into those for services (such as rooms), and one list for each account shard.
    fn partition(
        &self,
        messages: Vec<PeerEnvelope>,
    ) -> (Vec<PeerEnvelope>, Vec<Vec<PeerEnvelope>>) {
        let mut shards: Vec<Vec<PeerEnvelope>> =
            self.shards.all().iter().map(|_| Vec::new()).collect();
        let (router, mut services) = (self.shards.service_router.as_ref(), Vec::new());
        for envelope in messages {
            if router.is_some_and(|it| it.handles(&envelope.message)) {
                services.push(envelope);
            } else {
                self.assign_to_shards(envelope, &mut shards);
            }
        }
        (services, shards)
    }

    /// Assigns a peer message to the shard of its account. A message for several accounts is split among their shards.
    fn assign_to_shards(&self, mut envelope: PeerEnvelope, shards: &mut [Vec<PeerEnvelope>]) {
        let account = match &envelope.message {
            PeerMessage::Stanzas(RoutedPayload::One(stanza, _)) => stanza.to.as_ref(),
            PeerMessage::Stanzas(RoutedPayload::Many(_, to) | RoutedPayload::Probe(_, to))
                if to.len() < 2 =>
            {
                to.first()
            }
            PeerMessage::Stanzas(RoutedPayload::Many(_, to) | RoutedPayload::Probe(_, to)) => {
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
            // Nodes measure the latency between them with presence probes that have no recipients.
            // Spread these probes over the shards, so that they see the same queueing delays as
            // real messages.
            (None, PeerMessage::Stanzas(RoutedPayload::Probe(..))) => {
                usize::try_from(envelope.number % shards.len().max(1) as u64).ok()
            }
            (None, _) => None,
        };
        if let Some(shard) = index.and_then(|index| shards.get_mut(index)) {
            envelope.items = None;
            shard.push(envelope);
        }
    }

    fn spread(envelope: &PeerEnvelope, shards: &mut [Vec<PeerEnvelope>], parts: &[Vec<u32>]) {
        for (shard, items) in shards.iter_mut().zip(parts) {
            if items.is_empty() {
                continue;
            }
            let (message, _) = envelope.message.clone().split_off(items);
            shard.push(PeerEnvelope {
                message,
                permit: envelope.permit.clone(),
                number: envelope.number,
                items: Some(items.as_slice().into()),
            });
        }
    }
}

impl ClusterEventHandler for AccountRouter {
    fn receive(&self, from: NodeId, messages: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async move {
            let (services, shards) = self.partition(messages);
            if let Some(router) = &self.shards.service_router
                && !services.is_empty()
            {
                router.receive(from, services).await;
            }
            let shards = shards
                .into_iter()
                .enumerate()
                .filter(|(_, messages)| !messages.is_empty());
            let hand_in = |(index, messages)| {
                self.shards
                    .send_to_shard(index, PeerMessageBatch { from, messages })
            };
            join_all(shards.map(hand_in)).await;
        }
        .boxed()
    }

    fn node_down(&self, node: NodeId, unsettled: Vec<PeerEnvelope>) -> BoxFuture<'_, ()> {
        async move {
            let (services, shards) = self.partition(unsettled);
            if let Some(router) = &self.shards.service_router {
                router.node_down(node, services);
            }
            let shards = shards.into_iter();
            let tell = |(index, unsettled)| {
                self.shards
                    .send_to_shard(index, NodeDown { node, unsettled })
            };
            join_all(shards.enumerate().map(tell)).await;
        }
        .boxed()
    }

    fn session_arrived(&self, session: SessionKey, written: Bytes) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(&session.jid);
        self.shards
            .send_to_shard(
                home,
                SessionMovedHere {
                    session,
                    serialized: written,
                },
            )
            .boxed()
    }

    fn session_left(&self, session: SessionKey) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(&session.jid);
        self.shards
            .send_to_shard(home, SessionMovedAway(session))
            .boxed()
    }

    fn home_moved(&self, account: BareJid, epoch: u64) -> BoxFuture<'_, ()> {
        let home = self.shards.index_of(account.as_jid());
        self.shards
            .send_to_shard(home, AccountLeftNode { account, epoch })
            .boxed()
    }

    fn nodes_changed(&self) -> BoxFuture<'_, ()> {
        async {
            let shards = 0..self.shards.all().len();
            join_all(shards.map(|shard| self.shards.send_to_shard(shard, NodesChanged))).await;
        }
        .boxed()
    }

    fn sessions_lost(&self, sessions: Vec<Jid>) -> BoxFuture<'_, ()> {
        let nodes = self.shards.nodes.as_ref();
        if !sessions.is_empty() && nodes.is_some_and(|it| !it.is_any_serving()) {
            self.shards.has_outlived_peer.store(true, Ordering::Relaxed);
        }
        async move {
            for session in sessions {
                let home = self.shards.index_of(&session);
                self.shards
                    .send_to_shard(home, ReportCrashedSession(session))
                    .await;
            }
        }
        .boxed()
    }
}

//! Routes stanzas from services (rooms, pubsub, components, federation) to accounts, and bounces the stanzas that a
//! service did not get.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_accounts::messages;
use rookery_delivery::{
    FlowControlPermit, FullJidBindStatus, RejectedStanza, RoutedPayload, RoutedStanzas,
    ServiceStanza, ServiceStanzaSink, UnreachableReason,
};
use rookery_homes::ServiceRouterCallbacks;
use rookery_stanza::{
    Condition, Jid, MessageType, PresenceType, Stanza, StanzaDedupId, StanzaError, StanzaType,
};
use tokio::time::timeout;

use crate::homes::AccountRouter;
use crate::metrics::{FullQueueLabel, QueueKindLabel, RouterMetrics, RoutingOutcome};
use crate::shard::AccountWorkerAddresses;
use crate::shard::{FindSessionByJid, ShardStanzaBatch};
use rookery_accounts::{StanzaDestination, destination_of};

/// How often a session lookup checks whether this node has begun to drain, while the lookup waits
/// for saved sessions to be restored.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// One batch of stanzas for each shard (the actor that runs one thread's accounts), by shard index.
type StanzaBatchesByShard = Vec<Vec<RoutedStanzas>>;

// === impl AccountWorkerAddresses ===

impl AccountWorkerAddresses {
    /// Passes a stanza to the service of its domain, on the node that owns its recipient.
    pub(crate) fn send_to_service(
        &self,
        outward: ServiceStanza,
        metrics: &RouterMetrics,
    ) -> Result<(), Box<RejectedStanza>> {
        let messages = messages(outward.stanza.kind);
        metrics.in_flight.add(messages);
        let handed = match &self.service_router {
            Some(router) => router.send(outward),
            None => self.services.deliver(outward),
        };
        handed.inspect_err(|_| metrics.in_flight.add(-messages))
    }
}

// === impl AccountRouter ===

impl AccountRouter {
    /// Routes stanzas that come from no session, such as the final stanzas of an account that is being removed.
    pub async fn send_all(&self, stanzas: Vec<Stanza>) {
        let routed = stanzas.into_iter().map(|stanza| RoutedStanzas {
            content: RoutedPayload::One(stanza, None),
            permit: None,
        });
        if let Some(passing) = self.submit_with_backpressure(routed.collect()) {
            passing.await;
        }
    }

    /// Looks up the session that is bound to a full JID.
    async fn session_at(&self, client: Jid) -> FullJidBindStatus {
        if !matches!(
            destination_of(&client, &self.shards.hosts.get()),
            StanzaDestination::Account
        ) {
            return FullJidBindStatus::Unknown;
        }
        if let Some(nodes) = &self.shards.nodes {
            let mut sessions = nodes.sessions(&client.bare()).into_iter();
            let session = sessions.find(|(session, _)| client.is_bare() || session.jid == client);
            return match session {
                Some((session, _)) => FullJidBindStatus::Session(session.id),
                None if nodes.is_any_serving() => FullJidBindStatus::Unbound,
                None => FullJidBindStatus::Unknown,
            };
        }
        let Some(shard) = self.shards.of(&client) else {
            return FullJidBindStatus::Unknown;
        };
        match shard.send(FindSessionByJid(client)).await {
            Ok(session) => session.map_or(FullJidBindStatus::Unbound, FullJidBindStatus::Session),
            Err(_) => FullJidBindStatus::Unknown,
        }
    }

    /// Looks up the session of a full JID, once all nodes have restored their saved sessions.
    ///
    /// Gives up with `Unknown` if this node stops serving first. The room that asked could
    /// otherwise neither move to another node nor close.
    async fn session_after_restore(&self, client: Jid) -> FullJidBindStatus {
        if self.until_restored().await {
            self.session_at(client).await
        } else {
            FullJidBindStatus::Unknown
        }
    }

    /// Waits until no node may still restore saved sessions. Returns false if this node stops serving first.
    async fn until_restored(&self) -> bool {
        let mut restored = pin!(self.shards.restoring.read());
        while timeout(RESTORE_POLL_INTERVAL, &mut restored).await.is_err() {
            let nodes = self.shards.nodes.as_ref();
            if nodes.is_some_and(|nodes| !nodes.is_serving()) {
                return false;
            }
        }
        true
    }

    /// Whether a stanza could leave a record with a remote emoji JID, and the operator has turned those off.
    fn would_store_extended_jid(&self, stanza: &Stanza) -> bool {
        let Some(from) = stanza
            .from
            .as_ref()
            .filter(|it| it.has_extended_localpart())
        else {
            return false;
        };
        let hosts = self.shards.hosts.get();
        let to = stanza
            .to
            .as_ref()
            .filter(|to| hosts.get(to.domain()).is_some());
        let is_transient = to.is_some_and(|to| match stanza.kind {
            StanzaType::Message(kind) => {
                matches!(kind, MessageType::Groupchat | MessageType::Error)
            }
            StanzaType::Presence(kind) => matches!(
                kind,
                PresenceType::Available | PresenceType::Unavailable | PresenceType::Error
            ),
            StanzaType::Iq(kind) => to.is_full() || !kind.is_request(),
        });
        !is_transient
            && !hosts.is_local_domain(from.domain())
            && !self.config.get().remote_emoji_jids
    }

    /// Routes a stanza from a service to a shard or another service, or bounces it.
    fn route_inbound(
        &self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        permit: Option<&FlowControlPermit>,
        hops: &mut StanzaBatchesByShard,
    ) {
        let Some(to) = &stanza.to else {
            return self.metrics.settle(stanza.kind, RoutingOutcome::Dropped);
        };
        match destination_of(to, &self.shards.hosts.get()) {
            StanzaDestination::Account | StanzaDestination::Host(_) => {
                let home = self.shards.index_of(to);
                if let Some(hop) = hops.get_mut(home) {
                    hop.push(RoutedStanzas {
                        content: RoutedPayload::One(stanza, ingress),
                        permit: permit.cloned(),
                    });
                }
            }
            StanzaDestination::Component => {
                self.send_to_service(ServiceStanza::new(stanza, ingress, permit.cloned()), hops);
            }
            StanzaDestination::Remote => {
                let error = Condition::RemoteServerNotFound.into();
                self.bounce(&stanza, &error, permit, hops);
            }
        }
    }

    fn send_to_service(&self, outward: ServiceStanza, hops: &mut StanzaBatchesByShard) {
        if let Err(untaken) = self.shards.send_to_service(outward, &self.metrics) {
            let ServiceStanza { stanza, permit, .. } = untaken.service_stanza;
            self.bounce(&stanza, &untaken.why.error(), permit.as_ref(), hops);
        }
    }

    /// Returns a stanza to its sender with an error, unless it is one that is never answered with an error.
    fn bounce(
        &self,
        stanza: &Stanza,
        error: &StanzaError,
        permit: Option<&FlowControlPermit>,
        hops: &mut StanzaBatchesByShard,
    ) {
        let Some(reply) = stanza.error_reply(error) else {
            return self.metrics.settle(stanza.kind, RoutingOutcome::Dropped);
        };
        self.metrics.settle(stanza.kind, RoutingOutcome::Bounced);
        self.metrics
            .shared
            .count_error_reply(stanza.kind, error.condition);
        if let StanzaType::Message(_) = reply.kind {
            self.metrics.count_accepted();
        }
        self.route_inbound(reply, None, permit, hops);
    }

    /// Sends each shard its batch. Stanzas that a full mailbox refuses bounce to the component that sent them.
    fn send(&self, hops: StanzaBatchesByShard) {
        for (shard, hop) in self.shards.all().iter().zip(hops) {
            if hop.is_empty() {
                continue;
            }
            let waiting = self.metrics.waiting.of(QueueKindLabel::Shard);
            waiting.add(1);
            let hop = ShardStanzaBatch(hop);
            let messages = hop.messages();
            self.metrics.in_flight.add(messages);
            let Err(error) = shard.try_send(hop) else {
                continue;
            };
            waiting.add(-1);
            self.metrics.in_flight.add(-messages);
            self.metrics.rejected.of(FullQueueLabel::Shard).increment();
            let error_to_sender = Condition::ResourceConstraint.into();
            for RoutedStanzas {
                content, permit, ..
            } in error.into_inner().0
            {
                if let RoutedPayload::One(stanza, _) = content {
                    // `bounce` needs a list for errors to local accounts. It stays empty, because
                    // this error goes to a component.
                    let mut none = StanzaBatchesByShard::new();
                    self.bounce(&stanza, &error_to_sender, permit.as_ref(), &mut none);
                }
            }
        }
    }

    /// Sends each shard its batch, and waits until all shards have handled theirs.
    async fn send_and_wait(self, hops: StanzaBatchesByShard) {
        let sent = hops.into_iter().enumerate();
        let sent = sent.filter(|(_, hop)| !hop.is_empty());
        let tell = |(index, hop)| {
            let hop = ShardStanzaBatch(hop);
            self.metrics.in_flight.add(hop.messages());
            self.shards.send_to_shard(index, hop)
        };
        join_all(sent.map(tell)).await;
    }

    /// Offers each shard its batch, and returns the batches that full mailboxes rejected.
    fn offer_all(&self, hops: StanzaBatchesByShard) -> StanzaBatchesByShard {
        let mut refused = self.empty_batches();
        let offered = self.shards.all().iter().zip(hops).zip(&mut refused);
        for ((shard, hop), refused) in offered.filter(|((_, hop), _)| !hop.is_empty()) {
            let waiting = self.metrics.waiting.of(QueueKindLabel::Shard);
            waiting.add(1);
            let hop = ShardStanzaBatch(hop);
            let messages = hop.messages();
            self.metrics.in_flight.add(messages);
            if let Err(error) = shard.try_send(hop) {
                waiting.add(-1);
                self.metrics.in_flight.add(-messages);
                *refused = error.into_inner().0;
            }
        }
        refused
    }

    /// Routes a stanza with several recipients. Each worker thread gets one copy, with the list of
    /// the recipients whose accounts it runs.
    fn route_inbound_many(
        &self,
        stanza: &Stanza,
        to: Vec<Jid>,
        permit: Option<&FlowControlPermit>,
        hops: &mut StanzaBatchesByShard,
    ) {
        let mut homes: Vec<Vec<Jid>> = vec![Vec::new(); hops.len()];
        for to in to {
            if let StanzaDestination::Account = destination_of(&to, &self.shards.hosts.get())
                && let Some(home) = homes.get_mut(self.shards.index_of(&to))
            {
                home.push(to);
            } else {
                self.route_inbound(stanza.clone().with_to(to), None, permit, hops);
            }
        }
        for (hop, to) in hops.iter_mut().zip(homes) {
            if !to.is_empty() {
                hop.push(RoutedStanzas {
                    content: RoutedPayload::Many(stanza.clone(), to),
                    permit: permit.cloned(),
                });
            }
        }
    }

    fn empty_batches(&self) -> StanzaBatchesByShard {
        let shards = self.shards.all();
        shards.iter().map(|_| Vec::new()).collect()
    }
}

impl ServiceStanzaSink for AccountRouter {
    fn submit(&self, batch: Vec<(Stanza, Option<StanzaDedupId>)>, permit: FlowControlPermit) {
        let mut hops = self.empty_batches();
        for (stanza, ingress) in batch {
            if let StanzaType::Message(_) = stanza.kind {
                self.metrics.count_accepted();
            }
            if self.would_store_extended_jid(&stanza) {
                self.bounce(
                    &stanza,
                    &Condition::JidMalformed.into(),
                    Some(&permit),
                    &mut hops,
                );
            } else {
                self.route_inbound(stanza, ingress, Some(&permit), &mut hops);
            }
        }
        self.send(hops);
    }

    fn submit_with_backpressure(
        &self,
        batch: Vec<RoutedStanzas>,
    ) -> Option<BoxFuture<'static, ()>> {
        let mut hops = self.empty_batches();
        for routed in batch {
            (0..routed.messages()).for_each(|_| self.metrics.count_accepted());
            let permit = routed.permit;
            match routed.content {
                RoutedPayload::One(stanza, ingress) => {
                    self.route_inbound(stanza, ingress, permit.as_ref(), &mut hops);
                }
                RoutedPayload::Many(stanza, to) => {
                    self.route_inbound_many(&stanza, to, permit.as_ref(), &mut hops);
                }
                RoutedPayload::Probe(..) => {}
            }
        }
        let refused = self.offer_all(hops);
        let is_over = refused.iter().all(Vec::is_empty);
        (!is_over).then(|| self.clone().send_and_wait(refused).boxed())
    }

    fn bind_statuses(&self, clients: Vec<Jid>) -> BoxFuture<'static, Vec<FullJidBindStatus>> {
        let router = self.clone();
        async move {
            let mut bound = Vec::with_capacity(clients.len());
            for client in clients {
                let mut session = router.session_at(client.clone()).await;
                if session == FullJidBindStatus::Unbound {
                    session = router.session_after_restore(client).await;
                }
                bound.push(session);
            }
            bound
        }
        .boxed()
    }

    fn sessions_restored(&self) -> BoxFuture<'static, ()> {
        let router = self.clone();
        async move { router.until_restored().map(drop).await }.boxed()
    }

    fn written(&self, kind: StanzaType) {
        self.metrics.in_flight.add(-messages(kind));
        self.metrics.settle(kind, RoutingOutcome::Component);
    }

    fn has_rooms(&self, domain: &str) -> bool {
        self.shards.services.has_rooms(domain)
    }

    fn not_owner(&self, batch: Vec<ServiceStanza>) {
        if let Some(router) = &self.shards.service_router {
            router.not_owner(batch);
        }
    }

    fn returned(
        &self,
        batch: Vec<ServiceStanza>,
        why: UnreachableReason,
    ) -> BoxFuture<'static, ()> {
        let mut hops = self.empty_batches();
        let error = why.error();
        for ServiceStanza { stanza, permit, .. } in batch {
            self.metrics.in_flight.add(-messages(stanza.kind));
            self.bounce(&stanza, &error, permit.as_ref(), &mut hops);
        }
        self.clone().send_and_wait(hops).boxed()
    }
}

impl ServiceRouterCallbacks for AccountRouter {
    fn received(&self, kind: StanzaType) {
        if let StanzaType::Message(_) = kind {
            self.metrics.count_accepted();
            self.metrics.in_flight.add(1);
        }
    }

    fn forwarded(&self, kind: StanzaType) {
        self.metrics.in_flight.add(-messages(kind));
        self.metrics.settle(kind, RoutingOutcome::Node);
    }

    fn bounce(&self, refused: RejectedStanza) -> BoxFuture<'static, ()> {
        self.returned(vec![refused.service_stanza], refused.why)
    }
}

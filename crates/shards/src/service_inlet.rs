//! Routes stanzas from services to the shards, and bounces those that a service did not get.

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_accounts::messages;
use rookery_delivery::{
    BindStatus, Permit, RejectedStanza, Routed, ServiceInlet, ServiceStanza, Stanzas, Unreachable,
};
use rookery_homes::Accounting;
use rookery_stanza::{Condition, IngressId, Jid, Kind, Stanza, StanzaError};

use crate::homes::{Router, Shards};
use crate::metrics::{Mailbox, Metrics, Outcome, Queue};
use crate::shard::{Hop, SessionAt};
use rookery_accounts::{Destination, decide};

/// One batch of routed stanzas for each shard, by shard index.
type Hops = Vec<Vec<Routed>>;

// === impl Shards ===

impl Shards {
    /// Passes a stanza to the service of its domain, on the node that owns its recipient.
    pub(crate) fn send_to_service(
        &self,
        outward: ServiceStanza,
        metrics: &Metrics,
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

// === impl Router ===

impl Router {
    /// Routes stanzas that come from no session, such as the final stanzas of an account that is being removed.
    pub async fn send_all(&self, stanzas: Vec<Stanza>) {
        let routed = stanzas.into_iter().map(|stanza| Routed {
            content: Stanzas::One(stanza, None),
            permit: None,
        });
        if let Some(passing) = self.pass(routed.collect()) {
            passing.await;
        }
    }

    /// Looks up the session that is bound to a full JID.
    async fn session_at(&self, client: Jid) -> BindStatus {
        if !matches!(decide(&client, &self.hosts), Destination::Account) {
            return BindStatus::Unknown;
        }
        if let Some(nodes) = &self.shards.nodes {
            let mut sessions = nodes.sessions(&client.bare()).into_iter();
            let session = sessions.find(|(session, _)| session.jid == client);
            return match session {
                Some((session, _)) => BindStatus::Session(session.id),
                None if nodes.is_any_serving() => BindStatus::Nobody,
                None => BindStatus::Unknown,
            };
        }
        let Some(shard) = self.shards.of(&client) else {
            return BindStatus::Unknown;
        };
        match shard.send(SessionAt(client)).await {
            Ok(session) => session.map_or(BindStatus::Nobody, BindStatus::Session),
            Err(_) => BindStatus::Unknown,
        }
    }

    /// Routes a stanza from a service to a shard or another service, or bounces it.
    fn route_inbound(
        &self,
        stanza: Stanza,
        ingress: Option<IngressId>,
        permit: Option<&Permit>,
        hops: &mut Hops,
    ) {
        let Some(to) = &stanza.to else {
            return self.metrics.settle(stanza.kind, Outcome::Dropped);
        };
        match decide(to, &self.hosts) {
            Destination::Account | Destination::Host(_) => {
                let home = self.shards.index_of(to);
                if let Some(hop) = hops.get_mut(home) {
                    hop.push(Routed {
                        content: Stanzas::One(stanza, ingress),
                        permit: permit.cloned(),
                    });
                }
            }
            Destination::Component => {
                self.send_to_service(ServiceStanza::new(stanza, ingress, permit.cloned()), hops);
            }
            Destination::Remote => {
                let error = Condition::RemoteServerNotFound.into();
                self.bounce(&stanza, &error, permit, hops);
            }
        }
    }

    fn send_to_service(&self, outward: ServiceStanza, hops: &mut Hops) {
        if let Err(untaken) = self.shards.send_to_service(outward, &self.metrics) {
            let ServiceStanza { stanza, permit, .. } = untaken.outward;
            self.bounce(&stanza, &untaken.why.error(), permit.as_ref(), hops);
        }
    }

    /// Returns a stanza to its sender with an error, unless it is one that is never answered with an error.
    fn bounce(
        &self,
        stanza: &Stanza,
        error: &StanzaError,
        permit: Option<&Permit>,
        hops: &mut Hops,
    ) {
        let Some(reply) = stanza.error_reply(error) else {
            return self.metrics.settle(stanza.kind, Outcome::Dropped);
        };
        self.metrics.settle(stanza.kind, Outcome::Bounced);
        self.metrics.shared.answered(stanza.kind, error.condition);
        if let Kind::Message(_) = reply.kind {
            self.metrics.accept();
        }
        self.route_inbound(reply, None, permit, hops);
    }

    /// Sends each shard its batch. Stanzas that a full mailbox refuses bounce to the component that sent them.
    fn send(&self, hops: Hops) {
        for (shard, hop) in self.shards.all().iter().zip(hops) {
            if hop.is_empty() {
                continue;
            }
            let waiting = self.metrics.waiting.of(Mailbox::Shard);
            waiting.add(1);
            let hop = Hop(hop);
            let messages = hop.messages();
            self.metrics.in_flight.add(messages);
            let Err(error) = shard.try_send(hop) else {
                continue;
            };
            waiting.add(-1);
            self.metrics.in_flight.add(-messages);
            self.metrics.rejected.of(Queue::Shard).increment();
            let error_to_sender = Condition::ResourceConstraint.into();
            for Routed {
                content, permit, ..
            } in error.into_inner().0
            {
                if let Stanzas::One(stanza, _) = content {
                    // The sender is a component, so the error goes to no shard.
                    let mut none = Hops::new();
                    self.bounce(&stanza, &error_to_sender, permit.as_ref(), &mut none);
                }
            }
        }
    }

    /// Sends each shard its batch, and waits until all shards have handled theirs.
    async fn tell(self, hops: Hops) {
        let sent = hops.into_iter().enumerate();
        let sent = sent.filter(|(_, hop)| !hop.is_empty());
        let tell = |(index, hop)| {
            let hop = Hop(hop);
            self.metrics.in_flight.add(hop.messages());
            self.shards.tell(index, hop)
        };
        join_all(sent.map(tell)).await;
    }

    /// Offers each shard its batch, and returns the batches that full mailboxes rejected.
    fn offer_all(&self, hops: Hops) -> Hops {
        let mut refused = self.hops();
        let offered = self.shards.all().iter().zip(hops).zip(&mut refused);
        for ((shard, hop), refused) in offered.filter(|((_, hop), _)| !hop.is_empty()) {
            let waiting = self.metrics.waiting.of(Mailbox::Shard);
            waiting.add(1);
            let hop = Hop(hop);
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

    /// Routes a stanza with several recipients, once to each shard.
    fn route_inbound_many(
        &self,
        stanza: &Stanza,
        to: Vec<Jid>,
        permit: Option<&Permit>,
        hops: &mut Hops,
    ) {
        let mut homes: Vec<Vec<Jid>> = vec![Vec::new(); hops.len()];
        for to in to {
            if let Destination::Account = decide(&to, &self.hosts)
                && let Some(home) = homes.get_mut(self.shards.index_of(&to))
            {
                home.push(to);
            } else {
                self.route_inbound(stanza.clone().with_to(to), None, permit, hops);
            }
        }
        for (hop, to) in hops.iter_mut().zip(homes) {
            if !to.is_empty() {
                hop.push(Routed {
                    content: Stanzas::Many(stanza.clone(), to),
                    permit: permit.cloned(),
                });
            }
        }
    }

    fn hops(&self) -> Hops {
        let shards = self.shards.all();
        shards.iter().map(|_| Vec::new()).collect()
    }
}

impl ServiceInlet for Router {
    fn submit(&self, batch: Vec<(Stanza, Option<IngressId>)>, permit: Permit) {
        let mut hops = self.hops();
        for (stanza, ingress) in batch {
            if let Kind::Message(_) = stanza.kind {
                self.metrics.accept();
            }
            self.route_inbound(stanza, ingress, Some(&permit), &mut hops);
        }
        self.send(hops);
    }

    fn pass(&self, batch: Vec<Routed>) -> Option<BoxFuture<'static, ()>> {
        let mut hops = self.hops();
        for routed in batch {
            (0..routed.messages()).for_each(|_| self.metrics.accept());
            let permit = routed.permit;
            match routed.content {
                Stanzas::One(stanza, ingress) => {
                    self.route_inbound(stanza, ingress, permit.as_ref(), &mut hops);
                }
                Stanzas::Many(stanza, to) => {
                    self.route_inbound_many(&stanza, to, permit.as_ref(), &mut hops);
                }
                Stanzas::Probe(..) => {}
            }
        }
        let refused = self.offer_all(hops);
        let is_over = refused.iter().all(Vec::is_empty);
        (!is_over).then(|| self.clone().tell(refused).boxed())
    }

    fn bound(&self, clients: Vec<Jid>) -> BoxFuture<'static, Vec<BindStatus>> {
        let router = self.clone();
        async move {
            let mut bound = Vec::with_capacity(clients.len());
            for client in clients {
                let mut session = router.session_at(client.clone()).await;
                if session == BindStatus::Nobody {
                    drop(router.shards.restoring.read().await);
                    session = router.session_at(client).await;
                }
                bound.push(session);
            }
            bound
        }
        .boxed()
    }

    fn written(&self, kind: Kind) {
        self.metrics.in_flight.add(-messages(kind));
        self.metrics.settle(kind, Outcome::Component);
    }

    fn has_rooms(&self, domain: &str) -> bool {
        self.shards.services.has_rooms(domain)
    }

    fn not_owner(&self, batch: Vec<ServiceStanza>) {
        if let Some(router) = &self.shards.service_router {
            router.not_owner(batch);
        }
    }

    fn returned(&self, batch: Vec<ServiceStanza>, why: Unreachable) -> BoxFuture<'static, ()> {
        let mut hops = self.hops();
        let error = why.error();
        for ServiceStanza { stanza, permit, .. } in batch {
            self.metrics.in_flight.add(-messages(stanza.kind));
            self.bounce(&stanza, &error, permit.as_ref(), &mut hops);
        }
        self.clone().tell(hops).boxed()
    }
}

impl Accounting for Router {
    fn received(&self, kind: Kind) {
        if let Kind::Message(_) = kind {
            self.metrics.accept();
            self.metrics.in_flight.add(1);
        }
    }

    fn forwarded(&self, kind: Kind) {
        self.metrics.in_flight.add(-messages(kind));
        self.metrics.settle(kind, Outcome::Node);
    }

    fn bounce(&self, refused: RejectedStanza) -> BoxFuture<'static, ()> {
        self.returned(vec![refused.outward], refused.why)
    }
}

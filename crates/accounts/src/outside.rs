//! The way in for what components send, and back to senders for what they did not get.

use std::sync::Arc;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all};
use rookery_delivery::{
    Bound, Envelope, ForService, Nodes, NotTaken, PeerMessage, Permit, Routed, ServiceInlet,
    Stanzas, Unreachable,
};
use rookery_stanza::{BareJid, Condition, IngressId, Jid, Kind, Stanza, StanzaError};

use crate::account::messages;
use crate::decide::{Destination, decide};
use crate::held::Kept;
use crate::homes::{Router, Shards};
use crate::metrics::{Mailbox, Metrics, Outcome, Queue};
use crate::shard::{Hop, SessionAt, WatchWays};

/// For each shard, what is on its way there.
type Hops = Vec<Vec<Routed>>;

/// Whose stanza is for a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Origin {
    /// Somebody's on this node: the component may be connected to another one.
    Here,
    /// Another node's, which takes the component to be here.
    Elsewhere,
    /// Somebody's on this node, which a node had that fell, or which has waited for its turn.
    Fallen,
}

impl Shards {
    /// Hands a stanza to who serves its domain.
    pub(crate) fn hand_out(
        &self,
        outward: ForService,
        from: Origin,
        metrics: &Metrics,
    ) -> Result<(), Box<NotTaken>> {
        let to = outward.stanza.to.as_ref();
        let home = to.and_then(|to| self.services.home_of(to));
        let has_home = home.is_some();
        let kept = match (&self.nodes, home) {
            (Some(nodes), Some(home)) if from != Origin::Fallen => {
                self.keep(outward, (home, from), &**nodes)
            }
            _ => Kept::Passes(outward),
        };
        let outward = match kept {
            Kept::Passes(outward) => outward,
            Kept::Waits => {
                metrics.waiting.of(Mailbox::Service).add(1);
                return Ok(());
            }
            Kept::Refused(outward) => {
                metrics.rejected.of(Queue::Service).increment();
                let why = Unreachable::Unread;
                return Err(Box::new(NotTaken { outward, why }));
            }
        };
        let messages = messages(outward.stanza.kind);
        metrics.in_flight.add(messages);
        let Err(untaken) = self.services.deliver(outward) else {
            return Ok(());
        };
        metrics.in_flight.add(-messages);
        match (untaken.why, from) {
            // A home may have moved while the stanza was on its way here.
            (Unreachable::Absent, _) if has_home => self.post_out(untaken, metrics),
            (Unreachable::Absent, Origin::Here | Origin::Fallen) => self.post_out(untaken, metrics),
            _ => Err(untaken),
        }
    }

    /// Has a stanza wait that would overtake earlier ones for the same home.
    fn keep(
        &self,
        outward: ForService,
        (home, from): (BareJid, Origin),
        nodes: &dyn Nodes,
    ) -> Kept {
        let kept = if self.services.is_of_others(home.domain()) {
            let node = nodes.home(&home);
            self.ways.keep((home, from), node, outward)
        } else {
            Kept::Passes(outward)
        };
        match kept {
            Kept::Passes(outward) if from == Origin::Here => {
                return self.held.keep(outward, || nodes.is_any_falling());
            }
            Kept::Passes(_) => return kept,
            Kept::Waits | Kept::Refused(_) => {}
        }
        if self.ways.needs_watching()
            && let Some(first) = self.all().first()
            && first.try_send(WatchWays).is_err()
        {
            tracing::debug!("the first shard is busy, and releases what waits with its next tick");
        }
        kept
    }

    /// Posts a stanza to the node where who serves its domain is connected.
    fn post_out(&self, untaken: Box<NotTaken>, metrics: &Metrics) -> Result<(), Box<NotTaken>> {
        let to = untaken.outward.stanza.to.as_ref();
        let node = |nodes: &Arc<dyn Nodes>| {
            let to = to?;
            let node = match self.services.home_of(to) {
                Some(home) => nodes.home(&home),
                None => nodes.component(to.domain()),
            };
            Some((Arc::clone(nodes), node?))
        };
        let Some((nodes, node)) = self.nodes.as_ref().and_then(node) else {
            return Err(untaken);
        };
        let ForService {
            stanza,
            permit,
            ingress,
        } = untaken.outward;
        let kind = stanza.kind;
        let envelope = Envelope {
            permit,
            ..PeerMessage::Stanzas(Stanzas::One(stanza, ingress)).into()
        };
        let Err(back) = nodes.post(node, envelope) else {
            metrics.passed_on(Some((kind, 1)));
            return Ok(());
        };
        let Envelope {
            message: peer_message,
            permit,
            ..
        } = *back;
        let PeerMessage::Stanzas(Stanzas::One(stanza, ingress)) = peer_message else {
            return Ok(()); // The post gives back what it got.
        };
        let outward = ForService {
            stanza,
            permit,
            ingress,
        };
        let why = Unreachable::Unread;
        Err(Box::new(NotTaken { outward, why }))
    }
}

impl Router {
    /// Sends stanzas that no session has sent, such as the last ones of an account that is removed.
    pub async fn send_all(&self, stanzas: Vec<Stanza>) {
        let routed = stanzas.into_iter().map(|stanza| Routed {
            content: Stanzas::One(stanza, None),
            permit: None,
        });
        if let Some(passing) = self.pass(routed.collect()) {
            passing.await;
        }
    }

    /// Which session has a full JID.
    async fn session_at(&self, client: Jid) -> Bound {
        if !matches!(decide(&client, &self.hosts), Destination::Account) {
            return Bound::Unknown;
        }
        if let Some(nodes) = &self.shards.nodes {
            let mut sessions = nodes.sessions(&client.bare()).into_iter();
            let session = sessions.find(|(session, _)| session.jid == client);
            return session.map_or(Bound::Nobody, |(session, _)| Bound::Session(session.id));
        }
        let Some(shard) = self.shards.of(&client) else {
            return Bound::Unknown;
        };
        match shard.send(SessionAt(client)).await {
            Ok(session) => session.map_or(Bound::Nobody, Bound::Session),
            Err(_) => Bound::Unknown,
        }
    }

    /// Where a stanza from outside goes: to a home of ours, to another component, or back.
    fn pass_in(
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
                let outward = ForService {
                    stanza,
                    permit: permit.cloned(),
                    ingress,
                };
                self.hand_out(outward, Origin::Here, hops);
            }
            Destination::Remote => {
                let error = Condition::RemoteServerNotFound.into();
                self.bounce(&stanza, &error, permit, hops);
            }
        }
    }

    fn hand_out(&self, outward: ForService, from: Origin, hops: &mut Hops) {
        if let Err(untaken) = self.shards.hand_out(outward, from, &self.metrics) {
            let ForService { stanza, permit, .. } = untaken.outward;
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
        self.pass_in(reply, None, permit, hops);
    }

    /// Sends each shard its batch. What a full mailbox refuses goes back to the component.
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
                    // The sender is a component: nothing of this is for a shard.
                    let mut none = Hops::new();
                    self.bounce(&stanza, &error_to_sender, permit.as_ref(), &mut none);
                }
            }
        }
    }

    /// Sends each shard its batch, and waits until it is taken.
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

    /// Hands components what other nodes have for them. What one of them did not get when its node went finds another way.
    pub(crate) async fn hand_out_all(&self, peer_messages: Vec<(ForService, Origin)>) {
        let mut hops = self.hops();
        for (outward, from) in peer_messages {
            if let Kind::Message(_) = outward.stanza.kind {
                self.metrics.accept();
            }
            self.hand_out(outward, from, &mut hops);
        }
        self.clone().tell(hops).await;
    }

    /// Hands out what waited until what a fallen node had was on its way again.
    pub(crate) async fn release_held(&self) {
        loop {
            let waited = self.shards.held.take();
            if waited.is_empty() {
                return;
            }
            let count = i64::try_from(waited.len()).unwrap_or(i64::MAX);
            self.metrics.waiting.of(Mailbox::Service).add(-count);
            let mut hops = self.hops();
            for outward in waited {
                self.hand_out(outward, Origin::Fallen, &mut hops);
            }
            self.clone().tell(hops).await;
        }
    }

    /// Sends each shard its batch: what those did not take that have too much to do.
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

    /// The same for several: each home gets it once.
    fn pass_in_many(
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
                self.pass_in(stanza.clone().with_to(to), None, permit, hops);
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
            self.pass_in(stanza, ingress, Some(&permit), &mut hops);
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
                    self.pass_in(stanza, ingress, permit.as_ref(), &mut hops);
                }
                Stanzas::Many(stanza, to) => {
                    self.pass_in_many(&stanza, to, permit.as_ref(), &mut hops);
                }
                Stanzas::Probe(..) => {}
            }
        }
        let refused = self.offer_all(hops);
        let is_over = refused.iter().all(Vec::is_empty);
        (!is_over).then(|| self.clone().tell(refused).boxed())
    }

    fn bound(&self, clients: Vec<Jid>) -> BoxFuture<'static, Vec<Bound>> {
        let router = self.clone();
        async move {
            let mut bound = Vec::with_capacity(clients.len());
            for client in clients {
                bound.push(router.session_at(client).await);
            }
            bound
        }
        .boxed()
    }

    fn written(&self, kind: Kind) {
        self.metrics.in_flight.add(-messages(kind));
        self.metrics.settle(kind, Outcome::Component);
    }

    fn returned(&self, batch: Vec<ForService>, why: Unreachable) -> BoxFuture<'static, ()> {
        let mut hops = self.hops();
        let error = why.error();
        for ForService { stanza, permit, .. } in batch {
            self.metrics.in_flight.add(-messages(stanza.kind));
            self.bounce(&stanza, &error, permit.as_ref(), &mut hops);
        }
        self.clone().tell(hops).boxed()
    }
}

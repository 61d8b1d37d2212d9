//! The way to the components, for what the accounts of a shard send.

use std::sync::Arc;
use std::time::Instant;

use rookery_delivery::{ForService, Permit, Stanzas, Unreachable};
use rookery_stanza::{IngressId, PresenceType, Stanza};

use super::HomeShard;
use crate::account::messages;
use crate::metrics::Mailbox;
use crate::outside::Origin;

impl HomeShard {
    /// Hands a stanza to the component that serves its domain, or returns it to its sender.
    pub(super) fn hand_out(
        &mut self,
        stanza: Stanza,
        ingress: Option<IngressId>,
        permit: Option<&Permit>,
    ) {
        let permit = permit.cloned();
        let outward = ForService {
            stanza,
            permit,
            ingress,
        };
        self.hand_out_from(outward, Origin::Here);
    }

    fn hand_out_from(&mut self, outward: ForService, origin: Origin) {
        if let Err(untaken) = (self.shards).hand_out(outward, origin, &self.metrics) {
            let ForService { stanza, permit, .. } = untaken.outward;
            self.bounce(&stanza, &untaken.why.error(), permit.as_ref());
        }
    }

    /// Hands out what has waited for the next home of another server. Only the first shard does, which keeps it in order.
    pub(super) fn release_ways(&mut self) {
        let shards = Arc::clone(&self.shards);
        let is_due = self.index == 0 && shards.ways.is_watched();
        let Some(nodes) = shards.nodes.as_ref().filter(|_| is_due) else {
            return;
        };
        loop {
            let released = shards.ways.release(self.now, |domain| nodes.home(domain));
            if released.is_empty() {
                return;
            }
            for outward in released {
                self.metrics.waiting.of(Mailbox::Service).add(-1);
                self.hand_out_from(outward, Origin::Fallen);
            }
        }
    }

    /// Returns what components did not read in time.
    pub(super) fn take_back(&mut self, before: Instant) {
        // One shard is enough.
        if self.index > 0 {
            return;
        }
        for ForService { stanza, permit, .. } in self.shards.services.take_overdue(before) {
            self.metrics.in_flight.add(-messages(stanza.kind));
            self.bounce(&stanza, &Unreachable::Unread.error(), permit.as_ref());
        }
    }

    /// Hands to components what is for several of their addresses. A contact that is served by a component
    /// is asked for its presence by a stanza (RFC 6121 §4.3.1).
    pub(super) fn hand_out_all(&mut self, content: Stanzas, permit: Option<&Permit>) {
        let (stanza, to) = match content {
            Stanzas::One(stanza, ingress) => return self.hand_out(stanza, ingress, permit),
            Stanzas::Many(stanza, to) => (stanza, to),
            Stanzas::Probe(from, to) => {
                // RFC 6121 §4.3: from the bare JID.
                let probe = Stanza::presence(PresenceType::Probe);
                (probe.with_from(from.bare().to_jid()), to)
            }
        };
        for to in to {
            self.hand_out(stanza.clone().with_to(to), None, permit);
        }
    }
}

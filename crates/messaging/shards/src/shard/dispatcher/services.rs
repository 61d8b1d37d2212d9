//! Sends stanzas from accounts to services: rooms, pubsub, components and remote servers.

use rookery_accounts::messages;
use rookery_delivery::{FlowControlPermit, RoutedPayload, ServiceStanza, UnreachableReason};
use rookery_extension::NOTIFICATION_ID_PREFIX;
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaDedupId};

use super::StanzaDispatcher;

impl StanzaDispatcher {
    /// Passes a stanza to the service of its domain, or bounces it if the service rejects it.
    pub(super) fn send_to_service(
        &mut self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        permit: Option<&FlowControlPermit>,
    ) {
        if self.is_stopping && is_notification(&stanza) {
            return self.bounce(&stanza, &UnreachableReason::NotConnected.error(), permit);
        }
        let outward = ServiceStanza::new(stanza, ingress, permit.cloned());
        if let Err(untaken) = self.tasks.shards.send_to_service(outward, &self.metrics) {
            let ServiceStanza { stanza, permit, .. } = untaken.service_stanza;
            self.bounce(&stanza, &untaken.why.error(), permit.as_ref());
        }
    }

    /// Bounces the stanzas that have been queued too long for a component, a remote server or another service.
    pub(in crate::shard) fn bounce_overdue(&mut self) {
        // All shards share the services' queues, so only the first shard checks them.
        if self.tasks.index > 0 {
            return;
        }
        for ServiceStanza { stanza, permit, .. } in self.tasks.shards.services.take_overdue() {
            self.metrics.in_flight.add(-messages(stanza.kind));
            self.bounce(
                &stanza,
                &UnreachableReason::NotReading.error(),
                permit.as_ref(),
            );
        }
    }

    /// Sends a stanza to several recipients that are not local accounts, such as remote contacts. A
    /// presence probe is turned into a real stanza here (RFC 6121 §4.3.1); between local accounts
    /// it is only a pair of addresses.
    pub(super) fn fan_out_to_services(
        &mut self,
        content: RoutedPayload,
        permit: Option<&FlowControlPermit>,
    ) {
        let (stanza, to) = match content {
            RoutedPayload::One(stanza, ingress) => {
                return self.send_to_service(stanza, ingress, permit);
            }
            RoutedPayload::Many(stanza, to) => (stanza, to),
            RoutedPayload::Probe(from, to) => {
                // RFC 6121 §4.3: a presence probe is sent from the user's bare JID.
                let probe = Stanza::presence(PresenceType::Probe);
                (probe.with_from(from.bare().to_jid()), to)
            }
        };
        for to in to {
            self.send_to_service(stanza.clone().with_to(to), None, permit);
        }
    }
}

fn is_notification(stanza: &Stanza) -> bool {
    stanza.is_request()
        && stanza.from.as_ref().is_some_and(Jid::is_bare)
        && (stanza.id.as_deref()).is_some_and(|it| it.starts_with(NOTIFICATION_ID_PREFIX))
}

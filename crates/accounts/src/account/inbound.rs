//! Handles stanzas addressed to the account (RFC 6121 §8.5).

use rookery_extension::Verdict;
use rookery_stanza::{Condition, IqType, Jid, Kind, PresenceType, Stanza};
use rookery_storage::message_log::IngressId;

use super::effect::Step;
use super::input::{is_departure, is_from_foreign_client};
use super::subscription::removed_contact;
use super::{Account, Context};

impl Account {
    /// Whether the filters still pass an earlier stanza, whose sender may have been blocked since (XEP-0191 §3.3).
    pub(super) fn still_passes_filters(&self, stanza: &Stanza, cx: &Context<'_>) -> bool {
        let mut again = stanza.clone();
        let verdict = cx.rules.features.inbound(&mut again, self.view(cx));
        verdict == Verdict::Pass
    }

    /// Lets features learn what the clients of subscribers on other servers can do.
    fn follow_contact(&mut self, stanza: &Stanza, cx: &Context<'_>, step: &mut Step) {
        let is_of_interest = matches!(
            stanza.kind,
            Kind::Presence(PresenceType::Available | PresenceType::Unavailable)
                | Kind::Iq(IqType::Result)
        );
        let is_contact =
            |from: &Jid| !cx.rules.hosts.serve(from.domain()) && self.roster.is_subscriber(from);
        if is_of_interest
            && is_from_foreign_client(stanza)
            && stanza.from.as_ref().is_some_and(is_contact)
        {
            let orders = cx.rules.features.heard_from_contact(stanza, self.view(cx));
            self.run_orders(orders, None, cx, step);
        }
    }

    /// Filters and dispatches a stanza to the account's bare or full JID.
    pub(super) fn received(
        &mut self,
        mut stanza: Stanza,
        ingress: Option<IngressId>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        if self.jid.local().is_none() {
            return self.received_at_host(stanza, cx, step);
        }
        if let Some(contact) = removed_contact(&stanza, cx) {
            return self.contact_removed(&contact, stanza, cx, step);
        }
        if self.is_unanswerable(&stanza, cx) {
            return step.now().bounce(stanza, Condition::ServiceUnavailable);
        }
        if self.exists() {
            match cx.rules.features.inbound(&mut stanza, self.view(cx)) {
                Verdict::Pass => {}
                Verdict::Ignore => return step.now().ignore(&stanza),
                Verdict::Refuse(error) => return step.now().bounce(stanza, error),
            }
        }
        if let Some(resource) = stanza.from.as_ref().filter(|_| is_departure(&stanza)) {
            return self.departed(resource.clone(), cx, step);
        }
        self.follow_contact(&stanza, cx, step);
        match stanza.kind {
            Kind::Message(kind) => self.message(stanza, kind, ingress, cx, step),
            Kind::Iq(kind) => self.iq(stanza, kind, cx, step),
            Kind::Presence(PresenceType::Probe) => self.probe(&stanza, cx, step),
            Kind::Presence(
                PresenceType::Available | PresenceType::Unavailable | PresenceType::Error,
            ) => self.presence_received(&stanza, cx, step.now()),
            Kind::Presence(kind) => self.subscription_received(stanza, kind, cx, step),
        }
    }
}

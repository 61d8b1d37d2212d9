//! Handles stanzas addressed to the account (RFC 6121 §8.5).

use rookery_extension::{FilterVerdict, unwrap_privileged};
use rookery_stanza::payload::mucsub;
use rookery_stanza::payload::room_update::RoomUpdate;
use rookery_stanza::{Condition, IqType, Jid, PresenceType, Stanza, StanzaType};
use rookery_storage::message_log::StanzaDedupId;

use super::contacts::removed_contact;
use super::effect::AccountInputOutcome;
use super::events::MessageArrival;
use super::handover::is_handover;
use super::input::{is_departure, is_from_foreign_client};
use super::privileged_iq::is_privileged_answer;
use super::{Account, AccountInputContext};

impl Account {
    /// Passes presence and IQ results from a subscriber on another server to the features, which
    /// use them to discover the capabilities of the subscriber's client.
    fn follow_contact(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_of_interest = matches!(
            stanza.kind,
            StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable)
                | StanzaType::Iq(IqType::Result)
        );
        let is_contact = |from: &Jid| {
            !cx.env.hosts.is_local_domain(from.domain())
                && self.contacts.roster().is_subscriber(from)
        };
        if is_of_interest
            && is_from_foreign_client(stanza)
            && stanza.from.as_ref().is_some_and(is_contact)
        {
            let orders = cx
                .env
                .features
                .on_remote_contact_stanza(stanza, self.view(cx));
            self.run_orders(orders, None, cx, step);
        }
    }

    /// Filters and dispatches a stanza to the account's bare or full JID.
    pub(super) fn received(
        &mut self,
        mut stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let Some(unwrapped) = unwrap_privileged(&stanza, &cx.env.hosts) {
            return self.send_privileged(stanza, unwrapped, ingress, cx, step);
        }
        if is_privileged_answer(&stanza)
            && self.return_privileged_answer(&stanza, cx, step.next_effects())
        {
            return;
        }
        if self.jid.local().is_none() {
            return self.received_at_host(stanza, cx, step);
        }
        if is_handover(ingress) {
            return self.take_over(&stanza, cx, step);
        }
        if RoomUpdate::matches(&stanza) {
            return self.room_updated(&stanza, cx, step);
        }
        if !self.exists() && self.jid.as_jid().has_extended_localpart() {
            return step.next_effects().bounce(stanza, Condition::JidMalformed);
        }
        if let Some(contact) = removed_contact(&stanza, cx) {
            if self.with_contacts(cx, step, |it, step| {
                it.contact_removed(&contact, stanza, cx, step)
            }) {
                self.contacts().forget_removed(&contact, step);
            }
            return;
        }
        if self.is_unanswerable(&stanza, cx) {
            return step
                .next_effects()
                .bounce(stanza, Condition::ServiceUnavailable);
        }
        if self.exists() {
            match self.filter_inbound(&mut stanza, cx, step.next_effects()) {
                FilterVerdict::Pass => {}
                FilterVerdict::Ignore => return step.next_effects().ignore(&stanza),
                FilterVerdict::Refuse(error) => return step.next_effects().bounce(stanza, error),
            }
            if let Err(refusal) = self.check_stranger(&mut stanza, cx, step) {
                return self.refuse_stranger(stanza, refusal, cx, step);
            }
        }
        if mucsub::unwrap(&stanza).is_some_and(|(_, inner)| !self.still_passes_filters(&inner, cx))
        {
            return step.next_effects().drop_because(
                &stanza,
                "a filter stops the wrapped message",
                cx,
            );
        }
        if let Some(resource) = stanza.from.as_ref().filter(|_| is_departure(&stanza)) {
            self.note_lost_session(cx);
            return self.with_contacts(cx, step, |it, step| {
                it.announce_crashed_resource(resource.clone(), cx, step);
            });
        }
        self.follow_contact(&stanza, cx, step);
        self.dispatch_received(stanza, ingress, cx, step);
    }

    fn dispatch_received(
        &mut self,
        stanza: Stanza,
        ingress: Option<StanzaDedupId>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match stanza.kind {
            StanzaType::Message(kind) => {
                self.message(stanza, kind, MessageArrival::Routed(ingress), cx, step);
            }
            StanzaType::Iq(kind) => self.iq(stanza, kind, cx, step),
            StanzaType::Presence(PresenceType::Probe) => {
                self.with_contacts(cx, step, |it, step| it.probe(&stanza, cx, step));
            }
            StanzaType::Presence(
                PresenceType::Available | PresenceType::Unavailable | PresenceType::Error,
            ) => self
                .contacts()
                .presence_received(&stanza, cx, step.next_effects()),
            StanzaType::Presence(kind) => self.with_contacts(cx, step, |it, step| {
                it.subscription_received(stanza, kind, cx, step);
            }),
        }
    }
}

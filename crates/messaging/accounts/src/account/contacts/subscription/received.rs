//! Handles subscription stanzas from contacts (RFC 6121 §3.1.3, §3.1.6, §3.2.3, §3.3.3, §3.4.2).

use rookery_delivery::ExceededLimit;
use rookery_stanza::{BareJid, Condition, PresenceType, Stanza};
use rookery_storage::{RosterItem, RosterWrite};
use rookery_xml::Element;

use super::state::RosterSubscriptionState;
use super::{SubscriptionAction, is_visible, table, with_state};
use crate::account::AccountInputContext;
use crate::account::contacts::ContactHandler;
use crate::account::contacts::roster::blank;
use crate::account::durable;
use crate::account::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use crate::destination::{StanzaDestination, destination_of};
use crate::labels::RoutingOutcome;

/// Maximum size of a stored subscription request. For a larger one only the addresses are stored (RFC 6121 §3.1.3).
const MAX_REQUEST_BYTES: usize = 8 * 1024;

/// The namespace of `<shared/>`, which marks an approval that lasts only as long as a shared group.
const SHARED_GROUPS: &str = "urn:rookery:shared-groups:0";

/// The namespace of `<confirmation/>`, which marks the automatic answer to an `unsubscribe`.
const CONFIRMATION: &str = "urn:rookery:unsubscribe:0";

/// A subscription stanza from a contact, with the state transition that RFC 6121 Appendix A prescribes for it.
#[derive(Clone, Copy)]
struct ReceivedSubscription {
    action: SubscriptionAction,
    row: table::InboundTransition,
}

impl ContactHandler<'_> {
    /// Handles an inbound subscription stanza.
    pub(in crate::account) fn subscription_received(
        &mut self,
        stanza: Stanza,
        kind: PresenceType,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (Some(action), Some(from), true) = (
            SubscriptionAction::of(kind),
            &stanza.from,
            self.profile.existence.exists(),
        ) else {
            return step.next_effects().ignore(&stanza);
        };
        // Drop a stanza to a full JID that has no session, unless it is a subscription request
        // (RFC 6121 §8.5.3.2.2).
        let absent = stanza
            .to
            .as_ref()
            .is_some_and(|to| to.is_full() && self.sessions.at(to).is_none());
        if absent && action != SubscriptionAction::Subscribe {
            return step.next_effects().ignore(&stanza);
        }
        let contact = from.bare();
        let stanza = super::without_held(stanza)
            .with_from(contact.to_jid())
            .with_to(self.jid.to_jid()); // §3.1.3
        let before = self.state.roster.get(&contact);
        let state = RosterSubscriptionState::of(before.as_ref());
        let is_new = action == SubscriptionAction::Subscribe && !state.has_from();
        if is_new && self.can_list(before.as_ref(), cx) {
            let features = &cx.env.features;
            let asked = features.on_subscription_request(&stanza, self.view(cx));
            if let Some(orders) = asked {
                self.approve_invited(before, &stanza, &contact, cx, step);
                return self.orders.push((orders, None));
            }
        }
        let is_pre_approved = before.as_ref().is_some_and(|item| item.approved);
        if is_new && !is_pre_approved && self.state.roster.shared.is_subscriber(contact.as_str()) {
            return self.approve_for_group(before, &stanza, &contact, cx, step);
        }
        let mut row = table::received(state, action);
        if action == SubscriptionAction::Subscribed
            && state.is_pending_out()
            && stanza.has("shared", SHARED_GROUPS)
        {
            row.state = state.without_to();
        }
        if action == SubscriptionAction::Unsubscribed && stanza.has("confirmation", CONFIRMATION) {
            row = table::unsubscribe_confirmed(state);
        }
        if row.state == state {
            return self.unchanged(&stanza, &contact, row, cx, step.next_effects());
        }
        if action == SubscriptionAction::Subscribe && is_pre_approved {
            return self.approve(before, &stanza, &contact, cx, step);
        }
        let received = ReceivedSubscription { action, row };
        self.store_transition(stanza, contact, received, cx, step);
    }

    /// Stores the new state, and makes room for a request among the pending ones.
    fn store_transition(
        &mut self,
        stanza: Stanza,
        contact: BareJid,
        received: ReceivedSubscription,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (ReceivedSubscription { action, row }, before) =
            (received, self.state.roster.get(&contact));
        let mut evicted = Vec::new();
        if action == SubscriptionAction::Subscribe
            && self.state.roster.request_count() >= cx.env.config.get().subscription_requests
        {
            evicted = self.requests_to_evict(&contact, cx);
            if evicted.is_empty() {
                return step
                    .next_effects()
                    .over_limit(ExceededLimit::SubscriptionRequests, stanza);
            }
            step.next_effects()
                .push(AccountEffect::Limited(ExceededLimit::SubscriptionRequests));
        }
        let mut after = with_state(before.clone().unwrap_or_else(|| blank(contact)), row.state);
        if action == SubscriptionAction::Subscribe {
            after.pending_in = Some(request(&stanza));
        }
        let mut write = self.change(before.as_ref(), after, &stanza, received, cx);
        if let AccountStoreOperation::Roster(update) = &mut write.change {
            let evictions = evicted.into_iter().map(RosterWrite::RemoveUnlisted);
            update.writes.extend(evictions);
        }
        step.write(write);
    }

    /// Handles a subscription stanza that leaves the subscription state unchanged. A request from an existing
    /// subscriber is approved again (RFC 6121 §3.1.3, rule 2).
    fn unchanged(
        &self,
        stanza: &Stanza,
        contact: &BareJid,
        row: table::InboundTransition,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        match row.reply {
            Some(_) => {
                out.settled(stanza.kind, RoutingOutcome::Local);
                out.route(self.reply(PresenceType::Subscribed, stanza, contact));
                self.show_presence(contact.as_jid(), cx, out);
            }
            None => out.ignore(stanza),
        }
    }

    /// Answers a contact that has the subscription through a shared group (§3.1.3, rule 2), and deletes its earlier
    /// request. Neither side stores the subscription.
    fn approve_for_group(
        &mut self,
        before: Option<RosterItem>,
        stanza: &Stanza,
        contact: &BareJid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let mut then = AccountEffects::default();
        then.settled(stanza.kind, RoutingOutcome::Local);
        let reply = self.reply(PresenceType::Subscribed, stanza, contact);
        then.route(reply.with_payload(Element::new("shared", SHARED_GROUPS)));
        self.show_presence(contact.as_jid(), cx, &mut then);
        let Some(mut item) = before.filter(|it| it.pending_in.is_some()) else {
            return step.append(then);
        };
        item.pending_in = None;
        let update = if item.listed {
            self.state.roster.put(self.jid, item, None)
        } else {
            self.state.roster.forget(self.jid, contact)
        };
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
                .or_bounce(stanza.clone(), Condition::NotAllowed);
        write.on_success = then;
        step.write(write);
    }

    /// Approves a pre-approved request (§3.4.2).
    fn approve(
        &mut self,
        before: Option<RosterItem>,
        stanza: &Stanza,
        contact: &BareJid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let state = RosterSubscriptionState::of(before.as_ref()).with_from();
        let item = with_state(before.unwrap_or_else(|| blank(contact.clone())), state);
        let write = self.approved(item, stanza, cx);
        step.write(write);
    }

    /// Approves the request of a contact whom the user has invited, and subscribes in return (XEP-0379 §3.5).
    fn approve_invited(
        &mut self,
        before: Option<RosterItem>,
        stanza: &Stanza,
        contact: &BareJid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let state = RosterSubscriptionState::of(before.as_ref()).with_from();
        let asks = state == RosterSubscriptionState::From;
        let state = if asks {
            RosterSubscriptionState::FromPendingOut
        } else {
            state
        };
        let before = before.unwrap_or_else(|| blank(contact.clone()));
        let mut item = with_state(before, state);
        item.listed = true;
        let mut write = self.approved(item, stanza, cx);
        if asks {
            let request = Stanza::presence(PresenceType::Subscribe);
            let request = request.with_from(self.jid.to_jid());
            write.on_success.route(request.with_to(contact.to_jid()));
        }
        step.write(write);
    }

    /// Whether the contact is in the roster, or the roster has room for it.
    fn can_list(&self, before: Option<&RosterItem>, cx: &AccountInputContext<'_>) -> bool {
        before.is_some_and(|item| item.listed)
            || self.state.roster.listed_count() < cx.env.config.get().roster_items
    }

    /// Builds the store write that saves an approved subscription in the roster. Once it is
    /// durable, the contact gets `subscribed` and the user's presence.
    fn approved(
        &mut self,
        item: RosterItem,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
    ) -> StoreOperationWithEffects {
        let update = self
            .state
            .roster
            .put(self.jid, item.clone(), Some(self.next_version(cx)));
        let mut then = AccountEffects::default();
        then.settled(stanza.kind, RoutingOutcome::Local);
        then.route(self.reply(PresenceType::Subscribed, stanza, &item.jid));
        self.push_item(&item, &update, &mut then);
        self.greet_subscriber(item.jid.as_jid(), cx, &mut then);
        let write = StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
            .or_bounce(stanza.clone(), Condition::NotAllowed);
        StoreOperationWithEffects {
            on_success: then,
            ..write
        }
    }

    /// Stores a state change, then delivers the stanza, pushes the roster item and answers the contact.
    fn change(
        &mut self,
        before: Option<&RosterItem>,
        after: RosterItem,
        stanza: &Stanza,
        received: ReceivedSubscription,
        cx: &AccountInputContext<'_>,
    ) -> StoreOperationWithEffects {
        let ReceivedSubscription { action, row } = received;
        let mut then = AccountEffects::default();
        then.settled(stanza.kind, RoutingOutcome::Local);
        match action {
            _ if !row.deliver => {}
            SubscriptionAction::Subscribe => self.sessions.deliver_to_available(stanza, &mut then), // §3.1.3
            _ => self.sessions.deliver_to_interested(stanza, &mut then), // §3.1.6, §3.2.3, §3.3.3
        }
        let visible = is_visible(before, &after);
        let update = if after.listed || after.pending_in.is_some() {
            let version = visible.then(|| self.next_version(cx));
            self.state.roster.put(self.jid, after.clone(), version)
        } else {
            self.state.roster.forget(self.jid, &after.jid)
        };
        if visible {
            self.push_item(&after, &update, &mut then);
        }
        if action == SubscriptionAction::Unsubscribe
            && RosterSubscriptionState::of(before).has_from()
        {
            self.hide_presence(after.jid.as_jid(), &mut then);
            // Another server would take the answer (Appendix A.3.2) as the denial of its user's next request.
            if matches!(
                destination_of(after.jid.as_jid(), &cx.env.hosts),
                StanzaDestination::Account
            ) {
                let reply = self.reply(PresenceType::Unsubscribed, stanza, &after.jid);
                then.route(reply.with_payload(Element::new("confirmation", CONFIRMATION)));
            }
        }
        let write = StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
            .or_bounce(stanza.clone(), Condition::NotAllowed);
        StoreOperationWithEffects {
            on_success: then,
            ..write
        }
    }

    /// Builds the server's reply on behalf of the user.
    fn reply(&self, kind: PresenceType, stanza: &Stanza, contact: &BareJid) -> Stanza {
        let mut reply = Stanza::presence(kind)
            .with_from(self.jid.to_jid())
            .with_to(contact.to_jid());
        reply.id.clone_from(&stanza.id);
        reply
    }
}

/// Serialises a request for the store: the complete stanza (§3.1.3, rule 4).
fn request(stanza: &Stanza) -> Vec<u8> {
    if stanza.size() <= MAX_REQUEST_BYTES {
        return durable::write(stanza);
    }
    let mut bare = Stanza::presence(PresenceType::Subscribe);
    bare.from.clone_from(&stanza.from);
    bare.to.clone_from(&stanza.to);
    durable::write(&bare)
}

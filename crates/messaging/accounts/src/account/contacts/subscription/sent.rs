//! Handles subscription stanzas from the user (RFC 6121 §3.1.2, §3.1.5, §3.2.2, §3.3.2, §3.4.2).

use rookery_delivery::ExceededLimit;
use rookery_stanza::{BareJid, Condition, Jid, Stanza, StanzaType};
use rookery_storage::RosterItem;

use super::state::RosterSubscriptionState;
use super::{SubscriptionAction, is_visible, table, with_state};
use crate::account::AccountInputContext;
use crate::account::contacts::ContactHandler;
use crate::account::contacts::roster::blank;
use crate::account::effect::{
    AccountEffects, AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use crate::destination::{StanzaDestination, destination_of};
use crate::labels::RoutingOutcome;

impl ContactHandler<'_> {
    /// Handles an outbound subscription stanza. Without `may_route`, it changes only the user's own roster.
    pub(in crate::account) fn subscription_sent(
        &mut self,
        stanza: Stanza,
        to: &Jid,
        may_route: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let StanzaType::Presence(kind) = stanza.kind else {
            return step.next_effects().ignore(&stanza);
        };
        let Some(action) = SubscriptionAction::of(kind) else {
            return step.next_effects().ignore(&stanza);
        };
        let contact = to.bare();
        if contact == *self.jid {
            return step.next_effects().bounce(stanza, Condition::NotAllowed);
        }
        let before = self.state.roster.get(&contact);
        let state = RosterSubscriptionState::of(before.as_ref());
        let mut row = table::sent(state, action);
        row.route &= may_route;
        let after = after(before.clone(), contact, action, row);
        let newly_listed = after.listed && !before.as_ref().is_some_and(|item| item.listed);
        if newly_listed && self.state.roster.listed_count() >= cx.env.config.get().roster_items {
            return step
                .next_effects()
                .over_limit(ExceededLimit::RosterItems, stanza);
        }
        let mut then = self.forward_to_contact(&stanza, &after.jid, state, row, cx);
        // RFC 6121 §3.1.2: each request causes a roster push, also a repeated one.
        let is_request = action == SubscriptionAction::Subscribe && after.pending_out;
        if !is_request && before.as_ref().unwrap_or(&blank(after.jid.clone())) == &after {
            return step.append(then);
        }
        // RFC 6121 §3.2.2, rule 3: a denial causes a roster push even if the visible item does not change.
        let visible = is_request
            || is_visible(before.as_ref(), &after)
            || (after.listed && row.route && action == SubscriptionAction::Unsubscribed);
        let update = if after.listed || after.pending_in.is_some() {
            let version = visible.then(|| self.next_version(cx));
            self.state.roster.put(self.jid, after.clone(), version)
        } else {
            self.state.roster.forget(self.jid, &after.jid)
        };
        if visible {
            self.push_item(&after, &update, &mut then);
        }
        // RFC 6121 §3.1.5: after the approval and the roster push, send the new subscriber the user's current presence.
        if row.state.has_from() && !state.has_from() {
            self.greet_subscriber(after.jid.as_jid(), cx, &mut then);
        }
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
                .or_bounce(stanza, Condition::NotAllowed);
        write.on_success = then;
        step.write(write);
        self.record_pre_approval(before.as_ref(), &after, step);
    }

    /// Sends the stanza on to the contact, with both addresses bare (§3, implementation note; §3.1.2).
    fn forward_to_contact(
        &self,
        stanza: &Stanza,
        contact: &BareJid,
        state: RosterSubscriptionState,
        row: table::OutboundTransition,
        cx: &AccountInputContext<'_>,
    ) -> AccountEffects {
        let mut out = AccountEffects::default();
        let here = matches!(
            destination_of(contact.as_jid(), &cx.env.hosts),
            StanzaDestination::Account | StanzaDestination::Component
        );
        if !row.route || !here {
            out.settled(stanza.kind, RoutingOutcome::Local);
            return out;
        }
        // RFC 6121 §3.2.2: send unavailable presence first, while the contact is still a subscriber.
        if state.has_from() && !row.state.has_from() {
            self.hide_presence(contact.as_jid(), &mut out);
        }
        let stanza = stanza.clone().with_from(self.jid.to_jid());
        out.route(stanza.with_to(contact.to_jid()));
        out
    }
}

/// Returns the contact's roster item as it is after the user's subscription stanza.
fn after(
    before: Option<RosterItem>,
    contact: BareJid,
    action: SubscriptionAction,
    row: table::OutboundTransition,
) -> RosterItem {
    let mut item = with_state(before.unwrap_or_else(|| blank(contact)), row.state);
    match action {
        SubscriptionAction::Subscribe => item.listed = true,
        SubscriptionAction::Subscribed => {
            item.listed |= row.route || row.is_pre_approval;
            item.approved |= row.is_pre_approval;
        }
        SubscriptionAction::Unsubscribe => {}
        SubscriptionAction::Unsubscribed => item.approved = false,
    }
    item
}

//! Roster get, set and push (RFC 6121 §2.1.3 to §2.6).

use rookery_delivery::ExceededLimit;
use rookery_stanza::{BareJid, Condition, IqType, PresenceType, Stanza, StanzaType, ns};
use rookery_storage::{RosterItem, RosterUpdate, Subscription};
use rookery_xml::Element;

use super::item::{self, RosterSet, RosterSetItem};
use super::{RosterChange, blank, has_from, has_to, version};
use crate::account::AccountInputContext;
use crate::account::contacts::ContactHandler;
use crate::account::effect::{
    AccountEffects, AccountInputOutcome, AccountStoreOperation, StoreOperationWithEffects,
};
use crate::destination::{StanzaDestination, destination_of};

impl ContactHandler<'_> {
    /// Handles a roster get or set.
    pub(in crate::account) fn roster_request(
        &mut self,
        request: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Ok(Some(query)) = request.child("query", ns::ROSTER) else {
            return step.next_effects().bounce(request, Condition::BadRequest);
        };
        if request.kind == StanzaType::Iq(IqType::Get) {
            return self.roster_get(request, &query, step.next_effects());
        }
        match item::parse_set(&query, &cx.env.config.get()) {
            Ok(RosterSet::Put(contact)) => {
                let state = self.granted(&request, &query, &contact.jid);
                self.roster_put(request, contact, state, cx, step);
            }
            Ok(RosterSet::Remove(jid)) => self.roster_remove(request, &jid, cx, step),
            Err(error) => step.next_effects().bounce(request, error),
        }
    }

    /// Answers a roster get (§2.1.4, §2.2, §2.6.3).
    fn roster_get(&mut self, request: Stanza, query: &Element, out: &mut AccountEffects) {
        // RFC 6121 §2.1.3 forbids items in a roster get. Other children, such as <annotate/> (XEP-0405), are ignored.
        if query.child("item", ns::ROSTER).is_some() {
            return out.bounce(request, Condition::BadRequest);
        }
        let groups = self.state.roster.shared.version();
        if let Some(session) = request
            .from
            .as_ref()
            .and_then(|from| self.sessions.at_mut(from))
        {
            session.interested = true;
            session.groups_version = groups;
        }
        let changes = query
            .attribute("ver")
            .and_then(|version| self.state.roster.changes_since(version));
        let Some(changes) = changes else {
            let items = self
                .state
                .roster
                .merged_items()
                .map(|it| item::to_element(&it));
            let whole = item::query(version::format(self.state.roster.version(), groups), items);
            return self.sessions.respond(&request, Some(whole), out);
        };
        let interim: Vec<Element> = changes
            .iter()
            .map(|change| {
                let (jid, stored) = match change {
                    RosterChange::Put(contact) => (contact.to_bare_jid(), Some(contact.to_item())),
                    RosterChange::Removed(tombstone) => (tombstone.jid.clone(), None),
                };
                let element =
                    item::to_push(&jid, self.state.roster.shared.merge(&jid, stored).as_ref());
                item::query(version::format(change.version(), groups), [element])
            })
            .collect();
        self.sessions.respond(&request, None, out);
        for query in interim {
            let push = self
                .iq_ids
                .assign(Stanza::iq(IqType::Set, "").with_payload(query));
            if let Some(from) = &request.from
                && let Some(session) = self.sessions.at_mut(from)
            {
                session.deliver(push.with_to(from.clone()), out);
            }
        }
    }

    /// Adds or updates a contact (§2.3, §2.4).
    fn roster_put(
        &mut self,
        request: Stanza,
        mut contact: RosterSetItem,
        state: Option<Subscription>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let known = self.state.roster.get(&contact.jid);
        if state.is_none() {
            let own_name = known.as_ref().and_then(|it| it.name.as_ref());
            self.state.roster.shared.unmerge(&mut contact, own_name);
        }
        let RosterSetItem { jid, name, groups } = contact;
        if jid == *self.jid {
            return step.next_effects().bounce(request, Condition::NotAllowed); // §2.3.3, the last note
        }
        if !known.as_ref().is_some_and(|item| item.listed)
            && self.state.roster.listed_count() >= cx.env.config.get().roster_items
        {
            return step
                .next_effects()
                .over_limit(ExceededLimit::RosterItems, request);
        }
        let before = known.unwrap_or_else(|| blank(jid));
        let item = RosterItem {
            name,
            groups,
            listed: true,
            subscription: state.unwrap_or(before.subscription),
            pending_out: before.pending_out && !state.is_some_and(has_to),
            pending_in: before.pending_in.filter(|_| !state.is_some_and(has_from)),
            ..before
        };
        let bytes = self
            .state
            .roster
            .text_bytes(&item.jid)
            .saturating_add(item::text_bytes(&item));
        if bytes > cx.env.config.get().roster_bytes {
            return step
                .next_effects()
                .over_limit(ExceededLimit::RosterBytes, request);
        }
        let update = self
            .state
            .roster
            .put(self.jid, item.clone(), Some(self.next_version(cx)));
        let mut then = AccountEffects::default();
        self.push_item(&item, &update, &mut then);
        self.sessions.respond(&request, None, &mut then);
        if has_from(before.subscription) && !has_from(item.subscription) {
            self.hide_presence(item.jid.as_jid(), &mut then);
        }
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
                .or_bounce(request, Condition::NotAllowed);
        write.on_success = then;
        step.write(write);
    }

    /// Removes a contact, with all subscriptions and requests in both directions (§2.5).
    fn roster_remove(
        &mut self,
        request: Stanza,
        jid: &BareJid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(item) = self.state.roster.listed(jid) else {
            if self.state.roster.shared.has_contact(jid.as_str()) {
                // As on ejabberd, the request succeeds and the contact comes back.
                self.sessions.respond(&request, None, step.next_effects());
                return self.push(jid, None, self.state.roster.version(), step.next_effects());
            }
            return step.next_effects().bounce(request, Condition::ItemNotFound); // §2.5.3
        };
        let update = self
            .state
            .roster
            .remove(self.jid, jid, self.next_version(cx));
        let mut then = AccountEffects::default();
        self.push(jid, None, update.version, &mut then);
        self.sessions.respond(&request, None, &mut then);
        if let StanzaDestination::Account | StanzaDestination::Component =
            destination_of(jid.as_jid(), &cx.env.hosts)
        {
            self.end_subscriptions(&item, cx, &mut then);
        }
        let mut write =
            StoreOperationWithEffects::new(AccountStoreOperation::Roster(Box::new(update)))
                .or_bounce(request, Condition::NotAllowed);
        write.on_success = then;
        step.write(write);
        self.record_pre_approval(Some(&item), &blank(item.jid.clone()), step);
        let forgotten = cx.env.features.on_contact_removed(jid, self.view(cx));
        self.orders.push((forgotten, None));
    }

    /// Ends the subscriptions with a removed contact (§2.5.2).
    ///
    /// A blocked contact gets the cancellations too, or its presence could reach a later owner of this account's name.
    /// It gets no unavailable presence, which would reveal the online resources (XEP-0191 §3.3).
    fn end_subscriptions(
        &self,
        item: &RosterItem,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let tell = |kind: PresenceType| {
            Stanza::presence(kind)
                .with_from(self.jid.to_jid())
                .with_to(item.jid.to_jid())
        };
        if has_to(item.subscription) || item.pending_out {
            out.route(tell(PresenceType::Unsubscribe));
        }
        let contact = item.jid.as_jid();
        if has_from(item.subscription) && cx.env.features.shares_presence(contact, self.view(cx)) {
            self.hide_presence(contact, out);
        }
        if has_from(item.subscription) || item.pending_in.is_some() {
            out.route(tell(PresenceType::Unsubscribed));
        }
    }

    /// Pushes a changed item to all interested resources (§2.1.6).
    pub(in crate::account::contacts) fn push_item(
        &mut self,
        item: &RosterItem,
        update: &RosterUpdate,
        out: &mut AccountEffects,
    ) {
        self.push(&item.jid, Some(item.clone()), update.version, out);
    }

    fn push(
        &mut self,
        jid: &BareJid,
        stored: Option<RosterItem>,
        version: u64,
        out: &mut AccountEffects,
    ) {
        let item = item::to_push(jid, self.state.roster.shared.merge(jid, stored).as_ref());
        self.push_element(&item, version, true, out);
    }

    pub(super) fn push_element(
        &mut self,
        item: &Element,
        version: u64,
        includes_detached: bool,
        out: &mut AccountEffects,
    ) {
        if !self.sessions.iter_mut().any(|session| session.interested) {
            return;
        }
        let push = self.iq_ids.assign(Stanza::iq(IqType::Set, ""));
        for session in self
            .sessions
            .iter_mut()
            .filter(|it| it.interested && (includes_detached || !it.detached))
        {
            let query = item::query(
                version::format(version, session.groups_version),
                [item.clone()],
            );
            session.deliver(
                push.clone()
                    .with_payload(query)
                    .with_to(session.key.jid.clone()),
                out,
            );
        }
    }
}

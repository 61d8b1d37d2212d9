//! Executes the actions that features request from the account's home.

use std::collections::BTreeSet;

use rookery_extension::{AccountView, ClientQuery, Order, Outcome, Verdict};
use rookery_stanza::{Condition, IqType, Jid, Kind, PresenceType, Stanza, StanzaError, ns};
use rookery_storage::Fence;
use rookery_xml::Element;

use super::effect::{Change, Effect, Effects, Step, Write};
use super::session::Session;
use super::{Account, Context};

impl Account {
    /// The account, as features see it.
    pub(super) fn view(&self, cx: &Context<'_>) -> AccountView<'_> {
        AccountView {
            jid: &self.jid,
            fence: Fence::at(self.epoch()),
            kept: &self.kept,
            roster: &self.roster,
            sessions: &self.sessions,
            available: self.sessions.available().next().is_some(),
            now: cx.now,
        }
    }

    /// Sends a feature's stanza. A subscription request is handled as if a client had sent it.
    fn send(&mut self, stanza: Stanza, cx: &Context<'_>, step: &mut Step) {
        match (stanza.kind, stanza.to.clone()) {
            (_, Some(to)) if !self.may_send_to(&to, cx) => return,
            (Kind::Presence(kind @ PresenceType::Subscribe), Some(to)) => {
                return self.subscription_sent(stanza, kind, &to, cx, step);
            }
            (Kind::Message(_), _) => step.now().push(Effect::Accepted),
            _ => {}
        }
        step.now().route(stanza);
    }

    /// Removes the recipients to whom the account may not send this stanza, such as those it has blocked
    /// (XEP-0191 §3.3).
    fn retain_allowed(&self, stanza: &Stanza, recipients: &mut Vec<Jid>, cx: &Context<'_>) {
        let mut copy = stanza.clone();
        recipients.retain(|to| {
            copy.to = Some(to.clone());
            self.may_send_to(to, cx)
                && cx.rules.features.outbound(&mut copy, self.view(cx)) == Verdict::Pass
        });
    }

    /// Sends the answer to a request that needed the store, and executes the actions that its feature requested.
    pub(super) fn finish_request(
        &mut self,
        request: Stanza,
        outcome: Outcome,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let from = request.from.clone();
        let Outcome {
            answer,
            before,
            after,
        } = outcome;
        self.run_orders(before, from.as_ref(), cx, step);
        match answer {
            Ok(payload) if from.as_ref().is_some_and(|from| self.is_own(from)) => {
                self.respond(&request, payload, step.now());
            }
            answer => step.now().answer(request, answer),
        }
        self.run_orders(after, from.as_ref(), cx, step);
    }

    /// Executes, in sequence, the actions that features have requested. `asker` is the sender of the request that
    /// caused them.
    pub(super) fn run_orders(
        &mut self,
        orders: Vec<Order>,
        asker: Option<&Jid>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        for order in orders {
            match order {
                Order::Keep(keep) => self.kept.apply(keep),
                Order::KeepForSession(keep) => {
                    if let Some(session) = asker.and_then(|asker| self.sessions.at_mut(asker)) {
                        session.dialogue().keep(keep);
                    }
                }
                Order::Store(update) => step.write(Write::new(Change::Data(update))),
                Order::Follow(topic) => {
                    if let Some(session) = asker.and_then(|asker| self.sessions.at_mut(asker)) {
                        session.dialogue().follow(topic);
                    }
                }
                Order::Unfollow(topic) => {
                    if let Some(session) = asker.and_then(|asker| self.sessions.at_mut(asker)) {
                        session.unfollow(topic);
                    }
                }
                Order::Push { topic, payload } => {
                    self.push_to(payload, |session| session.follows(topic), step.now());
                }
                Order::PushToAll(payload) => self.push_to(payload, |_| true, step.now()),
                Order::Tell(session, stanza) => {
                    if let Some(session) = self.sessions.at_mut(&session) {
                        session.give(stanza, step.now());
                    }
                }
                Order::Hide(from) => self.hide_from(&from, step.now()),
                Order::Show(to) => self.show_to(&to, cx, step.now()),
                Order::Ask(question) => self.ask_client(question, step.now()),
                Order::Send(stanza) => self.send(stanza, cx, step),
                Order::SendToMany(stanza, mut to) => {
                    self.retain_allowed(&stanza, &mut to, cx);
                    send_to_many(stanza, to, step.now());
                }
                Order::Learned(session, features) => {
                    let features = cx
                        .rules
                        .features
                        .learned(&session, &features, self.view(cx));
                    self.run_orders(features, Some(&session), cx, step);
                }
                Order::Displayed(chat, row) => self.owed.displayed(&chat, row),
                Order::Removed(rows, bytes) => self.removed(&rows, bytes),
                Order::End(reason) => step.now().push(Effect::End(reason)),
                Order::EndSession(jid, reason) => {
                    if let Some(session) = self.session_at(&jid) {
                        self.displace(session, reason, step.now());
                    }
                }
                Order::EndOthers(reason) => self.end_others(asker, reason, step.now()),
                Order::EndClient(client, reason) => {
                    self.end_client(client, None, reason, step.now());
                }
            }
        }
    }

    /// Sends an IQ set to every matching session.
    fn push_to(
        &mut self,
        payload: Element,
        is_meant: impl Fn(&Session) -> bool,
        out: &mut Effects,
    ) {
        let push = self.push_id(Stanza::iq(IqType::Set, "").with_payload(payload));
        let push = push.with_from(self.jid.to_jid());
        for session in self.sessions.iter_mut().filter(|session| is_meant(session)) {
            session.give(push.clone().with_to(session.key.jid.clone()), out);
        }
    }

    /// Queries the client of a session, unless the same query is still unanswered. The reply is addressed to the
    /// account.
    fn ask_client(&mut self, question: ClientQuery, out: &mut Effects) {
        let ClientQuery {
            session,
            payload,
            tag,
        } = question;
        let request = self.push_id(Stanza::iq(IqType::Get, "").with_payload(payload));
        let Some(session) = self.sessions.at_mut(&session) else {
            return;
        };
        if session.dialogue().is_asked(&tag) {
            return;
        }
        let id = request.id.clone().unwrap_or_default();
        session.dialogue().asked(id, tag);
        let request = request.with_from(self.jid.to_jid());
        session.give(request.with_to(session.key.jid.clone()), out);
    }

    /// Handles a reply to a request of the server. Replies to feature queries are passed on; replies to pushes are
    /// ignored.
    pub(super) fn answered(&mut self, stanza: Stanza, cx: &Context<'_>, step: &mut Step) {
        step.now().ignore(&stanza);
        let (Some(from), Some(id)) = (&stanza.from, &stanza.id) else {
            return;
        };
        if !self.is_own(from) {
            return self.answered_from_outside(&stanza, (from, id), cx, step);
        }
        let session = self.sessions.at_mut(from);
        let Some(tag) = session.and_then(|session| session.answered(id)) else {
            return;
        };
        let answer = match stanza.kind {
            Kind::Iq(IqType::Result) => Ok(stanza
                .children()
                .ok()
                .and_then(|children| children.into_iter().next())),
            _ => Err(match stanza.child("error", ns::CLIENT) {
                Ok(Some(error)) => StanzaError::parse(&error),
                _ => Condition::UndefinedCondition.into(),
            }),
        };
        let view = self.view(cx);
        let orders = cx.rules.features.answered(from, &tag, &answer, view);
        self.run_orders(orders, Some(from), cx, step);
    }

    /// Sends unavailable presence for every available resource to the presence recipients that match `items`.
    fn hide_from(&mut self, items: &[Jid], out: &mut Effects) {
        let subscribers = self.named_subscribers(items);
        for session in self.sessions.iter_mut() {
            let shared = session.unshare_matching(|jid| items.iter().any(|item| names(item, jid)));
            let hidden = subscribers.iter().filter(|_| session.presence.is_some());
            let to: BTreeSet<Jid> = hidden.cloned().chain(shared).collect();
            for to in to {
                let gone = Stanza::presence(PresenceType::Unavailable);
                out.route(gone.with_from(session.key.jid.clone()).with_to(to));
            }
        }
    }

    /// Sends the presence of every available resource to the subscribers that match `items`.
    fn show_to(&mut self, items: &[Jid], cx: &Context<'_>, out: &mut Effects) {
        for to in self.named_subscribers(items) {
            if cx.rules.features.shares_presence(&to, self.view(cx)) {
                self.show_presence(&to, cx, out);
            }
        }
    }

    /// The subscribers that match `items`. An item with a resource yields only that full JID.
    fn named_subscribers(&self, items: &[Jid]) -> BTreeSet<Jid> {
        let mut named = BTreeSet::new();
        for subscriber in self.roster.subscribers() {
            for item in items {
                if names(item, &subscriber) {
                    named.insert(subscriber.clone());
                } else if item.bare_str() == subscriber.as_str() {
                    named.insert(item.clone());
                }
            }
        }
        named
    }
}

/// Sends a message or presence to each of these addresses.
fn send_to_many(stanza: Stanza, to: Vec<Jid>, out: &mut Effects) {
    if to.is_empty() {
        return;
    }
    if let Kind::Message(_) = stanza.kind {
        for _ in &to {
            out.push(Effect::Accepted);
        }
    }
    out.push(Effect::FanOut { stanza, to });
}

/// Whether an item matches an address by full JID, bare JID or domain (XEP-0191 §6).
fn names(item: &Jid, jid: &Jid) -> bool {
    item.domain() == jid.domain()
        && (item.local().is_none() || item.local() == jid.local())
        && (item.resource().is_none() || item.resource() == jid.resource())
}

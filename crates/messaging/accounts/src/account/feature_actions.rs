//! Executes the actions that features request for an account, such as sending a stanza or ending a session.

use rookery_extension::{FeatureAction, FilterVerdict, IqAnswerWithActions, IqToClient};
use rookery_stanza::{Condition, IqType, Jid, PresenceType, Stanza, StanzaError, StanzaType, ns};

use rookery_xml::Element;

use super::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation,
    StoreOperationWithEffects,
};
use super::session::AccountSession;
use super::{Account, AccountInputContext};

impl Account {
    /// Sends a feature's stanza. A subscription request is handled as if a client had sent it.
    fn send(
        &mut self,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match (stanza.kind, stanza.to.clone()) {
            (_, Some(to)) if !self.may_send_to(&to, cx) => return,
            (StanzaType::Presence(PresenceType::Subscribe), Some(to)) => {
                return self
                    .contacts()
                    .subscription_sent(stanza, &to, true, cx, step);
            }
            (StanzaType::Message(_), _) => step.next_effects().push(AccountEffect::Accepted),
            _ => {}
        }
        step.next_effects().route(stanza);
    }

    /// Removes the recipients to whom the account may not send this stanza, such as those it has blocked
    /// (XEP-0191 §3.3).
    fn retain_allowed(
        &self,
        stanza: &Stanza,
        recipients: &mut Vec<Jid>,
        cx: &AccountInputContext<'_>,
    ) {
        let mut copy = stanza.clone();
        recipients.retain(|to| {
            copy.to = Some(to.clone());
            self.may_send_to(to, cx)
                && cx.env.features.outbound(&mut copy, self.view(cx)) == FilterVerdict::Pass
        });
    }

    /// Sends the answer to a request that needed the store, and executes the actions that its feature requested.
    pub(super) fn finish_request(
        &mut self,
        request: Stanza,
        outcome: IqAnswerWithActions,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let from = request.from.clone();
        let IqAnswerWithActions {
            answer,
            before,
            after,
        } = outcome;
        let was_phone = from.as_ref().is_some_and(|it| self.is_phone(it, cx));
        self.run_orders(before, from.as_ref(), cx, step);
        if let Some(session) = from.as_ref().and_then(|it| self.sessions.at(it))
            && self.is_phone(&session.key.jid, cx) != was_phone
        {
            session.follow_rooms(!was_phone, cx, step);
        }
        match answer {
            Ok(payload) if from.as_ref().is_some_and(|from| self.is_own(from)) => {
                self.sessions
                    .respond(&request, payload, step.next_effects());
            }
            answer => step.next_effects().answer(request, answer),
        }
        self.run_orders(after, from.as_ref(), cx, step);
    }

    /// Executes, in sequence, the actions that features have requested. `asker` is the sender of the request that
    /// caused them.
    pub(super) fn run_orders(
        &mut self,
        orders: Vec<FeatureAction>,
        asker: Option<&Jid>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        for order in orders {
            self.run_order(order, asker, cx, step);
        }
    }

    fn run_order(
        &mut self,
        order: FeatureAction,
        asker: Option<&Jid>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let out = step.next_effects();
        match order {
            FeatureAction::UpdateState(keep) => self.feature_state.apply(keep),
            FeatureAction::UpdateSessionState(keep) => {
                self.with_requester(asker, |session| session.features().update_state(keep));
            }
            FeatureAction::Store(update) => {
                let operation = AccountStoreOperation::Data(Box::new(update));
                step.write(StoreOperationWithEffects::new(operation));
            }
            FeatureAction::SubscribeToPushes(topic) => {
                self.with_requester(asker, |session| session.features().follow(topic));
            }
            FeatureAction::UnsubscribeFromPushes(topic) => {
                self.with_requester(asker, |session| session.unfollow(topic));
            }
            FeatureAction::Push { topic, payload } => {
                self.push_to(payload, |it| it.follows(topic), out);
            }
            FeatureAction::PushToAll(payload) => self.push_to(payload, |_| true, out),
            FeatureAction::DeliverToSession(session, stanza) => {
                if let Some(session) = self.sessions.at_mut(&session) {
                    session.deliver(stanza, out);
                }
            }
            FeatureAction::HidePresence(from) => self.contacts().hide_from(&from, out),
            FeatureAction::ShowPresence(to) => self.contacts().show_to(&to, cx, out),
            FeatureAction::QueryClient(question) => self.query_client(question, out),
            FeatureAction::Send(stanza) => self.send(stanza, cx, step),
            FeatureAction::SendToMany(stanza, mut to) => {
                self.retain_allowed(&stanza, &mut to, cx);
                send_to_many(stanza, to, out);
            }
            FeatureAction::FeaturesDiscovered(session, features) => {
                let (handlers, view) = (&cx.env.features, self.view(cx));
                let features = handlers.on_features_discovered(&session, &features, view);
                self.run_orders(features, Some(&session), cx, step);
            }
            FeatureAction::UnfollowRoom(room) => self.unfollow_on_all_phones(&room, cx, step),
            FeatureAction::Displayed(chat, row) => self.unread.displayed(&chat, row),
            FeatureAction::OfflineMessagesRemoved(rows, bytes) => {
                self.offline().removed(&rows, bytes);
                self.note_removed(&rows);
            }
            FeatureAction::EndAllSessions(reason) => out.push(AccountEffect::End(reason)),
            FeatureAction::EndSession(jid, reason) => {
                if let Some(session) = self.session_at(&jid) {
                    self.displace(session, reason, out);
                }
            }
            FeatureAction::EndOtherSessions(reason) => self.end_others(asker, reason, out),
            FeatureAction::EndClientSessions(client, reason) => {
                self.end_client(client, None, reason, out);
                out.push(AccountEffect::Reload);
            }
            FeatureAction::RenewSession(version) => {
                self.with_requester(asker, |it| it.credential_version = Some(version));
            }
        }
    }

    /// Applies a feature's change to the session that sent the IQ request, if that session still exists.
    fn with_requester(
        &mut self,
        requester: Option<&Jid>,
        change: impl FnOnce(&mut AccountSession),
    ) {
        if let Some(session) = requester.and_then(|jid| self.sessions.at_mut(jid)) {
            change(session);
        }
    }

    /// Sends an IQ set, as a push, to each of the account's sessions that the caller selects.
    fn push_to(
        &mut self,
        payload: Element,
        is_meant: impl Fn(&AccountSession) -> bool,
        out: &mut AccountEffects,
    ) {
        let push = self
            .iq_ids
            .assign(Stanza::iq(IqType::Set, "").with_payload(payload));
        let push = push.with_from(self.jid.to_jid());
        for session in self.sessions.iter_mut().filter(|session| is_meant(session)) {
            session.deliver(push.clone().with_to(session.key.jid.clone()), out);
        }
    }

    /// Sends a feature's IQ query to a session's client, unless the same query is still unanswered. The client's reply
    /// is addressed to the account.
    fn query_client(&mut self, question: IqToClient, out: &mut AccountEffects) {
        let IqToClient {
            session,
            payload,
            tag,
        } = question;
        let request = self
            .iq_ids
            .assign(Stanza::iq(IqType::Get, "").with_payload(payload));
        let Some(session) = self.sessions.at_mut(&session) else {
            return;
        };
        if session.features().has_pending_query(&tag) {
            return;
        }
        let id = request.id.clone().unwrap_or_default();
        session.features().record_query(id, tag);
        let request = request.with_from(self.jid.to_jid());
        session.deliver(request.with_to(session.key.jid.clone()), out);
    }

    /// Handles a client's reply to an IQ that the server sent. A reply to a feature's query goes to that feature;
    /// a reply to a push, such as a roster push, is ignored.
    pub(super) fn handle_iq_reply(
        &mut self,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        step.next_effects().ignore(&stanza);
        let (Some(from), Some(id)) = (&stanza.from, &stanza.id) else {
            return;
        };
        if !self.is_own(from) {
            return self.handle_external_reply(&stanza, from, id, cx, step);
        }
        let session = self.sessions.at_mut(from);
        let Some(tag) = session.and_then(|session| session.take_pending_query(id)) else {
            return;
        };
        let answer = match stanza.kind {
            StanzaType::Iq(IqType::Result) => Ok(stanza
                .children()
                .ok()
                .and_then(|children| children.into_iter().next())),
            _ => Err(match stanza.child("error", ns::CLIENT) {
                Ok(Some(error)) => StanzaError::parse(&error),
                _ => Condition::UndefinedCondition.into(),
            }),
        };
        let view = self.view(cx);
        let orders = cx.env.features.on_client_reply(from, &tag, &answer, view);
        self.run_orders(orders, Some(from), cx, step);
    }
}

/// Sends a message or presence to each of these addresses.
fn send_to_many(stanza: Stanza, to: Vec<Jid>, out: &mut AccountEffects) {
    if to.is_empty() {
        return;
    }
    if let StanzaType::Message(_) = stanza.kind {
        for _ in &to {
            out.push(AccountEffect::Accepted);
        }
    }
    out.push(AccountEffect::FanOut { stanza, to });
}

//! Handles IQ requests and their answers (RFC 6120 §8.2.3, §10.3.3; RFC 6121 §8.5).
//!
//! Every request gets exactly one answer: from the resource that it is delivered to, or from here.

use std::sync::Arc;

use rookery_extension::{
    AccountView, IqAddressee, IqAnswer, IqContext, IqMethod, SenderRelationToAccount, VirtualHost,
};
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaType, ns};

use super::effect::{
    AccountEffect, AccountEffects, AccountInputOutcome, StoreOperationWithEffects,
};
use super::{Account, AccountInputContext};
use crate::config::StrangerIqPolicy;

/// Counts the IQs that the server has sent to the account's clients, such as roster pushes, to give each its own id.
#[derive(Debug, Default)]
pub(super) struct ServerIqIds(pub(super) u64);

impl ServerIqIds {
    pub(super) fn assign(&mut self, iq: Stanza) -> Stanza {
        self.0 += 1;
        iq.with_id(format!("push-{}", self.0))
    }
}

impl Account {
    /// Handles an IQ that is addressed to the account's bare or full JID.
    pub(super) fn iq(
        &mut self,
        stanza: Stanza,
        kind: IqType,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match &stanza.to {
            Some(to) if to.is_full() => self.iq_to_full(stanza, kind, cx, step.next_effects()),
            // This is a reply to a request that the server made for the account, such as a roster push
            // (RFC 6121 §2.1.6).
            _ if !kind.is_request() => self.handle_iq_reply(stanza, cx, step),
            _ => self.iq_to_account(stanza, cx, step),
        }
    }

    /// Delivers an IQ to a full JID (RFC 6121 §8.5.3).
    fn iq_to_full(
        &mut self,
        stanza: Stanza,
        kind: IqType,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let allowed = match cx.env.config.get().iq_from_strangers {
            StrangerIqPolicy::Deliver => true,
            StrangerIqPolicy::Refuse => !kind.is_request() || self.may_know_presence(&stanza),
        };
        let session = stanza.to.as_ref().and_then(|to| self.sessions.at_mut(to));
        match session {
            Some(session) if allowed => session.deliver_and_count(stanza, out),
            _ if kind.is_request() => out.bounce(stanza, Condition::ServiceUnavailable),
            _ => out.ignore(&stanza),
        }
    }

    /// Whether the sender may know the presence of the addressed resource: by subscription, or because the resource
    /// sent it directed presence (RFC 6121 §8.5.3.1).
    fn may_know_presence(&self, stanza: &Stanza) -> bool {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return true;
        };
        self.may_see(from)
            || self
                .sessions
                .at(to)
                .is_some_and(|session| session.has_directed_recipient(from))
    }

    /// Answers an IQ request to the bare JID on behalf of the account (RFC 6121 §8.5.2.1.3).
    pub(super) fn iq_to_account(
        &mut self,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if is_roster(&stanza) && self.exists() {
            return self.roster_request(stanza, cx, step);
        }
        let Some(host) = self.host(cx) else {
            return step
                .next_effects()
                .bounce(stanza, Condition::ServiceUnavailable);
        };
        let addressee = IqAddressee::Account(self.jid.clone(), self.relation(stanza.from.as_ref()));
        let answer = query_features(&stanza, &addressee, host, self.view(cx), cx);
        self.apply_answer(stanza, answer, cx, step);
    }

    /// Processes a feature's answer to a request.
    pub(super) fn apply_answer(
        &mut self,
        request: Stanza,
        answer: IqAnswer,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match answer {
            // Results go to a session, and a privileged component has none.
            IqAnswer::Results(_) if request.from.as_ref() == Some(self.jid.as_jid()) => {
                step.next_effects().bounce(request, Condition::Forbidden);
            }
            IqAnswer::Results(mut results) => {
                let orders = std::mem::take(&mut results.actions);
                self.run_orders(orders, request.from.as_ref(), cx, step);
                step.next_effects()
                    .push(AccountEffect::Results(Box::new(request), results));
            }
            IqAnswer::Offline(answer) => step.list_offline(request, answer),
            answer => reply(request, answer, step),
        }
    }

    /// Answers an IQ request that is addressed to a host's domain.
    pub(super) fn iq_to_host(
        &self,
        request: Stanza,
        host: &Arc<VirtualHost>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let answer = query_features(&request, &IqAddressee::Host, host, self.view(cx), cx);
        reply(request, answer, step);
    }

    /// Whether the sender is the account itself, a presence subscriber or a stranger.
    ///
    /// Everyone is a stranger to a nonexistent account, and gets the same answer as a stranger to an existing one: by
    /// default `service-unavailable` (RFC 6121 §8.5.1).
    fn relation(&self, from: Option<&Jid>) -> SenderRelationToAccount {
        match from {
            _ if !self.exists() => SenderRelationToAccount::Stranger,
            None => SenderRelationToAccount::Own,
            Some(from) if self.is_own(from) => SenderRelationToAccount::Own,
            Some(from) if self.contacts.roster().is_subscriber(from) => {
                SenderRelationToAccount::Subscriber
            }
            Some(_) => SenderRelationToAccount::Stranger,
        }
    }
}

/// Passes a request to the installed features; `service-unavailable` if none understands it.
fn query_features(
    request: &Stanza,
    addressee: &IqAddressee,
    host: &Arc<VirtualHost>,
    account: AccountView<'_>,
    cx: &AccountInputContext<'_>,
) -> IqAnswer {
    let refusal = |condition: Condition| IqAnswer::Now(Err(condition.into()));
    let method = match request.kind {
        StanzaType::Iq(IqType::Get) => IqMethod::Get,
        StanzaType::Iq(IqType::Set) => IqMethod::Set,
        _ => return refusal(Condition::BadRequest),
    };
    let payload = request
        .children()
        .ok()
        .and_then(|children| children.into_iter().next());
    let (Some(payload), Some(from)) = (payload, &request.from) else {
        return refusal(Condition::BadRequest);
    };
    let features = &cx.env.features;
    let context = IqContext {
        method,
        from,
        addressee,
        host,
        account,
        features,
    };
    let answer = features.answer(&payload, context);
    answer.unwrap_or_else(|| refusal(Condition::ServiceUnavailable))
}

/// Sends a feature's answer to an IQ request, now or once it is ready. Streamed query results and
/// offline message lists are not supported here, and bounce with `service-unavailable`.
fn reply(request: Stanza, answer: IqAnswer, step: &mut AccountInputOutcome) {
    match answer {
        IqAnswer::Now(result) => step.next_effects().answer(request, result),
        IqAnswer::Later(future) => step
            .next_effects()
            .push(AccountEffect::AnswerLater(Box::new(request), future)),
        IqAnswer::Ordered(future) => {
            step.write(StoreOperationWithEffects::for_feature_request(
                request, future,
            ));
        }
        IqAnswer::Results(_) | IqAnswer::Offline(_) => {
            step.next_effects()
                .bounce(request, Condition::ServiceUnavailable);
        }
    }
}

/// Whether the payload is a roster query (RFC 6121 §2.1).
pub(super) fn is_roster(stanza: &Stanza) -> bool {
    stanza
        .names()
        .first()
        .is_some_and(|name| name.is("query", ns::ROSTER))
}

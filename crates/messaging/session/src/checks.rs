//! Holds a client's stanzas while the provider's service checks their text.
//!
//! The wait is in the sender's session, so it delays no home and no other session. A session has one check at a time.
//! Later stanzas of every kind queue behind it and are checked together next, so they keep their order and wait for
//! at most two checks. They keep their permits: the sender's credit bounds the queue, nothing in it is acknowledged,
//! and the session does not move to another node before the queue is empty.

use actix::fut::wrap_future;
use actix::{ActorFutureExt as _, AsyncContext as _, Context};
use rookery_delivery::{FlowControlPermit, SessionDelivery, StanzaOrigin, StanzaVerdict};
use rookery_stanza::{PresenceType, Stanza, StanzaType, ns};

use crate::actor::{SessionActor, SessionConnectionState};

/// Stanzas of one client that have not been submitted to its account, in order.
#[derive(Debug, Default)]
pub(crate) struct UncheckedStanzas {
    stanzas: Vec<Stanza>,
    permits: Vec<FlowControlPermit>,
}

impl SessionActor {
    /// Submits a client's stanzas to its account, after a check if they need one.
    pub(crate) fn check_and_submit(
        &mut self,
        stanzas: Vec<Stanza>,
        permit: FlowControlPermit,
        ctx: &mut Context<Self>,
    ) {
        for stanza in &stanzas {
            self.requests.record_request(stanza);
        }
        self.check(stanzas, permit, ctx);
    }

    fn check(&mut self, stanzas: Vec<Stanza>, permit: FlowControlPermit, ctx: &mut Context<Self>) {
        if let Some(queue) = &mut self.unchecked {
            queue.stanzas.extend(stanzas);
            return queue.permits.push(permit);
        }
        let hooks = self.shared.registry.hooks();
        if !hooks.needs_check(&stanzas) {
            return self.submit_to_home(stanzas, permit, ctx);
        }
        self.unchecked.get_or_insert_default();
        let key = self.session.key();
        let origin = StanzaOrigin {
            is_remote: false,
            address: key.and_then(|it| self.shared.registry.address(&it.jid)),
        };
        let check = wrap_future(hooks.check_stanzas_from(stanzas.clone(), origin));
        ctx.spawn(check.map(|verdicts, act: &mut Self, ctx| {
            act.apply_verdicts(stanzas, verdicts, permit, ctx);
            act.submit_held(ctx);
        }));
    }

    fn submit_held(&mut self, ctx: &mut Context<Self>) {
        let next = self.unchecked.take().unwrap_or_default();
        if let Some(permit) = FlowControlPermit::merge(next.permits) {
            self.restart_in_flight_timeout();
            self.check(next.stanzas, permit, ctx);
        }
        self.continue_transfer(ctx);
    }

    fn apply_verdicts(
        &mut self,
        stanzas: Vec<Stanza>,
        verdicts: Vec<StanzaVerdict>,
        permit: FlowControlPermit,
        ctx: &mut Context<Self>,
    ) {
        let (mut allowed, mut replies) = (Vec::with_capacity(stanzas.len()), Vec::new());
        for (stanza, verdict) in stanzas.into_iter().zip(verdicts) {
            let error = match verdict {
                Ok(rewritten) => {
                    allowed.push(rewritten.map_or(stanza, |it| *it));
                    continue;
                }
                Err(error) => error,
            };
            self.observe_failed_check(&stanza, &error);
            if let Some(reply) = stanza.error_reply(&error) {
                let metrics = &self.shared.metrics.shared;
                metrics.count_error_reply(stanza.kind, error.condition);
                replies.push(SessionDelivery::from(reply));
            }
            allowed.extend(without_text(stanza));
        }
        self.send_hook_replies(replies, ctx);
        if !allowed.is_empty() {
            self.restart_in_flight_timeout();
            self.submit_to_home(allowed, permit, ctx);
        }
    }

    /// Sends replies that have waited for the provider's service, in whatever state the session is by now.
    pub(crate) fn send_hook_replies(
        &mut self,
        replies: Vec<SessionDelivery>,
        ctx: &mut Context<Self>,
    ) {
        let has_ended = matches!(self.attachment, SessionConnectionState::Ended);
        if !replies.is_empty() && !has_ended && self.reserve_for_replies(&replies, ctx) {
            self.accept_deliveries(replies, ctx);
        }
    }
}

/// The part of a refused stanza that still takes effect. A user can always come online, leave, and end a subscription.
fn without_text(mut stanza: Stanza) -> Option<Stanza> {
    use PresenceType::{Available, Unavailable, Unsubscribe, Unsubscribed};
    match stanza.kind {
        StanzaType::Presence(Available) if stanza.to.is_none() => {}
        StanzaType::Presence(Unavailable | Unsubscribe | Unsubscribed) => {}
        _ => return None,
    }
    stanza.retain(|it| {
        matches!(
            (it.namespace(), it.name()),
            (ns::CLIENT, "show" | "priority") | (ns::CAPS, _)
        )
    });
    Some(stanza)
}

//! Handles stanzas from the account's own clients (RFC 6120 §10.3 to §10.5; RFC 6121 §4.6.3).

use std::sync::Arc;

use rookery_delivery::{Limit, SessionKey};
use rookery_extension::{Host, Verdict};
use rookery_stanza::payload::delay::Delay;
use rookery_stanza::{Condition, IqType, Jid, Kind, PresenceType, Stanza, ns};

use super::effect::{Effect, Effects, Step};
use super::{Account, Context, iq};
use crate::decide::{Destination, decide};
use crate::labels::Outcome;

impl Account {
    /// Handles a stanza from a client.
    pub(super) fn sent(
        &mut self,
        session: &SessionKey,
        mut stanza: Stanza,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        match stanza.kind {
            Kind::Message(_) => {
                step.now().push(Effect::Accepted);
                self.written(session.id, &stanza, cx);
            }
            // The requester waits for this reply, even if the session has ended.
            Kind::Iq(IqType::Result | IqType::Error) => {}
            // The session was replaced, and is being closed.
            _ if self.sessions.get(session.id).is_none() => return step.now().ignore(&stanza),
            _ => {}
        }
        stanza.from = Some(session.jid.clone());
        self.filter_sent(session, stanza, cx, step);
    }

    /// Runs the outbound filters, then dispatches the stanza.
    fn filter_sent(
        &mut self,
        session: &SessionKey,
        mut stanza: Stanza,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let verdict = match self.federation_error(&stanza, cx) {
            Some(error) => Verdict::Refuse(error),
            None => cx.rules.features.outbound(&mut stanza, self.view(cx)),
        };
        match verdict {
            Verdict::Pass => self.dispatch(session, stanza, cx, step),
            Verdict::Ignore => step.now().ignore(&stanza),
            Verdict::Refuse(error) => {
                let error = Box::new(error);
                step.now().push(Effect::Return(session.id, stanza, error));
            }
        }
    }

    /// Dispatches a stanza by its destination.
    fn dispatch(
        &mut self,
        session: &SessionKey,
        stanza: Stanza,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        let Some(to) = stanza.to.clone() else {
            return self.sent_without_to(session, stanza, cx, step);
        };
        match decide(&to, &cx.rules.hosts) {
            Destination::Account => self.sent_to_account(session, stanza, &to, cx, step),
            Destination::Host(host) => self.sent_to_host(session, stanza, &host, cx, step),
            Destination::Component => self.sent_to_component(session, stanza, &to, cx, step),
            Destination::Remote => self.sent_without_federation(stanza, &to, cx, step),
        }
    }

    /// Handles a stanza without `to` (RFC 6120 §10.3).
    fn sent_without_to(
        &mut self,
        session: &SessionKey,
        mut stanza: Stanza,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        match stanza.kind {
            Kind::Message(_) => {
                stanza.to = Some(self.jid.to_jid());
                self.received(without_forged_delay(stanza, cx), None, cx, step);
            }
            Kind::Presence(kind) => self.broadcast(session, stanza, kind, cx, step),
            Kind::Iq(kind) if kind.is_request() => self.iq_to_account(stanza, cx, step),
            Kind::Iq(_) => step.now().ignore(&stanza),
        }
    }

    fn sent_to_account(
        &mut self,
        session: &SessionKey,
        stanza: Stanza,
        to: &Jid,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        match stanza.kind {
            Kind::Message(_) => {
                let stanza = without_forged_delay(stanza, cx);
                if self.is_own(to) {
                    self.received(stanza, None, cx, step);
                } else {
                    self.message_sent(session.id, stanza, cx, step);
                }
            }
            Kind::Presence(PresenceType::Available) => {
                let id = session.id;
                if self
                    .sessions
                    .get_mut(id)
                    .is_some_and(|session| !session.share_with(to))
                {
                    return step.now().over_limit(Limit::DirectedPresence, stanza);
                }
                if cx.rules.hosts.is_component(to.domain()) {
                    self.note_directed(&session.jid, to, cx, step);
                    step.now().push(Effect::Introduce(stanza, id));
                } else {
                    self.pass_on(stanza, to, cx, step);
                }
            }
            Kind::Presence(PresenceType::Unavailable) => {
                if let Some(session) = self.sessions.get_mut(session.id) {
                    session.unshare(to);
                }
                self.pass_on(stanza, to, cx, step);
            }
            // The user's subscription request to this contact is still unanswered, so drop the probe. Silence does not
            // reveal whether the contact's account exists.
            Kind::Presence(PresenceType::Probe) if self.roster.waits_for(to) => {
                step.now().ignore(&stanza);
            }
            Kind::Presence(PresenceType::Probe | PresenceType::Error) => {
                self.pass_on(stanza, to, cx, step);
            }
            Kind::Presence(kind) => self.subscription_sent(stanza, kind, to, cx, step),
            // RFC 6121 §2.3.3: a request for another user's roster is refused without checking that the user exists.
            Kind::Iq(IqType::Get | IqType::Set)
                if to.is_bare() && iq::is_roster(&stanza) && !self.is_own(to) =>
            {
                step.now().bounce(stanza, Condition::Forbidden);
            }
            Kind::Iq(_) => self.pass_on(stanza, to, cx, step),
        }
    }

    /// Handles a stanza to a component (XEP-0114) or another server. Messages and presence are tracked as for an
    /// account; every request is forwarded.
    fn sent_to_component(
        &mut self,
        session: &SessionKey,
        stanza: Stanza,
        to: &Jid,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        if !cx.rules.hosts.serve(to.domain()) {
            let orders = cx
                .rules
                .features
                .sent_to_other_server(&stanza, self.view(cx));
            self.run_orders(orders, Some(&session.jid), cx, step);
        }
        match stanza.kind {
            Kind::Iq(_) => step.now().route(stanza),
            Kind::Message(_) | Kind::Presence(_) => {
                self.sent_to_account(session, stanza, to, cx, step);
            }
        }
    }

    /// Routes a stanza. A stanza to the account itself is handled at once, because the client's next stanza could
    /// change its outcome (RFC 6120 §10.1).
    fn pass_on(&mut self, stanza: Stanza, to: &Jid, cx: &Context<'_>, step: &mut Step) {
        if self.is_own(to) {
            self.received(stanza, None, cx, step);
        } else {
            step.now().route(stanza);
        }
    }

    /// Handles a client's stanza to a host: answers IQ requests, and passes messages and presence to the features
    /// (RFC 6120 §10.5.1, §10.5.2).
    fn sent_to_host(
        &mut self,
        session: &SessionKey,
        stanza: Stanza,
        host: &Arc<Host>,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        if let Kind::Iq(kind) = stanza.kind {
            let is_host = stanza.to.as_ref().is_some_and(Jid::is_bare);
            if kind.is_request() && is_host {
                return self.iq_to_host(stanza, host, cx, step);
            }
            return step.now().bounce(stanza, Condition::ServiceUnavailable);
        }
        let features = &cx.rules.features;
        match features.to_host(&stanza, host, self.view(cx)) {
            Some(Ok(copies)) => {
                step.now().settled(stanza.kind, Outcome::Local);
                for copy in copies {
                    self.send_copy(session, copy, cx, step);
                }
            }
            Some(Err(error)) => step.now().bounce(stanza, error),
            None => unread(stanza, step.now()),
        }
    }

    /// Sends a stanza that a host's feature produced, as if the client had sent it. If the stanza is addressed to a
    /// host again, it bounces.
    fn send_copy(&mut self, session: &SessionKey, copy: Stanza, cx: &Context<'_>, step: &mut Step) {
        let copy = copy.with_from(session.jid.clone());
        if let Kind::Message(_) = copy.kind {
            step.now().push(Effect::Accepted);
        }
        let to = copy.to.as_ref().map(|to| decide(to, &cx.rules.hosts));
        if let None | Some(Destination::Host(_)) = to {
            return step.now().bounce(copy, Condition::ServiceUnavailable);
        }
        self.filter_sent(session, copy, cx, step);
    }

    /// Handles a remote stanza while federation is off (RFC 6120 §10.4). Cancellations and pre-approvals of
    /// subscriptions (RFC 6121 §3.4) still change the roster; errors and results are dropped.
    fn sent_without_federation(
        &mut self,
        stanza: Stanza,
        to: &Jid,
        cx: &Context<'_>,
        step: &mut Step,
    ) {
        if let Kind::Presence(
            kind @ (PresenceType::Subscribed
            | PresenceType::Unsubscribe
            | PresenceType::Unsubscribed),
        ) = stanza.kind
        {
            return self.subscription_sent(stanza, kind, to, cx, step);
        }
        step.now().bounce(stanza, Condition::RemoteServerNotFound);
    }
}

/// Drops or bounces a message or presence to a host that no feature handles.
pub(super) fn unread(stanza: Stanza, out: &mut Effects) {
    match stanza.kind {
        Kind::Presence(
            PresenceType::Available
            | PresenceType::Unavailable
            | PresenceType::Probe
            | PresenceType::Unsubscribe
            | PresenceType::Unsubscribed,
        ) => out.ignore(&stanza),
        _ => out.bounce(stanza, Condition::ServiceUnavailable),
    }
}

/// Removes delay stamps that claim to come from this server (XEP-0203, security considerations).
fn without_forged_delay(stanza: Stanza, cx: &Context<'_>) -> Stanza {
    if !stanza.has(Delay::NAME, ns::DELAY) {
        return stanza;
    }
    let Ok(children) = stanza.children() else {
        return stanza;
    };
    let is_forged = |element: &rookery_xml::Element| {
        let from = Delay::parse(element).and_then(|delay| delay.from);
        from.is_some_and(|from| cx.rules.hosts.get(from.as_str()).is_some())
    };
    let mut children = children.into_iter();
    let mut stanza = stanza;
    // `retain` visits the child names in the same order as `children`.
    stanza.retain(|_| children.next().is_none_or(|child| !is_forged(&child)));
    stanza
}

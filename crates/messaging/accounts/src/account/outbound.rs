//! Handles stanzas from the account's own clients and privileged components (RFC 6120 §10.3 to §10.5; RFC 6121 §4.6.3).

use rookery_delivery::MessageFate;
use std::sync::Arc;

use rookery_delivery::{ExceededLimit, SessionId, SessionKey};
use rookery_extension::{FilterVerdict, VirtualHost};
use rookery_stanza::payload::archive::MamVersion;
use rookery_stanza::payload::delay::DelayedDelivery;
use rookery_stanza::{Condition, IqType, Jid, PresenceType, Stanza, StanzaDedupId, StanzaType, ns};

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome, AccountStoreOperation};
use super::sender::StanzaSender;
use super::{Account, AccountInputContext, iq};
use crate::destination::{StanzaDestination, destination_of};
use crate::labels::RoutingOutcome;

const MUC: &str = "http://jabber.org/protocol/muc";

impl Account {
    /// Handles a stanza from a client.
    pub(super) fn handle_client_stanza(
        &mut self,
        session: &SessionKey,
        mut stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match stanza.kind {
            StanzaType::Message(_) => {
                step.next_effects().push(AccountEffect::Accepted);
                self.record_message_activity(session.id, &stanza, cx);
            }
            // Forward an IQ reply even if the sending session has ended, because the requester is waiting for it.
            StanzaType::Iq(IqType::Result | IqType::Error) => {}
            // Drop the stanza: a newer session has replaced its session, or that was revoked and must get no new grant.
            _ if (self.sessions.get(session.id)).is_none_or(|it| self.is_revoked(it, cx.now)) => {
                return step.next_effects().ignore(&stanza);
            }
            _ => {}
        }
        if !self.keeps_from(&session.jid, &stanza) {
            stanza.from = Some(session.jid.clone());
        }
        self.filter_sent(&StanzaSender::Session(session.id), stanza, cx, step);
    }

    /// Runs the outbound filters, then dispatches the stanza.
    pub(super) fn filter_sent(
        &mut self,
        sender: &StanzaSender,
        mut stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let (mut verdict, mut rule) = match self.federation_error(&stanza, cx) {
            Some(error) => (FilterVerdict::Refuse(error), "the federation settings"),
            None => cx.env.features.filter_outbound(&mut stanza, self.view(cx)),
        };
        if matches!(verdict, FilterVerdict::Pass)
            && let Err(error) = self.check_first_contact(&stanza, cx, step)
        {
            (verdict, rule) = (FilterVerdict::Refuse(*error), "the limit on first contacts");
        }
        if !matches!(verdict, FilterVerdict::Pass) {
            step.next_effects().trace(
                &stanza,
                MessageFate::Filtered,
                format_args!("{rule} of the sender"),
                cx,
            );
        }
        match verdict {
            FilterVerdict::Pass => self.dispatch(sender, stanza, cx, step),
            FilterVerdict::Ignore => step.next_effects().ignore(&stanza),
            FilterVerdict::Refuse(error) => {
                // A user can end a subscription with a blocked contact, who is just not told (XEP-0191 §3.3).
                if let StanzaType::Presence(PresenceType::Unsubscribe | PresenceType::Unsubscribed) =
                    stanza.kind
                    && let Some(to) = &stanza.to
                {
                    self.contacts()
                        .subscription_sent(stanza.clone(), to, false, cx, step);
                }
                sender.refuse(stanza, error, step.next_effects());
            }
        }
    }

    /// Dispatches a stanza by its destination.
    fn dispatch(
        &mut self,
        sender: &StanzaSender,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(to) = stanza.to.clone() else {
            return self.sent_without_to(sender, stanza, cx, step);
        };
        match destination_of(&to, &cx.env.hosts) {
            // RFC 6120 §8.3.3.8: a server enforces the rules for its own addresses.
            StanzaDestination::Account if to.has_extended_localpart() => {
                sender.refuse(stanza, Condition::JidMalformed, step.next_effects());
            }
            StanzaDestination::Account => self.sent_to_account(sender, stanza, &to, cx, step),
            StanzaDestination::Host(host) => self.sent_to_host(sender, stanza, &host, cx, step),
            StanzaDestination::Component => self.sent_to_component(sender, stanza, &to, cx, step),
            StanzaDestination::Remote => self.sent_without_federation(stanza, &to, cx, step),
        }
    }

    /// Handles a stanza without `to` (RFC 6120 §10.3).
    fn sent_without_to(
        &mut self,
        sender: &StanzaSender,
        mut stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match stanza.kind {
            StanzaType::Message(_) => {
                stanza.to = Some(self.jid.to_jid());
                self.message_to_self(sender.session(), without_forged_delay(stanza, cx), cx, step);
            }
            StanzaType::Presence(kind) => match sender.session().zip(stanza.from.clone()) {
                Some((id, jid)) => self.broadcast(&SessionKey { jid, id }, stanza, kind, cx, step),
                None => step.next_effects().ignore(&stanza),
            },
            StanzaType::Iq(kind) if kind.is_request() => self.iq_to_account(stanza, cx, step),
            StanzaType::Iq(_) => step.next_effects().ignore(&stanza),
        }
    }

    /// Broadcasts presence without `to` (RFC 6120 §10.3.2).
    fn broadcast(
        &mut self,
        key: &SessionKey,
        stanza: Stanza,
        kind: PresenceType,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match kind {
            PresenceType::Available => {
                if self.with_contacts(cx, step, |it, step| it.available(key, stanza, cx, step)) {
                    self.offline().inherit_from_detached(key.id);
                }
            }
            PresenceType::Unavailable => {
                if let Some(phone) = self
                    .sessions
                    .get(key.id)
                    .filter(|_| self.is_phone(&key.jid, cx))
                {
                    phone.follow_rooms(false, cx, step);
                }
                self.with_contacts(cx, step, |it, step| it.unavailable(key, stanza, cx, step));
            }
            PresenceType::Probe | PresenceType::Error => step.next_effects().ignore(&stanza),
            // Subscription requests and answers need a `to`.
            _ => step.next_effects().bounce(stanza, Condition::BadRequest),
        }
    }

    fn sent_to_account(
        &mut self,
        sender: &StanzaSender,
        stanza: Stanza,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match stanza.kind {
            StanzaType::Message(_) => {
                let stanza = without_forged_delay(stanza, cx);
                if self.is_own(to) {
                    self.message_to_self(sender.session(), stanza, cx, step);
                } else {
                    self.message_sent(sender, stanza, cx, step);
                }
            }
            StanzaType::Presence(PresenceType::Available | PresenceType::Unavailable) => {
                match sender.session() {
                    Some(session) => self.send_directed(session, stanza, to, cx, step),
                    None => step.next_effects().ignore(&stanza),
                }
            }
            // The user's subscription request to this contact is still unanswered, so drop the probe. Silence does not
            // reveal whether the contact's account exists.
            StanzaType::Presence(PresenceType::Probe)
                if self.contacts.roster().is_pending_out(to) =>
            {
                step.next_effects().ignore(&stanza);
            }
            StanzaType::Presence(PresenceType::Probe | PresenceType::Error) => {
                self.route_or_receive(stanza, to, cx, step);
            }
            StanzaType::Presence(_) => self
                .contacts()
                .subscription_sent(stanza, to, true, cx, step),
            // RFC 6121 §2.3.3: a request for another user's roster is refused without checking that the user exists.
            StanzaType::Iq(IqType::Get | IqType::Set)
                if to.is_bare() && iq::is_roster(&stanza) && !self.is_own(to) =>
            {
                step.next_effects().bounce(stanza, Condition::Forbidden);
            }
            StanzaType::Iq(_) => self.route_or_receive(stanza, to, cx, step),
        }
    }

    /// Receives a client's message to its own account.
    ///
    /// If another node takes over before the message is stored, it must be handled again as that client's stanza. As an
    /// inbound one, it would overtake the client's earlier stanzas, which wait for those that are still in flight.
    fn message_to_self(
        &mut self,
        session: Option<SessionId>,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let earlier = step.writes.len();
        let ingress = self.ingress.next_id();
        self.received(stanza, Some(ingress), cx, step);
        for (write, _) in step.writes.iter_mut().skip(earlier) {
            if let AccountStoreOperation::Append(append) = &mut write.change {
                append.own_sender = session;
            }
        }
    }

    /// Sends a session's directed presence (RFC 6121 §4.6).
    fn send_directed(
        &mut self,
        session: SessionId,
        stanza: Stanza,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_available = stanza.kind == StanzaType::Presence(PresenceType::Available);
        // A subscriber gets unavailable presence with the broadcast, or when its subscription ends (§4.6.3, rule 1).
        let is_subscriber = self.contacts.roster().is_subscriber(to) && !stanza.has("x", MUC);
        if let Some(session) = self.sessions.get_mut(session) {
            let gets_broadcast = is_subscriber && session.presence.is_some();
            self.push.forget_room(to, Some(&session.key.jid));
            if !is_available {
                session.remove_directed_recipient(to);
            } else if !gets_broadcast && !session.add_directed_recipient(to) {
                return step
                    .next_effects()
                    .over_limit(ExceededLimit::DirectedPresence, stanza);
            }
        }
        if cx.env.hosts.is_external(to.domain()) {
            if let Some(from) = stanza.from.as_ref().filter(|_| is_available) {
                self.contacts().record_directed(from, to, cx, step);
            }
            let ingress = StanzaDedupId::of_presence(session.0, self.ingress.next_id());
            let from = stanza.from.clone();
            let presence = AccountEffect::SendSessionPresence(stanza, ingress);
            step.next_effects().push(presence);
            if let Some(from) = &from {
                self.follow_room(from, to, is_available, cx, step);
            }
        } else if self.is_own(to) {
            // As an inbound stanza, unavailable presence to the bare JID would report a crashed resource.
            self.contacts()
                .presence_received(&stanza, cx, step.next_effects());
        } else {
            step.next_effects().route(stanza);
        }
    }

    /// Handles a client's stanza to a component (XEP-0114) or another server. Messages and presence are treated like
    /// those to a local account; IQ requests are always forwarded.
    fn sent_to_component(
        &mut self,
        sender: &StanzaSender,
        stanza: Stanza,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if !cx.env.hosts.is_local_domain(to.domain()) {
            let orders = cx.env.features.on_send_to_remote(&stanza, self.view(cx));
            self.run_orders(orders, stanza.from.as_ref(), cx, step);
        }
        match stanza.kind {
            StanzaType::Iq(_) => step.next_effects().route(stanza),
            StanzaType::Message(_) | StanzaType::Presence(_) => {
                self.sent_to_account(sender, stanza, to, cx, step);
            }
        }
    }

    /// Routes a client's stanza. One that is addressed to the account itself is handled at once, so that the client's
    /// next stanza cannot overtake it (RFC 6120 §10.1).
    fn route_or_receive(
        &mut self,
        stanza: Stanza,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if self.is_own(to) {
            self.received(stanza, None, cx, step);
        } else {
            step.next_effects().route(stanza);
        }
    }

    /// Handles a client's stanza to a host: answers IQ requests, and passes messages and presence to the features
    /// (RFC 6120 §10.5.1, §10.5.2).
    fn sent_to_host(
        &mut self,
        sender: &StanzaSender,
        stanza: Stanza,
        host: &Arc<VirtualHost>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let StanzaType::Iq(kind) = stanza.kind {
            let is_host = stanza.to.as_ref().is_some_and(Jid::is_bare);
            if kind.is_request() && is_host && self.asks_host_for_archive(&stanza) {
                return self.iq_to_account(stanza, cx, step);
            }
            if kind.is_request() && is_host {
                return self.iq_to_host(stanza, host, cx, step);
            }
            return step
                .next_effects()
                .bounce(stanza, Condition::ServiceUnavailable);
        }
        let features = &cx.env.features;
        match features.handle_client_stanza_to_host(&stanza, host, self.view(cx)) {
            Some(Ok(copies)) => {
                step.next_effects()
                    .settled(stanza.kind, RoutingOutcome::Local);
                for mut copy in copies {
                    copy.from.clone_from(&stanza.from);
                    self.send_copy(sender, copy, cx, step);
                }
            }
            Some(Err(error)) => step.next_effects().bounce(stanza, error),
            None => reject_unhandled(stanza, step.next_effects()),
        }
    }

    /// COMPAT: ejabberd answers a user's archive request to the own host from that user's archive.
    fn asks_host_for_archive(&self, request: &Stanza) -> bool {
        let payload = request.names().first();
        payload.is_some_and(|it| MamVersion::of(it.namespace()).is_some())
            && request
                .to
                .as_ref()
                .is_some_and(|to| to.domain() == self.jid.domain())
    }

    /// Sends a stanza that a host's feature produced, as if the client had sent it. If the stanza is addressed to a
    /// host again, it bounces.
    fn send_copy(
        &mut self,
        sender: &StanzaSender,
        copy: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let StanzaType::Message(_) = copy.kind {
            step.next_effects().push(AccountEffect::Accepted);
        }
        let to = copy.to.as_ref().map(|to| destination_of(to, &cx.env.hosts));
        if let None | Some(StanzaDestination::Host(_)) = to {
            return step
                .next_effects()
                .bounce(copy, Condition::ServiceUnavailable);
        }
        self.filter_sent(sender, copy, cx, step);
    }

    /// Handles a stanza to another server while federation is off (RFC 6120 §10.4). Cancellations and pre-approvals of
    /// subscriptions (RFC 6121 §3.4) still change the roster; errors and results are dropped.
    fn sent_without_federation(
        &mut self,
        stanza: Stanza,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        if let StanzaType::Presence(
            PresenceType::Subscribed | PresenceType::Unsubscribe | PresenceType::Unsubscribed,
        ) = stanza.kind
        {
            return self
                .contacts()
                .subscription_sent(stanza, to, false, cx, step);
        }
        step.next_effects()
            .bounce(stanza, Condition::RemoteServerNotFound);
    }
}

/// Drops or bounces a message or presence to a host that no feature handles.
pub(super) fn reject_unhandled(stanza: Stanza, out: &mut AccountEffects) {
    match stanza.kind {
        StanzaType::Presence(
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
fn without_forged_delay(stanza: Stanza, cx: &AccountInputContext<'_>) -> Stanza {
    if !stanza.has(DelayedDelivery::NAME, ns::DELAY) {
        return stanza;
    }
    let Ok(children) = stanza.children() else {
        return stanza;
    };
    let is_forged = |element: &rookery_xml::Element| {
        let from = DelayedDelivery::parse(element).and_then(|delay| delay.from);
        from.is_some_and(|from| cx.env.hosts.get(from.as_str()).is_some())
    };
    let mut children = children.into_iter();
    let mut stanza = stanza;
    // `retain` visits the children in the same order as `children`, so each call checks the matching child.
    stanza.retain(|_| children.next().is_none_or(|child| !is_forged(&child)));
    stanza
}

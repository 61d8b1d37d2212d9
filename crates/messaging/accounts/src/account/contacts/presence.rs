//! Presence broadcast, initial presence and inbound presence (RFC 6121 §4).

use rookery_delivery::SessionKey;
use rookery_extension::{FeatureStateMap, PresenceEvent, RosterView as _, SessionView};
use rookery_stanza::payload::room_status;
use rookery_stanza::{Condition, Jid, PresenceType, Stanza, StanzaType, ns};

use super::ContactHandler;
use super::roster::has_to;
use crate::account::AccountInputContext;
use crate::account::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use crate::account::profile::{delay, hidden_from};
use crate::account::session::{AccountSession, AvailablePresence};
use crate::labels::RoutingOutcome;

impl ContactHandler<'_> {
    /// Handles a client's initial presence or presence update (RFC 6121 §4.2.2, §4.4.2). Returns whether it is the former.
    pub(in crate::account) fn available(
        &mut self,
        key: &SessionKey,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) -> bool {
        let Ok(priority) = priority(&stanza) else {
            step.next_effects().bounce(stanza, Condition::BadRequest);
            return false;
        };
        let initial = self
            .sessions
            .set_available(key.id, stanza.clone(), priority, Some(cx.now));
        let kept = self.feature_state_of(key);
        self.broadcast_to_subscribers(stanza.clone(), &kept, cx, step.next_effects());
        let session = self.sessions.get_mut(key.id);
        let was_restored = session.is_some_and(|it| std::mem::take(&mut it.has_restored_presence));
        if initial {
            self.send_initial_presence(key, cx, step.next_effects());
        } else if was_restored && self.ingress.current.is_some() {
            // This may be the initial presence again, which the session's node resends after a crash.
            self.probe_contacts(&key.jid, cx, step.next_effects());
        }
        self.notify_features_of_presence(&key.jid, &stanza, initial, cx);
        initial
    }

    /// Sends a newly available resource the presence of the account's other resources and the pending subscription
    /// requests (§3.1.3), and probes its contacts (§4.3.1).
    fn send_initial_presence(
        &mut self,
        key: &SessionKey,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let others: Vec<Stanza> = self
            .sessions
            .available()
            .filter(|(session, _)| session.key.id != key.id)
            .map(|(_, presence)| self.cached(presence).with_to(self.jid.to_jid()))
            .collect();
        let requests = self.state.roster.requests();
        let is_shared = |from: &Jid| self.state.roster.shared.is_subscriber(from.bare_str());
        let (granted, requests): (Vec<Stanza>, Vec<Stanza>) = requests
            .filter(|request| self.is_request_allowed(request, cx))
            .partition(|request| request.from.as_ref().is_some_and(is_shared));
        // A shared group has granted these since they were stored. Receiving them again answers and deletes them.
        for request in granted {
            out.route(request);
        }
        if let Some(session) = self.sessions.get_mut(key.id) {
            for stanza in others.into_iter().chain(requests) {
                session.deliver(stanza, out);
            }
        }
        self.probe_contacts(&key.jid, cx, out);
        // RFC 6121 §3.1.2: resend unanswered subscription requests, because they may have been lost.
        for contact in self.sharing(self.state.roster.unanswered(), cx) {
            let request = Stanza::presence(PresenceType::Subscribe);
            out.route(request.with_from(self.jid.to_jid()).with_to(contact));
        }
    }

    /// Broadcasts a session's presence to subscribers and to the account's available resources. `kept` is the
    /// session's feature state.
    pub(super) fn broadcast_to_subscribers(
        &mut self,
        stanza: Stanza,
        kept: &FeatureStateMap,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        out.settled(stanza.kind, RoutingOutcome::Local);
        let own = stanza.clone().with_to(self.jid.to_jid());
        self.sessions.deliver_to_available(&own, out);
        self.send_to_subscribers(stanza, kept, cx, out);
    }

    pub(super) fn send_to_subscribers(
        &self,
        stanza: Stanza,
        kept: &FeatureStateMap,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let Some(jid) = &stanza.from else { return };
        let session = SessionView {
            jid,
            client: None,
            is_connected: true,
            presence: Some(&stanza),
            feature_state: kept,
        };
        let (features, account) = (&cx.env.features, self.view(cx));
        let subscribers = self.state.roster.subscribers();
        let shown = subscribers.filter(|to| features.shows_presence(session, to, account));
        let subscribers: Vec<Jid> = shown.collect();
        // After a restart, the members of shared groups may only seem offline, and the shard then repeats the broadcast.
        if !subscribers.is_empty() || !self.state.roster.shared.is_empty() {
            out.push(AccountEffect::FanOut {
                stanza,
                to: subscribers,
            });
        }
    }

    /// The features' state for a session.
    fn feature_state_of(&self, session: &SessionKey) -> FeatureStateMap {
        let session = self.sessions.get(session.id);
        session.map_or_else(FeatureStateMap::default, |session| {
            session.view().feature_state.clone()
        })
    }

    /// Keeps those `contacts` that the features' stanza filters allow to see the account's
    /// presence.
    pub(super) fn sharing(
        &self,
        contacts: impl Iterator<Item = Jid>,
        cx: &AccountInputContext<'_>,
    ) -> impl Iterator<Item = Jid> {
        let view = self.view(cx);
        contacts.filter(move |jid| cx.env.features.shares_presence(jid, view))
    }

    /// Passes a presence broadcast to the features.
    pub(super) fn notify_features_of_presence(
        &mut self,
        session: &Jid,
        stanza: &Stanza,
        initial: bool,
        cx: &AccountInputContext<'_>,
    ) {
        let is_offline = self.sessions.available().next().is_none();
        let event = PresenceEvent {
            session,
            stanza,
            initial,
            last_seen: self
                .state
                .last_unavailable
                .filter(|_| is_offline)
                .unwrap_or(cx.now),
        };
        let orders = cx.env.features.on_presence(event, self.view(cx));
        if !orders.is_empty() {
            self.orders.push((orders, Some(session.clone())));
        }
    }

    /// Sends a new subscriber the account's presence and any messages from features.
    pub(super) fn greet_subscriber(
        &self,
        contact: &Jid,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        self.show_presence(contact, cx, out);
        for message in cx
            .env
            .features
            .on_subscriber_approved(contact, self.view(cx))
        {
            out.push(AccountEffect::Accepted);
            out.route(message);
        }
    }

    /// Sends the current presence of every available resource to a contact that may now see it (§3.1.5).
    pub(super) fn show_presence(
        &self,
        to: &Jid,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let (features, account) = (&cx.env.features, self.view(cx));
        let shown = self
            .sessions
            .available()
            .filter(|(session, _)| features.shows_presence(session.view(), to, account));
        for (_, presence) in shown {
            out.route(self.cached(presence).with_to(to.clone()));
        }
    }

    /// A copy of an earlier presence, with the time when it was sent (XEP-0203 §3).
    fn cached(&self, presence: &AvailablePresence) -> Stanza {
        let mut stanza = presence.stanza.clone();
        if let Some(sent_at) = presence.sent_at.filter(|_| !stanza.has("delay", ns::DELAY)) {
            stanza.append(delay(self.jid, sent_at).to_element());
        }
        stanza
    }

    /// Sends unavailable presence for every resource to a former subscriber (§3.2.2, §3.3.3).
    pub(super) fn hide_presence(&self, to: &Jid, out: &mut AccountEffects) {
        if self.state.roster.shared.is_subscriber(to.bare_str()) {
            return;
        }
        for (session, _) in self.sessions.available() {
            let gone = Stanza::presence(PresenceType::Unavailable);
            out.route(gone.with_from(session.key.jid.clone()).with_to(to.clone()));
        }
    }

    /// Delivers inbound presence or a presence error (§4.2.3, §4.4.3, §4.5.3, §8.5).
    pub(in crate::account) fn presence_received(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let Some(to) = &stanza.to else {
            return out.ignore(stanza);
        };
        if to.is_full() {
            let Some(session) = self.sessions.at_mut(to) else {
                return out.ignore(stanza);
            };
            match (stanza.kind, &stanza.from) {
                // A room on this server has removed the session after a fault, and its join may yet be resent. The
                // room stays a recipient, so that the session's unavailable presence follows that join.
                (StanzaType::Presence(PresenceType::Unavailable), Some(from))
                    if cx.env.hosts.is_local_domain(from.domain())
                        && room_status::has(stanza, room_status::REMOVED_BY_ERROR) => {}
                // The sender is gone, so it is no longer a recipient of directed presence (RFC 6121 §4.6.1).
                (StanzaType::Presence(PresenceType::Unavailable), Some(from)) => {
                    session.remove_directed_recipient(from);
                }
                // A room's self-presence proves that the session is an occupant, so record the room
                // as a recipient of the session's directed presence. Joining already did so, but a
                // late unavailable presence, meant for an earlier session with this JID, may have
                // undone it.
                (StanzaType::Presence(PresenceType::Available), Some(from))
                    if cx.env.hosts.is_external(from.domain())
                        && room_status::has(stanza, room_status::SELF) =>
                {
                    session.add_directed_recipient(from);
                }
                (StanzaType::Presence(PresenceType::Available), Some(from))
                    if session.available_since.is_none() =>
                {
                    session.has_early_presence |= has_to(self.state.roster.subscription(from));
                }
                _ => {}
            }
            return session.deliver_and_count(stanza.clone(), out);
        }
        self.bare_presence_received(stanza, cx, out);
    }

    /// Delivers presence that is addressed to the bare JID (§8.5.2.1.2).
    fn bare_presence_received(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let is_early = |it: &AccountSession| it.has_early_presence && it.available_since.is_none();
        let mut is_any_early = false;
        if let (StanzaType::Presence(PresenceType::Unavailable), Some(from)) =
            (stanza.kind, &stanza.from)
        {
            for session in self.sessions.iter_mut() {
                session.remove_directed_recipient(from); // §4.6.1
                is_any_early |= is_early(session);
            }
        }
        if !is_any_early && self.sessions.available().next().is_none() {
            return out.ignore(stanza);
        }
        out.settled(stanza.kind, RoutingOutcome::Local);
        let hidden = hidden_from(stanza, self.sessions, self.view(cx), cx);
        if hidden.is_empty() && !is_any_early {
            return self.sessions.deliver_to_available(stanza, out);
        }
        let open = |session: &&mut AccountSession| {
            (session.presence.is_some() || is_any_early && is_early(session))
                && !hidden.contains(&session.key.id)
        };
        for session in self.sessions.iter_mut().filter(open) {
            session.deliver(stanza.clone(), out);
        }
    }
}

/// Parses the priority of a presence stanza (RFC 6121 §4.7.2.3); 0 if it has none.
fn priority(stanza: &Stanza) -> Result<i8, ()> {
    let text = stanza.child_text("priority", ns::CLIENT).map_err(drop)?;
    match text.unwrap_or_default().trim() {
        "" => Ok(0),
        text => text.parse().map_err(drop),
    }
}

//! Presence broadcast, initial presence and inbound presence (RFC 6121 §4).

use std::collections::BTreeSet;

use rookery_delivery::{SessionId, SessionKey};
use rookery_extension::{FeatureStateMap, PresenceEvent, SessionView};
use rookery_stanza::payload::room_status;
use rookery_stanza::{Condition, Jid, PresenceType, Stanza, StanzaDedupId, StanzaType, ns};

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use super::session::AccountSession;
use super::{Account, AccountInputContext, CrashedSessionPresence};
use crate::labels::RoutingOutcome;

/// The presence state of a session that has become unavailable.
struct UnavailableSessionState {
    /// `None` if the session was lost in a crash.
    id: Option<SessionId>,
    was_available: bool,
    detached_at: Option<u64>,
    /// The recipients of the session's directed presence.
    directed_recipients: BTreeSet<Jid>,
    /// The features' state for the session.
    feature_state: FeatureStateMap,
}

// === impl UnavailableSessionState ===

impl UnavailableSessionState {
    fn of(session: &mut AccountSession) -> Self {
        let kept = session.view().feature_state.clone();
        let (was_available, shared) = session.end_presence();
        Self {
            id: Some(session.key.id),
            detached_at: session.detached_at,
            was_available,
            directed_recipients: shared,
            feature_state: kept,
        }
    }
}

impl Account {
    /// Broadcasts presence without `to` (RFC 6120 §10.3.2).
    pub(super) fn broadcast(
        &mut self,
        session: &SessionKey,
        stanza: Stanza,
        kind: PresenceType,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        match kind {
            PresenceType::Available => self.available(session, stanza, cx, step),
            PresenceType::Unavailable => self.unavailable(session, stanza, cx, step),
            // Subscription requests and answers cannot be broadcast: they need a `to`.
            PresenceType::Subscribe
            | PresenceType::Subscribed
            | PresenceType::Unsubscribe
            | PresenceType::Unsubscribed => {
                step.next_effects().bounce(stanza, Condition::BadRequest);
            }
            PresenceType::Probe | PresenceType::Error => step.next_effects().ignore(&stanza),
        }
    }

    /// Handles a client's initial presence or presence update (RFC 6121 §4.2.2, §4.4.2).
    fn available(
        &mut self,
        key: &SessionKey,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Ok(priority) = priority(&stanza) else {
            return step.next_effects().bounce(stanza, Condition::BadRequest);
        };
        let initial = self
            .sessions
            .set_available(key.id, stanza.clone(), priority);
        let kept = self.feature_state_of(key);
        self.broadcast_to_subscribers(stanza.clone(), &kept, cx, step.next_effects());
        if initial {
            self.send_initial_presence(key, cx, step.next_effects());
            self.inherit_from_detached(key.id);
        }
        self.notify_features_of_presence(&key.jid, &stanza, initial, cx, step);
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
            .map(|(_, presence)| presence.stanza.clone().with_to(self.jid.to_jid()))
            .collect();
        let requests = self.roster.requests();
        let requests: Vec<Stanza> = requests
            .filter(|request| self.is_request_allowed(request, cx))
            .collect();
        if let Some(session) = self.sessions.get_mut(key.id) {
            for stanza in others.into_iter().chain(requests) {
                session.deliver(stanza, out);
            }
        }
        self.probe_contacts(&key.jid, cx, out);
        // RFC 6121 §3.1.2: resend unanswered subscription requests, because they may have been lost.
        for contact in self.sharing(self.roster.unanswered(), cx) {
            let request = Stanza::presence(PresenceType::Subscribe);
            out.route(request.with_from(self.jid.to_jid()).with_to(contact));
        }
    }

    /// Handles unavailable presence from a client (§4.5.2).
    fn unavailable(
        &mut self,
        key: &SessionKey,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let Some(session) = self.sessions.get_mut(key.id) else {
            return;
        };
        let ended = UnavailableSessionState::of(session);
        if ended.was_available {
            session.deliver(
                stanza.clone().with_to(self.jid.to_jid()),
                step.next_effects(),
            );
        }
        self.send_unavailable(&key.jid, stanza, ended, cx, step);
    }

    /// Sends unavailable presence on behalf of a session that ended without it (§4.5.2).
    pub(super) fn gone_offline(
        &mut self,
        session: &mut AccountSession,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let stanza = Stanza::presence(PresenceType::Unavailable);
        let mut ended = UnavailableSessionState::of(session);
        let jid = &session.key.jid;
        let next = self.sessions.at_mut(jid);
        if let Some(next) = next.filter(|next| next.presence.is_some()) {
            // A newer session is available at this JID, so send no unavailable presence. That session inherits the
            // recipients of the ended session's directed presence.
            next.directed_recipients
                .append(&mut ended.directed_recipients);
            return;
        }
        self.send_unavailable(jid, stanza.with_from(jid.clone()), ended, cx, step);
        self.forget_directed(jid, step);
    }

    /// Consumes an account that has panicked, and returns its sessions that have sent presence.
    pub fn into_lost_sessions(mut self) -> Vec<CrashedSessionPresence> {
        let crashed = |session: &mut AccountSession| {
            let (was_available, shared) = session.end_presence();
            let jid = session.key.jid.clone();
            (was_available || !shared.is_empty()).then_some(CrashedSessionPresence {
                jid,
                was_available,
                directed_recipients: shared,
            })
        };
        self.sessions.iter_mut().filter_map(crashed).collect()
    }

    /// Sends unavailable presence for sessions that were lost in a crash (§4.5.2).
    pub(super) fn announce_lost_sessions(
        &mut self,
        sessions: Vec<CrashedSessionPresence>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        for CrashedSessionPresence {
            jid,
            was_available,
            directed_recipients: mut shared,
        } in sessions
        {
            if self.sessions.at(&jid).is_none() {
                shared.extend(self.directed.of(&jid));
            }
            let next = self.sessions.at_mut(&jid);
            if let Some(next) = next.filter(|next| next.presence.is_some()) {
                // A newer session is available at this JID, so send no unavailable presence. That session inherits the
                // recipients of the crashed session's directed presence.
                next.directed_recipients.append(&mut shared);
                continue;
            }
            let stanza = Stanza::presence(PresenceType::Unavailable).with_from(jid.clone());
            let ended = UnavailableSessionState {
                id: None,
                detached_at: None,
                was_available,
                directed_recipients: shared,
                feature_state: FeatureStateMap::default(),
            };
            self.send_unavailable(&jid, stanza, ended, cx, step);
            self.forget_directed(&jid, step);
        }
    }

    /// Sends contacts unavailable presence for a resource whose node crashed, unless a newer session is available at
    /// that JID.
    pub(super) fn announce_crashed_resource(
        &mut self,
        jid: Jid,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let crashed = CrashedSessionPresence {
            jid,
            was_available: true,
            directed_recipients: BTreeSet::new(),
        };
        self.announce_lost_sessions(vec![crashed], cx, step);
    }

    /// Sends unavailable presence to subscribers, if the resource was available, and to the recipients of its
    /// directed presence (§4.6.3).
    fn send_unavailable(
        &mut self,
        session: &Jid,
        stanza: Stanza,
        ended: UnavailableSessionState,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let mut shared = ended.directed_recipients;
        if let Some(id) = ended.id {
            // Send unavailable presence to rooms first, without waiting for the store. The
            // session's resource is freed without waiting either, and a new session could then use
            // the same JID.
            let hosts = &cx.env.hosts;
            let ingress = StanzaDedupId::of_presence(id.0, self.ingress.next_id());
            shared.retain(|to| {
                let is_service =
                    hosts.is_external(to.domain()) && hosts.is_local_domain(to.domain());
                if !is_service || self.may_see(to) {
                    return true;
                }
                let presence = stanza.clone().with_to(to.clone());
                step.next_effects()
                    .push(AccountEffect::SendSessionPresence(presence, ingress));
                false
            });
        }
        if ended.was_available {
            self.last_unavailable = self
                .last_unavailable
                .max(ended.detached_at.or(Some(cx.now)));
            shared.retain(|jid| !self.may_see(jid));
            self.broadcast_to_subscribers(
                stanza.clone(),
                &ended.feature_state,
                cx,
                step.next_effects(),
            );
            self.notify_features_of_presence(session, &stanza, false, cx, step);
        }
        if !shared.is_empty() {
            let to = shared.into_iter().collect();
            step.next_effects()
                .push(AccountEffect::FanOut { stanza, to });
        }
    }

    /// Broadcasts a session's presence to subscribers and to the account's available resources. `kept` is the
    /// session's feature state.
    fn broadcast_to_subscribers(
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
        let subscribers = self.roster.subscribers();
        let shown = subscribers.filter(|to| features.shows_presence(session, to, account));
        let subscribers: Vec<Jid> = shown.collect();
        if !subscribers.is_empty() {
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
    fn notify_features_of_presence(
        &mut self,
        session: &Jid,
        stanza: &Stanza,
        initial: bool,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_offline = self.sessions.available().next().is_none();
        let event = PresenceEvent {
            session,
            stanza,
            initial,
            last_seen: self
                .last_unavailable
                .filter(|_| is_offline)
                .unwrap_or(cx.now),
        };
        let orders = cx.env.features.on_presence(event, self.view(cx));
        self.run_orders(orders, Some(session), cx, step);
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
            out.route(presence.stanza.clone().with_to(to.clone()));
        }
    }

    /// Sends unavailable presence for every resource to a former subscriber (§3.2.2, §3.3.3).
    pub(super) fn hide_presence(&self, to: &Jid, out: &mut AccountEffects) {
        for (session, _) in self.sessions.available() {
            let gone = Stanza::presence(PresenceType::Unavailable);
            out.route(gone.with_from(session.key.jid.clone()).with_to(to.clone()));
        }
    }

    /// Delivers inbound presence or a presence error (§4.2.3, §4.4.3, §4.5.3, §8.5).
    pub(super) fn presence_received(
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
                _ => {}
            }
            return session.deliver_and_count(stanza.clone(), out);
        }
        if let (StanzaType::Presence(PresenceType::Unavailable), Some(from)) =
            (stanza.kind, &stanza.from)
        {
            for session in self.sessions.iter_mut() {
                session.remove_directed_recipient(from); // §4.6.1
            }
        }
        if self.sessions.available().next().is_none() {
            return out.ignore(stanza);
        }
        out.settled(stanza.kind, RoutingOutcome::Local);
        let hidden = self.hidden_from(stanza, cx);
        if hidden.is_empty() {
            return self.sessions.deliver_to_available(stanza, out);
        }
        let open = |session: &&mut AccountSession| {
            session.presence.is_some() && !hidden.contains(&session.key.id)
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

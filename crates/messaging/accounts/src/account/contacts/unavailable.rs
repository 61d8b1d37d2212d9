//! Unavailable presence of sessions that sign off, end or are lost in a crash (RFC 6121 §4.5).

use std::collections::BTreeSet;

use rookery_delivery::{SessionId, SessionKey};
use rookery_extension::FeatureStateMap;
use rookery_stanza::{Jid, PresenceType, Stanza, StanzaDedupId};

use super::ContactHandler;
use crate::account::effect::{AccountEffect, AccountInputOutcome};
use crate::account::session::AccountSession;
use crate::account::{AccountInputContext, CrashedSessionPresence};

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

impl ContactHandler<'_> {
    /// Handles unavailable presence from a client (§4.5.2).
    pub(in crate::account) fn unavailable(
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
    pub(in crate::account) fn gone_offline(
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

    /// Sends unavailable presence for sessions that were lost in a crash (§4.5.2).
    pub(in crate::account) fn announce_lost_sessions(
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
                shared.extend(self.state.directed.of(&jid));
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
    pub(in crate::account) fn announce_crashed_resource(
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
            self.state.last_unavailable = self
                .state
                .last_unavailable
                .max(ended.detached_at.or(Some(cx.now)));
            shared.retain(|jid| !self.may_see(jid));
            self.broadcast_to_subscribers(
                stanza.clone(),
                &ended.feature_state,
                cx,
                step.next_effects(),
            );
            self.notify_features_of_presence(session, &stanza, false, cx);
        }
        if !shared.is_empty() {
            let to = shared.into_iter().collect();
            step.next_effects()
                .push(AccountEffect::FanOut { stanza, to });
        }
    }
}

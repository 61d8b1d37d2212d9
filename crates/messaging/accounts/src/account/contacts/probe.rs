//! Sends and answers presence probes (RFC 6121 §4.3, §4.6.6).

use rookery_delivery::SessionId;
use rookery_stanza::{Jid, PresenceType, Stanza};

use super::ContactHandler;
use crate::account::AccountInputContext;
use crate::account::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use crate::account::profile::delay;
use crate::labels::RoutingOutcome;

impl ContactHandler<'_> {
    /// Probes the contacts on behalf of a resource (§4.3.1).
    pub(super) fn probe_contacts(
        &self,
        from: &Jid,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let to: Vec<Jid> = self
            .sharing(self.state.roster.subscriptions(), cx)
            .collect();
        if !to.is_empty() {
            let from = from.clone();
            out.push(AccountEffect::Probe { from, to });
        }
    }

    /// Sends an available session's presence to the subscribers again, and probes the contacts.
    pub(in crate::account) fn repeat_presence(
        &self,
        id: SessionId,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let mut available = self.sessions.available();
        if let Some((session, presence)) = available.find(|(it, _)| it.key.id == id) {
            let state = session.view().feature_state;
            self.send_to_subscribers(presence.stanza.clone(), state, cx, out);
            self.probe_contacts(&session.key.jid, cx, out);
        }
    }

    /// Answers a presence probe from a local contact that became available. Sends nothing if the account is offline.
    pub(in crate::account) fn probed(
        &mut self,
        from: &Jid,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let features = &cx.env.features;
        if !self.profile.existence.exists() || !features.shares_presence(from, self.view(cx)) {
            return;
        }
        if self.may_see(from) {
            self.show_presence(from, cx, out);
        } else if !self.state.roster.is_pending_in(from) {
            out.route(self.unsubscribed(from));
        }
    }

    /// Handles a presence probe. A probe with a payload is offered to the features first.
    pub(in crate::account) fn probe(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let is_plain = stanza.names().is_empty() || !self.profile.existence.exists();
        let asked = || cx.env.features.on_probe(stanza, self.view(cx));
        match (!is_plain).then(asked).flatten() {
            Some(orders) => {
                step.next_effects()
                    .settled(stanza.kind, RoutingOutcome::Local);
                self.orders.push((orders, None));
            }
            None => self.probe_received(stanza, cx, step.next_effects()),
        }
    }

    /// Answers a `<presence type='probe'/>` stanza.
    fn probe_received(
        &mut self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let (Some(from), Some(to)) = (&stanza.from, &stanza.to) else {
            return out.ignore(stanza);
        };
        if self.state.roster.is_pending_in(from) && !self.may_see(from) {
            // Do not answer: the usual reply, `unsubscribed`, would deny a subscription request that the user has yet
            // to decide on.
            return out.ignore(stanza);
        }
        out.settled(stanza.kind, RoutingOutcome::Local);
        if !self.profile.existence.exists() || !self.may_see(from) {
            // §4.6.6: a recipient of directed presence may probe that resource.
            let shared = self
                .sessions
                .at(to)
                .is_some_and(|session| session.has_directed_recipient(from));
            let answer = if shared {
                empty_presence(PresenceType::Available, to, from)
            } else {
                self.unsubscribed(from)
            };
            return out.route(mirror_id(answer, stanza));
        }
        if to.is_full() {
            // A probe to a full JID reveals only whether that resource is available (RFC 6121 §4.3.2, last paragraph).
            let available = self
                .sessions
                .at(to)
                .is_some_and(|session| session.presence.is_some());
            let kind = if available {
                PresenceType::Available
            } else {
                PresenceType::Unavailable
            };
            let answer = empty_presence(kind, to, from);
            return out.route(if available {
                answer
            } else {
                mirror_id(answer, stanza)
            });
        }
        if self.sessions.available().next().is_some() {
            return self.show_presence(from, cx, out);
        }
        let mut answer = empty_presence(PresenceType::Unavailable, to, from);
        if let Some(since) = self.state.last_unavailable {
            answer.append(delay(self.jid, since.min(cx.now)).to_element());
        }
        out.route(mirror_id(answer, stanza));
    }

    /// Builds `unsubscribed` presence from the account's bare JID to that of `to` (RFC 6121 §4.3.2, rule 1).
    fn unsubscribed(&self, to: &Jid) -> Stanza {
        Stanza::presence(PresenceType::Unsubscribed)
            .with_from(self.jid.to_jid())
            .with_to(to.bare().to_jid())
    }
}

/// Builds presence without children.
fn empty_presence(kind: PresenceType, from: &Jid, to: &Jid) -> Stanza {
    Stanza::presence(kind)
        .with_from(from.clone())
        .with_to(to.clone())
}

/// Copies the probe's id to the answer (§4.3.2.1).
fn mirror_id(mut answer: Stanza, probe: &Stanza) -> Stanza {
    answer.id.clone_from(&probe.id);
    answer
}

//! Handles stanzas that components or other servers address to a host's domain (RFC 6120 §10.5.1, §10.5.2).
//!
//! When one of the host's own accounts sends such a stanza, that account handles it (see `outbound`).

use rookery_stanza::{Condition, Jid, Stanza, StanzaType};

use super::effect::{AccountEffect, AccountEffects, AccountInputOutcome};
use super::outbound::reject_unhandled;
use super::{Account, AccountInputContext};
use crate::labels::RoutingOutcome;

impl Account {
    /// Answers a request to the host, or passes a message or presence to the features.
    pub(super) fn received_at_host(
        &self,
        stanza: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let StanzaType::Iq(kind) = stanza.kind else {
            return self.read_at_host(stanza, cx, step.next_effects());
        };
        if !kind.is_request() {
            return step.next_effects().ignore(&stanza);
        }
        let is_host = stanza.to.as_ref().is_some_and(Jid::is_bare);
        match self.host(cx) {
            Some(host) if is_host => self.iq_to_host(stanza, host, cx, step),
            _ => step
                .next_effects()
                .bounce(stanza, Condition::ServiceUnavailable),
        }
    }

    /// Lets the installed features handle a stanza that is addressed to the host's domain, and
    /// routes the messages that they send in response.
    fn read_at_host(&self, stanza: Stanza, cx: &AccountInputContext<'_>, out: &mut AccountEffects) {
        let read = |host| {
            cx.env
                .features
                .handle_external_message_to_host(&stanza, host)
        };
        let Some(messages) = self.host(cx).and_then(read) else {
            return reject_unhandled(stanza, out);
        };
        out.settled(stanza.kind, RoutingOutcome::Local);
        for message in messages {
            out.push(AccountEffect::Accepted);
            out.route(message);
        }
    }
}

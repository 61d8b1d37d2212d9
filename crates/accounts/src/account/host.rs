//! Stanzas to a host from elsewhere, such as a component (RFC 6120 §10.5.1, §10.5.2). Those from the host's own
//! accounts are handled at their homes.

use rookery_stanza::{Condition, Jid, Kind, Stanza};

use super::effect::{Effect, Effects, Step};
use super::outbound::unread;
use super::{Account, Context};
use crate::labels::Outcome;

impl Account {
    /// Answers a request to the host, or passes a message or presence to the features.
    pub(super) fn received_at_host(&self, stanza: Stanza, cx: &Context<'_>, step: &mut Step) {
        let Kind::Iq(kind) = stanza.kind else {
            return match self.send_for(&stanza, cx, step.now()) {
                Some(Ok(())) => step.now().settled(stanza.kind, Outcome::Local),
                Some(Err(condition)) => step.now().bounce(stanza, condition),
                None => self.read_at_host(stanza, cx, step.now()),
            };
        };
        if !kind.is_request() {
            return step.now().ignore(&stanza);
        }
        let is_host = stanza.to.as_ref().is_some_and(Jid::is_bare);
        match self.host(cx) {
            Some(host) if is_host => self.iq_to_host(stanza, host, cx, step),
            _ => step.now().bounce(stanza, Condition::ServiceUnavailable),
        }
    }

    /// Lets a feature handle the stanza, and routes the resulting messages.
    fn read_at_host(&self, stanza: Stanza, cx: &Context<'_>, out: &mut Effects) {
        let read = |host| cx.rules.features.received_at_host(&stanza, host);
        let Some(messages) = self.host(cx).and_then(read) else {
            return unread(stanza, out);
        };
        out.settled(stanza.kind, Outcome::Local);
        for message in messages {
            out.push(Effect::Accepted);
            out.route(message);
        }
    }
}

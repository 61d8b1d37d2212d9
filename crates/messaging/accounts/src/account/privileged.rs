//! XEP-0356: components, and the administration API's sessions, that read and change rosters, and send stanzas for accounts.

use std::sync::Arc;

use rookery_extension::address_to_home;
use rookery_stanza::{Condition, IqType, Jid, Stanza, StanzaDedupId, StanzaType};

use super::effect::{AccountEffects, AccountInputOutcome};
use super::sender::{StanzaSender, bounce_wrapper};
use super::{Account, AccountInputContext};
use crate::labels::RoutingOutcome;

impl Account {
    /// Handles a roster request. Only the account itself or a privileged component may send one (RFC 6121 §2.1.5).
    pub(super) fn roster_request(
        &mut self,
        request: Stanza,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let may = |from: &Jid| self.is_own(from) || self.is_privileged(from, request.kind, cx);
        if !request.from.as_ref().is_some_and(may) {
            return step.next_effects().bounce(request, Condition::Forbidden);
        }
        self.with_contacts(cx, step, |contacts, step| {
            contacts.roster_request(request, cx, step);
        });
    }

    /// Whether a component may make this roster request (XEP-0356 §3).
    fn is_privileged(&self, from: &Jid, kind: StanzaType, cx: &AccountInputContext<'_>) -> bool {
        let privileges = self.host(cx).and_then(|host| host.privileges(from));
        self.is_usable(cx)
            && privileges.is_some_and(|it| match kind {
                StanzaType::Iq(IqType::Get) => it.reads_rosters,
                _ => it.changes_rosters,
            })
    }

    /// Whether an administrative operation has chosen another address of the account as a message's sender.
    pub(super) fn keeps_from(&self, session: &Jid, stanza: &Stanza) -> bool {
        matches!(stanza.kind, StanzaType::Message(_))
            && (stanza.from.as_ref()).is_some_and(|it| it != session && self.is_own(it))
            && self.sessions.is_internal(session)
    }

    /// Whether components may act for the account. They have no credential version, so a new password stops none.
    fn is_usable(&self, cx: &AccountInputContext<'_>) -> bool {
        self.exists() && self.access.allows(None, None, cx.now)
    }

    /// Sends the stanza that came in a component's `wrapper`, on the path of the account's own stanzas.
    pub(super) fn send_privileged(
        &mut self,
        mut wrapper: Stanza,
        unwrapped: Result<Stanza, Condition>,
        ingress: Option<StanzaDedupId>,
        cx: &AccountInputContext<'_>,
        step: &mut AccountInputOutcome,
    ) {
        let out = step.next_effects();
        let mut stanza = match unwrapped {
            Ok(stanza) => stanza,
            Err(condition) => return bounce_wrapper(wrapper, condition, out),
        };
        if !stanza.from.as_ref().is_some_and(|from| self.is_own(from)) {
            address_to_home(&mut wrapper, &stanza);
            return out.route(wrapper);
        }
        if self.jid.local().is_none() {
            return out.route(stanza);
        }
        if !self.is_usable(cx) {
            return bounce_wrapper(wrapper, Condition::Forbidden, out);
        }
        if stanza.is_request() {
            if !self.still_passes_filters(&wrapper, cx) {
                return bounce_wrapper(wrapper, Condition::ServiceUnavailable, out);
            }
            let Some(id) = cx.env.privileged_iq_key.request_id(&wrapper, &stanza) else {
                return bounce_wrapper(wrapper, Condition::BadRequest, out);
            };
            stanza.id = Some(id.into());
        }
        self.ingress.current = ingress;
        self.filter_sent(
            &StanzaSender::Component(Arc::new(wrapper)),
            stanza,
            cx,
            step,
        );
        self.ingress.current = None;
    }

    /// Forwards the answer to a privileged request to its component. Returns false if no component asked for it.
    pub(super) fn return_privileged_answer(
        &self,
        answer: &Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) -> bool {
        let key = &cx.env.privileged_iq_key;
        let Some(wrapper) = self.host(cx).and_then(|host| key.wrap_answer(answer, host)) else {
            return false;
        };
        out.settled(answer.kind, RoutingOutcome::Local);
        out.route(wrapper);
        true
    }
}

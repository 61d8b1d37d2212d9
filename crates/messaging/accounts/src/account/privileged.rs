//! XEP-0356: components, and the administration API's sessions, that read and change rosters, and send stanzas for accounts.

use std::sync::Arc;

use rookery_extension::address_to_home;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaDedupId, StanzaType, ns};
use rookery_storage::{RosterUpdate, RosterWrite, Subscription};
use rookery_xml::Element;

use super::effect::{AccountEffects, AccountInputOutcome};
use super::roster::item;
use super::sender::{StanzaSender, bounce_wrapper};
use super::{Account, AccountInputContext};
use crate::labels::RoutingOutcome;

impl Account {
    /// Whether a component may make this roster request (XEP-0356 §3).
    pub(super) fn is_privileged(
        &self,
        from: &Jid,
        kind: StanzaType,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let privileges = self.host(cx).and_then(|host| host.privileges(from));
        self.is_usable(cx)
            && privileges.is_some_and(|it| match kind {
                StanzaType::Iq(IqType::Get) => it.reads_rosters,
                _ => it.changes_rosters,
            })
    }

    /// Whether the server has opened this session itself, for an administrative operation.
    fn is_internal_session(&self, jid: &Jid) -> bool {
        let session = self.sessions.at(jid).filter(|_| self.is_own(jid));
        session.is_some_and(|it| it.credential_version.is_none())
    }

    /// Whether an administrative operation has chosen another address of the account as a message's sender.
    pub(super) fn keeps_from(&self, session: &Jid, stanza: &Stanza) -> bool {
        matches!(stanza.kind, StanzaType::Message(_))
            && (stanza.from.as_ref()).is_some_and(|it| it != session && self.is_own(it))
            && self.is_internal_session(session)
    }

    /// The subscription state that an administrative operation sets, or that a privileged component, such as a gateway,
    /// sets for a contact on its own domain.
    ///
    /// In all other cases a roster set cannot change the subscription state (RFC 6121 §2.1.2.5).
    pub(super) fn granted(
        &self,
        request: &Stanza,
        query: &Element,
        contact: &BareJid,
    ) -> Option<Subscription> {
        let from = request.from.as_ref()?;
        let item = query.child("item", ns::ROSTER)?;
        let state = match item.attribute("subscription")? {
            "both" => Subscription::Both,
            "to" => Subscription::To,
            "from" => Subscription::From,
            "none" => Subscription::None,
            _ => return None,
        };
        let is_gateway = !self.is_own(from) && contact.domain() == from.domain();
        let is_forced = item.attribute("forced").is_some() && self.is_internal_session(from);
        (is_gateway || is_forced).then_some(state)
    }

    /// Sends roster pushes to privileged components (XEP-0356 §3.4).
    pub(super) fn push_to_components(
        &mut self,
        update: &RosterUpdate,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let Some(host) = self.host(cx).filter(|host| !host.privileged.is_empty()) else {
            return;
        };
        let readers = host.privileged.iter().filter(|(_, it)| it.reads_rosters);
        let readers: Vec<Jid> = readers
            .filter_map(|(domain, _)| Jid::parse(domain).ok())
            .collect();
        for write in &update.writes {
            let changed = match write {
                RosterWrite::Put(contact) if contact.listed => item::to_element(contact),
                RosterWrite::Remove(tombstone) => item::removal(&tombstone.jid),
                RosterWrite::Put(_) | RosterWrite::RemoveUnlisted(_) => continue,
            };
            let query = item::query(update.version.to_string(), [changed]);
            let push = self.push_id(Stanza::iq(IqType::Set, "").with_payload(query));
            let push = push.with_from(self.jid.to_jid());
            for reader in &readers {
                out.route(push.clone().with_to(reader.clone()));
            }
        }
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

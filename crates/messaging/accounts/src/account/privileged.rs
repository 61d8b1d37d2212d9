//! XEP-0356: components that read and change rosters, and send messages for accounts.

use rookery_extension::PRIVILEGE;
use rookery_stanza::payload::forwarded::ForwardedStanza;
use rookery_stanza::{BareJid, Condition, IqType, Jid, Stanza, StanzaType, ns};
use rookery_storage::{RosterUpdate, RosterWrite, Subscription};
use rookery_xml::Element;

use super::effect::{AccountEffect, AccountEffects};
use super::roster::item;
use super::{Account, AccountInputContext};

/// The namespace of component streams (XEP-0114).
const COMPONENT_NS: &str = "jabber:component:accept";

impl Account {
    /// Whether a component may make this roster request (XEP-0356 §3).
    pub(super) fn is_privileged(
        &self,
        from: &Jid,
        kind: StanzaType,
        cx: &AccountInputContext<'_>,
    ) -> bool {
        let privileges = self.host(cx).and_then(|host| host.privileges(from));
        privileges.is_some_and(|it| match kind {
            StanzaType::Iq(IqType::Get) => it.reads_rosters,
            _ => it.changes_rosters,
        })
    }

    /// The subscription state that a privileged component, such as a gateway, sets for a contact on its own domain.
    ///
    /// In all other cases a roster set cannot change the subscription state (RFC 6121 §2.1.2.5).
    pub(super) fn granted(
        &self,
        request: &Stanza,
        query: &Element,
        contact: &BareJid,
    ) -> Option<Subscription> {
        let from = request.from.as_ref().filter(|from| !self.is_own(from))?;
        let item = query.child("item", ns::ROSTER)?;
        let state = match item.attribute("subscription")? {
            "both" => Subscription::Both,
            "to" => Subscription::To,
            "from" => Subscription::From,
            "none" => Subscription::None,
            _ => return None,
        };
        (contact.domain() == from.domain()).then_some(state)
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
            let query = item::query(update.version, [changed]);
            let push = self.push_id(Stanza::iq(IqType::Set, "").with_payload(query));
            let push = push.with_from(self.jid.to_jid());
            for reader in &readers {
                out.route(push.clone().with_to(reader.clone()));
            }
        }
    }

    /// Sends the message that a privileged component has wrapped in `<privilege/>`, on behalf of an
    /// account or the host (XEP-0356 §4.1). Returns `None` if `stanza` has no such element.
    pub(super) fn send_for(
        &self,
        stanza: &Stanza,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) -> Option<Result<(), Condition>> {
        let wrapped = stanza.child("privilege", PRIVILEGE).ok()??;
        // COMPAT: components put the wrapped message in `jabber:component:accept`, so convert it to `jabber:client`.
        let wrapped = wrapped.with_namespace_replaced(COMPONENT_NS, ns::CLIENT);
        let host = self.host(cx)?;
        let privileges = stanza.from.as_ref().and_then(|from| host.privileges(from));
        if !privileges.is_some_and(|it| it.sends_messages) {
            return Some(Err(Condition::Forbidden));
        }
        let forwarded = wrapped.child(ForwardedStanza::NAME, ns::FORWARD);
        let message = forwarded.and_then(|it| ForwardedStanza::parse(it).ok()?.stanza().ok());
        let Some(message) = message.filter(|it| matches!(it.kind, StanzaType::Message(_))) else {
            return Some(Err(Condition::BadRequest));
        };
        let is_ours = |from: &Jid| from.is_bare() && from.domain() == host.name();
        if !message.from.as_ref().is_some_and(is_ours) || message.to.is_none() {
            return Some(Err(Condition::Forbidden));
        }
        out.push(AccountEffect::Accepted);
        out.route(message);
        Some(Ok(()))
    }
}

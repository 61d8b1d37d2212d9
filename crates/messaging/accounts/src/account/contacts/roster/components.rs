//! The roster access of privileged components (XEP-0356 §3) and of administrative operations.

use rookery_stanza::{BareJid, IqType, Jid, Stanza, ns};
use rookery_storage::{RosterUpdate, RosterWrite, Subscription};
use rookery_xml::Element;

use super::item;
use crate::account::AccountInputContext;
use crate::account::contacts::ContactHandler;
use crate::account::effect::AccountEffects;

impl ContactHandler<'_> {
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
        let is_forced = item.attribute("forced").is_some() && self.sessions.is_internal(from);
        (is_gateway || is_forced).then_some(state)
    }

    /// Sends roster pushes to privileged components (XEP-0356 §3.4).
    pub(in crate::account::contacts) fn push_to_components(
        &mut self,
        update: &RosterUpdate,
        cx: &AccountInputContext<'_>,
        out: &mut AccountEffects,
    ) {
        let Some(host) = cx
            .env
            .hosts
            .get(self.jid.domain())
            .filter(|host| !host.privileged.is_empty())
        else {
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
            let push = self
                .iq_ids
                .assign(Stanza::iq(IqType::Set, "").with_payload(query));
            let push = push.with_from(self.jid.to_jid());
            for reader in &readers {
                out.route(push.clone().with_to(reader.clone()));
            }
        }
    }
}

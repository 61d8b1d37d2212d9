//! XEP-0163 §4.3: delivery of PEP notifications.
//!
//! A notification goes to a contact's bare JID. The contact's home delivers it to the sessions that announce
//! `+notify` (XEP-0060 §9.2). The publisher's home thus sends one message for all contacts and need not track their
//! clients.

use rookery_extension::{
    AccountView, Order, SessionEvents, SessionView, StanzaFilter, StateUpdate,
};
use rookery_pubsub::{IMPLICIT, PERSONAL_EVENTING};
use rookery_stanza::{BareJid, Jid, Kind, MessageType, PresenceType, Stanza, ns};
use rookery_xml::Element;

use super::{OwnNodes, PersonalEventing};
use crate::caps;

/// Suffix of the disco features that request notifications for a node.
const NOTIFY: &str = "+notify";
/// Namespace of the probe payload with which one home asks another for its last published PEP items. Any entity may
/// send it, but gets only the items that it may read.
const ASK: &str = PERSONAL_EVENTING;

/// Sends the last published items to sessions that come online and to newly approved subscribers.
pub(super) struct Notifications(pub(super) PersonalEventing);

/// Delivers notifications only to the clients that asked for them.
pub(super) struct NotifyFilter;

// === impl Notifications ===

impl Notifications {
    fn last_items(
        &self,
        nodes: impl Iterator<Item = impl AsRef<str>>,
        to: &Jid,
        account: AccountView<'_>,
    ) -> Vec<Order> {
        self.0.look(account, |service| {
            let notices = nodes.filter_map(|node| service.last(node.as_ref(), to));
            notices.map(super::send).collect()
        })
    }
}

impl SessionEvents for Notifications {
    /// Sends a contact's client the last items of the PEP nodes that it wants (§4.3.4). If the client is the
    /// account's own, asks the homes of the account's contacts for their last items instead.
    fn learned(
        &self,
        session: &Jid,
        features: &[Box<str>],
        account: AccountView<'_>,
    ) -> Vec<Order> {
        let nodes = features.iter().filter_map(|it| it.strip_suffix(NOTIFY));
        if session.bare_str() != account.jid.as_str() {
            return self.last_items(nodes, session, account);
        }
        let nodes: Vec<Element> = nodes
            .map(|node| Element::new("node", ASK).with_text(node))
            .collect();
        if nodes.is_empty() {
            return Vec::new();
        }
        let ask = nodes
            .into_iter()
            .fold(Element::new("last", ASK), Element::with_child);
        let probe = Stanza::presence(PresenceType::Probe).with_from(session.clone());
        let mut to = account.roster.subscriptions();
        to.push(account.jid.to_jid());
        vec![Order::SendToMany(probe.with_payload(ask), to)]
    }

    fn probed(&self, probe: &Stanza, account: AccountView<'_>) -> Option<Vec<Order>> {
        let ask = probe.child("last", ASK).ok()??;
        let from = probe.from.as_ref()?;
        if caps::knows_contact(account, from) {
            // The client's presence arrived before this probe, and already causes the last items to be sent.
            return Some(Vec::new());
        }
        Some(self.last_items(ask.children().map(Element::text), from, account))
    }

    fn removed(&self, somebody: &BareJid, account: AccountView<'_>) -> Vec<Order> {
        let Some(OwnNodes(nodes)) = account.kept.get() else {
            return Vec::new();
        };
        let mut nodes = nodes.clone();
        let writes = nodes.forget(somebody);
        if writes.is_empty() {
            return Vec::new();
        }
        vec![
            Order::Keep(StateUpdate::new(Some(OwnNodes(nodes)))),
            Order::Store(self.0.records.update(account.jid, writes)),
        ]
    }

    fn admitted(&self, contact: &Jid, account: AccountView<'_>) -> Vec<Stanza> {
        self.0.look(account, |service| {
            let nodes = service.nodes.iter();
            let notices = nodes.filter_map(|(node, _)| service.last(node, contact));
            let to = |notice: rookery_pubsub::Notice| notice.stanza.with_to(contact.clone());
            notices.map(to).collect()
        })
    }
}

// === impl NotifyFilter ===

impl StanzaFilter for NotifyFilter {
    fn judges_sessions(&self, stanza: &Stanza, _: AccountView<'_>) -> bool {
        is_implicit(stanza)
    }

    fn reaches(
        &self,
        stanza: &Stanza,
        session: Option<SessionView<'_>>,
        account: AccountView<'_>,
    ) -> bool {
        if !is_implicit(stanza) {
            return true;
        }
        let (Some(session), Some(node)) = (session, node(stanza)) else {
            return false;
        };
        let capabilities = caps::of_session(account, session.jid);
        capabilities.is_some_and(|it| it.wants_notifications(&node))
    }
}

/// Whether a PEP notification is due only to a presence subscription, and so is filtered by `+notify`. Notifications
/// for an explicit pubsub subscription reach all clients.
fn is_implicit(stanza: &Stanza) -> bool {
    stanza.kind == Kind::Message(MessageType::Headline) && stanza.has(IMPLICIT, PERSONAL_EVENTING)
}

/// The node that an event is about.
fn node(stanza: &Stanza) -> Option<String> {
    let event = stanza.child("event", ns::PUBSUB_EVENT).ok()??;
    let about = event.children().next()?;
    about.attribute("node").map(str::to_owned)
}

//! XEP-0163 §4.3: delivery of PEP notifications.
//!
//! A notification is sent to a contact's bare JID. The actor of the contact's account delivers it
//! to the sessions that announce `+notify` (XEP-0060 §9.2). The publisher's actor thus sends one
//! message for all contacts and need not track their clients.

use rookery_extension::{
    AccountView, FeatureAction, FeatureStateUpdate, SessionEventHandler, SessionView, StanzaFilter,
};
use rookery_pubsub::{IMPLICIT, PERSONAL_EVENTING, PubsubRequestProcessor};
use rookery_stanza::{BareJid, Jid, MessageType, PresenceType, Stanza, StanzaType, ns};
use rookery_xml::Element;

use super::{PepFeature, PepNodes, RosterContacts};
use crate::caps;

/// Suffix of the disco features that request notifications for a node.
const NOTIFY: &str = "+notify";
/// Namespace of the `<last/>` element in a presence probe, which asks a contact for its last published PEP items. Any
/// entity may send it, but gets only the items that it may read.
const LAST_ITEMS_NAMESPACE: &str = PERSONAL_EVENTING;

/// Sends the last published items to sessions that come online and to newly approved subscribers.
pub(super) struct PepLastItemSender(pub(super) PepFeature);

/// Delivers notifications only to the clients that asked for them.
pub(super) struct PepNotifyFilter;

// === impl PepLastItemSender ===

impl PepLastItemSender {
    fn last_items(
        &self,
        nodes: impl Iterator<Item = impl AsRef<str>>,
        to: &Jid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        self.0.with_service(account, |service| {
            let notices =
                nodes.filter_map(|node| service.last_item_notification(node.as_ref(), to));
            notices.map(super::send).collect()
        })
    }
}

impl SessionEventHandler for PepLastItemSender {
    /// Sends the last PEP items once a client's `+notify` interests are known (XEP-0163 §4.3.4).
    ///
    /// The client is sent this account's items at once, so that an item which it publishes next does not come twice.
    /// If it belongs to this account, the contacts are asked to send it theirs.
    fn on_features_discovered(
        &self,
        session: &Jid,
        features: &[Box<str>],
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let nodes = features.iter().filter_map(|it| it.strip_suffix(NOTIFY));
        let mut actions = self.last_items(nodes.clone(), session, account);
        let nodes: Vec<Element> = nodes
            .map(|node| Element::new("node", LAST_ITEMS_NAMESPACE).with_text(node))
            .collect();
        if nodes.is_empty() || session.bare_str() != account.jid.as_str() {
            return actions;
        }
        let ask = nodes.into_iter().fold(
            Element::new("last", LAST_ITEMS_NAMESPACE),
            Element::with_child,
        );
        let probe = Stanza::presence(PresenceType::Probe).with_from(session.clone());
        let contacts = account.roster.subscriptions();
        actions.push(FeatureAction::SendToMany(probe.with_payload(ask), contacts));
        actions
    }

    fn on_probe(&self, probe: &Stanza, account: AccountView<'_>) -> Option<Vec<FeatureAction>> {
        let ask = probe.child("last", LAST_ITEMS_NAMESPACE).ok()??;
        let from = probe.from.as_ref()?;
        if caps::knows_contact(account, from) {
            // Ignore the probe. This remote client was already sent the last PEP items when its
            // presence arrived, and would get them twice.
            return Some(Vec::new());
        }
        Some(self.last_items(ask.children().map(Element::text), from, account))
    }

    fn on_account_removed(
        &self,
        somebody: &BareJid,
        account: AccountView<'_>,
    ) -> Vec<FeatureAction> {
        let Some(PepNodes(nodes)) = account.feature_state.get() else {
            return Vec::new();
        };
        let mut nodes = nodes.clone();
        let writes = nodes.remove_account(somebody);
        if writes.is_empty() {
            return Vec::new();
        }
        vec![
            FeatureAction::UpdateState(FeatureStateUpdate::new(Some(PepNodes(nodes)))),
            FeatureAction::Store(self.0.records.update(account.jid, writes)),
        ]
    }

    fn on_subscriber_approved(&self, contact: &Jid, account: AccountView<'_>) -> Vec<Stanza> {
        self.0.with_service(account, |service| {
            let service = PubsubRequestProcessor {
                contacts: &RosterContacts(account, Some(contact)),
                ..service
            };
            let nodes = service.nodes.iter();
            let notices =
                nodes.filter_map(|(node, _)| service.last_item_notification(node, contact));
            let to =
                |notice: rookery_pubsub::PubsubNotification| notice.stanza.with_to(contact.clone());
            notices.map(to).collect()
        })
    }
}

// === impl PepNotifyFilter ===

impl StanzaFilter for PepNotifyFilter {
    fn rule(&self) -> &'static str {
        "the filter for PEP notifications"
    }

    fn filters_per_session(&self, stanza: &Stanza, _: AccountView<'_>) -> bool {
        is_implicit(stanza)
    }

    fn allows_delivery(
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

/// Whether the stanza is a PEP notification that a contact gets because of a presence subscription,
/// not an explicit pubsub subscription. Only clients that announce `+notify` receive such a
/// notification.
fn is_implicit(stanza: &Stanza) -> bool {
    stanza.kind == StanzaType::Message(MessageType::Headline)
        && stanza.has(IMPLICIT, PERSONAL_EVENTING)
}

/// Returns the name of the pubsub node in a notification's `<event/>` element.
fn node(stanza: &Stanza) -> Option<String> {
    let event = stanza.child("event", ns::PUBSUB_EVENT).ok()??;
    let about = event.children().next()?;
    about.attribute("node").map(str::to_owned)
}

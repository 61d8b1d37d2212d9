//! A privacy list and the matching of its items (XEP-0016 §2.1).

use std::collections::BTreeSet;

use rookery_extension::RosterView;
use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_storage::Subscription;
use rookery_xml::Element;

use super::NAMESPACE;

/// A privacy list: its items, in the order in which they are matched.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PrivacyList {
    items: Vec<PrivacyListItem>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct PrivacyListItem {
    matcher: PrivacyItemMatcher,
    action: PrivacyAction,
    order: u32,
    /// The kinds of traffic that the item applies to. Empty means all.
    traffic: BTreeSet<PrivacyTrafficKind>,
}

/// The addresses that an item matches.
#[derive(Clone, Debug, PartialEq, Eq)]
enum PrivacyItemMatcher {
    /// Matches every address: the fall-through item of a list.
    Everybody,
    Jid(Jid),
    /// Contacts in this group of the roster.
    Group(String),
    /// Addresses with this subscription state.
    Subscription(Subscription),
}

/// Whether a privacy list item allows or denies the stanzas that it matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PrivacyAction {
    /// The stanza passes.
    Allow,
    /// The stanza is blocked.
    Deny,
}

/// The kinds of traffic that an item can apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PrivacyTrafficKind {
    /// Inbound messages.
    Message,
    /// Inbound IQ stanzas.
    Iq,
    /// Inbound presence, except subscription management.
    PresenceIn,
    /// Outbound presence, except subscription management.
    PresenceOut,
    /// All other stanzas. They match only a privacy list `<item/>` that applies to all kinds of
    /// traffic.
    Other,
}

const TRAFFIC_ELEMENTS: [(&str, PrivacyTrafficKind); 4] = [
    ("message", PrivacyTrafficKind::Message),
    ("iq", PrivacyTrafficKind::Iq),
    ("presence-in", PrivacyTrafficKind::PresenceIn),
    ("presence-out", PrivacyTrafficKind::PresenceOut),
];

const SUBSCRIPTIONS: [(&str, Subscription); 4] = [
    ("none", Subscription::None),
    ("to", Subscription::To),
    ("from", Subscription::From),
    ("both", Subscription::Both),
];

// === impl PrivacyList ===

impl PrivacyList {
    /// Reads the items of a `<list/>`.
    ///
    /// # Errors
    /// `bad-request` if the list violates §2.1, such as by a duplicate `order`; `jid-malformed` for an invalid JID.
    pub(super) fn parse(list: &Element) -> Result<Self, StanzaError> {
        let items = list.children().map(PrivacyListItem::parse);
        let mut items = items.collect::<Result<Vec<_>, _>>()?;
        items.sort_by_key(|item| item.order); // §2.2, rule 5
        let mut pairs = items.iter().zip(items.iter().skip(1));
        if pairs.any(|(one, next)| one.order == next.order) {
            return Err(Condition::BadRequest.into());
        }
        Ok(Self { items })
    }

    /// Reads another server's list, and skips invalid items.
    pub(super) fn import(list: &Element) -> Self {
        let mut items: Vec<_> = list.children().flat_map(PrivacyListItem::parse).collect();
        items.sort_by_key(|item| item.order);
        // COMPAT: ejabberd gives all blocked addresses the order 0.
        if items.is_sorted_by(|one, next| one.order < next.order) {
            Self { items }
        } else {
            Self { items }.with_blocked_first(std::iter::empty())
        }
    }

    /// Serialises the list under this name.
    pub(super) fn to_element(&self, name: &str) -> Element {
        let list = Element::new("list", NAMESPACE).with_attribute("name", name.to_owned());
        (self.items.iter().map(PrivacyListItem::to_element)).fold(list, Element::with_child)
    }

    pub(super) fn len(&self) -> usize {
        self.items.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// The roster groups that the items refer to.
    pub(super) fn groups(&self) -> impl Iterator<Item = &str> {
        self.items.iter().filter_map(|item| match &item.matcher {
            PrivacyItemMatcher::Group(group) => Some(group.as_str()),
            _ => None,
        })
    }

    /// Returns the action of the first item that matches the traffic and the address (§2.2, rule 6). If none
    /// matches, the stanza is allowed (rule 7).
    pub(super) fn decide(
        &self,
        traffic: PrivacyTrafficKind,
        with: &Jid,
        roster: &dyn RosterView,
    ) -> PrivacyAction {
        let mut deciding = self.items.iter();
        let first =
            deciding.find(|item| item.applies_to(traffic) && item.matcher.matches(with, roster));
        first.map_or(PrivacyAction::Allow, |item| item.action)
    }

    /// Removes the items that unconditionally block all traffic with a JID, and returns those JIDs for the block list
    /// (XEP-0191 §5).
    ///
    /// Checking that block list first and then the remaining items has the same effect as the original list.
    pub(super) fn take_blocked(&mut self) -> Vec<Jid> {
        let mut blocked = Vec::new();
        let mut left: Vec<PrivacyListItem> = Vec::with_capacity(self.items.len());
        for item in self.items.drain(..) {
            match &item.matcher {
                PrivacyItemMatcher::Jid(jid)
                    if item.denies_all() && left.iter().all(|it| it.allows_reordering(jid)) =>
                {
                    blocked.push(jid.clone());
                }
                _ => left.push(item),
            }
        }
        self.items = left;
        blocked
    }

    /// Returns the list with deny items for these addresses in front, and all items renumbered.
    pub(super) fn with_blocked_first(&self, blocked: impl Iterator<Item = Jid>) -> Self {
        let blocked = blocked.map(PrivacyListItem::blocking);
        let items = blocked.chain(self.items.iter().cloned()).zip(1..);
        let numbered = items.map(|(item, order)| PrivacyListItem { order, ..item });
        Self {
            items: numbered.collect(),
        }
    }
}

// === impl PrivacyListItem ===

impl PrivacyListItem {
    fn blocking(jid: Jid) -> Self {
        Self {
            matcher: PrivacyItemMatcher::Jid(jid),
            action: PrivacyAction::Deny,
            order: 0,
            traffic: BTreeSet::new(),
        }
    }

    fn parse(item: &Element) -> Result<Self, StanzaError> {
        if !item.is("item", NAMESPACE) {
            return Err(Condition::BadRequest.into());
        }
        let action = match item.attribute("action") {
            Some("allow") => PrivacyAction::Allow,
            Some("deny") => PrivacyAction::Deny,
            _ => return Err(Condition::BadRequest.into()),
        };
        let order = item.attribute("order").and_then(|order| order.parse().ok());
        let about = |child: &Element| {
            let named = TRAFFIC_ELEMENTS
                .iter()
                .find(|(name, _)| child.is(name, NAMESPACE));
            named.map(|(_, traffic)| *traffic)
        };
        let about = item.children().map(about).collect::<Option<_>>();
        Ok(Self {
            matcher: PrivacyItemMatcher::parse(item)?,
            action,
            order: order.ok_or(Condition::BadRequest)?,
            traffic: about.ok_or(Condition::BadRequest)?,
        })
    }

    fn to_element(&self) -> Element {
        let mut element = Element::new("item", NAMESPACE);
        if let Some((kind, value)) = self.matcher.attributes() {
            element = element
                .with_attribute("type", kind)
                .with_attribute("value", value.to_owned());
        }
        let action = match self.action {
            PrivacyAction::Allow => "allow",
            PrivacyAction::Deny => "deny",
        };
        element = element
            .with_attribute("action", action)
            .with_attribute("order", self.order.to_string());
        let named = TRAFFIC_ELEMENTS
            .iter()
            .filter(|(_, it)| self.traffic.contains(it));
        named.fold(element, |element, (name, _)| {
            element.with_child(Element::new(*name, NAMESPACE))
        })
    }

    fn applies_to(&self, traffic: PrivacyTrafficKind) -> bool {
        self.traffic.is_empty() || self.traffic.contains(&traffic)
    }

    fn denies_all(&self) -> bool {
        self.action == PrivacyAction::Deny && self.traffic.is_empty()
    }

    /// Whether an item that blocks all traffic with the JID `denied` can be moved in front of this item without
    /// changing what the privacy list allows.
    fn allows_reordering(&self, denied: &Jid) -> bool {
        self.action == PrivacyAction::Deny
            || matches!(&self.matcher, PrivacyItemMatcher::Jid(jid) if !covers(jid, denied) && !covers(denied, jid))
    }
}

// === impl PrivacyItemMatcher ===

impl PrivacyItemMatcher {
    fn parse(item: &Element) -> Result<Self, StanzaError> {
        let Some(kind) = item.attribute("type") else {
            return Ok(Self::Everybody);
        };
        let value = item.attribute("value").ok_or(Condition::BadRequest)?;
        match kind {
            "jid" => Ok(Self::Jid(
                Jid::parse(value).map_err(|_| Condition::JidMalformed)?,
            )),
            "group" => Ok(Self::Group(value.to_owned())),
            "subscription" => {
                let mut known = SUBSCRIPTIONS.into_iter();
                let named = known.find(|(name, _)| *name == value);
                let (_, state) = named.ok_or(Condition::BadRequest)?;
                Ok(Self::Subscription(state))
            }
            _ => Err(Condition::BadRequest.into()),
        }
    }

    /// Returns the `type` and `value` attributes of the item; `None` for the fall-through item.
    fn attributes(&self) -> Option<(&'static str, &str)> {
        match self {
            Self::Everybody => None,
            Self::Jid(jid) => Some(("jid", jid.as_str())),
            Self::Group(group) => Some(("group", group)),
            Self::Subscription(state) => {
                let mut known = SUBSCRIPTIONS.iter();
                let (name, _) = known.find(|(_, known)| known == state)?;
                Some(("subscription", name))
            }
        }
    }

    /// Whether the address matches, according to the current roster (§2.2, rule 9).
    fn matches(&self, jid: &Jid, roster: &dyn RosterView) -> bool {
        match self {
            Self::Everybody => true,
            Self::Jid(named) => covers(named, jid),
            Self::Group(group) => roster.is_in_group(Some(jid), group),
            Self::Subscription(state) => roster.subscription(jid) == *state,
        }
    }
}

/// Whether an item's JID matches an address: it is equal, or is the address's bare JID or domain (§2.1).
fn covers(named: &Jid, jid: &Jid) -> bool {
    named.as_str() == jid.as_str()
        || named.as_str() == jid.bare_str()
        || named.as_str() == jid.domain()
}

//! Publishes and retracts pubsub items (XEP-0060 §7).

use rookery_stanza::payload::data_form::DataForm;
use rookery_stanza::{Condition, StanzaError};
use rookery_xml::Element;

use super::change::{PubsubItemsChange, PubsubNodeChange};
use super::{PubsubAction, PubsubRequestProcessor};
use crate::access::PubsubRequester;
use crate::affiliation::PubsubAffiliation;
use crate::configuration::PubsubNodeConfig;
use crate::error::{specific, unsupported};
use crate::item::PubsubItem;
use crate::node::PubsubNode;
use crate::{PUBSUB, configuration};

/// The default item id on a singleton node (§12.20).
const CURRENT: &str = "current";

/// An item as a publisher sends it: its id, and its payloads.
type SubmittedItem = (Option<Box<str>>, Vec<Element>);

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    /// Publishes an item (§7.1). Auto-creates the node if the requester may create nodes (§7.1.4).
    pub(super) fn publish(
        &self,
        name: &str,
        item: Option<SubmittedItem>,
        options: Option<&DataForm>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let (node, is_new) = match self.nodes.get(name) {
            Some(node) => {
                if !requester.may_publish(node) {
                    return Err(Condition::Forbidden.into());
                }
                let is_met = options
                    .is_none_or(|it| node.configuration.meets_preconditions(it, self.limits));
                if !is_met {
                    return Err(specific(Condition::Conflict, "precondition-not-met"));
                }
                (PubsubNode::clone(node), false)
            }
            None => (self.auto_create(options, requester)?, true),
        };
        let item = self.item(item, &node.configuration, requester)?;
        let mut publish = Element::new("publish", PUBSUB).with_attribute("node", name.to_owned());
        if let Some(item) = &item {
            let item = Element::new("item", PUBSUB).with_attribute("id", item.id.to_string());
            publish.push(item);
        }
        let audience = self.audience(&node, Some(requester.jid));
        let mut change = self.change(name, node);
        change.is_reconfigured = is_new;
        change.items = PubsubItemsChange::Publish(item);
        change.audience = audience;
        change.answer = Some(Element::new("pubsub", PUBSUB).with_child(publish));
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Auto-creates a node, configured by the publish options.
    fn auto_create(
        &self,
        options: Option<&DataForm>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubNode, StanzaError> {
        if !requester.may_create {
            return Err(crate::error::not_found());
        }
        let mut node = self.new_node(requester, options)?;
        if let Some(options) = options {
            let set = node.configuration.set(options, self.limits);
            // XEP-0060 §7.1.5: fail if the publish options contain an unknown or invalid field.
            if set.is_err() || !node.configuration.meets_preconditions(options, self.limits) {
                return Err(specific(Condition::Conflict, "precondition-not-met"));
            }
            self.check_access(&node.configuration)?;
        }
        Ok(node)
    }

    /// Validates an item against the node's configuration (§7.1.3).
    fn item(
        &self,
        sent: Option<SubmittedItem>,
        configuration: &PubsubNodeConfig,
        requester: &PubsubRequester<'_>,
    ) -> Result<Option<PubsubItem>, StanzaError> {
        let bad = |name| specific(Condition::BadRequest, name);
        let persists = configuration.is_enabled("persist_items");
        let has_payloads = configuration.is_enabled("deliver_payloads");
        let Some((id, mut payloads)) = sent else {
            return if persists || has_payloads {
                Err(bad("item-required"))
            } else {
                Ok(None)
            };
        };
        if !persists && !has_payloads {
            return Err(bad("item-forbidden"));
        }
        let payload = payloads.pop();
        if !payloads.is_empty() {
            return Err(bad("invalid-payload"));
        }
        match &payload {
            None if has_payloads => return Err(bad("payload-required")),
            None => {}
            Some(payload) => {
                let most = configuration.number("max_payload_size");
                let most = most.unwrap_or(self.limits.item_bytes.into());
                if payload.to_bytes("").len() as u64 > most {
                    return Err(specific(Condition::NotAcceptable, "payload-too-big"));
                }
            }
        }
        let made = || match configuration.number("max_items") {
            Some(1) => CURRENT.into(),
            _ => self.id_prefix.into(),
        };
        Ok(Some(PubsubItem {
            id: id.unwrap_or_else(made),
            payload,
            publisher: requester.jid.bare(),
            published: self.now,
        }))
    }

    /// Retracts an item (§7.2). Owners may retract any item, publishers only their own.
    pub(super) fn retract(
        &self,
        name: &str,
        ids: Vec<Box<str>>,
        notify: bool,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.node(name)?;
        let by = match requester.affiliation(node) {
            Some(PubsubAffiliation::Owner) => None,
            _ if requester.may_publish(node) => Some(requester.jid.clone()),
            _ => return Err(Condition::Forbidden.into()),
        };
        if !node.configuration.is_enabled("persist_items") {
            return Err(unsupported("persistent-items"));
        }
        let audience = self.audience(node, None);
        let mut change = self.change(name, PubsubNode::clone(node));
        change.items = PubsubItemsChange::Retract { ids, by, notify };
        change.audience = audience;
        Ok(PubsubAction::Change(Box::new(change)))
    }

    /// Raises the node's `max_items` if it cannot hold this many items.
    ///
    /// # Errors
    /// The number exceeds the server's limit.
    pub fn ensure_capacity(
        &self,
        mut change: PubsubNodeChange,
        items: usize,
    ) -> Result<PubsubNodeChange, StanzaError> {
        let limit = self.limits.items as usize;
        if items > limit {
            let text = format!("a node holds at most {limit} items");
            return Err(StanzaError::new(Condition::PolicyViolation).with_text(text));
        }
        if items > change.max_items
            && let Some(node) = &mut change.node
        {
            node.configuration
                .set_stored("max_items", vec!["max".into()]);
            change.max_items = limit;
            change.is_reconfigured = true;
        }
        Ok(change)
    }

    /// Starts a change to a PEP node on behalf of its account. The server uses this to mirror into PEP the data that a
    /// client has set through a legacy protocol.
    ///
    /// A missing node is created with `settings`. Set the items with [`PubsubNodeChange::replacing`].
    ///
    /// # Errors
    /// The account has reached its node limit.
    pub fn change_as_account(
        &self,
        name: &str,
        settings: &[(&'static str, &'static str)],
    ) -> Result<PubsubNodeChange, StanzaError> {
        let requester = PubsubRequester {
            jid: self.address.as_jid(),
            is_account: true,
            may_create: true,
        };
        let (node, is_new) = if let Some(node) = self.nodes.get(name) {
            (PubsubNode::clone(node), false)
        } else {
            let mut node = self.new_node(&requester, None)?;
            for (setting, value) in settings {
                node.configuration
                    .set_stored(setting, vec![(*value).into()]);
            }
            (node, true)
        };
        let audience = self.audience(&node, None);
        let mut change = self.change(name, node);
        change.is_reconfigured = is_new;
        change.audience = audience;
        Ok(change)
    }

    /// Creates an empty change for a node.
    pub(super) fn change(&self, name: &str, node: PubsubNode) -> PubsubNodeChange {
        let most = node.configuration.number("max_items");
        let most = most.map_or(self.limits.items, |it| it.try_into().unwrap_or(u32::MAX));
        PubsubNodeChange {
            address: self.address.clone(),
            name: name.into(),
            node: Some(node),
            is_reconfigured: false,
            items: PubsubItemsChange::Untouched,
            answer: None,
            audience: crate::event::NotificationRecipients::default(),
            notices: Vec::new(),
            id_prefix: self.id_prefix.into(),
            now: self.now,
            max_items: most.min(self.limits.items) as usize,
        }
    }

    /// Rejects an access model that the service does not support (§8.1.2).
    pub(super) fn check_access(&self, configuration: &PubsubNodeConfig) -> Result<(), StanzaError> {
        match self.profile {
            configuration::PubsubServiceKind::Shared if configuration.needs_roster() => Err(
                specific(Condition::NotAcceptable, "unsupported-access-model"),
            ),
            _ => Ok(()),
        }
    }
}

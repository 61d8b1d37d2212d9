//! §7: items are published and retracted.

use rookery_stanza::payload::data_form::Form;
use rookery_stanza::{Condition, StanzaError};
use rookery_xml::Element;

use super::change::{Change, ItemsChange};
use super::{Service, Work};
use crate::access::Asker;
use crate::affiliation::Affiliation;
use crate::configuration::Configuration;
use crate::error::{specific, unsupported};
use crate::item::Item;
use crate::node::Node;
use crate::{PUBSUB, configuration};

/// The id of the only item that a node may have, where its publisher names none (§12.20).
const CURRENT: &str = "current";

/// An item as a publisher sends it: its id, and its payloads.
type Sent = (Option<Box<str>>, Vec<Element>);

// === impl Service ===

impl Service<'_> {
    /// §7.1. A node that there is not is made, by who may make one (§7.1.4).
    pub(super) fn publish(
        &self,
        name: &str,
        item: Option<Sent>,
        options: Option<&Form>,
        asker: &Asker<'_>,
    ) -> Result<Work, StanzaError> {
        let (node, is_new) = match self.nodes.get(name) {
            Some(node) => {
                if !asker.may_publish(node) {
                    return Err(Condition::Forbidden.into());
                }
                let is_met = options.is_none_or(|it| node.configuration.meets(it, self.most));
                if !is_met {
                    return Err(specific(Condition::Conflict, "precondition-not-met"));
                }
                (Node::clone(node), false)
            }
            None => (self.made_for(options, asker)?, true),
        };
        let has_id = item.as_ref().is_some_and(|(id, _)| id.is_some());
        let item = self.item(item, &node.configuration, asker)?;
        let mut publish = Element::new("publish", PUBSUB).with_attribute("node", name.to_owned());
        if let Some(item) = item.as_ref().filter(|_| !has_id) {
            let item = Element::new("item", PUBSUB).with_attribute("id", item.id.to_string());
            publish.push(item);
        }
        let audience = self.audience(&node, Some(asker.jid));
        let mut change = self.change(name, node);
        change.is_reconfigured = is_new;
        change.items = ItemsChange::Publish(item);
        change.audience = audience;
        change.answer = Some(Element::new("pubsub", PUBSUB).with_child(publish));
        Ok(Work::Change(Box::new(change)))
    }

    /// A node as somebody wants it who publishes there first.
    fn made_for(&self, options: Option<&Form>, asker: &Asker<'_>) -> Result<Node, StanzaError> {
        if !asker.creates {
            return Err(crate::error::not_found());
        }
        let mut node = self.new_node(asker)?;
        if let Some(options) = options {
            let set = node.configuration.set(options, self.most);
            // §7.1.5: what is not known cannot be met.
            if set.is_err() || !node.configuration.meets(options, self.most) {
                return Err(specific(Condition::Conflict, "precondition-not-met"));
            }
            self.check_access(&node.configuration)?;
        }
        Ok(node)
    }

    /// §7.1.3: the item has to be what the node is for.
    fn item(
        &self,
        sent: Option<Sent>,
        configuration: &Configuration,
        asker: &Asker<'_>,
    ) -> Result<Option<Item>, StanzaError> {
        let bad = |name| specific(Condition::BadRequest, name);
        let persists = configuration.is("persist_items");
        let has_payloads = configuration.is("deliver_payloads");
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
                let most = most.unwrap_or(self.most.item_bytes.into());
                if payload.to_bytes("").len() as u64 > most {
                    return Err(specific(Condition::NotAcceptable, "payload-too-big"));
                }
            }
        }
        let made = || match configuration.number("max_items") {
            Some(1) => CURRENT.into(),
            _ => self.fresh.into(),
        };
        Ok(Some(Item {
            id: id.unwrap_or_else(made),
            payload,
            publisher: asker.jid.bare(),
            published: self.now,
        }))
    }

    /// §7.2. Owners remove any item, who publishes his own.
    pub(super) fn retract(
        &self,
        name: &str,
        id: Box<str>,
        notify: bool,
        asker: &Asker<'_>,
    ) -> Result<Work, StanzaError> {
        let node = self.node(name)?;
        let by = match asker.affiliation(node) {
            Some(Affiliation::Owner) => None,
            _ if asker.may_publish(node) => Some(asker.jid.clone()),
            _ => return Err(Condition::Forbidden.into()),
        };
        if !node.configuration.is("persist_items") {
            return Err(unsupported("persistent-items"));
        }
        let audience = self.audience(node, None);
        let mut change = self.change(name, Node::clone(node));
        change.items = ItemsChange::Retract { id, by, notify };
        change.audience = audience;
        Ok(Work::Change(Box::new(change)))
    }

    /// Raises the node's `max_items` if it cannot hold this many items.
    ///
    /// # Errors
    /// No node may hold as many.
    pub fn with_room_for(&self, mut change: Change, items: usize) -> Result<Change, StanzaError> {
        let limit = self.most.items as usize;
        if items > limit {
            let text = format!("a node holds at most {limit} items");
            return Err(StanzaError::new(Condition::PolicyViolation).with_text(text));
        }
        if items > change.most
            && let Some(node) = &mut change.node
        {
            node.configuration
                .set_again("max_items", vec!["max".into()]);
            change.most = limit;
            change.is_reconfigured = true;
        }
        Ok(change)
    }

    /// The account itself changes items of a node, for a client that spoke another protocol. Where there is no such node it is made
    /// with these settings. [`Change::replacing`] says what changes.
    ///
    /// # Errors
    /// The account has as many nodes as it may have.
    pub fn on_behalf(
        &self,
        name: &str,
        settings: &[(&'static str, &'static str)],
    ) -> Result<Change, StanzaError> {
        let asker = Asker {
            jid: self.address.as_jid(),
            is_account: true,
            creates: true,
        };
        let (node, is_new) = if let Some(node) = self.nodes.get(name) {
            (Node::clone(node), false)
        } else {
            let mut node = self.new_node(&asker)?;
            for (setting, value) in settings {
                node.configuration.set_again(setting, vec![(*value).into()]);
            }
            (node, true)
        };
        let audience = self.audience(&node, None);
        let mut change = self.change(name, node);
        change.is_reconfigured = is_new;
        change.audience = audience;
        Ok(change)
    }

    /// A change of a node that changes nothing yet.
    pub(super) fn change(&self, name: &str, node: Node) -> Change {
        let most = node.configuration.number("max_items");
        let most = most.map_or(self.most.items, |it| it.try_into().unwrap_or(u32::MAX));
        Change {
            address: self.address.clone(),
            name: name.into(),
            node: Some(node),
            is_reconfigured: false,
            items: ItemsChange::Untouched,
            answer: None,
            audience: crate::event::Audience::default(),
            notices: Vec::new(),
            fresh: self.fresh.into(),
            now: self.now,
            most: most.min(self.most.items) as usize,
        }
    }

    /// §8.1.2: an access model that the service does not have.
    pub(super) fn check_access(&self, configuration: &Configuration) -> Result<(), StanzaError> {
        match self.profile {
            configuration::Profile::Shared if configuration.needs_roster() => Err(specific(
                Condition::NotAcceptable,
                "unsupported-access-model",
            )),
            _ => Ok(()),
        }
    }
}

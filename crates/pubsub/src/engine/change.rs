//! A change: what is written, and who hears of it when it is.

use std::sync::Arc;

use rookery_stanza::{BareJid, Jid, StanzaError};
use rookery_storage::DataWrite;
use rookery_storage::records::{AccountRecords, refusal};
use rookery_xml::Element;

use super::editing::{Editing, Outcome};
use crate::configuration::Configuration;
use crate::event::{self, Audience, Notice};
use crate::item::Item;
use crate::node::Node;
use crate::store::{self, INDEX, NODES};

/// A change of a node, decided upon and not yet made.
#[derive(Debug)]
pub struct Change {
    pub(crate) address: BareJid,
    pub(crate) name: Box<str>,
    /// The node as it will be; without one it is removed.
    pub(crate) node: Option<Node>,
    /// Whether more than its last item changes.
    pub(crate) is_reconfigured: bool,
    pub(crate) items: ItemsChange,
    pub(crate) answer: Option<Element>,
    /// Who hears of items.
    pub(crate) audience: Audience,
    /// What is said besides.
    pub(crate) notices: Vec<Notice>,
    /// What the ids of messages are made from.
    pub(crate) fresh: Box<str>,
    /// The time, in unix milliseconds.
    pub(crate) now: u64,
    /// The most items that the node may have.
    pub(crate) most: usize,
}

/// What becomes of the items.
#[derive(Debug)]
pub(crate) enum ItemsChange {
    /// Nothing.
    Untouched,
    /// Without an item, only the event is sent.
    Publish(Option<Item>),
    Retract {
        id: Box<str>,
        /// Only if he published it.
        by: Option<Jid>,
        notify: bool,
    },
    /// These are published, and these go.
    Replace(Vec<Item>, Vec<Box<str>>),
    /// All of them go.
    Clear,
    /// Those that are too many or too old go.
    Trim,
}

/// What came of a change.
#[derive(Debug)]
pub struct Changed {
    /// The payload of the answer.
    pub answer: Option<Element>,
    /// Which node it was.
    pub name: Box<str>,
    /// The node as it is now.
    pub node: Option<Arc<Node>>,
    /// What is to be sent.
    pub notices: Vec<Notice>,
}

// === impl Change ===

impl Change {
    /// Says what is to be written, and what will be so then. Whoever makes several changes at once writes all of it in one step.
    ///
    /// # Errors
    /// The change cannot be made.
    pub async fn prepare(
        mut self,
        records: &AccountRecords,
    ) -> Result<(Vec<DataWrite>, Changed), StanzaError> {
        let Outcome { mut writes, events } = self.change_items(records).await?;
        match &self.node {
            Some(node) if self.is_reconfigured => writes.push(store::put_node(&self.name, node)),
            Some(_) => {}
            None => writes.push(store::remove(NODES, &self.name)),
        }
        let headline = self
            .configuration()
            .is_none_or(Configuration::are_headlines);
        for (number, content) in events.into_iter().enumerate() {
            let id = format!("{}-{number}", self.fresh);
            let message = event::message(&self.address, &id, headline, event::event(content));
            self.notices.extend(self.audience.notices(&message));
        }
        let changed = Changed {
            answer: self.answer,
            name: self.name,
            node: self.node.map(Arc::new),
            notices: self.notices,
        };
        Ok((writes, changed))
    }

    /// Publishes these items and removes those.
    #[must_use]
    pub fn replacing(mut self, items: Vec<(Box<str>, Element)>, gone: Vec<Box<str>>) -> Self {
        let item = |(id, payload)| Item {
            id,
            payload: Some(payload),
            publisher: self.address.clone(),
            published: self.now,
        };
        let items = items.into_iter().map(item).collect();
        self.items = ItemsChange::Replace(items, gone);
        self
    }

    /// Notifies nobody.
    #[must_use]
    pub fn silently(mut self) -> Self {
        self.audience = Audience::default();
        self.notices.clear();
        self
    }

    /// Which node it is about.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The items that are published, and the ids of those that go. All go where the node is emptied.
    pub fn items(&self) -> (Vec<&Item>, Vec<&str>) {
        match &self.items {
            ItemsChange::Publish(item) => (item.iter().collect(), Vec::new()),
            ItemsChange::Replace(items, gone) => (
                items.iter().collect(),
                gone.iter().map(|id| &**id).collect(),
            ),
            ItemsChange::Retract { id, .. } => (Vec::new(), vec![id]),
            ItemsChange::Untouched | ItemsChange::Clear | ItemsChange::Trim => {
                (Vec::new(), Vec::new())
            }
        }
    }

    /// Whether all items go, with their node or without it.
    pub fn empties(&self) -> bool {
        self.node.is_none() || matches!(self.items, ItemsChange::Clear)
    }

    /// Whether an item goes, or all of them, and none comes.
    pub fn is_removal(&self) -> bool {
        self.empties() || matches!(self.items, ItemsChange::Retract { .. })
    }

    fn configuration(&self) -> Option<&Configuration> {
        self.node.as_ref().map(|node| &node.configuration)
    }

    /// Changes the items, and what the node remembers of them.
    async fn change_items(&mut self, records: &AccountRecords) -> Result<Outcome, StanzaError> {
        let items = std::mem::replace(&mut self.items, ItemsChange::Untouched);
        if self.node.is_some() && matches!(items, ItemsChange::Untouched) {
            return Ok(Outcome::default());
        }
        let index = store::index(records, &self.address, &self.name).await;
        let index = index.map_err(|error| refusal(&error))?;
        let Some(node) = &mut self.node else {
            let mut outcome = Outcome::default();
            outcome.forget(&self.name, index.entries, false);
            outcome.writes.push(store::remove(INDEX, &self.name));
            return Ok(outcome);
        };
        let before = node.last.clone();
        let mut editing = Editing {
            name: &self.name,
            most: self.most,
            expired: node.configuration.expired(self.now),
            node,
            index,
            outcome: Outcome::default(),
        };
        match items {
            ItemsChange::Untouched => {}
            ItemsChange::Clear => editing.clear(),
            ItemsChange::Trim => editing.trim(),
            ItemsChange::Publish(item) => editing.publish(item.as_ref())?,
            ItemsChange::Replace(items, gone) => {
                for id in &gone {
                    editing.remove(id, true);
                }
                for item in &items {
                    editing.publish(Some(item))?;
                }
            }
            ItemsChange::Retract { id, by, notify } => {
                editing.retract(&id, by.as_ref(), notify)?;
            }
        }
        if let Some(newest) = editing.outdated_last() {
            let newest = [&*newest];
            let found = store::items(records, &self.address, &self.name, &newest).await;
            for item in &found.map_err(|error| refusal(&error))? {
                editing.node.remember(item);
            }
        }
        let Editing {
            index,
            mut outcome,
            node,
            ..
        } = editing;
        outcome.writes.push(store::put(INDEX, &self.name, &index));
        self.is_reconfigured |= node.last != before;
        Ok(outcome)
    }
}

// === impl Configuration ===

impl Configuration {
    /// What was published before this has expired, in unix milliseconds.
    pub(crate) fn expired(&self, now: u64) -> u64 {
        let seconds = self.number("item_expire");
        seconds.map_or(0, |seconds| {
            now.saturating_sub(seconds.saturating_mul(1000))
        })
    }
}

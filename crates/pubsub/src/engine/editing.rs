//! §7.1.2, §7.2.2: the items of a node change, by its configuration.

use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_storage::DataWrite;
use rookery_xml::Element;

use crate::EVENT;
use crate::configuration::SendLast;
use crate::error::{not_found, specific};
use crate::event;
use crate::item::Item;
use crate::node::Node;
use crate::store::{self, Entry, Index};

/// A larger item is not kept in memory: subscribers that appear get its id, and ask for it.
const LARGEST_LAST: usize = 4096;

/// A node whose items are being changed.
pub(super) struct Editing<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a mut Node,
    pub(super) index: Index,
    /// The most items that it may have.
    pub(super) most: usize,
    /// What was published before has expired, in unix milliseconds.
    pub(super) expired: u64,
    pub(super) outcome: Outcome,
}

/// What is to be written, and told.
#[derive(Default)]
pub(super) struct Outcome {
    pub(super) writes: Vec<DataWrite>,
    pub(super) events: Vec<Element>,
}

// === impl Editing ===

impl Editing<'_> {
    /// Publishes an item behind all others. Those that are too many then go (§7.1.2.5). Without an item, only the event is sent.
    pub(super) fn publish(&mut self, item: Option<&Item>) -> Result<(), StanzaError> {
        let configuration = &self.node.configuration;
        let Some(item) = item else {
            let empty = Element::new("items", EVENT).with_attribute("node", self.name.to_owned());
            self.outcome.events.push(empty);
            return Ok(());
        };
        let event = event::published(self.name, item, configuration);
        self.outcome.events.push(event);
        if configuration.is("persist_items") {
            let is_known = self.index.take(&item.id).is_some();
            let gone = self.index.expire(self.expired);
            self.outcome.forget(self.name, gone, false);
            let excess = (self.index.entries.len() + 1).saturating_sub(self.most);
            if excess > 0 && !is_known && configuration.refuses_when_full() {
                return Err(specific(Condition::Conflict, "node-full"));
            }
            let notify = configuration.is("notify_retract") && !configuration.discards_oldest();
            let oldest = self.index.entries.drain(..excess).collect();
            self.outcome.forget(self.name, oldest, notify);
            self.index.entries.push(Entry {
                id: item.id.clone(),
                published: item.published,
                publisher: item.publisher.clone(),
            });
            self.outcome.writes.push(store::put_item(self.name, item));
        }
        self.node.remember(item);
        Ok(())
    }

    /// §7.2. `by`: only if he published it.
    pub(super) fn retract(
        &mut self,
        id: &str,
        by: Option<&Jid>,
        notify: bool,
    ) -> Result<(), StanzaError> {
        let mut entries = self.index.entries.iter();
        let entry = entries.find(|it| *it.id == *id).ok_or_else(not_found)?;
        if by.is_some_and(|by| by.bare_str() != entry.publisher.as_str()) {
            return Err(Condition::Forbidden.into());
        }
        self.remove(id, notify || self.node.configuration.is("notify_retract"));
        Ok(())
    }

    /// Removes an item, if there is one of this id.
    pub(super) fn remove(&mut self, id: &str, notify: bool) {
        let gone = self.index.take(id).into_iter().collect();
        self.outcome.forget(self.name, gone, notify);
    }

    /// Forgets a last item that is not the newest stored one. Returns the id of the item to remember instead, if one is needed.
    pub(super) fn outdated_last(&mut self) -> Option<Box<str>> {
        let configuration = &self.node.configuration;
        if !configuration.is("persist_items") || configuration.send_last() == SendLast::Never {
            return None;
        }
        let newest = self.index.entries.last().map(|entry| &entry.id);
        self.node.last.take_if(|last| Some(&last.id) != newest);
        newest.filter(|_| self.node.last.is_none()).cloned()
    }

    /// Removes all items.
    pub(super) fn clear(&mut self) {
        self.node.last = None;
        let gone = std::mem::take(&mut self.index.entries);
        self.outcome.forget(self.name, gone, false);
    }

    /// Removes what may not be there any more by a new configuration.
    pub(super) fn trim(&mut self) {
        let most = if self.node.configuration.is("persist_items") {
            self.most
        } else {
            0
        };
        let mut gone = self.index.expire(self.expired);
        let excess = self.index.entries.len().saturating_sub(most);
        gone.extend(self.index.entries.drain(..excess));
        self.outcome.forget(self.name, gone, false);
    }
}

// === impl Outcome ===

impl Outcome {
    /// Removes these items from the store.
    pub(super) fn forget(&mut self, node: &str, entries: Vec<Entry>, notify: bool) {
        for Entry { id, .. } in entries {
            self.writes.push(store::remove_item(node, &id));
            if notify {
                self.events.push(event::retracted(node, &id));
            }
        }
    }
}

// === impl Node ===

impl Node {
    /// Takes an item for the last one, where somebody may be sent it again.
    pub(super) fn remember(&mut self, item: &Item) {
        self.last = (self.configuration.send_last() != SendLast::Never).then(|| {
            let payload = item.payload.as_ref();
            let is_small = payload.is_some_and(|it| it.to_bytes("").len() <= LARGEST_LAST);
            Item {
                payload: payload.filter(|_| is_small).cloned(),
                ..item.clone()
            }
        });
    }
}

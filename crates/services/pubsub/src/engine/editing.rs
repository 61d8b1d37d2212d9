//! Adds and removes a pubsub node's items according to its configuration (XEP-0060 §7.1.2, §7.2.2).

use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_storage::AccountRecordWrite;
use rookery_xml::Element;

use crate::EVENT;
use crate::configuration::SendLastItemPolicy;
use crate::error::{not_found, specific};
use crate::event;
use crate::item::PubsubItem;
use crate::node::PubsubNode;
use crate::store::{self, ItemIndexEntry, PubsubItemIndex};

/// Maximum payload size of a node's cached last item. A larger item is cached without its payload, so subscribers that
/// come online get only its id and must fetch it.
const MAX_CACHED_PAYLOAD_BYTES: usize = 4096;

/// Edits the items of one pubsub node, and collects the resulting writes and notifications.
pub(super) struct PubsubItemEditor<'a> {
    pub(super) name: &'a str,
    pub(super) node: &'a mut PubsubNode,
    pub(super) index: PubsubItemIndex,
    /// The node's item limit.
    pub(super) max_items: usize,
    /// Items published before this time have expired, in unix milliseconds.
    pub(super) expiry_cutoff: u64,
    pub(super) outcome: ItemEditOutcome,
}

/// The store writes and the notification payloads that result from editing a node's items.
#[derive(Default)]
pub(super) struct ItemEditOutcome {
    pub(super) writes: Vec<AccountRecordWrite>,
    pub(super) events: Vec<Element>,
}

// === impl PubsubItemEditor ===

impl PubsubItemEditor<'_> {
    /// Appends an item and removes the oldest ones over the limit (§7.1.2.5). Without an item, only the event is sent.
    pub(super) fn publish(&mut self, item: Option<&PubsubItem>) -> Result<(), StanzaError> {
        let configuration = &self.node.configuration;
        let Some(item) = item else {
            let empty = Element::new("items", EVENT).with_attribute("node", self.name.to_owned());
            self.outcome.events.push(empty);
            return Ok(());
        };
        let event = event::published(self.name, item, configuration);
        self.outcome.events.push(event);
        if configuration.is_enabled("persist_items") {
            let is_known = self.index.take(&item.id).is_some();
            let gone = self.index.expire(self.expiry_cutoff);
            self.outcome.delete_items(self.name, gone, false);
            let excess = (self.index.entries.len() + 1).saturating_sub(self.max_items);
            if excess > 0 && !is_known && configuration.refuses_when_full() {
                return Err(specific(Condition::Conflict, "node-full"));
            }
            let notify =
                configuration.is_enabled("notify_retract") && !configuration.discards_oldest();
            let oldest = self.index.entries.drain(..excess).collect();
            self.outcome.delete_items(self.name, oldest, notify);
            self.index.entries.push(ItemIndexEntry {
                id: item.id.clone(),
                published: item.published,
                publisher: item.publisher.clone(),
            });
            self.outcome.writes.push(store::put_item(self.name, item));
        }
        self.node.cache_last_item(item);
        Ok(())
    }

    /// Retracts an item (§7.2). If `by` is set, it must be the item's publisher.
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
        self.remove(
            id,
            notify || self.node.configuration.is_enabled("notify_retract"),
        );
        Ok(())
    }

    /// Removes the item with this id, if it exists.
    pub(super) fn remove(&mut self, id: &str, notify: bool) {
        let gone = self.index.take(id).into_iter().collect();
        self.outcome.delete_items(self.name, gone, notify);
    }

    /// Drops the node's cached last published item if it is no longer the newest stored item.
    /// Returns the id of the item that the caller must load to refill the cache, if any.
    pub(super) fn drop_outdated_last_item(&mut self) -> Option<Box<str>> {
        let configuration = &self.node.configuration;
        if !configuration.is_enabled("persist_items")
            || configuration.send_last() == SendLastItemPolicy::Never
        {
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
        self.outcome.delete_items(self.name, gone, false);
    }

    /// Removes expired items, and the oldest items beyond the node's limit. Removes all if `persist_items` is off.
    pub(super) fn trim(&mut self) {
        let most = if self.node.configuration.is_enabled("persist_items") {
            self.max_items
        } else {
            0
        };
        let mut gone = self.index.expire(self.expiry_cutoff);
        let excess = self.index.entries.len().saturating_sub(most);
        gone.extend(self.index.entries.drain(..excess));
        self.outcome.delete_items(self.name, gone, false);
    }
}

// === impl ItemEditOutcome ===

impl ItemEditOutcome {
    /// Removes these items from the store.
    pub(super) fn delete_items(&mut self, node: &str, entries: Vec<ItemIndexEntry>, notify: bool) {
        for ItemIndexEntry { id, .. } in entries {
            self.writes.push(store::remove_item(node, &id));
            if notify {
                self.events.push(event::retracted(node, &id));
            }
        }
    }
}

// === impl PubsubNode ===

impl PubsubNode {
    /// Caches an item as the last published one, if the node is configured to resend its last item.
    pub(crate) fn cache_last_item(&mut self, item: &PubsubItem) {
        self.last = (self.configuration.send_last() != SendLastItemPolicy::Never).then(|| {
            let payload = item.payload.as_ref();
            let is_small =
                payload.is_some_and(|it| it.to_bytes("").len() <= MAX_CACHED_PAYLOAD_BYTES);
            PubsubItem {
                payload: payload.filter(|_| is_small).cloned(),
                ..item.clone()
            }
        });
    }
}

//! A change to a pubsub node: its store writes, and the notifications to send once they are stored.

use std::sync::Arc;

use rookery_stanza::{BareJid, Jid, StanzaError};
use rookery_storage::AccountRecordWrite;
use rookery_storage::records::{QuotaLimitedRecordStore, to_stanza_error};
use rookery_xml::Element;

use super::editing::{ItemEditOutcome, PubsubItemEditor};
use crate::configuration::PubsubNodeConfig;
use crate::event::{self, NotificationRecipients, PubsubNotification};
use crate::item::PubsubItem;
use crate::node::PubsubNode;
use crate::store::{self, INDEX, NODES};

/// A change to a pubsub node that has passed the access checks but has not been stored yet.
#[derive(Debug)]
pub struct PubsubNodeChange {
    pub(crate) address: BareJid,
    pub(crate) name: Box<str>,
    /// The node after the change; `None` deletes it.
    pub(crate) node: Option<PubsubNode>,
    /// Whether the node's own record must be rewritten, for example because its configuration or subscriptions
    /// changed.
    pub(crate) is_reconfigured: bool,
    pub(crate) items: PubsubItemsChange,
    pub(crate) answer: Option<Element>,
    /// The recipients of item notifications.
    pub(crate) audience: NotificationRecipients,
    /// Notifications to send in addition to those for published and retracted items.
    pub(crate) notices: Vec<PubsubNotification>,
    /// A prefix for the message ids of the notifications. It is unique to this request.
    pub(crate) id_prefix: Box<str>,
    /// The time of the request, in unix milliseconds.
    pub(crate) now: u64,
    /// The node's item limit.
    pub(crate) max_items: usize,
}

/// The change to a node's items.
#[derive(Debug)]
pub(crate) enum PubsubItemsChange {
    /// The node's items do not change.
    Untouched,
    /// Publishes an item. `None` is a publish request without an item, which only notifies the
    /// subscribers.
    Publish(Option<PubsubItem>),
    Retract {
        ids: Vec<Box<str>>,
        /// If set, the items are retracted only if this JID published them.
        by: Option<Jid>,
        notify: bool,
    },
    /// Publishes the given items and removes those with the given ids.
    Replace(Vec<PubsubItem>, Vec<Box<str>>),
    /// Removes all items.
    Clear,
    /// Removes excess and expired items.
    Trim,
}

/// The result of a change to a pubsub node. The caller may use it only after the change's writes
/// are stored.
#[derive(Debug)]
pub struct PubsubChangeResult {
    /// The payload of the response.
    pub answer: Option<Element>,
    /// The node's name.
    pub name: Box<str>,
    /// The node after the change; `None` if it was deleted.
    pub node: Option<Arc<PubsubNode>>,
    /// The notifications to send.
    pub notices: Vec<PubsubNotification>,
}

// === impl PubsubNodeChange ===

impl PubsubNodeChange {
    /// Computes the store writes and the result of this change. A caller with several changes stores all their writes
    /// together.
    ///
    /// # Errors
    /// The item does not exist or belongs to another publisher, the node is full, or the store failed.
    pub async fn prepare(
        mut self,
        records: &QuotaLimitedRecordStore,
    ) -> Result<(Vec<AccountRecordWrite>, PubsubChangeResult), StanzaError> {
        let ItemEditOutcome { mut writes, events } = self.change_items(records).await?;
        match &self.node {
            Some(node) if self.is_reconfigured => writes.push(store::put_node(&self.name, node)),
            Some(_) => {}
            None => writes.push(store::remove(NODES, &self.name)),
        }
        let headline = self
            .configuration()
            .is_none_or(PubsubNodeConfig::are_headlines);
        for (number, content) in events.into_iter().enumerate() {
            let id = format!("{}-{number}", self.id_prefix);
            let message = event::message(&self.address, &id, headline, event::event(content));
            self.notices.extend(self.audience.notices(&message));
        }
        let changed = PubsubChangeResult {
            answer: self.answer,
            name: self.name,
            node: self.node.map(Arc::new),
            notices: self.notices,
        };
        Ok((writes, changed))
    }

    /// Makes the change publish `items` and remove the items with the ids in `gone`.
    #[must_use]
    pub fn replacing(mut self, items: Vec<(Box<str>, Element)>, gone: Vec<Box<str>>) -> Self {
        let item = |(id, payload)| PubsubItem {
            id,
            payload: Some(payload),
            publisher: self.address.clone(),
            published: self.now,
        };
        let items = items.into_iter().map(item).collect();
        self.items = PubsubItemsChange::Replace(items, gone);
        self
    }

    /// Suppresses all notifications.
    #[must_use]
    pub fn silently(mut self) -> Self {
        self.audience = NotificationRecipients::default();
        self.notices.clear();
        self
    }

    /// The node's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the items that this change publishes, and the ids of those that it removes. Both are
    /// empty for a purge; check for that with [`Self::empties`].
    pub fn items(&self) -> (Vec<&PubsubItem>, Vec<&str>) {
        match &self.items {
            PubsubItemsChange::Publish(item) => (item.iter().collect(), Vec::new()),
            PubsubItemsChange::Replace(items, gone) => (
                items.iter().collect(),
                gone.iter().map(|id| &**id).collect(),
            ),
            PubsubItemsChange::Retract { ids, .. } => {
                (Vec::new(), ids.iter().map(|id| &**id).collect())
            }
            PubsubItemsChange::Untouched | PubsubItemsChange::Clear | PubsubItemsChange::Trim => {
                (Vec::new(), Vec::new())
            }
        }
    }

    /// Whether all items are removed, by a purge or by deleting the node.
    pub fn empties(&self) -> bool {
        self.node.is_none() || matches!(self.items, PubsubItemsChange::Clear)
    }

    /// Whether the change only removes items.
    pub fn is_removal(&self) -> bool {
        self.empties() || matches!(self.items, PubsubItemsChange::Retract { .. })
    }

    fn configuration(&self) -> Option<&PubsubNodeConfig> {
        self.node.as_ref().map(|node| &node.configuration)
    }

    /// Applies the change to the node's items and to its cached last published item. Returns the
    /// resulting store writes and events.
    async fn change_items(
        &mut self,
        records: &QuotaLimitedRecordStore,
    ) -> Result<ItemEditOutcome, StanzaError> {
        let items = std::mem::replace(&mut self.items, PubsubItemsChange::Untouched);
        if self.node.is_some() && matches!(items, PubsubItemsChange::Untouched) {
            return Ok(ItemEditOutcome::default());
        }
        let index = store::index(records, &self.address, &self.name).await;
        let index = index.map_err(|error| to_stanza_error(&error))?;
        let Some(node) = &mut self.node else {
            let mut outcome = ItemEditOutcome::default();
            outcome.delete_items(&self.name, index.entries, false);
            outcome.writes.push(store::remove(INDEX, &self.name));
            return Ok(outcome);
        };
        let before = node.last.clone();
        let mut editing = PubsubItemEditor {
            name: &self.name,
            max_items: self.max_items,
            expiry_cutoff: node.configuration.expiry_cutoff(self.now),
            node,
            index,
            outcome: ItemEditOutcome::default(),
        };
        match items {
            PubsubItemsChange::Untouched => {}
            PubsubItemsChange::Clear => editing.clear(),
            PubsubItemsChange::Trim => editing.trim(),
            PubsubItemsChange::Publish(item) => editing.publish(item.as_ref())?,
            PubsubItemsChange::Replace(items, gone) => {
                for id in &gone {
                    editing.remove(id, true);
                }
                for item in &items {
                    editing.publish(Some(item))?;
                }
            }
            PubsubItemsChange::Retract { ids, by, notify } => {
                for id in ids {
                    editing.retract(&id, by.as_ref(), notify)?;
                }
            }
        }
        if let Some(newest) = editing.drop_outdated_last_item() {
            let newest = [&*newest];
            let found = store::items(records, &self.address, &self.name, &newest).await;
            for item in &found.map_err(|error| to_stanza_error(&error))? {
                editing.node.cache_last_item(item);
            }
        }
        let PubsubItemEditor {
            index,
            mut outcome,
            node,
            ..
        } = editing;
        outcome
            .writes
            .push(store::put_index(&self.address, &self.name, &index));
        self.is_reconfigured |= node.last != before;
        Ok(outcome)
    }
}

// === impl PubsubNodeConfig ===

impl PubsubNodeConfig {
    /// The expiry cutoff in unix milliseconds: items published earlier have expired.
    pub(crate) fn expiry_cutoff(&self, now: u64) -> u64 {
        let seconds = self.number("item_expire");
        seconds.map_or(0, |seconds| {
            now.saturating_sub(seconds.saturating_mul(1000))
        })
    }
}

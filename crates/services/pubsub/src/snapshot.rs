//! All nodes and items of an account or a service in memory, for an import or an export.

use std::collections::{BTreeMap, HashMap};

use rookery_stanza::BareJid;
use rookery_stanza::payload::data_form::FormType;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::{AccountRecord, AccountRecordWrite, StoreError};
use rookery_xml::Element;

use crate::store::{self, INDEX, ITEMS, ItemIndexEntry, NODES, PubsubItemIndex};
use crate::{AccessModel, OWNER, PUBSUB, PubsubItem, PubsubNode, PubsubServiceKind};

/// The nodes at one address, with their items.
#[derive(Debug)]
pub struct PubsubSnapshot {
    pub(crate) address: BareJid,
    pub(crate) now: u64,
    pub(crate) nodes: BTreeMap<String, NodeWithItems>,
}

#[derive(Debug)]
pub(crate) struct NodeWithItems {
    pub(crate) node: PubsubNode,
    /// Oldest first.
    pub(crate) items: Vec<PubsubItem>,
}

impl PubsubSnapshot {
    pub(crate) fn new(address: &BareJid, now: u64) -> Self {
        Self {
            address: address.clone(),
            now,
            nodes: BTreeMap::new(),
        }
    }

    /// Decodes stored records, without the items that have expired at `now`. Skips records of other kinds.
    pub fn read(
        address: &BareJid,
        records: &[AccountRecord],
        now: u64,
    ) -> Result<Self, StoreError> {
        let values: HashMap<_, _> = records
            .iter()
            .map(|it| ((&*it.kind, &*it.name), &it.value))
            .collect();
        let mut snapshot = Self::new(address, now);
        for AccountRecord { name, value, .. } in records.iter().filter(|it| it.kind == NODES) {
            let node = PubsubNode::from_record(value)?;
            let index = values
                .get(&(INDEX, name.as_str()))
                .map(|it| PubsubItemIndex::from_record(it));
            let mut index = index.transpose()?.unwrap_or_default();
            index.expire(node.configuration.expiry_cutoff(now));
            let items = index.entries.iter().filter_map(|entry| {
                let name = store::item_name(name, &entry.id);
                values
                    .get(&(ITEMS, name.as_str()))
                    .map(|it| PubsubItem::from_record(it))
            });
            let items = items.collect::<Result<_, _>>()?;
            snapshot
                .nodes
                .insert(name.clone(), NodeWithItems { node, items });
        }
        Ok(snapshot)
    }

    pub(crate) fn kind(&self) -> PubsubServiceKind {
        match self.address.local() {
            Some(_) => PubsubServiceKind::Personal,
            None => PubsubServiceKind::Shared,
        }
    }

    /// The names of the nodes.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.nodes.keys().map(String::as_str)
    }

    /// Whether the node exists.
    pub fn has(&self, name: &str) -> bool {
        self.nodes.contains_key(name)
    }

    /// Whether the node exists, and limits who reads its items or for how long.
    pub fn is_restricted(&self, name: &str) -> bool {
        let configuration = self.nodes.get(name).map(|it| &it.node.configuration);
        configuration.is_some_and(|it| it.access() != AccessModel::Open || !it.is_permanent())
    }

    /// A node's items, oldest first.
    pub fn items(&self, name: &str) -> &[PubsubItem] {
        self.nodes.get(name).map_or(&[], |it| &it.items)
    }

    /// The payload of a node's newest item.
    pub fn newest(&self, name: &str) -> Option<&Element> {
        self.items(name).last()?.payload.as_ref()
    }

    /// Changes a setting, if the node exists.
    pub fn configure(&mut self, name: &str, setting: &str, value: &str) {
        if let Some(it) = self.nodes.get_mut(name) {
            it.node
                .configuration
                .set_stored(setting, vec![value.into()]);
        }
    }

    /// Removes a node's items.
    pub fn purge(&mut self, name: &str) {
        if let Some(it) = self.nodes.get_mut(name) {
            it.items.clear();
        }
    }

    /// Appends an item with a new id. A missing node is created with the defaults.
    pub fn append(&mut self, name: &str, id: Box<str>, payload: Element) {
        let node = PubsubNode::new(self.kind(), self.address.clone(), self.now);
        let entry = self.nodes.entry(name.to_owned()).or_insert(NodeWithItems {
            node,
            items: Vec::new(),
        });
        entry.items.push(PubsubItem {
            id,
            payload: Some(payload),
            publisher: self.address.clone(),
            published: self.now,
        });
    }

    /// The writes that store everything.
    pub fn into_writes(self) -> Vec<AccountRecordWrite> {
        let mut writes = Vec::new();
        for (name, NodeWithItems { mut node, items }) in self.nodes {
            writes.extend(items.iter().map(|it| store::put_item(&name, it)));
            if let Some(last) = items.last() {
                node.cache_last_item(last);
            }
            let entries = items.into_iter().map(|it| ItemIndexEntry {
                id: it.id,
                published: it.published,
                publisher: it.publisher,
            });
            writes.push(store::put_index(
                &self.address,
                &name,
                &PubsubItemIndex {
                    entries: entries.collect(),
                },
            ));
            writes.push(store::put_node(&name, &node));
        }
        writes
    }

    /// The two `<pubsub/>` elements of XEP-0227: the nodes, then their items.
    pub fn to_xml(&self) -> [Element; 2] {
        let [mut nodes, mut contents] = [OWNER, PUBSUB].map(|it| Element::new("pubsub", it));
        for (name, NodeWithItems { node, items }) in &self.nodes {
            node.owner_view(name, FormType::Submit)
                .into_children()
                .for_each(|it| nodes.push(it));
            let list = Element::new("items", PUBSUB).with_attribute("node", name.clone());
            contents.push(
                items
                    .iter()
                    .map(PubsubItem::to_xml)
                    .fold(list, Element::with_child),
            );
        }
        [nodes, contents]
    }
}

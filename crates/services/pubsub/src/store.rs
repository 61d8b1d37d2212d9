//! Stores pubsub nodes and items as records of an account. A standalone pubsub domain is stored like an account.
//!
//! | kind | name | content |
//! |---|---|---|
//! | `pubsub_node` | the node | everything but its items; cached in memory while the account is loaded |
//! | `pubsub_index` | the node | the ids of its items, the oldest first |
//! | `pubsub_item` | the node, U+001F, the item | the item |
//!
//! U+001F is not allowed in XML, so it cannot occur in a name.

use std::collections::BTreeSet;

use prost::Message;
use rookery_stanza::BareJid;
use rookery_storage::record::{RecordDecodeError, VersionedRecord};
use rookery_storage::records::{QuotaLimitedRecordStore, StoredElement};
use rookery_storage::{AccountRecordWrite, StoreError, removal};

use crate::item::PubsubItem;
use crate::node::PubsubNode;

/// The record kind of nodes.
pub const NODES: &str = "pubsub_node";
/// The record kind of item indexes.
pub const INDEX: &str = "pubsub_index";
/// The record kind of items.
pub const ITEMS: &str = "pubsub_item";

/// The ids, publishers and publication times of a node's items, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct PubsubItemIndex {
    pub(crate) entries: Vec<ItemIndexEntry>,
}

/// The index entry of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ItemIndexEntry {
    pub(crate) id: Box<str>,
    /// When the item was published, in unix milliseconds.
    pub(crate) published: u64,
    pub(crate) publisher: BareJid,
}

#[derive(Clone, PartialEq, Message)]
struct ItemIndexProto {
    #[prost(message, repeated, tag = "1")]
    entries: Vec<PubsubItemProto>,
}

/// The protobuf form of an item. Index entries use the same form, without the payload.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PubsubItemProto {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(uint64, tag = "2")]
    published: u64,
    #[prost(string, tag = "3")]
    publisher: String,
    #[prost(bytes = "vec", optional, tag = "4")]
    payload: Option<Vec<u8>>,
}

/// The name of an item's record.
pub(crate) fn item_name(node: &str, id: &str) -> String {
    format!("{node}\u{1f}{id}")
}

/// Builds the write that stores a record.
pub(crate) fn put(
    kind: &'static str,
    name: &str,
    record: &impl VersionedRecord,
) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind,
        name: name.to_owned(),
        value: record.to_record(),
        terms: Vec::new(),
    }
}

/// Builds the write that stores a pubsub node. The record is indexed by the node's affiliated and
/// subscribed accounts, so that it can be found when one of them is deleted.
pub(crate) fn put_node(name: &str, node: &PubsubNode) -> AccountRecordWrite {
    AccountRecordWrite::Put {
        kind: NODES,
        name: name.to_owned(),
        value: node.to_record(),
        terms: node
            .referenced_accounts()
            .iter()
            .map(removal::account_search_term)
            .collect(),
    }
}

/// Builds the write that stores the index of a node at `address`. On a service, the record can be found by the items'
/// publishers.
pub(crate) fn put_index(
    address: &BareJid,
    name: &str,
    index: &PubsubItemIndex,
) -> AccountRecordWrite {
    let entries = index.entries.iter().filter(|_| address.local().is_none());
    let publishers: BTreeSet<_> = entries.map(|it| &it.publisher).collect();
    AccountRecordWrite::Put {
        kind: INDEX,
        name: name.to_owned(),
        value: index.to_record(),
        terms: publishers
            .into_iter()
            .map(removal::account_search_term)
            .collect(),
    }
}

/// Removes a record.
pub(crate) fn remove(kind: &'static str, name: &str) -> AccountRecordWrite {
    let name = name.to_owned();
    AccountRecordWrite::Remove { kind, name }
}

/// Stores an item.
pub(crate) fn put_item(node: &str, item: &PubsubItem) -> AccountRecordWrite {
    put(ITEMS, &item_name(node, &item.id), item)
}

/// Removes an item.
pub(crate) fn remove_item(node: &str, id: &str) -> AccountRecordWrite {
    remove(ITEMS, &item_name(node, id))
}

/// Reads the list of a node's items from the store. Returns an empty list if none is stored.
pub(crate) async fn index(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
    node: &str,
) -> Result<PubsubItemIndex, StoreError> {
    let found = records
        .read_by_names(account, INDEX, &[node.to_owned()])
        .await?;
    let read = found
        .first()
        .map(|datum| PubsubItemIndex::from_record(&datum.value));
    Ok(read.transpose()?.unwrap_or_default())
}

/// All items of a node, the oldest first.
///
/// # Errors
/// The store fails.
pub async fn all_items(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
    node: &str,
) -> Result<Vec<PubsubItem>, StoreError> {
    let index = index(records, account, node).await?;
    let ids: Vec<&str> = index.entries.iter().map(|entry| &*entry.id).collect();
    items(records, account, node, &ids).await
}

/// The ids of a node's items that have not expired at `now`, in Unix milliseconds. `None` if there is no such node.
///
/// # Errors
/// The store fails.
pub async fn item_ids(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
    node: &str,
    now: u64,
) -> Result<Option<Vec<Box<str>>>, StoreError> {
    let names = [node.to_owned()];
    let Some(record) = records.read_by_names(account, NODES, &names).await?.pop() else {
        return Ok(None);
    };
    let configuration = PubsubNode::from_record(&record.value)?.configuration;
    let cutoff = configuration.expiry_cutoff(now);
    let entries = index(records, account, node).await?.entries.into_iter();
    let current = entries.filter(|it| it.published >= cutoff);
    Ok(Some(current.map(|it| it.id).collect()))
}

/// Reads items in the order of `ids`. Missing items are skipped.
pub(crate) async fn items(
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
    node: &str,
    ids: &[&str],
) -> Result<Vec<PubsubItem>, StoreError> {
    let names: Vec<String> = ids.iter().map(|id| item_name(node, id)).collect();
    let found = records.read_by_names(account, ITEMS, &names).await?;
    let ordered = names.iter().filter_map(|name| {
        let datum = found.iter().find(|datum| datum.name == *name)?;
        Some(PubsubItem::from_record(&datum.value))
    });
    ordered.collect()
}

// === impl PubsubItemProto ===

impl PubsubItemProto {
    pub(crate) fn of(item: &PubsubItem) -> Self {
        let payload = item.payload.clone();
        Self {
            id: item.id.to_string(),
            published: item.published,
            publisher: item.publisher.to_string(),
            payload: payload.map(|payload| StoredElement(payload).encode_body()),
        }
    }

    pub(crate) fn read(self) -> Result<PubsubItem, RecordDecodeError> {
        let payload = self.payload.map(|body| StoredElement::decode_body(&body));
        Ok(PubsubItem {
            id: self.id.into(),
            published: self.published,
            publisher: bare(&self.publisher)?,
            payload: payload.transpose()?.map(|StoredElement(payload)| payload),
        })
    }
}

fn bare(jid: &str) -> Result<BareJid, RecordDecodeError> {
    BareJid::parse(jid).map_err(|_| RecordDecodeError::Field("the publisher is not a valid JID"))
}

// === impl PubsubItem ===

impl VersionedRecord for PubsubItem {
    const NAME: &'static str = "item of publish-subscribe";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        PubsubItemProto::of(self).encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        PubsubItemProto::decode(body)?.read()
    }
}

// === impl PubsubItemIndex ===

impl VersionedRecord for PubsubItemIndex {
    const NAME: &'static str = "index of a node";
    const VERSION: u32 = 1;

    fn encode_body(&self) -> Vec<u8> {
        let entries = self.entries.iter().map(|entry| PubsubItemProto {
            id: entry.id.to_string(),
            published: entry.published,
            publisher: entry.publisher.to_string(),
            payload: None,
        });
        let entries = entries.collect();
        ItemIndexProto { entries }.encode_to_vec()
    }

    fn decode_body(body: &[u8]) -> Result<Self, RecordDecodeError> {
        let entries = ItemIndexProto::decode(body)?.entries.into_iter();
        let entries = entries.map(|entry| {
            Ok(ItemIndexEntry {
                publisher: bare(&entry.publisher)?,
                id: entry.id.into(),
                published: entry.published,
            })
        });
        let entries = entries.collect::<Result<_, RecordDecodeError>>()?;
        Ok(Self { entries })
    }
}

impl PubsubItemIndex {
    /// Removes an item's entry.
    pub(crate) fn take(&mut self, id: &str) -> Option<ItemIndexEntry> {
        let at = self.entries.iter().position(|entry| *entry.id == *id)?;
        Some(self.entries.remove(at))
    }

    /// Removes and returns the entries published before this time.
    pub(crate) fn expire(&mut self, before: u64) -> Vec<ItemIndexEntry> {
        let fresh = self
            .entries
            .partition_point(|entry| entry.published < before);
        self.entries.drain(..fresh).collect()
    }
}

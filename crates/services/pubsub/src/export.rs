//! Reads stored nodes and items for an export, and writes them as XML.

use std::collections::BTreeSet;

use rookery_stanza::BareJid;
use rookery_stanza::payload::data_form::FormType;
use rookery_storage::record::VersionedRecord as _;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountDataStore, AccountRecord, StoreError, removal};
use rookery_xml::Element;

use crate::store::{self, INDEX, ITEMS, NODES, PubsubItemIndex};
use crate::{OWNER, PUBSUB, PubsubItem, PubsubNode};

/// Finds the nodes of these services that name an account or hold its items, as pairs of service and node.
///
/// # Errors
/// The store fails.
pub async fn nodes_of(
    store: &dyn AccountDataStore,
    services: &[String],
    account: &BareJid,
) -> Result<BTreeSet<(BareJid, String)>, StoreError> {
    let mut nodes = BTreeSet::new();
    for kind in [NODES, INDEX] {
        let terms = vec![removal::account_search_term(account)];
        for (service, record) in store.find_in_domains(services, kind, terms).await? {
            // The store matches by prefix.
            let is_named = if kind == NODES {
                PubsubNode::from_record(&record.value)?
                    .referenced_accounts()
                    .contains(account)
            } else {
                let entries = PubsubItemIndex::from_record(&record.value)?.entries;
                entries.iter().any(|it| it.publisher == *account)
            };
            if is_named && service.local().is_none() {
                nodes.insert((service, record.name));
            }
        }
    }
    Ok(nodes)
}

/// Reads up to `limit` of a node's items in the order of their ids, after the id `after`. With `publisher`, reads only
/// that account's. Also returns the `after` of the next page, if there is one.
///
/// # Errors
/// The store fails.
pub async fn item_page(
    records: &QuotaLimitedRecordStore,
    service: &BareJid,
    node: &str,
    publisher: Option<&BareJid>,
    after: Option<&str>,
    limit: usize,
) -> Result<(Vec<PubsubItem>, Option<String>), StoreError> {
    let mut entries = store::index(records, service, node).await?.entries;
    entries.retain(|it| Some(&*it.id) > after && publisher.is_none_or(|by| *by == it.publisher));
    let mut ids: Vec<&str> = entries.iter().map(|it| &*it.id).collect();
    ids.sort_unstable();
    ids.truncate(limit);
    let next = ids
        .last()
        .filter(|_| entries.len() > limit)
        .map(|it| (*it).to_owned());
    Ok((store::items(records, service, node, &ids).await?, next))
}

/// Converts a stored node, index or item to XML; `None` for any other record.
pub fn record_to_xml(record: &AccountRecord) -> Option<Element> {
    Some(match record.kind.as_str() {
        NODES => PubsubNode::from_record(&record.value)
            .ok()?
            .to_xml(&record.name),
        ITEMS => PubsubItem::from_record(&record.value).ok()?.to_xml(),
        INDEX => {
            let entries = PubsubItemIndex::from_record(&record.value).ok()?.entries;
            let items = entries
                .iter()
                .map(|it| Element::new("item", PUBSUB).with_attribute("id", it.id.to_string()));
            let list = Element::new("items", PUBSUB).with_attribute("node", record.name.clone());
            items.fold(list, Element::with_child)
        }
        _ => return None,
    })
}

impl PubsubItem {
    /// The `<item/>` with its publisher and payload.
    pub fn to_xml(&self) -> Element {
        self.to_element(PUBSUB, true)
    }
}

impl PubsubNode {
    /// The configuration, subscriptions and affiliations, as an owner reads them (XEP-0060 §8.2, §8.8, §8.9).
    pub fn to_xml(&self, name: &str) -> Element {
        self.owner_view(name, FormType::Result)
    }

    pub(crate) fn owner_view(&self, name: &str, form_type: FormType) -> Element {
        let part =
            |part: &'static str| Element::new(part, OWNER).with_attribute("node", name.to_owned());
        let entry = |kind: &'static str, jid: &str, state: &'static str| {
            Element::new(kind, OWNER)
                .with_attribute("jid", jid.to_owned())
                .with_attribute(kind, state)
        };
        let subscriptions = self
            .subscriptions
            .iter()
            .map(|it| entry("subscription", it.jid.as_str(), it.state()));
        let affiliations = self
            .affiliations
            .iter()
            .map(|(jid, it)| entry("affiliation", jid.as_str(), it.as_str()));
        let form = self.configuration.form(form_type).to_element();
        Element::new("pubsub", OWNER)
            .with_child(part("configure").with_child(form))
            .with_child(subscriptions.fold(part("subscriptions"), Element::with_child))
            .with_child(affiliations.fold(part("affiliations"), Element::with_child))
    }
}

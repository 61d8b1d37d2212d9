//! Retrieves the items of a pubsub node (XEP-0060 §6.5).

use rookery_stanza::payload::result_set::{
    PageBounds, PagePosition, ResultSetReply, ResultSetRequest,
};
use rookery_stanza::{BareJid, StanzaError, ns};
use rookery_storage::records::{QuotaLimitedRecordStore, to_stanza_error};
use rookery_xml::Element;

use super::{PubsubAction, PubsubRequestProcessor};
use crate::PUBSUB;
use crate::access::PubsubRequester;
use crate::error::{not_found, unsupported};
use crate::item::PubsubItem;
use crate::store::{self, PubsubItemIndex};

/// Maximum payload bytes in one response, unless a single item is larger. The requester fetches the remaining items by
/// paging (§6.5.4).
const PAGE_BYTES: usize = 512 * 1024;
/// Items read from the store per batch.
const READ_BATCH_SIZE: usize = 50;

/// A request for a node's items that has passed the access checks.
#[derive(Debug)]
pub struct PubsubItemQuery {
    address: BareJid,
    node: Box<str>,
    selection: ItemSelection,
    with_publisher: bool,
    /// Items published before this time have expired, in unix milliseconds.
    expiry_cutoff: u64,
}

/// Which items are requested.
#[derive(Debug)]
enum ItemSelection {
    /// The items with these ids.
    Ids(Vec<Box<str>>),
    /// One page of items (XEP-0059). The number is the request's `max_items`: only that many of the
    /// newest items are considered.
    Page(ResultSetRequest, Option<u32>),
    /// Only the ids, for service discovery (§5.5).
    Names,
}

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    pub(super) fn items(
        &self,
        name: &str,
        ids: Vec<Box<str>>,
        newest: Option<u32>,
        page: ResultSetRequest,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.node(name)?;
        node.check_read_access(requester, self.contacts, false)?;
        if !node.configuration.is_enabled("persist_items") {
            // §6.5.5: a node that stores no items returns only its cached last item, if it has one.
            let last = node
                .last
                .as_ref()
                .ok_or_else(|| unsupported("persistent-items"))?;
            let names_publisher = node.configuration.names_publisher();
            return Ok(PubsubAction::Answer(Some(answer(
                name,
                std::slice::from_ref(last),
                names_publisher,
            ))));
        }
        let what = if ids.is_empty() {
            ItemSelection::Page(page, newest)
        } else {
            ItemSelection::Ids(ids)
        };
        Ok(PubsubAction::Read(self.item_query(name, what, node)))
    }

    /// Lists the ids of a node's items (§5.5).
    pub fn item_names(
        &self,
        name: &str,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        let node = self.node(name)?;
        node.check_read_access(requester, self.contacts, false)?;
        Ok(PubsubAction::Read(self.item_query(
            name,
            ItemSelection::Names,
            node,
        )))
    }

    fn item_query(
        &self,
        name: &str,
        what: ItemSelection,
        node: &crate::PubsubNode,
    ) -> PubsubItemQuery {
        PubsubItemQuery {
            address: self.address.clone(),
            node: name.into(),
            selection: what,
            with_publisher: node.configuration.names_publisher(),
            expiry_cutoff: node.configuration.expiry_cutoff(self.now),
        }
    }
}

fn answer(node: &str, items: &[PubsubItem], with_publisher: bool) -> Element {
    let list = Element::new("items", PUBSUB).with_attribute("node", node.to_owned());
    let list = items.iter().fold(list, |list, item| {
        list.with_child(item.to_element(PUBSUB, with_publisher))
    });
    Element::new("pubsub", PUBSUB).with_child(list)
}

// === impl PubsubItemQuery ===

impl PubsubItemQuery {
    /// Reads the items and builds the payload of the response.
    ///
    /// # Errors
    /// The store fails, or there is no such page.
    pub async fn perform(
        self,
        records: &QuotaLimitedRecordStore,
    ) -> Result<Option<Element>, StanzaError> {
        let failed = |error| to_stanza_error(&error);
        let (address, node) = (&self.address, &*self.node);
        if let ItemSelection::Ids(ids) = &self.selection {
            let ids: Vec<&str> = ids.iter().map(|id| &**id).collect();
            let items = self.read_fitting(records, &ids).await?;
            return Ok(Some(answer(node, &items, self.with_publisher)));
        }
        let mut index = store::index(records, address, node).await.map_err(failed)?;
        index.expire(self.expiry_cutoff);
        let ItemSelection::Page(page, newest) = &self.selection else {
            return Ok(Some(self.names(&index)));
        };
        if let Some(newest) = newest {
            let excess = index.entries.len().saturating_sub(*newest as usize);
            index.entries.drain(..excess);
        }
        let ids: Vec<&str> = index.entries.iter().map(|entry| &*entry.id).collect();
        let asked = page.select(&ids, usize::MAX).ok_or_else(not_found)?;
        let mut wanted = ids.get(asked.clone()).unwrap_or_default().to_vec();
        let from_newest = match page.position {
            PagePosition::Before(_) | PagePosition::Last => true,
            PagePosition::First => newest.is_some(),
            PagePosition::After(_) | PagePosition::Index(_) => false,
        };
        if from_newest {
            wanted.reverse();
        }
        let mut items = self.read_fitting(records, &wanted).await?;
        let mut start = asked.start;
        if from_newest {
            items.reverse();
            start = asked.end - items.len();
        }
        let answer = answer(node, &items, self.with_publisher);
        let is_whole = items.len() == ids.len();
        if is_whole && *page == ResultSetRequest::default() {
            return Ok(Some(answer));
        }
        let ends = items
            .first()
            .zip(items.last())
            .map(|(first, last)| PageBounds {
                first: first.id.clone(),
                index: Some(start as u64),
                last: last.id.clone(),
            });
        let count = Some(ids.len() as u64);
        Ok(Some(
            answer.with_child(
                ResultSetReply {
                    bounds: ends,
                    count,
                }
                .to_element(),
            ),
        ))
    }

    /// Reads items in the order of `ids`, until the size limit of one response is reached.
    async fn read_fitting(
        &self,
        records: &QuotaLimitedRecordStore,
        ids: &[&str],
    ) -> Result<Vec<PubsubItem>, StanzaError> {
        let (mut items, mut bytes) = (Vec::new(), 0);
        for ids in ids.chunks(READ_BATCH_SIZE) {
            let found = store::items(records, &self.address, &self.node, ids).await;
            let found = found.map_err(|error| to_stanza_error(&error))?;
            for item in found
                .into_iter()
                .filter(|it| it.published >= self.expiry_cutoff)
            {
                bytes += item.payload.as_ref().map_or(0, |it| it.to_bytes("").len());
                if bytes > PAGE_BYTES && !items.is_empty() {
                    return Ok(items);
                }
                items.push(item);
            }
        }
        Ok(items)
    }

    fn names(&self, index: &PubsubItemIndex) -> Element {
        let query = Element::new("query", ns::DISCO_ITEMS);
        let query = query.with_attribute("node", self.node.to_string());
        index.entries.iter().fold(query, |query, entry| {
            let item = Element::new("item", ns::DISCO_ITEMS)
                .with_attribute("jid", self.address.to_string())
                .with_attribute("name", entry.id.to_string());
            query.with_child(item)
        })
    }
}

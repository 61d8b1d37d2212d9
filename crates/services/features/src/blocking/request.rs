//! Blocking requests, replies and pushes (XEP-0191 §3.2 to §3.5).

use rookery_extension::{IqMethod, IqRequest};
use rookery_stanza::{Condition, Jid, StanzaError};
use rookery_xml::Element;

use super::NAMESPACE;
use super::list::UserBlockList;
use crate::reports;

/// `<blocklist/>`: requests the block list.
pub(super) struct GetBlockListRequest;

/// `<block/>`: the addresses to block.
pub(super) struct BlockJidsRequest(pub(super) Vec<BlockRequestItem>);

/// `<unblock/>`: the addresses to unblock. Empty means all.
pub(super) struct UnblockJidsRequest(pub(super) Vec<Jid>);

/// An address to be blocked, perhaps with a report (XEP-0377 §6).
pub(super) struct BlockRequestItem {
    pub(super) jid: Jid,
    pub(super) report: Option<Element>,
}

// === impl BlockRequestItem ===

impl BlockRequestItem {
    fn parse(item: &Element) -> Result<Self, StanzaError> {
        let jid = item.attribute("jid").ok_or(Condition::BadRequest)?;
        Ok(Self {
            jid: Jid::parse(jid).map_err(|_| Condition::JidMalformed)?,
            report: reports::find_report(item.children().collect()),
        })
    }

    pub(super) fn into_report(self) -> Option<(Jid, Element)> {
        Some((self.jid, self.report?))
    }
}

fn items(request: &Element) -> impl Iterator<Item = Result<BlockRequestItem, StanzaError>> {
    let items = request
        .children()
        .filter(|child| child.is("item", NAMESPACE));
    items.map(BlockRequestItem::parse)
}

// === impl GetBlockListRequest ===

impl IqRequest for GetBlockListRequest {
    const NAME: &'static str = "blocklist";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, _payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Get)?;
        Ok(Self)
    }
}

impl IqRequest for BlockJidsRequest {
    const NAME: &'static str = "block";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        let items = items(payload).collect::<Result<Vec<_>, _>>()?;
        if items.is_empty() {
            return Err(Condition::BadRequest.into()); // §3.3
        }
        Ok(Self(items))
    }
}

impl IqRequest for UnblockJidsRequest {
    const NAME: &'static str = "unblock";
    const NAMESPACE: &'static str = NAMESPACE;

    fn parse(method: IqMethod, payload: &Element) -> Result<Self, StanzaError> {
        method.must_be(IqMethod::Set)?;
        let jids = items(payload).map(|item| item.map(|item| item.jid));
        Ok(Self(jids.collect::<Result<_, _>>()?))
    }
}

// === Replies and pushes ===

/// Builds the `<blocklist/>` reply, with one item for each blocked address (§3.2).
pub(super) fn list_element(list: Option<&UserBlockList>) -> Element {
    with_items(
        "blocklist",
        list.into_iter().flat_map(UserBlockList::iter).map(item),
    )
}

/// Builds the push for blocked addresses (§3.3).
pub(super) fn block_push(jids: &[Jid]) -> Element {
    with_items("block", jids.iter().map(item))
}

/// Builds the push for unblocked addresses (§3.4). Empty means all (§3.5).
pub(super) fn unblock_push(jids: &[Jid]) -> Element {
    with_items("unblock", jids.iter().map(item))
}

fn item(jid: &Jid) -> Element {
    Element::new("item", NAMESPACE).with_attribute("jid", jid.to_string())
}

fn with_items(name: &'static str, items: impl Iterator<Item = Element>) -> Element {
    items.fold(Element::new(name, NAMESPACE), Element::with_child)
}

//! Service discovery of a pubsub service's features and nodes (XEP-0060 §5.1, §5.2).

use rookery_stanza::payload::result_set::{PageBounds, ResultSetReply, ResultSetRequest};
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_xml::Element;

use crate::access::PubsubRequester;
use crate::engine::{PubsubAction, PubsubRequestProcessor};
use crate::{OWNER, PUBSUB};

/// Maximum number of nodes per response.
const PAGE_SIZE: usize = 500;

/// The supported features (§10).
const FEATURES: &[&str] = &[
    "access-open",
    "auto-create",
    "config-node",
    "config-node-max",
    "create-and-configure",
    "create-nodes",
    "delete-items",
    "delete-nodes",
    "instant-nodes",
    "item-ids",
    "manage-subscriptions",
    "member-affiliation",
    "meta-data",
    "modify-affiliations",
    "multi-items",
    "outcast-affiliation",
    "persistent-items",
    "publish",
    "publish-node-full",
    "publish-only-affiliation",
    "publish-options",
    "publisher-affiliation",
    "purge-nodes",
    "retract-items",
    "retrieve-affiliations",
    "retrieve-default",
    "retrieve-items",
    "retrieve-subscriptions",
    "rsm",
    "subscribe",
    "subscription-notifications",
];

// === impl PubsubRequestProcessor ===

impl PubsubRequestProcessor<'_> {
    /// Answers disco#info for the service or one of its nodes.
    ///
    /// # Errors
    /// The node does not exist, or the requester may not see it.
    pub fn describe(
        &self,
        node: Option<&str>,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        if let Some(node) = node.filter(|node| !node.is_empty()) {
            return Ok(PubsubAction::Answer(Some(self.node_info(node, requester)?)));
        }
        let identity = Element::new("identity", ns::DISCO_INFO)
            .with_attribute("category", "pubsub")
            .with_attribute("type", "service")
            .with_attribute("name", "Publish-subscribe");
        let own = FEATURES.iter().map(|name| format!("{PUBSUB}#{name}"));
        let general = [
            ns::DISCO_INFO,
            ns::DISCO_ITEMS,
            ns::RESULT_SET,
            ns::PING,
            PUBSUB,
            OWNER,
        ];
        let features = general.into_iter().map(str::to_owned).chain(own);
        let query = Element::new("query", ns::DISCO_INFO).with_child(identity);
        let info = features.fold(query, |query, var| {
            query.with_child(Element::new("feature", ns::DISCO_INFO).with_attribute("var", var))
        });
        Ok(PubsubAction::Answer(Some(info)))
    }

    /// Answers disco#items with the service's nodes, paged (XEP-0059) if there are many, or with the items of one
    /// node.
    ///
    /// # Errors
    /// The request is malformed, or names a node that the requester may not see.
    pub fn list(
        &self,
        query: &Element,
        requester: &PubsubRequester<'_>,
    ) -> Result<PubsubAction, StanzaError> {
        if let Some(node) = query.attribute("node").filter(|node| !node.is_empty()) {
            return self.item_names(node, requester);
        }
        let request = ResultSetRequest::of(query).map_err(|_| Condition::BadRequest)?;
        let nodes = self.node_items(requester);
        let names: Vec<&str> = nodes.iter().filter_map(|it| it.attribute("node")).collect();
        let page = request
            .select(&names, PAGE_SIZE)
            .ok_or(Condition::ItemNotFound)?;
        let shown = names.get(page.clone()).unwrap_or_default();
        let ends = shown.first().zip(shown.last());
        let ends = ends.map(|(first, last)| PageBounds {
            first: (*first).into(),
            index: Some(page.start as u64),
            last: (*last).into(),
        });
        let count = Some(names.len() as u64);
        let is_whole = shown.len() == nodes.len() && query.child("set", ns::RESULT_SET).is_none();
        let answer = Element::new("query", ns::DISCO_ITEMS);
        let answer = nodes
            .iter()
            .skip(page.start)
            .take(page.len())
            .cloned()
            .fold(answer, Element::with_child);
        Ok(PubsubAction::Answer(Some(if is_whole {
            answer
        } else {
            answer.with_child(
                ResultSetReply {
                    bounds: ends,
                    count,
                }
                .to_element(),
            )
        })))
    }
}

//! Block lists that other services publish by pubsub (XEP-0060), with this server as the subscriber.
//!
//! Only the cluster node that has the s2s stream to the publishing service subscribes. The replies may reach any node,
//! which forwards them to the others. A node that has missed a block list requests the list itself.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rookery_delivery::{FederationBlockUpdate, RoutedPayload, RoutedStanzas};
use rookery_stanza::payload::result_set::{PagePosition, ResultSetReply, ResultSetRequest};
use rookery_stanza::{BareJid, IqType, Jid, Stanza, StanzaType, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::block_list::BlockList;
use crate::context::S2sContext;
use crate::servers::count;

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// The IQ id of a request to subscribe to a block list. It is a constant, so that whichever cluster
/// node receives the response can recognise it.
const SUBSCRIBE: &str = "block-list-subscribe";
const FIRST_PAGE_ID: &str = "block-list-beginning";
const NEXT_PAGE_ID: &str = "block-list-rest";

/// How often to check whether a block list needs to be requested.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// How long to wait for a requested block list before requesting it again.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// How often a loaded block list is fetched again in full.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// Number of block list items requested per page.
const PAGE_SIZE: u32 = 500;
/// Maximum number of entries in one block list.
const MAX_ENTRIES: usize = 1_000_000;

/// The subscribed block lists, keyed by `service/node` as in the configuration.
#[derive(Debug, Default)]
pub(crate) struct PubsubBlockLists(RwLock<HashMap<String, SubscribedBlockList>>);

#[derive(Debug, Default)]
struct SubscribedBlockList {
    entries: BlockList,
    /// The entries received so far while the whole list is being fetched again, page by page.
    partial_download: Option<BlockList>,
    requested_at: Option<Instant>,
    is_loaded: bool,
}

/// Items from a pubsub event or result page.
struct BlockListItems {
    list: String,
    items: Vec<Element>,
    /// The request for the next page, if there may be one.
    next: Option<Stanza>,
    /// The total number of items in the block list, if the service reports it.
    count: Option<u64>,
}

// === impl PubsubBlockLists ===

impl PubsubBlockLists {
    /// Whether the JID is on one of the lists.
    pub(crate) fn contains_jid(&self, somebody: &Jid) -> bool {
        let lists = self.0.read();
        lists
            .values()
            .any(|list| list.entries.contains_jid(somebody))
    }

    /// Total number of entries in all subscribed block lists.
    fn len(&self) -> usize {
        self.0.read().values().map(|list| list.entries.len()).sum()
    }

    /// Schedules all lists to be fetched again, after the cluster membership has changed.
    pub(crate) fn schedule_refetch(&self) {
        for list in self.0.write().values_mut() {
            list.requested_at = None;
        }
    }

    /// The block lists that are due to be requested, each with a flag that is true if an earlier
    /// request went unanswered.
    fn due(&self, named: &[String], now: Instant) -> Vec<(String, bool)> {
        let named: Vec<String> = named
            .iter()
            .filter_map(|name| normalise_list_name(name))
            .collect();
        let mut lists = self.0.write();
        lists.retain(|name, _| named.contains(name));
        let mut due = Vec::new();
        for name in &named {
            let list = lists.entry(name.clone()).or_default();
            let time_limit = if list.is_loaded {
                REFRESH_INTERVAL
            } else {
                RETRY_INTERVAL
            };
            if list
                .requested_at
                .is_none_or(|asked| asked + time_limit <= now)
            {
                let is_missing = !list.is_loaded && list.requested_at.is_some();
                list.requested_at = Some(now);
                due.push((name.clone(), is_missing));
            }
        }
        due
    }

    /// Whether the stanza is from a block list service and addressed to this server rather than a user.
    fn is_block_list_stanza(&self, own: &str, said: &Stanza) -> bool {
        let lists = self.0.read();
        let is_service = |from: &Jid| {
            let mut services = lists.keys().filter_map(|name| name.split('/').next());
            services.any(|service| service == from.as_str())
        };
        let is_own = |to: &Jid| to.as_str() == own;
        !lists.is_empty()
            && said.to.as_ref().is_some_and(is_own)
            && said.from.as_ref().is_some_and(is_service)
    }

    /// Applies a stanza from a block list service and returns follow-up requests. `None` if it is not about a list.
    pub(crate) fn apply_stanza(&self, said: &Stanza) -> Option<Vec<Stanza>> {
        let from = said.from.as_ref()?;
        let mut lists = self.0.write();
        if lists.is_empty() {
            return None;
        }
        let news = match said.kind {
            StanzaType::Message(_) => event(from, said)?,
            StanzaType::Iq(IqType::Result) if said.id.as_deref() == Some(SUBSCRIBE) => {
                return Some(Vec::new());
            }
            StanzaType::Iq(IqType::Result) => items(from, said)?,
            StanzaType::Iq(IqType::Error) => {
                let id = said.id.as_deref()?;
                let is_ours = [SUBSCRIBE, FIRST_PAGE_ID, NEXT_PAGE_ID].contains(&id);
                if is_ours {
                    tracing::warn!(service = %from, request = id, "a pubsub service refused our request for its block list; check federation.block_list_nodes");
                }
                return is_ours.then(Vec::new);
            }
            _ => return None,
        };
        let list = lists.get_mut(&news.list)?;
        if let StanzaType::Message(_) = said.kind {
            apply_items(&mut list.entries, &news.items);
            list.partial_download
                .iter_mut()
                .for_each(|copy| apply_items(copy, &news.items));
            return Some(Vec::new());
        }
        list.requested_at = Some(Instant::now());
        if said.id.as_deref() == Some(FIRST_PAGE_ID) {
            list.partial_download = Some(BlockList::default());
        }
        if let Some(copy) = &mut list.partial_download {
            apply_items(copy, &news.items);
            let is_whole = news.count.is_some_and(|count| copy.len() as u64 >= count);
            if let Some(next) = news.next.filter(|_| !is_whole) {
                return Some(vec![next]);
            }
        }
        if let Some(copy) = list.partial_download.take() {
            tracing::info!(list = news.list, entries = copy.len(), "block list loaded");
            (list.entries, list.is_loaded) = (copy, true);
        }
        Some(Vec::new())
    }
}

/// Applies published and retracted items to a list.
fn apply_items(list: &mut BlockList, items: &[Element]) {
    for item in items {
        let id = item.attribute("id").unwrap_or_default();
        let problem = match item.name() {
            "item" if list.len() >= MAX_ENTRIES => "the list is full",
            "item" if !list.add(id) => "the added entry is malformed",
            "retract" if !list.remove(id) => "the removed entry is not on the list",
            _ => continue,
        };
        tracing::debug!(id, "ignoring a change to a pubsub block list: {problem}");
    }
}

/// Normalises the service JID in `service/node`.
fn normalise_list_name(name: &str) -> Option<String> {
    let (service, node) = name.split_once('/')?;
    Some(format!("{}/{node}", Jid::parse(service).ok()?))
}

fn name(service: &Jid, items: &Element) -> Option<String> {
    Some(format!("{service}/{}", items.attribute("node")?))
}

/// Parses a publish or retract notification (XEP-0060 §7.1.2.1).
fn event(from: &Jid, message: &Stanza) -> Option<BlockListItems> {
    let event = message.child("event", ns::PUBSUB_EVENT).ok()??;
    let items = event.child("items", ns::PUBSUB_EVENT)?;
    Some(BlockListItems {
        list: name(from, items)?,
        items: items.children().cloned().collect(),
        next: None,
        count: None,
    })
}

/// Parses a page of a pubsub node's items (XEP-0060 §6.5).
fn items(from: &Jid, result: &Stanza) -> Option<BlockListItems> {
    let pubsub = result.child("pubsub", PUBSUB).ok()??;
    let items = pubsub.child("items", PUBSUB)?;
    let node = items.attribute("node")?;
    let set = pubsub.child("set", ns::RESULT_SET);
    let set = set.and_then(|set| ResultSetReply::parse(set).ok());
    let ResultSetReply {
        bounds: ends,
        count,
    } = set.unwrap_or_default();
    let ends = ends.filter(|_| items.children().next().is_some());
    let next = ends.map(|ends| {
        let page = PagePosition::After(ends.last);
        request(NEXT_PAGE_ID, from.clone(), result.to.clone(), node, page)
    });
    Some(BlockListItems {
        list: name(from, items)?,
        items: items.children().cloned().collect(),
        next,
        count,
    })
}

fn request(
    id: &'static str,
    service: Jid,
    own: Option<Jid>,
    node: &str,
    place: PagePosition,
) -> Stanza {
    let max = Some(PAGE_SIZE);
    let items = Element::new("items", PUBSUB).with_attribute("node", node.to_owned());
    let pubsub = Element::new("pubsub", PUBSUB).with_child(items);
    let pubsub = pubsub.with_child(
        ResultSetRequest {
            max,
            position: place,
        }
        .to_element(),
    );
    let request = Stanza::iq(IqType::Get, id).with_payload(pubsub);
    let mut request = request.with_to(service);
    request.from = own;
    request
}

/// Requests the block lists whenever they are due, until the node drains.
pub(crate) async fn refresh_loop(context: Arc<S2sContext>) {
    let mut drain = context.drain.clone();
    loop {
        let now = context.clock.now();
        let due = (context.connector.policy.pubsub_lists)
            .due(&context.settings.get().block_list_nodes, now);
        let requests = due
            .iter()
            .filter_map(|(list, is_missing)| build_requests(&context, list, *is_missing));
        send_requests(&context, requests.flatten().collect());
        tokio::select! {
            () = tokio::time::sleep(POLL_INTERVAL) => {}
            () = drain.draining() => return,
        }
    }
}

/// Builds the IQ requests that subscribe to a block list and fetch its items.
///
/// Returns `None` if another cluster node has the s2s stream to the pubsub service, because that
/// node makes the requests. `is_missing` overrides this: it means that the list did not arrive in
/// time.
fn build_requests(context: &S2sContext, list: &str, is_missing: bool) -> Option<[Stanza; 2]> {
    let (service, node) = list.split_once('/')?;
    let service = Jid::parse(service).ok()?;
    let home = BareJid::parse(service.domain()).ok()?;
    if let Some(nodes) = &context.nodes
        && nodes.home(&home).is_some()
        && !is_missing
    {
        return None;
    }
    let own = Jid::parse(context.connector.policy.name()).ok()?;
    let subscribe = Element::new("subscribe", PUBSUB)
        .with_attribute("node", node.to_owned())
        .with_attribute("jid", own.to_string());
    let subscribe = Element::new("pubsub", PUBSUB).with_child(subscribe);
    let subscribe = Stanza::iq(IqType::Set, SUBSCRIBE).with_payload(subscribe);
    let subscribe = subscribe.with_from(own.clone()).with_to(service.clone());
    let items = request(FIRST_PAGE_ID, service, Some(own), node, PagePosition::First);
    Some([subscribe, items])
}

fn send_requests(context: &S2sContext, stanzas: Vec<Stanza>) {
    let routed = stanzas.into_iter().map(|stanza| RoutedStanzas {
        content: RoutedPayload::One(stanza, None),
        permit: None,
    });
    if let Some(passing) = context.inlet.submit_with_backpressure(routed.collect())
        && context.scope.spawn("s2s-block-lists", passing).is_err()
    {
        tracing::debug!("block list not requested: the node is stopping");
    }
}

/// Applies a stanza from a block list service, received by this node or forwarded by another.
pub(crate) fn apply_stanza(context: &S2sContext, said: &Stanza) -> Option<Vec<Stanza>> {
    let published = &context.connector.policy.pubsub_lists;
    let next = published.apply_stanza(said)?;
    context
        .metrics
        .block_list_entries
        .set(count(published.len()));
    Some(next)
}

/// Removes block list stanzas from an inbound batch, applies them and forwards them to the other nodes.
pub(crate) fn extract_block_list_stanzas(context: &S2sContext, stanzas: &mut Vec<Stanza>) {
    let policy = &context.connector.policy;
    let heard = stanzas.extract_if(.., |stanza| {
        if !policy
            .pubsub_lists
            .is_block_list_stanza(policy.name(), stanza)
        {
            return false;
        }
        let Some(next) = apply_stanza(context, stanza) else {
            return false;
        };
        send_requests(context, next);
        true
    });
    for said in heard {
        context.notify_peers(&FederationBlockUpdate::BlockList(said));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "lists.example/spammers";

    fn parse_stanza(text: &str) -> Stanza {
        let namespaces = rookery_xml::StreamNamespaces::with_default(ns::CLIENT);
        let limits = rookery_xml::XmlLimits::default();
        Stanza::parse(text.to_owned().into(), &namespaces, &limits).unwrap()
    }

    fn page(id: &str, items: impl Iterator<Item = String>, last: &str) -> Stanza {
        let items: Vec<_> = items.map(|id| format!("<item id='{id}'/>")).collect();
        let items = items.concat();
        parse_stanza(&format!(
            "<iq type='result' id='{id}' from='lists.example' to='a.example'><pubsub xmlns='{PUBSUB}'><items node='spammers'>\
             {items}</items><set xmlns='{}'><first>x</first><last>{last}</last><count>{}</count></set></pubsub></iq>",
            ns::RESULT_SET,
            PAGE_SIZE + 1
        ))
    }

    fn event(change: &str) -> Stanza {
        parse_stanza(&format!(
            "<message from='lists.example' to='a.example'><event xmlns='{}'><items node='spammers'>{change}</items></event></message>",
            ns::PUBSUB_EVENT
        ))
    }

    #[test]
    fn block_list_is_fetched_in_pages_and_updated_by_events_s6_5_s7_1() {
        let (published, now) = (PubsubBlockLists::default(), Instant::now());
        assert_eq!(
            published.due(&[LIST.to_owned()], now),
            [(LIST.to_owned(), false)]
        );
        assert!(published.due(&[LIST.to_owned()], now).is_empty());
        let names = |jid: &str| published.contains_jid(&Jid::parse(jid).unwrap());
        let first = (0..PAGE_SIZE).map(|number| format!("spammer{number}@example.net"));
        let next = published.apply_stanza(&page(FIRST_PAGE_ID, first, "here"));
        let mut written = Vec::new();
        next.unwrap()[0].write(&mut written);
        let written = String::from_utf8(written).unwrap();
        assert!(written.contains("<after>here</after>"), "{written}");
        assert!(
            !names("spammer1@example.net"),
            "a partial list is not applied"
        );
        let rest = ["bad.example".to_owned()].into_iter();
        let next = published.apply_stanza(&page(NEXT_PAGE_ID, rest, "end"));
        assert!(next.unwrap().is_empty());
        assert!(names("spammer1@example.net/x") && names("anybody@bad.example"));
        published.apply_stanza(&event(
            "<item id='new@example.net'/><retract id='bad.example'/>",
        ));
        assert!(names("new@example.net") && !names("anybody@bad.example"));
        let for_us = |stanza: &Stanza| published.is_block_list_stanza("a.example", stanza);
        assert!(for_us(&event("")));
        for (from, to) in [
            ("lists.example", "juliet@a.example"),
            ("other.example", "a.example"),
        ] {
            let address = |text| Jid::parse(text).unwrap();
            assert!(!for_us(
                &event("").with_from(address(from)).with_to(address(to))
            ));
        }
        let other =
            parse_stanza("<message from='lists.example' to='a.example'><body>x</body></message>");
        assert!(published.apply_stanza(&other).is_none());
        assert!(published.due(&[], now).is_empty() && !names("new@example.net"));
    }
}

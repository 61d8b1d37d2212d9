//! The state of a block list that is a pubsub node (XEP-0060), and the stanzas that update one on another server.

use std::fmt;
use std::time::Duration;

use rookery_pubsub::PUBSUB;
use rookery_stanza::payload::result_set::{PagePosition, ResultSetReply, ResultSetRequest};
use rookery_stanza::{IqType, Jid, MessageType, Stanza, StanzaError, StanzaType, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::entries::{Entries, SharedEntries};

/// The IQ ids of the requests. They are constants, so that any cluster node of any version recognises the response.
const SUBSCRIBE_ID: &str = "block-list-subscribe";
const FIRST_PAGE_ID: &str = "block-list-beginning";
const NEXT_PAGE_ID: &str = "block-list-rest";

/// How long to wait for a requested list before requesting it again.
const RETRY_INTERVAL: Duration = Duration::from_secs(20);
/// How long a list may be awaited before it counts as stale. It leaves time for the first retry.
const STALE_AFTER: Duration = Duration::from_secs(30);
/// How often a loaded list is fetched again in full.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// Number of items requested per page.
const PAGE_SIZE: u32 = 500;
/// Maximum number of entries in one list.
const MAX_ENTRIES: usize = 1_000_000;

/// The address of a pubsub node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NodeAddress {
    pub(crate) service: Jid,
    pub(crate) node: String,
}

/// A block list whose entries are the item ids of a pubsub node.
#[derive(Debug, Default)]
pub(crate) struct PubsubList {
    pub(crate) entries: SharedEntries,
    /// Whether `entries` is a whole list, from the publisher or the store.
    pub(crate) is_loaded: bool,
    /// Counts the changes of `entries`.
    pub(crate) revision: u64,
    /// Why the last update has failed.
    pub(crate) error: Option<String>,
    /// Why the stored copy cannot be read or written.
    pub(crate) copy_error: Option<String>,
    /// The entries of the pages so far, and the arrival of the last.
    download: Option<(Entries, Instant)>,
    requested_at: Option<Instant>,
    /// When the first of the unanswered requests was due.
    awaited_since: Option<Instant>,
}

/// What a stanza from a pubsub service means for a list.
pub(crate) enum Update {
    /// Published and retracted items (§7.1.2.1, §7.2.2.1).
    Items(Vec<Element>),
    /// All items are gone (§8.5.2).
    Purged,
    /// The node is gone, and the subscription with it (§8.4.2).
    Deleted,
    /// The subscription has changed (§8.8.4).
    Subscription,
    /// A page of the items (§6.5).
    Page(Page),
    /// The service has refused a request for items.
    Refused(String),
    /// The service has answered a subscription request.
    Nothing,
}

pub(crate) struct Page {
    is_first: bool,
    items: Vec<Element>,
    /// The request for the next page, if there may be one.
    next: Option<Stanza>,
    /// The number of items in the list, if the service reports it.
    count: Option<u64>,
}

impl NodeAddress {
    /// The requests that subscribe `own` to the node, and fetch its first page.
    pub(crate) fn requests(&self, own: &Jid) -> [Stanza; 2] {
        let subscribe = Element::new("subscribe", PUBSUB)
            .with_attribute("node", self.node.clone())
            .with_attribute("jid", own.to_string());
        let subscribe = Element::new("pubsub", PUBSUB).with_child(subscribe);
        let subscribe = Stanza::iq(IqType::Set, SUBSCRIBE_ID).with_payload(subscribe);
        [
            subscribe,
            page_request(FIRST_PAGE_ID, &self.node, PagePosition::First),
        ]
        .map(|it| it.with_from(own.clone()).with_to(self.service.clone()))
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.service, self.node)
    }
}

impl PubsubList {
    /// Replaces all entries.
    pub(crate) fn set(&mut self, entries: Entries) {
        if !std::mem::replace(&mut self.is_loaded, true) || *self.entries.read() != entries {
            *self.entries.write() = entries;
            self.revision += 1;
        }
    }

    pub(crate) fn schedule_refetch(&mut self) {
        self.requested_at = None;
    }

    /// Whether this node must request the list now. A node without the stream waits for the node that has it at first.
    pub(crate) fn is_due(&mut self, has_stream: bool, now: Instant) -> bool {
        let interval = self
            .awaited_since
            .map_or(REFRESH_INTERVAL, |_| RETRY_INTERVAL);
        if self.requested_at.is_some_and(|it| now < it + interval) {
            return false;
        }
        self.requested_at = Some(now);
        let since = *self.awaited_since.get_or_insert(now);
        has_stream || since + RETRY_INTERVAL <= now
    }

    /// Why the entries are missing or may be out of date.
    pub(crate) fn problem(&self, now: Instant) -> Option<&str> {
        let is_overdue = self.awaited_since.is_some_and(|it| it + STALE_AFTER <= now);
        let silence = (is_overdue || !self.is_loaded).then_some("no answer from the publisher");
        self.error
            .as_deref()
            .or(silence)
            .or(self.copy_error.as_deref())
    }

    /// Applies an update, and returns the request for the next page.
    pub(crate) fn apply(&mut self, update: &Update, now: Instant) -> Option<Stanza> {
        match update {
            Update::Items(items) => {
                apply_items(&mut self.entries.write(), items);
                self.revision += 1;
                if let Some((download, _)) = &mut self.download {
                    apply_items(download, items);
                }
            }
            Update::Purged | Update::Deleted => {
                self.set(Entries::default());
                self.download = None;
                if matches!(update, Update::Deleted) {
                    self.schedule_refetch();
                }
            }
            Update::Subscription if self.awaited_since.is_none() => {
                // Not at once, because a service may send this notification for each request.
                self.awaited_since = Some(now);
                self.requested_at = Some(now);
            }
            Update::Page(page) => return self.add_page(page, now),
            // An error does not name its node. If it was another list's, the answer for this one clears it.
            Update::Refused(error) if self.awaited_since.is_some() => {
                self.error = Some(error.clone());
            }
            Update::Subscription | Update::Refused(_) | Update::Nothing => {}
        }
        None
    }

    fn add_page(&mut self, page: &Page, now: Instant) -> Option<Stanza> {
        // Several nodes may download at once. A restart would let the last page of one end the download of another.
        let is_running = (self.download.as_ref()).is_some_and(|(_, at)| now < *at + RETRY_INTERVAL);
        if page.is_first && !is_running {
            self.download = Some((Entries::default(), now));
        }
        let (mut entries, _) = self.download.take()?;
        self.requested_at = Some(now);
        apply_items(&mut entries, &page.items);
        let is_full = entries.len() >= MAX_ENTRIES;
        let is_whole = is_full || page.count.is_some_and(|it| entries.len() as u64 >= it);
        if page.next.is_some() && !is_whole {
            self.awaited_since.get_or_insert(now);
            self.download = Some((entries, now));
            return page.next.clone();
        }
        self.set(entries);
        self.awaited_since = None;
        self.error = is_full.then(|| format!("only the first {MAX_ENTRIES} entries apply"));
        None
    }
}

impl Update {
    /// Parses a stanza, and returns the node if it names one. `None` if it is not about a list.
    pub(crate) fn parse(stanza: &Stanza) -> Option<(Option<String>, Self)> {
        let node = |element: &Element| element.attribute("node").map(str::to_owned);
        match (stanza.kind, stanza.id.as_deref()) {
            (StanzaType::Message(kind), _) if kind != MessageType::Error => {
                let event = stanza.child("event", ns::PUBSUB_EVENT).ok()??;
                let change = event.children().next()?;
                let update = match change.name() {
                    "items" => Self::Items(change.children().cloned().collect()),
                    "purge" => Self::Purged,
                    "delete" => Self::Deleted,
                    "subscription" if change.attribute("subscription") == Some("none") => {
                        Self::Subscription
                    }
                    _ => Self::Nothing,
                };
                Some((Some(node(change)?), update))
            }
            (StanzaType::Iq(IqType::Result), Some(SUBSCRIBE_ID)) => Some((None, Self::Nothing)),
            (StanzaType::Iq(IqType::Result), Some(id @ (FIRST_PAGE_ID | NEXT_PAGE_ID))) => {
                let pubsub = stanza.child("pubsub", PUBSUB).ok()??;
                let list = pubsub.child("items", PUBSUB)?;
                let (node, items) = (node(list)?, list.children().cloned().collect::<Vec<_>>());
                let set = pubsub.child("set", ns::RESULT_SET);
                let set = set.and_then(|it| ResultSetReply::parse(it).ok());
                let ResultSetReply { bounds, count } = set.unwrap_or_default();
                let next = bounds.filter(|_| !items.is_empty()).map(|bounds| {
                    let mut next =
                        page_request(NEXT_PAGE_ID, &node, PagePosition::After(bounds.last));
                    (next.from, next.to) = (stanza.to.clone(), stanza.from.clone());
                    next
                });
                let is_first = id == FIRST_PAGE_ID;
                Some((
                    Some(node),
                    Self::Page(Page {
                        is_first,
                        items,
                        next,
                        count,
                    }),
                ))
            }
            (
                StanzaType::Iq(IqType::Error),
                Some(id @ (SUBSCRIBE_ID | FIRST_PAGE_ID | NEXT_PAGE_ID)),
            ) => {
                let error = stanza.child("error", ns::CLIENT).ok()??;
                let condition = StanzaError::parse(&error).condition.as_str();
                if id == SUBSCRIBE_ID {
                    let service = stanza.from.as_ref()?;
                    tracing::warn!(%service, condition, "subscription to a block list refused; changes arrive only with the hourly download");
                    return Some((None, Self::Nothing));
                }
                Some((
                    None,
                    Self::Refused(format!("the publisher answers {condition}")),
                ))
            }
            _ => None,
        }
    }
}

/// Applies published and retracted items to a list.
fn apply_items(list: &mut Entries, items: &[Element]) {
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

fn page_request(id: &'static str, node: &str, position: PagePosition) -> Stanza {
    let max = Some(PAGE_SIZE);
    let pubsub = Element::new("pubsub", PUBSUB)
        .with_child(Element::new("items", PUBSUB).with_attribute("node", node.to_owned()))
        .with_child(ResultSetRequest { max, position }.to_element());
    Stanza::iq(IqType::Get, id).with_payload(pubsub)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(list: &mut PubsubList, xml: &str, now: Instant) -> Option<Stanza> {
        let stanza = Stanza::parse_trusted(xml.to_owned().into()).unwrap();
        list.apply(&Update::parse(&stanza).unwrap().1, now)
    }

    /// A page of a list with three entries.
    fn page(id: &str, entry: &str) -> String {
        format!(
            "<iq type='result' id='{id}' from='lists.example' to='a.example'><pubsub xmlns='{PUBSUB}'><items node='n'>\
             <item id='{entry}'/></items><set xmlns='{}'><first>x</first><last>{entry}</last><count>3</count></set></pubsub></iq>",
            ns::RESULT_SET
        )
    }

    fn event(change: &str) -> String {
        format!(
            "<message><event xmlns='{}'>{change}</event></message>",
            ns::PUBSUB_EVENT
        )
    }

    fn loaded(now: Instant) -> PubsubList {
        let mut list = PubsubList::default();
        assert!(list.is_due(true, now) && !list.is_due(true, now));
        let mut written = Vec::new();
        apply(&mut list, &page(FIRST_PAGE_ID, "a"), now)
            .unwrap()
            .write(&mut written);
        assert!(
            String::from_utf8(written)
                .unwrap()
                .contains("<after>a</after>")
        );
        apply(&mut list, &page(NEXT_PAGE_ID, "b"), now).unwrap();
        // Another node starts to download.
        apply(&mut list, &page(FIRST_PAGE_ID, "a"), now).unwrap();
        assert_eq!(
            list.entries.read().len(),
            0,
            "a partial list is not applied"
        );
        assert!(list.problem(now).is_some());
        assert!(apply(&mut list, &page(NEXT_PAGE_ID, "c"), now).is_none());
        assert_eq!(list.problem(now), None);
        list
    }

    #[test]
    fn a_list_is_fetched_in_pages_and_follows_every_kind_of_event() {
        let now = Instant::now();
        for (change, expected, is_requested) in [
            (
                "<items node='n'><item id='d'/><retract id='a'/></items>",
                &["b", "c", "d"][..],
                false,
            ),
            ("<purge node='n'/>", &[], false),
            ("<delete node='n'/>", &[], true),
            (
                "<subscription node='n' subscription='none'/>",
                &["a", "b", "c"],
                true,
            ),
            ("<configuration node='n'/>", &["a", "b", "c"], false),
        ] {
            let mut list = loaded(now);
            apply(&mut list, &event(change), now);
            assert_eq!(*list.entries.read(), Entries::of(expected), "{change}");
            assert_eq!(
                list.is_due(true, now + RETRY_INTERVAL),
                is_requested,
                "{change}"
            );
        }
    }

    #[test]
    fn a_list_that_cannot_be_refreshed_stays_in_use_and_is_retried() {
        let mut list = loaded(Instant::now());
        let now = Instant::now() + REFRESH_INTERVAL;
        assert!(
            !list.is_due(false, now),
            "the node with the stream asks first"
        );
        assert!(list.is_due(false, now + RETRY_INTERVAL));
        assert_eq!(list.problem(now + RETRY_INTERVAL), None);
        assert!(list.problem(now + STALE_AFTER).is_some());
        let error = format!(
            "<error type='auth'><forbidden xmlns='{}'/></error>",
            ns::STANZA_ERRORS
        );
        apply(
            &mut list,
            &format!("<iq type='error' id='{FIRST_PAGE_ID}'>{error}</iq>"),
            now,
        );
        assert_eq!(list.problem(now), Some("the publisher answers forbidden"));
        assert_eq!(list.entries.read().len(), 3);
    }
}

//! XEP-0060: Publish-Subscribe, as a subscriber: lists of whose stanzas are refused, which change while providers talk of spammers.
//!
//! The node that has the stream to a service asks it. Whatever the service says reaches any node, which tells the others. One that has
//! missed it asks as well.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rookery_delivery::{Notice, Routed, Stanzas};
use rookery_stanza::payload::result_set::{PagePosition, SetRequest, SetResult};
use rookery_stanza::{BareJid, IqType, Jid, Kind, Stanza, ns};
use rookery_xml::Element;
use tokio::time::Instant;

use crate::block_list::BlockList;
use crate::servers::count;
use crate::world::World;

const PUBSUB: &str = "http://jabber.org/protocol/pubsub";

/// What the ids of our requests are: whoever gets the answer knows by them what it is.
const SUBSCRIBE: &str = "block-list-subscribe";
const BEGINNING: &str = "block-list-beginning";
const REST: &str = "block-list-rest";

/// How often is looked whether a service has to be asked, how soon again if it does not answer, and how often for everything.
const LOOK: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_secs(20);
const ANEW: Duration = Duration::from_secs(3600);

/// How many items are asked for at once, and how many there may be in one list.
const PAGE: u32 = 500;
const ENTRIES: usize = 1_000_000;

/// The lists, by the names that they have in the configuration: that of the service, and that of the node.
#[derive(Debug, Default)]
pub(crate) struct Published(RwLock<HashMap<String, List>>);

#[derive(Debug, Default)]
struct List {
    holds: BlockList,
    /// What has come of a new copy, page by page.
    copy: Option<BlockList>,
    asked: Option<Instant>,
    is_there: bool,
}

/// What a service says about one of its nodes.
struct News {
    list: String,
    items: Vec<Element>,
    /// How to ask for the rest of a copy, if there may be more, and how many items there are in all.
    next: Option<Stanza>,
    count: Option<u64>,
}

// === impl Published ===

impl Published {
    /// Whether somebody is on one of the lists.
    pub(crate) fn names(&self, somebody: &Jid) -> bool {
        let lists = self.0.read();
        lists.values().any(|list| list.holds.names(somebody))
    }

    /// How many they name.
    fn len(&self) -> usize {
        self.0.read().values().map(|list| list.holds.len()).sum()
    }

    /// Everything is asked for again: the nodes are others now.
    pub(crate) fn ask_anew(&self) {
        for list in self.0.write().values_mut() {
            list.asked = None;
        }
    }

    /// The lists that are to be asked for now, and whether that has been in vain before.
    fn due(&self, named: &[String], now: Instant) -> Vec<(String, bool)> {
        let named: Vec<String> = named.iter().filter_map(|name| prepared(name)).collect();
        let mut lists = self.0.write();
        lists.retain(|name, _| named.contains(name));
        let mut due = Vec::new();
        for name in &named {
            let list = lists.entry(name.clone()).or_default();
            let patience = if list.is_there { ANEW } else { AGAIN };
            if list.asked.is_none_or(|asked| asked + patience <= now) {
                let is_missing = !list.is_there && list.asked.is_some();
                list.asked = Some(now);
                due.push((name.clone(), is_missing));
            }
        }
        due
    }

    /// Whether this may be about a list: a service that has one says it to this server, and not to one of its people.
    fn is_for(&self, own: &str, said: &Stanza) -> bool {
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

    /// Takes what a service says, if it is about one of these lists. What it is to be asked next.
    pub(crate) fn hear(&self, said: &Stanza) -> Option<Vec<Stanza>> {
        let from = said.from.as_ref()?;
        let mut lists = self.0.write();
        if lists.is_empty() {
            return None;
        }
        let news = match said.kind {
            Kind::Message(_) => event(from, said)?,
            Kind::Iq(IqType::Result) if said.id.as_deref() == Some(SUBSCRIBE) => {
                return Some(Vec::new());
            }
            Kind::Iq(IqType::Result) => items(from, said)?,
            Kind::Iq(IqType::Error) => {
                let id = said.id.as_deref()?;
                let is_ours = [SUBSCRIBE, BEGINNING, REST].contains(&id);
                if is_ours {
                    tracing::warn!(service = %from, request = id, "there is no block list to be had from a service");
                }
                return is_ours.then(Vec::new);
            }
            _ => return None,
        };
        let list = lists.get_mut(&news.list)?;
        if let Kind::Message(_) = said.kind {
            change(&mut list.holds, &news.items);
            list.copy
                .iter_mut()
                .for_each(|copy| change(copy, &news.items));
            return Some(Vec::new());
        }
        list.asked = Some(Instant::now());
        if said.id.as_deref() == Some(BEGINNING) {
            list.copy = Some(BlockList::default());
        }
        if let Some(copy) = &mut list.copy {
            change(copy, &news.items);
            let is_whole = news.count.is_some_and(|count| copy.len() as u64 >= count);
            if let Some(next) = news.next.filter(|_| !is_whole) {
                return Some(vec![next]);
            }
        }
        if let Some(copy) = list.copy.take() {
            tracing::info!(
                list = news.list,
                entries = copy.len(),
                "a block list is there"
            );
            (list.holds, list.is_there) = (copy, true);
        }
        Some(Vec::new())
    }
}

/// Adds and removes what the items name.
fn change(list: &mut BlockList, items: &[Element]) {
    for item in items {
        let id = item.attribute("id").unwrap_or_default();
        let is_known = match item.name() {
            "item" if list.len() >= ENTRIES => false,
            "item" => list.add(id),
            "retract" => list.remove(id),
            _ => true,
        };
        if !is_known {
            tracing::debug!(id, "an item of a block list names nobody, or one too many");
        }
    }
}

/// The name of a list as answers have it.
fn prepared(name: &str) -> Option<String> {
    let (service, node) = name.split_once('/')?;
    Some(format!("{}/{node}", Jid::parse(service).ok()?))
}

fn name(service: &Jid, items: &Element) -> Option<String> {
    Some(format!("{service}/{}", items.attribute("node")?))
}

/// What was published or retracted (§7.1.2.1).
fn event(from: &Jid, message: &Stanza) -> Option<News> {
    let event = message.child("event", ns::PUBSUB_EVENT).ok()??;
    let items = event.child("items", ns::PUBSUB_EVENT)?;
    Some(News {
        list: name(from, items)?,
        items: items.children().cloned().collect(),
        next: None,
        count: None,
    })
}

/// A page of what a node has (§6.5).
fn items(from: &Jid, result: &Stanza) -> Option<News> {
    let pubsub = result.child("pubsub", PUBSUB).ok()??;
    let items = pubsub.child("items", PUBSUB)?;
    let node = items.attribute("node")?;
    let set = pubsub.child("set", ns::RESULT_SET);
    let set = set.and_then(|set| SetResult::parse(set).ok());
    let SetResult { ends, count } = set.unwrap_or_default();
    let ends = ends.filter(|_| items.children().next().is_some());
    let next = ends.map(|ends| {
        let page = PagePosition::After(ends.last);
        request(REST, from.clone(), result.to.clone(), node, page)
    });
    Some(News {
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
    let max = Some(PAGE);
    let items = Element::new("items", PUBSUB).with_attribute("node", node.to_owned());
    let pubsub = Element::new("pubsub", PUBSUB).with_child(items);
    let pubsub = pubsub.with_child(SetRequest { max, place }.to_element());
    let request = Stanza::iq(IqType::Get, id).with_payload(pubsub);
    let mut request = request.with_to(service);
    request.from = own;
    request
}

/// Asks the services of all lists for them, as long as the node serves.
pub(crate) async fn follow(world: Arc<World>) {
    let mut drain = world.drain.clone();
    loop {
        let now = world.clock.now();
        let due = (world.reach.policy.published).due(&world.settings.get().block_list_nodes, now);
        let requests = due
            .iter()
            .filter_map(|(list, is_missing)| ask(&world, list, *is_missing));
        say(&world, requests.flatten().collect());
        tokio::select! {
            () = tokio::time::sleep(LOOK) => {}
            () = drain.draining() => return,
        }
    }
}

/// Asks for a list, and for what changes in it. That is for one node to do, unless this one misses it.
fn ask(world: &World, list: &str, is_missing: bool) -> Option<[Stanza; 2]> {
    let (service, node) = list.split_once('/')?;
    let service = Jid::parse(service).ok()?;
    let home = BareJid::parse(service.domain()).ok()?;
    if let Some(nodes) = &world.nodes
        && nodes.home(&home).is_some()
        && !is_missing
    {
        return None;
    }
    let own = Jid::parse(world.reach.policy.name()).ok()?;
    let subscribe = Element::new("subscribe", PUBSUB)
        .with_attribute("node", node.to_owned())
        .with_attribute("jid", own.to_string());
    let subscribe = Element::new("pubsub", PUBSUB).with_child(subscribe);
    let subscribe = Stanza::iq(IqType::Set, SUBSCRIBE).with_payload(subscribe);
    let subscribe = subscribe.with_from(own.clone()).with_to(service.clone());
    let items = request(BEGINNING, service, Some(own), node, PagePosition::First);
    Some([subscribe, items])
}

fn say(world: &World, stanzas: Vec<Stanza>) {
    let routed = stanzas.into_iter().map(|stanza| Routed {
        content: Stanzas::One(stanza, None),
        permit: None,
    });
    if let Some(passing) = world.inlet.pass(routed.collect())
        && world.scope.spawn("s2s-block-lists", passing).is_err()
    {
        tracing::debug!("the node ends, and asks for no block list");
    }
}

/// Hears what a service says, here or on another node.
pub(crate) fn hear(world: &World, said: &Stanza) -> Option<Vec<Stanza>> {
    let published = &world.reach.policy.published;
    let next = published.hear(said)?;
    world.metrics.listed.set(count(published.len()));
    Some(next)
}

/// Takes out of what comes from another server what is about a list, and tells the other nodes.
pub(crate) fn leave_out(world: &World, stanzas: &mut Vec<Stanza>) {
    let policy = &world.reach.policy;
    let heard = stanzas.extract_if(.., |stanza| {
        if !policy.published.is_for(policy.name(), stanza) {
            return false;
        }
        let Some(next) = hear(world, stanza) else {
            return false;
        };
        say(world, next);
        true
    });
    for said in heard {
        world.notify_peers(&Notice::BlockList(said));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIST: &str = "lists.example/spammers";

    fn said(text: &str) -> Stanza {
        let namespaces = rookery_xml::StreamNamespaces::with_default(ns::CLIENT);
        let limits = rookery_xml::Limits::default();
        Stanza::parse(text.to_owned().into(), &namespaces, &limits).unwrap()
    }

    fn page(id: &str, items: impl Iterator<Item = String>, last: &str) -> Stanza {
        let items: Vec<_> = items.map(|id| format!("<item id='{id}'/>")).collect();
        let items = items.concat();
        said(&format!(
            "<iq type='result' id='{id}' from='lists.example' to='a.example'><pubsub xmlns='{PUBSUB}'><items node='spammers'>\
             {items}</items><set xmlns='{}'><first>x</first><last>{last}</last><count>{}</count></set></pubsub></iq>",
            ns::RESULT_SET,
            PAGE + 1
        ))
    }

    fn event(change: &str) -> Stanza {
        said(&format!(
            "<message from='lists.example' to='a.example'><event xmlns='{}'><items node='spammers'>{change}</items></event></message>",
            ns::PUBSUB_EVENT
        ))
    }

    #[test]
    fn a_list_comes_in_pages_and_changes_afterwards_s6_5_s7_1() {
        let (published, now) = (Published::default(), Instant::now());
        assert_eq!(
            published.due(&[LIST.to_owned()], now),
            [(LIST.to_owned(), false)]
        );
        assert!(published.due(&[LIST.to_owned()], now).is_empty());
        let names = |jid: &str| published.names(&Jid::parse(jid).unwrap());
        let first = (0..PAGE).map(|number| format!("spammer{number}@example.net"));
        let next = published.hear(&page(BEGINNING, first, "here"));
        let mut written = Vec::new();
        next.unwrap()[0].write(&mut written);
        let written = String::from_utf8(written).unwrap();
        assert!(written.contains("<after>here</after>"), "{written}");
        assert!(!names("spammer1@example.net"), "half of a list is none");
        let rest = ["bad.example".to_owned()].into_iter();
        let next = published.hear(&page(REST, rest, "end"));
        assert!(next.unwrap().is_empty());
        assert!(names("spammer1@example.net/x") && names("anybody@bad.example"));
        published.hear(&event(
            "<item id='new@example.net'/><retract id='bad.example'/>",
        ));
        assert!(names("new@example.net") && !names("anybody@bad.example"));
        let for_us = |said: &Stanza| published.is_for("a.example", said);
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
        let other = said("<message from='lists.example' to='a.example'><body>x</body></message>");
        assert!(published.hear(&other).is_none());
        assert!(published.due(&[], now).is_empty() && !names("new@example.net"));
    }
}

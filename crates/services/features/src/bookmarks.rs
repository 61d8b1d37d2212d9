//! XEP-0402: PEP Native Bookmarks, kept in sync with legacy XEP-0048 bookmarks.
//!
//! Bookmarks are stored in the account's PEP node. A client that uses private XML storage
//! (XEP-0049) reads and changes the same bookmarks. Anything else in its `<storage/>` element stays
//! in private storage. Existing legacy bookmarks are imported on the first request to the PEP node.

use rookery_extension::FeatureAction;
use rookery_pubsub::{
    PubsubItem, PubsubNodeChange, PubsubNodeMap, PubsubRequestProcessor, all_items,
};
use rookery_stanza::{BareJid, Jid, StanzaError};
use rookery_storage::records::{QuotaLimitedRecordStore, to_stanza_error};
use rookery_xml::Element;

/// The name of the XEP-0402 PEP node, which is also the payload namespace.
pub(crate) const NODE: &str = "urn:xmpp:bookmarks:1";
/// The namespace of legacy XEP-0048 bookmarks, which is also the name of their PEP node.
pub(crate) const LEGACY: &str = "storage:bookmarks";

/// Configuration of the bookmarks PEP node when the server creates it: the same that a client would set (§3.3).
const SETTINGS: &[(&str, &str)] = &[
    ("access_model", "whitelist"),
    ("max_items", "max"),
    ("send_last_published_item", "never"),
];

/// A bookmark: the room address and the item payload.
type Bookmark = (Box<str>, Element);

/// Forces both bookmark nodes to be private, whatever their configuration. Bookmarks hold room passwords, and
/// clients that write them through private XML storage expect them to stay private.
pub(crate) fn keep_private(nodes: &mut PubsubNodeMap) {
    nodes.force_whitelist(NODE);
    nodes.force_whitelist(LEGACY);
}

/// Whether this is the XEP-0048 `<storage/>` element.
pub(crate) fn is_storage(element: &Element) -> bool {
    element.is("storage", LEGACY)
}

/// The XEP-0048 element of an account without bookmarks.
pub(crate) fn empty_storage() -> Element {
    Element::new("storage", LEGACY)
}

/// Removes the room bookmarks (`<conference/>`) from a XEP-0048 `<storage/>` element.
pub(crate) fn remove_rooms(storage: &mut Element) {
    storage.retain_children(|it| !it.is("conference", LEGACY));
}

/// Builds the `<items/>` of the legacy bookmarks node, with the XEP-0048 `<storage/>` element as
/// its only item. `namespace` is the pubsub namespace for a reply, or the event namespace for a
/// notification.
pub(crate) fn legacy_items(namespace: &'static str, storage: Element) -> Element {
    let item = Element::new("item", namespace).with_attribute("id", "current");
    let items = Element::new("items", namespace).with_attribute("node", LEGACY);
    items.with_child(item.with_child(storage))
}

/// Extracts the bookmarks from a XEP-0048 element. If a room has several, the last one wins.
pub(crate) fn of_storage(storage: &Element) -> Vec<Bookmark> {
    let rooms = storage.children().filter(|it| it.is("conference", LEGACY));
    let mut bookmarks: Vec<Bookmark> = Vec::new();
    for (room, bookmark) in rooms.filter_map(from_legacy) {
        bookmarks.retain(|(other, _)| *other != room);
        bookmarks.push((room, bookmark));
    }
    bookmarks
}

/// Converts a XEP-0048 bookmark to XEP-0402. Returns `None` if it has no valid JID.
fn from_legacy(older: &Element) -> Option<Bookmark> {
    let room = Jid::parse(older.attribute("jid")?.trim()).ok()?;
    let mut newer = Element::new("conference", NODE);
    for attribute in ["name", "autojoin"] {
        if let Some(value) = older.attribute(attribute) {
            newer.set_attribute(attribute, value.to_owned());
        }
    }
    for child in ["nick", "password"] {
        if let Some(value) = older.child(child, LEGACY) {
            newer.push(Element::new(child, NODE).with_text(value.text()));
        }
    }
    let is_known = |it: &&Element| it.is("nick", LEGACY) || it.is("password", LEGACY);
    let unknown = older.children().filter(|it| !is_known(it)).cloned();
    add_extensions(&mut newer, unknown.collect());
    Some((room.as_str().into(), newer))
}

/// The children of a bookmark's `<extensions/>` (§2).
fn extensions(bookmark: &Element) -> impl Iterator<Item = &Element> {
    let extensions = bookmark.child("extensions", NODE);
    extensions.into_iter().flat_map(Element::children)
}

/// Adds elements to a bookmark's `<extensions/>`, except where it already has one with the same
/// name and namespace.
fn add_extensions(bookmark: &mut Element, mut added: Vec<Element>) {
    added.retain(|new| !extensions(bookmark).any(|it| it.is(new.name(), new.namespace())));
    if added.is_empty() {
        return;
    }
    let all = extensions(bookmark).cloned().chain(added);
    let all = all.fold(Element::new("extensions", NODE), Element::with_child);
    bookmark.retain_children(|it| !it.is("extensions", NODE));
    bookmark.push(all);
}

/// Converts a XEP-0402 bookmark to XEP-0048.
pub(crate) fn to_legacy(item: &PubsubItem) -> Option<Element> {
    let newer = item.payload.as_ref()?;
    let mut older = Element::new("conference", LEGACY).with_attribute("jid", item.id.to_string());
    for attribute in ["name", "autojoin"] {
        if let Some(value) = newer.attribute(attribute) {
            older.set_attribute(attribute, value.to_owned());
        }
    }
    for child in ["nick", "password"] {
        if let Some(value) = newer.child(child, NODE) {
            older.push(Element::new(child, LEGACY).with_text(value.text()));
        }
    }
    extensions(newer).for_each(|it| older.push(it.clone()));
    Some(older)
}

/// Replaces the room bookmarks in a XEP-0048 `<storage/>` element with those in the XEP-0402 PEP
/// node.
pub(crate) async fn storage(
    mut storage: Element,
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<Element, StanzaError> {
    let items = all_items(records, account, NODE).await;
    let items = items.map_err(|error| to_stanza_error(&error))?;
    remove_rooms(&mut storage);
    items
        .iter()
        .filter_map(to_legacy)
        .for_each(|it| storage.push(it));
    Ok(storage)
}

/// Begins an update of the bookmarks PEP node. Raises the node's item limit if needed, so that `count` bookmarks fit.
pub(crate) fn node(
    service: PubsubRequestProcessor<'_>,
    count: usize,
) -> Result<PubsubNodeChange, StanzaError> {
    service.ensure_capacity(service.change_as_account(NODE, SETTINGS)?, count)
}

/// Replaces the bookmarks in the PEP node with `wanted`, which a legacy XEP-0048 client has stored.
///
/// Unchanged bookmarks are not republished (XEP-0402 §"Publishing via the old specification"). A
/// bookmark keeps the `<extensions/>` that the legacy client omitted (§2).
pub(crate) async fn replace(
    change: PubsubNodeChange,
    wanted: Vec<Bookmark>,
    records: &QuotaLimitedRecordStore,
    account: &BareJid,
) -> Result<PubsubNodeChange, StanzaError> {
    let items = all_items(records, account, NODE).await;
    let items = items.map_err(|error| to_stanza_error(&error))?;
    let is_gone = |item: &&PubsubItem| wanted.iter().all(|(room, _)| *room != item.id);
    let gone = items
        .iter()
        .filter(is_gone)
        .map(|item| item.id.clone())
        .collect();
    let mut changed = Vec::new();
    for (room, mut bookmark) in wanted {
        let before = items.iter().find(|item| item.id == room);
        let before = before.and_then(|item| item.payload.as_ref());
        let kept = before.into_iter().flat_map(extensions).cloned();
        add_extensions(&mut bookmark, kept.collect());
        if before != Some(&bookmark) {
            changed.push((room, bookmark));
        }
    }
    Ok(change.replacing(changed, gone))
}

/// Stops the push for a room whose bookmark was deleted or had `autojoin` turned off. Clients then leave it (XEP-0402).
pub(crate) fn leave_action(room: &str, bookmark: Option<&Element>) -> Option<FeatureAction> {
    let is_left = bookmark.is_none_or(|it| matches!(it.attribute("autojoin"), Some("false" | "0")));
    Jid::parse(room)
        .ok()
        .filter(|_| is_left)
        .map(FeatureAction::UnfollowRoom)
}

#[cfg(test)]
mod tests {
    use rookery_extension::SenderRelationToAccount;
    use rookery_xml::Element;

    use crate::fixture::TestHost;

    const ITEMS: &str = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><items node='urn:xmpp:bookmarks:1'/></pubsub>";
    const STORAGE: &str =
        "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'/></query>";
    const LEGACY: &str = "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'><url name='u' url='http://a.example'/>\
        <conference jid='play@muc.example' name='The Play' autojoin='1'><nick>JC</nick></conference></storage></query>";

    fn text(element: &Element) -> String {
        String::from_utf8(element.to_bytes("").to_vec()).unwrap()
    }

    fn publish(room: &str, options: &str) -> String {
        format!(
            "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='urn:xmpp:bookmarks:1'><item id='{room}@muc.example'>\
             <conference xmlns='urn:xmpp:bookmarks:1'/></item></publish>{options}</pubsub>"
        )
    }

    #[test]
    fn bookmarks_published_without_options_are_private_and_all_kept() {
        let fixture = TestHost::new();
        for room in ["play", "orchard"] {
            fixture.set_on_own(&publish(room, "")).unwrap().unwrap();
        }
        let items = text(&fixture.account_reply(ITEMS, SenderRelationToAccount::Own));
        assert_eq!(items.matches("<item ").count(), 2);
        assert!(
            fixture
                .get_on_account(ITEMS, SenderRelationToAccount::Subscriber)
                .unwrap()
                .is_err()
        );
    }

    #[test]
    fn no_configuration_opens_the_bookmarks_to_contacts() {
        let fixture = TestHost::new();
        let create = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><create node='urn:xmpp:bookmarks:1'/></pubsub>";
        let open = "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><configure node='urn:xmpp:bookmarks:1'>\
            <x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'>\
            <value>http://jabber.org/protocol/pubsub#node_config</value></field>\
            <field var='pubsub#access_model'><value>open</value></field></x></configure></pubsub>";
        let is_refused = || {
            fixture
                .get_on_account(ITEMS, SenderRelationToAccount::Subscriber)
                .unwrap()
                .is_err()
        };
        for request in [create, LEGACY, open] {
            fixture.set_on_own(request).unwrap().unwrap();
            assert!(is_refused(), "{request}");
        }
        fixture.reload();
        assert!(is_refused());
    }

    #[test]
    fn a_list_longer_than_the_node_allows_loses_no_bookmark() {
        let fixture = TestHost::new();
        let one = "<publish-options><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE' type='hidden'>\
            <value>http://jabber.org/protocol/pubsub#publish-options</value></field>\
            <field var='pubsub#access_model'><value>whitelist</value></field>\
            <field var='pubsub#max_items'><value>1</value></field></x></publish-options>";
        fixture.set_on_own(&publish("play", one)).unwrap().unwrap();
        let two = LEGACY.replace(
            "</storage>",
            "<conference jid='orchard@muc.example'/></storage>",
        );
        fixture.set_on_own(&two).unwrap().unwrap();
        let storage = text(&fixture.account_reply(STORAGE, SenderRelationToAccount::Own));
        assert_eq!(storage.matches("<conference ").count(), 2);
    }

    #[test]
    fn unknown_children_of_a_legacy_bookmark_are_kept() {
        let fixture = TestHost::new();
        for value in ["true", "false"] {
            let minimize = format!("<minimize xmlns='xmpp:gajim.org/bookmarks'>{value}</minimize>");
            let request = LEGACY.replace("</nick>", &format!("</nick>{minimize}"));
            fixture.set_on_own(&request).unwrap().unwrap();
            let storage = text(&fixture.account_reply(STORAGE, SenderRelationToAccount::Own));
            assert!(storage.contains(&format!("</nick>{minimize}</conference>")));
            let items = text(&fixture.account_reply(ITEMS, SenderRelationToAccount::Own));
            assert!(items.contains(&format!("<extensions>{minimize}</extensions>")));
        }
    }

    #[test]
    fn legacy_and_pep_clients_see_the_same_bookmarks() {
        let fixture = TestHost::new();
        fixture.set_on_own(LEGACY).unwrap().unwrap();
        let items = text(&fixture.account_reply(ITEMS, SenderRelationToAccount::Own));
        assert!(items.contains("<item id='play@muc.example'><conference xmlns='urn:xmpp:bookmarks:1' name='The Play' autojoin='1'><nick>JC</nick>"), "{items}");
        assert!(
            fixture
                .get_on_account(ITEMS, SenderRelationToAccount::Subscriber)
                .unwrap()
                .is_err()
        );
        let publish = "<pubsub xmlns='http://jabber.org/protocol/pubsub'><publish node='urn:xmpp:bookmarks:1'><item id='orchard@muc.example'>\
            <conference xmlns='urn:xmpp:bookmarks:1'><extensions><x xmlns='urn:example'/></extensions></conference></item></publish></pubsub>";
        fixture.set_on_own(publish).unwrap().unwrap();
        let storage = text(&fixture.account_reply(STORAGE, SenderRelationToAccount::Own));
        assert!(
            storage.contains("jid='orchard@muc.example'") && storage.contains("<url "),
            "{storage}"
        );
        // A XEP-0048 client removes one bookmark and renames the other, which must keep its
        // extensions.
        let renamed = "<query xmlns='jabber:iq:private'><storage xmlns='storage:bookmarks'><conference jid='orchard@muc.example' name='O'/></storage></query>";
        fixture.set_on_own(renamed).unwrap().unwrap();
        let items = text(&fixture.account_reply(ITEMS, SenderRelationToAccount::Own));
        assert!(
            items.contains("name='O'><extensions>") && !items.contains("play@"),
            "{items}"
        );
    }
}

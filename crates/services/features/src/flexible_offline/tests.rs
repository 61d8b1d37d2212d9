//! XEP-0013: flexible offline message retrieval by one of juliet's clients.

use futures_util::FutureExt;
use rookery_extension::{FeatureAction, SenderRelationToAccount};
use rookery_stanza::{Condition, Stanza, StoredMessageId, ns};
use rookery_storage::StoreError;
use rookery_storage::message_log::{
    AppendOutcome, MessageLogPagingExt as _, MessageRow, MessageStoragePurpose, StanzaDedupId,
};
use rookery_storage_suite::{MessageLogTestExt as _, MessageRowWithoutId};
use rookery_xml::Element;

use super::request::OfflineRetrievalRequest;
use crate::fixture::{IqReply, TestHost, juliet};
use rookery_extension::{IqMethod, IqRequest};

const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info' node='http://jabber.org/protocol/offline'/>";
const ITEMS: &str = "<query xmlns='http://jabber.org/protocol/disco#items' node='http://jabber.org/protocol/offline'/>";

/// Stores this many offline messages for juliet, after one message that is only archived.
fn fixture(messages: u64) -> (TestHost, Vec<StoredMessageId>) {
    let fixture = TestHost::new();
    let append = |count: u64, purpose| {
        let message = MessageRowWithoutId {
            ingress: StanzaDedupId { session: 1, count },
            received: 1_700_000_000_000 + count * 1000,
            origin: None,
            payload: format!(
                "<message from='mercutio@shakespeare.lit/pda' to='juliet@montague.lit'><body>{count}</body></message>"
            )
            .into(),
            account: juliet(),
                epoch: 0,
                with: "mercutio@shakespeare.lit/pda".parse().unwrap(),
                purpose,
        };
        match fixture
            .log
            .append_drafts(vec![message])
            .now_or_never()
            .unwrap()
            .unwrap()[..]
        {
            [AppendOutcome::Stored(id)] => id,
            ref other => panic!("{other:?}"),
        }
    };
    append(0, MessageStoragePurpose::Archive);
    let owed = |count| append(count, MessageStoragePurpose::Both(Vec::new()));
    let ids = (1..=messages).map(owed).collect();
    (fixture, ids)
}

fn offline(content: &str) -> String {
    format!("<offline xmlns='http://jabber.org/protocol/offline'>{content}</offline>")
}

fn items(action: &str, ids: &[StoredMessageId]) -> String {
    let item = |id: &StoredMessageId| format!("<item action='{action}' node='{id}'/>");
    offline(&ids.iter().map(item).collect::<Vec<_>>().concat())
}

fn element(got: IqReply) -> Element {
    got.expect("an answer")
        .expect("no error")
        .expect("a payload")
}

fn condition(got: IqReply) -> Condition {
    got.expect("an answer").unwrap_err().condition
}

/// Returns the id of each retrieved offline message: the `node` attribute in its `<offline/>` element.
fn nodes(results: &[Stanza]) -> Vec<String> {
    let node = |stanza: &Stanza| {
        let offline = stanza
            .child("offline", ns::FLEXIBLE_OFFLINE)
            .unwrap()
            .unwrap();
        let item = offline.child("item", ns::FLEXIBLE_OFFLINE).unwrap();
        item.attribute("node").unwrap().to_owned()
    };
    results.iter().map(node).collect()
}

fn texts(ids: &[StoredMessageId]) -> Vec<String> {
    ids.iter().map(ToString::to_string).collect()
}

fn owed(fixture: &TestHost) -> Vec<MessageRow> {
    let account = juliet();
    let owed = fixture.log.read_owed(&account, None, 1000);
    owed.now_or_never().unwrap().unwrap()
}

fn withholds(order: &FeatureAction) -> bool {
    matches!(
        order,
        FeatureAction::SubscribeToPushes(ns::FLEXIBLE_OFFLINE)
    )
}

#[test]
fn requesting_the_count_stops_automatic_delivery_s2_2() {
    let (fixture, _) = fixture(3);
    assert!(fixture.host_announces("http://jabber.org/protocol/offline"));
    let info = element(fixture.get_on_own(INFO));
    assert_eq!(
        String::from_utf8(info.to_bytes("").to_vec()).unwrap(),
        "<query xmlns='http://jabber.org/protocol/disco#info' node='http://jabber.org/protocol/offline'>\
         <identity category='automation' type='message-list'/><feature var='http://jabber.org/protocol/offline'/>\
         <x xmlns='jabber:x:data' type='result'><field var='FORM_TYPE' type='hidden'>\
         <value>http://jabber.org/protocol/offline</value></field>\
         <field var='number_of_messages'><value>3</value></field></x></query>"
    );
    assert!(fixture.orders().iter().all(withholds));
}

#[test]
fn headers_name_the_sender_and_the_node_of_each_message_s2_3() {
    let (fixture, ids) = fixture(150);
    let items = element(fixture.get_on_own(ITEMS));
    let nodes: Vec<&str> = items
        .children()
        .filter_map(|item| item.attribute("node"))
        .collect();
    assert_eq!(nodes, texts(&ids));
    assert!(nodes.is_sorted());
    let first = items.children().next().unwrap();
    assert_eq!(first.attribute("jid"), Some("juliet@montague.lit"));
    assert_eq!(
        first.attribute("name"),
        Some("mercutio@shakespeare.lit/pda")
    );
    assert!(fixture.orders().iter().any(withholds));
    let (empty, _) = self::fixture(0);
    assert_eq!(element(empty.get_on_own(ITEMS)).children().count(), 0);
}

#[test]
fn viewed_messages_carry_their_node_and_stay_stored_s2_4() {
    let (fixture, ids) = fixture(5);
    let asked = items("view", &[ids[3], ids[1], ids[3]]);
    assert_eq!(fixture.get_on_own(&asked), Some(Ok(None)));
    let results = fixture.results();
    assert_eq!(nodes(&results), texts(&[ids[1], ids[3]]));
    let mut written = Vec::new();
    results[0].write(&mut written);
    assert_eq!(
        String::from_utf8(written).unwrap(),
        format!(
            "<message from='mercutio@shakespeare.lit/pda' to='juliet@montague.lit'><body>2</body>\
             <stanza-id xmlns='urn:xmpp:sid:0' id='{id}' by='juliet@montague.lit'/>\
             <delay xmlns='urn:xmpp:delay' from='montague.lit' stamp='2023-11-14T22:13:22Z'/>\
             <offline xmlns='http://jabber.org/protocol/offline'><item node='{id}'/></offline></message>",
            id = ids[1]
        )
    );
    assert_eq!(owed(&fixture).len(), 5);
    assert!(fixture.orders().iter().any(withholds));
}

#[test]
fn fetch_returns_all_messages_and_keeps_them_stored_s2_6() {
    let (fixture, ids) = fixture(250);
    assert_eq!(fixture.get_on_own(&offline("<fetch/>")), Some(Ok(None)));
    assert_eq!(nodes(&fixture.results()), texts(&ids));
    assert_eq!(owed(&fixture).len(), 250);
    assert!(fixture.orders().iter().any(withholds));
}

/// Returns the ids of the offline messages that the feature has reported as removed since the last call.
fn removed(fixture: &TestHost) -> Vec<StoredMessageId> {
    let removed = fixture
        .orders()
        .into_iter()
        .filter_map(|order| match order {
            FeatureAction::OfflineMessagesRemoved(rows, _) => Some(rows),
            _ => None,
        });
    removed.flatten().collect()
}

#[test]
fn messages_are_removed_one_by_one_or_all_s2_5_s2_7() {
    let (fixture, ids) = fixture(130);
    let some = [ids[0], ids[1], ids[77]];
    assert_eq!(fixture.set_on_own(&items("remove", &some)), Some(Ok(None)));
    assert_eq!(removed(&fixture), some);
    assert_eq!(owed(&fixture).len(), 127);
    assert_eq!(fixture.set_on_own(&offline("<purge/>")), Some(Ok(None)));
    assert_eq!(removed(&fixture).len(), 127);
    assert!(owed(&fixture).is_empty());
}

#[test]
fn an_unknown_node_is_item_not_found_and_changes_nothing_s2_4_s2_5() {
    let (fixture, ids) = fixture(2);
    let archived = StoredMessageId::from_halves(StoredMessageId::order_at(1_700_000_000_000), 0);
    for unknown in [archived.to_string(), "2003-02-27T22:49:17.008Z".to_owned()] {
        let item = |action: &str| {
            offline(&format!(
                "<item action='{action}' node='{}'/><item action='{action}' node='{unknown}'/>",
                ids[0]
            ))
        };
        assert_eq!(
            condition(fixture.get_on_own(&item("view"))),
            Condition::ItemNotFound
        );
        assert_eq!(
            condition(fixture.set_on_own(&item("remove"))),
            Condition::ItemNotFound
        );
    }
    assert!(fixture.results().is_empty());
    assert!(removed(&fixture).is_empty());
    assert_eq!(owed(&fixture).len(), 2);
}

#[test]
fn other_users_are_forbidden_s2_4() {
    let (fixture, ids) = fixture(1);
    for relation in [
        SenderRelationToAccount::Subscriber,
        SenderRelationToAccount::Stranger,
    ] {
        let view = fixture.get_on_account(&items("view", &ids), relation);
        assert_eq!(condition(view), Condition::Forbidden);
        let purge = fixture.set_on_account(&offline("<purge/>"), relation);
        assert_eq!(condition(purge), Condition::Forbidden);
    }
    for node in [INFO, ITEMS] {
        let refused = fixture.get_on_account(node, SenderRelationToAccount::Stranger);
        assert_eq!(condition(refused), Condition::Forbidden);
    }
}

#[test]
fn invalid_requests_are_refused() {
    let parse = |method, content: &str| {
        OfflineRetrievalRequest::parse(method, &Element::parse_str(&offline(content)).unwrap())
    };
    let (_, ids) = fixture(1);
    let node = format!("<item node='{}'/>", ids[0]);
    assert_eq!(
        parse(IqMethod::Get, &node),
        Ok(OfflineRetrievalRequest::View(ids.iter().copied().collect()))
    );
    assert_eq!(
        parse(IqMethod::Set, &node),
        Ok(OfflineRetrievalRequest::Remove(
            ids.iter().copied().collect()
        ))
    );
    assert_eq!(
        parse(IqMethod::Get, "<fetch/>"),
        Ok(OfflineRetrievalRequest::Fetch)
    );
    assert_eq!(
        parse(IqMethod::Set, "<fetch/>"),
        Ok(OfflineRetrievalRequest::Fetch)
    );
    let ids: Vec<StoredMessageId> = (0..1001)
        .map(|order| StoredMessageId::from_halves(order, 0))
        .collect();
    let item = |id: &StoredMessageId| format!("<item node='{id}'/>");
    let many = ids.iter().map(item).collect::<Vec<_>>().concat();
    for (method, content, expected) in [
        (IqMethod::Get, "", Condition::BadRequest),
        (IqMethod::Get, "<purge/>", Condition::BadRequest),
        (
            IqMethod::Set,
            "<item action='view' node='1'/>",
            Condition::BadRequest,
        ),
        (
            IqMethod::Get,
            "<item action='read' node='1'/>",
            Condition::BadRequest,
        ),
        (
            IqMethod::Get,
            "<item action='view'/>",
            Condition::BadRequest,
        ),
        (IqMethod::Get, &many, Condition::NotAcceptable),
    ] {
        let refused = parse(method, content).unwrap_err();
        assert_eq!(refused.condition, expected, "{content}");
    }
}

#[test]
fn a_log_failure_is_a_resource_constraint() {
    let (fixture, ids) = fixture(1);
    fixture
        .log
        .inject_failure(Some(StoreError::Unavailable("the test says so".into())));
    for asked in [INFO, ITEMS, &items("view", &ids), &offline("<fetch/>")] {
        assert_eq!(
            condition(fixture.get_on_own(asked)),
            Condition::ResourceConstraint
        );
    }
}

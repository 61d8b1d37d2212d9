//! XEP-0030: disco replies for each kind of requester.

use std::collections::BTreeSet;

use rookery_extension::{SenderRelationToAccount, VirtualHost};
use rookery_stanza::{Condition, StanzaError, ns};
use rookery_xml::Element;

use crate::fixture::{TestHost, montague};

const INFO: &str = "<query xmlns='http://jabber.org/protocol/disco#info'/>";
const ITEMS: &str = "<query xmlns='http://jabber.org/protocol/disco#items'/>";
const INFO_NODE: &str = "<query xmlns='http://jabber.org/protocol/disco#info' node='nowhere'/>";
const ITEMS_NODE: &str = "<query xmlns='http://jabber.org/protocol/disco#items' node='nowhere'/>";

/// Returns the category and type of each identity in a disco#info reply. XEP-0030 §3.1 requires both.
fn identities(info: &Element) -> Vec<(String, String)> {
    let identities = info
        .children()
        .filter(|child| child.is("identity", ns::DISCO_INFO));
    let required = |identity: &Element, name| identity.attribute(name).unwrap().to_owned();
    identities
        .map(|identity| (required(identity, "category"), required(identity, "type")))
        .collect()
}

fn features(info: &Element) -> Vec<&str> {
    let features = info
        .children()
        .filter(|child| child.is("feature", ns::DISCO_INFO));
    features
        .map(|feature| feature.attribute("var").unwrap())
        .collect()
}

fn not_found() -> StanzaError {
    Condition::ItemNotFound.into()
}

#[test]
fn host_is_a_server_with_at_least_disco_info_by_s3_1() {
    let info = TestHost::new().host_reply(INFO);
    assert!(info.is("query", ns::DISCO_INFO));
    assert!(identities(&info).contains(&("server".to_owned(), "im".to_owned())));
    assert!(features(&info).contains(&"http://jabber.org/protocol/disco#info"));
    assert!(features(&info).contains(&"http://jabber.org/protocol/disco#items"));
}

#[test]
fn an_account_has_the_registered_identity_by_s3_1() {
    for relation in [
        SenderRelationToAccount::Own,
        SenderRelationToAccount::Subscriber,
    ] {
        let info = TestHost::new().account_reply(INFO, relation);
        assert_eq!(
            identities(&info),
            [("account", "registered"), ("pubsub", "pep")]
                .map(|(category, kind)| (category.to_owned(), kind.to_owned()))
        );
        assert!(features(&info).contains(&"http://jabber.org/protocol/disco#info"));
    }
}

#[test]
fn features_come_from_the_specs_without_duplicates() {
    let fixture = TestHost::new();
    let info = fixture.host_reply(INFO);
    let declared: BTreeSet<&str> = fixture
        .features
        .specs()
        .iter()
        .flat_map(|spec| spec.host_features.iter().copied())
        .collect();
    assert_eq!(features(&info), declared.into_iter().collect::<Vec<_>>());
}

#[test]
fn host_without_items_gives_an_empty_answer_by_s4_1() {
    let items = TestHost::new().host_reply(ITEMS);
    assert_eq!(items, Element::new("query", ns::DISCO_ITEMS));
}

#[test]
fn host_lists_its_components_by_s4_1() {
    let fixture = TestHost::with_host(VirtualHost {
        components: vec!["irc.montague.example".to_owned()],
        ..montague()
    });
    let items = fixture.host_reply(ITEMS);
    let listed = items.children().filter_map(|item| item.attribute("jid"));
    assert_eq!(listed.collect::<Vec<_>>(), ["irc.montague.example"]);
    let own = fixture.account_reply(ITEMS, SenderRelationToAccount::Own);
    assert_eq!(own, Element::new("query", ns::DISCO_ITEMS));
}

#[test]
fn account_without_items_gives_an_empty_answer_by_s4_1() {
    for relation in [
        SenderRelationToAccount::Own,
        SenderRelationToAccount::Subscriber,
    ] {
        let items = TestHost::new().account_reply(ITEMS, relation);
        assert_eq!(items, Element::new("query", ns::DISCO_ITEMS));
    }
}

#[test]
fn unknown_nodes_are_not_found_by_s7() {
    let fixture = TestHost::new();
    for request in [INFO_NODE, ITEMS_NODE] {
        assert_eq!(fixture.get_on_host(request), Some(Err(not_found())));
        assert_eq!(fixture.get_on_own(request), Some(Err(not_found())));
    }
}

#[test]
fn an_empty_node_attribute_is_ignored() {
    let fixture = TestHost::new();
    let empty = "<query xmlns='http://jabber.org/protocol/disco#info' node=''/>";
    assert_eq!(fixture.get_on_host(empty), fixture.get_on_host(INFO));
}

/// A sender without a presence subscription gets the same disco replies as if the account did not exist.
#[test]
fn strangers_learn_nothing_of_accounts_by_s8() {
    let fixture = TestHost::new();
    for request in [INFO, INFO_NODE] {
        let refused = Some(Err(Condition::ServiceUnavailable.into()));
        assert_eq!(
            fixture.get_on_account(request, SenderRelationToAccount::Stranger),
            refused
        );
    }
    let nothing = Element::new("query", ns::DISCO_ITEMS);
    assert_eq!(
        fixture.account_reply(ITEMS, SenderRelationToAccount::Stranger),
        nothing
    );
    let nothing = nothing.with_attribute("node", "nowhere");
    assert_eq!(
        fixture.account_reply(ITEMS_NODE, SenderRelationToAccount::Stranger),
        nothing
    );
}

#[test]
fn owner_only_nodes_are_forbidden_to_other_users_by_xep0013_s2_3() {
    let offline = "<query xmlns='http://jabber.org/protocol/disco#items' node='http://jabber.org/protocol/offline'/>";
    for relation in [
        SenderRelationToAccount::Subscriber,
        SenderRelationToAccount::Stranger,
    ] {
        let refused = Some(Err(Condition::Forbidden.into()));
        assert_eq!(TestHost::new().get_on_account(offline, relation), refused);
    }
}

#[test]
fn discovery_is_a_get_by_s3_1_and_s4_1() {
    let refused = Some(Err(Condition::BadRequest.into()));
    assert_eq!(TestHost::new().set_on_host(INFO), refused);
    assert_eq!(TestHost::new().set_on_host(ITEMS), refused);
}

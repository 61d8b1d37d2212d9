//! Tests of blocking, by the sections of XEP-0191.

use rookery_extension::{FeatureAction, FilterVerdict, SenderRelationToAccount};
use rookery_stanza::{Condition, Jid, StanzaError, StanzaErrorType};
use rookery_xml::Element;

use super::*;
use crate::fixture::TestHost;

const LIST: &str = "<blocklist xmlns='urn:xmpp:blocking'/>";
const ROMEO: &str = "romeo@montague.net/orchard";

fn request(name: &str, jids: &[&str]) -> String {
    let items: Vec<_> = jids
        .iter()
        .map(|jid| format!("<item jid='{jid}'/>"))
        .collect();
    let items = items.concat();
    format!("<{name} xmlns='urn:xmpp:blocking'>{items}</{name}>")
}

fn set(fixture: &TestHost, name: &str, jids: &[&str]) {
    let answer = fixture.set_on_account(&request(name, jids), SenderRelationToAccount::Own);
    assert_eq!(answer, Some(Ok(None)), "{name} {jids:?}");
}

/// A fixture whose account blocks these JIDs.
fn blocking(jids: &[&str]) -> TestHost {
    let fixture = TestHost::new();
    set(&fixture, "block", jids);
    fixture.orders();
    fixture
}

fn listed(fixture: &TestHost) -> Vec<String> {
    let list = fixture.account_reply(LIST, SenderRelationToAccount::Own);
    let jids = list
        .children()
        .map(|item| item.attribute("jid").unwrap().to_owned());
    jids.collect()
}

fn jids(jids: &[&str]) -> Vec<Jid> {
    jids.iter().map(|jid| Jid::parse(jid).unwrap()).collect()
}

fn hidden(orders: &[FeatureAction]) -> Vec<Jid> {
    let hidden = orders.iter().find_map(|order| match order {
        FeatureAction::HidePresence(jids) => Some(jids.clone()),
        _ => None,
    });
    hidden.unwrap()
}

fn shown(orders: &[FeatureAction]) -> Vec<Jid> {
    let shown = orders.iter().find_map(|order| match order {
        FeatureAction::ShowPresence(jids) => Some(jids.clone()),
        _ => None,
    });
    shown.unwrap()
}

fn pushed(orders: &[FeatureAction]) -> Element {
    let payload = orders.iter().find_map(|order| match order {
        FeatureAction::Push { topic, payload } if *topic == NAMESPACE => Some(payload.clone()),
        _ => None,
    });
    payload.unwrap()
}

/// The filters' verdict on a stanza from this address.
fn inbound(fixture: &TestHost, from: &str, stanza: &str) -> FilterVerdict {
    let stanza = stanza.replacen(' ', &format!(" from='{from}' to='juliet@montague.lit' "), 1);
    fixture.inbound(&stanza).0
}

fn outbound(fixture: &TestHost, to: &str, stanza: &str) -> FilterVerdict {
    let from = "from='juliet@montague.lit/balcony'";
    let stanza = stanza.replacen(' ', &format!(" {from} to='{to}' "), 1);
    fixture.outbound(&stanza).0
}

const CHAT: &str = "<message type='chat'><body>hi</body></message>";

#[test]
fn host_announces_blocking_by_s3_1() {
    assert!(TestHost::new().host_announces("urn:xmpp:blocking"));
}

#[test]
fn list_is_empty_without_blocked_addresses_by_s3_2() {
    let list = TestHost::new().account_reply(LIST, SenderRelationToAccount::Own);
    assert_eq!(list, Element::parse_str(LIST).unwrap());
}

#[test]
fn list_has_an_item_for_each_blocked_address_by_s3_2() {
    let fixture = blocking(&["romeo@montague.net", "iago@shakespeare.lit"]);
    assert_eq!(
        listed(&fixture),
        ["iago@shakespeare.lit", "romeo@montague.net"]
    );
}

#[test]
fn requesting_the_list_subscribes_to_its_pushes_by_s3_3() {
    let fixture = TestHost::new();
    fixture.account_reply(LIST, SenderRelationToAccount::Own);
    assert!(matches!(
        &fixture.orders()[..],
        [FeatureAction::SubscribeToPushes(NAMESPACE)]
    ));
}

#[test]
fn block_is_pushed_without_reports_by_s3_3() {
    let fixture = TestHost::new();
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='romeo@montague.net'>\
        <report xmlns='urn:xmpp:reporting:1' reason='urn:xmpp:reporting:spam'/></item></block>";
    assert_eq!(
        fixture.set_on_account(block, SenderRelationToAccount::Own),
        Some(Ok(None))
    );
    let push = request("block", &["romeo@montague.net"]);
    assert_eq!(
        pushed(&fixture.orders()),
        Element::parse_str(&push).unwrap()
    );
}

#[test]
fn block_without_items_is_a_bad_request_by_s3_3() {
    let answer =
        TestHost::new().set_on_account(&request("block", &[]), SenderRelationToAccount::Own);
    assert_eq!(answer, Some(Err(Condition::BadRequest.into())));
}

#[test]
fn items_with_a_missing_or_malformed_jid_change_nothing() {
    for (item, condition) in [
        ("<item/>", Condition::BadRequest),
        ("<item jid='@'/>", Condition::JidMalformed),
    ] {
        let fixture = TestHost::new();
        let block = format!("<block xmlns='urn:xmpp:blocking'><item jid='a@b'/>{item}</block>");
        let answer = fixture.set_on_account(&block, SenderRelationToAccount::Own);
        assert_eq!(answer, Some(Err(condition.into())), "{item}");
        assert!(listed(&fixture).is_empty());
    }
}

#[test]
fn a_blocked_contact_gets_unavailable_presence_before_the_block_applies_by_s3_3() {
    let fixture = TestHost::new();
    set(&fixture, "block", &["romeo@montague.net"]);
    let orders = fixture.orders();
    assert_eq!(hidden(&orders), jids(&["romeo@montague.net"]));
    assert!(matches!(
        &orders[..],
        [FeatureAction::HidePresence(_), FeatureAction::Push { .. }]
    ));
}

#[test]
fn presence_does_not_pass_while_blocked_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    assert!(!fixture.shares_presence("romeo@montague.net"));
    assert!(!fixture.shares_presence(ROMEO));
    assert!(fixture.shares_presence("nurse@capulet.lit"));
    set(&fixture, "unblock", &[]);
    assert!(fixture.shares_presence("romeo@montague.net"));
}

#[test]
fn block_persists_across_sessions_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    fixture.reload();
    assert_eq!(listed(&fixture), ["romeo@montague.net"]);
    assert_ne!(inbound(&fixture, ROMEO, CHAT), FilterVerdict::Pass);
}

#[test]
fn presence_from_a_blocked_jid_is_dropped_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    for kind in [
        "",
        "type='subscribe'",
        "type='probe'",
        "type='unavailable'",
        "type='error'",
    ] {
        let verdict = inbound(&fixture, ROMEO, &format!("<presence {kind}/>"));
        assert_eq!(verdict, FilterVerdict::Ignore, "{kind}");
    }
}

#[test]
fn messages_from_a_blocked_jid_bounce_with_service_unavailable_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    let refused = FilterVerdict::Refuse(Condition::ServiceUnavailable.into());
    for kind in ["", "type='chat'", "type='normal'"] {
        assert_eq!(
            inbound(&fixture, ROMEO, &format!("<message {kind}/>")),
            refused
        );
    }
    for kind in ["type='error'", "type='headline'", "type='groupchat'"] {
        let verdict = inbound(&fixture, ROMEO, &format!("<message {kind}/>"));
        assert_eq!(verdict, FilterVerdict::Ignore, "{kind}");
    }
}

#[test]
fn iq_requests_from_a_blocked_jid_are_refused_and_replies_dropped_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    let refused = FilterVerdict::Refuse(Condition::ServiceUnavailable.into());
    for kind in ["get", "set"] {
        let iq = format!("<iq type='{kind}' id='1'><ping xmlns='urn:xmpp:ping'/></iq>");
        assert_eq!(inbound(&fixture, ROMEO, &iq), refused);
    }
    for kind in ["result", "error"] {
        let verdict = inbound(&fixture, ROMEO, &format!("<iq type='{kind}' id='1'/>"));
        assert_eq!(verdict, FilterVerdict::Ignore, "{kind}");
    }
}

#[test]
fn stanzas_to_a_blocked_jid_bounce_with_an_application_condition_by_s3_3() {
    let fixture = blocking(&["romeo@montague.net"]);
    let ping = "<iq type='get' id='1'><ping xmlns='urn:xmpp:ping'/></iq>";
    for stanza in [CHAT, ping, "<presence />", "<presence type='subscribe'/>"] {
        let FilterVerdict::Refuse(error) = outbound(&fixture, ROMEO, stanza) else {
            panic!("{stanza}")
        };
        let StanzaError {
            error_type,
            condition,
            application,
            ..
        } = error;
        assert_eq!(
            (error_type, condition),
            (StanzaErrorType::Cancel, Condition::NotAcceptable)
        );
        assert!(
            application
                .unwrap()
                .is("blocked", "urn:xmpp:blocking:errors")
        );
    }
    for stanza in ["<message type='error'/>", "<iq type='result' id='1'/>"] {
        assert_eq!(
            outbound(&fixture, ROMEO, stanza),
            FilterVerdict::Ignore,
            "{stanza}"
        );
    }
}

#[test]
fn broadcasts_are_not_refused() {
    let fixture = blocking(&["romeo@montague.net"]);
    assert_eq!(
        fixture
            .outbound("<presence from='juliet@montague.lit/balcony'/>")
            .0,
        FilterVerdict::Pass
    );
}

#[test]
fn unblocking_restores_presence_and_delivery_by_s3_4() {
    let fixture = blocking(&["romeo@montague.net", "iago@shakespeare.lit"]);
    set(&fixture, "unblock", &["romeo@montague.net"]);
    let orders = fixture.orders();
    assert_eq!(shown(&orders), jids(&["romeo@montague.net"]));
    let push = request("unblock", &["romeo@montague.net"]);
    assert_eq!(pushed(&orders), Element::parse_str(&push).unwrap());
    assert_eq!(inbound(&fixture, ROMEO, CHAT), FilterVerdict::Pass);
    assert_eq!(outbound(&fixture, ROMEO, CHAT), FilterVerdict::Pass);
    assert_eq!(listed(&fixture), ["iago@shakespeare.lit"]);
    fixture.reload();
    assert_eq!(listed(&fixture), ["iago@shakespeare.lit"]);
}

#[test]
fn unblocking_all_empties_the_list_by_s3_5() {
    let fixture = blocking(&["romeo@montague.net", "iago@shakespeare.lit"]);
    set(&fixture, "unblock", &[]);
    let orders = fixture.orders();
    assert_eq!(
        shown(&orders),
        jids(&["iago@shakespeare.lit", "romeo@montague.net"])
    );
    let push = request("unblock", &[]);
    assert_eq!(pushed(&orders), Element::parse_str(&push).unwrap());
    fixture.reload();
    assert!(listed(&fixture).is_empty());
}

#[test]
fn a_jid_still_blocked_by_another_item_gets_no_presence_by_s3_4() {
    let fixture = blocking(&["romeo@montague.net", "montague.net"]);
    set(&fixture, "unblock", &["romeo@montague.net"]);
    assert!(shown(&fixture.orders()).is_empty());
    set(&fixture, "block", &["romeo@montague.net"]);
    assert!(hidden(&fixture.orders()).is_empty(), "already hidden");
}

#[test]
fn items_match_jids_s6() {
    let covered = |item: &str, jid: &str| {
        let fixture = blocking(&[item]);
        let kept_out = inbound(&fixture, jid, CHAT) != FilterVerdict::Pass;
        assert_eq!(kept_out, !fixture.shares_presence(jid), "{item} {jid}");
        kept_out
    };
    for (item, jid, expected) in [
        ("a@b.lit/c", "a@b.lit/c", true),
        ("a@b.lit/c", "a@b.lit/d", false),
        ("a@b.lit/c", "a@b.lit", false),
        ("a@b.lit", "a@b.lit/c", true),
        ("a@b.lit", "a@b.lit", true),
        ("a@b.lit", "e@b.lit", false),
        ("a@b.lit", "b.lit", false),
        ("b.lit/c", "b.lit/c", true),
        ("b.lit/c", "b.lit", false),
        ("b.lit/c", "a@b.lit/c", false),
        ("b.lit", "b.lit", true),
        ("b.lit", "a@b.lit", true),
        ("b.lit", "a@b.lit/c", true),
        ("b.lit", "b.lit/c", true),
        ("b.lit", "a.b.lit", false),
    ] {
        assert_eq!(covered(item, jid), expected, "{item} {jid}");
    }
}

#[test]
fn an_account_does_not_lock_itself_out_by_s5() {
    let own = [
        "juliet@montague.lit",
        "juliet@montague.lit/balcony",
        "montague.lit",
    ];
    let fixture = TestHost::new();
    set(&fixture, "block", &own);
    assert_eq!(
        hidden(&fixture.orders()),
        jids(&["montague.lit"]),
        "only other users of the domain"
    );
    for jid in own {
        assert_eq!(inbound(&fixture, jid, CHAT), FilterVerdict::Pass, "{jid}");
        assert_eq!(outbound(&fixture, jid, CHAT), FilterVerdict::Pass, "{jid}");
        assert!(fixture.shares_presence(jid), "{jid}");
    }
    assert_ne!(
        inbound(&fixture, "romeo@montague.lit/orchard", CHAT),
        FilterVerdict::Pass
    );
}

#[test]
fn list_has_a_limit() {
    let config = BlockingConfig { max_items: 2 };
    let fixture = TestHost::with_config(&crate::FeaturesConfig {
        blocking: config,
        ..crate::FeaturesConfig::default()
    });
    set(&fixture, "block", &["a@b.lit", "c@b.lit"]);
    let Some(Err(error)) = fixture.set_on_account(
        &request("block", &["d@b.lit"]),
        SenderRelationToAccount::Own,
    ) else {
        panic!("the list must be full")
    };
    assert_eq!(error.condition, Condition::ResourceConstraint);
    set(&fixture, "block", &["a@b.lit"]);
    assert_eq!(listed(&fixture).len(), 2);
}

#[test]
fn a_block_that_fails_to_be_stored_is_not_applied() {
    let fixture = TestHost::new();
    let failure = rookery_storage::StoreError::Unavailable("the test says so".to_owned());
    fixture.store.inject_failure(Some(failure));
    let answer = fixture.set_on_account(
        &request("block", &["a@b.lit"]),
        SenderRelationToAccount::Own,
    );
    assert_eq!(answer, Some(Err(Condition::ResourceConstraint.into())));
    assert!(fixture.orders().is_empty());
    assert_eq!(inbound(&fixture, "a@b.lit", CHAT), FilterVerdict::Pass);
}

#[test]
fn other_users_cannot_read_or_change_the_list() {
    let fixture = blocking(&["romeo@montague.net"]);
    for relation in [
        SenderRelationToAccount::Subscriber,
        SenderRelationToAccount::Stranger,
    ] {
        assert_eq!(fixture.get_on_account(LIST, relation), None);
        assert_eq!(
            fixture.set_on_account(&request("unblock", &[]), relation),
            None
        );
    }
    assert_eq!(fixture.get_on_host(LIST), None);
}

#[test]
fn requests_with_the_wrong_iq_type_are_refused_s3() {
    let fixture = TestHost::new();
    let bad = Some(Err(Condition::BadRequest.into()));
    assert_eq!(
        fixture.set_on_account(LIST, SenderRelationToAccount::Own),
        bad
    );
    assert_eq!(fixture.get_on_own(&request("block", &["a@b.lit"])), bad);
    assert_eq!(fixture.get_on_own(&request("unblock", &[])), bad);
}

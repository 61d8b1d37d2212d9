//! XEP-0016: tests of each privacy list rule. `account.rs` has the fixture.

mod account;

use std::sync::Arc;

use futures_util::FutureExt;
use rookery_extension::{FilterVerdict, IqMethod};
use rookery_stanza::{Condition, StanzaErrorType};
use rookery_storage::AccountRecordStore as _;

use self::account::{BALCONY, CHAMBER, PrivacyTestAccount, ROMEO, TYBALT};
use crate::FeaturesConfig;
use crate::fixture::{juliet, montague};

#[test]
fn hosts_that_do_not_allow_lists_have_none() {
    let mut fixture = PrivacyTestAccount::new();
    fixture.host = Arc::new(montague());
    assert_eq!(fixture.get(""), Err(Condition::ServiceUnavailable));
    let list = "<list name='a'><item action='deny' order='1'/></list>";
    assert_eq!(
        fixture.set(BALCONY, list),
        Err(Condition::ServiceUnavailable)
    );
}

#[test]
fn lists_can_be_enumerated_and_retrieved_by_s2_3() {
    let mut fixture = PrivacyTestAccount::new().with_default(
        "<item type='jid' value='tybalt@example.com' action='deny' order='1'/><item action='allow' order='2'/>",
    );
    let special = "<list name='special'><item type='subscription' value='both' action='allow' order='10'/>\
                   <item action='deny' order='15'><message/><presence-in/></item></list>";
    fixture.set(BALCONY, special).unwrap();
    fixture.set(BALCONY, "<active name='special'/>").unwrap();
    assert_eq!(
        fixture.get("").unwrap(),
        "<query xmlns='jabber:iq:privacy'><active name='special'/><default name='public'/>\
         <list name='public'/><list name='special'/></query>"
    );
    for list in ["<list name='special'/>", "<list name='public'/>"] {
        assert!(fixture.get(list).is_ok());
    }
    assert_eq!(
        fixture.get("<list name='special'/>").unwrap(),
        format!("<query xmlns='jabber:iq:privacy'>{special}</query>")
    );
    assert_eq!(
        fixture.get("<list name='public'/>").unwrap(),
        "<query xmlns='jabber:iq:privacy'><list name='public'>\
         <item type='jid' value='tybalt@example.com' action='deny' order='1'/>\
         <item action='allow' order='2'/></list></query>"
    );
    assert_eq!(
        fixture.get("<list name='The Empty Set'/>"),
        Err(Condition::ItemNotFound)
    );
    assert_eq!(
        fixture.get("<list name='public'/><list name='special'/>"),
        Err(Condition::BadRequest)
    );
}

#[test]
fn invalid_items_get_their_error_conditions_by_s2_1() {
    let mut fixture = PrivacyTestAccount::new();
    for (items, condition) in [
        ("<item order='1'/>", Condition::BadRequest),
        ("<item action='block' order='1'/>", Condition::BadRequest),
        ("<item action='deny'/>", Condition::BadRequest),
        ("<item action='deny' order='-1'/>", Condition::BadRequest),
        (
            "<item action='deny' order='1'/><item action='allow' order='1'/>",
            Condition::BadRequest,
        ),
        (
            "<item type='jid' action='deny' order='1'/>",
            Condition::BadRequest,
        ),
        (
            "<item type='jid' value='@' action='deny' order='1'/>",
            Condition::JidMalformed,
        ),
        (
            "<item type='subscription' value='all' action='deny' order='1'/>",
            Condition::BadRequest,
        ),
        (
            "<item type='name' value='x' action='deny' order='1'/>",
            Condition::BadRequest,
        ),
        (
            "<item action='deny' order='1'><presence/></item>",
            Condition::BadRequest,
        ),
        ("<thing/>", Condition::BadRequest),
        (
            "<item type='group' value='Nobody' action='deny' order='1'/>",
            Condition::ItemNotFound,
        ),
    ] {
        let list = format!("<list name='a'>{items}</list>");
        assert_eq!(fixture.set(BALCONY, &list), Err(condition), "{items}");
    }
}

#[test]
fn a_set_must_name_exactly_one_existing_list_by_s2_1() {
    let mut fixture = PrivacyTestAccount::new();
    for request in [
        "",
        "<list><item action='deny' order='1'/></list>",
        "<active/><default/>",
        "<list name='a'/><list name='b'/>",
        "<other/>",
    ] {
        assert_eq!(
            fixture.set(BALCONY, request),
            Err(Condition::BadRequest),
            "{request}"
        );
    }
    for request in [
        "<active name='x'/>",
        "<default name='x'/>",
        "<list name='x'/>",
    ] {
        assert_eq!(
            fixture.set(BALCONY, request),
            Err(Condition::ItemNotFound),
            "{request}"
        );
    }
}

#[test]
fn items_match_by_jid_group_subscription_or_fall_through_by_s2_1() {
    for (matcher, denied) in [
        ("type='jid' value='tybalt@example.com/pda'", vec![TYBALT]),
        ("type='jid' value='tybalt@example.com'", vec![TYBALT]),
        (
            "type='jid' value='example.com'",
            vec![TYBALT, "nurse@example.com/hall"],
        ),
        ("type='jid' value='example.com/pda'", vec![]),
        ("type='group' value='Enemies'", vec![TYBALT]),
        ("type='subscription' value='both'", vec![ROMEO]),
        ("type='subscription' value='from'", vec![TYBALT]),
        (
            "type='subscription' value='to'",
            vec!["nurse@example.com/hall"],
        ),
        (
            "type='subscription' value='none'",
            vec!["paris@example.org/x"],
        ),
        (
            "",
            vec![
                ROMEO,
                TYBALT,
                "nurse@example.com/hall",
                "paris@example.org/x",
            ],
        ),
    ] {
        let items = format!("<item {matcher} action='deny' order='1'><message/></item>");
        let fixture = PrivacyTestAccount::new().with_default(&items);
        let all = [
            ROMEO,
            TYBALT,
            "nurse@example.com/hall",
            "paris@example.org/x",
        ];
        let silent = all
            .into_iter()
            .filter(|with| !fixture.passes(with).contains('m'));
        assert_eq!(silent.collect::<Vec<_>>(), denied, "{matcher}");
    }
}

#[test]
fn items_apply_to_the_named_stanza_kinds_by_s2_9_to_s2_13() {
    for (about, passes) in [
        ("<message/>", "ipsMP"),
        ("<iq/>", "mpsMP"),
        ("<presence-in/>", "misMP"),
        ("<presence-out/>", "mipsM"),
        ("<message/><presence-out/>", "ipsM"),
        ("", ""),
    ] {
        let items = format!("<item action='deny' order='1'>{about}</item>");
        let fixture = PrivacyTestAccount::new().with_default(&items);
        assert_eq!(fixture.passes(ROMEO), passes, "{about}");
        assert_eq!(
            fixture.shows(BALCONY, "romeo@example.net"),
            passes.contains('P'),
            "{about}"
        );
    }
}

#[test]
fn the_first_matching_item_decides_and_the_default_is_allow_by_s2_2() {
    let fixture = PrivacyTestAccount::new().with_default(
        "<item action='deny' order='9'/>\
         <item type='jid' value='tybalt@example.com' action='deny' order='1'/>\
         <item type='jid' value='example.com' action='allow' order='2'/>\
         <item type='subscription' value='both' action='allow' order='5'/>",
    );
    assert_eq!(fixture.passes(TYBALT), "");
    assert_eq!(fixture.passes("nurse@example.com/hall"), "mipsMP");
    assert_eq!(fixture.passes(ROMEO), "mipsMP");
    assert_eq!(fixture.passes("paris@example.org/x"), "");
    let fixture = PrivacyTestAccount::new()
        .with_default("<item type='jid' value='a.lit' action='deny' order='1'/>");
    assert_eq!(fixture.passes(ROMEO), "mipsMP");
}

#[test]
fn own_resources_and_the_own_server_are_never_blocked_by_s2_1() {
    let fixture = PrivacyTestAccount::new().with_default("<item action='deny' order='1'/>");
    for own in [CHAMBER, "juliet@montague.lit", "montague.lit"] {
        assert_eq!(fixture.passes(own), "mipsMP", "{own}");
    }
}

#[test]
fn blocked_inbound_and_outbound_stanzas_bounce_or_are_dropped_by_s2_14() {
    let fixture = PrivacyTestAccount::new().with_default("<item action='deny' order='1'/>");
    let account = "juliet@montague.lit";
    let unavailable = FilterVerdict::Refuse(Condition::ServiceUnavailable.into());
    for (xml, expected) in [
        ("<message type='chat'/>", &unavailable),
        (
            "<iq type='get' id='1'><ping xmlns='urn:xmpp:ping'/></iq>",
            &unavailable,
        ),
        ("<iq type='result' id='1'/>", &FilterVerdict::Ignore),
        ("<presence/>", &FilterVerdict::Ignore),
        ("<presence type='probe'/>", &FilterVerdict::Ignore),
        ("<presence type='subscribe'/>", &FilterVerdict::Ignore),
    ] {
        assert_eq!(&fixture.inbound(ROMEO, account, xml), expected, "{xml}");
    }
    let FilterVerdict::Refuse(error) = fixture.outbound(BALCONY, ROMEO, "<message type='chat'/>")
    else {
        panic!("expected a bounce")
    };
    assert_eq!(
        (error.error_type, error.condition),
        (StanzaErrorType::Cancel, Condition::NotAcceptable)
    );
    let answer = fixture.outbound(BALCONY, ROMEO, "<iq type='result' id='1'/>");
    assert_eq!(answer, FilterVerdict::Ignore);
}

#[test]
fn an_active_list_overrides_the_default_list_for_its_session_only_by_s2_2() {
    let deny = "<item type='jid' value='tybalt@example.com' action='deny' order='1'/>";
    let mut fixture = PrivacyTestAccount::new().with_default(deny);
    let list = "<list name='other'>\
                <item type='jid' value='romeo@example.net' action='deny' order='1'/></list>";
    fixture.set(BALCONY, list).unwrap();
    fixture.set(BALCONY, "<active name='other'/>").unwrap();
    let passes = |from: &str, to: &str| {
        fixture.inbound(from, to, "<message type='chat'/>") == FilterVerdict::Pass
    };
    assert!(passes(TYBALT, BALCONY) && !passes(ROMEO, BALCONY));
    assert!(!passes(TYBALT, CHAMBER) && passes(ROMEO, CHAMBER));
    assert_eq!(fixture.reached_by(TYBALT, "<message/>"), "balcony");
    assert_eq!(fixture.reached_by(ROMEO, "<message/>"), "chamber later");
    assert!(fixture.shows(BALCONY, TYBALT) && !fixture.shows(BALCONY, ROMEO));
    assert!(!fixture.shows(CHAMBER, TYBALT) && fixture.shows(CHAMBER, ROMEO));
    assert_eq!(fixture.set(BALCONY, "<active/>"), Ok(None));
    assert!(!fixture.shows(BALCONY, TYBALT) && fixture.shows(BALCONY, ROMEO));
}

#[test]
fn a_list_in_use_by_another_session_cannot_be_removed_or_replaced_by_s2_2() {
    let deny = "<item action='deny' order='1'><message/></item>";
    let mut fixture = PrivacyTestAccount::new().with_default(deny);
    let list = format!("<list name='other'>{deny}</list>");
    fixture.set(BALCONY, &list).unwrap();
    let conflict = Err(Condition::Conflict);
    for request in [
        "<default name='other'/>",
        "<default/>",
        "<list name='public'/>",
    ] {
        assert_eq!(fixture.set(BALCONY, request), conflict, "{request}");
    }
    fixture.set(CHAMBER, "<active name='other'/>").unwrap();
    assert_eq!(fixture.set(BALCONY, "<list name='other'/>"), conflict);
    assert_eq!(fixture.set(BALCONY, "<default name='other'/>"), Ok(None));
    assert_eq!(fixture.set(BALCONY, "<default/>"), conflict);
    fixture.bound.0.pop();
    assert_eq!(fixture.set(BALCONY, "<default/>"), Ok(None));
    assert_eq!(fixture.set(BALCONY, "<list name='other'/>"), Ok(None));
    assert_eq!(fixture.set(BALCONY, "<list name='public'/>"), Ok(None));
    assert_eq!(
        fixture.get("").unwrap(),
        "<query xmlns='jabber:iq:privacy'/>"
    );
}

#[test]
fn list_changes_are_pushed_to_all_sessions_by_s2_6() {
    let mut fixture = PrivacyTestAccount::new();
    let list = "<list name='a'><item action='deny' order='1'><iq/></item></list>";
    let push = "<query xmlns='jabber:iq:privacy'><list name='a'/></query>";
    fixture.set(BALCONY, list).unwrap();
    assert_eq!(fixture.pushed(), [push]);
    fixture.set(BALCONY, "<active name='a'/>").unwrap();
    assert!(fixture.pushed().is_empty());
    fixture.set(BALCONY, "<list name='a'/>").unwrap();
    assert_eq!(fixture.pushed(), [push]);
}

#[test]
fn blocking_outbound_presence_sends_unavailable_presence_to_contacts_by_s2_11() {
    let mut fixture = PrivacyTestAccount::new();
    let list = "<list name='hidden'>\
                <item type='group' value='Enemies' action='deny' order='1'><presence-out/></item></list>";
    fixture.set(BALCONY, list).unwrap();
    assert!(fixture.sent().is_empty());
    fixture.set(BALCONY, "<active name='hidden'/>").unwrap();
    let gone = format!("{BALCONY} unavailable tybalt@example.com");
    assert_eq!(fixture.sent(), [gone]);
    fixture.set(BALCONY, "<active/>").unwrap();
    let back = format!("{BALCONY} available tybalt@example.com");
    assert_eq!(fixture.sent(), [back]);
    fixture.bound.0.pop();
    fixture.set(BALCONY, "<default name='hidden'/>").unwrap();
    assert_eq!(fixture.sent().len(), 1);
    fixture
        .set(BALCONY, &list.replace("Enemies", "Friends"))
        .unwrap();
    assert_eq!(
        fixture.sent(),
        [
            format!("{BALCONY} unavailable romeo@example.net"),
            format!("{BALCONY} available tybalt@example.com")
        ]
    );
}

#[test]
fn blocking_inbound_presence_sends_unavailable_presence_to_the_session_by_s2_10() {
    let mut fixture = PrivacyTestAccount::new();
    let list = "<list name='blind'>\
                <item type='group' value='Friends' action='deny' order='1'><presence-in/></item></list>";
    fixture.set(BALCONY, list).unwrap();
    fixture.set(BALCONY, "<active name='blind'/>").unwrap();
    let gone = format!("romeo@example.net unavailable {BALCONY}");
    assert_eq!(fixture.sent(), [gone]);
    fixture.set(BALCONY, "<active/>").unwrap();
    let asked = format!("{BALCONY} probe romeo@example.net");
    assert_eq!(fixture.sent(), [asked]);
}

#[test]
fn stanzas_to_the_bare_jid_are_filtered_per_session_by_s2_2() {
    let mut fixture = PrivacyTestAccount::new();
    let list = "<list name='deaf'><item action='deny' order='1'><message/></item></list>";
    fixture.set(BALCONY, list).unwrap();
    assert_eq!(
        fixture.reached_by(ROMEO, "<message/>"),
        "balcony chamber later"
    );
    fixture.set(BALCONY, "<active name='deaf'/>").unwrap();
    assert_eq!(fixture.reached_by(ROMEO, "<message/>"), "chamber later");
    fixture.set(BALCONY, "<default name='deaf'/>").unwrap();
    assert_eq!(fixture.reached_by(ROMEO, "<message/>"), "");
    assert_eq!(
        fixture.reached_by(ROMEO, "<presence/>"),
        "balcony chamber later"
    );
    fixture
        .set(
            CHAMBER,
            "<list name='open'><item action='allow' order='1'/></list>",
        )
        .unwrap();
    fixture.set(CHAMBER, "<active name='open'/>").unwrap();
    assert_eq!(fixture.reached_by(ROMEO, "<message/>"), "chamber");
    assert_eq!(
        fixture.reached_by(CHAMBER, "<message/>"),
        "balcony chamber later"
    );
}

#[test]
fn block_list_is_the_beginning_of_the_default_list_by_xep0191_s5() {
    let mut fixture = PrivacyTestAccount::new();
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@example.com'/></block>";
    fixture.request(BALCONY, IqMethod::Set, block).unwrap();
    let pushed = fixture.pushed();
    assert!(
        pushed.contains(
            &"<query xmlns='jabber:iq:privacy'><list name='blocked'/></query>".to_owned()
        )
    );
    let denied = "<item type='jid' value='tybalt@example.com' action='deny' order='1'/>";
    assert_eq!(
        fixture.get("<list name='blocked'/>").unwrap(),
        format!("<query xmlns='jabber:iq:privacy'><list name='blocked'>{denied}</list></query>")
    );
    assert!(
        fixture
            .get("")
            .unwrap()
            .contains("<default name='blocked'/>")
    );

    let edited = "<list name='blocked'>\
                  <item type='jid' value='paris@example.org' action='deny' order='3'/>\
                  <item type='jid' value='romeo@example.net' action='allow' order='5'/>\
                  <item type='jid' value='example.com' action='deny' order='7'/>\
                  <item type='jid' value='example.net' action='deny' order='9'/>\
                  <item type='jid' value='romeo@example.net/x' action='deny' order='11'/></list>";
    fixture.set(BALCONY, edited).unwrap();
    assert_eq!(
        fixture.block_list(),
        "example.com paris@example.org",
        "a JID allowed by an earlier item is not blocked"
    );
    let pushed = fixture.pushed().concat();
    assert!(pushed.contains("<unblock xmlns='urn:xmpp:blocking'><item jid='tybalt@example.com'/>"));
    assert_eq!(fixture.passes(ROMEO), "mipsMP");
    assert_eq!(fixture.passes("mercutio@example.net/x"), "");
    assert_eq!(fixture.passes(TYBALT), "");

    let unblock = "<unblock xmlns='urn:xmpp:blocking'><item jid='example.com'/></unblock>";
    fixture.request(BALCONY, IqMethod::Set, unblock).unwrap();
    assert!(
        !fixture
            .get("<list name='blocked'/>")
            .unwrap()
            .contains("'example.com'")
    );
    assert_eq!(fixture.passes(TYBALT), "mipsMP");
}

#[test]
fn changing_the_default_list_changes_the_block_list_by_xep0191_s5() {
    let mut fixture = PrivacyTestAccount::new();
    fixture.bound.0.pop();
    let block = "<block xmlns='urn:xmpp:blocking'><item jid='tybalt@example.com'/></block>";
    fixture.request(BALCONY, IqMethod::Set, block).unwrap();
    let list = "<list name='other'>\
                <item type='jid' value='romeo@example.net' action='deny' order='4'/></list>";
    fixture.set(BALCONY, list).unwrap();
    assert_eq!(fixture.block_list(), "tybalt@example.com");
    fixture.set(BALCONY, "<default name='other'/>").unwrap();
    assert_eq!(fixture.block_list(), "romeo@example.net");
    assert!(
        fixture
            .get("<list name='blocked'/>")
            .unwrap()
            .contains("tybalt@example.com")
    );
    fixture.set(BALCONY, "<default/>").unwrap();
    assert_eq!(fixture.block_list(), "");
    assert!(
        fixture
            .get("<list name='other'/>")
            .unwrap()
            .contains("romeo@example.net")
    );
    fixture.set(BALCONY, "<default name='blocked'/>").unwrap();
    assert_eq!(fixture.block_list(), "tybalt@example.com");
    assert_eq!(
        (fixture.passes(TYBALT), fixture.passes(ROMEO)),
        (String::new(), "mipsMP".to_owned())
    );
}

#[test]
fn lists_survive_an_account_reload() {
    let mut fixture = PrivacyTestAccount::new().with_default(
        "<item type='jid' value='tybalt@example.com' action='deny' order='1'/>\
         <item type='group' value='Friends' action='deny' order='2'><iq/><presence-out/></item>",
    );
    let other = "<list name='other'><item action='deny' order='7'><message/></item></list>";
    fixture.set(BALCONY, other).unwrap();
    let lists = ["", "<list name='public'/>", "<list name='other'/>"];
    let before = lists.map(|list| fixture.get(list).unwrap());
    let kinds = fixture.features.data_kinds();
    let loaded = fixture.store.load_account(&juliet(), kinds).now_or_never();
    let data = loaded.unwrap().unwrap().unwrap().data;
    fixture.kept = fixture.features.load_account_data(&data).unwrap();
    assert_eq!(lists.map(|list| fixture.get(list).unwrap()), before);
    assert_eq!(
        (fixture.passes(TYBALT), fixture.passes(ROMEO)),
        (String::new(), "mpsM".to_owned())
    );
}

#[test]
fn lists_and_items_are_bounded() {
    let config = super::PrivacyListsConfig {
        max_lists: 1,
        max_items: 2,
    };
    let mut fixture = PrivacyTestAccount::with_config(&FeaturesConfig {
        privacy_lists: config,
        ..FeaturesConfig::default()
    });
    let list = |name: &str, items: usize| {
        let item = |order| format!("<item action='deny' order='{order}'><iq/></item>");
        let items = (0..items).map(item).collect::<Vec<_>>().concat();
        format!("<list name='{name}'>{items}</list>")
    };
    let full = Err(Condition::ResourceConstraint);
    assert_eq!(fixture.set(BALCONY, &list("a", 3)), full);
    assert_eq!(fixture.set(BALCONY, &list("a", 2)), Ok(None));
    assert_eq!(fixture.set(BALCONY, &list("b", 1)), full);
    assert_eq!(fixture.set(BALCONY, &list("a", 1)), Ok(None));
}

#[test]
fn a_list_that_fails_to_be_stored_is_not_applied() {
    let mut fixture = PrivacyTestAccount::new();
    let failure = rookery_storage::StoreError::Unavailable("the test says so".to_owned());
    fixture.store.inject_failure(Some(failure));
    let list = "<list name='a'><item action='deny' order='1'/></list>";
    assert_eq!(
        fixture.set(BALCONY, list),
        Err(Condition::ResourceConstraint)
    );
    assert!(fixture.orders.is_empty());
    assert_eq!(
        fixture.get("").unwrap(),
        "<query xmlns='jabber:iq:privacy'/>"
    );
}

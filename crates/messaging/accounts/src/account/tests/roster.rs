//! Rosters (RFC 6121 §2).

use super::server::{TestServer, bare, split_version};
use crate::config::RouterConfig;

const JULIET: &str = "juliet@example.com/balcony";

fn get(attributes: &str) -> String {
    format!("<iq type='get' id='g'><query xmlns='jabber:iq:roster'{attributes}/></iq>")
}

fn set(item: &str) -> String {
    format!("<iq type='set' id='s'><query xmlns='jabber:iq:roster'>{item}</query></iq>")
}

fn push(number: u64, to: &str, item: &str) -> String {
    format!(
        "<iq to='{to}' id='push-{number}' type='set'>\
         <query xmlns='jabber:iq:roster' ver=''>{item}</query></iq>"
    )
}

fn result(id: &str) -> String {
    format!("<iq to='{JULIET}' id='{id}' type='result'/>")
}

/// Returns the roster versions in the stanzas that a client has received, and those stanzas with the versions removed.
fn received(server: &mut TestServer, client: &str) -> (Vec<u64>, Vec<String>) {
    let received = server.received(client);
    let (mut versions, stanzas): (Vec<_>, Vec<_>) =
        received.iter().map(|stanza| split_version(stanza)).unzip();
    versions.retain(|version| *version > 0);
    (versions, stanzas)
}

fn server() -> TestServer {
    let mut server = TestServer::new(&["juliet", "nurse", "romeo"]);
    server.connect(JULIET);
    server
}

#[test]
fn empty_roster_is_an_empty_query_by_s2_1_4() {
    let mut server = server();
    server.send(JULIET, &get(""));
    let (versions, stanzas) = received(&mut server, JULIET);
    assert_eq!(
        stanzas,
        [format!(
            "<iq to='{JULIET}' id='g' type='result'><query xmlns='jabber:iq:roster' ver=''/></iq>"
        )]
    );
    server.send(JULIET, &get(&format!(" ver='{}'", versions[0])));
    assert_eq!(server.received(JULIET), [result("g")], "unchanged roster");
}

#[test]
fn set_is_pushed_to_interested_resources_and_answered_by_s2_3_2() {
    let mut server = server();
    let chamber = "juliet@example.com/chamber";
    server.connect(chamber);
    server.send(JULIET, &get(""));
    server.clear_received();
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' name='Nurse'><group>Servants</group></item>"),
    );
    let item = "<item jid='nurse@example.com' subscription='none' name='Nurse'>\
                <group>Servants</group></item>";
    let (first, stanzas) = received(&mut server, JULIET);
    assert_eq!(stanzas, [push(1, JULIET, item), result("s")]);
    assert!(
        server.received(chamber).is_empty(),
        "it never asked for the roster"
    );
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' name='' subscription='both'/>"),
    );
    let item = "<item jid='nurse@example.com' subscription='none'/>";
    let (second, stanzas) = received(&mut server, JULIET);
    assert_eq!(stanzas, [push(2, JULIET, item), result("s")]);
    assert!(first < second);
    server.send(JULIET, "<iq type='result' id='push-1'/>");
    assert!(server.received(JULIET).is_empty());
}

#[test]
fn removal_is_pushed_and_an_unknown_contact_is_not_found_by_s2_5() {
    let mut server = server();
    server.send(JULIET, &get(""));
    server.send(JULIET, &set("<item jid='nurse@example.com'/>"));
    server.clear_received();
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' subscription='remove'/>"),
    );
    let item = "<item jid='nurse@example.com' subscription='remove'/>";
    let (_, stanzas) = received(&mut server, JULIET);
    assert_eq!(stanzas, [push(2, JULIET, item), result("s")]);
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' subscription='remove'/>"),
    );
    let received = server.received(JULIET);
    assert!(received[0].contains("<item-not-found "), "{received:?}");
}

#[test]
fn bad_sets_are_refused_with_the_condition_of_s2_3_3() {
    let config = RouterConfig {
        roster_name_bytes: 10,
        roster_groups: 2,
        ..RouterConfig::default()
    };
    let mut server = TestServer::with(&["juliet"], config);
    server.connect(JULIET);
    let long = "x".repeat(11);
    for (item, condition) in [
        (String::new(), "bad-request"),
        (
            "<item jid='a@example.com'/><item jid='b@example.com'/>".to_owned(),
            "bad-request",
        ),
        ("<item name='no jid'/>".to_owned(), "bad-request"),
        (
            "<item jid='a@example.com'><group>g</group><group>g</group></item>".to_owned(),
            "bad-request",
        ),
        ("<item jid='@@'/>".to_owned(), "jid-malformed"),
        (
            format!("<item jid='a@example.com' name='{long}'/>"),
            "not-acceptable",
        ),
        (
            format!("<item jid='a@example.com'><group>{long}</group></item>"),
            "not-acceptable",
        ),
        (
            "<item jid='a@example.com'><group/></item>".to_owned(),
            "not-acceptable",
        ),
        (
            "<item jid='a@example.com'><group>1</group><group>2</group><group>3</group></item>"
                .to_owned(),
            "not-acceptable",
        ),
        ("<item jid='juliet@example.com'/>".to_owned(), "not-allowed"),
    ] {
        server.send(JULIET, &set(&item));
        let received = server.received(JULIET);
        assert_eq!(received.len(), 1, "{item}");
        assert!(
            received[0].contains(&format!("<{condition} ")),
            "{item}: {received:?}"
        );
    }
    server.send(
        JULIET,
        "<iq type='get' id='g'><query xmlns='jabber:iq:roster'><item/></query></iq>",
    );
    assert!(
        server.received(JULIET)[0].contains("<bad-request "),
        "§2.1.3"
    );
}

#[test]
fn a_full_roster_takes_no_further_contact() {
    let mut server = TestServer::with(
        &["juliet", "romeo"],
        RouterConfig {
            roster_items: 1,
            ..RouterConfig::default()
        },
    );
    server.connect(JULIET);
    server.send(JULIET, &set("<item jid='nurse@example.com'/>"));
    server.send(JULIET, &set("<item jid='nurse@example.com' name='Nurse'/>"));
    server.clear_received();
    server.send(JULIET, &set("<item jid='romeo@example.com'/>"));
    assert!(server.received(JULIET)[0].contains("<resource-constraint "));
    server.send(
        JULIET,
        "<presence type='subscribe' to='romeo@example.com'/>",
    );
    assert!(server.received(JULIET)[0].contains("<resource-constraint "));
}

#[test]
fn names_and_groups_share_a_byte_limit_per_roster() {
    let mut server = TestServer::with(
        &["juliet", "romeo"],
        RouterConfig {
            roster_bytes: 10,
            ..RouterConfig::default()
        },
    );
    server.connect(JULIET);
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' name='Nurse'><group>Home</group></item>"),
    );
    server.clear_received();
    server.send(JULIET, &set("<item jid='romeo@example.com' name='Ro'/>"));
    assert!(server.received(JULIET)[0].contains("<resource-constraint "));
    // Changing an existing item replaces its size in the roster's total, so this change stays within the limit.
    server.send(
        JULIET,
        &set("<item jid='nurse@example.com' name='1234567890'/>"),
    );
    assert!(
        server
            .received(JULIET)
            .iter()
            .any(|stanza| stanza.contains("type='result'"))
    );
}

/// Changes the roster, and gives the version of the change.
fn change(server: &mut TestServer, item: &str) -> u64 {
    server.send(JULIET, &set(item));
    let (versions, _) = received(server, JULIET);
    *versions.last().unwrap()
}

#[test]
fn a_known_version_gets_only_later_changes_in_order_by_s2_6_3() {
    let mut server = server();
    server.send(JULIET, &get(""));
    let mut added = ["a", "b", "c", "d"].map(|name| format!("<item jid='{name}@example.com'/>"));
    let added = added.each_mut().map(|item| change(&mut server, item));
    let named = change(&mut server, "<item jid='a@example.com' name='A'/>");
    let removed = change(
        &mut server,
        "<item jid='b@example.com' subscription='remove'/>",
    );
    server.send(JULIET, &get(&format!(" ver='{removed}'")));
    assert_eq!(server.received(JULIET), [result("g")], "nothing is new");
    server.send(JULIET, &get(&format!(" ver='{}'", added[3])));
    let (versions, stanzas) = received(&mut server, JULIET);
    assert_eq!(versions, [named, removed]);
    assert_eq!(
        stanzas,
        [
            result("g"),
            push(
                7,
                JULIET,
                "<item jid='a@example.com' subscription='none' name='A'/>"
            ),
            push(
                8,
                JULIET,
                "<item jid='b@example.com' subscription='remove'/>"
            ),
        ]
    );
}

#[test]
fn an_unknown_version_gets_the_whole_roster_by_s2_6_3() {
    let mut server = server();
    server.send(JULIET, &get(""));
    change(&mut server, "<item jid='a@example.com'/>");
    let last = change(&mut server, "<item jid='b@example.com'/>");
    // Well-formed versions that this roster never had, such as those of a deleted account with the
    // same name, or those lost by restoring a backup.
    let others = [last - 4, last + 2].map(|version| version.to_string());
    // Versions from earlier releases and from other servers.
    let others = others.iter().map(String::as_str);
    for version in others.chain(["", "0", "1", "2", "ver14"]) {
        server.send(JULIET, &get(&format!(" ver='{version}'")));
        let (versions, stanzas) = received(&mut server, JULIET);
        assert_eq!(versions, [last], "{version}");
        assert_eq!(stanzas[0].matches("<item ").count(), 2, "{version}");
    }
}

#[test]
fn a_roster_with_a_legacy_counter_version_is_sent_in_full_once() {
    use futures_util::FutureExt;
    use rookery_storage::{RosterStore, RosterUpdate, RosterWrite, WriteFencingToken};
    let mut server = TestServer::new(&["juliet", "romeo"]);
    for (account, name) in [("juliet", "nurse"), ("romeo", "tybalt")] {
        let item = rookery_storage::RosterItem {
            listed: true,
            changed: 1,
            ..super::super::contacts::roster::blank(bare(&format!("{name}@example.com")))
        };
        let update = RosterUpdate {
            account: bare(&format!("{account}@example.com")),
            version: 1,
            floor: 0,
            writes: vec![RosterWrite::Put(item)],
        };
        let updated = server
            .store
            .update_roster(update, WriteFencingToken::NONE)
            .now_or_never();
        assert_eq!(updated, Some(Ok(true)));
    }
    server.connect(JULIET);
    server.connect("romeo@example.com/orchard");
    server.send(JULIET, &get(" ver='1'"));
    let (juliets, stanzas) = received(&mut server, JULIET);
    assert_eq!(stanzas[0].matches("<item ").count(), 1);
    server.send(JULIET, &get(&format!(" ver='{}'", juliets[0])));
    assert_eq!(server.received(JULIET), [result("g")]);
    server.send("romeo@example.com/orchard", &get(" ver='1'"));
    let (romeos, _) = received(&mut server, "romeo@example.com/orchard");
    assert_ne!(juliets, romeos);
    assert!(change(&mut server, "<item jid='a@example.com'/>") != juliets[0]);
    server.send(JULIET, &get(&format!(" ver='{}'", juliets[0])));
    let (_, stanzas) = received(&mut server, JULIET);
    assert_eq!(stanzas[0].matches("<item ").count(), 2);
}

#[test]
fn a_version_older_than_the_oldest_tombstone_gets_the_whole_roster() {
    let mut server = server();
    server.send(JULIET, &get(""));
    for name in 0..200 {
        change(
            &mut server,
            &format!("<item jid='keep-{name}@example.com'/>"),
        );
    }
    let removals = (0..101).map(|name| {
        change(
            &mut server,
            &format!("<item jid='gone-{name}@example.com'/>"),
        );
        let item = format!("<item jid='gone-{name}@example.com' subscription='remove'/>");
        change(&mut server, &item)
    });
    let removals: Vec<u64> = removals.collect();
    server.send(JULIET, &get(&format!(" ver='{}'", removals[0])));
    assert_eq!(
        server.received(JULIET).len(),
        1,
        "the first removal is forgotten"
    );
    server.send(JULIET, &get(&format!(" ver='{}'", removals[1])));
    assert_eq!(server.received(JULIET).len(), 100, "the others are not");
}

#[test]
fn a_store_failure_leaves_the_roster_unchanged() {
    let mut server = server();
    server.send(JULIET, &get(""));
    server.clear_received();
    server.fail_store(true);
    server.send(JULIET, &set("<item jid='nurse@example.com'/>"));
    let received = server.received(JULIET);
    assert_eq!(received.len(), 1, "no push: {received:?}");
    assert!(
        received[0].contains("<error type='wait'><resource-constraint "),
        "{received:?}"
    );
    server.fail_store(false);
    server.send(JULIET, &get(""));
    assert!(!server.received(JULIET)[0].contains("<item "));
}

//! Messages are appended to the logs of both parties before delivery (XEP-0313 §6.1, XEP-0359).

use futures_util::FutureExt;
use rookery_delivery::SessionDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{StanzaDedupId, ns};
use rookery_storage::message_log::{
    ArchivePageQuery, ArchivePageResult, MessageLog, MessageLogPagingExt as _, MessageRow,
    MessageStoragePurpose,
};

use super::super::AccountInput;
use super::server::{TestServer, bare, jid, parse, write};

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";
const CHAMBER: &str = "juliet@example.com/chamber";

fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server
}

fn chat(to: &str, body: &str) -> String {
    format!("<message to='{to}' type='chat' id='{body}'><body>{body}</body></message>")
}

/// The contents of an account's archive.
fn archive(server: &TestServer, account: &str) -> Vec<MessageRow> {
    let query = ArchivePageQuery {
        limit: 1000,
        ..ArchivePageQuery::default()
    };
    let account = bare(account);
    let page = server.log.page(&account, query).now_or_never().unwrap();
    match page.unwrap() {
        ArchivePageResult::Page(page) => page.rows,
        ArchivePageResult::NoSuchRow(_) => panic!("no row was named"),
    }
}

/// The `<stanza-id/>` (XEP-0359) that the entity `by` added to the delivered stanza.
fn id(delivery: &SessionDelivery, by: &str) -> Option<String> {
    let children = delivery.stanza.children().unwrap().into_iter();
    let ids = children.filter_map(|child| StanzaId::parse(&child).ok());
    let mut its = ids.filter(|id| id.by.as_str() == by);
    let id = its.next().map(|id| id.id.to_string());
    assert!(its.next().is_none(), "one id");
    id
}

fn messages(server: &mut TestServer, client: &str) -> Vec<SessionDelivery> {
    let deliveries = server.deliveries(client).into_iter();
    let message = |delivery: &SessionDelivery| write(&delivery.stanza).starts_with("<message");
    deliveries.filter(message).collect()
}

#[test]
fn both_archives_get_a_row_with_the_same_ingress_id_and_the_peer_jid_by_xep0313_s6_1() {
    let mut server = server();
    server.login(JULIET);
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    let (sent, received) = (
        archive(&server, "romeo@example.com"),
        archive(&server, "juliet@example.com"),
    );
    let ([sent], [received]) = (&sent[..], &received[..]) else {
        panic!("a row each")
    };
    assert_eq!(sent.ingress, received.ingress);
    assert_eq!(sent.with.as_str(), "juliet@example.com");
    assert_eq!(received.with.as_str(), ROMEO);
    assert_eq!(sent.purpose, MessageStoragePurpose::Archive);
    assert_eq!(
        received.purpose,
        MessageStoragePurpose::Both(vec!["balcony".to_owned()])
    );
}

#[test]
fn a_message_carries_its_row_id_and_forged_stanza_ids_are_removed_by_xep0359_s3() {
    let mut server = server();
    server.login(JULIET);
    let forged = |by: &str| format!("<stanza-id xmlns='urn:xmpp:sid:0' id='1' by='{by}'/>");
    server.send(
        ROMEO,
        &format!(
            "<message to='juliet@example.com' type='chat'><body>b</body>{}{}</message>",
            forged("juliet@example.com"),
            forged("romeo@example.com")
        ),
    );
    let [message] = &messages(&mut server, JULIET)[..] else {
        panic!("one message")
    };
    let [row] = &archive(&server, "juliet@example.com")[..] else {
        panic!("one row")
    };
    assert_eq!(message.recovery.row(), Some(row.id));
    assert_eq!(id(message, "juliet@example.com"), Some(row.id.to_string()));
    assert_eq!(id(message, "romeo@example.com"), None, "forged id removed");
}

#[test]
fn an_unconfirmed_message_is_redelivered_with_the_same_id_and_a_delay() {
    let mut server = server();
    server.login(JULIET);
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    let first = messages(&mut server, JULIET);
    // The crash drops Juliet's account from memory, with all its session state.
    server.crash("juliet@example.com");
    server.login_and_keep(JULIET);
    let again = messages(&mut server, JULIET);
    let by = "juliet@example.com";
    assert_eq!(id(&first[0], by), id(&again[0], by));
    assert_eq!(again.len(), 1);
    assert!(again[0].stanza.has("delay", ns::DELAY));
    server.confirm(
        JULIET,
        again.iter().filter_map(|d| d.recovery.row()).collect(),
    );
    server.crash("juliet@example.com");
    server.login_and_keep(JULIET);
    assert_eq!(messages(&mut server, JULIET).len(), 0, "no redelivery");
}

#[test]
fn one_of_several_resources_confirms_for_all() {
    let mut server = server();
    server.login(JULIET);
    server.login(CHAMBER);
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    let (one, other) = (
        messages(&mut server, JULIET),
        messages(&mut server, CHAMBER),
    );
    assert_eq!((one.len(), other.len()), (1, 1));
    server.confirm(CHAMBER, vec![other[0].recovery.row().unwrap()]);
    assert_eq!(server.owed("juliet@example.com").len(), 0);
    server.disconnect(JULIET, one);
    assert_eq!(messages(&mut server, CHAMBER).len(), 0, "already confirmed");
}

#[test]
fn a_returned_message_is_not_redelivered_to_a_resource_that_has_it() {
    let mut server = server();
    server.login(JULIET);
    server.login(CHAMBER);
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    let one = messages(&mut server, JULIET);
    server.disconnect(JULIET, one);
    assert_eq!(messages(&mut server, CHAMBER).len(), 1);
    server.disconnect(CHAMBER, vec![]);
    assert_eq!(server.owed("juliet@example.com").len(), 1);
}

#[test]
fn a_message_is_bounced_if_the_senders_append_fails() {
    let mut server = server();
    server.login(JULIET);
    server.fail_store(true);
    server.send(ROMEO, &chat(JULIET, "1"));
    server.fail_store(false);
    let error = &server.received(ROMEO)[0];
    assert!(error.contains("<resource-constraint "), "{error}");
    assert_eq!(messages(&mut server, JULIET).len(), 0);
}

#[test]
fn a_message_is_delivered_even_if_the_senders_archive_is_full() {
    let mut server = server();
    server.login(JULIET);
    server.full = Some(bare("romeo@example.com"));
    server.send(ROMEO, &chat(JULIET, "1"));
    assert_eq!(server.received(ROMEO).len(), 0, "no error");
    assert_eq!(messages(&mut server, JULIET).len(), 1);
    assert_eq!(server.uncopied, 1);
    // If the recipient's log is full, the message is bounced once.
    server.full = Some(bare("juliet@example.com"));
    server.send(ROMEO, &chat(JULIET, "2"));
    assert_eq!(server.received(ROMEO).len(), 1);
    assert_eq!(messages(&mut server, JULIET).len(), 0);
}

#[test]
fn a_message_to_oneself_has_one_row() {
    let mut server = server();
    server.send(ROMEO, &chat("romeo@example.com", "1"));
    assert_eq!(archive(&server, "romeo@example.com").len(), 1);
    assert_eq!(messages(&mut server, ROMEO).len(), 1);
}

#[test]
fn a_no_store_message_is_not_logged_by_xep0334_s4_2() {
    let mut server = server();
    server.login(JULIET);
    server.send(
        ROMEO,
        "<message to='juliet@example.com' type='chat'><body>b</body><no-store xmlns='urn:xmpp:hints'/></message>",
    );
    assert_eq!(archive(&server, "romeo@example.com").len(), 0);
    assert_eq!(server.owed("juliet@example.com").len(), 0);
    let [message] = &messages(&mut server, JULIET)[..] else {
        panic!("one message")
    };
    assert_eq!(id(message, "juliet@example.com"), None);
}

#[test]
fn new_messages_queue_behind_the_backlog_but_reach_other_resources_at_once() {
    let mut server = server();
    for body in 0..100 {
        server.send(ROMEO, &chat("juliet@example.com", &body.to_string()));
    }
    server.login_and_keep(JULIET);
    server.login_and_keep(CHAMBER);
    server.send(ROMEO, &chat("juliet@example.com", "new"));
    let got = messages(&mut server, JULIET);
    assert_eq!(got.len(), 64, "a page");
    let other = messages(&mut server, CHAMBER);
    assert_eq!(other.len(), 1);
    let rows = |got: &[SessionDelivery]| got.iter().filter_map(|d| d.recovery.row()).collect();
    server.confirm(CHAMBER, rows(&other));
    assert_eq!(
        server.owed("juliet@example.com").len(),
        101,
        "still in the balcony's backlog"
    );
    server.confirm(JULIET, rows(&got));
    let rest = messages(&mut server, JULIET);
    assert_eq!(rest.len(), 37);
    assert!(write(&rest[36].stanza).contains("<body>new</body>"));
    server.confirm(JULIET, rows(&rest));
    assert_eq!(server.owed("juliet@example.com").len(), 0);
}

#[test]
fn a_backlog_takeover_skips_messages_that_the_resource_already_has() {
    for has_it in [true, false] {
        let mut server = server();
        for body in 0..100 {
            server.send(ROMEO, &chat("juliet@example.com", &body.to_string()));
        }
        server.login_and_keep(JULIET);
        server.login_and_keep(CHAMBER);
        server.send(ROMEO, &chat("juliet@example.com", "new"));
        let [new] = &messages(&mut server, CHAMBER)[..] else {
            panic!("one message")
        };
        let row = new.recovery.row().unwrap();
        if has_it {
            server.confirm(CHAMBER, vec![row]);
        }
        let page = messages(&mut server, JULIET);
        server.disconnect(JULIET, page);
        let mut count = 0;
        loop {
            let page = messages(&mut server, CHAMBER);
            if page.is_empty() {
                break;
            }
            let rows: Vec<_> = page.iter().filter_map(|one| one.recovery.row()).collect();
            assert!(!rows.contains(&row), "delivered twice");
            count += rows.len();
            server.confirm(CHAMBER, rows);
        }
        assert_eq!(count, 100);
        let left = usize::from(!has_it);
        assert_eq!(server.owed("juliet@example.com").len(), left);
    }
}

#[test]
fn messages_returned_by_a_replaced_session_precede_newer_ones_by_rfc6120_s10_1() {
    let mut server = server();
    server.connect(CHAMBER);
    server.send(CHAMBER, "<presence/>");
    server.connect(JULIET);
    server.send(JULIET, "<presence><priority>5</priority></presence>");
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    let had = messages(&mut server, JULIET);
    assert_eq!(had.len(), 1);
    server.bind("juliet@example.com", Some("balcony"));
    server.send(ROMEO, &chat("juliet@example.com", "2"));
    assert_eq!(
        messages(&mut server, CHAMBER).len(),
        0,
        "not before the first"
    );
    server.disconnect(JULIET, had);
    let got = messages(&mut server, CHAMBER);
    assert_eq!(got.len(), 2);
    assert!(write(&got[0].stanza).contains("<body>1</body>"));
}

#[test]
fn a_confirmed_message_is_not_redelivered_if_persisting_the_confirmation_fails() {
    let mut server = server();
    server.login(JULIET);
    server.send(ROMEO, &chat("juliet@example.com", "1"));
    server.send(ROMEO, &chat("juliet@example.com", "2"));
    let got = messages(&mut server, JULIET);
    let rows: Vec<_> = got.iter().filter_map(|one| one.recovery.row()).collect();
    let juliet = bare("juliet@example.com");
    let account = &mut server.accounts.get_mut(&juliet).unwrap().account;
    account.confirmations_failed(vec![rows[0]]);
    assert_eq!(
        account.unpersisted_confirmations(),
        [rows[0]],
        "to be retried"
    );
    server.disconnect(JULIET, vec![got[1].clone()]);
    server.login_and_keep(JULIET);
    let again = messages(&mut server, JULIET);
    assert_eq!(again.len(), 1);
    assert_eq!(again[0].recovery.row(), Some(rows[1]));
    let account = &mut server.accounts.get_mut(&juliet).unwrap().account;
    account.confirmations_persisted(&rows);
    assert!(!account.has_unpersisted_confirmations());
}

#[test]
fn without_archive_or_acks_a_message_is_logged_only_when_the_recipient_is_offline() {
    for promised in [true, false] {
        let mut server = TestServer::new(&["romeo", "juliet"]).without_archives();
        server.login(ROMEO);
        server.promised = promised;
        server.login(JULIET);
        server.send(ROMEO, &chat(JULIET, "1"));
        let [got] = &messages(&mut server, JULIET)[..] else {
            panic!("one message")
        };
        assert_eq!(got.recovery.row().is_some(), promised);
        let returned = vec![got.clone()];
        server.disconnect(JULIET, returned);
        let juliet = bare("juliet@example.com");
        let tail = server.log.tail(&juliet).now_or_never().unwrap().unwrap();
        assert_eq!(tail.owed, 1, "the returned message is owed");
        server.send(ROMEO, &chat("juliet@example.com", "2"));
        server.connect(JULIET);
        server.send(JULIET, "<presence/>");
        assert_eq!(messages(&mut server, JULIET).len(), 2);
    }
}

#[test]
fn unarchived_messages_keep_their_order_and_get_no_stanza_id_by_xep0313_s3_5() {
    let mut server = server();
    server.promised = false;
    server.login(JULIET);
    for number in 0..4 {
        let hint = match number % 2 {
            0 => "",
            _ => "<no-permanent-store xmlns='urn:xmpp:hints'/>",
        };
        let message = format!(
            "<message to='{JULIET}' type='chat' id='{number}'><body>b</body>{hint}</message>"
        );
        server.send(ROMEO, &message);
    }
    let returned = messages(&mut server, JULIET);
    server.disconnect(JULIET, returned);
    server.login_and_keep(CHAMBER);
    let again = messages(&mut server, CHAMBER);
    let ids = again.iter().map(|it| it.stanza.id.as_deref().unwrap());
    assert_eq!(ids.collect::<Vec<_>>(), ["0", "1", "2", "3"]);
    let known = again
        .iter()
        .map(|it| id(it, "juliet@example.com").is_some());
    assert_eq!(known.collect::<Vec<_>>(), [true, false, true, false]);
    let delays = again
        .iter()
        .map(|it| write(&it.stanza).matches("<delay ").count());
    assert_eq!(delays.collect::<Vec<_>>(), [1; 4]);
}

#[test]
fn a_no_store_message_to_an_offline_user_bounces_only_to_subscribers() {
    let hint = "<no-store xmlns='urn:xmpp:hints'/>";
    let message =
        format!("<message to='juliet@example.com' type='chat'><body>b</body>{hint}</message>");
    let mut server = server();
    server.send(ROMEO, &message);
    assert_eq!(server.received(ROMEO).len(), 0, "a stranger learns nothing");
    server.login(JULIET);
    server.befriend(ROMEO, JULIET);
    server.disconnect(JULIET, vec![]);
    server.clear_received();
    server.send(ROMEO, &message);
    let error = &server.received(ROMEO)[0];
    assert!(error.contains("<service-unavailable "), "{error}");
    let typing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    server.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'>{typing}{hint}</message>"),
    );
    assert_eq!(server.received(ROMEO).len(), 0);
}

#[test]
fn fenced_appends_are_retried_exactly_once_by_the_next_home() {
    let mut server = server();
    server.login(JULIET);
    server.fence("romeo@example.com");
    server.fence("juliet@example.com");
    server.send_at_once(
        ROMEO,
        &[
            &chat("juliet@example.com", "1"),
            &chat("juliet@example.com", "2"),
        ],
    );
    let received = messages(&mut server, JULIET);
    let bodies = |rows: &[MessageRow]| {
        let has = |row: &MessageRow, body: &str| write_row(row).contains(&format!("<body>{body}<"));
        let bodies = rows.iter().map(|row| (has(row, "1"), has(row, "2")));
        bodies.collect::<Vec<_>>()
    };
    let once = [(true, false), (false, true)];
    assert_eq!(bodies(&archive(&server, "romeo@example.com")), once);
    assert_eq!(bodies(&archive(&server, "juliet@example.com")), once);
    assert_eq!(received.len(), 2);
}

#[test]
fn no_stanza_overtakes_a_fenced_message() {
    let mut server = server();
    server.login(JULIET);
    server.clear_received();
    server.fence("romeo@example.com");
    let typing = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    server.send_at_once(
        ROMEO,
        &[
            &chat(JULIET, "1"),
            &format!("<message to='{JULIET}' type='chat'>{typing}</message>"),
            &format!("<presence to='{JULIET}'/>"),
        ],
    );
    let received = server.received(JULIET);
    let at = |part: &str| received.iter().position(|it| it.contains(part));
    let order = ["<body>1<", "composing", "<presence"].map(at);
    assert_eq!(order, [Some(0), Some(1), Some(2)], "{received:?}");
}

/// A client's stanzas and inbound ones take different routes to the next home, and are ordered only within each.
#[test]
fn a_fenced_message_to_the_own_account_is_retried_as_the_clients_stanza() {
    for to in ["", "to='romeo@example.com'", &format!("to='{ROMEO}'")] {
        let mut server = server();
        server.clear_received();
        server.fence("romeo@example.com");
        server.send_at_once(
            ROMEO,
            &[&format!(
                "<message type='chat' {to}><body>note</body></message>"
            )],
        );
        // Only a client's stanza counts as accepted.
        assert_eq!(server.ledger.accepted, 2, "{to}");
        assert_eq!(messages(&mut server, ROMEO).len(), 1);
        assert_eq!(archive(&server, "romeo@example.com").len(), 1);
    }
}

fn write_row(row: &MessageRow) -> String {
    String::from_utf8(row.payload.to_vec()).unwrap()
}

#[test]
fn a_duplicate_from_another_node_is_dropped_within_the_deduplication_window() {
    for promised in [true, false] {
        let mut server = server();
        server.promised = promised;
        server.login(JULIET);
        let message = parse(&chat(JULIET, "1")).with_from(jid("nurse@capulet.example"));
        let ingress = StanzaDedupId::of_content(7, 0);
        for heard in [1, 0, 1] {
            if server.ledger.accepted == 2 {
                server.now += 600_000;
            }
            server.ledger.accepted += 1;
            let again = AccountInput::Received(message.clone(), Some(ingress));
            server.input(&bare("juliet@example.com"), again);
            assert_eq!(messages(&mut server, JULIET).len(), heard);
        }
        assert_eq!(archive(&server, "juliet@example.com").len(), 2);
    }
}

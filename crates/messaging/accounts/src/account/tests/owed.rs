//! Offline messages (XEP-0160).

use futures_util::FutureExt;
use rookery_delivery::SessionDelivery;
use rookery_stanza::StoredMessageId;
use rookery_storage::message_log::{ArchivePageQuery, ArchivePageResult, MessageLogPagingExt as _};

use super::server::{TestServer, bare, write};
use crate::config::RouterConfig;

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

pub(super) fn server() -> TestServer {
    let mut server = TestServer::new(&["romeo", "juliet"]);
    server.login(ROMEO);
    server
}

pub(super) fn send(server: &mut TestServer, body: usize) {
    server.send(ROMEO, &format!(
        "<message to='juliet@example.com' type='chat' id='m{body}'><body>{body}</body></message>"
    ));
}

/// Sends Juliet a chat message with a `<no-store/>` hint (XEP-0334), which keeps it out of the message log.
fn send_unlogged(server: &mut TestServer, body: usize) {
    let hint = "<no-store xmlns='urn:xmpp:hints'/>";
    server.send(ROMEO, &format!(
        "<message to='juliet@example.com' type='chat' id='m{body}'><body>{body}</body>{hint}</message>"
    ));
}

pub(super) fn owed_count(server: &TestServer) -> usize {
    server.owed("juliet@example.com").len()
}

/// The message log ids of those deliveries that are stored messages.
pub(super) fn rows(deliveries: &[SessionDelivery]) -> Vec<StoredMessageId> {
    let rows = deliveries
        .iter()
        .filter_map(|delivery| delivery.recovery.row());
    rows.collect()
}

/// The bodies of the delivered messages, parsed as numbers.
pub(super) fn numbers(deliveries: &[SessionDelivery]) -> Vec<usize> {
    let body = |delivery: &SessionDelivery| {
        let xml = write(&delivery.stanza);
        let (_, after) = xml.split_once("<body>")?;
        after.split_once("</body>")?.0.parse().ok()
    };
    deliveries.iter().filter_map(body).collect()
}

#[test]
fn offline_messages_are_delivered_with_a_delay_stamp() {
    let mut server = server();
    server.now = 1_031_699_305_000;
    send(&mut server, 1);
    server.now += 1_000_000;
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let received = server.received(JULIET);
    assert_eq!(
        received.last().unwrap(),
        &format!(
            "<message from='{ROMEO}' to='juliet@example.com' id='m1' type='chat'><body>1</body>\
         <delay xmlns='urn:xmpp:delay' from='example.com' stamp='2002-09-10T23:08:25Z'/></message>"
        )
    );
}

#[test]
fn the_log_is_read_at_login_only_if_there_are_offline_messages() {
    let mut server = server();
    server.login(JULIET);
    assert_eq!(server.reads, 0);
    server.disconnect(JULIET, Vec::new());
    server.unload("juliet@example.com");
    send(&mut server, 1);
    server.unload("juliet@example.com");
    server.login(JULIET);
    assert!(server.reads > 0);
}

#[test]
fn offline_messages_wait_for_a_non_negative_priority() {
    let mut server = server();
    send(&mut server, 1);
    server.connect(JULIET);
    server.send(JULIET, "<presence><priority>-1</priority></presence>");
    assert!(numbers(&server.deliveries(JULIET)).is_empty());
    server.send(JULIET, "<presence><priority>0</priority></presence>");
    assert_eq!(numbers(&server.deliveries(JULIET)), [1]);
}

#[test]
fn offline_messages_are_removed_only_when_confirmed() {
    let mut server = server();
    send(&mut server, 1);
    send(&mut server, 2);
    server.login(JULIET);
    assert_eq!(owed_count(&server), 2);
    server.disconnect(JULIET, vec![]);
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let deliveries = server.deliveries(JULIET);
    assert_eq!(numbers(&deliveries), [1, 2], "again");
    let [first, second] = rows(&deliveries)[..] else {
        panic!("two rows")
    };
    server.confirm(JULIET, vec![first]);
    assert_eq!(owed_count(&server), 1);
    server.confirm(JULIET, vec![second]);
    assert_eq!(owed_count(&server), 0);
}

#[test]
fn a_long_backlog_is_delivered_in_pages_and_new_messages_do_not_overtake_it() {
    let mut server = server();
    for body in 0..150 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let mut got = Vec::new();
    for round in 0.. {
        let deliveries = server.deliveries(JULIET);
        got.extend(numbers(&deliveries));
        let rows = rows(&deliveries);
        if rows.is_empty() {
            break;
        }
        if round < 2 {
            send(&mut server, 150 + 2 * round);
            send_unlogged(&mut server, 151 + 2 * round);
        }
        server.confirm(JULIET, rows);
    }
    assert_eq!(got, (0..154).collect::<Vec<_>>());
    assert_eq!(owed_count(&server), 0);
    send(&mut server, 154);
    let straight = server.deliveries(JULIET);
    assert_eq!(numbers(&straight), [154], "delivered directly");
    assert!(!write(&straight[0].stanza).contains("<delay "));
}

#[test]
fn unlogged_messages_behind_a_backlog_are_flushed_in_order_at_their_limit() {
    let mut server = server();
    for body in 0..100 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let page = numbers(&server.deliveries(JULIET));
    assert_eq!(page, (0..64).collect::<Vec<_>>());
    for body in 100..1100 {
        send_unlogged(&mut server, body);
    }
    assert!(server.deliveries(JULIET).is_empty());
    send_unlogged(&mut server, 1100);
    let unlogged = numbers(&server.deliveries(JULIET));
    assert_eq!(unlogged, (100..=1100).collect::<Vec<_>>());
}

#[test]
fn groupchat_messages_bypass_the_offline_backlog() {
    let mut server = server();
    for body in 0..100 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    server.deliveries(JULIET);
    let said = format!("<message to='{JULIET}' type='groupchat'><body>100</body></message>");
    server.send(ROMEO, &said);
    assert_eq!(numbers(&server.deliveries(JULIET)), [100]);
}

#[test]
fn errors_bypass_the_offline_backlog() {
    let mut server = server();
    for body in 0..100 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    server.deliveries(JULIET);
    let lost = "<message to='nobody@example.com' type='chat'><body>?</body></message>";
    server.send(JULIET, lost);
    let received = server.received(JULIET);
    assert!(
        received.len() == 1 && received[0].contains("type='error'"),
        "{received:?}"
    );
}

#[test]
fn a_confirmed_message_is_not_redelivered_when_another_resource_returns_it() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut server = server();
    for body in 0..100 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let first = server.deliveries(JULIET);
    server.login(CHAMBER);
    send(&mut server, 100);
    let straight = server.deliveries(CHAMBER);
    assert_eq!(numbers(&straight), [100]);
    server.confirm(CHAMBER, rows(&straight));
    server.confirm(JULIET, rows(&first));
    let second = server.deliveries(JULIET);
    assert_eq!(numbers(&second), (64..101).collect::<Vec<_>>());
    server.disconnect(JULIET, second);
    let again = numbers(&server.deliveries(CHAMBER));
    assert_eq!(again, (64..100).collect::<Vec<_>>());
}

#[test]
fn another_resource_gets_the_backlog_when_the_first_disconnects() {
    let mut server = server();
    send(&mut server, 1);
    server.login(JULIET);
    server.login("juliet@example.com/chamber");
    server.disconnect(JULIET, vec![]);
    assert_eq!(
        numbers(&server.deliveries("juliet@example.com/chamber")),
        [1]
    );
}

#[test]
fn a_lost_connection_does_not_reorder_the_backlog_s10_1() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    const GARDEN: &str = "juliet@example.com/garden";
    for (next, home_moves) in [
        (JULIET, false),
        (JULIET, true),
        (GARDEN, false),
        (CHAMBER, false),
    ] {
        let mut server = server();
        (0..100).for_each(|body| send(&mut server, body));
        server.connect(JULIET);
        server.send(JULIET, "<presence/>");
        let first = server.deliveries(JULIET);
        server.login(CHAMBER);
        send(&mut server, 100);
        server.detach(JULIET, Vec::new());
        if home_moves {
            server.move_home("juliet@example.com");
        }
        assert_eq!(numbers(&server.deliveries(CHAMBER)), [100]);
        let expected = match next {
            JULIET => {
                server.resume(JULIET);
                server.confirm(JULIET, rows(&first));
                64..101
            }
            GARDEN => {
                server.connect(GARDEN);
                server.send(GARDEN, "<presence/>");
                0..64
            }
            _ => {
                server.disconnect(JULIET, first);
                0..64
            }
        };
        let got = numbers(&server.deliveries(next));
        assert_eq!(got, expected.collect::<Vec<_>>(), "{next}");
    }
}

#[test]
fn returned_messages_reach_another_resource_in_order_s10_1() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut server = server();
    server.login(JULIET);
    server.login(CHAMBER);
    for (body, hint) in [(1, ""), (2, "<no-store xmlns='urn:xmpp:hints'/>"), (3, "")] {
        server.send(
            ROMEO,
            &format!("<message to='{JULIET}' type='chat'><body>{body}</body>{hint}</message>"),
        );
    }
    let returned = server.deliveries(JULIET);
    assert_eq!(numbers(&returned), [1, 2, 3]);
    server.disconnect(JULIET, returned);
    assert_eq!(numbers(&server.deliveries(CHAMBER)), [1, 2, 3]);
}

#[test]
fn standalone_chat_states_are_not_stored_offline() {
    let mut server = server();
    let state = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    server.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'>{state}</message>"),
    );
    server.send(
        ROMEO,
        &format!(
            "<message to='juliet@example.com' type='chat'>{state}<thread>t</thread></message>"
        ),
    );
    assert_eq!(owed_count(&server), 0);
    server.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'>{state}<body>b</body></message>"),
    );
    assert_eq!(owed_count(&server), 1);
}

#[test]
fn a_message_beyond_the_offline_count_limit_is_bounced_by_step_3() {
    let config = RouterConfig {
        offline_messages: 1,
        ..RouterConfig::default()
    };
    let mut server = TestServer::with(&["romeo", "juliet"], config).without_archives();
    server.login(ROMEO);
    send(&mut server, 1);
    assert!(server.received(ROMEO).is_empty());
    send(&mut server, 2);
    let received = server.received(ROMEO);
    assert!(
        received[0].contains("<service-unavailable ")
            && received[0].contains("offline storage is full"),
        "{received:?}"
    );
}

#[test]
fn archived_messages_beyond_the_offline_limits_are_delivered() {
    let config = RouterConfig {
        offline_messages: 2,
        offline_bytes: 500,
        ..RouterConfig::default()
    };
    let mut server = TestServer::with(&["romeo", "juliet"], config);
    server.login(ROMEO);
    let long = "x".repeat(500);
    server.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'><body>{long}</body></message>"),
    );
    (1..5).for_each(|body| send(&mut server, body));
    assert!(server.received(ROMEO).is_empty());
    assert_eq!(owed_count(&server), 5);
    let all = ArchivePageQuery {
        limit: 10,
        ..ArchivePageQuery::default()
    };
    let juliet = bare("juliet@example.com");
    let archive = server.log.page(&juliet, all);
    let Ok(ArchivePageResult::Page(page)) = archive.now_or_never().unwrap() else {
        panic!("there is a page");
    };
    assert_eq!(page.rows.len(), 5);
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    assert_eq!(numbers(&server.deliveries(JULIET)), [1, 2, 3, 4]);
    send(&mut server, 5);
    assert_eq!(numbers(&server.deliveries(JULIET)), [5]);
}

#[test]
fn each_sender_has_its_own_allowance_also_after_a_reload() {
    let config = RouterConfig {
        offline_messages: 1,
        ..RouterConfig::default()
    };
    let mut server = TestServer::with(&["romeo", "juliet", "nurse"], config).without_archives();
    let nurse = "nurse@example.com/house";
    server.login(ROMEO);
    server.login(nurse);
    send(&mut server, 1);
    server.crash("juliet@example.com");
    send(&mut server, 2);
    assert!(server.received(ROMEO)[0].contains("<service-unavailable "));
    server.send(
        nurse,
        "<message to='juliet@example.com' type='chat'><body>3</body></message>",
    );
    server.login_and_keep(JULIET);
    assert_eq!(numbers(&server.deliveries(JULIET)), [1, 3]);
}

#[test]
fn a_message_beyond_the_offline_byte_limit_is_bounced_by_step_3() {
    let config = RouterConfig {
        offline_bytes: 300,
        ..RouterConfig::default()
    };
    let mut server = TestServer::with(&["romeo", "juliet"], config).without_archives();
    server.login(ROMEO);
    send(&mut server, 1);
    assert!(server.received(ROMEO).is_empty());
    let body = "x".repeat(300);
    server.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'><body>{body}</body></message>"),
    );
    let received = server.received(ROMEO);
    assert!(
        received[0].contains("<service-unavailable "),
        "{received:?}"
    );
}

#[test]
fn a_store_failure_bounces_the_message() {
    let mut server = server();
    send(&mut server, 1);
    server.fail_store(true);
    send(&mut server, 2);
    let received = server.received(ROMEO);
    assert!(
        received[0].contains("<error type='wait'><resource-constraint "),
        "{received:?}"
    );
}

#[test]
fn a_redelivered_message_gets_only_one_delay_element() {
    let mut server = server();
    server.login(JULIET);
    send(&mut server, 1);
    let undelivered = server.deliveries(JULIET);
    server.disconnect(JULIET, undelivered);
    server.login("juliet@example.com/chamber");
    server.disconnect("juliet@example.com/chamber", vec![]);
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let received = server.received(JULIET);
    assert_eq!(
        received.last().unwrap().matches("<delay ").count(),
        1,
        "{received:?}"
    );
}

#[test]
fn a_message_with_the_maximum_number_of_attributes_is_stored_and_delivered() {
    let mut server = server();
    let attributes: Vec<_> = (0..62).map(|at| format!("a{at}=''")).collect();
    let attributes = attributes.join(" ");
    server.send(
        ROMEO,
        &format!(
            "<message to='juliet@example.com' type='chat' {attributes}><body>1</body></message>"
        ),
    );
    assert_eq!(owed_count(&server), 1);
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    assert_eq!(numbers(&server.deliveries(JULIET)), [1]);
}

#[test]
fn the_backlog_moves_to_another_resource_when_priority_turns_negative() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut server = server();
    for body in 0..100 {
        send(&mut server, body);
    }
    server.connect(JULIET);
    server.send(JULIET, "<presence/>");
    let page = server.deliveries(JULIET);
    server.login(CHAMBER);
    server.send(JULIET, "<presence><priority>-1</priority></presence>");
    server.confirm(JULIET, rows(&page));
    let rest = numbers(&server.deliveries(CHAMBER));
    assert_eq!(
        [numbers(&page), rest].concat(),
        (0..100).collect::<Vec<_>>()
    );
}

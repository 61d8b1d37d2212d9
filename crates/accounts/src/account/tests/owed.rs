//! Messages for an account that is away (XEP-0160).

use futures_util::FutureExt;
use rookery_delivery::Delivery;
use rookery_stanza::RowId;
use rookery_storage::message_log::{LogReads as _, PageQuery, PageResult};

use super::world::{TestServer, bare, write};
use crate::config::Config;

const ROMEO: &str = "romeo@example.com/orchard";
const JULIET: &str = "juliet@example.com/balcony";

fn world() -> TestServer {
    let mut world = TestServer::new(&["romeo", "juliet"]);
    world.login(ROMEO);
    world
}

fn send(world: &mut TestServer, body: usize) {
    world.send(ROMEO, &format!(
        "<message to='juliet@example.com' type='chat' id='m{body}'><body>{body}</body></message>"
    ));
}

/// Sends a message that is not logged.
fn send_loose(world: &mut TestServer, body: usize) {
    let hint = "<no-store xmlns='urn:xmpp:hints'/>";
    world.send(ROMEO, &format!(
        "<message to='juliet@example.com' type='chat' id='m{body}'><body>{body}</body>{hint}</message>"
    ));
}

fn kept(world: &TestServer) -> usize {
    world.owed("juliet@example.com").len()
}

/// The rows among deliveries.
fn rows(deliveries: &[Delivery]) -> Vec<RowId> {
    let rows = deliveries
        .iter()
        .filter_map(|delivery| delivery.custody.row());
    rows.collect()
}

/// The messages among deliveries, as numbers.
fn numbers(deliveries: &[Delivery]) -> Vec<usize> {
    let body = |delivery: &Delivery| {
        let xml = write(&delivery.stanza);
        let (_, after) = xml.split_once("<body>")?;
        after.split_once("</body>")?.0.parse().ok()
    };
    deliveries.iter().filter_map(body).collect()
}

#[test]
fn kept_messages_are_delivered_with_a_delay_stamp() {
    let mut world = world();
    world.now = 1_031_699_305_000;
    send(&mut world, 1);
    world.now += 1_000_000;
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let received = world.received(JULIET);
    assert_eq!(
        received.last().unwrap(),
        &format!(
            "<message from='{ROMEO}' to='juliet@example.com' id='m1' type='chat'><body>1</body>\
         <delay xmlns='urn:xmpp:delay' from='example.com' stamp='2002-09-10T23:08:25Z'/></message>"
        )
    );
}

#[test]
fn the_store_is_asked_for_kept_messages_only_when_there_are_any() {
    let mut world = world();
    world.login(JULIET);
    assert_eq!(world.reads, 0);
    world.disconnect(JULIET, Vec::new());
    world.let_go("juliet@example.com");
    send(&mut world, 1);
    world.let_go("juliet@example.com");
    world.login(JULIET);
    assert!(world.reads > 0);
}

#[test]
fn kept_messages_wait_for_a_priority_that_is_not_negative() {
    let mut world = world();
    send(&mut world, 1);
    world.connect(JULIET);
    world.send(JULIET, "<presence><priority>-1</priority></presence>");
    assert!(numbers(&world.deliveries(JULIET)).is_empty());
    world.send(JULIET, "<presence><priority>0</priority></presence>");
    assert_eq!(numbers(&world.deliveries(JULIET)), [1]);
}

#[test]
fn kept_messages_are_removed_only_when_they_are_confirmed() {
    let mut world = world();
    send(&mut world, 1);
    send(&mut world, 2);
    world.login(JULIET);
    assert_eq!(kept(&world), 2);
    world.disconnect(JULIET, vec![]);
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let deliveries = world.deliveries(JULIET);
    assert_eq!(numbers(&deliveries), [1, 2], "again");
    let [first, second] = rows(&deliveries)[..] else {
        panic!("two rows")
    };
    world.confirm(JULIET, vec![first]);
    assert_eq!(kept(&world), 1);
    world.confirm(JULIET, vec![second]);
    assert_eq!(kept(&world), 0);
}

#[test]
fn a_long_queue_is_handed_over_page_by_page_and_nothing_overtakes_it() {
    let mut world = world();
    for body in 0..150 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let mut got = Vec::new();
    for round in 0.. {
        let deliveries = world.deliveries(JULIET);
        got.extend(numbers(&deliveries));
        let rows = rows(&deliveries);
        if rows.is_empty() {
            break;
        }
        if round < 2 {
            send(&mut world, 150 + 2 * round);
            send_loose(&mut world, 151 + 2 * round);
        }
        world.confirm(JULIET, rows);
    }
    assert_eq!(got, (0..154).collect::<Vec<_>>());
    assert_eq!(kept(&world), 0);
    send(&mut world, 154);
    let straight = world.deliveries(JULIET);
    assert_eq!(numbers(&straight), [154], "now they go straight to her");
    assert!(!write(&straight[0].stanza).contains("<delay "));
}

#[test]
fn what_is_in_no_log_comes_at_once_and_in_order_when_too_much_of_it_waits() {
    let mut world = world();
    for body in 0..100 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let page = numbers(&world.deliveries(JULIET));
    assert_eq!(page, (0..64).collect::<Vec<_>>());
    for body in 100..1100 {
        send_loose(&mut world, body);
    }
    assert!(world.deliveries(JULIET).is_empty());
    send_loose(&mut world, 1100);
    let unlogged = numbers(&world.deliveries(JULIET));
    assert_eq!(unlogged, (100..=1100).collect::<Vec<_>>());
}

#[test]
fn what_a_room_says_does_not_wait_behind_kept_messages() {
    let mut world = world();
    for body in 0..100 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    world.deliveries(JULIET);
    let said = format!("<message to='{JULIET}' type='groupchat'><body>100</body></message>");
    world.send(ROMEO, &said);
    assert_eq!(numbers(&world.deliveries(JULIET)), [100]);
}

#[test]
fn an_error_does_not_wait_behind_kept_messages() {
    let mut world = world();
    for body in 0..100 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    world.deliveries(JULIET);
    let lost = "<message to='nobody@example.com' type='chat'><body>?</body></message>";
    world.send(JULIET, lost);
    let received = world.received(JULIET);
    assert!(
        received.len() == 1 && received[0].contains("type='error'"),
        "{received:?}"
    );
}

#[test]
fn what_one_resource_has_does_not_come_again_when_another_goes_that_got_it_later() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut world = world();
    for body in 0..100 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let first = world.deliveries(JULIET);
    world.login(CHAMBER);
    send(&mut world, 100);
    let straight = world.deliveries(CHAMBER);
    assert_eq!(numbers(&straight), [100]);
    world.confirm(CHAMBER, rows(&straight));
    world.confirm(JULIET, rows(&first));
    let second = world.deliveries(JULIET);
    assert_eq!(numbers(&second), (64..101).collect::<Vec<_>>());
    world.disconnect(JULIET, second);
    let again = numbers(&world.deliveries(CHAMBER));
    assert_eq!(again, (64..100).collect::<Vec<_>>());
}

#[test]
fn another_resource_takes_over_when_the_first_one_goes() {
    let mut world = world();
    send(&mut world, 1);
    world.login(JULIET);
    world.login("juliet@example.com/chamber");
    world.disconnect(JULIET, vec![]);
    assert_eq!(
        numbers(&world.deliveries("juliet@example.com/chamber")),
        [1]
    );
}

#[test]
fn what_a_resource_returns_comes_to_another_in_the_same_order_s10_1() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut world = world();
    world.login(JULIET);
    world.login(CHAMBER);
    for (body, hint) in [(1, ""), (2, "<no-store xmlns='urn:xmpp:hints'/>"), (3, "")] {
        world.send(
            ROMEO,
            &format!("<message to='{JULIET}' type='chat'><body>{body}</body>{hint}</message>"),
        );
    }
    let returned = world.deliveries(JULIET);
    assert_eq!(numbers(&returned), [1, 2, 3]);
    world.disconnect(JULIET, returned);
    assert_eq!(numbers(&world.deliveries(CHAMBER)), [1, 2, 3]);
}

#[test]
fn chat_states_alone_are_not_kept() {
    let mut world = world();
    let state = "<composing xmlns='http://jabber.org/protocol/chatstates'/>";
    world.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'>{state}</message>"),
    );
    world.send(
        ROMEO,
        &format!(
            "<message to='juliet@example.com' type='chat'>{state}<thread>t</thread></message>"
        ),
    );
    assert_eq!(kept(&world), 0);
    world.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'>{state}<body>b</body></message>"),
    );
    assert_eq!(kept(&world), 1);
}

#[test]
fn a_full_queue_is_told_to_the_sender_by_step_3() {
    let config = Config {
        offline_messages: 1,
        ..Config::default()
    };
    let mut world = TestServer::with(&["romeo", "juliet"], config).without_archives();
    world.login(ROMEO);
    send(&mut world, 1);
    assert!(world.received(ROMEO).is_empty());
    send(&mut world, 2);
    let received = world.received(ROMEO);
    assert!(
        received[0].contains("<service-unavailable ")
            && received[0].contains("offline storage is full"),
        "{received:?}"
    );
}

#[test]
fn what_is_beyond_the_limits_is_in_the_archive_and_no_error() {
    let config = Config {
        offline_messages: 2,
        offline_bytes: 500,
        ..Config::default()
    };
    let mut world = TestServer::with(&["romeo", "juliet"], config);
    world.login(ROMEO);
    let long = "x".repeat(500);
    world.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'><body>{long}</body></message>"),
    );
    (1..5).for_each(|body| send(&mut world, body));
    assert!(world.received(ROMEO).is_empty());
    assert_eq!(world.owed("juliet@example.com").len(), 2);
    let all = PageQuery {
        limit: 10,
        ..PageQuery::default()
    };
    let juliet = bare("juliet@example.com");
    let archive = world.log.page(&juliet, all);
    let Ok(PageResult::Page(page)) = archive.now_or_never().unwrap() else {
        panic!("there is a page");
    };
    assert_eq!(page.rows.len(), 5);
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    assert_eq!(numbers(&world.deliveries(JULIET)), [1, 2]);
    send(&mut world, 5);
    assert_eq!(numbers(&world.deliveries(JULIET)), [5]);
}

#[test]
fn a_queue_that_is_full_by_bytes_is_told_to_the_sender_by_step_3() {
    let config = Config {
        offline_bytes: 300,
        ..Config::default()
    };
    let mut world = TestServer::with(&["romeo", "juliet"], config).without_archives();
    world.login(ROMEO);
    send(&mut world, 1);
    assert!(world.received(ROMEO).is_empty());
    let body = "x".repeat(300);
    world.send(
        ROMEO,
        &format!("<message to='juliet@example.com' type='chat'><body>{body}</body></message>"),
    );
    let received = world.received(ROMEO);
    assert!(
        received[0].contains("<service-unavailable "),
        "{received:?}"
    );
}

#[test]
fn a_store_that_fails_is_told_to_the_sender() {
    let mut world = world();
    send(&mut world, 1);
    world.fail_store(true);
    send(&mut world, 2);
    let received = world.received(ROMEO);
    assert!(
        received[0].contains("<error type='wait'><resource-constraint "),
        "{received:?}"
    );
}

#[test]
fn a_message_with_its_own_delay_note_gets_no_second_one() {
    let mut world = world();
    world.login(JULIET);
    send(&mut world, 1);
    let undelivered = world.deliveries(JULIET);
    world.disconnect(JULIET, undelivered);
    world.login("juliet@example.com/chamber");
    world.disconnect("juliet@example.com/chamber", vec![]);
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let received = world.received(JULIET);
    assert_eq!(
        received.last().unwrap().matches("<delay ").count(),
        1,
        "{received:?}"
    );
}

#[test]
fn a_message_with_as_many_attributes_as_there_may_be_is_kept_and_read() {
    let mut world = world();
    let attributes: Vec<_> = (0..62).map(|at| format!("a{at}=''")).collect();
    let attributes = attributes.join(" ");
    world.send(
        ROMEO,
        &format!(
            "<message to='juliet@example.com' type='chat' {attributes}><body>1</body></message>"
        ),
    );
    assert_eq!(kept(&world), 1);
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    assert_eq!(numbers(&world.deliveries(JULIET)), [1]);
}

#[test]
fn what_a_resource_no_longer_wants_goes_on_to_another() {
    const CHAMBER: &str = "juliet@example.com/chamber";
    let mut world = world();
    for body in 0..100 {
        send(&mut world, body);
    }
    world.connect(JULIET);
    world.send(JULIET, "<presence/>");
    let page = world.deliveries(JULIET);
    world.login(CHAMBER);
    world.send(JULIET, "<presence><priority>-1</priority></presence>");
    world.confirm(JULIET, rows(&page));
    let rest = numbers(&world.deliveries(CHAMBER));
    assert_eq!(
        [numbers(&page), rest].concat(),
        (0..100).collect::<Vec<_>>()
    );
}

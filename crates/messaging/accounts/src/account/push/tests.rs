//! The push rule, the outbox and the badges, without an account.

use prost::Message as _;
use rookery_stanza::Stanza;
use rookery_storage::{AccountRecord, AccountRecordWrite};

use super::*;

const PHONE: u64 = 7;

fn phone(state: DeviceState) -> [Device<'static>; 1] {
    [Device {
        key: PHONE,
        resource: Some("phone"),
        state,
        is_registered: true,
    }]
}

fn row(order: u64) -> StoredMessageId {
    StoredMessageId::from_halves(order, 0)
}

fn message(kind: &str) -> Stanza {
    let xml = format!(
        "<message type='{kind}' from='b@example.com/c' to='a@example.com'><body>hi</body></message>"
    );
    Stanza::parse_trusted(xml.into()).unwrap()
}

fn chat(order: u64) -> Notice {
    Notice::of_message(&message("chat"), Some(row(order))).unwrap()
}

fn said(order: u64) -> Notice {
    Notice::of_room(&message("groupchat"), None)
        .unwrap()
        .at((5, order))
}

/// Applies the rule and sends the notifications, each with its sort key as the id. Returns those keys.
fn notify(push: &mut Push, state: DeviceState, reach: Reach) -> Vec<u64> {
    let due = push.due(&phone(state), |_| reach, 0);
    let send = |it: Due| {
        let order = it.notice.position.unwrap().order;
        push.sent(PHONE, &[&it.notice], Some(request(&order.to_string())), 0);
        order
    };
    due.into_iter().map(send).collect()
}

fn request(id: &str) -> SentRequest {
    SentRequest {
        id: id.into(),
        is_remote: false,
    }
}

fn notified_of(notices: impl IntoIterator<Item = Notice>) -> Push {
    let mut push = Push::default();
    for it in notices {
        push.add(it);
    }
    assert!(!notify(&mut push, DeviceState::Absent, Reach::None).is_empty());
    push
}

fn retries(push: &mut Push, now: u64) -> Vec<u64> {
    let (retries, _) = push.take_retries(now);
    retries
        .iter()
        .map(|(_, it)| it.position.unwrap().order)
        .collect()
}

#[test]
fn an_absent_device_is_notified_once() {
    for notice in [chat, said] {
        let mut push = notified_of([notice(2)]);
        for it in [1, 2, 3] {
            push.add(notice(it));
        }
        assert_eq!(notify(&mut push, DeviceState::Absent, Reach::None), [3]);
    }
}

#[test]
fn a_message_waits_until_a_client_confirms_it_or_all_are_gone() {
    for (state, reach) in [
        (DeviceState::Online, Reach::None),
        (DeviceState::Absent, Reach::Expected),
    ] {
        let mut push = Push::default();
        for it in [1, 2] {
            push.add(chat(it));
        }
        assert!(notify(&mut push, state, reach).is_empty());
        push.confirm(&[row(1)], &[], true, 0);
        assert_eq!(notify(&mut push, DeviceState::Absent, Reach::None), [2]);
    }
}

#[test]
fn chat_states_receipts_and_call_signalling_are_no_notices() {
    for payload in [
        "<composing xmlns='http://jabber.org/protocol/chatstates'/>",
        "<received xmlns='urn:xmpp:receipts' id='1'/>",
        "<proceed xmlns='urn:xmpp:jingle-message:0' id='1'/>",
    ] {
        let xml = format!("<message type='chat' to='a@example.com'>{payload}</message>");
        assert!(
            Notice::of_message(&Stanza::parse_trusted(xml.into()).unwrap(), None).is_none(),
            "{payload}"
        );
    }
}

#[test]
fn an_occupants_message_wakes_only_its_device() {
    for (resource, expected) in [("desktop", 0), ("phone", 1)] {
        let (mut push, mut notice) = (Push::default(), said(1));
        notice.stanza.to = Some(Jid::parse(&format!("a@example.com/{resource}")).unwrap());
        push.add(notice);
        assert_eq!(
            notify(&mut push, DeviceState::Absent, Reach::None).len(),
            expected
        );
    }
}

#[test]
fn a_muted_message_wakes_no_device() {
    let mut push = Push::default();
    push.add(Notice {
        is_muted: true,
        ..said(1)
    });
    assert!(notify(&mut push, DeviceState::Absent, Reach::None).is_empty());
    assert_eq!(push.room_messages(PHONE), 0);
}

#[test]
fn only_the_latest_refused_notification_is_repeated() {
    let mut push = notified_of([chat(1), chat(2)]);
    push.answered("1", false, 0);
    push.answered("2", false, 0);
    assert!(retries(&mut push, 999).is_empty());
    assert_eq!(retries(&mut push, 1000), [2]);
    push.sent(PHONE, &[&chat(2)], Some(request("again")), 1000);
    push.answered("again", true, 1000);
    assert_eq!(push.untaken(), 0);
    assert!(push.take_write(&[PHONE], false, 61_000).is_none());
    assert_eq!(push.deadline(), None);
}

#[test]
fn a_notification_is_given_up_after_an_hour_of_errors_or_two_silences() {
    for (is_refused, attempts, seconds) in [(true, 100..200, 3600..3640), (false, 1..2, 30..35)] {
        let (mut push, mut id, mut sent) = (notified_of([chat(1)]), "1".to_owned(), 0);
        let end = (0..4000).find(|second| {
            if is_refused {
                push.answered(&id, false, second * 1000);
            }
            let (retries, abandoned) = push.take_retries(second * 1000);
            for (device, notice) in retries {
                (id, sent) = (format!("again{second}"), sent + 1);
                push.sent(device, &[&notice], Some(request(&id)), second * 1000);
            }
            abandoned == 1
        });
        assert!(
            attempts.contains(&sent) && seconds.contains(&end.unwrap()),
            "{sent} {end:?}"
        );
    }
}

#[test]
fn a_device_that_is_back_needs_no_repeat() {
    let mut push = notified_of([chat(1)]);
    push.answered("1", false, 0);
    assert!(notify(&mut push, DeviceState::Online, Reach::None).is_empty());
    assert_eq!(push.untaken(), 0);
    push.add(chat(1));
    assert_eq!(
        notify(&mut push, DeviceState::Absent, Reach::None),
        [1],
        "it is lost again"
    );
}

#[test]
fn the_next_home_repeats_a_notification_unless_its_answer_came_first() {
    for (answer, expected) in [
        (None, vec![1]),
        (Some(false), vec![1]),
        (Some(true), vec![]),
    ] {
        let (mut old, mut next) = (notified_of([chat(1)]), Push::default());
        assert!(retries(&mut old, 0).is_empty());
        if let Some(is_taken) = answer {
            next.answered("1", is_taken, 0);
        }
        let bytes = old.handover().unwrap().encode_to_vec();
        next.take_over(PushHandoverRecord::decode(&*bytes).unwrap(), 0);
        assert_eq!(retries(&mut next, 20_000), expected);
    }
}

#[test]
fn the_next_home_repeats_only_a_notification_that_is_later_than_its_own() {
    for (sent_at, expected) in [(0, vec![]), (5, vec![1])] {
        let (mut old, mut next) = (Push::default(), notified_of([chat(2)]));
        next.answered("2", true, 0);
        old.sent(PHONE, &[&chat(1)], Some(request("1")), sent_at);
        old.answered("1", false, sent_at);
        next.take_over(old.handover().unwrap(), 10);
        assert_eq!(retries(&mut next, 20_000), expected);
    }
}

/// The state of a home that loads the account after this write.
fn loaded(write: Option<AccountRecordWrite>) -> Push {
    let Some(AccountRecordWrite::Put {
        kind, name, value, ..
    }) = write
    else {
        panic!("nothing is stored");
    };
    let (mut push, kind) = (Push::default(), kind.into());
    push.load(&[AccountRecord { kind, name, value }]);
    push
}

#[test]
fn only_the_positions_of_taken_notifications_are_stored() {
    let mut push = notified_of([chat(1), chat(2)]);
    push.answered("1", true, 0);
    push.answered("2", false, 0);
    assert!(push.take_write(&[PHONE], true, 59_999).is_none());
    let mut next = loaded(push.take_write(&[PHONE], true, 60_000));
    next.add(chat(1));
    next.add(chat(2));
    assert_eq!(notify(&mut next, DeviceState::Absent, Reach::None), [2]);
}

#[test]
fn a_held_message_waits_for_the_previous_homes_positions() {
    for (has_handover, expected) in [(true, 0), (false, 1)] {
        let (mut old, mut next) = (notified_of([chat(1)]), Push::default());
        old.answered("1", true, 0);
        next.add(chat(1).held_until(Some(500)));
        assert!(notify(&mut next, DeviceState::Absent, Reach::None).is_empty());
        assert_eq!(next.deadline(), Some(500));
        if has_handover {
            next.take_over(old.handover().unwrap(), 100);
        }
        let due = next.due(&phone(DeviceState::Absent), |_| Reach::None, 500);
        assert_eq!(due.len(), expected);
    }
}

#[test]
fn a_held_message_outlasts_later_ones_that_an_attended_client_gets() {
    let mut push = Push::default();
    push.add(chat(1).held_until(Some(500)));
    (2..40).for_each(|it| push.add(chat(it)));
    let reach = |it: &Notice| match it.own_row() {
        Some(it) if it == row(1) => Reach::None,
        _ => Reach::Sent,
    };
    assert!(push.due(&phone(DeviceState::Absent), reach, 0).is_empty());
    assert_eq!(push.due(&phone(DeviceState::Absent), reach, 500).len(), 1);
}

#[test]
fn a_refused_notification_ends_only_when_all_its_messages_are_confirmed() {
    let mut push = notified_of([chat(1), said(2)]);
    push.answered("2", false, 0);
    let wrapper = StoredMessageId::of_room_position(5, 2);
    push.confirm(&[wrapper, row(3)], &[], true, 0);
    assert_eq!(push.untaken(), 1);
    push.confirm_all_chats();
    assert_eq!(push.untaken(), 0);
}

#[test]
fn a_badge_is_stored_and_ends_when_the_device_is_back() {
    let mut push = notified_of([said(1), said(2)]);
    let mut next = loaded(push.take_write(&[PHONE], false, 1000));
    assert_eq!(next.room_messages(PHONE), 2);
    notify(&mut next, DeviceState::Online, Reach::None);
    assert!(matches!(
        next.take_write(&[], false, 1000),
        Some(AccountRecordWrite::Remove { .. })
    ));
}

#[test]
fn a_taken_notification_counts_although_a_refused_one_has_replaced_it() {
    for (later, order) in [chat, said].into_iter().zip([6, 4]) {
        let mut push = notified_of([chat(5)]);
        push.add(later(order));
        assert_eq!(notify(&mut push, DeviceState::Absent, Reach::None), [order]);
        push.answered("5", true, 0);
        push.answered(&order.to_string(), false, 0);
        assert!(notify(&mut push, DeviceState::Online, Reach::None).is_empty());
        push.add(chat(5));
        push.add(later(order));
        assert_eq!(notify(&mut push, DeviceState::Absent, Reach::None), [order]);
    }
}

#[test]
fn a_removed_message_is_not_repeated() {
    let mut push = notified_of([chat(1), chat(2)]);
    push.answered("2", false, 0);
    push.forget_rows(&[row(2)]);
    let (repeated, _) = push.take_retries(1000);
    assert_eq!(repeated.len(), 1);
    assert!(!String::from_utf8_lossy(repeated[0].1.stanza.payload()).contains("hi"));
    push.forget_rows(&[row(1)]);
    assert_eq!(push.untaken(), 0);
}

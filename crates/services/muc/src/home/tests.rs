//! Tests of what a room stores and sends, including after a crash or a move to another cluster node.

use std::sync::Arc;

use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::{BareJid, MessageType, PresenceType, StanzaType};
use rookery_xml::{StreamNamespaces, XmlLimits};

use super::*;
use crate::config::MucConfig;
use crate::room::SharedRoomConfig;

const ROOM: &str = "hall@rooms.example";

fn stanza(from: &str, xml: &str) -> Stanza {
    let namespaces = StreamNamespaces::with_default(rookery_stanza::ns::CLIENT);
    let stanza = Stanza::parse(xml.to_owned().into(), &namespaces, &XmlLimits::default()).unwrap();
    stanza.with_from(Jid::parse(from).unwrap())
}

/// A room under test, with its pending store writes and outgoing stanzas.
struct TestLoadedRoom {
    home: LoadedRoom,
    steps: Vec<RoomWritesAndActions>,
}

fn handle_stanza(home: &mut TestLoadedRoom, from: &str, xml: &str, now: u64) {
    let step = home.home.handle(stanza(from, xml), None, now);
    home.steps.push(step);
}

fn join_room(home: &mut TestLoadedRoom, name: &str, now: u64) {
    let join = format!(
        "<presence to='{ROOM}/{name}'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    let is_first = home.home.room.occupants() == 0;
    handle_stanza(home, &format!("{name}@users.example/x"), &join, now);
    if is_first {
        unlock(home, name, now);
    }
}

/// Accepts the default configuration of a new room, so that others may join (XEP-0045 §10.1.2).
fn unlock(home: &mut TestLoadedRoom, owner: &str, now: u64) {
    let form = "<x xmlns='jabber:x:data' type='submit'/>";
    let query = format!("<query xmlns='http://jabber.org/protocol/muc#owner'>{form}</query>");
    let request = format!("<iq to='{ROOM}' type='set' id='unlock'>{query}</iq>");
    handle_stanza(home, &format!("{owner}@users.example/x"), &request, now);
}

fn send_message(home: &mut TestLoadedRoom, name: &str, now: u64) {
    let message = format!("<message to='{ROOM}' type='groupchat'><body>hello</body></message>");
    handle_stanza(home, &format!("{name}@users.example/x"), &message, now);
}

fn new_home() -> TestLoadedRoom {
    let rules = SharedRoomConfig {
        hooks: rookery_delivery::Hooks::default(),
        config: ReloadableSettings::new(MucConfig {
            max_occupants: 100,
            max_affiliations: 100,
            ..MucConfig::default()
        }),
        secret: vec![7; 32],
        searchable: rookery_lifecycle::DomainSet::default(),
        administrators: ReloadableSettings::default(),
        defences: crate::room::RoomDefences::default(),
    };
    let room = Room::new(BareJid::parse(ROOM).unwrap(), Arc::new(rules));
    let (home, steps) = (LoadedRoom::new(room, true, 1), Vec::new());
    TestLoadedRoom { home, steps }
}

/// Completes the room's pending store writes, as if its messages got the archive ids in `rows`. Returns the type and
/// recipient of each stanza that the room then sends.
fn flush(home: &mut TestLoadedRoom, rows: &[StoredMessageId]) -> Vec<(StanzaType, String)> {
    let mut sent = Vec::new();
    for out in home.home.run(std::mem::take(&mut home.steps), rows, 2_000) {
        match out {
            RoomActionAfterWrite::One(stanza) => {
                let to = stanza.to.as_ref().map(ToString::to_string);
                sent.push((stanza.kind, to.unwrap_or_default()));
            }
            RoomActionAfterWrite::Many(stanza, to) => {
                sent.extend(to.iter().map(|to| (stanza.kind, to.to_string())));
            }
            _ => {}
        }
    }
    sent
}

fn groupchat_to(name: &str) -> (StanzaType, String) {
    let kind = StanzaType::Message(MessageType::Groupchat);
    (kind, format!("{name}@users.example/x"))
}

/// Simulates loading the room from the store after a crash or a move to another cluster node.
fn reopened(
    home: TestLoadedRoom,
    repeated: Vec<HistoryMessage>,
    newest: u64,
    after: u64,
) -> TestLoadedRoom {
    let stored = StoredRoomState {
        room: home.home.room,
        unsettled_after: after,
        messages_to_resend: repeated,
        newest: Some(row_at(newest)),
    };
    let (home, steps) = LoadedRoom::reopened(stored, &[], 2);
    TestLoadedRoom { home, steps }
}

#[test]
fn a_replay_skips_an_occupant_who_joined_later_in_the_same_millisecond() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    send_message(&mut home, "romeo", 1_000);
    let said = home.steps.last().unwrap().write.messages[0].received;
    join_room(&mut home, "juliet", 1_000);
    flush(&mut home, &[StoredMessageId::from_halves(5, 1)]);
    let message = format!("<message to='{ROOM}' type='groupchat'><body>hello</body></message>");
    let past = HistoryMessage {
        stanza: stanza(ROOM, &message),
        received: said,
    };
    let mut next = reopened(home, vec![past], 5, 100_000);
    let sent = flush(&mut next, &[]);
    assert_eq!(sent, [groupchat_to("romeo")]);
}

#[test]
fn a_resent_message_is_not_broadcast_after_newer_ones() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    flush(&mut home, &[]);
    let mut next = reopened(home, Vec::new(), 9_000, 100_000);
    send_message(&mut next, "romeo", 100_000);
    assert_eq!(flush(&mut next, &[row_at(7_000)]), []);
    send_message(&mut next, "romeo", 100_001);
    assert_eq!(flush(&mut next, &[row_at(10_000)]).len(), 1);
}

#[test]
fn a_resent_message_is_reflected_to_a_sender_whose_join_was_lost_in_the_crash() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    flush(&mut home, &[]);
    let mut next = reopened(home, Vec::new(), 9_000, 100_000);
    join_room(&mut next, "juliet", 100_000);
    flush(&mut next, &[]);
    send_message(&mut next, "juliet", 100_000);
    let sent = flush(&mut next, &[row_at(7_000)]);
    assert_eq!(sent, [groupchat_to("juliet")]);
}

#[test]
fn a_resent_message_is_reflected_to_its_local_sender_only() {
    let mut home = new_home();
    let join = format!(
        "<presence to='{ROOM}/romeo'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
    );
    let session = Some(StanzaDedupId {
        session: 7,
        count: 0,
    });
    let step = home
        .home
        .handle(stanza("romeo@users.example/x", &join), session, 1_000);
    home.steps.push(step);
    unlock(&mut home, "romeo", 1_000);
    join_room(&mut home, "juliet", 1_000);
    flush(&mut home, &[]);
    let mut next = reopened(home, Vec::new(), 9_000, 100_000);
    send_message(&mut next, "romeo", 100_000);
    let sent = flush(&mut next, &[row_at(7_000)]);
    assert_eq!(sent, [groupchat_to("romeo")]);
}

#[test]
fn a_client_removed_for_overload_is_admitted_by_a_new_join_but_not_by_a_resent_one() {
    let juliet = "juliet@users.example/x";
    let join = |home: &mut TestLoadedRoom, count, now| {
        let xml = format!(
            "<presence to='{ROOM}/juliet'><x xmlns='http://jabber.org/protocol/muc'/></presence>"
        );
        let ingress = StanzaDedupId::of_presence(7, StanzaDedupId { session: 9, count });
        let step = home.home.handle(stanza(juliet, &xml), Some(ingress), now);
        home.steps.push(step);
        flush(home, &[])
    };
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    join(&mut home, 1, 1_000);
    assert_eq!(home.home.room.occupants(), 2);
    let error = "<error type='wait'><resource-constraint xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let bounce = format!("<message to='{ROOM}/romeo' type='error'>{error}</message>");
    handle_stanza(&mut home, juliet, &bounce, 1_100);
    flush(&mut home, &[]);
    let mut next = reopened(home, Vec::new(), 9_000, 100_000);
    flush(&mut next, &[]);
    let removal = (
        StanzaType::Presence(PresenceType::Unavailable),
        juliet.to_owned(),
    );
    assert_eq!(join(&mut next, 1, 2_000), [removal]);
    assert_eq!(next.home.room.occupants(), 1);
    join(&mut next, 2, 2_100);
    assert_eq!(next.home.room.occupants(), 2);
}

fn row_at(time: u64) -> StoredMessageId {
    StoredMessageId::from_halves(StoredMessageId::order_at(time), 1)
}

#[test]
fn the_next_home_completes_a_join_from_just_before_a_crash() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    flush(&mut home, &[]);
    let of = |sent: Vec<(StanzaType, String)>| {
        sent.into_iter()
            .filter(|(kind, _)| matches!(kind, StanzaType::Presence(_)))
            .count()
    };
    let mut next = reopened(home, Vec::new(), 1, 999);
    assert_eq!(of(flush(&mut next, &[])), 1, "self-presence");
    let mut later = reopened(next, Vec::new(), 1, 60_000);
    assert_eq!(of(flush(&mut later, &[])), 0);
}

#[test]
fn a_join_that_is_resent_after_a_crash_repeats_no_later_message() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    send_message(&mut home, "romeo", 1_500);
    flush(&mut home, &[row_at(1_500)]);
    let mut next = reopened(home, Vec::new(), 1_500, 0);
    flush(&mut next, &[]);
    let mut messages_after_join = |now| {
        join_room(&mut next, "romeo", now);
        let sent = flush(&mut next, &[]).into_iter();
        sent.filter(|(kind, _)| matches!(kind, StanzaType::Message(_)))
            .count()
    };
    assert_eq!(messages_after_join(3_000), 1, "only the subject");
    assert_eq!(
        messages_after_join(4_000),
        2,
        "the client's own second join gets history"
    );
}

#[test]
fn a_checkpoint_passes_a_message_only_when_its_fan_out_is_settled() {
    let mut home = new_home();
    join_room(&mut home, "romeo", 1_000);
    flush(&mut home, &[]);
    send_message(&mut home, "romeo", 2_000);
    let TestLoadedRoom {
        mut home,
        mut steps,
    } = home;
    home.write(steps.iter_mut().collect());
    home.written(
        steps.iter_mut().collect(),
        &[StoredMessageId::from_halves(5, 1)],
    );
    let in_flight = home.perform(steps.remove(0), 2_000).1;
    home.checkpoint(false);
    assert!(home.room.checkpoint.settled_until < 2_000 && home.needs_checkpoint());
    drop(in_flight);
    assert!(home.checkpoint(true).has_writes());
    assert!(home.room.checkpoint.settled_until == 2_000 && !home.holds_checkpoint());
}

#[test]
fn a_stalled_local_occupant_causes_no_resending_to_remote_ones() {
    for is_remote_stalled in [false, true] {
        let mut room = new_home();
        join_room(&mut room, "romeo", 1_000);
        flush(&mut room, &[]);
        send_message(&mut room, "romeo", 2_000);
        let TestLoadedRoom { home, steps } = &mut room;
        home.write(steps.iter_mut().collect());
        home.written(steps.iter_mut().collect(), &[row_at(2_000)]);
        let RoomInFlight {
            all: _local,
            remote,
        } = home.perform(steps.remove(0), 2_000).1;
        let _remote = is_remote_stalled.then_some(remote);
        home.checkpoint(true);
        assert!(home.room.checkpoint.settled_until < 2_000);
        let message = format!("<message to='{ROOM}' type='groupchat'><body>hello</body></message>");
        let past = HistoryMessage {
            stanza: stanza(ROOM, &message),
            received: 2_000,
        };
        // Romeo has joined without a session id, like the user of another server.
        let resent = flush(&mut reopened(room, vec![past], 2_000, 100_000), &[]);
        assert_eq!(resent.len(), usize::from(is_remote_stalled));
    }
}

#[test]
fn an_occupant_whose_session_may_be_saved_stays_and_holds_the_checkpoint_back() {
    use rookery_delivery::{FullJidBindStatus, SessionId};
    let (mut room, romeo) = (new_home(), "romeo@users.example/x");
    let join = format!(
        "<presence to='{ROOM}/romeo'><x xmlns='{}'/></presence>",
        crate::ns::MUC
    );
    let session = StanzaDedupId {
        session: 7,
        count: 0,
    };
    let step = room.home.handle(stanza(romeo, &join), Some(session), 1_000);
    room.steps.push(step);
    send_message(&mut room, "romeo", 2_000);
    flush(&mut room, &[row_at(2_000)]);
    let mut home = room.home;
    let error = "<error type='cancel'><service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error>";
    let bounce = format!("<message to='{ROOM}/romeo' type='error'>{error}</message>");
    for (status, is_passed) in [
        (FullJidBindStatus::Unknown, false),
        (FullJidBindStatus::Session(SessionId(7)), true),
    ] {
        let (clients, mut step) = (home.room.clients(), RoomInputOutcome::default());
        home.room.lost_clients(clients, vec![status], &mut step);
        home.checkpoint(false);
        assert_eq!(home.room.checkpoint.settled_until >= 2_000, is_passed);
        home.handle(stanza(romeo, &bounce), None, 100_000);
        assert_eq!(home.room.occupants(), usize::from(!is_passed));
    }
}

#[test]
fn a_republished_message_begins_no_subscription() {
    use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind};
    use rookery_stanza::payload::{mucsub, stanza_id::StanzaId};
    let mut room = new_home();
    let (namespace, event) = (
        mucsub::NAMESPACE,
        "<event node='urn:xmpp:mucsub:nodes:messages'/>",
    );
    let subscribe = format!("<subscribe xmlns='{namespace}' nick='juliet'>{event}</subscribe>");
    let request = format!("<iq to='{ROOM}' type='set' id='1'>{subscribe}</iq>");
    handle_stanza(&mut room, "juliet@users.example/x", &request, 2_000);
    flush(&mut room, &[]);
    let (mut home, jid) = (room.home, BareJid::parse(ROOM).unwrap());
    let mut begins = |time| {
        let mut message = stanza(
            ROOM,
            "<message type='groupchat'><body>hello</body></message>",
        );
        StanzaId::add(&mut message, row_at(time), &jid);
        let Some(RoomActionAfterWrite::Followers(FollowerOutput::Message(published))) =
            home.republish(&message)
        else {
            return None;
        };
        let (update, _) = home.room.updates(&[published], |_| true).pop()?;
        let (header, _) = RoomUpdate::parse(&update)?;
        Some(matches!(
            header.kind,
            RoomUpdateKind::Messages { is_first: true, .. }
        ))
    };
    assert_eq!([begins(1_500), begins(2_500)], [None, Some(false)]);
}

#[test]
fn a_late_update_wakes_a_phone_from_its_departure_until_its_subscription() {
    use rookery_stanza::payload::room_update::{RoomUpdate, RoomUpdateKind, follow_request};
    use rookery_stanza::payload::{mucsub, stanza_id::StanzaId};
    let (mut room, jid) = (new_home(), BareJid::parse(ROOM).unwrap());
    let phone = Jid::parse("juliet@users.example/x").unwrap();
    let subscribe = |room: &mut TestLoadedRoom, node: &str, now| {
        let (namespace, event) = (
            mucsub::NAMESPACE,
            format!("<event node='urn:xmpp:mucsub:nodes:{node}'/>"),
        );
        let subscribe = format!("<subscribe xmlns='{namespace}' nick='juliet'>{event}</subscribe>");
        let request = format!("<iq to='{ROOM}' type='set' id='1'>{subscribe}</iq>");
        handle_stanza(room, "juliet@users.example/y", &request, now);
    };
    // A room that a subscription creates allows them.
    subscribe(&mut room, "config", 500);
    join_room(&mut room, "juliet", 1_000);
    let step = (room.home).handle(follow_request(&phone, &jid, true), None, 1_000);
    room.steps.push(step);
    let lost = format!(
        "<message to='{ROOM}' type='error'><error type='cancel'><service-unavailable xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
    );
    handle_stanza(&mut room, phone.as_str(), &lost, 1_100);
    subscribe(&mut room, "messages", 2_000);
    flush(&mut room, &[]);
    // Whether each update is for the phone, and its number of messages.
    let mut updates = |times: &[u64]| {
        let published = times.iter().filter_map(|time| {
            let mut message = stanza(
                ROOM,
                "<message type='groupchat'><body>hello</body></message>",
            );
            StanzaId::add(&mut message, row_at(*time), &jid);
            match room.home.republish(&message)? {
                RoomActionAfterWrite::Followers(FollowerOutput::Message(mut it)) => {
                    it.is_repeated = false;
                    Some(it)
                }
                _ => None,
            }
        });
        let published: Vec<_> = published.collect();
        let updates = room.home.room.updates(&published, |_| true);
        let updates = updates.iter().map(|it| RoomUpdate::parse(&it.0).unwrap());
        let updates =
            updates.map(|(it, messages)| (it.kind == RoomUpdateKind::Wake, messages.len()));
        updates.collect::<Vec<_>>()
    };
    assert_eq!(updates(&[1_050]), []);
    assert_eq!(updates(&[1_060, 1_100]), [(true, 1)]);
    assert_eq!(updates(&[1_500]), [(true, 1)]);
    assert_eq!(updates(&[1_600, 1_700, 2_500]), [(true, 2), (false, 1)]);
    assert_eq!(updates(&[2_600]), [(false, 1)]);
}

#[test]
fn a_phone_whose_account_is_overloaded_is_woken_for_the_messages_in_flight() {
    use rookery_stanza::payload::room_update::follow_request;
    let (mut room, jid) = (new_home(), BareJid::parse(ROOM).unwrap());
    let phone = Jid::parse("juliet@users.example/x").unwrap();
    join_room(&mut room, "romeo", 1_000);
    join_room(&mut room, "juliet", 1_000);
    let step = (room.home).handle(follow_request(&phone, &jid, true), None, 1_000);
    room.steps.push(step);
    flush(&mut room, &[]);
    let condition = "<resource-constraint xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/>";
    let busy = format!(
        "<message to='{ROOM}' type='error'><error type='wait'>{condition}</error></message>"
    );
    handle_stanza(&mut room, phone.as_str(), &busy, 2_100);
    let mut message = stanza(
        ROOM,
        "<message type='groupchat'><body>hello</body></message>",
    );
    rookery_stanza::payload::stanza_id::StanzaId::add(&mut message, row_at(2_000), &jid);
    let Some(RoomActionAfterWrite::Followers(FollowerOutput::Message(mut published))) =
        room.home.republish(&message)
    else {
        panic!("the room has a follower");
    };
    published.is_repeated = false;
    let updates = room.home.room.updates(&[published], |_| true);
    let recipients: Vec<_> = updates.into_iter().flat_map(|it| it.1).collect();
    assert_eq!(recipients, [phone]);
}

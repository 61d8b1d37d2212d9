//! The positions in a room, without an account.

use super::*;

const PHONE: SessionId = SessionId(1);

fn room() -> BareJid {
    BareJid::parse("hall@rooms.example.com").unwrap()
}

fn wrapper(order: u64) -> StoredMessageId {
    StoredMessageId::of_room_position(room_key(&room()), order)
}

fn subscribed() -> RoomSubscriptions {
    let mut rooms = RoomSubscriptions::default();
    rooms.begin_at(&room(), 10);
    rooms
}

/// Gives the phone a message as an occupant, and then its update.
fn send_as_occupant(rooms: &mut RoomSubscriptions, order: u64) -> StoredMessageId {
    let (positions, key) = (rooms.0.as_mut().unwrap(), room_key(&room()));
    assert!(positions.add_as_occupant(PHONE, key, order));
    positions.feed(PHONE).advance(key, order);
    occupant_position(&room(), order)
}

/// Confirms a message, and returns the account's position.
fn confirm(rooms: &mut RoomSubscriptions, id: StoredMessageId) -> u64 {
    let (own, mut record) = (
        StoredMessageId::from_halves(1, 2),
        AccountSessionRecord::default(),
    );
    let mut ids = vec![id, own];
    rooms.confirm(PHONE, &mut ids, &mut AccountInputOutcome::default());
    assert_eq!(ids, [own]);
    rooms.write(PHONE, true, &mut record);
    record.room_confirmations[&room_key(&room())]
}

#[test]
fn an_occupant_confirms_no_more_than_it_has_received() {
    let mut rooms = subscribed();
    let [first, second] = [11, 12].map(|it| send_as_occupant(&mut rooms, it));
    assert_eq!(confirm(&mut rooms, first), 11);
    assert_eq!(confirm(&mut rooms, second), 12);
}

#[test]
fn an_occupants_confirmation_passes_no_unconfirmed_wrapper() {
    let mut rooms = subscribed();
    rooms.register(PHONE, &mut vec![wrapper(11)]);
    let plain = send_as_occupant(&mut rooms, 12);
    assert_eq!(confirm(&mut rooms, plain), 10);
    assert_eq!(confirm(&mut rooms, wrapper(11)), 12);
}

#[test]
fn a_resent_message_that_the_session_drops_does_not_count_as_received() {
    let (mut rooms, key) = (subscribed(), room_key(&room()));
    for order in [12, 11] {
        let xml = "<message type='groupchat' from='hall@rooms.example.com/a'/>";
        let mut message = Stanza::parse_trusted(xml.into()).unwrap();
        StanzaId::add(
            &mut message,
            StoredMessageId::from_halves(order, 0),
            &room(),
        );
        assert!(rooms.add_as_occupant(&[PHONE], &message).is_some());
    }
    assert!(rooms.has_passed(PHONE, key, 12) && !rooms.has_passed(PHONE, key, 11));
}

#[test]
fn a_session_takes_its_position_to_the_next_home() {
    let (mut rooms, mut next, mut record) =
        (subscribed(), subscribed(), AccountSessionRecord::default());
    rooms.register(PHONE, &mut vec![wrapper(11)]);
    rooms.write(PHONE, false, &mut record);
    next.restore(PHONE, &record);
    let has_passed = |order| next.has_passed(PHONE, room_key(&room()), order);
    assert!(has_passed(11) && !has_passed(12));
}

#[test]
fn a_confirmation_that_cannot_be_stored_goes_into_the_handover() {
    let (mut rooms, mut next) = (RoomSubscriptions::default(), RoomSubscriptions::default());
    confirm(&mut rooms, wrapper(12));
    // The session has ended, and the subscriptions were never read.
    assert!(rooms.take_writes(&AccountSessions::default()).is_empty());
    next.take_over(rooms.handover(), &mut AccountInputOutcome::default());
    assert_eq!(confirm(&mut next, wrapper(11)), 12);
}

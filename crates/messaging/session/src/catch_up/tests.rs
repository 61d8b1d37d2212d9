//! Plays stanzas and pages of a log against the deferred stanzas of a client whose window is full.

use proptest::prelude::*;
use rookery_delivery::SessionDelivery;
use rookery_stanza::payload::stanza_id::StanzaId;
use rookery_stanza::{BareJid, Jid, Stanza, StoredMessageId, ns};

use super::deferred::{CatchUpStep, Deferral, DeferredStanzas, LogPage};
use super::sender_queue::RoomLogPage;
use super::window::Volume;
use crate::stream_management::UnacknowledgedStanza;

const ROOM: &str = "cave@rooms.example";
const LIMIT: Volume = Volume {
    stanzas: 3,
    bytes: usize::MAX,
};

/// A client whose window is full, and the logs of its rooms.
#[derive(Default)]
struct Fixture {
    deferred: DeferredStanzas,
    log: Vec<(u64, Stanza)>,
    sent: Vec<SessionDelivery>,
}

fn parse(xml: String) -> Stanza {
    Stanza::parse_trusted(xml.into()).unwrap()
}

impl Fixture {
    fn offer(&mut self, stanza: impl Into<SessionDelivery>) {
        let deferral = Deferral {
            is_full: true,
            is_far_behind: false,
            has_archive: true,
            now: 1,
            has_log: &|domain| domain == "rooms.example",
        };
        (self.deferred).offer(&stanza.into(), &deferral, &mut self.sent);
    }

    /// Stores a message that does not reach the session.
    fn store(&mut self, from: &str, id: &str) -> Stanza {
        let xml = format!("<message type='groupchat' from='{from}' id='{id}'><body/></message>");
        let (mut message, order) = (parse(xml), self.log.len() as u64 + 1);
        let room = Jid::parse(from).unwrap().bare();
        StanzaId::add(&mut message, StoredMessageId::from_halves(order, 7), &room);
        self.log.push((order, message.clone()));
        message
    }

    fn write(&mut self, nick: &str, id: &str) {
        let message = self.store(&format!("{ROOM}/{nick}"), id);
        self.offer(message);
    }

    fn presence(&mut self, nick: &str, id: &str, status: &str) {
        let x = format!("<x xmlns='{}'>{status}</x>", ns::MUC_USER);
        let xml = format!("<presence from='{ROOM}/{nick}' id='{id}'>{x}</presence>");
        self.offer(parse(xml));
    }

    fn chat_state(&mut self, nick: &str, id: &str) {
        let state = format!("<composing xmlns='{}'/>", ns::CHAT_STATES);
        let head = format!("type='groupchat' from='{ROOM}/{nick}' id='{id}'");
        self.offer(parse(format!("<message {head}>{state}</message>")));
    }

    fn page(&self, room: &BareJid, orders: &std::ops::Range<u64>) -> RoomLogPage {
        let is_wanted = |(order, message): &&(u64, Stanza)| {
            orders.contains(order) && message.from.as_ref().unwrap().bare() == *room
        };
        let read = |(order, message): &(u64, Stanza)| {
            let (delivery, sent) = (message.clone().into(), 1);
            (*order, UnacknowledgedStanza { delivery, sent })
        };
        let wanted = self.log.iter().filter(is_wanted);
        let messages: Vec<_> = wanted.take(4).map(read).collect();
        let end = messages.get(3).map_or(orders.end, |it| it.0 + 1);
        RoomLogPage { messages, end }
    }

    /// Takes one step, and calls `meanwhile` during a read.
    fn step(&mut self, meanwhile: impl FnOnce(&mut Self)) -> bool {
        let batch = match self.deferred.next_step(LIMIT) {
            None => return false,
            Some(CatchUpStep::Send(batch)) => batch,
            Some(CatchUpStep::Read(room, orders)) => {
                let page = self.page(&room, &orders);
                meanwhile(self);
                self.deferred.take_page(LogPage::Room(room, page), LIMIT)
            }
            Some(CatchUpStep::ReadAccount(_)) => panic!("no one-to-one message was deferred"),
        };
        assert!(batch.len() <= LIMIT.stanzas);
        self.sent.extend(batch);
        true
    }

    /// The ids of all stanzas that the client gets.
    fn catch_up(&mut self) -> String {
        while self.step(|_| {}) {}
        assert!(self.deferred.is_empty() && self.deferred.bytes() == 0);
        let ids = self.sent.iter().filter_map(|it| it.stanza.id.as_deref());
        ids.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn a_busy_room_takes_constant_memory() {
    let mut client = Fixture::default();
    let mut sizes = (0..2000).map(|_| {
        client.presence("reader", "p", "");
        for nick in ["one", "two"] {
            client.chat_state(nick, "c");
            client.write(nick, "m");
        }
        client.deferred.bytes()
    });
    let second = sizes.nth(1).unwrap();
    assert!(sizes.all(|it| it == second));
    assert_eq!(client.catch_up(), "m ".repeat(3998) + "p m m");
    let is_stamped = |it: &&SessionDelivery| it.stanza.has("delay", ns::DELAY);
    assert_eq!(client.sent.iter().filter(is_stamped).count(), 4000);
}

#[test]
fn a_wrapper_stays_behind_the_messages_in_its_rooms_log() {
    let mut client = Fixture::default();
    client.write("one", "plain");
    let position = StoredMessageId::of_room_position(7, 2);
    client.offer(SessionDelivery {
        recovery: rookery_delivery::UndeliveredStanzaRecovery::Log(position),
        ..parse(format!("<message from='{ROOM}' id='wrapper'/>")).into()
    });
    assert!(client.deferred.owed_rows().eq([position]));
    assert_eq!(client.catch_up(), "plain wrapper");
    assert_eq!(client.sent[1].recovery.row(), Some(position));
}

#[test]
fn a_presence_stays_if_it_is_an_event_or_its_sender_has_written_since() {
    let mut client = Fixture::default();
    client.presence("one", "outdated", "");
    client.presence("one", "author", "");
    client.write("one", "message");
    client.presence("one", "before", "");
    client.presence("one", "kick", "<status code='307'/>");
    client.presence("one", "outdated", "");
    client.presence("one", "latest", "");
    assert_eq!(client.catch_up(), "author message before kick latest");
}

#[test]
fn messages_that_the_account_has_blocked_stay_in_the_log() {
    let mut client = Fixture::default();
    client.write("pest", "before");
    for nick in ["pest", "other"] {
        client.store(&format!("{ROOM}/{nick}"), "blocked");
    }
    client.write("friend", "after");
    assert_eq!(client.catch_up(), "before after");
}

#[test]
fn messages_from_the_time_outside_the_room_stay_in_the_log() {
    let mut client = Fixture::default();
    client.write("one", "before");
    client.presence("me", "left", "<status code='110'/>");
    client.store(&format!("{ROOM}/one"), "secret");
    client.presence("me", "joined", "<status code='110'/>");
    client.write("one", "after");
    assert_eq!(client.catch_up(), "before left joined after");
}

#[test]
fn deleted_messages_are_left_out() {
    let mut client = Fixture::default();
    client.write("one", "deleted");
    client.presence("me", "destroyed", "<status code='110'/>");
    client.log.clear();
    assert_eq!(client.catch_up(), "destroyed");
}

#[test]
fn a_contact_s_presence_stays_ahead_of_a_message_rfc_6120_s10_1() {
    let mut client = Fixture::default();
    client.write("one", "room");
    for xml in [
        "<presence from='romeo@example.net/a' id='outdated'/>".to_owned(),
        "<presence from='romeo@example.net/a' id='latest'/>".to_owned(),
        "<message from='romeo@example.net/a' id='chat'/>".to_owned(),
        format!("<iq from='{ROOM}/me' type='result' id='pong'/>"),
    ] {
        client.offer(parse(xml));
    }
    assert_eq!(client.catch_up(), "latest chat pong room");
}

#[test]
fn a_contact_s_message_replaces_the_chat_state_before_it() {
    let mut client = Fixture::default();
    let state = format!("<composing xmlns='{}'/>", ns::CHAT_STATES);
    for (id, content) in [
        ("outdated", &*state),
        ("message", "<body/>"),
        ("outdated", &state),
        ("latest", &state),
    ] {
        let head = format!("type='chat' from='romeo@example.net/a' id='{id}'");
        client.offer(parse(format!("<message {head}>{content}</message>")));
    }
    assert_eq!(client.catch_up(), "message latest");
}

#[test]
fn a_busy_room_does_not_delay_a_remote_one() {
    let mut client = Fixture::default();
    for _ in 0..5 {
        client.write("one", "m");
    }
    let remote = client.store("far@other.example/one", "remote");
    client.offer(remote);
    client.log.pop();
    assert_eq!(client.catch_up(), "m m m remote m m");
}

proptest! {
    #[test]
    fn each_message_and_the_last_presence_come_once_and_in_order(
        actions in prop::collection::vec((0..6_u8, 0..3_usize), 0..200),
    ) {
        let (mut client, mut last_presence) = (Fixture::default(), [None; 3]);
        for (number, (action, sender)) in actions.into_iter().enumerate() {
            let (nick, id) = (&sender.to_string(), &number.to_string());
            match action {
                0 | 1 => client.write(nick, id),
                2 => {
                    client.presence(nick, id, "");
                    last_presence[sender] = Some(number);
                }
                3 => client.chat_state(nick, id),
                4 => drop(client.step(|client| client.write(nick, id))),
                _ => {
                    let restored = DeferredStanzas::from_proto(client.deferred.to_proto(), Vec::new()).unwrap();
                    prop_assert_eq!(restored.to_proto(), client.deferred.to_proto());
                    client.deferred = restored;
                }
            }
        }
        let ids = client.catch_up();
        let sent: Vec<usize> = ids.split_whitespace().map(|it| it.parse().unwrap()).collect();
        prop_assert!(sent.is_sorted_by(|one, other| one < other), "{}", ids);
        let stored = client.log.iter().map(|it| it.1.id.as_ref().unwrap().parse().unwrap());
        for number in stored.chain(last_presence.into_iter().flatten()) {
            prop_assert!(sent.contains(&number), "{} is not in {}", number, ids);
        }
    }
}

//! Runs random action sequences on a room, and checks its state against the view of its occupants.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rookery_xml::{StreamNamespaces, XmlLimits};

use super::join::write_occupant;
use super::*;
use crate::home::{LoadedRoom, RoomActionAfterWrite};

const ROOM: &str = "cave@rooms.example";

#[test]
fn outsiders_read_the_archive_only_if_logging_is_enabled_xep0313_s5_1_2() {
    let ask = format!("<iq type='set' id='q' to='{ROOM}'><query xmlns='urn:xmpp:mam:2'/></iq>");
    for (logging, refused) in [("enablelogging=0", true), ("enablelogging=1", false)] {
        let sent = open_room(logging).send_as(1, &ask);
        assert_eq!(sent.iter().any(Stanza::is_error), refused, "{logging}");
    }
}

#[test]
fn the_id_of_a_relayed_iq_does_not_reveal_a_real_jid_s17_4() {
    let id = |secret: u8| {
        let mut fixture = open_room("enablelogging=0");
        let mut rules = (*fixture.home.room.shared_config).clone();
        rules.secret = vec![secret; 32];
        fixture.home.room.shared_config = Arc::new(rules);
        fixture.send_as(1, &action((1, 0, 0)));
        let owner = fixture
            .home
            .room
            .occupants
            .of(&Jid::parse(&TestRoom::client(0)).unwrap());
        let owner = owner.unwrap().address.clone();
        let ask =
            format!("<iq type='get' id='v' to='{owner}'><query xmlns='jabber:iq:version'/></iq>");
        fixture.send_as(1, &ask).remove(0).id
    };
    assert_ne!(id(1), id(2), "the id depends on the server's secret");
}

#[test]
fn an_absent_phone_and_its_temporary_room_expire_after_push_days() {
    let mut fixture = open_room("enablelogging=0");
    let (room, phone) = (
        &mut fixture.home.room,
        Jid::parse(&TestRoom::client(0)).unwrap(),
    );
    let request = rookery_stanza::payload::room_update::follow_request(&phone, room.jid(), true);
    room.handle(request, None, 0);
    let at_day = |room: &mut Room, day: u64| {
        let mut step = RoomInputOutcome::default();
        room.time = day * 86_400_000;
        room.remove_former_followers(&mut step);
        (room.followers(), step.destroys)
    };
    assert_eq!(at_day(room, 100), (1, false), "the phone is in the room");
    room.remove_lost_client(&phone, &mut RoomInputOutcome::default());
    assert_eq!(at_day(room, 129), (1, false));
    assert_eq!(at_day(room, 130), (0, true));
}

#[test]
fn a_phone_that_is_removed_for_overload_is_woken_from_the_refused_message_on() {
    use rookery_stanza::payload::room_update::{RoomUpdate, follow_request};
    for is_phone in [false, true] {
        let mut fixture = open_room("");
        fixture.send_as(1, &action((1, 0, 0)));
        let (room, phone) = (
            &mut fixture.home.room,
            Jid::parse(&TestRoom::client(1)).unwrap(),
        );
        room.handle(follow_request(&phone, room.jid(), is_phone), None, 1_000);
        for id in ["taken", "refused", "later"] {
            let xml = format!("<message type='groupchat' id='{id}' from='{ROOM}/n0'/>");
            room.add_to_history(Stanza::parse_trusted(xml.into()).unwrap(), 2_000);
        }
        let error = format!(
            "<message type='error' id='refused' to='{ROOM}/n0'><error type='wait'>\
             <resource-constraint xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
        );
        let sent = fixture.send_as(1, &error);
        let missed = sent
            .iter()
            .filter_map(RoomUpdate::parse)
            .flat_map(|it| it.1);
        let ids: Vec<_> = missed.map(|it| it.id.unwrap().to_string()).collect();
        assert_eq!(
            ids,
            if is_phone {
                &["refused", "later"][..]
            } else {
                &[]
            }
        );
    }
}

/// A room, and the state of its occupants' clients.
pub(super) struct TestRoom {
    home: LoadedRoom,
    /// For each client in the room, the nicknames that it has seen present.
    seen: BTreeMap<String, BTreeSet<String>>,
    rows: u64,
    is_destroyed: bool,
}

impl TestRoom {
    fn new() -> Self {
        let rules = SharedRoomConfig {
            hooks: rookery_delivery::Hooks::default(),
            config: rookery_lifecycle::ReloadableSettings::new(MucConfig {
                max_occupants: 100,
                max_affiliations: 100,
                ..MucConfig::default()
            }),
            secret: vec![7; 32],
            searchable: DomainSet::default(),
            administrators: rookery_lifecycle::ReloadableSettings::default(),
            defences: RoomDefences::default(),
        };
        let room = Room::new(BareJid::parse(ROOM).unwrap(), Arc::new(rules));
        Self {
            home: LoadedRoom::new(room, true, 1),
            seen: BTreeMap::new(),
            rows: 0,
            is_destroyed: false,
        }
    }

    /// The real JID of a user, which only moderators may see.
    pub(super) fn client(user: u8) -> String {
        format!("veiled{user}@users.example/x")
    }

    /// Sends a stanza from a user and returns the room's output.
    pub(super) fn send_as(&mut self, user: u8, xml: &str) -> Vec<Stanza> {
        self.send_from(&Self::client(user), xml)
    }

    pub(super) fn room(&self) -> &Room {
        &self.home.room
    }

    /// Sends a stanza from this address and returns the room's output.
    pub(super) fn send_from(&mut self, from: &str, xml: &str) -> Vec<Stanza> {
        let namespaces = StreamNamespaces::with_default(rookery_stanza::ns::CLIENT);
        let stanza =
            Stanza::parse(xml.to_owned().into(), &namespaces, &XmlLimits::default()).unwrap();
        let stanza = stanza.with_from(Jid::parse(from).unwrap());
        let step = self.home.handle(stanza, None, 1_000);
        self.is_destroyed |= step.destroys_room;
        self.rows += 1;
        let row = rookery_stanza::StoredMessageId::from_halves(self.rows, 1);
        let mut sent = Vec::new();
        for out in self.home.run(vec![step], &[row], 1_000) {
            match out {
                RoomActionAfterWrite::One(stanza) => sent.push(stanza),
                RoomActionAfterWrite::Many(stanza, to) => {
                    sent.extend(to.into_iter().map(|to| stanza.clone().with_to(to)));
                }
                RoomActionAfterWrite::Archive(..)
                | RoomActionAfterWrite::Moderate(..)
                | RoomActionAfterWrite::Erase(_)
                | RoomActionAfterWrite::OptionsIgnored(_)
                | RoomActionAfterWrite::EraseDeleted(_)
                | RoomActionAfterWrite::Clear(_)
                | RoomActionAfterWrite::Followers(_)
                | RoomActionAfterWrite::CheckSession(_) => {}
            }
        }
        for stanza in &sent {
            self.track_presence(stanza);
        }
        sent
    }

    /// Updates the recipient's occupant list from a presence.
    fn track_presence(&mut self, stanza: &Stanza) {
        let (StanzaType::Presence(kind), Some(to), Some(from)) =
            (stanza.kind, &stanza.to, &stanza.from)
        else {
            return;
        };
        let x = stanza.child("x", ns::USER).unwrap();
        let is_own = x.is_some_and(|x| {
            let mut codes = x.children().filter_map(|it| it.attribute("code"));
            codes.any(|code| code == "110")
        });
        let nick = from.resource().unwrap_or_default().to_owned();
        let is_renamed = stanza
            .child("x", ns::USER)
            .unwrap()
            .is_some_and(|x| x.children().any(|it| it.attribute("code") == Some("303")));
        match kind {
            PresenceType::Available => {
                self.seen.entry(to.to_string()).or_default().insert(nick);
            }
            PresenceType::Unavailable if is_own && !is_renamed => {
                self.seen.remove(to.as_str());
            }
            PresenceType::Unavailable => {
                if let Some(seen) = self.seen.get_mut(to.as_str()) {
                    seen.remove(&nick);
                }
            }
            _ => {}
        }
    }

    fn moderators(&self) -> BTreeSet<String> {
        let clients = self.home.room.occupants.clients();
        let moderators = clients.filter(|(it, _)| it.role == Role::Moderator);
        moderators
            .map(|(_, client)| client.jid.to_string())
            .collect()
    }
}

/// The stanza for action number `what` by `user`, with `other` as its target if it has one.
pub(super) fn action((user, what, other): (u8, u8, u8)) -> String {
    let set = |item: String| {
        format!(
            "<iq type='set' id='i' to='{ROOM}'><query xmlns='{}'>{item}</query></iq>",
            ns::ADMIN
        )
    };
    let account = format!("veiled{other}@users.example");
    match what {
        0..=3 => format!(
            "<presence to='{ROOM}/n{user}'><x xmlns='{}'/></presence>",
            ns::MUC
        ),
        4 => format!("<presence to='{ROOM}/n{user}' type='unavailable'/>"),
        5 => format!("<presence to='{ROOM}/m{other}'/>"),
        6 | 7 => format!("<message type='groupchat' to='{ROOM}'><body>b</body></message>"),
        8 => set(format!("<item nick='n{other}' role='none'/>")),
        9 => set(format!("<item nick='n{other}' role='moderator'/>")),
        10 => set(format!("<item nick='n{other}' role='visitor'/>")),
        11 => set(format!("<item jid='{account}' affiliation='outcast'/>")),
        12 => set(format!("<item jid='{account}' affiliation='none'/>")),
        13 => set(format!("<item jid='{account}' affiliation='admin'/>")),
        14 => format!("<message type='chat' to='{ROOM}/n{other}'><body>p</body></message>"),
        15 => format!(
            "<iq type='get' id='q' to='{ROOM}/n{other}'><query xmlns='jabber:iq:version'/></iq>"
        ),
        16 => format!(
            "<iq type='get' id='d' to='{ROOM}'><query xmlns='{}'/></iq>",
            rookery_stanza::ns::DISCO_INFO
        ),
        17 => format!(
            "<iq type='get' id='l' to='{ROOM}'><query xmlns='{}'><item affiliation='admin'/></query></iq>",
            ns::ADMIN
        ),
        _ => format!("<presence to='{ROOM}/n{user}'><show>away</show></presence>"),
    }
}

proptest! {
    #[test]
    fn occupant_lists_match_the_room_and_hidden_jids_never_leak_s7_2_5(
        actions in prop::collection::vec((0_u8..6, 0_u8..20, 0_u8..6), 0..120)
    ) {
        let mut fixture = TestRoom::new();
        fixture.send_as(0, &action((0, 0, 0)));
        let open = format!(
            "<iq type='set' id='o' to='{ROOM}'><query xmlns='{}'><x xmlns='jabber:x:data' type='submit'>\
             <field var='muc#roomconfig_persistentroom'><value>1</value></field></x></query></iq>",
            ns::OWNER
        );
        fixture.send_as(0, &open);
        for step in actions {
            let before = fixture.moderators();
            let sent = fixture.send_as(step.0, &action(step));
            let after = fixture.moderators();
            for stanza in &sent {
                let to = stanza.to.as_ref().unwrap().to_string();
                let may_see = before.contains(&to) || after.contains(&to);
                let own = to.split('@').next().unwrap();
                let text = String::from_utf8_lossy(stanza.payload()).replace(own, "");
                // Admin query results, such as the ban list, may contain real JIDs (XEP-0045 §9.2).
                let is_list = stanza.has("query", ns::ADMIN);
                prop_assert!(may_see || is_list || !text.contains("veiled"), "{to} sees {text}");
            }
            let room: BTreeSet<String> =
                fixture.home.room.occupants.iter().map(|it| it.nick().to_owned()).collect();
            let there: BTreeSet<String> =
                fixture.home.room.clients().iter().map(Jid::to_string).collect();
            prop_assert_eq!(&fixture.seen.keys().cloned().collect::<BTreeSet<_>>(), &there);
            for seen in fixture.seen.values() {
                prop_assert_eq!(seen, &room);
            }
        }
    }
}

#[test]
fn occupant_ids_are_stable_within_a_room_and_differ_between_rooms_xep_0421() {
    let account = BareJid::parse("hecate@users.example").unwrap();
    let id = |room: &str| {
        let mut fixture = TestRoom::new();
        fixture.home.room.jid = BareJid::parse(room).unwrap();
        fixture.home.room.occupant_id(&account)
    };
    assert_eq!(id(ROOM), id(ROOM));
    assert_ne!(id(ROOM), id("heath@rooms.example"));
    assert!(!id(ROOM).contains("hecate"));
}

#[test]
fn occupant_messages_are_rate_limited() {
    let mut fixture = TestRoom::new();
    fixture.home.room.shared_config.config.set(MucConfig {
        messages_per_second: 2,
        ..MucConfig::default()
    });
    fixture.send_as(0, &action((0, 0, 0)));
    let refused = (0..40).filter(|_| {
        let sent = fixture.send_as(0, &action((0, 6, 0)));
        sent.iter().any(Stanza::is_error)
    });
    assert_eq!(refused.count(), 40 - 21, "the burst is ten seconds' worth");
}

#[test]
fn a_room_round_trips_through_its_records() {
    let mut fixture = TestRoom::new();
    fixture.send_as(0, &action((0, 0, 0)));
    let room = &fixture.home.room;
    let mut step = RoomInputOutcome::default();
    room.write_settings(&mut step);
    let (occupant, client) = room.occupants.clients().next().unwrap();
    write_occupant(occupant, client, &mut step);
    let datum = |write| match write {
        rookery_storage::AccountRecordWrite::Put {
            kind, name, value, ..
        } => rookery_storage::AccountRecord {
            kind: kind.to_owned(),
            name,
            value,
        },
        _ => panic!("only records are put"),
    };
    let records: Vec<_> = step.records.into_iter().map(datum).collect();
    let read = Room::load(room.jid.clone(), Arc::clone(&room.shared_config), &records).unwrap();
    assert_eq!(read.access.settings, room.access.settings);
    assert_eq!(read.clients(), room.clients());
    assert!(read.access.is_locked);
}

/// An unlocked room with these settings, owned by user 0.
pub(super) fn open_room(settings: &str) -> TestRoom {
    let mut fixture = TestRoom::new();
    fixture.send_as(0, &action((0, 0, 0)));
    configure(&mut fixture, settings);
    fixture
}

pub(super) fn configure(fixture: &mut TestRoom, settings: &str) -> Vec<Stanza> {
    let fields = settings.split_terminator(' ').map(|setting| {
        let (name, value) = setting.split_once('=').unwrap();
        format!("<field var='muc#roomconfig_{name}'><value>{value}</value></field>")
    });
    let fields: String = fields.collect();
    let form = format!(
        "<iq type='set' id='o' to='{ROOM}'><query xmlns='{}'><x xmlns='jabber:x:data' type='submit'>{fields}</x></query></iq>",
        ns::OWNER
    );
    fixture.send_as(0, &form)
}

/// The MUC status codes and stanza error conditions in the stanzas that were sent to `user`.
pub(super) fn codes_for(sent: &[Stanza], user: u8) -> Vec<String> {
    let to = TestRoom::client(user);
    let own = sent
        .iter()
        .filter(|it| it.to.as_ref().unwrap().as_str() == to);
    let mut found = Vec::new();
    for stanza in own {
        for child in stanza.children().unwrap() {
            if child.is("error", rookery_stanza::ns::CLIENT) {
                found.push(StanzaError::parse(&child).condition.as_str().to_owned());
            }
            let codes = child.children().filter_map(|it| it.attribute("code"));
            found.extend(codes.map(str::to_owned));
        }
    }
    found
}

#[test]
fn joining_without_a_nickname_is_jid_malformed_s7_2_1() {
    let mut fixture = open_room("");
    for nick in ["", "/\u{a0}"] {
        let enter = format!(
            "<presence to='{ROOM}{nick}'><x xmlns='{}'/></presence>",
            ns::MUC
        );
        let sent = fixture.send_as(1, &enter);
        assert_eq!(codes_for(&sent, 1), ["jid-malformed"], "{nick:?}");
    }
}

#[test]
fn joining_a_non_anonymous_room_warns_the_occupant_s7_2_3() {
    let mut fixture = open_room("whois=anyone enablelogging=1");
    let sent = fixture.send_as(1, &action((1, 0, 0)));
    assert_eq!(codes_for(&sent, 1), ["100", "110", "170"]);
    let sent = fixture.send_as(2, &action((2, 0, 0)));
    let seen = sent
        .iter()
        .filter(|it| it.to.as_ref().unwrap().as_str() == TestRoom::client(1));
    let text: String = seen
        .map(|it| String::from_utf8_lossy(it.payload()).into_owned())
        .collect();
    assert!(text.contains(&TestRoom::client(2)), "{text}");
}

#[test]
fn an_administrator_enters_a_full_room_s7_2_9() {
    let mut fixture = open_room("maxusers=1");
    assert_eq!(
        codes_for(&fixture.send_as(1, &action((1, 0, 0))), 1),
        ["service-unavailable"]
    );
    fixture.send_as(0, &action((0, 13, 1)));
    assert_eq!(
        codes_for(&fixture.send_as(1, &action((1, 0, 0))), 1),
        ["110"]
    );
}

#[test]
fn an_occupant_of_higher_affiliation_cannot_be_kicked_or_muted_s8_2_s8_4() {
    let mut fixture = open_room("");
    for user in 1..4 {
        fixture.send_as(user, &action((user, 0, 0)));
    }
    fixture.send_as(0, &action((0, 13, 1)));
    let sent = fixture.send_as(0, &action((0, 9, 2)));
    let text = String::from_utf8_lossy(sent.last().unwrap().payload()).into_owned();
    assert!(
        text.contains("role='moderator'"),
        "everybody sees it: {text}"
    );
    // User 2 is an unaffiliated moderator, 1 an admin and 0 the owner. None may kick or mute a higher affiliation.
    for (actor, other) in [(2, 1), (2, 0), (1, 0)] {
        let kick = fixture.send_as(actor, &action((actor, 8, other)));
        assert_eq!(codes_for(&kick, actor), ["not-allowed"]);
        let silence = fixture.send_as(actor, &action((actor, 10, other)));
        assert_eq!(codes_for(&silence, actor), ["not-allowed"]);
    }
    assert_eq!(
        codes_for(&fixture.send_as(2, &action((2, 8, 3))), 3),
        ["110", "307"]
    );
}

#[test]
fn revoking_membership_removes_the_occupant_from_a_members_only_room_s9_4() {
    let mut fixture = open_room("membersonly=1");
    let member = format!(
        "<iq type='set' id='m' to='{ROOM}'><query xmlns='{}'><item affiliation='member' jid='veiled1@users.example'/></query></iq>",
        ns::ADMIN
    );
    fixture.send_as(0, &member);
    fixture.send_as(1, &action((1, 0, 0)));
    assert_eq!(
        codes_for(&fixture.send_as(0, &action((0, 12, 1))), 1),
        ["110", "321"]
    );
}

#[test]
fn cancelling_the_initial_configuration_destroys_the_room_s10_1_3() {
    let mut fixture = TestRoom::new();
    fixture.send_as(0, &action((0, 0, 0)));
    let cancel = format!(
        "<iq type='set' id='c' to='{ROOM}'><query xmlns='{}'><x xmlns='jabber:x:data' type='cancel'/></query></iq>",
        ns::OWNER
    );
    let sent = fixture.send_as(0, &cancel);
    assert!(String::from_utf8_lossy(sent[0].payload()).contains("<destroy/>"));
    assert!(fixture.is_destroyed);
}

#[test]
fn an_unreachable_occupant_is_removed_s11_1() {
    let mut fixture = open_room("");
    fixture.send_as(1, &action((1, 0, 0)));
    let error = |condition| {
        format!(
            "<message type='error' to='{ROOM}/n0'><error type='cancel'>\
             <{condition} xmlns='urn:ietf:params:xml:ns:xmpp-stanzas'/></error></message>"
        )
    };
    assert_eq!(
        codes_for(&fixture.send_as(1, &error("not-acceptable")), 0),
        [""; 0]
    );
    assert_eq!(
        codes_for(&fixture.send_as(1, &error("recipient-unavailable")), 0),
        ["333"]
    );
}

#[test]
fn only_available_presence_joins_a_room_s17_2() {
    let mut fixture = open_room("");
    for kind in ["probe", "subscribe", "unavailable", "error"] {
        let presence = format!(
            "<presence type='{kind}' to='{ROOM}/n1'><x xmlns='{}'/></presence>",
            ns::MUC
        );
        assert_eq!(fixture.send_as(1, &presence).len(), 0, "{kind}");
    }
    fixture.send_as(1, &action((1, 0, 0)));
    for kind in ["probe", "subscribe"] {
        let presence = format!("<presence type='{kind}' to='{ROOM}/n1'/>");
        assert_eq!(fixture.send_as(1, &presence).len(), 0, "{kind}");
    }
    assert_eq!(fixture.home.room.occupants(), 2);
}

#[test]
fn a_repeated_join_resends_the_room_state_s17_2() {
    let mut fixture = open_room("");
    let first = fixture.send_as(1, &action((1, 0, 0)));
    let again = fixture.send_as(1, &action((1, 0, 0)));
    let own = |sent: &[Stanza]| {
        let own = sent
            .iter()
            .filter(|it| it.to.as_ref().unwrap().as_str() == TestRoom::client(1));
        own.map(|it| it.payload().clone()).collect::<Vec<_>>()
    };
    assert_eq!(own(&first), own(&again));
}

#[test]
fn forged_room_elements_are_removed_s17_2() {
    let mut fixture = open_room("");
    let forged = format!(
        "<x xmlns='{}'><item affiliation='owner'/><status code='301'/></x>\
         <occupant-id xmlns='{}' id='somebody'/><stanza-id xmlns='urn:xmpp:sid:0' id='1' by='{ROOM}'/>",
        ns::USER,
        ns::OCCUPANT_ID
    );
    let enter = format!(
        "<presence to='{ROOM}/n1'><x xmlns='{}'/>{forged}</presence>",
        ns::MUC
    );
    let said = format!("<message type='groupchat' to='{ROOM}'><body>b</body>{forged}</message>");
    for xml in [enter, said] {
        let sent = fixture.send_as(1, &xml);
        let text: String = sent
            .iter()
            .filter(|it| it.from.as_ref().unwrap().resource() == Some("n1"))
            .map(|it| String::from_utf8_lossy(it.payload()).into_owned())
            .collect();
        assert!(
            !text.contains("301") && !text.contains("somebody"),
            "{text}"
        );
        assert!(
            !text.contains("id='1'") && text.contains("occupant-id"),
            "{text}"
        );
    }
}

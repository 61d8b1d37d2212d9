//! Privacy of imported rooms, and their records in later passes.

use std::sync::Arc;

use rookery_archive::followers::FollowerRecord;
use rookery_import_stream::{FormOption, Room, RoomData};
use rookery_lifecycle::{DomainSet, ReloadableSettings};
use rookery_muc::room::SharedRoomConfig;
use rookery_storage::record::VersionedRecord;

use super::*;

const ROOM: &str = "hall@conference.old.example";

fn with_room(options: &[(&str, &str)], salt: Option<&str>) -> OldServer {
    let options = options
        .iter()
        .map(|(var, value)| FormOption::new(*var, *value))
        .collect();
    let room = Room {
        options,
        occupant_id_salt: salt.map(str::to_owned),
        ..Room::default()
    };
    let mut old = OldServer::default();
    old.account(ROOM).records = vec![Record::Room(RoomData::Room(Box::new(room)))];
    old.account("a@old.example");
    old.account("b@old.example");
    old
}

fn post(old: &mut OldServer, from: &str, nick: &str, payload: &str) {
    let archive = &mut old.account(ROOM).archive;
    let xml = format!(
        "<message from='{from}' to='a@old.example' type='groupchat'><body>hi</body>{payload}</message>"
    );
    archive.insert(
        RECENTLY + archive.len() as u64,
        Message {
            nick: nick.to_owned(),
            xml,
            ..Message::default()
        },
    );
}

fn records(new: &NewServer, owner: &str, kind: &str) -> Vec<rookery_storage::AccountRecord> {
    new.entity(owner)
        .unwrap()
        .data
        .into_iter()
        .map(|it| it.record)
        .filter(|it| it.kind == kind)
        .collect()
}

#[test]
fn no_form_of_a_message_shows_occupants_the_real_jid() {
    let (mut old, new) = (with_room(&[], None), NewServer::new());
    let named = "<x xmlns='http://jabber.org/protocol/muc#user'><item jid='a@old.example'/></x>";
    post(&mut old, "a@old.example/phone", "Nick", "");
    post(&mut old, "a@old.example/phone", "", named);
    post(&mut old, &format!("{ROOM}/Nick"), "", named);
    post(
        &mut old,
        "a@old.example/phone",
        "Nick",
        "<stanza-id xmlns='urn:xmpp:sid:0' by='a@old.example' id='1'/>",
    );
    new.import(&old).unwrap();
    assert_eq!(new.rows(ROOM).len(), 4);
    for row in new.rows(ROOM) {
        let mut shown = row.with.to_string().into_bytes();
        row.to_room_message(&jid(ROOM)).unwrap().write(&mut shown);
        assert!(
            !String::from_utf8(shown).unwrap().contains("a@old"),
            "{row:?}"
        );
        assert!(text(&row).contains("a@old"), "moderators see it: {row:?}");
    }
}

#[test]
fn prosody_s_occupant_ids_stay_and_expose_a_forged_sender() {
    let (mut old, new) = (with_room(&[], Some("salt")), NewServer::new());
    let id = "kF9J+qDXyqkIHNYhibuBHOUz2xHHWDRApkTWBn5ijVg=";
    for claimed in ["a", "b"] {
        post(
            &mut old,
            &format!("{ROOM}/Nick"),
            "",
            &format!(
                "<occupant-id xmlns='urn:xmpp:occupant-id:0' id='{id}'/>\
                 <x xmlns='http://jabber.org/protocol/muc#user'><item jid='{claimed}@old.example'/></x>"
            ),
        );
    }
    new.import(&old).unwrap();
    let found: Vec<_> = new
        .rows(ROOM)
        .iter()
        .map(text)
        .map(|it| (it.contains(id), it.contains("@old.example")))
        .collect();
    assert_eq!(found, [(true, true), (true, false)]);
}

#[test]
fn unreadable_access_options_close_the_room() {
    for options in [
        &[][..],
        &[
            ("muc#roomconfig_membersonly", "maybe"),
            ("muc#roomconfig_whois", "friends"),
        ],
        &[
            ("muc#roomconfig_membersonly", "0"),
            ("muc#roomconfig_passwordprotectedroom", "1"),
        ],
    ] {
        let new = NewServer::new();
        new.import(&with_room(options, None)).unwrap();
        let shared = SharedRoomConfig {
            hooks: rookery_delivery::Hooks::default(),
            config: ReloadableSettings::default(),
            secret: Vec::new(),
            searchable: DomainSet::default(),
            administrators: ReloadableSettings::default(),
            defences: rookery_muc::room::RoomDefences::default(),
        };
        let room = rookery_muc::room::Room::load(
            jid(ROOM),
            Arc::new(shared),
            &records(&new, ROOM, "muc.room"),
        );
        assert_eq!(
            room.unwrap().overview().settings,
            ["persistent", "members_only", "moderated"]
        );
    }
}

#[test]
fn a_later_pass_keeps_the_authors_and_moves_the_subscriptions() {
    let mut old = with_room(
        &[
            ("muc#roomconfig_membersonly", "0"),
            ("allow_subscription", "1"),
        ],
        None,
    );
    old.account(ROOM)
        .records
        .push(Record::Room(RoomData::Subscriber {
            jid: "b@old.example".to_owned(),
            nick: "B".to_owned(),
            nodes: vec!["urn:xmpp:mucsub:nodes:messages".to_owned()],
        }));
    let new = NewServer::new();
    for author in ["a@old.example", "far@far.example", "b@old.example"] {
        post(&mut old, author, "Nick", "");
        new.import(&old).unwrap();
    }
    old.account(ROOM).records.push(Record::Room(RoomData::VCard(
        "<vCard xmlns='vcard-temp'/>".to_owned(),
    )));
    let before = records(&new, ROOM, FollowerRecord::KIND);
    new.import(&old).unwrap();
    assert_eq!(records(&new, ROOM, FollowerRecord::KIND), before);
    assert_eq!(records(&new, ROOM, "correspondent").len(), 2);
    assert_eq!(records(&new, "b@old.example", "room_service").len(), 1);
    let follower = FollowerRecord::from_record(&records(&new, ROOM, FollowerRecord::KIND)[0].value);
    assert_eq!(follower.unwrap().since, new.rows(ROOM)[2].id.order());
}

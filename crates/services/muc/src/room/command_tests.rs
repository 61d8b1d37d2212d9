//! Tests of a room's ad-hoc commands and data forms.

use super::tests::{TestRoom, action, codes_for, open_room};
use super::*;

/// Executes a command as a user, with a form if there are fields.
fn execute(fixture: &mut TestRoom, user: u8, node: &str, fields: &[(&str, &str)]) -> Vec<Stanza> {
    let fields = fields
        .iter()
        .map(|(name, value)| format!("<field var='{name}'><value>{value}</value></field>"));
    let fields: String = fields.collect();
    let form = if fields.is_empty() {
        fields
    } else {
        format!("<x xmlns='jabber:x:data' type='submit'>{fields}</x>")
    };
    let request = format!(
        "<iq type='set' id='c' to='cave@rooms.example'><command node='{node}' \
         xmlns='http://jabber.org/protocol/commands'>{form}</command></iq>"
    );
    fixture.send_as(user, &request)
}

fn text(sent: &[Stanza], user: u8) -> String {
    let to = TestRoom::client(user);
    let own = sent
        .iter()
        .filter(|it| it.to.as_ref().unwrap().as_str() == to);
    own.map(|it| String::from_utf8_lossy(it.payload()).into_owned())
        .collect()
}

const CREATE: &str = "urn:xmpp:hats:commands:create";
const ASSIGN: &str = "urn:xmpp:hats:commands:assign";
const TEACHER: [(&str, &str); 3] = [
    ("hats#title", "Teacher"),
    ("hats#uri", "urn:x:teacher"),
    ("hats#hue", "12.5"),
];

#[test]
fn hats_assigned_by_admins_are_visible_to_all_occupants_xep_0317() {
    let mut fixture = open_room("");
    fixture.send_as(1, &action((1, 0, 0)));
    assert_eq!(
        codes_for(&execute(&mut fixture, 1, CREATE, &TEACHER), 1),
        ["forbidden"]
    );
    let created = execute(&mut fixture, 0, CREATE, &TEACHER);
    assert!(text(&created, 0).contains("status='completed'"));
    assert_eq!(codes_for(&created, 1), ["104"]);
    let wear = [
        ("hats#jid", "veiled1@users.example"),
        ("hats#uri", "urn:x:teacher"),
    ];
    let hat = "<hat title='Teacher' uri='urn:x:teacher' hue='12.5'/>";
    assert!(text(&execute(&mut fixture, 0, ASSIGN, &wear), 1).contains(hat));
    assert!(text(&fixture.send_as(2, &action((2, 0, 0))), 2).contains(hat));
    let listed = execute(&mut fixture, 1, "urn:xmpp:hats:commands:list", &[]);
    assert!(text(&listed, 1).contains("urn:x:teacher"));
    // The list of hat assignments (XEP-0317) contains real JIDs, so an ordinary occupant may not read it.
    let assigned = "urn:xmpp:hats:commands:list-assigned";
    assert_eq!(
        codes_for(&execute(&mut fixture, 1, assigned, &[]), 1),
        ["forbidden"]
    );
    assert!(text(&execute(&mut fixture, 0, assigned, &[]), 0).contains("veiled1"));
    let destroyed = execute(&mut fixture, 0, "urn:xmpp:hats:commands:destroy", &TEACHER);
    assert!(text(&destroyed, 2).contains("<occupant-id") && !text(&destroyed, 2).contains(hat));
}

#[test]
fn self_asserted_hats_are_removed_xep_0317() {
    let mut fixture = open_room("");
    let forged = "<presence to='cave@rooms.example/n1'><x xmlns='http://jabber.org/protocol/muc'/>\
        <hats xmlns='urn:xmpp:hats:0'><hat title='Teacher' uri='urn:x:teacher'/></hats></presence>";
    assert!(!text(&fixture.send_as(1, forged), 0).contains("Teacher"));
}

#[test]
fn an_invalid_command_form_is_a_bad_payload_xep_0050_s3_4() {
    let mut fixture = open_room("");
    let asked = execute(&mut fixture, 0, CREATE, &[]);
    assert!(text(&asked, 0).contains("status='executing'"));
    for (name, value) in [
        ("hats#title", ""),
        ("hats#uri", "no uri"),
        ("hats#hue", "red"),
    ] {
        let form = TEACHER.map(|field| {
            if field.0 == name {
                (name, value)
            } else {
                field
            }
        });
        let sent = execute(&mut fixture, 0, CREATE, &form);
        assert!(text(&sent, 0).contains("<bad-payload"), "{name}");
    }
    assert_eq!(
        codes_for(&execute(&mut fixture, 0, "urn:x:none", &[]), 0),
        ["item-not-found"]
    );
}

#[test]
fn a_member_sets_and_changes_notifications_by_registering_s7_10() {
    let mut fixture = open_room("");
    let register = |notify: &str| {
        format!(
            "<iq type='set' id='r' to='cave@rooms.example'><query xmlns='jabber:iq:register'>\
             <x xmlns='jabber:x:data' type='submit'>\
             <field var='FORM_TYPE'><value>http://jabber.org/protocol/muc#register</value></field>\
             <field var='muc#register_roomnick'><value>thirdwitch</value></field>\
             <field var='muc#register_notify'><value>{notify}</value></field></x></query></iq>"
        )
    };
    let say = "<message type='groupchat' to='cave@rooms.example'><body>Hail</body></message>";
    for (notify, is_notified) in [("mentions", false), ("all", true), ("mentions", false)] {
        fixture.send_as(1, &register(notify));
        let sent = fixture.send_as(0, say);
        let away = sent.iter().filter(|it| it.to.as_ref().unwrap().is_bare());
        assert_eq!(away.count(), usize::from(is_notified), "{notify}");
    }
}

#[test]
fn a_mention_uri_may_be_percent_encoded_rfc5122_s2_2() {
    let mut fixture = open_room("");
    let add = "<iq type='set' id='m' to='cave@rooms.example'><query xmlns='http://jabber.org/protocol/muc#admin'>\
        <item affiliation='member' jid='veiled1@users.example'/></query></iq>";
    fixture.send_as(0, add);
    let say = |uri: &str| {
        format!(
            "<message type='groupchat' to='cave@rooms.example'><body>Hail</body>\
             <reference xmlns='urn:xmpp:reference:0' type='mention' uri='{uri}'/></message>"
        )
    };
    for uri in [
        "xmpp:veiled1@users.example",
        "xmpp:veiled%31@users.example?message",
    ] {
        let sent = fixture.send_as(0, &say(uri));
        let mut to = sent.iter().filter_map(|it| it.to.as_ref());
        assert!(to.any(|to| to.as_str() == "veiled1@users.example"), "{uri}");
    }
}

#[test]
fn a_command_node_answers_disco_info_xep_0050_s2_2() {
    let mut fixture = open_room("");
    let ask = |node: &str| {
        format!(
            "<iq type='get' id='d' to='cave@rooms.example'><query node='{node}' \
             xmlns='http://jabber.org/protocol/disco#info'/></iq>"
        )
    };
    let sent = text(&fixture.send_as(0, &ask(CREATE)), 0);
    assert!(sent.contains("category='automation' type='command-node'"));
    assert!(sent.contains("var='http://jabber.org/protocol/commands'"));
    assert_eq!(
        codes_for(&fixture.send_as(1, &ask(CREATE)), 1),
        ["forbidden"]
    );
}

#[test]
fn a_removed_account_loses_its_affiliation_and_hats_xep_0077_s3_2() {
    let mut fixture = open_room("");
    fixture.send_as(0, &action((0, 13, 1)));
    fixture.send_as(0, &action((0, 13, 2)));
    execute(&mut fixture, 0, CREATE, &TEACHER);
    let wear = [
        ("hats#jid", "veiled1@users.example"),
        ("hats#uri", "urn:x:teacher"),
    ];
    execute(&mut fixture, 0, ASSIGN, &wear);
    let notice = "<presence type='unsubscribed' to='cave@rooms.example'>\
        <item xmlns='jabber:iq:roster' jid='veiled1@users.example' subscription='remove'/></presence>";
    let account = BareJid::parse("veiled1@users.example").unwrap();
    // Only the host may announce that an account was deleted.
    fixture.send_as(2, notice);
    assert_eq!(fixture.room().affiliation_of(&account), Affiliation::Admin);
    fixture.send_from("users.example", notice);
    assert_eq!(fixture.room().affiliation_of(&account), Affiliation::None);
    assert!(!text(&fixture.send_as(1, &action((1, 0, 0))), 1).contains("Teacher"));
}

#[test]
fn joining_an_ownerless_room_grants_no_affiliation() {
    let mut fixture = open_room("persistentroom=1");
    let notice = "<presence type='unsubscribed' to='cave@rooms.example'>\
        <item xmlns='jabber:iq:roster' jid='veiled0@users.example' subscription='remove'/></presence>";
    fixture.send_from("users.example", notice);
    fixture.send_as(1, &action((1, 0, 0)));
    let account = BareJid::parse("veiled1@users.example").unwrap();
    assert_eq!(fixture.room().affiliation_of(&account), Affiliation::None);
}

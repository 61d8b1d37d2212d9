//! The table of who sees what in `docs/operations/rooms.md`, checked for each kind of room and each route to the data.

use rookery_stanza::Stanza;

use super::tests::{Stage, action, configure, open_room, told};
use crate::affiliation::{Affiliation, Role};
use crate::ns;

const ROOM: &str = "cave@rooms.example";
const OWNER: u8 = 0;
const OCCUPANT: u8 = 1;
const ADMIN: u8 = 2;
const MEMBER: u8 = 3;
const STRANGER: u8 = 4;
const BANNED: u8 = 5;

/// The settings that decide what a room discloses.
#[derive(Clone, Copy, Debug)]
struct Kind {
    members_only: bool,
    password: bool,
    moderated: bool,
    public: bool,
    logged: bool,
    non_anonymous: bool,
}

fn kinds() -> impl Iterator<Item = Kind> {
    (0..64).map(|bits: u8| Kind {
        members_only: bits & 1 != 0,
        password: bits & 2 != 0,
        moderated: bits & 4 != 0,
        public: bits & 8 != 0,
        logged: bits & 16 != 0,
        non_anonymous: bits & 32 != 0,
    })
}

fn iq(kind: &str, payload: &str) -> String {
    format!("<iq type='{kind}' id='i' to='{ROOM}'>{payload}</iq>")
}

fn affiliate(user: u8, affiliation: &str) -> String {
    let item = format!("<item jid='veiled{user}@users.example' affiliation='{affiliation}'/>");
    iq(
        "set",
        &format!("<query xmlns='{}'>{item}</query>", ns::ADMIN),
    )
}

fn register(nick: &str) -> String {
    let field = |name, value| format!("<field var='{name}'><value>{value}</value></field>");
    let fields = [
        field("FORM_TYPE", ns::REGISTER_FORM),
        field("muc#register_roomnick", nick),
        field("muc#register_notify", "all"),
    ];
    let form = format!(
        "<x xmlns='jabber:x:data' type='submit'>{}</x>",
        fields.concat()
    );
    iq(
        "set",
        &format!("<query xmlns='{}'>{form}</query>", ns::REGISTER),
    )
}

/// All that `user` was sent, as text.
fn received(sent: &[Stanza], user: u8) -> String {
    let account = format!("veiled{user}@users.example");
    let mut text = Vec::new();
    for stanza in sent
        .iter()
        .filter(|it| it.to.as_ref().unwrap().bare_str() == account)
    {
        stanza.write(&mut text);
    }
    String::from_utf8(text).unwrap()
}

fn affiliation(stage: &Stage, user: u8) -> Affiliation {
    stage
        .room()
        .affiliation(&Stage::client(user).parse().unwrap())
}

/// A room with a subject, in which the owner and one member are present.
fn room(kind: Kind) -> Stage {
    let mut stage = open_room("");
    for (user, affiliation) in [
        (OCCUPANT, "member"),
        (ADMIN, "admin"),
        (MEMBER, "member"),
        (BANNED, "outcast"),
    ] {
        stage.says(OWNER, &affiliate(user, affiliation));
    }
    stage.says(OCCUPANT, &action((OCCUPANT, 0, 0)));
    let subject = "<subject>the plot</subject>";
    stage.says(
        OWNER,
        &format!("<message type='groupchat' to='{ROOM}'>{subject}</message>"),
    );
    let settings = format!(
        "membersonly={} roomsecret={} moderatedroom={} publicroom={} enablelogging={} whois={}",
        kind.members_only,
        if kind.password { "sesame" } else { "" },
        kind.moderated,
        kind.public,
        kind.logged,
        if kind.non_anonymous {
            "anyone"
        } else {
            "moderators"
        },
    );
    assert!(
        !configure(&mut stage, &settings)
            .iter()
            .any(Stanza::is_error)
    );
    stage
}

/// The data that one user can read, by route.
#[derive(Debug, PartialEq, Eq)]
struct Seen {
    archive: bool,
    subject: bool,
    nicknames: bool,
    owner_jids: bool,
    member_jids: bool,
    forwarded: bool,
}

fn observe(stage: &mut Stage, user: u8) -> Seen {
    let mut ask = |kind, payload: &str| received(&stage.says(user, &iq(kind, payload)), user);
    let info = ask(
        "get",
        "<query xmlns='http://jabber.org/protocol/disco#info'/>",
    );
    let items = ask(
        "get",
        "<query xmlns='http://jabber.org/protocol/disco#items'/>",
    );
    let members = ask(
        "get",
        &format!(
            "<query xmlns='{}'><item affiliation='member'/></query>",
            ns::ADMIN
        ),
    );
    let archive = ask("set", "<query xmlns='urn:xmpp:mam:2'/>");
    assert_eq!(archive, ask("get", "<metadata xmlns='urn:xmpp:mam:2'/>"));
    let mention = format!(
        "<message type='groupchat' to='{ROOM}'><body>secret</body><reference xmlns='urn:xmpp:reference:0' \
         type='mention' uri='xmpp:veiled{user}@users.example'/></message>"
    );
    Seen {
        archive: archive.is_empty(),
        subject: info.contains("the plot"),
        nicknames: items.contains("/n1"),
        owner_jids: info.contains("veiled0"),
        member_jids: members.contains("jid='veiled1"),
        forwarded: received(&stage.says(OWNER, &mention), user).contains("secret"),
    }
}

fn expected(kind: Kind, user: u8) -> Seen {
    let inside = matches!(user, OCCUPANT | ADMIN) || (user == MEMBER && !kind.password);
    let may_enter = user != BANNED && !kind.members_only && !kind.password;
    let details = inside || (may_enter && kind.public);
    Seen {
        archive: inside || (may_enter && kind.logged),
        subject: details,
        nicknames: details,
        owner_jids: details && kind.non_anonymous,
        member_jids: user == ADMIN || (inside && kind.non_anonymous),
        forwarded: inside,
    }
}

#[test]
fn each_user_sees_what_the_table_says_in_each_kind_of_room() {
    for kind in kinds() {
        let mut stage = room(kind);
        for user in [OCCUPANT, ADMIN, MEMBER, STRANGER, BANNED] {
            assert_eq!(
                observe(&mut stage, user),
                expected(kind, user),
                "user {user} in {kind:?}"
            );
        }
    }
}

#[test]
fn registering_passes_neither_password_nor_moderation_nor_member_list_s7_10() {
    for kind in kinds() {
        let mut stage = room(kind);
        for user in [STRANGER, BANNED] {
            stage.says(user, &register("newcomer"));
            let is_open =
                user == STRANGER && !(kind.password || kind.moderated || kind.members_only);
            let seen_as = if is_open { MEMBER } else { user };
            assert_eq!(
                affiliation(&stage, user) == Affiliation::Member,
                is_open,
                "{kind:?}"
            );
            assert_eq!(
                observe(&mut stage, user),
                expected(kind, seen_as),
                "user {user} in {kind:?}"
            );
        }
    }
}

#[test]
fn outsiders_cannot_probe_for_nicknames_or_accounts() {
    let probes: [fn(u8) -> String; 4] = [
        |user| register(&format!("n{user}")),
        |user| format!("<message type='chat' to='{ROOM}/n{user}'/>"),
        |user| {
            format!("<iq type='get' id='i' to='{ROOM}/n{user}'><ping xmlns='urn:xmpp:ping'/></iq>")
        },
        |user| {
            let decline = format!("<decline to='veiled{user}@users.example'/>");
            format!(
                "<message to='{ROOM}'><x xmlns='{}'>{decline}</x></message>",
                ns::USER
            )
        },
    ];
    for kind in kinds().filter(|kind| kind.password || kind.members_only) {
        let mut stage = room(kind);
        for probe in probes {
            let [present, absent] =
                [OCCUPANT, 9].map(|user| told(&stage.says(STRANGER, &probe(user)), STRANGER));
            assert_eq!(present, absent, "{} in {kind:?}", probe(OCCUPANT));
        }
    }
}

#[test]
fn owners_close_registration_and_members_still_reserve_nicknames_s7_10() {
    let mut stage = open_room("allowregistration=0");
    assert_eq!(
        told(&stage.says(STRANGER, &register("a")), STRANGER),
        ["not-allowed"]
    );
    stage.says(OWNER, &affiliate(MEMBER, "member"));
    stage.says(MEMBER, &register("b"));
    assert!(stage.room().affiliations.owner_of("b").is_some());
}

#[test]
fn an_occupant_who_gave_the_password_may_register_s7_10() {
    let mut stage = open_room("roomsecret=sesame");
    let x = format!("<x xmlns='{}'><password>sesame</password></x>", ns::MUC);
    stage.says(STRANGER, &format!("<presence to='{ROOM}/a'>{x}</presence>"));
    stage.says(STRANGER, &register("a"));
    assert_eq!(affiliation(&stage, STRANGER), Affiliation::Member);
}

#[test]
fn a_member_does_not_regain_voice_by_registering_s8_4() {
    let mut stage = open_room("moderatedroom=1");
    stage.says(OWNER, &affiliate(OCCUPANT, "member"));
    stage.says(OCCUPANT, &action((OCCUPANT, 0, 0)));
    stage.says(OWNER, &action((OWNER, 10, OCCUPANT)));
    stage.says(OCCUPANT, &register("n1"));
    assert_eq!(
        stage.room().role(&Stage::client(OCCUPANT).parse().unwrap()),
        Role::Visitor
    );
}

#[test]
fn each_change_to_an_absent_user_reaches_those_who_see_real_jids_s9_3() {
    let invite = format!(
        "<message to='{ROOM}'><x xmlns='{}'><invite to='veiled4@users.example'/></x></message>",
        ns::USER
    );
    let leave = iq(
        "set",
        &format!("<query xmlns='{}'><remove/></query>", ns::REGISTER),
    );
    let admins =
        "<field var='muc#roomconfig_roomadmins'><value>veiled4@users.example</value></field>";
    let form = format!(
        "<query xmlns='{}'><x xmlns='jabber:x:data' type='submit'>{admins}</x></query>",
        ns::OWNER
    );
    let deletion = format!(
        "<presence type='unsubscribed' to='{ROOM}'><item xmlns='jabber:iq:roster' jid='veiled4@users.example'/></presence>"
    );
    let changes = [
        (Stage::client(OWNER), invite, "member"),
        (Stage::client(STRANGER), leave, "none"),
        (
            Stage::client(OWNER),
            affiliate(STRANGER, "outcast"),
            "outcast",
        ),
        (Stage::client(OWNER), iq("set", &form), "admin"),
        ("users.example".to_owned(), deletion, "none"),
    ];
    for kind in kinds().filter(|kind| kind.members_only) {
        let mut stage = room(kind);
        for (from, change, affiliation) in &changes {
            let sent = stage.hears_from(from, change);
            let item = format!("affiliation='{affiliation}' jid='veiled4@users.example'");
            assert!(received(&sent, OWNER).contains(&item), "{change}");
            assert_eq!(
                received(&sent, OCCUPANT).contains("veiled4"),
                kind.non_anonymous,
                "{change}"
            );
        }
    }
}

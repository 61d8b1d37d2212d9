//! Tests of the defences against spam, with a fake source of block lists.

mod rejoining;

use parking_lot::Mutex;
use rookery_abuse::{AbuseConfig, AbusePolicy, ListScope, Preset, SpamListSource, SpamLists};
use rookery_extension::{VirtualHost, VirtualHosts};
use rookery_lifecycle::ReloadableSettings;
use rookery_xml::{StreamNamespaces, XmlLimits};

use super::*;

const ROOM: &str = "cave@rooms.example.org";
const WAIT: &str = "policy-violation wait";
const FORBIDDEN: &str = "forbidden auth";

/// One stanza of each kind that the limit covers, for an occupant. `N` stands for a number that changes.
const ACTIONS: [&str; 12] = [
    "<message type='groupchat' to='ROOM'><body>TEXT</body></message>",
    "<message type='groupchat' to='ROOM'><subject>TEXT</subject></message>",
    "<message type='groupchat' to='ROOM'><active xmlns='http://jabber.org/protocol/chatstates'/><html xmlns='urn:example'>TEXT</html></message>",
    "<message type='chat' to='ROOM/owner'><body>TEXT</body></message>",
    "<message to='ROOM'><x xmlns='MUC#user'><invite to='a@b.example'><reason>TEXT</reason></invite></x></message>",
    "<message to='ROOM'><x xmlns='MUC#user'><decline to='ROOM/owner'><reason>TEXT</reason></decline></x></message>",
    "<presence to='ROOM/guest'><status>TEXT N</status></presence>",
    "<presence to='ROOM/TEXT N'/>",
    "<presence to='ROOM/TEXT N'><x xmlns='MUC'/></presence>",
    "<presence type='unavailable' to='ROOM/guest'/>|<presence to='ROOM/guest'><x xmlns='MUC'/><status>TEXT</status></presence>",
    "<iq type='set' id='i' to='ROOM'><subscribe xmlns='urn:xmpp:mucsub:0' nick='TEXT N'/></iq>",
    REGISTER,
];
const REGISTER: &str = "<iq type='set' id='i' to='ROOM'><query xmlns='jabber:iq:register'><x xmlns='jabber:x:data' type='submit'>\
    <field var='FORM_TYPE'><value>MUC#register</value></field><field var='muc#register_roomnick'><value>TEXT N</value></field></x></query></iq>";
const SAY: &str = ACTIONS[0];
const SUBSCRIBE: &str = ACTIONS[10];

/// Lists the entries for their scopes, and forbids the word `advert`.
#[derive(Debug, Default)]
struct FakeLists(Mutex<Vec<(&'static str, ListScope)>>);

impl SpamListSource for FakeLists {
    fn blocks(&self, jid: &Jid, scope: ListScope) -> bool {
        self.0.lock().contains(&(jid.bare_str(), scope))
    }

    fn forbids(&self, stanza: &Stanza) -> bool {
        let nick = stanza.to.as_ref().and_then(Jid::resource);
        String::from_utf8_lossy(stanza.payload()).contains("advert")
            || nick.is_some_and(|it| it.contains("advert"))
    }

    fn version(&self) -> u64 {
        self.0.lock().len() as u64 + 1
    }
}

struct Fixture {
    room: Room,
    lists: Arc<FakeLists>,
    now: u64,
    count: u64,
}

impl Fixture {
    /// An open room of `owner@example.org` with the public preset, in which a remote guest has joined.
    fn new(change: impl FnOnce(&mut AbuseConfig, &mut MucConfig)) -> Self {
        let mut abuse = AbuseConfig {
            preset: Some(Preset::Public),
            ..AbuseConfig::default()
        };
        let mut config = MucConfig::default();
        change(&mut abuse, &mut config);
        let options = ["allow_subscription=1", "changesubject=1"];
        config.default_options.extend(options.map(str::to_owned));
        config.lock_new_rooms = false;
        let (lists, port) = (Arc::<FakeLists>::default(), SpamLists::default());
        port.set(Arc::<FakeLists>::clone(&lists));
        let host = VirtualHost {
            abuse: Arc::new(abuse.policy(&rookery_abuse::HostAbuseConfig::default())),
            ..VirtualHost::new(BareJid::parse("example.org").unwrap())
        };
        let hosts = VirtualHosts::new([host]).with_abuse(AbusePolicy::default(), port);
        let admins = ["admin@example.org", "admin@tenant.example"];
        let shared = SharedRoomConfig {
            hooks: rookery_delivery::Hooks::default(),
            config: ReloadableSettings::new(config),
            secret: vec![7; 32],
            searchable: DomainSet::default(),
            administrators: ReloadableSettings::new(admins.map(BareJid::from_prepared).into()),
            defences: RoomDefences {
                hosts: ReloadableSettings::new(hosts),
                ..RoomDefences::default()
            },
        };
        let room = Room::with_default_options(BareJid::parse(ROOM).unwrap(), Arc::new(shared));
        let mut fixture = Self {
            room,
            lists,
            now: 1_000_000,
            count: 0,
        };
        for user in ["owner@example.org", "guest@far.example"] {
            fixture.now += 1000;
            assert_eq!(fixture.join(user), "");
        }
        fixture
    }

    /// The same with a burst of five, and with registration.
    fn strict() -> Self {
        Self::new(|abuse, _| {
            abuse.rooms.guest_burst = Some(5);
            abuse.rooms.self_registration = Some(true);
            abuse.exempt = Some(vec!["bot@far.example".to_owned()]);
        })
    }

    /// Sends the stanzas of a template, and returns the outcome of the last.
    fn send(&mut self, user: &str, template: &str, text: &str) -> RoomInputOutcome {
        self.count += 1;
        let xml = template.replace("ROOM", ROOM).replace("MUC", ns::MUC);
        let xml = xml.replace(" N", &format!(" {}", self.count));
        let namespaces = StreamNamespaces::with_default(rookery_stanza::ns::CLIENT);
        let mut step = RoomInputOutcome::default();
        for xml in xml.replace("TEXT", text).split('|') {
            let stanza = Stanza::parse(xml.to_owned().into(), &namespaces, &XmlLimits::default());
            let from = Jid::parse(&format!("{user}/pc")).unwrap();
            step = (self.room).handle(stanza.unwrap().with_from(from), None, self.now);
        }
        step
    }

    /// Returns the condition and type of the error; empty if there is none.
    fn ask(&mut self, user: &str, template: &str) -> String {
        error_in(&self.send(user, template, "hello"))
    }

    fn join(&mut self, user: &str) -> String {
        let nick = user.split('@').next().unwrap();
        let join = format!("<presence to='ROOM/{nick}'><x xmlns='MUC'/></presence>");
        self.ask(user, &join)
    }

    fn administer(&mut self, user: &str, item: &str) -> String {
        let iq = format!(
            "<iq type='set' id='i' to='ROOM'><query xmlns='MUC#admin'><item {item}/></query></iq>"
        );
        self.ask(user, &iq)
    }

    /// Repeats an action 20 times, and counts how often it passes.
    fn passes(&mut self, user: &str, template: &str) -> usize {
        let errors: Vec<_> = (0..20).map(|_| self.ask(user, template)).collect();
        assert!(
            errors.iter().all(|it| ["", WAIT].contains(&&**it)),
            "{template}: {errors:?}"
        );
        errors.iter().filter(|it| it.is_empty()).count()
    }

    fn has(&self, user: &str) -> bool {
        self.room.clients().iter().any(|it| it.bare_str() == user)
    }
}

fn error_in(step: &RoomInputOutcome) -> String {
    let error = step.effects.iter().find_map(|effect| match effect {
        RoomEffect::Send(stanza) => stanza.child("error", rookery_stanza::ns::CLIENT).unwrap(),
        _ => None,
    });
    let text = |it: Element| {
        let condition = StanzaError::parse(&it).condition.as_str();
        format!("{condition} {}", it.attribute("type").unwrap())
    };
    error.map(text).unwrap_or_default()
}

fn shows(step: &RoomInputOutcome, text: &str) -> bool {
    step.effects.iter().any(|effect| match effect {
        RoomEffect::Send(it) | RoomEffect::FanOut(it, _) => {
            !it.is_error() && String::from_utf8_lossy(it.payload()).contains(text)
        }
        _ => false,
    })
}

#[test]
fn the_guest_limit_covers_every_kind_of_action() {
    for action in ACTIONS {
        let passed = Fixture::strict().passes("guest@far.example", action);
        assert_eq!(passed, 4, "{action}");
        let mut unlimited = Fixture::new(|abuse, _| abuse.preset = None);
        assert_eq!(
            unlimited.passes("guest@far.example", action),
            20,
            "{action}"
        );
    }
}

#[test]
fn voice_requests_and_each_invitation_of_a_message_count() {
    let mut fixture = Fixture::strict();
    let invite = ACTIONS[4].replace("<invite", "<invite to='c@b.example'/><invite");
    assert_eq!(fixture.passes("guest@far.example", &invite), 2);

    let mut fixture = Fixture::strict();
    fixture.administer("owner@example.org", "nick='guest' role='visitor'");
    let request = "<message to='ROOM'><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>MUC#request</value>\
        </field><field var='muc#role'><value>participant</value></field></x></message>";
    assert_eq!(fixture.passes("guest@far.example", request), 4);
}

#[test]
fn members_moderators_exempt_addresses_and_signals_have_no_such_limit() {
    let mut fixture = Fixture::strict();
    fixture.administer(
        "owner@example.org",
        "jid='member@far.example' affiliation='member'",
    );
    let marker = "<message type='groupchat' to='ROOM'><displayed xmlns='urn:xmpp:chat-markers:0' id='1'/></message>";
    assert_eq!(fixture.passes("guest@far.example", marker), 20);
    assert_eq!(fixture.passes("guest@far.example", SAY), 3);
    assert_eq!(fixture.join("late@far.example"), WAIT);
    fixture.administer("owner@example.org", "nick='guest' role='moderator'");
    for user in ["member@far.example", "bot@far.example", "guest@far.example"] {
        assert_eq!(fixture.join(user), "");
        assert_eq!(fixture.passes(user, SAY), 20, "{user}");
    }
}

#[test]
fn an_occupant_can_rejoin_ping_and_leave_during_a_flood() {
    let mut fixture = Fixture::strict();
    fixture.passes("guest@far.example", SAY);
    let rejoin = "<presence to='ROOM/guest'><x xmlns='MUC'/><status>TEXT</status></presence>";
    let step = fixture.send("guest@far.example", rejoin, "smuggled");
    assert!(error_in(&step).is_empty() && shows(&step, "110") && !shows(&step, "smuggled"));
    let ping = "<iq type='get' id='i' to='ROOM/guest'><ping xmlns='urn:xmpp:ping'/></iq>";
    assert_eq!(fixture.ask("guest@far.example", ping), "");
    fixture.ask(
        "guest@far.example",
        "<presence type='unavailable' to='ROOM/guest'/>",
    );
    assert!(!fixture.has("guest@far.example"));
}

#[test]
fn a_banned_user_cannot_use_up_the_limit() {
    let mut fixture = Fixture::strict();
    fixture.administer(
        "owner@example.org",
        "jid='banned@far.example' affiliation='outcast'",
    );
    for action in ACTIONS {
        fixture.ask("banned@far.example", action);
    }
    assert_eq!(fixture.passes("guest@far.example", SAY), 4);
}

#[test]
fn messages_per_second_covers_every_kind_of_message() {
    for action in &ACTIONS[..6] {
        let mut fixture =
            Fixture::new(|abuse, muc| (abuse.preset, muc.messages_per_second) = (None, 1));
        assert_eq!(fixture.passes("owner@example.org", action), 11, "{action}");
    }
}

#[test]
fn a_guest_cannot_send_a_forbidden_phrase_in_any_way() {
    for action in ACTIONS {
        let mut fixture = Fixture::strict();
        let step = fixture.send("guest@far.example", action, "advert");
        assert_eq!(error_in(&step), "policy-violation modify", "{action}");
        assert!(step.refuses_spam && step.effects.len() == 1, "{action}");
    }
    let mut fixture = Fixture::strict();
    assert_eq!(
        error_in(&fixture.send("owner@example.org", SAY, "advert")),
        ""
    );
    let leave = "<presence type='unavailable' to='ROOM/guest'><status>TEXT</status></presence>";
    let step = fixture.send("guest@far.example", leave, "advert");
    assert!(!fixture.has("guest@far.example") && !shows(&step, "advert"));
}

#[test]
fn a_listed_user_is_removed_before_the_next_message_and_stays_out() {
    for (scope, affiliation, is_removed) in [
        (ListScope::Rooms, "none", true),
        (ListScope::Rooms, "member", false),
        (ListScope::Everything, "admin", true),
        (ListScope::Strangers, "none", false),
    ] {
        for user in ["eve@far.example", "eve@example.org"] {
            let mut fixture = Fixture::new(|abuse, _| abuse.rooms.self_registration = Some(true));
            fixture.administer(
                "owner@example.org",
                &format!("jid='{user}' affiliation='{affiliation}'"),
            );
            assert_eq!(fixture.join(user) + &fixture.ask(user, SUBSCRIBE), "");
            fixture.lists.0.lock().push((user, scope));
            let step = fixture.send("owner@example.org", SAY, "hello");
            let Some(RoomEffect::Reflect { to, .. }) = step.effects.last() else {
                panic!("{step:?}");
            };
            assert_eq!(to.iter().all(|it| it.bare_str() != user), is_removed);
            assert_eq!(shows(&step, "301"), is_removed);
            assert_eq!(fixture.room.followers() == 0, is_removed);
            for action in ACTIONS.into_iter().filter(|_| is_removed) {
                assert_eq!(fixture.ask(user, action), FORBIDDEN, "{action}");
            }
        }
    }
}

#[test]
fn neither_registering_nor_an_invitation_takes_a_guest_off_a_list() {
    let mut fixture = Fixture::strict();
    assert_eq!(fixture.ask("guest@far.example", REGISTER), "");
    let listed = ["guest@far.example", "a@b.example"].map(|it| (it, ListScope::Rooms));
    fixture.lists.0.lock().extend(listed);
    assert_eq!(fixture.ask("owner@example.org", ACTIONS[4]), "");
    for (user, _) in listed {
        assert_eq!(fixture.join(user), FORBIDDEN);
    }
}

#[test]
fn a_listed_member_is_removed_with_its_membership() {
    let mut fixture = Fixture::strict();
    let set = |to| format!("jid='guest@far.example' affiliation='{to}'");
    fixture.administer("owner@example.org", &set("member"));
    (fixture.lists.0.lock()).push(("guest@far.example", ListScope::Rooms));
    fixture.administer("owner@example.org", &set("none"));
    assert!(!fixture.has("guest@far.example"));
}

#[test]
fn new_rooms_refuse_registrations_unless_the_default_options_allow_them() {
    let mut fixture = Fixture::new(|_, _| {});
    assert_eq!(
        fixture.ask("guest@far.example", REGISTER),
        "not-allowed cancel"
    );
    let mut fixture =
        Fixture::new(|_, muc| muc.default_options = vec!["allowregistration=1".to_owned()]);
    assert_eq!(fixture.ask("guest@far.example", REGISTER), "");
}

#[test]
fn a_guest_cannot_keep_a_text_out_of_the_log() {
    let hint = "<no-store xmlns='urn:xmpp:hints'/></message>";
    let text = SAY.replace("</message>", hint);
    let marker = text.replace(
        "<body>TEXT</body>",
        "<received xmlns='urn:xmpp:receipts' id='1'/>",
    );
    for (preset, user, message, is_archived) in [
        (
            Some(Preset::Public),
            "guest@far.example",
            &text,
            Some(false),
        ),
        (Some(Preset::Public), "guest@far.example", &marker, None),
        (Some(Preset::Public), "owner@example.org", &text, None),
        (None, "guest@far.example", &text, None),
    ] {
        let step = Fixture::new(|abuse, _| abuse.preset = preset).send(user, message, "hello");
        assert_eq!(
            step.append.map(|it| it.is_archived),
            is_archived,
            "{user} {message}"
        );
    }
}

#[test]
fn an_administrator_owns_the_rooms_of_its_own_host_while_it_is_one() {
    let ban = "jid='guest@far.example' affiliation='outcast'";
    let mut plain = Fixture::new(|abuse, _| abuse.preset = None);
    assert_eq!(plain.administer("admin@example.org", ban), FORBIDDEN);

    let mut fixture = Fixture::new(|_, _| {});
    assert_eq!(fixture.administer("admin@tenant.example", ban), FORBIDDEN);
    assert_eq!(fixture.administer("admin@example.org", ban), "");
    let access = &mut fixture.room.access.settings.access;
    (access.is_members_only, access.password) = (true, Some("secret".to_owned()));
    let join = "<presence to='ROOM/admin'><x xmlns='MUC'/></presence>";
    assert!(fixture.send("admin@example.org", join, "").effects.iter().any(|it| {
        matches!(it, RoomEffect::FanOut(it, _) if String::from_utf8_lossy(it.payload()).contains("affiliation='owner' role='moderator'"))
    }));
    let revenge = "jid='admin@example.org' affiliation='outcast'";
    assert_eq!(
        fixture.administer("owner@example.org", revenge),
        "not-allowed cancel"
    );
    let admin = BareJid::from_prepared("admin@example.org");
    assert!(!fixture.room.access.affiliations.has(&admin));

    fixture.room.shared_config.administrators.set(Vec::new());
    fixture.ask("owner@example.org", SAY);
    assert!(!fixture.has("admin@example.org"));
}

#[test]
fn the_erase_command_refuses_a_domain_xep_0050() {
    let command = erasure::command("far.example").to_bytes("");
    let iq = format!(
        "<iq type='set' id='i' to='ROOM'>{}</iq>",
        String::from_utf8_lossy(&command)
    );
    assert_eq!(
        Fixture::strict().ask("owner@example.org", &iq),
        "not-acceptable modify"
    );
}

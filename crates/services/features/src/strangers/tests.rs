//! Tests of the limit on first contacts and of the filter for strangers, for an account without a roster.

use std::sync::Arc;

use rookery_abuse::{
    AbuseConfig, HostAbuseConfig, ListScope, Preset, SpamListSource, SpamLists, Strangers,
};
use rookery_extension::{ContactAddressKind, StrangerRefusal, VirtualHost, VirtualHosts};
use rookery_stanza::{Jid, Stanza};

use super::StrangerMessagePolicy;
use super::allowance::{MAX_SENDERS, SenderTable};
use super::correspondents::MAX_CORRESPONDENTS;
use crate::FeaturesConfig;
use crate::fixture::{TestHost, montague, stanza};

const MUC: &str = "http://jabber.org/protocol/muc";
const ROOM: &str = "lobby@conference.montague.lit";

/// Lists the users named `listed` as strangers and the domain `everywhere` for everything, and forbids the word `pills`.
#[derive(Debug)]
struct FakeLists {
    everywhere: &'static str,
}

impl SpamListSource for FakeLists {
    fn blocks(&self, jid: &Jid, scope: ListScope) -> bool {
        jid.domain() == self.everywhere
            || scope == ListScope::Strangers && jid.local() == Some("listed")
    }

    fn forbids(&self, stanza: &Stanza) -> bool {
        String::from_utf8_lossy(stanza.payload()).contains("pills")
    }

    fn version(&self) -> u64 {
        1
    }
}

struct Juliet {
    fixture: TestHost,
    hosts: VirtualHosts,
}

impl Juliet {
    fn new(
        features: &FeaturesConfig,
        abuse: &AbuseConfig,
        change: impl FnOnce(&mut VirtualHost),
    ) -> Self {
        let mut host = montague();
        host.abuse = Arc::new(abuse.policy(&HostAbuseConfig::default()));
        change(&mut host);
        let hosts =
            VirtualHosts::new([host]).with_host_services(["conference.montague.lit".to_owned()]);
        Self {
            fixture: TestHost::with_config(features),
            hosts: hosts.with_abuse(
                abuse.policy(&HostAbuseConfig::default()),
                SpamLists::default(),
            ),
        }
    }

    fn public(change: impl FnOnce(&mut AbuseConfig)) -> Self {
        let mut abuse = AbuseConfig {
            preset: Some(Preset::Public),
            ..AbuseConfig::default()
        };
        change(&mut abuse);
        Self::new(&FeaturesConfig::default(), &abuse, |_| {})
    }

    /// With `features.strangers.messages = "refuse"` alone.
    fn refusing_remote() -> Self {
        let mut features = FeaturesConfig::default();
        features.strangers.messages = StrangerMessagePolicy::Refuse;
        Self::new(&features, &AbuseConfig::default(), |_| {})
    }

    fn sends(&self, xml: &str) -> bool {
        let sent = (self.fixture)
            .ask_stranger_policy(|policy, view| policy.sent(&stanza(xml), &self.hosts, view));
        sent.is_ok()
    }

    fn receives(&self, xml: &str) -> Result<String, StrangerRefusal> {
        let mut stanza = stanza(xml);
        (self.fixture)
            .ask_stranger_policy(|policy, view| policy.received(&mut stanza, &self.hosts, view))?;
        Ok(String::from_utf8_lossy(stanza.payload()).into_owned())
    }

    fn writes_to(&self, to: &str) -> bool {
        self.sends(&format!(
            "<message to='{to}' type='chat'><body>x</body></message>"
        ))
    }

    fn hears(&self, from: &str) -> bool {
        self.receives(&format!(
            "<message from='{from}' type='chat'><body>x</body></message>"
        ))
        .is_ok()
    }

    fn is_invited(&self, room: &str, inviter: &str) -> bool {
        let x = format!(
            "<x xmlns='{MUC}#user'><invite from='{inviter}'><reason>x</reason></invite></x>"
        );
        self.receives(&format!("<message from='{room}'>{x}</message>"))
            .is_ok()
    }
}

#[test]
fn without_a_setting_nothing_is_refused_or_stored() {
    let juliet = Juliet::new(&FeaturesConfig::default(), &AbuseConfig::default(), |_| {});
    assert!((0..200).all(|it| juliet.writes_to(&format!("{it}@capulet.lit"))));
    assert!(juliet.hears("tybalt@capulet.lit/x"));
    let hosts = Juliet::refusing_remote().hosts;
    let request = stanza("<message to='a@capulet.lit'><body>x</body></message>");
    let asked = juliet.fixture.ask_stranger_policy(|policy, view| {
        policy
            .sent(&request, &hosts, view)
            .inspect(|actions| assert!(actions.is_empty()))
    });
    assert!(asked.is_ok());
}

#[test]
fn every_kind_of_first_contact_is_charged_once_also_after_a_reload() {
    let kinds = [
        "<message to='TO' type='chat'><body>x</body></message>".to_owned(),
        "<message to='TO/a' type='headline'><subject>x</subject></message>".to_owned(),
        "<message to='TO'><encrypted xmlns='urn:xmpp:omemo:2'/></message>".to_owned(),
        "<message to='TO'><x xmlns='jabber:x:conference' jid='a@b'/></message>".to_owned(),
        format!(
            "<message to='TO'><body>x</body><x xmlns='{MUC}#user'><invite to='juliet@montague.lit'/></x></message>"
        ),
        "<message to='TO/a' type='groupchat'><body>x</body></message>".to_owned(),
        format!("<message to='{ROOM}'><x xmlns='{MUC}#user'><decline to='TO'/></x></message>"),
        "<presence to='TO' type='subscribe'/>".to_owned(),
        "<presence to='TO'><status>x</status></presence>".to_owned(),
        format!("<message to='{ROOM}'><x xmlns='{MUC}#user'><invite to='TO'/></x></message>"),
        format!(
            "<iq to='{ROOM}' type='set' id='1'><query xmlns='{MUC}#admin'><item jid='TO' affiliation='member'/></query></iq>"
        ),
    ];
    for kind in kinds {
        for domain in ["montague.lit", "capulet.lit"] {
            let juliet = Juliet::public(|it| it.contacts.first_contacts = Some(2));
            let contacts =
                |name: &str| juliet.sends(&kind.replace("TO", &format!("{name}@{domain}")));
            // An IQ or directed presence must not make the later message free.
            assert!(juliet.sends(&format!(
                "<iq to='c@{domain}' type='set' id='1'><a xmlns='b'/></iq>"
            )));
            assert!(juliet.sends(&format!("<presence to='c@{domain}'/>")));
            assert!(contacts("a") && contacts("a") && contacts("b"), "{kind}");
            juliet.fixture.reload();
            assert!(!contacts("c") && contacts("a"), "{kind}");
            juliet.fixture.at(86_400_000 / 100);
            assert!(contacts("c") && !contacts("d"), "{kind}");
        }
    }
}

#[test]
fn answers_services_automatic_stanzas_and_exempt_senders_are_free() {
    let juliet = Juliet::public(|it| {
        (it.contacts.first_contacts, it.contacts.strangers) = (Some(1), Some(Strangers::Accept));
    });
    assert!(juliet.writes_to("a@capulet.lit") && juliet.hears("b@capulet.lit/x"));
    juliet.fixture.reload();
    assert!(juliet.writes_to("b@capulet.lit") && juliet.writes_to(&format!("{ROOM}/nick")));
    assert!(juliet.sends(
        "<message to='c@capulet.lit'><received xmlns='urn:xmpp:receipts' id='1'/></message>"
    ));
    assert!(
        juliet.sends("<presence to='room@rooms.capulet.lit/nick'><status>x</status></presence>")
    );
    assert!(!juliet.writes_to("c@capulet.lit"));
    let bot = Juliet::public(|it| it.exempt = Some(vec!["juliet@montague.lit".to_owned()]));
    assert!(
        (0..100).all(|it| bot.writes_to(&format!("{it}@capulet.lit")))
            && bot.hears("x@capulet.lit")
    );
}

#[test]
fn a_past_recipient_may_answer_even_after_a_restart() {
    for juliet in [Juliet::refusing_remote(), Juliet::public(|_| {})] {
        juliet.sends("<message to='tybalt@capulet.lit/a' type='chat'><encrypted xmlns='urn:xmpp:omemo:2'/></message>");
        juliet.sends("<message to='sampson@capulet.lit'><received xmlns='urn:xmpp:receipts' id='1'/></message>");
        juliet.sends("<iq to='news.capulet.lit' type='set' id='1'><a xmlns='b'/></iq>");
        juliet.sends("<iq to='sampson@capulet.lit' type='get' id='2'><a xmlns='b'/></iq>");
        for _ in 0..2 {
            assert!(juliet.hears("tybalt@capulet.lit/b") && juliet.hears("news.capulet.lit"));
            assert!(
                !juliet.hears("sampson@capulet.lit") && !juliet.hears("other@news.capulet.lit")
            );
            juliet.fixture.reload();
        }
    }
}

#[test]
fn the_oldest_correspondent_is_evicted_at_the_limit() {
    let juliet = Juliet::refusing_remote();
    for number in (0..=MAX_CORRESPONDENTS).rev() {
        juliet.fixture.at((MAX_CORRESPONDENTS - number) as u64);
        juliet.writes_to(&format!("{number}@capulet.lit"));
    }
    juliet.fixture.reload();
    let is_known = |number: &usize| juliet.hears(&format!("{number}@capulet.lit"));
    assert!(
        (0..=MAX_CORRESPONDENTS)
            .filter(is_known)
            .eq(0..MAX_CORRESPONDENTS)
    );
}

#[test]
fn only_the_preset_refuses_local_strangers_and_rooms_that_the_user_has_not_joined() {
    for (juliet, hears_local) in [
        (Juliet::refusing_remote(), true),
        (Juliet::public(|_| {}), false),
    ] {
        assert!(!juliet.hears("tybalt@capulet.lit/x"));
        assert_eq!(juliet.hears("romeo@montague.lit/x"), hears_local);
        assert_eq!(juliet.is_invited(ROOM, "romeo@montague.lit/x"), hears_local);
        assert!(juliet.hears("montague.lit") && juliet.hears(&format!("{ROOM}/nick")));
        let from_room = |kind: &str| {
            juliet.receives(&format!(
                "<message from='orchard@rooms.capulet.lit/x' type='{kind}'><body>x</body></message>"
            ))
        };
        assert!(from_room("error").is_ok());
        assert_eq!(
            from_room("groupchat").err(),
            (!hears_local).then_some(StrangerRefusal::Ignore)
        );
        juliet.sends(&format!(
            "<presence to='orchard@rooms.capulet.lit/me'><x xmlns='{MUC}'/></presence>"
        ));
        assert!(from_room("groupchat").is_ok());
    }
}

#[test]
fn a_local_service_carries_no_strangers_text() {
    let juliet = Juliet::public(|_| {});
    let decline = format!(
        "<message from='{ROOM}'><x xmlns='{MUC}#user'><decline from='romeo@montague.lit'/></x></message>"
    );
    let mention = format!("<message from='{ROOM}'><mentions xmlns='urn:xmpp:mmn:0'/></message>");
    assert!(juliet.receives(&decline).is_err() && juliet.receives(&mention).is_err());
    juliet.sends(&format!(
        "<presence to='{ROOM}/me'><x xmlns='{MUC}'/></presence>"
    ));
    assert!(juliet.receives(&decline).is_err() && juliet.receives(&mention).is_ok());
    juliet.writes_to("romeo@montague.lit");
    assert!(juliet.receives(&decline).is_ok());
    for payload in [
        "<subscribe xmlns='urn:xmpp:mucsub:0' nick='a' jid='JID'/>",
        "<pubsub xmlns='http://jabber.org/protocol/pubsub#owner'><subscriptions node='a'>\
         <subscription jid='JID' subscription='subscribed'/></subscriptions></pubsub>",
    ] {
        let subscribes = |jid| {
            juliet.sends(&format!(
                "<iq to='{ROOM}' type='set' id='1'>{}</iq>",
                payload.replace("JID", jid)
            ))
        };
        assert!(
            subscribes("juliet@montague.lit")
                && !subscribes("romeo@montague.lit")
                && !subscribes("a@capulet.lit")
        );
    }
}

#[test]
fn an_omemo_message_without_text_passes_by_xep0384_s6() {
    let juliet = Juliet::public(|_| {});
    let passes = |inside: &str, beside: &str| {
        let encrypted = format!(
            "<encrypted xmlns='eu.siacs.conversations.axolotl'><header sid='1'/>{inside}</encrypted>"
        );
        let store = "<store xmlns='urn:xmpp:hints'/>";
        juliet
            .receives(&format!(
                "<message from='a@capulet.lit/x' type='chat'>{encrypted}{store}{beside}</message>"
            ))
            .is_ok()
    };
    assert!(
        passes("", "") && !passes("<payload>AA==</payload>", "") && !passes("", "<body>x</body>")
    );
}

#[test]
fn what_a_client_sends_by_itself_costs_nothing_and_admits_no_text() {
    let keys = "<encrypted xmlns='urn:xmpp:omemo:2'><header sid='1'/></encrypted>";
    let event = "<event xmlns='http://jabber.org/protocol/pubsub#event'/>";
    let juliet = Juliet::public(|it| it.contacts.first_contacts = Some(1));
    for peer in ["a@capulet.lit", "b@capulet.lit", "c@montague.lit"] {
        let gets = |xml: &str| juliet.receives(&format!("<message from='{peer}'>{xml}</message>"));
        assert!(gets(keys).is_ok() && gets(event).is_err());
        assert!(juliet.sends(&format!("<message to='{peer}'>{keys}</message>")));
        assert!(juliet.sends(&format!(
            "<iq to='{peer}' type='set' id='1'><a xmlns='b'/></iq>"
        )));
        juliet.fixture.reload();
        assert!(gets(keys).is_ok() && gets(event).is_ok() && !juliet.hears(peer));
        assert!(gets(&format!("{event}<body>x</body>")).is_err());
    }
    assert!(juliet.writes_to("d@capulet.lit"));
}

#[test]
fn an_invitation_is_judged_by_an_inviter_that_its_sender_cannot_guess() {
    for juliet in [
        Juliet::refusing_remote(),
        Juliet::public(|it| it.exempt = Some(vec!["bot@montague.lit".to_owned()])),
    ] {
        let remote_room = "orchard@rooms.capulet.lit";
        assert!(!juliet.is_invited(ROOM, "tybalt@capulet.lit/x"));
        for named in [
            "tybalt@capulet.lit",
            "juliet@montague.lit",
            "bot@montague.lit",
            "montague.lit",
            ROOM,
        ] {
            assert!(!juliet.is_invited(remote_room, named), "{named}");
        }
        juliet.writes_to("tybalt@capulet.lit");
        assert!(
            juliet.is_invited(ROOM, "tybalt@capulet.lit/x")
                && juliet.is_invited(remote_room, "tybalt@capulet.lit")
        );
        assert!(!juliet.is_invited("eve@capulet.lit/client", "tybalt@capulet.lit"));
    }
}

#[test]
fn a_published_address_hears_everybody_by_xep0157() {
    let mut features = FeaturesConfig::default();
    features.strangers.messages = StrangerMessagePolicy::Refuse;
    let juliet = Juliet::new(&features, &AbuseConfig::default(), |host| {
        let addresses = vec!["xmpp:Juliet@montague.lit?message".to_owned()];
        host.contacts
            .addresses
            .insert(ContactAddressKind::Abuse, addresses);
    });
    assert!(juliet.hears("operator@capulet.lit"));
    let public = AbuseConfig {
        preset: Some(Preset::Public),
        ..AbuseConfig::default()
    };
    let user = Juliet::new(&features, &public, |host| {
        let addresses = vec![
            "xmpp:desk@montague.lit".to_owned(),
            "xmpp:desk@capulet.lit".to_owned(),
        ];
        host.contacts
            .addresses
            .insert(ContactAddressKind::Abuse, addresses);
    });
    assert!(user.hears("desk@montague.lit/x") && !user.hears("desk@capulet.lit/x"));
    features.reports.forward_to = vec!["juliet@montague.lit".to_owned()];
    let desk = Juliet::new(&features, &public, |_| {});
    assert!(desk.hears("reporter@montague.lit") && !desk.hears("reporter@capulet.lit"));
}

#[test]
fn the_preset_takes_the_text_from_requests_and_presence() {
    let juliet = Juliet::public(|_| {});
    let nick = |text: &str| format!("<nick xmlns='http://jabber.org/protocol/nick'>{text}</nick>");
    let request = |payload: &str| {
        juliet.receives(&format!(
            "<presence from='a@capulet.lit' type='subscribe'>{payload}</presence>"
        ))
    };
    let kept = request(&format!("<status>advert</status><a xmlns='b'>advert</a>{}<preauth xmlns='urn:xmpp:pars:0' token='t'/>", nick("Ann"))).unwrap();
    assert!(
        !kept.contains("advert") && kept.contains("Ann") && kept.contains("preauth"),
        "{kept}"
    );
    assert_eq!(request(&nick(&"advert".repeat(10))).unwrap(), "");
    assert_eq!(request(&nick("t.me/advert")).unwrap(), "");
    assert!(
        request(&nick("WWW.advert.example")).is_err()
            && request("<status>https://advert.example</status>").is_err()
    );
    for kind in ["", "type='unavailable'", "type='unsubscribe'"] {
        let presence =
            format!("<presence from='b@capulet.lit/x' {kind}><status>advert</status></presence>");
        assert_eq!(juliet.receives(&presence).unwrap(), "");
    }
}

#[test]
fn a_bulk_sender_is_paused_but_not_one_who_insists_or_writes_slowly() {
    let rules = Juliet::public(|_| {})
        .hosts
        .abuse_policy("montague.lit")
        .contacts
        .clone();
    let jid = |name: &str| Jid::parse(&format!("{name}@capulet.lit")).unwrap();
    let mut table = SenderTable::default();
    for number in 0..4 {
        let other = jid(&number.to_string());
        table.refused(&jid("bulk"), &other, 0);
        table.refused(&jid("insistent"), &jid("juliet"), 0);
        table.refused(&jid("slow"), &other, number * 10_000);
    }
    for number in 0..10 {
        table.refused(&jid("wave"), &jid(&number.to_string()), 0);
    }
    assert!(
        table.admit(&jid("bulk"), false, &rules, 0) && !table.admit(&jid("wave"), false, &rules, 0)
    );
    let mut admitted = |name, now| {
        (0..100)
            .filter(|_| table.admit(&jid(name), true, &rules, now))
            .count()
    };
    assert_eq!(
        ["bulk", "insistent", "slow"].map(|it| admitted(it, 30_000)),
        [0, 40, 40]
    );
    assert_eq!(admitted("bulk", 600_000), 39);
    for number in 0..=MAX_SENDERS {
        table.admit(&jid(&number.to_string()), true, &rules, 600_000);
    }
    assert!(table.len() <= MAX_SENDERS && !table.admit(&jid("bulk"), true, &rules, 600_000));
}

#[test]
fn lists_and_phrases_apply_to_local_and_remote_strangers_only() {
    let juliet = Juliet::new(&FeaturesConfig::default(), &AbuseConfig::default(), |_| {});
    juliet
        .hosts
        .spam_lists()
        .set(Arc::new(FakeLists { everywhere: "" }));
    for domain in ["montague.lit", "capulet.lit"] {
        let (listed, other) = (format!("listed@{domain}"), format!("other@{domain}"));
        let advert = format!("<message from='{other}'><body>pills</body></message>");
        assert!(
            !juliet.hears(&listed) && !juliet.is_invited(ROOM, &listed) && juliet.hears(&other)
        );
        assert!(juliet.receives(&advert).is_err());
        assert!(
            juliet
                .receives(&format!("<presence from='{listed}' type='subscribe'/>"))
                .is_err()
        );
        let status = |kind: &str| {
            juliet.receives(&format!(
                "<presence from='{other}' {kind}><status>pills</status></presence>"
            ))
        };
        assert_eq!(
            (status(""), status("type='unavailable'")),
            (Err(StrangerRefusal::Ignore), Ok(String::new()))
        );
        assert!(juliet.writes_to(&listed) && juliet.writes_to(&other));
        assert!(juliet.hears(&listed) && juliet.receives(&advert).is_ok());
    }
}

#[test]
fn a_local_account_on_a_list_for_everything_cannot_write_but_can_leave() {
    let juliet = Juliet::public(|_| {});
    juliet.hosts.spam_lists().set(Arc::new(FakeLists {
        everywhere: "montague.lit",
    }));
    assert!(!juliet.writes_to("romeo@capulet.lit"));
    assert!(juliet.sends("<presence to='romeo@capulet.lit' type='unsubscribe'/>"));
}

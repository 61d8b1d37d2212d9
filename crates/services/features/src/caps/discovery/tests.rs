//! Capability queries to honest and lying clients, and their effect on the cache (XEP-0115 §5.4, §9.3).

use proptest::prelude::*;
use rookery_stanza::{BareJid, Condition};
use rookery_storage::WriteFencingToken;

use super::super::of_session;
use super::super::own::verification_string;
use super::*;
use crate::FeaturesConfig;
use crate::fixture::{TestHost, stanza};
use rookery_extension::{EmptyRoster, EmptySessionsView, FeatureStateMap};

const NODE: &str = "https://example.org/orchard";

/// A test account that holds the capabilities that its clients have announced.
struct CapsTestAccount<'a> {
    fixture: &'a TestHost,
    jid: BareJid,
    kept: FeatureStateMap,
}

impl<'a> CapsTestAccount<'a> {
    fn new(fixture: &'a TestHost, name: &str) -> Self {
        Self {
            fixture,
            jid: BareJid::parse(&format!("{name}@montague.lit")).unwrap(),
            kept: FeatureStateMap::default(),
        }
    }

    fn view(&self) -> AccountView<'_> {
        AccountView {
            jid: &self.jid,
            fence: WriteFencingToken::NONE,
            access: rookery_storage::AccountAccess::INITIAL,
            feature_state: &self.kept,
            roster: &EmptyRoster,
            sessions: &EmptySessionsView,
            available: true,
            now: 0,
        }
    }

    fn apply_orders(&mut self, orders: Vec<FeatureAction>) -> Vec<IqToClient> {
        let mut questions = Vec::new();
        for order in orders {
            match order {
                FeatureAction::UpdateState(keep) => self.kept.apply(keep),
                FeatureAction::QueryClient(question) => questions.push(question),
                FeatureAction::FeaturesDiscovered(..) => {}
                other => panic!("{other:?}"),
            }
        }
        questions
    }

    /// Broadcasts this presence and returns the queries to the client.
    fn presence(&mut self, resource: &str, xml: &str) -> Vec<IqToClient> {
        let event = PresenceEvent {
            last_seen: 0,
            session: &self.jid.with_resource(resource).unwrap(),
            stanza: &stanza(xml),
            initial: true,
        };
        let orders = self.fixture.features.on_presence(event, self.view());
        self.apply_orders(orders)
    }

    fn announce(&mut self, resource: &str, ver: &str) -> Vec<IqToClient> {
        self.presence(
            resource,
            &format!("<presence>{}</presence>", hashed("sha-1", ver)),
        )
    }

    /// Sends presence with the caps hash `ver` from `resource`, and returns the one disco#info query that the server
    /// must send in response.
    fn asked(&mut self, resource: &str, ver: &str) -> IqToClient {
        let mut questions = self.announce(resource, ver);
        assert_eq!(questions.len(), 1);
        questions.remove(0)
    }

    fn answer(&mut self, question: &IqToClient, info: &Element) {
        self.answer_with(question, &Ok(Some(info.clone())));
    }

    fn answer_with(
        &mut self,
        question: &IqToClient,
        answer: &Result<Option<Element>, StanzaError>,
    ) {
        let IqToClient { session, tag, .. } = question;
        let orders = self
            .fixture
            .features
            .on_client_reply(session, tag, answer, self.view());
        assert!(self.apply_orders(orders).is_empty());
    }

    fn features_of(&self, resource: &str) -> Option<Vec<&str>> {
        let session = self.jid.with_resource(resource).unwrap();
        of_session(self.view(), &session).map(|capabilities| capabilities.features().collect())
    }
}

fn hashed(hash: &str, ver: &str) -> String {
    format!(
        "<c xmlns='{}' hash='{hash}' node='{NODE}' ver='{ver}'/>",
        ns::CAPS
    )
}

/// The answer of a client with these features.
fn info(features: &[&str]) -> Element {
    let identity = Element::new("identity", ns::DISCO_INFO)
        .with_attribute("category", "client")
        .with_attribute("type", "pc");
    let mut query = Element::new("query", ns::DISCO_INFO).with_child(identity);
    for feature in features {
        query.push(
            Element::new("feature", ns::DISCO_INFO).with_attribute("var", (*feature).to_owned()),
        );
    }
    query
}

fn count(fixture: &TestHost, series: &str) -> usize {
    let rendered = fixture.metrics.render();
    let line = rendered
        .lines()
        .find(|line| line.starts_with(&format!("rookery_{series} ")));
    line.unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

fn outcomes(fixture: &TestHost, outcome: &str) -> usize {
    count(
        fixture,
        &format!("capabilities_answers_total{{outcome=\"{outcome}\"}}"),
    )
}

#[test]
fn client_is_asked_about_the_node_that_it_announces_by_s6_2() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let question = juliet.asked("balcony", "abc=");
    assert_eq!(question.session.as_str(), "juliet@montague.lit/balcony");
    let expected =
        Element::new("query", ns::DISCO_INFO).with_attribute("node", format!("{NODE}#abc="));
    assert_eq!(question.payload, expected);
    assert_eq!(juliet.features_of("balcony"), None);
}

#[test]
fn a_verified_answer_is_shared_with_all_accounts_by_s5_4() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let truth = info(&["urn:example:tune+notify", "urn:example:a"]);
    let ver = verification_string(&truth);
    let question = juliet.asked("balcony", &ver);
    juliet.answer(&question, &truth);
    let known = Some(vec!["urn:example:a", "urn:example:tune+notify"]);
    assert_eq!(juliet.features_of("balcony"), known);
    for number in 0..1000 {
        let mut other = CapsTestAccount::new(&fixture, &format!("user{number}"));
        assert!(other.announce("phone", &ver).is_empty());
        assert_eq!(other.features_of("phone"), known);
        let session = other.jid.with_resource("phone").unwrap();
        let capabilities = of_session(other.view(), &session).unwrap();
        assert!(capabilities.has("urn:example:a"));
        assert!(!capabilities.has("urn:example:tune"));
        assert!(capabilities.wants_notifications("urn:example:tune"));
        assert!(!capabilities.wants_notifications("urn:example:a"));
    }
    assert_eq!(outcomes(&fixture, "verified"), 1);
    assert_eq!(
        count(&fixture, "capabilities_lookups_total{result=\"hit\"}"),
        1000
    );
    assert_eq!(
        count(&fixture, "capabilities_lookups_total{result=\"miss\"}"),
        1
    );
    assert_eq!(count(&fixture, "capabilities_cached"), 1);
}

#[test]
fn concurrent_logins_share_one_cache_entry() {
    let fixture = TestHost::new();
    let truth = info(&["urn:example:a"]);
    let ver = verification_string(&truth);
    let mut homes: Vec<_> = ["juliet", "romeo"]
        .map(|name| CapsTestAccount::new(&fixture, name))
        .into();
    let questions: Vec<_> = homes.iter_mut().map(|home| home.asked("x", &ver)).collect();
    for (home, question) in homes.iter_mut().zip(&questions) {
        home.answer(question, &truth);
        assert_eq!(home.features_of("x"), Some(vec!["urn:example:a"]));
    }
    assert_eq!(count(&fixture, "capabilities_cached"), 1);
}

#[test]
fn unchanged_caps_are_not_queried_again_by_s8_2() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let truth = info(&["urn:example:a"]);
    let ver = verification_string(&truth);
    let question = juliet.asked("balcony", &ver);
    assert!(juliet.announce("balcony", &ver).is_empty());
    juliet.answer(&question, &truth);
    assert!(juliet.announce("balcony", &ver).is_empty());
    assert!(juliet.presence("balcony", "<presence/>").is_empty());
    assert_eq!(juliet.features_of("balcony"), Some(vec!["urn:example:a"]));
    // The features that `balcony` announced do not apply to the account's other resources.
    assert_eq!(juliet.features_of("orchard"), None);
}

#[test]
fn changed_caps_are_queried_again_and_stale_answers_are_ignored_by_s6_1() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let [before, after] = [info(&["urn:example:a"]), info(&["urn:example:b"])];
    let first = juliet.asked("balcony", &verification_string(&before));
    let second = juliet.asked("balcony", &verification_string(&after));
    juliet.answer(&first, &before);
    assert_eq!(juliet.features_of("balcony"), None);
    juliet.answer(&second, &after);
    assert_eq!(juliet.features_of("balcony"), Some(vec!["urn:example:b"]));
}

#[test]
fn caps_of_an_unavailable_session_are_dropped() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let truth = info(&["urn:example:a"]);
    let ver = verification_string(&truth);
    let question = juliet.asked("balcony", &ver);
    juliet.asked("chamber", "never answered");
    juliet.presence("balcony", "<presence type='unavailable'/>");
    juliet.answer(&question, &truth);
    assert_eq!(juliet.features_of("balcony"), None);
    juliet.presence("chamber", "<presence type='unavailable'/>");
    assert!(juliet.kept.get::<CapsBySession>().is_none());
}

#[test]
fn an_answer_with_a_mismatched_hash_is_discarded_by_s5_4() {
    let fixture = TestHost::new();
    let truth = info(&["urn:example:a"]);
    let ver = verification_string(&truth);
    let mut liar = CapsTestAccount::new(&fixture, "liar");
    let question = liar.asked("x", &ver);
    liar.answer(&question, &info(&["urn:example:b"]));
    assert_eq!(liar.features_of("x"), None);
    assert_eq!(outcomes(&fixture, "mismatched"), 1);
    // The forged reply was not cached, so the server also queries the next client that announces this hash.
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let question = juliet.asked("balcony", &ver);
    juliet.answer(&question, &truth);
    assert_eq!(juliet.features_of("balcony"), Some(vec!["urn:example:a"]));
}

#[test]
fn an_ambiguous_answer_applies_only_to_its_own_session_by_s9_3() {
    let fixture = TestHost::new();
    let truth = info(&["urn:example:a", "urn:example:b+notify"]);
    let ver = verification_string(&truth);
    let mut liar = CapsTestAccount::new(&fixture, "liar");
    let question = liar.asked("x", &ver);
    liar.answer(&question, &info(&["urn:example:a<urn:example:b+notify"]));
    assert_eq!(liar.features_of("x").unwrap().len(), 1);
    assert_eq!(outcomes(&fixture, "ambiguous"), 1);
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let question = juliet.asked("balcony", &ver);
    juliet.answer(&question, &truth);
    assert_eq!(juliet.features_of("balcony").unwrap().len(), 2);
}

#[test]
fn ill_formed_oversized_and_error_answers_are_discarded() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let twice = info(&["urn:example:a", "urn:example:a"]);
    let ver = verification_string(&twice);
    let large = info(&vec!["urn:example:a"; 1000]);
    let other = Element::new("query", ns::DISCO_ITEMS);
    for (answer, outcome) in [
        (Ok(Some(twice)), "ill_formed"),
        (Ok(Some(large)), "too_large"),
        (Ok(Some(other)), "refused"),
        (Ok(None), "refused"),
        (Err(Condition::ServiceUnavailable.into()), "refused"),
    ] {
        let before = outcomes(&fixture, outcome);
        let question = juliet.asked("balcony", &ver);
        juliet.answer_with(&question, &answer);
        assert_eq!(juliet.features_of("balcony"), None, "{answer:?}");
        assert_eq!(outcomes(&fixture, outcome), before + 1, "{answer:?}");
        assert!(juliet.announce("balcony", &ver).is_empty(), "{answer:?}");
        juliet.presence("balcony", "<presence type='unavailable'/>");
    }
    assert_eq!(count(&fixture, "capabilities_cached"), 0);
}

#[test]
fn unverifiable_caps_apply_to_one_session_by_s5_4() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let sha3 = format!("<presence>{}</presence>", hashed("sha3-256", "x"));
    // The legacy caps format has no `hash` attribute (XEP-0115 §13).
    let legacy = format!(
        "<presence><c xmlns='{}' node='{NODE}' ver='1' ext='a b'/></presence>",
        ns::CAPS
    );
    for (presence, node) in [(&sha3, Some(format!("{NODE}#x"))), (&legacy, None)] {
        for resource in ["balcony", "chamber"] {
            let questions = juliet.presence(resource, presence);
            assert_eq!(questions[0].payload.attribute("node"), node.as_deref());
            juliet.answer(&questions[0], &info(&["b", "a", "a"]));
            assert_eq!(juliet.features_of(resource), Some(vec!["a", "b"]));
            assert!(juliet.presence(resource, presence).is_empty());
        }
    }
    assert_eq!(
        juliet
            .presence("balcony", &legacy.replace("a b", "a"))
            .len(),
        1
    );
    assert_eq!(outcomes(&fixture, "unverifiable"), 4);
    assert_eq!(count(&fixture, "capabilities_cached"), 0);
    assert_eq!(
        count(&fixture, "capabilities_lookups_total{result=\"miss\"}"),
        0
    );
}

#[test]
fn invalid_caps_elements_trigger_no_query() {
    let fixture = TestHost::new();
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let long = "x".repeat(1025);
    for caps in [
        hashed("sha-1", ""),
        hashed("sha-1", &long),
        hashed("sha-1", "x").replace(NODE, ""),
        hashed("sha-1", "x").replace(NODE, &long),
        format!("<c xmlns='{}'/>", ns::CAPS),
        "<c xmlns='urn:example' hash='sha-1' node='x' ver='x'/>".to_owned(),
    ] {
        let presence = format!("<presence>{caps}</presence>");
        assert!(juliet.presence("balcony", &presence).is_empty(), "{caps}");
    }
    assert!(juliet.kept.get::<CapsBySession>().is_none());
}

#[test]
fn evicted_caps_are_queried_again() {
    let mut config = FeaturesConfig::default();
    config.caps.cache_bytes = 64 * 1024;
    let fixture = TestHost::with_config(&config);
    let mut juliet = CapsTestAccount::new(&fixture, "juliet");
    let kinds: Vec<Element> = (0..5)
        .map(|number| info(&[&format!("urn:{number}:{}", "x".repeat(14_000))]))
        .collect();
    for kind in &kinds {
        let question = juliet.asked("balcony", &verification_string(kind));
        juliet.answer(&question, kind);
    }
    assert_eq!(count(&fixture, "capabilities_cached"), 4);
    assert_eq!(count(&fixture, "capabilities_evicted_total"), 1);
    assert!(count(&fixture, "capabilities_cached_bytes") <= 64 * 1024);
    assert!(
        juliet
            .announce("balcony", &verification_string(&kinds[1]))
            .is_empty()
    );
    juliet.asked("balcony", &verification_string(&kinds[0]));
    // An entry that is still cached needs no query.
    assert!(
        juliet
            .announce("chamber", &verification_string(&kinds[4]))
            .is_empty()
    );
    assert_eq!(juliet.features_of("chamber").unwrap().len(), 1);
}

/// The sorted disco features of three simulated client programs.
const KINDS: [&[&str]; 3] = [&["a", "b", "c"], &["a", "d"], &["e", "f+notify"]];

#[derive(Clone, Copy, Debug)]
enum SimulatedClientBehaviour {
    Honest,
    /// The client answers the disco#info query with the features of a different client program.
    Lies,
    /// Replies with two features joined into one.
    Hides,
    Refuses,
    Silent,
    Leaves,
}

fn behaviour() -> impl Strategy<Value = SimulatedClientBehaviour> {
    prop_oneof![
        Just(SimulatedClientBehaviour::Honest),
        Just(SimulatedClientBehaviour::Lies),
        Just(SimulatedClientBehaviour::Hides),
        Just(SimulatedClientBehaviour::Refuses),
        Just(SimulatedClientBehaviour::Silent),
        Just(SimulatedClientBehaviour::Leaves),
    ]
}

fn answer(
    kind: usize,
    behaviour: SimulatedClientBehaviour,
) -> Option<Result<Option<Element>, StanzaError>> {
    let features = KINDS[kind];
    match behaviour {
        SimulatedClientBehaviour::Honest => Some(Ok(Some(info(features)))),
        SimulatedClientBehaviour::Lies => Some(Ok(Some(info(KINDS[(kind + 1) % KINDS.len()])))),
        SimulatedClientBehaviour::Hides => Some(Ok(Some(info(&[&features.join("<")])))),
        SimulatedClientBehaviour::Refuses => Some(Err(Condition::ServiceUnavailable.into())),
        SimulatedClientBehaviour::Silent | SimulatedClientBehaviour::Leaves => None,
    }
}

proptest! {
    /// Forged replies from other clients never make the server record wrong capabilities for an honest client.
    #[test]
    fn no_client_can_poison_the_caps_of_another(
        steps in prop::collection::vec((0_usize..3, 0_usize..2, 0_usize..3, behaviour()), 0..40)
    ) {
        let fixture = TestHost::new();
        let mut homes: Vec<_> = (0..3).map(|n| CapsTestAccount::new(&fixture, &format!("user{n}"))).collect();
        let mut hiding = std::collections::BTreeSet::new();
        let mut announced = std::collections::BTreeMap::new();
        for (user, resource, kind, behaviour) in steps {
            let session = (user, resource);
            let resource = resource.to_string();
            let home = &mut homes[user];
            if let SimulatedClientBehaviour::Leaves = behaviour {
                home.presence(&resource, "<presence type='unavailable'/>");
                announced.remove(&session);
                hiding.remove(&session);
            } else {
                let questions = home.announce(&resource, &verification_string(&info(KINDS[kind])));
                if announced.insert(session, kind) != Some(kind) {
                    hiding.remove(&session);
                }
                for (question, answer) in questions.iter().zip(answer(kind, behaviour)) {
                    home.answer_with(question, &answer);
                    if let SimulatedClientBehaviour::Hides = behaviour {
                        hiding.insert(session);
                    }
                }
            }
            for (user, home) in homes.iter().enumerate() {
                for resource in 0..2 {
                    let session = (user, resource);
                    let known = home.features_of(&resource.to_string());
                    match announced.get(&session) {
                        None => prop_assert_eq!(known, None),
                        Some(_) if hiding.contains(&session) => {}
                        Some(kind) => prop_assert!(known.is_none_or(|known| known == KINDS[*kind])),
                    }
                }
            }
        }
    }
}

//! Checks random action sequences on a node against a simple model of access (XEP-0060 §4.1, §4.5).
//! No user receives items that the access model hides, and every other subscriber is notified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::FutureExt;
use proptest::prelude::*;
use rookery_stanza::{BareJid, Jid, ns};
use rookery_storage::memory::MemoryStore;
use rookery_storage::records::QuotaLimitedRecordStore;
use rookery_storage::{AccountStore as _, ScramCredentials, WriteFencingToken};
use rookery_xml::Element;

use crate::{
    OWNER, PUBSUB, ParsedPubsubOwnerRequest, ParsedPubsubRequest, PepOwnerRoster, PubsubAction,
    PubsubLimits, PubsubNodeMap, PubsubNotification, PubsubRequestProcessor, PubsubRequester,
    PubsubServiceKind,
};

const USERS: [&str; 3] = [
    "romeo@capulet.lit",
    "nurse@capulet.lit",
    "tybalt@montague.lit",
];
const ACCESS: [&str; 5] = ["open", "presence", "roster", "authorize", "whitelist"];
const AFFILIATIONS: [&str; 6] = [
    "none",
    "member",
    "publisher",
    "owner",
    "outcast",
    "publish-only",
];
const LIMITS: PubsubLimits = PubsubLimits {
    nodes: 10,
    items: 3,
    item_bytes: 1000,
    affiliates_or_subscribers: 10,
};

/// An action on the node.
#[derive(Clone, Debug)]
enum NodeAction {
    Access(usize),
    Affiliation(usize, usize),
    Subscribe(usize),
    Unsubscribe(usize),
    /// An owner sets a user's subscription state.
    Approve(usize, bool),
    SeesPresence(usize, bool),
    IsFriend(usize, bool),
    Publish,
}

/// A simple reference model of a node.
#[derive(Debug)]
struct Model {
    access: &'static str,
    affiliations: BTreeMap<usize, &'static str>,
    /// The subscribed users by index, each with whether an owner has approved the subscription.
    subscribed: BTreeMap<usize, bool>,
}

/// The account's contacts: presence subscribers and members of the `friends` group.
#[derive(Debug, Default)]
struct ModelRoster {
    see_presence: BTreeSet<usize>,
    friends: BTreeSet<usize>,
}

/// A PEP or standalone pubsub service under test, which has a single pubsub node.
struct TestNode {
    profile: PubsubServiceKind,
    address: BareJid,
    nodes: PubsubNodeMap,
    records: QuotaLimitedRecordStore,
    roster: ModelRoster,
    model: Model,
    steps: u64,
}

fn user_jid(which: usize) -> Jid {
    Jid::parse(USERS[which]).unwrap()
}

fn number(jid: &Jid) -> Option<usize> {
    USERS.iter().position(|it| *it == jid.bare_str())
}

// === impl ModelRoster ===

impl PepOwnerRoster for ModelRoster {
    fn sees_presence(&self, jid: &Jid) -> bool {
        number(jid).is_some_and(|it| self.see_presence.contains(&it))
    }

    fn is_in_group(&self, jid: &Jid, group: &str) -> bool {
        group == "friends" && number(jid).is_some_and(|it| self.friends.contains(&it))
    }

    fn subscribed(&self) -> Vec<Jid> {
        self.see_presence.iter().map(|it| user_jid(*it)).collect()
    }
}

// === impl Model ===

impl Model {
    fn may_see(&self, who: usize, roster: &ModelRoster) -> bool {
        let sees_presence = roster.see_presence.contains(&who);
        match self.affiliations.get(&who) {
            Some(&("member" | "publisher" | "owner")) => return true,
            Some(_) => return false,
            None => {}
        }
        match self.access {
            "open" => true,
            "presence" => sees_presence,
            "roster" => sees_presence && roster.friends.contains(&who),
            "authorize" => self.subscribed.get(&who) == Some(&true),
            _ => false,
        }
    }
}

// === impl TestNode ===

impl TestNode {
    fn new(profile: PubsubServiceKind) -> Self {
        let address = match profile {
            PubsubServiceKind::Personal => "juliet@capulet.lit",
            PubsubServiceKind::Shared => "pubsub.capulet.lit",
        };
        let address = BareJid::parse(address).unwrap();
        let store = MemoryStore::new();
        let account = vec![(address.clone(), ScramCredentials::default())];
        store
            .create_accounts(account)
            .now_or_never()
            .unwrap()
            .unwrap();
        let mut fixture = Self {
            profile,
            address,
            nodes: PubsubNodeMap::default(),
            records: QuotaLimitedRecordStore::new(Arc::new(store), u64::MAX),
            roster: ModelRoster::default(),
            model: Model {
                access: "open",
                affiliations: BTreeMap::new(),
                subscribed: BTreeMap::new(),
            },
            steps: 0,
        };
        fixture.own(false, "<create node='news'/>").unwrap();
        fixture.access("open");
        fixture
    }

    /// The node's owner: the account for PEP, otherwise another user.
    fn owner(&self) -> Jid {
        match self.profile {
            PubsubServiceKind::Personal => self.address.to_jid(),
            PubsubServiceKind::Shared => Jid::parse("juliet@capulet.lit").unwrap(),
        }
    }

    fn own(&mut self, is_owners: bool, content: &str) -> Option<Vec<PubsubNotification>> {
        let owner = self.owner();
        self.ask(&owner, false, is_owners, content)
    }

    /// Handles a user's request; a refused request has no effect.
    fn ask(
        &mut self,
        who: &Jid,
        gets: bool,
        is_owners: bool,
        content: &str,
    ) -> Option<Vec<PubsubNotification>> {
        self.steps += 1;
        let namespace = if is_owners { OWNER } else { PUBSUB };
        let pubsub = format!("<pubsub xmlns='{namespace}'>{content}</pubsub>");
        let pubsub = Element::parse_str(&pubsub).unwrap();
        let fresh = self.steps.to_string();
        let service = PubsubRequestProcessor {
            address: &self.address,
            profile: self.profile,
            nodes: &self.nodes,
            contacts: &self.roster,
            limits: &LIMITS,
            now: self.steps,
            id_prefix: &fresh,
        };
        let requester = PubsubRequester {
            jid: who,
            is_account: *who == self.address.to_jid(),
            may_create: true,
        };
        let work = if is_owners {
            service.handle_owner(
                ParsedPubsubOwnerRequest::parse(gets, &pubsub).unwrap(),
                &requester,
            )
        } else {
            service.handle(
                ParsedPubsubRequest::parse(gets, &pubsub).unwrap(),
                &requester,
            )
        };
        match work.ok()? {
            PubsubAction::Answer(_) | PubsubAction::Read(_) => Some(Vec::new()),
            PubsubAction::Change(change) => {
                let prepared = change.prepare(&self.records).now_or_never().unwrap();
                let (writes, changed) = prepared.ok()?;
                let written =
                    self.records
                        .write(self.address.clone(), WriteFencingToken::NONE, writes);
                written.now_or_never().unwrap().unwrap();
                self.nodes.put(&changed.name, changed.node);
                Some(changed.notices)
            }
        }
    }

    fn access(&mut self, access: &'static str) -> Vec<PubsubNotification> {
        let form = format!(
            "<configure node='news'><x xmlns='{}' type='submit'>\
             <field var='pubsub#access_model'><value>{access}</value></field>\
             <field var='pubsub#roster_groups_allowed'><value>friends</value></field>\
             </x></configure>",
            ns::DATA_FORMS
        );
        let done = self.own(true, &form);
        // A standalone service has no roster, so it rejects the `presence` and `roster` access models.
        assert_eq!(
            done.is_none(),
            self.profile == PubsubServiceKind::Shared && matches!(access, "presence" | "roster")
        );
        if done.is_some() {
            self.model.access = access;
        }
        done.unwrap_or_default()
    }

    fn approve(&mut self, who: usize, yes: bool) -> Vec<PubsubNotification> {
        let state = if yes { "subscribed" } else { "none" };
        let is_outcast = self.model.affiliations.get(&who) == Some(&"outcast");
        if !yes {
            self.model.subscribed.remove(&who);
        } else if !is_outcast {
            self.model.subscribed.insert(who, true);
        }
        let approve = format!(
            "<subscriptions node='news'>\
             <subscription jid='{}' subscription='{state}'/></subscriptions>",
            USERS[who]
        );
        let done = self.own(true, &approve);
        assert_eq!(done.is_none(), yes && is_outcast);
        done.unwrap_or_default()
    }

    fn perform(&mut self, step: &NodeAction) -> Vec<PubsubNotification> {
        match *step {
            NodeAction::Access(which) => self.access(ACCESS[which]),
            NodeAction::Affiliation(who, what) => {
                let (jid, what) = (USERS[who], AFFILIATIONS[what]);
                if what == "none" {
                    self.model.affiliations.remove(&who);
                } else {
                    self.model.affiliations.insert(who, what);
                }
                if what == "outcast" {
                    self.model.subscribed.remove(&who);
                }
                self.own(
                    true,
                    &format!(
                        "<affiliations node='news'>\
                         <affiliation jid='{jid}' affiliation='{what}'/></affiliations>"
                    ),
                )
                .unwrap()
            }
            NodeAction::Subscribe(who) => {
                let subscribe = format!("<subscribe node='news' jid='{}'/>", USERS[who]);
                let done = self.ask(&user_jid(who), false, false, &subscribe);
                if done.is_some() {
                    let belongs = self.model.affiliations.contains_key(&who);
                    let is_approved = self.model.access != "authorize" || belongs;
                    self.model.subscribed.entry(who).or_insert(is_approved);
                }
                done.unwrap_or_default()
            }
            NodeAction::Unsubscribe(who) => {
                self.model.subscribed.remove(&who);
                let unsubscribe = format!("<unsubscribe node='news' jid='{}'/>", USERS[who]);
                let done = self.ask(&user_jid(who), false, false, &unsubscribe);
                done.unwrap_or_default()
            }
            NodeAction::Approve(who, yes) => self.approve(who, yes),
            NodeAction::SeesPresence(who, yes) => {
                set(&mut self.roster.see_presence, who, yes);
                Vec::new()
            }
            NodeAction::IsFriend(who, yes) => {
                set(&mut self.roster.friends, who, yes);
                Vec::new()
            }
            NodeAction::Publish => self
                .own(
                    false,
                    "<publish node='news'><item><a xmlns='b'/></item></publish>",
                )
                .unwrap(),
        }
    }

    /// The users to whom these notifications send items.
    fn notified(notices: &[PubsubNotification]) -> BTreeSet<usize> {
        let items = notices.iter().filter(|notice| {
            let event = notice.stanza.child("event", crate::EVENT).unwrap();
            event.is_some_and(|event| event.child("items", crate::EVENT).is_some())
        });
        items
            .flat_map(|notice| notice.to.iter().filter_map(number))
            .collect()
    }

    fn check(&mut self, step: &NodeAction, notices: &[PubsubNotification]) {
        let allowed: BTreeSet<usize> = (0..USERS.len())
            .filter(|who| self.model.may_see(*who, &self.roster))
            .collect();
        let notified = Self::notified(notices);
        assert!(
            notified.is_subset(&allowed),
            "{notified:?} are notified by {step:?}: {:?}",
            self.model
        );
        if let NodeAction::Publish = step {
            let wants = |who: &&usize| {
                let hears = self.profile == PubsubServiceKind::Personal
                    && self.roster.see_presence.contains(who);
                hears || self.model.subscribed.get(who) == Some(&true)
            };
            let expected: BTreeSet<usize> = allowed.iter().filter(wants).copied().collect();
            assert_eq!(notified, expected, "{:?}", self.model);
        }
        for who in 0..USERS.len() {
            let reads = self
                .ask(&user_jid(who), true, false, "<items node='news'/>")
                .is_some();
            assert_eq!(
                reads,
                allowed.contains(&who),
                "{who} after {step:?}: {:?}",
                self.model
            );
        }
    }
}

fn set(people: &mut BTreeSet<usize>, who: usize, yes: bool) {
    people.remove(&who);
    people.extend(yes.then_some(who));
}

fn steps() -> impl Strategy<Value = NodeAction> {
    let who = 0..USERS.len();
    prop_oneof![
        2 => (0..ACCESS.len()).prop_map(NodeAction::Access),
        3 => (who.clone(), 0..AFFILIATIONS.len()).prop_map(|(who, what)| NodeAction::Affiliation(who, what)),
        3 => who.clone().prop_map(NodeAction::Subscribe),
        1 => who.clone().prop_map(NodeAction::Unsubscribe),
        2 => (who.clone(), any::<bool>()).prop_map(|(who, yes)| NodeAction::Approve(who, yes)),
        2 => (who.clone(), any::<bool>()).prop_map(|(who, yes)| NodeAction::SeesPresence(who, yes)),
        1 => (who, any::<bool>()).prop_map(|(who, yes)| NodeAction::IsFriend(who, yes)),
        3 => Just(NodeAction::Publish),
    ]
}

proptest! {
    #[test]
    fn items_reach_only_users_whom_the_access_model_allows_s4_5(
        is_personal: bool,
        history in prop::collection::vec(steps(), 1..40),
    ) {
        let profile = if is_personal { PubsubServiceKind::Personal } else { PubsubServiceKind::Shared };
        let mut fixture = TestNode::new(profile);
        for step in &history {
            let notices = fixture.perform(step);
            fixture.check(step, &notices);
        }
    }
}

#[test]
fn a_late_erasure_spares_the_nodes_and_items_of_a_later_account() {
    let mut node = TestNode::new(PubsubServiceKind::Shared);
    let [first, second] = ["first", "second"].map(|id| {
        let publish =
            format!("<publish node='news'><item id='{id}'><a xmlns='b'/></item></publish>");
        node.own(false, &publish).unwrap();
        node.steps
    });
    let service = PubsubRequestProcessor {
        address: &node.address,
        profile: node.profile,
        nodes: &node.nodes,
        contacts: &node.roster,
        limits: &LIMITS,
        now: second,
        id_prefix: "",
    };
    let owner = node.owner().bare();
    let erase = |until| {
        let erasure = service.erase_account("news", &owner, until, &node.records);
        erasure.now_or_never().unwrap().unwrap()
    };
    assert!(erase(0).is_none());
    let partial = erase(first).unwrap();
    assert_eq!(
        (partial.items().1, partial.empties()),
        (vec!["first"], false)
    );
    assert!(erase(second).unwrap().empties());
}

//! Property tests with random client actions and failures: nothing panics, memory matches the store, every message
//! is accounted for, every request gets one answer, and both sides of a subscription agree.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rookery_delivery::{BatchRejectReason, SessionDelivery};
use rookery_stanza::StanzaType;

use super::super::contacts::roster::{has_from, has_to};
use super::extension_points::{LocalpartBlocker, NS};
use super::server::{TestServer, bare};

const ACCOUNTS: [&str; 3] = ["a", "b", "c"];
const RESOURCES: [&str; 2] = ["1", "2"];

#[derive(Clone, Debug)]
enum ClientAction {
    Connect(String),
    Disconnect { client: String, returned: usize },
    Send { client: String, xml: String },
    Read(String),
    Refuse(String),
    FailStore(bool),
    Unload(String),
    Detach(String),
    Resume(String),
    Relocate(String),
    Fence(String),
}

fn account() -> impl Strategy<Value = String> {
    prop::sample::select(&ACCOUNTS[..]).prop_map(|name| format!("{name}@example.com"))
}

fn client() -> impl Strategy<Value = String> {
    (account(), prop::sample::select(&RESOURCES[..]))
        .prop_map(|(account, r)| format!("{account}/{r}"))
}

fn address() -> impl Strategy<Value = String> {
    prop_oneof![
        4 => account(),
        4 => client(),
        1 => prop::sample::select(vec!["example.com", "nobody@example.com", "x@example.org", "example.com/r"])
            .prop_map(str::to_owned),
    ]
}

/// Generates stanzas for the `LocalpartBlocker` test feature: block requests, messages for it to
/// broadcast, and replies to its IQ queries.
fn for_feature() -> impl Strategy<Value = String> {
    let name = prop::sample::select(vec!["a", "b", "c", "nobody"]);
    prop_oneof![
        3 => name.prop_map(|name| format!("<iq type='set' id='ID'><shun xmlns='{NS}' name='{name}'/></iq>")),
        1 => Just("<message to='example.com' id='spread'><body>b</body></message>".to_owned()),
        1 => (1..4).prop_map(|n| format!("<iq type='result' id='push-{n}'/>")),
    ]
}

fn stanza() -> impl Strategy<Value = String> {
    let message = (
        address(),
        prop::sample::select(vec!["chat", "normal", "headline", "groupchat", "error"]),
    )
        .prop_map(|(to, kind)| {
            format!("<message to='{to}' type='{kind}'><body>b</body></message>")
        });
    let subscription = (
        account(),
        prop::sample::select(vec![
            "subscribe",
            "subscribed",
            "unsubscribe",
            "unsubscribed",
            "probe",
        ]),
    )
        .prop_map(|(to, kind)| format!("<presence to='{to}' type='{kind}'/>"));
    let broadcast =
        (-2_i8..3).prop_map(|p| format!("<presence><priority>{p}</priority></presence>"));
    let directed = (
        address(),
        prop::sample::select(vec!["", " type='unavailable'"]),
    )
        .prop_map(|(to, kind)| format!("<presence to='{to}'{kind}/>"));
    let request = (
        address(),
        prop::sample::select(vec!["<ask xmlns='test'/>", "<x xmlns='y'/>"]),
    )
        .prop_map(|(to, payload)| format!("<iq to='{to}' type='get' id='ID'>{payload}</iq>"));
    let set = (account(), prop::sample::select(vec!["", " subscription='remove'"])).prop_map(|(jid, remove)| {
        format!("<iq type='set' id='ID'><query xmlns='jabber:iq:roster'><item jid='{jid}'{remove}/></query></iq>")
    });
    prop_oneof![
        6 => message,
        6 => subscription,
        3 => broadcast,
        1 => Just("<presence type='unavailable'/>".to_owned()),
        2 => directed,
        3 => request,
        2 => set,
        1 => Just("<iq type='get' id='ID'><query xmlns='jabber:iq:roster' ver='3'/></iq>".to_owned()),
    ]
}

fn actions(with_failures: bool) -> impl Strategy<Value = Vec<ClientAction>> {
    let failures = u32::from(with_failures);
    let one = prop_oneof![
        4 => client().prop_map(ClientAction::Connect),
        2 => (client(), 0_usize..4).prop_map(|(client, returned)| ClientAction::Disconnect { client, returned }),
        24 => (client(), stanza()).prop_map(|(client, xml)| ClientAction::Send { client, xml }),
        3 * failures => (client(), for_feature()).prop_map(|(client, xml)| ClientAction::Send { client, xml }),
        3 => client().prop_map(ClientAction::Read),
        1 => account().prop_map(ClientAction::Unload),
        2 => prop_oneof![client().prop_map(ClientAction::Detach), client().prop_map(ClientAction::Resume)],
        4 => prop_oneof![account().prop_map(ClientAction::Relocate), account().prop_map(ClientAction::Fence)],
        failures => client().prop_map(ClientAction::Refuse),
        failures => any::<bool>().prop_map(ClientAction::FailStore),
    ];
    prop::collection::vec(one, 1..80)
}

/// The text of `xml` between the first `start` and the next `end`.
fn between(xml: &str, start: &str, end: &str) -> Option<String> {
    let (inner, _) = xml.split_once(start)?.1.split_once(end)?;
    Some(inner.to_owned())
}

/// The IQ requests that were sent, with the number of answers to each.
#[derive(Default)]
struct IqTracker {
    next: usize,
    sent: BTreeMap<String, TrackedIq>,
}

struct TrackedIq {
    requester: String,
    asked: Option<String>,
    answers: usize,
    /// Whether the IQ request may stay unanswered: it reached a client that need not reply, or the
    /// requester has disconnected or blocked the recipient.
    excused: bool,
}

impl IqTracker {
    fn send(&mut self, server: &mut TestServer, client: &str, xml: &str) {
        self.next += 1;
        let id = format!("q{}", self.next);
        if xml.contains("id='ID'") {
            let request = TrackedIq {
                requester: client.to_owned(),
                asked: between(xml, " to='", "@"),
                answers: 0,
                excused: false,
            };
            self.sent.insert(id.clone(), request);
        }
        if let Some(name) = between(xml, " name='", "'") {
            self.blocked(client, &name);
        }
        server.send(client, &xml.replace("'ID'", &format!("'{id}'")));
    }

    fn saw(&mut self, client: &str, delivery: &SessionDelivery) {
        let stanza = &delivery.stanza;
        let id = stanza.id.as_deref().unwrap_or_default();
        let Some(request) = self.sent.get_mut(id) else {
            return;
        };
        match stanza.kind {
            StanzaType::Iq(kind) if kind.is_request() => request.excused = true,
            StanzaType::Iq(_) => {
                assert_eq!(request.requester, client, "{id}");
                request.answers += 1;
                assert_eq!(request.answers, 1, "{id}");
            }
            _ => {}
        }
    }

    /// Stops expecting answers to the IQ requests that the account of `client` sent to the user
    /// `name`, whom it has now blocked.
    fn blocked(&mut self, client: &str, name: &str) {
        for request in self.sent.values_mut() {
            let is_own = request.requester.split('/').next() == client.split('/').next();
            if is_own && request.asked.as_deref() == Some(name) {
                request.excused = true;
            }
        }
    }

    /// Stops expecting answers to the IQ requests of a client that has disconnected.
    fn gone(&mut self, client: &str) {
        for request in self
            .sent
            .values_mut()
            .filter(|request| request.requester == client)
        {
            request.excused = true;
        }
    }
}

/// Applies actions to a test server and tracks the IQ requests.
struct ActionRunner {
    server: TestServer,
    requests: IqTracker,
    refusing: BTreeSet<String>,
}

impl ActionRunner {
    fn new(server: TestServer) -> Self {
        let (requests, refusing) = (IqTracker::default(), BTreeSet::new());
        Self {
            server,
            requests,
            refusing,
        }
    }

    fn apply(&mut self, one: ClientAction) {
        let server = &mut self.server;
        match one {
            ClientAction::Connect(client) => {
                let (account, resource) = client.split_once('/').unwrap();
                if !server.is_connected(&client) {
                    server.bind(account, Some(resource));
                }
            }
            ClientAction::Disconnect { client, returned } => self.disconnect(&client, returned),
            ClientAction::Send { client, xml } if server.is_connected(&client) => {
                self.requests.send(server, &client, &xml);
                if self.refusing.contains(&client) {
                    self.requests.gone(&client);
                }
            }
            ClientAction::Read(client) => {
                let deliveries = self.read(&client);
                let rows: Vec<_> = deliveries.iter().filter_map(|d| d.recovery.row()).collect();
                if !rows.is_empty() {
                    self.server.confirm(&client, rows);
                }
            }
            ClientAction::Refuse(client) if server.is_connected(&client) => {
                server.refuse(&client, BatchRejectReason::Busy);
                self.requests.gone(&client);
                self.refusing.insert(client);
            }
            ClientAction::FailStore(fails) => server.fail_store(fails),
            ClientAction::Unload(account) => {
                if server
                    .accounts
                    .get(&bare(&account))
                    .is_some_and(|home| home.account.is_idle())
                {
                    server.unload(&account);
                }
            }
            ClientAction::Detach(client) if server.is_connected(&client) => {
                server.detach(&client, Vec::new());
            }
            ClientAction::Resume(client) if server.is_connected(&client) => server.resume(&client),
            ClientAction::Relocate(account) => server.move_home(&account),
            ClientAction::Fence(account) => server.fence(&account),
            ClientAction::Send { .. }
            | ClientAction::Refuse(_)
            | ClientAction::Detach(_)
            | ClientAction::Resume(_) => {}
        }
    }

    /// Disconnects a client. Its session hands the last `returned` stanzas back as undelivered. IQ
    /// requests among the earlier stanzas may stay unanswered.
    fn disconnect(&mut self, client: &str, returned: usize) {
        let mut deliveries = self.server.deliveries(client);
        let undelivered = deliveries.split_off(deliveries.len().saturating_sub(returned));
        self.requests.gone(client);
        self.refusing.remove(client);
        for delivery in deliveries
            .iter()
            .filter(|delivery| delivery.stanza.is_request())
        {
            self.requests.saw(client, delivery);
        }
        self.server.disconnect(client, undelivered);
    }

    fn read(&mut self, client: &str) -> Vec<SessionDelivery> {
        let deliveries = self.server.deliveries(client);
        for delivery in &deliveries {
            self.requests.saw(client, delivery);
        }
        deliveries
    }

    /// Disconnects the sessions that reject deliveries, so that their stanzas are rerouted. Then
    /// asserts that every IQ request that needs an answer got exactly one.
    fn end(mut self) -> TestServer {
        for client in std::mem::take(&mut self.refusing) {
            self.read(&client);
            self.server.disconnect(&client, vec![]);
        }
        for name in ACCOUNTS {
            for resource in RESOURCES {
                self.read(&format!("{name}@example.com/{resource}"));
            }
        }
        for (id, request) in &self.requests.sent {
            let is_answered = request.excused || request.answers == 1;
            assert!(is_answered, "{id} of {} is not answered", request.requester);
        }
        self.server
    }
}

fn run_actions(server: TestServer, actions: Vec<ClientAction>) -> TestServer {
    let mut runner = ActionRunner::new(server);
    for one in actions {
        runner.apply(one);
    }
    runner.end()
}

/// Asserts that each pair of rosters agrees on subscriptions and pending requests.
fn assert_rosters_agree(server: &mut TestServer) {
    use futures_util::FutureExt;
    use rookery_storage::AccountRecordStore;
    let roster = |name: &str| {
        let jid = bare(&format!("{name}@example.com"));
        server
            .store
            .load_account(&jid, &[])
            .now_or_never()
            .unwrap()
            .unwrap()
            .unwrap()
            .roster
    };
    for one in ACCOUNTS {
        for other in ACCOUNTS.iter().filter(|other| **other != one) {
            let find = |name: &str, contact: &str| {
                let contact = bare(&format!("{contact}@example.com"));
                roster(name)
                    .items
                    .into_iter()
                    .find(|item| item.jid == contact)
            };
            let (ours, theirs) = (find(one, other), find(other, one));
            let gets = ours.as_ref().is_some_and(|item| has_to(item.subscription));
            let gives = theirs
                .as_ref()
                .is_some_and(|item| has_from(item.subscription));
            assert_eq!(gets, gives, "{one} and {other}: {ours:?} {theirs:?}");
            let asks = ours.as_ref().is_some_and(|item| item.pending_out);
            let asked = theirs
                .as_ref()
                .is_some_and(|item| item.pending_in.is_some());
            assert_eq!(asks, asked, "{one} and {other}: {ours:?} {theirs:?}");
        }
    }
}

/// Removes the counter from the ids of IQ pushes (`push-N`), because it may restart when an account
/// moves to another node.
fn without_numbers(transcript: Vec<String>) -> Vec<String> {
    let without = |one: String| {
        let mut parts = one.split("id='push-");
        let first = parts.next().unwrap_or_default().to_owned();
        parts.fold(first, |text, part| {
            text + "id='push" + part.trim_start_matches(|it: char| it.is_ascii_digit())
        })
    };
    transcript.into_iter().map(without).collect()
}

/// Runs the `actions` that match `counts` twice, the second time without those that match
/// `is_left_out`. Returns two lists of everything that the sessions were sent, one for each run.
fn transcript(
    mut actions: Vec<ClientAction>,
    counts: impl Fn(&ClientAction) -> bool,
    is_left_out: impl Fn(&ClientAction) -> bool,
) -> (Vec<String>, Vec<String>) {
    let transcript = |actions| {
        run_actions(
            TestServer::new(&ACCOUNTS).with_feature(LocalpartBlocker),
            actions,
        )
        .transcript
    };
    actions.retain(counts);
    let all = transcript(actions.clone());
    actions.retain(|one| !is_left_out(one));
    (all, transcript(actions))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn invariants_hold_under_random_actions_and_failures(actions in actions(true)) {
        run_actions(TestServer::new(&ACCOUNTS).with_feature(LocalpartBlocker), actions);
    }

    #[test]
    fn both_rosters_agree_on_subscriptions_without_failures(actions in actions(false)) {
        assert_rosters_agree(&mut run_actions(TestServer::new(&ACCOUNTS), actions));
    }

    /// Clients receive the same stanzas whether or not their account moves to another node.
    /// Sessions never reject deliveries in this test, because the new node would retry those.
    #[test]
    fn a_home_move_is_invisible_to_clients(actions in actions(true)) {
        let others =
            |one: &ClientAction| !matches!(one, ClientAction::FailStore(_) | ClientAction::Fence(_) | ClientAction::Refuse(_));
        let (moved, stayed) = transcript(actions, others, |one| matches!(one, ClientAction::Relocate(_)));
        prop_assert_eq!(without_numbers(moved), without_numbers(stayed));
    }

    /// Clients receive the same stanzas whether or not another node takes over their account's message log. Sessions
    /// never reject deliveries in this test, because a takeover can change how many they are offered.
    #[test]
    fn fencing_a_home_is_invisible_to_clients(actions in actions(true)) {
        let others = |one: &ClientAction| !matches!(one, ClientAction::FailStore(_) | ClientAction::Refuse(_));
        let (fenced, stayed) = transcript(actions, others, |one| matches!(one, ClientAction::Fence(_)));
        prop_assert_eq!(fenced, stayed);
    }
}

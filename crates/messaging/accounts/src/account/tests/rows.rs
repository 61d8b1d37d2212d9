//! Property test: despite client disconnects and server crashes, each accepted message is delivered
//! in order, always with the same stanza id, and never again once a client has confirmed it.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use rookery_delivery::SessionDelivery;
use rookery_stanza::{StoredMessageId, ns};

use super::server::{TestServer, write};

const SENDER: &str = "a@example.com/1";
const ACCOUNT: &str = "b@example.com";
const RESOURCES: [&str; 3] = ["1", "2", "3"];

#[derive(Clone, Debug)]
enum MessageAction {
    /// Send this many messages to the account under test.
    Send(usize),
    /// A client connects, with this priority.
    Connect(String, i8),
    Priority(String, i8),
    /// A client reads the stanzas delivered to it, and confirms receipt of up to this many stored messages.
    Read(String, usize),
    /// A client disconnects, and its session returns the unread deliveries.
    Disconnect(String),
    /// The account loses its in-memory state in a crash, and all its clients are disconnected.
    Crash,
    /// The clock advances by this many milliseconds.
    Wait(u64),
}

fn client() -> impl Strategy<Value = String> {
    prop::sample::select(&RESOURCES[..]).prop_map(|resource| format!("{ACCOUNT}/{resource}"))
}

fn actions() -> impl Strategy<Value = Vec<MessageAction>> {
    let one = prop_oneof![
        6 => (1_usize..4).prop_map(MessageAction::Send),
        1 => (60_usize..150).prop_map(MessageAction::Send),
        4 => (client(), -1_i8..2).prop_map(|(client, priority)| MessageAction::Connect(client, priority)),
        2 => (client(), -1_i8..2).prop_map(|(client, priority)| MessageAction::Priority(client, priority)),
        8 => (client(), 0_usize..100).prop_map(|(client, confirmed)| MessageAction::Read(client, confirmed)),
        2 => client().prop_map(MessageAction::Disconnect),
        1 => Just(MessageAction::Crash),
        1 => (0_u64..5000).prop_map(MessageAction::Wait),
    ];
    prop::collection::vec(one, 1..60)
}

/// Returns the number in a stored message's body, and the message's id in the message log. Asserts
/// that its stanza id is that id. `None` for other stanzas.
fn row(delivery: &SessionDelivery) -> Option<(usize, StoredMessageId)> {
    let row = delivery.recovery.row()?;
    let xml = write(&delivery.stanza);
    let (_, body) = xml.split_once("<body>")?;
    assert!(xml.contains(&format!("id='{row}'")), "{xml}");
    Some((body.split_once("</body>")?.0.parse().ok()?, row))
}

struct DeliveryChecker {
    server: TestServer,
    sent: usize,
    /// The message log id of each delivered message, by the number in its body.
    ids: BTreeMap<usize, StoredMessageId>,
    confirmed: BTreeSet<StoredMessageId>,
    /// The ids of the stored messages that each client has received but not confirmed.
    unconfirmed: BTreeMap<String, Vec<StoredMessageId>>,
    /// For each client, the id of the last message that it received without a delay stamp. Used to check the order.
    last: BTreeMap<String, StoredMessageId>,
}

impl DeliveryChecker {
    fn new() -> Self {
        let mut server = TestServer::new(&["a", "b"]);
        server.login(SENDER);
        Self {
            server,
            sent: 0,
            ids: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            last: BTreeMap::new(),
        }
    }

    fn apply(&mut self, one: MessageAction) {
        match one {
            MessageAction::Send(messages) => self.send(messages),
            MessageAction::Connect(client, priority) if !self.server.is_connected(&client) => {
                self.server.connect(&client);
                self.set_priority(&client, priority);
            }
            MessageAction::Priority(client, priority) => self.set_priority(&client, priority),
            MessageAction::Read(client, confirmed) => self.read(&client, confirmed),
            MessageAction::Disconnect(client) => {
                let undelivered = self.gone(&client);
                self.server.disconnect(&client, undelivered);
            }
            MessageAction::Crash => {
                for resource in RESOURCES {
                    self.gone(&format!("{ACCOUNT}/{resource}"));
                }
                self.server.crash(ACCOUNT);
            }
            MessageAction::Wait(millis) => self.server.now += millis,
            MessageAction::Connect(..) => {}
        }
    }

    fn send(&mut self, messages: usize) {
        for _ in 0..messages {
            self.sent += 1;
            let body = self.sent;
            let message =
                format!("<message to='{ACCOUNT}' type='chat'><body>{body}</body></message>");
            self.server.send(SENDER, &message);
        }
        assert!(self.server.received(SENDER).is_empty(), "no errors");
    }

    fn set_priority(&mut self, client: &str, priority: i8) {
        if self.server.is_connected(client) {
            let presence = format!("<presence><priority>{priority}</priority></presence>");
            self.server.send(client, &presence);
        }
    }

    /// Disconnects a client, and returns its unread deliveries.
    fn gone(&mut self, client: &str) -> Vec<SessionDelivery> {
        self.unconfirmed.remove(client);
        self.last.remove(client);
        let unread = self.server.deliveries(client);
        for (number, row) in unread.iter().filter_map(row) {
            self.ids.entry(number).or_insert(row);
        }
        unread
    }

    fn read(&mut self, client: &str, confirmed: usize) {
        for delivery in self.server.deliveries(client) {
            self.got(client, &delivery);
        }
        let unconfirmed = self.unconfirmed.entry(client.to_owned()).or_default();
        let rows: Vec<_> = unconfirmed
            .drain(..confirmed.min(unconfirmed.len()))
            .collect();
        if !rows.is_empty() {
            self.confirmed.extend(&rows);
            self.server.confirm(client, rows);
        }
    }

    fn got(&mut self, client: &str, delivery: &SessionDelivery) {
        let Some((number, row)) = row(delivery) else {
            return;
        };
        if let Some(before) = self.ids.insert(number, row) {
            assert_eq!(before, row, "one id for {number}");
        } else if !delivery.stanza.has("delay", ns::DELAY) {
            // Check the order only for messages without a delay stamp, because one that was
            // rerouted from a disconnected client may be older.
            let before = self.last.insert(client.to_owned(), row);
            assert!(before < Some(row), "{number} is out of order");
        }
        let unconfirmed = self.unconfirmed.entry(client.to_owned()).or_default();
        assert!(!unconfirmed.contains(&row), "{number} twice on one stream");
        unconfirmed.push(row);
    }

    /// Lets one remaining client read everything, then checks the invariants.
    fn end(mut self) {
        for resource in RESOURCES {
            let client = format!("{ACCOUNT}/{resource}");
            if resource != "1" {
                self.apply(MessageAction::Disconnect(client));
            }
        }
        let client = format!("{ACCOUNT}/1");
        self.apply(MessageAction::Connect(client.clone(), 0));
        self.set_priority(&client, 0);
        for _ in 0..=self.sent {
            self.read(&client, usize::MAX);
        }
        let all: Vec<_> = self.ids.keys().copied().collect();
        assert_eq!(all, (1..=self.sent).collect::<Vec<_>>(), "none is lost");
        assert!(self.ids.values().is_sorted(), "logged in send order");
        assert_eq!(self.server.owed(ACCOUNT), [], "nothing is owed");
        let rows: BTreeSet<_> = self.ids.values().copied().collect();
        assert_eq!(self.confirmed, rows);
        self.apply(MessageAction::Disconnect(client.clone()));
        self.apply(MessageAction::Connect(client.clone(), 0));
        let again = self.server.deliveries(&client);
        let is_row = |delivery: &SessionDelivery| delivery.recovery.row().is_some();
        assert!(!again.iter().any(is_row), "nothing is redelivered");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_accepted_message_is_delivered_in_order_with_one_id(actions in actions()) {
        let mut checker = DeliveryChecker::new();
        for one in actions {
            checker.apply(one);
        }
        checker.end();
    }
}

//! A concurrent write workload that runs until the server is killed, and a check that the restarted server has
//! every confirmed write.
//!
//! These responses promise durability:
//! * the result of a roster set;
//! * the reply to an IQ sent to an account after a message to that account: stanzas from one sender to one
//!   account are processed in order, and those that follow a stored message wait for the store;
//! * the success of `rookery user add` against the running server.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};
use rookery_testkit::{Client, ClientError, Server, ServerOptions};
use tokio::sync::Notify;

use crate::support::{available, number, text};

const WRITERS: usize = 4;
/// Number of messages between two pings.
const BURST: usize = 5;

/// All writes that the server has confirmed, across restarts.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedLog {
    /// The last sequence number given to a message, contact or account.
    last: Cell<u64>,
    done: RefCell<Vec<ClientConfirmedWrites>>,
    accounts: RefCell<Vec<String>>,
}

/// The confirmed writes of one client.
#[derive(Clone, Debug, Default)]
struct ClientConfirmedWrites {
    /// Numbers of the contacts that the server confirmed adding to the client's roster.
    contacts: BTreeSet<u64>,
    /// Numbers of the client's messages that the server confirmed storing for their offline recipient.
    waiting: BTreeSet<u64>,
}

/// Counts down confirmed writes, and signals when it is time to kill the server.
struct ConfirmationCountdown {
    left: Cell<usize>,
    reached: Notify,
}

/// Server options with the accounts and limits that the workload needs.
pub(crate) fn options() -> ServerOptions {
    let both = |index| [writer(index), friend(index)];
    ServerOptions {
        accounts: (0..WRITERS).flat_map(both).collect(),
        extra: "[router]\nroster_items = 100000\noffline_messages = 100000\noffline_bytes = 1000000000\n".to_owned(),
        ..ServerOptions::default()
    }
}

fn writer(index: usize) -> String {
    format!("writer{index}")
}

/// The username of the account that client `index` sends messages to. It stays offline during the workload.
fn friend(index: usize) -> String {
    format!("friend{index}")
}

// === impl ConfirmedLog ===

impl ConfirmedLog {
    /// Number of writes issued so far.
    pub(crate) fn count(&self) -> u64 {
        self.last.get()
    }

    /// Creates an account, runs the workload for `steps` confirmations, and kills the server while it is still busy.
    pub(crate) async fn work(&self, server: &mut Server, steps: usize) {
        self.work_until_killed(server, steps).await;
        server.exited().await.unwrap();
    }

    async fn work_until_killed(&self, server: &Server, steps: usize) {
        self.done
            .borrow_mut()
            .resize(WRITERS, ClientConfirmedWrites::default());
        let countdown = ConfirmationCountdown {
            left: Cell::new(steps),
            reached: Notify::new(),
        };
        let mut clients = Vec::new();
        for index in 0..WRITERS {
            clients.push(server.log_in(&writer(index), "desk").await.unwrap());
        }
        self.make_account(server);
        // A writer stops only when the server is killed.
        let write =
            async |(index, client)| self.write(client, index, &countdown).await.unwrap_err();
        let kill = async {
            countdown.reached.notified().await;
            server.signal("KILL").unwrap();
        };
        join(join_all(clients.into_iter().enumerate().map(write)), kill).await;
    }

    fn number(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    fn make_account(&self, server: &Server) {
        let name = format!("new{}", self.number());
        let jid = format!("{name}@localhost");
        let output = server
            .command(&["user", "add", &jid, "--password", Server::PASSWORD])
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        self.accounts.borrow_mut().push(name);
    }

    /// Sends messages and roster sets until the connection fails.
    async fn write(
        &self,
        mut client: Client,
        index: usize,
        countdown: &ConfirmationCountdown,
    ) -> Result<(), ClientError> {
        let friend = format!("{}@localhost", friend(index));
        loop {
            let mut burst = BTreeSet::new();
            for _ in 0..BURST {
                let number = self.number();
                let bytes = usize::try_from(number * 997 % 3000).unwrap();
                client.tell(&friend, &text(number, bytes)).await?;
                burst.insert(number);
            }
            client.ping(&friend).await?;
            self.done.borrow_mut()[index].waiting.append(&mut burst);
            countdown.step();

            let number = self.number();
            let answer = client.ask("set", add_contact(number)).await?;
            assert_eq!(answer.attribute("type"), Some("result"), "{answer:?}");
            self.done.borrow_mut()[index].contacts.insert(number);
            countdown.step();
        }
    }

    /// Asserts that the server has every confirmed write.
    pub(crate) async fn assert_all_there(&self, server: &Server) {
        let done = self.done.borrow().clone();
        for (index, done) in done.iter().enumerate() {
            let mut client = server.log_in(&writer(index), "desk").await.unwrap();
            assert_contacts(&mut client, &done.contacts).await;
            self.assert_messages(server, &mut client, index, &done.waiting)
                .await;
            client.log_out().await.unwrap();
        }
        let accounts = self.accounts.borrow().clone();
        for name in accounts {
            server.log_in(&name, "desk").await.unwrap();
        }
    }

    /// Logs the recipient in, and asserts that it receives all of `waiting` in order. It may also receive
    /// unconfirmed messages, and earlier ones whose delivery the server had not recorded.
    async fn assert_messages(
        &self,
        server: &Server,
        writer: &mut Client,
        index: usize,
        waiting: &BTreeSet<u64>,
    ) {
        let name = friend(index);
        let end = self.number();
        writer
            .tell(&format!("{name}@localhost"), &text(end, 0))
            .await
            .unwrap();
        let mut client = available(server, &name, 0).await;
        let mut received = Vec::new();
        while received.last() != Some(&end) {
            received.push(number(&client.hear().await.unwrap()));
        }
        client.log_out().await.unwrap();
        assert!(
            received.is_sorted_by(|a, b| a < b),
            "out of order: {received:?}"
        );
        let received = BTreeSet::from_iter(received);
        let missing: Vec<_> = waiting.difference(&received).collect();
        assert!(missing.is_empty(), "missing for {name}: {missing:?}");
        self.done.borrow_mut()[index].waiting.clear();
    }
}

// === impl ConfirmationCountdown ===

impl ConfirmationCountdown {
    fn step(&self) {
        let left = self.left.get();
        if left == 1 {
            self.reached.notify_one();
        }
        self.left.set(left.saturating_sub(1));
    }
}

fn add_contact(number: u64) -> String {
    format!(
        "<iq type='set' id='set'><query xmlns='jabber:iq:roster'>\
         <item jid='{number}@elsewhere.example' name='{number}'/></query></iq>"
    )
}

async fn assert_contacts(client: &mut Client, expected: &BTreeSet<u64>) {
    let roster = "jabber:iq:roster";
    let request = format!("<iq type='get' id='get'><query xmlns='{roster}'/></iq>");
    let answer = client.ask("get", request).await.unwrap();
    let query = answer.child("query", roster).unwrap();
    let there: BTreeMap<&str, &str> = query
        .children()
        .filter_map(|item| Some((item.attribute("name")?, item.attribute("jid")?)))
        .collect();
    for number in expected.iter().map(u64::to_string) {
        let jid = format!("{number}@elsewhere.example");
        assert_eq!(there.get(number.as_str()), Some(&jid.as_str()), "{there:?}");
    }
}

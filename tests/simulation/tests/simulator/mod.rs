//! The simulator: owns the clients, connections, nodes and stores, and chooses each step at random.

mod clients;
mod connections;
mod followers;
mod nodes;
mod script;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::memory::MemoryStore;
use rookery_storage::{
    AccountStore as _, RosterItem, RosterStore as _, RosterUpdate, RosterWrite, ScramCredentials,
    ScramKeys, Subscription, WriteFencingToken,
};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::checker::{REMOTE_STREAM, StreamId};
use crate::client::{AckPolicy, Client};
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::context::RunContext;
use crate::disk::Disk;
use crate::node::{HOST, Node, NodeMetrics, REMOTE_USER, RESUME_TIMEOUT, Stores, rooms};
use crate::random::Random;
use crate::stanzas;
use nodes::{ScheduledNodeEvent, ShutdownSlot};

const ACCOUNTS: [&str; 3] = ["romeo", "juliet", "nurse"];

/// Number of steps in a generated run.
const STEPS_PER_RUN: usize = 160;

/// Identifies a connection.
type ConnectionKey = u64;

/// Drives one run.
pub(crate) struct Simulator {
    context: Arc<RunContext>,
    random: Random,
    stores: Stores,
    nodes: Vec<Rc<Node>>,
    /// Each node's graceful shutdown, from its beginning until the node starts again.
    stops: BTreeMap<usize, ShutdownSlot>,
    /// Whether a full restart is in progress: no node starts until the last one has exited.
    is_restarting: bool,
    /// The node to which the component is connected.
    component: Option<usize>,
    /// `None` on a single node.
    cluster: Option<Arc<Cluster>>,
    /// Scheduled node events: time, node and event.
    planned: Vec<(Instant, usize, ScheduledNodeEvent)>,
    clients: Vec<Client>,
    /// The connection of each client that has one.
    links: Vec<Option<ConnectionKey>>,
    connections: BTreeMap<ConnectionKey, Rc<RefCell<Connection>>>,
    /// Counters that number the sessions, the connections, and the messages and requests.
    sessions: u64,
    connected: ConnectionKey,
    numbers: u64,
}

// === impl Simulator ===

impl Simulator {
    pub(crate) async fn new(seed: u64, context: &Arc<RunContext>) -> Self {
        let accounts = Arc::new(MemoryStore::new());
        let created = ACCOUNTS.map(|name| (account(name), credentials()));
        accounts.create_accounts(created.into()).await.unwrap();
        for name in ACCOUNTS.iter().filter(|_| context.setup.has_contacts) {
            let written = accounts.update_roster(roster(name), WriteFencingToken::NONE);
            assert!(written.await.unwrap());
        }
        let stores = Stores {
            accounts,
            disk: Arc::new(Disk::default()),
            since: Instant::now(),
        };
        let count = context.setup.nodes;
        context.checker().is_clustered = count > 1;
        let mut sim = Self {
            context: Arc::clone(context),
            random: Random::new(seed),
            stores,
            nodes: Vec::new(),
            stops: BTreeMap::new(),
            is_restarting: false,
            component: None,
            cluster: (count > 1).then(|| Cluster::new(context, count)),
            planned: Vec::new(),
            clients: Vec::new(),
            links: Vec::new(),
            connections: BTreeMap::new(),
            sessions: 0,
            connected: 0,
            numbers: 0,
        };
        (0..count).for_each(|node| sim.start(node));
        sim.prepare_services().await;
        sim
    }

    /// Creates the rooms with their remote occupant, and the pubsub node.
    async fn prepare_services(&self) {
        let (setup, node, owner) = (self.context.setup, &self.nodes[0], account(ACCOUNTS[0]));
        if !setup.has_rooms && !setup.has_services {
            return;
        }
        sleep(Duration::from_secs(1)).await;
        let remote = Jid::parse(REMOTE_USER).unwrap();
        for room in rooms().iter().filter(|_| setup.has_rooms) {
            node.services
                .rooms
                .create(room, Some(&owner), None, None, false)
                .await
                .unwrap();
            self.context.checker().joins(room, REMOTE_STREAM, &remote);
            node.submit(stanzas::join(room, &remote).with_from(remote.clone()));
        }
        if setup.has_services {
            node.submit(stanzas::create_node().with_from(owner.to_jid()));
        }
        sleep(Duration::from_secs(4)).await;
    }

    /// Executes random steps, stopping early if a guarantee is violated.
    pub(crate) async fn generate(&mut self) {
        if self.context.setup.has_followers {
            return self.generate_followers().await;
        }
        self.create_clients();
        for _ in 0..STEPS_PER_RUN {
            if !self.has_violation() {
                self.step().await;
            }
        }
    }

    fn has_violation(&self) -> bool {
        self.context.checker().violation.is_some()
    }

    async fn step(&mut self) {
        if self.random.happens(8) {
            let millis = self.random.below(10_000) as u64;
            self.take_push_service_away(Duration::from_millis(millis));
        }
        if self.random.happens(500) {
            let client = self.random.below(self.clients.len());
            self.client_acts(client);
        } else if self.random.happens(52) {
            self.fault();
        } else if !self.context.setup.is_graceful && self.random.happens(6) {
            // Fail a node while a store operation is in flight.
            let client = self.random.below(self.clients.len());
            self.send(client);
            self.pump_connections();
            self.sleep_up_to(8).await;
            self.node_fault();
        } else {
            self.connection_acts();
        }
        // The server's work takes no simulated time, but its tasks need turns to run.
        match self.random.below(100) {
            0..=49 => {
                for _ in 0..self.random.below(4) {
                    yield_now().await;
                }
            }
            50..=96 => self.sleep_up_to(20).await,
            97..=98 => self.sleep_up_to(2000).await,
            _ => self.sleep_up_to(40_000).await,
        }
    }

    async fn sleep_up_to(&mut self, millis: usize) {
        let millis = self.random.below(millis) as u64;
        self.sleep(Duration::from_millis(millis)).await;
    }

    fn fault(&mut self) {
        match self.random.below(14) {
            _ if self.context.setup.is_graceful => self.graceful_stop(),
            12.. => self.graceful_stop(),
            0..=2 | 10..=11 => self.node_fault(),
            3..=7 if self.context.setup.has_outages => {
                let millis = self.random.below(50_000) as u64;
                self.context.begin_outage(Duration::from_millis(millis));
            }
            3..=7 => self.context.set_failing(!self.context.is_failing()),
            _ => self.stores.disk.sync(),
        }
    }

    /// Ends the run and makes the final checks.
    ///
    /// Faults stop, clients read and acknowledge everything, and disconnected sessions expire. Then one more client
    /// for each account collects the remaining messages.
    pub(crate) async fn end(&mut self) {
        if self.has_violation() {
            return;
        }
        self.context.stop_failing();
        self.sleep(self.context.outage_left()).await;
        self.finish_planned_events().await;
        for client in &mut self.clients {
            client.is_stalled = false;
            client.acks = AckPolicy::WhenAsked;
        }
        for client in 0..self.clients.len() {
            if self.links[client].is_none() && self.random.happens(500) {
                self.connect(client);
            }
        }
        self.settle(Duration::from_secs(20)).await;
        self.check_idle_state().await;
        self.settle(RESUME_TIMEOUT).await;
        for account in ACCOUNTS {
            let client = self.last_client(account);
            self.clients.push(client);
            self.links.push(None);
            self.connect(self.clients.len() - 1);
        }
        if self.context.setup.has_services {
            let remote = Jid::parse(REMOTE_USER).unwrap();
            self.nodes[0].submit(stanzas::list_items().with_from(remote));
        }
        let quiet = if self.context.setup.has_slow_dns {
            8
        } else {
            3
        };
        self.settle(Duration::from_secs(quiet)).await;
        self.check_idle_state().await;
        let streams = self.clients.iter().zip(&self.links);
        let streams = streams.filter(|(client, link)| client.is_online() && link.is_some());
        let streams = streams.filter_map(|(client, _)| client.stream.as_ref());
        let streams = streams.map(|stream| stream.id).chain([REMOTE_STREAM]);
        let living: BTreeSet<StreamId> = streams.collect();
        let disk = &self.stores.disk;
        let hazards = self.context.checker().final_check(disk, &living);
        self.context.record_all(hazards);
        self.context.checker().check_services(&living);
        self.check_followers();
        if self.context.setup.has_contacts {
            self.context.checker().check_presence(&living);
        }
        for jid in rooms().iter().filter(|_| self.context.setup.has_rooms) {
            let room = self.nodes[0].services.rooms.read(jid).await.unwrap();
            let occupants = room.clients().into_iter().collect();
            let mut checker = self.context.checker();
            checker.check_room(jid, &disk.archive(jid), &occupants, &living);
        }
    }

    /// Checks the idle server: its session counts are right, no stanza is still being processed, and every message
    /// stored for later delivery has triggered a push notification.
    async fn check_idle_state(&mut self) {
        let mut differs = None;
        for _ in 0..3 {
            differs = self.measure().await;
            if differs.is_none() {
                break;
            }
            // Wait and measure again: a session may have just ended, and the metrics are updated only once a second.
            sleep(Duration::from_secs(1)).await;
        }
        let mut checker = self.context.checker();
        if let Some((measured, expected)) = differs {
            checker.log_sessions();
            checker.violate(|| format!("{measured:?} is not {expected:?}"));
        }
        checker.check_pushes(&self.stores.disk);
    }

    /// Returns the actual and the expected stanza and session counts, summed over all nodes, if they differ.
    async fn measure(&self) -> Option<(NodeMetrics, NodeMetrics)> {
        let mut measured = NodeMetrics::default();
        for node in &self.nodes {
            let of_node = node.measured().await;
            self.context.checker().log_event(|| format!("{of_node:?}"));
            measured.add(&of_node);
        }
        let mut checker = self.context.checker();
        checker.locate(|jid, stream| {
            let mut sessions = self.cluster.iter().flat_map(|it| it.sessions(&jid.bare()));
            sessions.any(|it| it.0 == stream.0)
        });
        let (sessions, detached) = checker.sessions();
        let expected = NodeMetrics {
            accepted: measured.accepted,
            settled: measured.accepted,
            in_flight: 0,
            lost: 0,
            sessions,
            detached,
        };
        (measured != expected).then_some((measured, expected))
    }

    /// Lets all clients read and answer until there has been no activity for `quiet`.
    pub(crate) async fn settle(&mut self, quiet: Duration) {
        let step = quiet / 10;
        let mut quiet = 0;
        for _ in 0..2000 {
            if self.has_violation() {
                return;
            }
            if self.pump_connections() {
                quiet = 0;
                sleep(Duration::from_millis(1)).await;
            } else if quiet == 10 {
                return;
            } else {
                quiet += 1;
                sleep(step).await;
            }
        }
        let mut checker = self.context.checker();
        checker.violate(|| "the run never becomes idle".to_owned());
    }
}

fn account(name: &str) -> BareJid {
    BareJid::parse(&format!("{name}@{HOST}")).unwrap()
}

/// A roster with mutual subscriptions to all other accounts.
fn roster(owner: &str) -> RosterUpdate {
    let item = |name| RosterItem {
        jid: account(name),
        name: None,
        groups: Vec::new(),
        subscription: Subscription::Both,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: true,
        changed: 1,
    };
    let contacts = ACCOUNTS.into_iter().filter(|it| *it != owner);
    RosterUpdate {
        account: account(owner),
        version: 1,
        floor: 0,
        writes: contacts.map(item).map(RosterWrite::Put).collect(),
    }
}

/// Placeholder credentials: simulated clients skip authentication.
fn credentials() -> ScramCredentials {
    let keys = || ScramKeys {
        salt: Vec::new(),
        iterations: 1,
        stored_key: Vec::new(),
        server_key: Vec::new(),
    };
    ScramCredentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}

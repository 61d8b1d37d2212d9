//! A world: clients, their connections, the nodes with what outlives them, and chance, which decides what happens next.

mod connections;
mod nodes;
mod people;
mod script;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use rookery_stanza::{BareJid, Jid};
use rookery_storage::memory::MemoryStore;
use rookery_storage::{AccountStore as _, Credentials, ScramKeys};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep};

use crate::client::{Acks, Client};
use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::disk::Disk;
use crate::history::History;
use crate::node::{HOST, Measured, Node, REMOTE_USER, RESUMABLE, Stores, rooms};
use crate::promises::{REMOTE_STREAM, StreamId};
use crate::random::Random;
use crate::stanzas;
use nodes::{Event, Stop};

const ACCOUNTS: [&str; 3] = ["romeo", "juliet", "nurse"];

/// How often something happens in one history.
const STEPS: usize = 160;

/// Names a connection.
type Link = u64;

/// A world.
pub(crate) struct World {
    history: Arc<History>,
    random: Random,
    stores: Stores,
    nodes: Vec<Rc<Node>>,
    /// The orderly stop of each node, from its beginning to the next start.
    stops: BTreeMap<usize, Stop>,
    /// All nodes stop, and none starts before the last has ended.
    is_restarting: bool,
    /// The node to which the component is connected.
    component: Option<usize>,
    /// What joins them, if there are several.
    cluster: Option<Arc<Cluster>>,
    /// What will happen to them.
    planned: Vec<(Instant, usize, Event)>,
    clients: Vec<Client>,
    /// The connection of each client that has one.
    links: Vec<Option<Link>>,
    connections: BTreeMap<Link, Rc<RefCell<Connection>>>,
    /// How many sessions, connections, messages and requests there ever were.
    sessions: u64,
    connected: Link,
    numbers: u64,
}

// === impl World ===

impl World {
    pub(crate) async fn new(seed: u64, history: &Arc<History>) -> Self {
        let accounts = Arc::new(MemoryStore::new());
        let created = ACCOUNTS.map(|name| (account(name), credentials()));
        accounts.create_accounts(created.into()).await.unwrap();
        let stores = Stores {
            accounts,
            disk: Arc::new(Disk::default()),
            since: Instant::now(),
        };
        let count = history.setup.nodes;
        history.promises().is_shared = count > 1;
        let mut world = Self {
            history: Arc::clone(history),
            random: Random::new(seed),
            stores,
            nodes: Vec::new(),
            stops: BTreeMap::new(),
            is_restarting: false,
            component: None,
            cluster: (count > 1).then(|| Cluster::new(history, count)),
            planned: Vec::new(),
            clients: Vec::new(),
            links: Vec::new(),
            connections: BTreeMap::new(),
            sessions: 0,
            connected: 0,
            numbers: 0,
        };
        (0..count).for_each(|node| world.start(node));
        world.prepare_services().await;
        world
    }

    /// Creates the rooms with their remote occupant, and the pubsub node.
    async fn prepare_services(&self) {
        let (setup, node, owner) = (self.history.setup, &self.nodes[0], account(ACCOUNTS[0]));
        if !setup.has_rooms && !setup.has_services {
            return;
        }
        sleep(Duration::from_secs(1)).await;
        let remote = Jid::parse(REMOTE_USER).unwrap();
        for room in rooms().iter().filter(|_| setup.has_rooms) {
            node.services
                .rooms
                .create(room, &owner, None)
                .await
                .unwrap();
            self.history.promises().joins(room, REMOTE_STREAM, &remote);
            node.submit(stanzas::join(room, &remote).with_from(remote.clone()));
        }
        if setup.has_services {
            node.submit(stanzas::create_node().with_from(owner.to_jid()));
        }
        sleep(Duration::from_secs(4)).await;
    }

    /// Lets chance decide what happens, until a promise is broken.
    pub(crate) async fn generate(&mut self) {
        self.begin();
        for _ in 0..STEPS {
            if !self.is_broken() {
                self.step().await;
            }
        }
    }

    fn is_broken(&self) -> bool {
        self.history.promises().broken.is_some()
    }

    async fn step(&mut self) {
        if self.random.happens(500) {
            let client = self.random.below(self.clients.len());
            self.client_acts(client);
        } else if self.random.happens(52) {
            self.fault();
        } else if !self.history.setup.is_orderly && self.random.happens(6) {
            // A node fails while the store works.
            let client = self.random.below(self.clients.len());
            self.send(client);
            self.everybody_reads();
            self.pass(8).await;
            self.node_fault();
        } else {
            self.connection_acts();
        }
        // What the server does takes no time, but it does one thing after the other.
        match self.random.below(100) {
            0..=49 => {
                for _ in 0..self.random.below(4) {
                    yield_now().await;
                }
            }
            50..=96 => self.pass(20).await,
            97..=98 => self.pass(2000).await,
            _ => self.pass(40_000).await,
        }
    }

    async fn pass(&mut self, millis: usize) {
        let millis = self.random.below(millis) as u64;
        self.sleep(Duration::from_millis(millis)).await;
    }

    fn fault(&mut self) {
        match self.random.below(14) {
            _ if self.history.setup.is_orderly => self.orderly_stop(),
            12.. => self.orderly_stop(),
            0..=2 | 10..=11 => self.node_fault(),
            3..=7 => self.history.set_failing(!self.history.is_failing()),
            _ => self.stores.disk.sync(),
        }
    }

    /// No more faults: everybody reads and acknowledges all; whoever is away expires; each account gets one more client
    /// that takes what is left.
    pub(crate) async fn end(&mut self) {
        if self.is_broken() {
            return;
        }
        self.history.stop_failing();
        self.until_as_planned().await;
        for client in &mut self.clients {
            client.is_stalled = false;
            client.acks = Acks::WhenAsked;
        }
        for client in 0..self.clients.len() {
            if self.links[client].is_none() && self.random.happens(500) {
                self.connect(client);
            }
        }
        self.settle(Duration::from_secs(20)).await;
        self.at_rest().await;
        self.settle(RESUMABLE).await;
        for account in ACCOUNTS {
            let client = self.last_client(account);
            self.clients.push(client);
            self.links.push(None);
            self.connect(self.clients.len() - 1);
        }
        if self.history.setup.has_services {
            let remote = Jid::parse(REMOTE_USER).unwrap();
            self.nodes[0].submit(stanzas::list_items().with_from(remote));
        }
        let quiet = if self.history.setup.has_slow_dns {
            8
        } else {
            3
        };
        self.settle(Duration::from_secs(quiet)).await;
        self.at_rest().await;
        let streams = self.clients.iter().zip(&self.links);
        let streams = streams.filter(|(client, link)| client.is_online() && link.is_some());
        let streams = streams.filter_map(|(client, _)| client.stream.as_ref());
        let streams = streams.map(|stream| stream.id).chain([REMOTE_STREAM]);
        let living: BTreeSet<StreamId> = streams.collect();
        let disk = &self.stores.disk;
        let hazards = self.history.promises().at_the_end(disk, &living);
        self.history.met_all(hazards);
        self.history.promises().services_at_the_end(&living);
        for jid in rooms().iter().filter(|_| self.history.setup.has_rooms) {
            let room = self.nodes[0].services.rooms.read(jid).await.unwrap();
            let occupants = room.clients().into_iter().collect();
            let mut promises = self.history.promises();
            promises.room_at_the_end(jid, &disk.archive(jid), &occupants, &living);
        }
    }

    /// Nothing is under way: homes know of all sessions which are there and which are away, clients were called for whatever
    /// waits, and every message is accounted for.
    async fn at_rest(&mut self) {
        let mut differs = None;
        for _ in 0..3 {
            differs = self.measure().await;
            if differs.is_none() {
                break;
            }
            // A session may have ended in this moment.
            sleep(Duration::from_secs(1)).await;
        }
        let mut promises = self.history.promises();
        if let Some((measured, expected)) = differs {
            promises.note_sessions();
            promises.break_with(|| format!("{measured:?} is not {expected:?}"));
        }
        promises.all_called(&self.stores.disk);
    }

    /// What all homes say of themselves, and what is right, if that is something else.
    async fn measure(&self) -> Option<(Measured, Measured)> {
        let mut measured = Measured::default();
        for node in &self.nodes {
            let of_node = node.measured().await;
            self.history.promises().note(|| format!("{of_node:?}"));
            measured.add(&of_node);
        }
        let mut promises = self.history.promises();
        promises.locate(|jid, stream| {
            let mut sessions = self.cluster.iter().flat_map(|it| it.sessions(&jid.bare()));
            sessions.any(|it| it.0 == stream.0)
        });
        let (sessions, detached) = promises.sessions();
        let expected = Measured {
            accepted: measured.accepted,
            settled: measured.accepted,
            in_flight: 0,
            lost: 0,
            sessions,
            detached,
        };
        (measured != expected).then_some((measured, expected))
    }

    /// Everybody reads and answers, until nothing has happened for so long.
    async fn settle(&mut self, quiet: Duration) {
        let step = quiet / 10;
        let mut quiet = 0;
        for _ in 0..2000 {
            if self.is_broken() {
                return;
            }
            if self.everybody_reads() {
                quiet = 0;
                sleep(Duration::from_millis(1)).await;
            } else if quiet == 10 {
                return;
            } else {
                quiet += 1;
                sleep(step).await;
            }
        }
        let mut promises = self.history.promises();
        promises.break_with(|| "it never ends".to_owned());
    }
}

fn account(name: &str) -> BareJid {
    BareJid::parse(&format!("{name}@{HOST}")).unwrap()
}

/// Nobody logs in by them.
fn credentials() -> Credentials {
    let keys = || ScramKeys {
        salt: Vec::new(),
        iterations: 1,
        stored_key: Vec::new(),
        server_key: Vec::new(),
    };
    Credentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}

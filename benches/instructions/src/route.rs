//! Benchmarks of routing a stanza from the sender's session to the recipients' sessions. The account actors run on the
//! benchmark's own thread.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_rt::{Arbiter, System, SystemRunner};
use rookery_abuse::{AbuseConfig, HostAbuseConfig, Preset};
use rookery_accounts::RouterConfig;
use rookery_delivery::{
    AccountActors, BindParams, BindRequest, RejectedBatch, SenderCredit, SessionCloseReason,
    SessionDelivery, SessionDeliverySink, SessionId, SessionKey, StanzaAndByteCount,
};
use rookery_extension::{VirtualHost, VirtualHosts};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_shards::{AccountRouter, AccountRouterDeps};
use rookery_stanza::{BareJid, Stanza};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::{MemoryMessageLog, MessageLog};
use rookery_storage::{
    AccountStore, RosterItem, RosterStore, RosterUpdate, RosterWrite, ScramCredentials, ScramKeys,
    Subscription, WriteFencingToken,
};
use rookery_telemetry::MetricRegistry;
use tokio::sync::Notify;

use crate::feature::{host, installed};
use crate::samples;
use crate::stanza::read;

const CONTACTS: usize = 20;

/// Stands in for all client sessions, and counts the stanzas delivered to them.
#[derive(Debug, Default)]
struct CountingSessionSink {
    stanzas: AtomicUsize,
    changed: Notify,
}

impl SessionDeliverySink for CountingSessionSink {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        self.stanzas.fetch_add(batch.len(), Ordering::Relaxed);
        self.changed.notify_one();
        Ok(())
    }

    fn close(&self, _: SessionCloseReason) {}

    fn suspended(&self, _: bytes::Bytes) {}

    fn queued(&self) -> usize {
        0
    }
}

/// A router with in-memory storage, whose actors all run on the current thread.
struct RouterHarness {
    system: SystemRunner,
    router: AccountRouter,
    log: Arc<MemoryMessageLog>,
    port: Arc<CountingSessionSink>,
    credit: Arc<SenderCredit>,
    sessions: u64,
}

impl RouterHarness {
    fn new() -> Self {
        Self::of(host())
    }

    /// Creates a router with message archiving enabled.
    fn archiving() -> Self {
        let mut host = host();
        host.archive = true;
        Self::of(host)
    }

    fn of(host: VirtualHost) -> Self {
        let system = System::new();
        let store = Arc::new(MemoryStore::new());
        system.block_on(fill(&store));
        let log = Arc::new(MemoryMessageLog::new());
        let runtime = system.runtime().tokio_runtime().handle().clone();
        let parts = AccountRouterDeps {
            store_timeout: std::time::Duration::from_secs(15),
            hooks: rookery_delivery::Hooks::default(),
            privileged_iq_key: rookery_shards::PrivilegedIqKey::default(),
            config: RouterConfig::default(),
            hosts: ReloadableSettings::new(VirtualHosts::new([host])),
            services: rookery_delivery::DomainServices::default(),
            nodes: None,
            features: installed(),
            store,
            log: log.clone(),
            scope: TaskScope::new("instructions", runtime, 100),
            clock: Clock::system(),
            registry: MetricRegistry::new(),
        };
        let arbiter = system.block_on(async { Arbiter::current() });
        Self {
            router: system.block_on(async { AccountRouter::start(parts, &[arbiter]) }),
            system,
            log,
            port: Arc::new(CountingSessionSink::default()),
            credit: SenderCredit::new(StanzaAndByteCount {
                stanzas: 512,
                bytes: 4 << 20,
            }),
            sessions: 0,
        }
    }

    /// Binds a session for `account`, and sends its initial presence.
    fn connect(&mut self, account: BareJid) -> SessionKey {
        self.sessions += 1;
        let id = SessionId(self.sessions);
        let request = BindRequest {
            account,
            resource: None,
            session: id,
            port: self.port.clone(),
            params: BindParams::default(),
        };
        let bound = self.system.block_on(self.router.bind(request)).unwrap();
        let jid = bound.jid;
        let key = SessionKey { jid, id };
        let mut presence = read("<presence/>");
        presence.from = Some(key.jid.clone());
        // Wait for one delivery: the server echoes initial presence to its sender (RFC 6121 §4.2.2).
        self.send(&key, vec![presence], 1);
        key
    }

    /// Routes a batch of stanzas, and waits until `expected` more stanzas have been delivered.
    fn send(&self, from: &SessionKey, batch: Vec<Stanza>, expected: usize) {
        let goal = self.goal(expected);
        self.submit(from, batch);
        self.reach(goal);
    }

    /// Returns the total number of delivered stanzas after `expected` more deliveries.
    fn goal(&self, expected: usize) -> usize {
        self.port.stanzas.load(Ordering::Relaxed) + expected
    }

    fn submit(&self, from: &SessionKey, batch: Vec<Stanza>) {
        let permit = self.credit.take(
            StanzaAndByteCount {
                stanzas: batch.len(),
                bytes: batch.iter().map(Stanza::size).sum(),
            },
            tokio::time::Instant::now().into_std(),
        );
        self.router.submit(from, batch, permit).unwrap();
    }

    /// Waits until the total number of delivered stanzas reaches `goal`.
    fn reach(&self, goal: usize) {
        self.system.block_on(async {
            while self.port.stanzas.load(Ordering::Relaxed) < goal {
                self.port.changed.notified().await;
            }
        });
    }

    /// Erases the stored messages of these accounts. The in-memory store scans them all to detect duplicates, so each
    /// iteration would otherwise cost more than the last.
    fn forget(&self, accounts: impl IntoIterator<Item = BareJid>) {
        for account in accounts {
            self.system.block_on(self.log.erase(&account)).unwrap();
        }
    }
}

fn account(number: usize) -> BareJid {
    BareJid::parse(&format!("contact{number}@example.com")).unwrap()
}

fn juliet() -> BareJid {
    BareJid::parse("juliet@example.com").unwrap()
}

fn romeo() -> BareJid {
    BareJid::parse("romeo@example.com").unwrap()
}

/// Creates the benchmark's accounts: Juliet, her contacts (with mutual subscriptions), and Romeo, who has no contacts.
async fn fill(store: &MemoryStore) {
    let everybody = (0..CONTACTS).map(account).chain([juliet(), romeo()]);
    let accounts = everybody.map(|jid| (jid, credentials())).collect();
    store.create_accounts(accounts).await.unwrap();
    let contacts = (0..CONTACTS).map(|number| contact(account(number)));
    update(store, juliet(), contacts.collect()).await;
    for number in 0..CONTACTS {
        update(store, account(number), vec![contact(juliet())]).await;
    }
}

async fn update(store: &MemoryStore, account: BareJid, writes: Vec<RosterWrite>) {
    let update = RosterUpdate {
        account,
        version: 1,
        floor: 0,
        writes,
    };
    assert!(
        store
            .update_roster(update, WriteFencingToken::NONE)
            .await
            .unwrap()
    );
}

fn contact(jid: BareJid) -> RosterWrite {
    RosterWrite::Put(RosterItem {
        jid,
        name: None,
        groups: vec![],
        subscription: Subscription::Both,
        pending_out: false,
        approved: false,
        pending_in: None,
        listed: true,
        changed: 1,
    })
}

fn credentials() -> ScramCredentials {
    let keys = || ScramKeys {
        salt: vec![],
        iterations: 1,
        stored_key: vec![],
        server_key: vec![],
    };
    ScramCredentials {
        sha1: keys(),
        sha256: keys(),
        sha512: keys(),
    }
}

/// Benchmark: routes one batch of `count` messages to the bare JID of an account with one session.
pub(crate) fn messages(count: usize) -> Box<dyn FnMut()> {
    exchange(RouterHarness::new(), count, |_| ())
}

/// Benchmark: routes one batch of `count` messages, and archives each in memory for both sender and recipient.
pub(crate) fn archived(count: usize) -> Box<dyn FnMut()> {
    exchange(RouterHarness::archiving(), count, |net| {
        net.forget([juliet(), romeo()]);
    })
}

/// Benchmark: routes a message to a contact, and archives it for both.
pub(crate) fn between_contacts(preset: Preset) -> Box<dyn FnMut()> {
    let own = HostAbuseConfig {
        preset: Some(preset),
        ..HostAbuseConfig::default()
    };
    let abuse = Arc::new(AbuseConfig::default().policy(&own));
    let mut net = RouterHarness::of(VirtualHost {
        archive: true,
        abuse,
        ..host()
    });
    net.connect(account(0));
    let sender = net.connect(juliet());
    let message = read(samples::MESSAGE)
        .with_from(sender.jid.clone())
        .with_to(account(0));
    // Warm up first: the presence stanzas caused by the sender's login may still be in flight.
    for _ in 0..5 {
        net.send(&sender, vec![message.clone()], 1);
    }
    Box::new(move || {
        net.send(&sender, vec![message.clone()], 1);
        net.forget([juliet(), account(0)]);
    })
}

fn exchange(mut net: RouterHarness, count: usize, after: fn(&RouterHarness)) -> Box<dyn FnMut()> {
    let sender = net.connect(juliet());
    net.connect(romeo());
    let mut message = read(samples::MESSAGE);
    message.from = Some(sender.jid.clone());
    Box::new(move || {
        net.send(&sender, vec![message.clone(); count], count);
        after(&net);
    })
}

/// Benchmark: 20 accounts each send Romeo a message at the same time. Each is archived for both sender and recipient.
pub(crate) fn crowd() -> Box<dyn FnMut()> {
    let mut net = RouterHarness::archiving();
    net.connect(romeo());
    let senders: Vec<SessionKey> = (0..CONTACTS)
        .map(|number| net.connect(account(number)))
        .collect();
    let message = read(samples::MESSAGE);
    Box::new(move || {
        let goal = net.goal(CONTACTS);
        for sender in &senders {
            net.submit(sender, vec![message.clone().with_from(sender.jid.clone())]);
        }
        net.reach(goal);
        net.forget(senders.iter().map(|it| it.jid.bare()).chain([romeo()]));
    })
}

/// Benchmark: broadcasts a presence to 20 online contacts, and echoes it to the sender.
pub(crate) fn presence() -> Box<dyn FnMut()> {
    let mut net = RouterHarness::new();
    for number in 0..CONTACTS {
        net.connect(account(number));
    }
    let sender = net.connect(juliet());
    let mut presence = read(samples::PRESENCE);
    presence.from = Some(sender.jid.clone());
    // Warm up first: the presence stanzas caused by the sender's login may still be in flight.
    for _ in 0..3 {
        net.send(&sender, vec![presence.clone()], CONTACTS + 1);
    }
    Box::new(move || net.send(&sender, vec![presence.clone()], CONTACTS + 1))
}

pub(crate) fn ping() -> Box<dyn FnMut()> {
    let mut net = RouterHarness::new();
    let sender = net.connect(juliet());
    let mut request = read(samples::PING);
    request.from = Some(sender.jid.clone());
    Box::new(move || net.send(&sender, vec![request.clone()], 1))
}

//! Benchmarks routing a chat message from the sender's session to the recipient's, through the actors of both accounts.
#![expect(
    clippy::unwrap_used,
    reason = "a benchmark that cannot be set up ends there"
)]

use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use actix_rt::{Arbiter, System, SystemRunner};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rookery_accounts::RouterConfig;
use rookery_delivery::{
    AccountActors, BindParams, BindRequest, RejectedBatch, SenderCredit, SessionCloseReason,
    SessionDelivery, SessionDeliverySink, SessionId, SessionKey, StanzaAndByteCount,
};
use rookery_extension::{InstalledFeatures, VirtualHost, VirtualHosts};
use rookery_lifecycle::{Clock, ReloadableSettings, TaskScope};
use rookery_shards::{AccountRouter, AccountRouterDeps};
use rookery_stanza::{BareJid, Stanza, ns};
use rookery_storage::memory::MemoryStore;
use rookery_storage::message_log::MemoryMessageLog;
use rookery_storage::{AccountStore, ScramCredentials, ScramKeys};
use rookery_telemetry::MetricRegistry;
use rookery_xml::{StreamNamespaces, XmlLimits};
use tokio::sync::Notify;

/// The number of stanzas per simulated socket read.
const BATCH: usize = 64;

/// A fake client session that counts the stanzas delivered to it.
#[derive(Debug, Default)]
struct DeliveryCountingSession {
    stanzas: AtomicUsize,
    changed: Notify,
}

impl SessionDeliverySink for DeliveryCountingSession {
    fn deliver(&self, batch: Vec<SessionDelivery>) -> Result<(), RejectedBatch> {
        self.stanzas
            .fetch_add(black_box(batch).len(), Ordering::Relaxed);
        self.changed.notify_one();
        Ok(())
    }

    fn close(&self, _: SessionCloseReason) {}

    fn suspended(&self, _: bytes::Bytes) {}

    fn queued(&self) -> usize {
        0
    }
}

struct BenchRouter {
    system: SystemRunner,
    router: AccountRouter,
    sessions: u64,
}

impl BenchRouter {
    fn new(arbiters: usize) -> Self {
        let system = System::new();
        let arbiters: Vec<Arbiter> =
            system.block_on(async move { (0..arbiters).map(|_| Arbiter::new()).collect() });
        let store = Arc::new(MemoryStore::new());
        let accounts = (0..16).map(|n| (account(n), credentials())).collect();
        system.block_on(store.create_accounts(accounts)).unwrap();
        let jid = BareJid::parse("example.com").unwrap();
        let host = VirtualHost {
            archive: true,
            ..VirtualHost::new(jid)
        };
        let parts = AccountRouterDeps {
            store_timeout: std::time::Duration::from_secs(15),
            hooks: rookery_delivery::Hooks::default(),
            privileged_iq_key: rookery_shards::PrivilegedIqKey::default(),
            config: RouterConfig::default(),
            hosts: ReloadableSettings::new(VirtualHosts::new([host])),
            services: rookery_delivery::DomainServices::default(),
            nodes: None,
            features: InstalledFeatures::default(),
            store,
            log: Arc::new(MemoryMessageLog::new()),
            scope: TaskScope::new(
                "bench",
                system.runtime().tokio_runtime().handle().clone(),
                100,
            ),
            clock: Clock::system(),
            registry: MetricRegistry::new(),
        };
        let handles: Vec<_> = arbiters.iter().map(Arbiter::handle).collect();
        let router = AccountRouter::start(parts, &handles);
        Self {
            system,
            router,
            sessions: 0,
        }
    }

    /// Binds a session for a numbered test account: the first one, counting up from `from`, that
    /// runs on the worker thread with index `arbiter`.
    fn connect(
        &mut self,
        arbiter: usize,
        from: usize,
    ) -> (SessionKey, Arc<DeliveryCountingSession>) {
        let account = (from..16)
            .map(account)
            .find(|jid| self.router.arbiter(jid) == arbiter)
            .unwrap();
        self.sessions += 1;
        let (id, port) = (
            SessionId(self.sessions),
            Arc::new(DeliveryCountingSession::default()),
        );
        let request = BindRequest {
            account,
            resource: None,
            session: id,
            port: port.clone(),
            params: BindParams::default(),
        };
        let bound = self.system.block_on(self.router.bind(request)).unwrap();
        (SessionKey { jid: bound.jid, id }, port)
    }

    /// Sends a batch and waits until all of it has arrived.
    fn send(
        &self,
        from: &SessionKey,
        batch: Vec<Stanza>,
        port: &DeliveryCountingSession,
        credit: &Arc<SenderCredit>,
    ) {
        let goal = port.stanzas.load(Ordering::Relaxed) + batch.len();
        let permit = credit.take(
            StanzaAndByteCount {
                stanzas: batch.len(),
                bytes: batch.iter().map(Stanza::size).sum(),
            },
            tokio::time::Instant::now().into_std(),
        );
        self.router.submit(from, batch, permit).unwrap();
        self.system.block_on(async {
            while port.stanzas.load(Ordering::Relaxed) < goal {
                port.changed.notified().await;
            }
        });
    }
}

fn account(number: usize) -> BareJid {
    BareJid::parse(&format!("user{number}@example.com")).unwrap()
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

fn message(to: &SessionKey) -> Stanza {
    let xml = format!(
        "<message to='{}' type='chat' id='m1'><body>Art thou not Romeo, and a Montague?</body>\
         <active xmlns='http://jabber.org/protocol/chatstates'/></message>",
        to.jid
    );
    let namespaces = StreamNamespaces::with_default(ns::CLIENT);
    Stanza::parse(xml.into(), &namespaces, &XmlLimits::default()).unwrap()
}

fn routing(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("chat message");
    group.throughput(Throughput::Elements(BATCH as u64));
    for (name, arbiter, from) in [("same arbiter", 0, 8), ("another arbiter", 1, 0)] {
        let mut bench = BenchRouter::new(2);
        let (romeo, _) = bench.connect(0, 0);
        let (juliet, port) = bench.connect(arbiter, from);
        let credit = SenderCredit::new(StanzaAndByteCount {
            stanzas: BATCH,
            bytes: 1 << 20,
        });
        let stanza = message(&juliet);
        group.bench_function(name, |bencher| {
            bencher.iter(|| bench.send(&romeo, vec![stanza.clone(); BATCH], &port, &credit));
        });
    }
    group.finish();
}

criterion_group!(benches, routing);
criterion_main!(benches);

//! Test fixture: client listeners on loopback, fake account actors, and a client that sends raw bytes.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "a panic fails the test"
)]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use actix::{Arbiter, ArbiterHandle};
use futures_util::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use rookery_auth::{Authenticator, HostAuthConfig};
use rookery_c2s::{
    C2sConfig, C2sDependencies, DirectTlsListenerConfig, RunningClientListeners,
    StartTlsListenerConfig,
};
use rookery_delivery::{
    AccountActors, AccountMailboxFull, BindRefused, BindRequest, BoundResource, FlowControlPermit,
    LocalSessions, SessionDelivery, SessionDeliverySink, SessionKey, SessionTransfer,
};
use rookery_extension::{InstalledFeatures, VirtualHost, VirtualHosts};
use rookery_lifecycle::{Clock, DomainSet, DrainTrigger, Lease, ReloadableSettings, TaskScope};
use rookery_stanza::payload::client_state::ClientState;
use rookery_stanza::{BareJid, Stanza, StoredMessageId};
use rookery_stream::StartTlsPolicy;
use rookery_telemetry::MetricRegistry;
use rookery_tls::CertificateStore;
use tokio::sync::Semaphore;

use crate::scram;

/// A resource binding request.
const BIND: &str = "<iq type='set' id='b'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'>\
    <resource>r</resource></bind></iq>";

/// How long a test waits for something that must happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// How many bind requests the fake account actors may answer. Large enough never to block, unless a test calls
/// `hold_binds`.
const BIND_PERMITS: usize = 1_000;

/// The test account, whose password is `PASSWORD`.
const JULIET: &str = "juliet";
const PASSWORD: &str = "wherefore";

/// A call that a session made to the fake account actors.
pub(crate) enum Event {
    Bound(Arc<dyn SessionDeliverySink>),
    Submitted(Vec<Stanza>),
    Confirmed(Vec<StoredMessageId>),
    Unbound(Vec<SessionDelivery>),
    Detached(Vec<SessionDelivery>),
    Connected(ClientState),
}

struct FakeAccountActors {
    events: SyncSender<Event>,
    hold: AtomicBool,
    held: Mutex<Vec<FlowControlPermit>>,
    submitted: AtomicUsize,
    // One permit for each bind request that may be answered.
    binds: Arc<Semaphore>,
    /// Callback that runs when a session asks to pause its deliveries for a move to another node.
    suspend: OnceLock<Suspend>,
}

pub(crate) type Suspend = Box<dyn Fn() + Send + Sync>;

pub(crate) struct Fixture {
    listening: RunningClientListeners,
    registry: MetricRegistry,
    events: Receiver<Event>,
    homes: Arc<FakeAccountActors>,
    /// The arbiter that runs the sessions.
    arbiter: ArbiterHandle,
    drain: DrainTrigger,
    _directory: tempfile::TempDir,
}

pub(crate) struct Client {
    socket: TcpStream,
    seen: Vec<u8>,
}

// === impl FakeAccountActors ===

impl std::fmt::Debug for FakeAccountActors {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FakeAccountActors")
    }
}

impl FakeAccountActors {
    fn record(&self, event: Event) {
        // Ignore a failed send: the test may have finished and dropped the receiver.
        drop(self.events.send(event));
    }
}

impl AccountActors for FakeAccountActors {
    fn arbiter(&self, _: &BareJid) -> usize {
        1
    }

    fn bind(&self, request: BindRequest) -> BoxFuture<'static, Result<BoundResource, BindRefused>> {
        let resource = request.resource.as_deref().unwrap_or("server-made");
        let jid = request.account.to_jid().with_resource(resource).unwrap();
        self.record(Event::Bound(request.port));
        let binds = Arc::clone(&self.binds);
        async move {
            binds.acquire().await.unwrap().forget();
            Ok(BoundResource { jid, archive: None })
        }
        .boxed()
    }

    fn unbind(
        &self,
        _: &SessionKey,
        undelivered: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        self.record(Event::Unbound(undelivered));
        Ok(())
    }

    fn submit(
        &self,
        _: &SessionKey,
        batch: Vec<Stanza>,
        permit: FlowControlPermit,
    ) -> Result<(), AccountMailboxFull<Vec<Stanza>>> {
        if self.hold.load(Ordering::SeqCst) {
            self.held.lock().push(permit);
        }
        self.submitted.fetch_add(batch.len(), Ordering::SeqCst);
        self.record(Event::Submitted(batch));
        Ok(())
    }

    fn confirmed(
        &self,
        _: &SessionKey,
        rows: Vec<StoredMessageId>,
    ) -> Result<(), AccountMailboxFull<Vec<StoredMessageId>>> {
        self.record(Event::Confirmed(rows));
        Ok(())
    }

    fn detached(
        &self,
        _: &SessionKey,
        waiting: Vec<SessionDelivery>,
    ) -> Result<(), AccountMailboxFull<Vec<SessionDelivery>>> {
        self.record(Event::Detached(waiting));
        Ok(())
    }

    fn suspend(&self, _: &SessionKey) -> Result<(), AccountMailboxFull<()>> {
        self.suspend.get().unwrap()();
        Ok(())
    }

    fn connected(&self, _: &SessionKey, state: ClientState) -> Result<(), AccountMailboxFull<()>> {
        self.record(Event::Connected(state));
        Ok(())
    }
}

// === impl Fixture ===

impl Fixture {
    pub(crate) fn start(change: impl FnOnce(&mut C2sConfig)) -> Self {
        Self::start_in_cluster(None, change)
    }

    /// Starts a node that is part of a cluster.
    pub(crate) fn start_in_cluster(
        session_transfer: Option<Arc<dyn SessionTransfer>>,
        change: impl FnOnce(&mut C2sConfig),
    ) -> Self {
        let mut config = C2sConfig {
            starttls: StartTlsListenerConfig {
                address: vec!["127.0.0.1:0".parse().unwrap()],
                starttls: StartTlsPolicy::Off,
                ..StartTlsListenerConfig::default()
            },
            direct: DirectTlsListenerConfig {
                address: vec![],
                ..DirectTlsListenerConfig::default()
            },
            limits: rookery_c2s::ClientConnectionLimits::default(),
            session: rookery_session::SessionConfig::default(),
            stream: rookery_stream::ClientStreamConfig::default(),
        };
        change(&mut config);
        let (sender, events) = sync_channel(100_000);
        let homes = Arc::new(FakeAccountActors {
            events: sender,
            hold: AtomicBool::new(false),
            held: Mutex::default(),
            submitted: AtomicUsize::new(0),
            binds: Arc::new(Semaphore::new(BIND_PERMITS)),
            suspend: OnceLock::new(),
        });
        let directory = tempfile::tempdir().unwrap();
        let (drain, signal) = DrainTrigger::new();
        let (ready, listening) = sync_channel(1);
        let registry = MetricRegistry::new();
        let for_services = registry.clone();
        let (path, for_edge) = (directory.path().to_owned(), Arc::clone(&homes));
        std::thread::spawn(move || {
            let system = actix::System::new();
            system.block_on(async {
                let mut services = services(&path, for_edge, signal, for_services).await;
                services.session_transfer = session_transfer;
                let arbiter = services.arbiters[1].clone();
                let listening = rookery_c2s::listen(config, services).unwrap();
                let listening = listening.start_accepting().unwrap();
                ready.send((listening, arbiter)).unwrap();
            });
            system.run().unwrap();
        });
        let (listening, arbiter) = listening.recv_timeout(WAIT_TIMEOUT).unwrap();
        Self {
            listening,
            registry,
            events,
            homes,
            arbiter,
            drain,
            _directory: directory,
        }
    }

    /// Returns the interface through which other nodes reach this node's sessions, and the worker thread that runs
    /// them.
    pub(crate) fn local_sessions(&self) -> (Arc<dyn LocalSessions>, ArbiterHandle) {
        (self.listening.local_sessions(), self.arbiter.clone())
    }

    /// Sets the callback that runs when a session asks to pause its deliveries for a move to another node.
    pub(crate) fn on_suspend(&self, suspend: Suspend) {
        assert!(self.homes.suspend.set(suspend).is_ok());
    }

    pub(crate) fn client(&self) -> Client {
        Self::connect(self.listening.starttls[0])
    }

    /// A client that connects to the direct TLS listener without starting TLS.
    pub(crate) fn client_without_tls(&self) -> Client {
        Self::connect(self.listening.direct[0])
    }

    fn connect(address: SocketAddr) -> Client {
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        Client {
            socket,
            seen: Vec::new(),
        }
    }

    pub(crate) fn event(&self) -> Event {
        self.events
            .recv_timeout(WAIT_TIMEOUT)
            .expect("an event from the fake homes")
    }

    /// Whether no session calls the fake account actors within `time`.
    pub(crate) fn is_quiet_for(&self, time: Duration) -> bool {
        self.events.recv_timeout(time).is_err()
    }

    pub(crate) fn wait_for<T>(&self, mut wanted: impl FnMut(Event) -> Option<T>) -> T {
        loop {
            if let Some(found) = wanted(self.event()) {
                return found;
            }
        }
    }

    /// Waits until a session reports its client as active or inactive (XEP-0352), and returns that state.
    pub(crate) fn client_state(&self) -> ClientState {
        self.wait_for(|event| match event {
            Event::Connected(state) => Some(state),
            _ => None,
        })
    }

    /// Waits until a session binds a resource, and returns the handle for delivering stanzas to it.
    pub(crate) fn port(&self) -> Arc<dyn SessionDeliverySink> {
        self.wait_for(|event| match event {
            Event::Bound(port) => Some(port),
            _ => None,
        })
    }

    /// Waits until a session reports that it has lost its connection, and returns the messages queued for its client.
    pub(crate) fn detached(&self) -> Vec<SessionDelivery> {
        self.wait_for(|event| match event {
            Event::Detached(waiting) => Some(waiting),
            _ => None,
        })
    }

    /// Waits until a session ends, and returns the stanzas that it could not deliver.
    pub(crate) fn undelivered(&self) -> Vec<SessionDelivery> {
        self.wait_for(|event| match event {
            Event::Unbound(undelivered) => Some(undelivered),
            _ => None,
        })
    }

    pub(crate) fn hold_permits(&self) {
        self.homes.hold.store(true, Ordering::SeqCst);
    }

    pub(crate) fn release_permits(&self) {
        self.homes.hold.store(false, Ordering::SeqCst);
        while self.events.try_recv().is_ok() {}
        self.homes.held.lock().clear();
    }

    /// Sets whether the node is short of memory.
    pub(crate) fn set_short_of_memory(&self, short: bool) {
        self.listening.set_short_of_memory(short);
    }

    /// Stops answering bind requests until `release_binds` is called.
    pub(crate) fn hold_binds(&self) {
        self.homes.binds.forget_permits(BIND_PERMITS);
    }

    pub(crate) fn release_binds(&self) {
        self.homes.binds.add_permits(BIND_PERMITS);
    }

    /// Waits until no connection is open.
    pub(crate) fn wait_for_no_connections(&self) {
        while self.listening.connections() > 0 {
            std::thread::yield_now();
        }
    }

    /// The value of a metric series, such as `connections{listener="c2s"}`.
    pub(crate) fn metric(&self, series: &str) -> u64 {
        let text = self.registry.render();
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("rookery_")?.strip_prefix(series));
        line.expect(series).trim().parse().unwrap()
    }

    /// Waits until a series has this value.
    pub(crate) fn wait_for_metric(&self, series: &str, value: u64) {
        let deadline = tokio::time::Instant::now() + WAIT_TIMEOUT;
        while self.metric(series) != value {
            assert!(
                tokio::time::Instant::now() < deadline,
                "{series} did not become {value}"
            );
            std::thread::yield_now();
        }
    }

    /// Starts draining the node.
    pub(crate) fn stop(&self) {
        self.drain.start();
    }

    pub(crate) fn submitted(&self) -> usize {
        self.homes.submitted.load(Ordering::SeqCst)
    }
}

async fn services(
    path: &std::path::Path,
    homes: Arc<FakeAccountActors>,
    drain: rookery_lifecycle::DrainSignal,
    registry: MetricRegistry,
) -> C2sDependencies {
    let clock = Clock::system();
    let scope = TaskScope::new("test", tokio::runtime::Handle::current(), 100);
    let names = vec!["localhost".to_owned()];
    let made = rookery_tls::ensure_development_certificate(path, &names, &clock).unwrap();
    let tls = rookery_tls::TlsConfig {
        certificate: Some(made.certificate),
        key: Some(made.key),
        ..rookery_tls::TlsConfig::default()
    };
    let policy = HostAuthConfig {
        anonymous: true,
        ..HostAuthConfig::default()
    };
    let store = Arc::new(rookery_storage::memory::MemoryStore::new());
    let logins = rookery_auth::AuthenticatorDependencies {
        store: store.clone(),
        scope: scope.clone(),
        clock: clock.clone(),
        registry: registry.clone(),
        secret: [7; 32],
    };
    let hosts = ReloadableSettings::new([("localhost".to_owned(), policy)].into());
    let host = VirtualHost {
        anonymous: true,
        ..VirtualHost::new("localhost".parse().unwrap())
    };
    let names = DomainSet::from_iter(["localhost"]);
    let config = rookery_auth::AuthConfig::default();
    let authenticator = Authenticator::new(&config, hosts, logins);
    let accounts =
        rookery_auth::AccountManager::new(&config, names, store, authenticator.hashing().clone());
    let juliet = format!("{JULIET}@localhost");
    accounts.create(&juliet, PASSWORD.to_owned()).await.unwrap();
    C2sDependencies {
        sessions: rookery_delivery::SessionRegistry::default(),
        arbiters: (0..2).map(|_| Arbiter::new().handle()).collect(),
        authenticator,
        certificates: CertificateStore::load(&tls, &[], clock.clone(), &registry).unwrap(),
        clock,
        features: InstalledFeatures::default(),
        homes,
        log: Arc::new(rookery_storage::message_log::MemoryMessageLog::new()),
        session_transfer: None,
        lease: Lease::unlimited(),
        hosts: ReloadableSettings::new(VirtualHosts::new([host])),
        default_host: "localhost".to_owned(),
        registry,
        scope,
        drain,
    }
}

// === impl Client ===

impl Client {
    pub(crate) fn send(&mut self, text: &str) {
        self.socket.write_all(text.as_bytes()).unwrap();
    }

    pub(crate) fn send_bytes(&mut self, bytes: &[u8]) {
        self.socket.write_all(bytes).unwrap();
    }

    pub(crate) fn try_send(&mut self, text: &str) -> bool {
        self.socket.write_all(text.as_bytes()).is_ok()
    }

    pub(crate) fn set_write_timeout(&mut self, timeout: Duration) {
        self.socket.set_write_timeout(Some(timeout)).unwrap();
    }

    /// Reads up to and including `end`. Returns all input since the previous call.
    pub(crate) fn read_until(&mut self, end: &str) -> String {
        let mut searched = 0;
        loop {
            if let Some(at) = memchr::memmem::find(&self.seen[searched..], end.as_bytes()) {
                let text: Vec<u8> = self.seen.drain(..searched + at + end.len()).collect();
                return String::from_utf8_lossy(&text).into_owned();
            }
            searched = self.seen.len().saturating_sub(end.len());
            let mut buffer = vec![0; 64 * 1024];
            let read = self.socket.read(&mut buffer).expect("an answer in time");
            let text = String::from_utf8_lossy(&self.seen);
            assert!(read > 0, "the connection ended before {end:?}: {text:.500}");
            self.seen.extend_from_slice(&buffer[..read]);
        }
    }

    pub(crate) fn open(&mut self) {
        self.send(
            "<?xml version='1.0'?><stream:stream to='localhost' version='1.0' xmlns='jabber:client' \
             xmlns:stream='http://etherx.jabber.org/streams'>",
        );
        self.read_until("</stream:features>");
    }

    pub(crate) fn authenticate(&mut self) {
        self.send("<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='ANONYMOUS'/>");
        self.read_until("<success");
        self.read_until(">");
    }

    /// Authenticates as an existing account, and reads up to the features of the restarted stream.
    pub(crate) fn authenticate_as_juliet(&mut self) {
        self.open();
        let hello = scram::hello(JULIET);
        self.send(&format!(
            "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='SCRAM-SHA-1'>{hello}</auth>"
        ));
        let challenge = self.read_until("</challenge>");
        let challenge = challenge.split(['<', '>']).nth(2).unwrap();
        let proof = scram::proof(JULIET, PASSWORD, challenge);
        self.send(&format!(
            "<response xmlns='urn:ietf:params:xml:ns:xmpp-sasl'>{proof}</response>"
        ));
        self.read_until("</success>");
        self.open();
    }

    /// Binds a resource. The client must be authenticated.
    pub(crate) fn bind(&mut self) {
        self.send(BIND);
        self.read_until("</iq>");
    }

    /// Logs in anonymously and binds a resource. Returns the full JID.
    pub(crate) fn log_in(&mut self) -> String {
        self.request_bind();
        let answer = self.read_until("</iq>");
        let jid = answer
            .split("<jid>")
            .nth(1)
            .expect("a JID")
            .split("</jid>")
            .next()
            .unwrap();
        jid.to_owned()
    }

    /// Logs in anonymously and sends a bind request without waiting for the reply.
    pub(crate) fn request_bind(&mut self) {
        self.open();
        self.authenticate();
        self.open();
        self.send(BIND);
    }

    /// Ends the connection as a crash would.
    pub(crate) fn reset(self) {
        let socket = socket2::Socket::from(self.socket);
        socket.set_linger(Some(Duration::ZERO)).unwrap();
    }

    /// Discards all input until the connection closes.
    pub(crate) fn read_to_end(mut self) -> std::io::Result<u64> {
        std::io::copy(&mut self.socket, &mut std::io::sink())
    }

    /// Whether the server has closed the connection.
    pub(crate) fn is_closed(&mut self) -> bool {
        let mut byte = [0; 1];
        match self.socket.read(&mut byte) {
            Ok(read) => read == 0,
            Err(error) => error.kind() == std::io::ErrorKind::ConnectionReset,
        }
    }
}

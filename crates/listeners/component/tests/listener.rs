//! Tests of the component listener over real sockets, with a mock in place of the server's stanza routing.
#![expect(
    clippy::unwrap_used,
    clippy::expect_used,
    reason = "a panic fails the test"
)]

use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use actix::Arbiter;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, ready};
use rookery_component::{
    ComponentDefinition, ComponentListenerConfig, ComponentListenerDependencies,
    ComponentListenerHandle, ComponentRegistry, ComponentSecret, listen,
};
use rookery_delivery::{
    DomainService, FlowControlPermit, FullJidBindStatus, RoutedStanzas, ServiceStanza,
    ServiceStanzaSink, UnreachableReason,
};
use rookery_lifecycle::{Clock, Lease, TaskScope};
use rookery_stanza::{Jid, MessageType, Stanza, StanzaDedupId, StanzaType};
use rookery_telemetry::MetricRegistry;
use rookery_xml::Element;
use sha1::{Digest, Sha1};
use tokio::runtime::{Handle, Runtime};

/// How long a test waits for something that must happen.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
const NAME: &str = "irc.example.com";
const SECRET: &str = "correct horse";

/// A call that the listener made to the mock `ServiceStanzaSink`.
#[derive(Debug)]
enum StanzaSinkCall {
    Submitted(Vec<Stanza>, FlowControlPermit),
    Written(StanzaType),
    Returned(Vec<ServiceStanza>),
}

#[derive(Debug)]
struct FakeStanzaSink(SyncSender<StanzaSinkCall>);

impl FakeStanzaSink {
    fn record(&self, event: StanzaSinkCall) {
        // The test may have finished already.
        drop(self.0.send(event));
    }
}

impl ServiceStanzaSink for FakeStanzaSink {
    fn not_owner(&self, batch: Vec<ServiceStanza>) {
        assert!(batch.is_empty(), "a component has no home that could move");
    }

    fn submit(&self, batch: Vec<(Stanza, Option<StanzaDedupId>)>, permit: FlowControlPermit) {
        let stanzas = batch.into_iter().map(|(stanza, _)| stanza);
        self.record(StanzaSinkCall::Submitted(stanzas.collect(), permit));
    }

    fn submit_with_backpressure(&self, _: Vec<RoutedStanzas>) -> Option<BoxFuture<'static, ()>> {
        None // Components do not use it.
    }

    fn bind_statuses(&self, clients: Vec<Jid>) -> BoxFuture<'static, Vec<FullJidBindStatus>> {
        ready(vec![FullJidBindStatus::Unknown; clients.len()]).boxed()
    }

    fn written(&self, kind: StanzaType) {
        self.record(StanzaSinkCall::Written(kind));
    }

    fn returned(
        &self,
        batch: Vec<ServiceStanza>,
        _why: UnreachableReason,
    ) -> BoxFuture<'static, ()> {
        self.record(StanzaSinkCall::Returned(batch));
        ready(()).boxed()
    }
}

struct Fixture {
    listening: ComponentListenerHandle,
    components: ComponentRegistry,
    events: Receiver<StanzaSinkCall>,
    registry: MetricRegistry,
}

/// Runs a test against a listener that is configured for one component.
fn run(change: impl FnOnce(&mut ComponentListenerConfig), test: impl FnOnce(&Fixture)) {
    let runtime = Runtime::new().unwrap();
    let mut config = ComponentListenerConfig {
        address: vec!["127.0.0.1:0".parse().unwrap()],
        ..ComponentListenerConfig::default()
    };
    change(&mut config);
    let registry = MetricRegistry::new();
    let credentials = ComponentDefinition {
        name: NAME.to_owned(),
        secret: ComponentSecret::new(SECRET),
        greeting: Vec::new(),
    };
    let components = ComponentRegistry::new([credentials], &config, &registry);
    let (sender, events) = sync_channel(100_000);
    let system = actix::System::new();
    let arbiters = [Arbiter::new(), Arbiter::new()];
    let services = ComponentListenerDependencies {
        service_directory: None,
        hosts: rookery_lifecycle::ReloadableSettings::default(),
        hooks: rookery_delivery::Hooks::default(),
        arbiters: arbiters.iter().map(Arbiter::handle).collect(),
        clock: Clock::system(),
        components: components.clone(),
        lease: Lease::unlimited(),
        inlet: Arc::new(FakeStanzaSink(sender)),
        scope: TaskScope::new("test", runtime.handle().clone(), 100),
        stream: rookery_stream::ClientStreamConfig {
            close_timeout_seconds: 1,
            ..rookery_stream::ClientStreamConfig::default()
        },
    };
    let fixture = Fixture {
        listening: listen(&config, services).unwrap(),
        components,
        events,
        registry,
    };
    test(&fixture);
    stop(runtime.handle(), &fixture);
    drop(system);
    for arbiter in arbiters {
        arbiter.stop();
        arbiter.join().unwrap();
    }
}

fn stop(runtime: &Handle, fixture: &Fixture) {
    runtime.block_on(fixture.listening.stop(WAIT_TIMEOUT));
}

// === impl Fixture ===

impl Fixture {
    /// Connects and exchanges stream headers. Returns the peer and the stream id.
    fn greet(&self) -> (Peer, String) {
        let address = self.listening.addresses.first().unwrap();
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let mut peer = Peer {
            socket,
            seen: String::new(),
        };
        peer.send(&format!(
            "<stream:stream xmlns='jabber:component:accept' \
             xmlns:stream='http://etherx.jabber.org/streams' to='{NAME}'>"
        ));
        let header = peer.until("'>");
        let id = header.split("id='").nth(1).unwrap();
        let id = id.split('\'').next().unwrap().to_owned();
        (peer, id)
    }

    /// Connects and completes the component handshake.
    fn connect(&self) -> Peer {
        let (mut peer, id) = self.greet();
        peer.send(&handshake(&id, SECRET));
        peer.until("<handshake/>");
        peer
    }

    fn deliver(&self, id: usize) -> Result<(), UnreachableReason> {
        self.deliver_with(id, Vec::new())
    }

    fn deliver_with(&self, id: usize, payload: Vec<Element>) -> Result<(), UnreachableReason> {
        let stanza = Stanza::message(MessageType::Chat)
            .with_payloads(&payload)
            .with_id(id.to_string())
            .with_from(Jid::parse("romeo@example.com/orchard").unwrap())
            .with_to(Jid::parse(&format!("#verona@{NAME}")).unwrap());
        let outward = ServiceStanza::new(stanza, None, None);
        let delivered = self.components.deliver(outward);
        delivered.map_err(|untaken| untaken.why)
    }

    fn next(&self) -> StanzaSinkCall {
        self.events.recv_timeout(WAIT_TIMEOUT).expect("an event")
    }

    fn metric(&self, line: &str) {
        let text = self.registry.render();
        assert!(text.contains(line), "{line} is not in {text}");
    }
}

fn handshake(id: &str, secret: &str) -> String {
    let digest = Sha1::digest(format!("{id}{secret}"));
    let mut text = "<handshake>".to_owned();
    for byte in digest {
        write!(text, "{byte:02x}").unwrap();
    }
    text + "</handshake>"
}

struct Peer {
    socket: TcpStream,
    seen: String,
}

// === impl Peer ===

impl Peer {
    fn send(&mut self, text: &str) {
        self.socket.write_all(text.as_bytes()).unwrap();
    }

    /// Reads up to and including `end`.
    fn until(&mut self, end: &str) -> String {
        loop {
            if let Some((before, rest)) = self.seen.split_once(end) {
                let found = format!("{before}{end}");
                self.seen = rest.to_owned();
                return found;
            }
            let mut buffer = [0; 4096];
            let read = self.socket.read(&mut buffer).unwrap();
            assert!(read > 0, "connection closed before {end}: {}", self.seen);
            let text = buffer.get(..read).unwrap();
            self.seen.push_str(std::str::from_utf8(text).unwrap());
        }
    }

    /// Reads until the connection closes.
    fn rest(mut self) -> String {
        let mut rest = Vec::new();
        self.socket.read_to_end(&mut rest).unwrap();
        self.seen + std::str::from_utf8(&rest).unwrap()
    }
}

#[test]
fn a_component_sends_and_receives_by_xep0114_s3() {
    run(
        |_| {},
        |fixture| {
            assert_eq!(fixture.deliver(1), Err(UnreachableReason::NotConnected));
            let mut peer = fixture.connect();
            peer.send(&format!(
                "<presence from='a@{NAME}' to='romeo@example.com'/>"
            ));
            let StanzaSinkCall::Submitted(batch, permit) = fixture.next() else {
                panic!("a batch")
            };
            assert_eq!(batch.len(), 1);
            drop(permit);
            fixture.deliver(2).unwrap();
            assert!(peer.until("/>").contains("id='2'"));
            assert!(matches!(
                fixture.next(),
                StanzaSinkCall::Written(StanzaType::Message(_))
            ));
            fixture.metric("rookery_component_connected{component=\"irc.example.com\"} 1");
            fixture.metric(
                "rookery_component_stanzas_total{component=\"irc.example.com\",direction=\"out\",kind=\"message\"} 1",
            );
            peer.send("</stream:stream>");
            assert_eq!(peer.rest(), "</stream:stream>");
        },
    );
}

#[test]
fn handshake_cannot_be_replayed_on_another_stream() {
    run(
        |_| {},
        |fixture| {
            let (_, first) = fixture.greet();
            let (mut peer, second) = fixture.greet();
            assert_ne!(first, second);
            assert!(first.len() >= 20, "{first}");
            peer.send(&handshake(&first, SECRET));
            assert!(peer.rest().contains("<not-authorized"));
            fixture.metric("rookery_component_attempts_total{outcome=\"not_authorized\"} 1");
        },
    );
}

#[test]
fn a_changed_secret_ends_the_stream_that_used_the_old_one() {
    run(
        |_| {},
        |fixture| {
            let mut before = fixture.connect();
            let secret = |text: &str| ComponentDefinition {
                name: NAME.to_owned(),
                secret: ComponentSecret::new(text),
                greeting: Vec::new(),
            };
            assert_eq!(fixture.components.change_secrets([secret(SECRET)]), 0);
            fixture.deliver(1).unwrap();
            before.until("/>");
            assert_eq!(
                fixture
                    .components
                    .change_secrets([secret("battery staple")]),
                1
            );
            assert!(before.until("</stream:stream>").contains("<reset"));
            let (mut old, id) = fixture.greet();
            old.send(&handshake(&id, SECRET));
            assert!(old.rest().contains("<not-authorized"));
            let (mut new, id) = fixture.greet();
            new.send(&handshake(&id, "battery staple"));
            new.until("<handshake/>");
            let other = ComponentDefinition {
                name: "nobody.example.com".to_owned(),
                secret: ComponentSecret::new("battery staple"),
                greeting: Vec::new(),
            };
            assert_eq!(fixture.components.change_secrets([other]), 0);
        },
    );
}

#[test]
fn malformed_from_rejects_only_that_stanza_xep0114_s3() {
    run(
        |_| {},
        |fixture| {
            let mut peer = fixture.connect();
            let message = |from: &str| {
                format!("<message from='{from}@{NAME}' to='romeo@example.com' id='{from}'/>")
            };
            let refused = message("two words") + &message("either/or");
            // An error stanza gets no error reply.
            let answer = message("two words").replace("id=", "type='error' id=");
            peer.send(&(refused + &answer + &message("verona")));
            for id in ["two words", "either/or"] {
                let reply = peer.until("</message>");
                for part in [
                    format!(" id='{id}'"),
                    " type='error'".to_owned(),
                    " from='romeo@example.com'".to_owned(),
                    format!(" to='{NAME}'"),
                    "<jid-malformed ".to_owned(),
                ] {
                    assert!(reply.contains(&part), "{part} is not in {reply}");
                }
            }
            let StanzaSinkCall::Submitted(stanzas, _) = fixture.next() else {
                panic!("a batch")
            };
            assert_eq!(stanzas.len(), 1);
            fixture.deliver(1).unwrap();
            assert!(peer.until("/>").contains("id='1'"));
            fixture.metric("rookery_component_refused_total{component=\"irc.example.com\"} 3");
        },
    );
}

#[test]
fn new_connection_replaces_the_old_one_without_losing_stanzas() {
    run(
        |_| {},
        |fixture| {
            let older = fixture.connect();
            let mut newer = fixture.connect();
            fixture.deliver(1).unwrap();
            assert!(newer.until("/>").contains("id='1'"));
            let last_output = older.rest();
            assert!(last_output.contains("<conflict"), "{last_output}");
            assert!(!last_output.contains("id='1'"));
            fixture.deliver(2).unwrap();
            assert!(newer.until("/>").contains("id='2'"));
            fixture.metric("rookery_component_replaced_total{component=\"irc.example.com\"} 1");
        },
    );
}

#[test]
fn slow_component_fills_its_queue_and_unsent_stanzas_are_returned() {
    run(
        |config| {
            config.queue_stanzas = 100;
            config.queue_bytes = usize::MAX;
        },
        |fixture| {
            let peer = fixture.connect();
            // Send more than the socket buffers hold.
            let body = Element::new("body", "jabber:client").with_text("x".repeat(1_000_000));
            let mut taken = 0;
            let why = loop {
                match fixture.deliver_with(taken, vec![body.clone()]) {
                    Ok(()) => taken += 1,
                    Err(why) => break why,
                }
            };
            assert_eq!(why, UnreachableReason::NotReading);
            drop(peer);
            let mut written = 0;
            loop {
                match fixture.next() {
                    StanzaSinkCall::Written(_) => written += 1,
                    StanzaSinkCall::Returned(batch) => {
                        break assert_eq!(written + batch.len(), taken);
                    }
                    StanzaSinkCall::Submitted(..) => {}
                }
            }
            assert_eq!(fixture.deliver(0), Err(UnreachableReason::NotConnected));
        },
    );
}

#[test]
fn in_flight_limit_pauses_reading_from_the_component() {
    run(
        |config| config.in_flight_stanzas = 1,
        |fixture| {
            let mut peer = fixture.connect();
            let presence = format!("<presence from='a@{NAME}' to='romeo@example.com'/>");
            peer.send(&presence);
            let StanzaSinkCall::Submitted(_, permit) = fixture.next() else {
                panic!("a batch")
            };
            peer.send(&presence);
            // While reading from the component is paused, stanzas to it are still written.
            fixture.deliver(1).unwrap();
            peer.until("/>");
            assert!(matches!(fixture.next(), StanzaSinkCall::Written(_)));
            drop(permit);
            assert!(matches!(fixture.next(), StanzaSinkCall::Submitted(..)));
        },
    );
}

#[test]
fn connection_rate_per_address_and_total_connections_are_limited() {
    run(
        |config| config.connections_per_address_and_minute = 2,
        |fixture| {
            let _first = fixture.connect();
            let _second = fixture.connect();
            let address = fixture.listening.addresses.first().unwrap();
            let mut third = TcpStream::connect(address).unwrap();
            assert_eq!(third.read(&mut [0; 8]).unwrap_or_default(), 0);
            fixture.metric("rookery_component_attempts_total{outcome=\"rate\"} 1");
        },
    );
    run(
        |config| config.connections = 1,
        |fixture| {
            let _first = fixture.connect();
            let address = fixture.listening.addresses.first().unwrap();
            let mut second = TcpStream::connect(address).unwrap();
            assert_eq!(second.read(&mut [0; 8]).unwrap_or_default(), 0);
            fixture.metric("rookery_component_attempts_total{outcome=\"max_connections\"} 1");
        },
    );
}

#[test]
fn draining_node_closes_and_refuses_component_streams_by_rfc6120_s4_9_3_20() {
    run(
        |_| {},
        |fixture| {
            let component = fixture.connect();
            fixture.components.set_draining(true);
            let last_output = component.rest();
            assert!(last_output.contains("<system-shutdown"), "{last_output}");
            let refused = fixture.greet().0.rest();
            assert!(refused.contains("<system-shutdown"), "{refused}");
            fixture.components.set_draining(false);
            fixture.connect();
        },
    );
}

#[test]
fn stopping_node_sends_system_shutdown_by_rfc6120_s4_9_3_20() {
    let mut left = None;
    run(|_| {}, |fixture| left = Some(fixture.connect()));
    let last_output = left.unwrap().rest();
    assert!(last_output.contains("<system-shutdown"), "{last_output}");
}

#[test]
fn nothing_listens_without_components() {
    let runtime = Runtime::new().unwrap();
    let system = actix::System::new();
    let config = ComponentListenerConfig::default();
    let services = ComponentListenerDependencies {
        service_directory: None,
        hosts: rookery_lifecycle::ReloadableSettings::default(),
        hooks: rookery_delivery::Hooks::default(),
        arbiters: Vec::new(),
        clock: Clock::system(),
        components: ComponentRegistry::new([], &config, &MetricRegistry::new()),
        lease: Lease::unlimited(),
        inlet: Arc::new(FakeStanzaSink(sync_channel(1).0)),
        scope: TaskScope::new("test", runtime.handle().clone(), 1),
        stream: rookery_stream::ClientStreamConfig::default(),
    };
    let listening = listen(&config, services).unwrap();
    assert!(listening.addresses.is_empty());
    drop(system);
}

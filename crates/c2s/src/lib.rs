//! The edge towards clients: listeners and connections over TCP and TLS.
//!
//! A listener accepts a socket and gives it to an arbiter, where a connection actor owns it. The stream on
//! it is negotiated by `rookery-stream`, secured by `rookery-tls`, logged in by `rookery-auth`, and bound
//! to a session of `rookery-session`; this crate moves bytes between them.
//!
//! It does not know how stanzas are routed, or what they mean.

mod admission;
mod config;
mod connection;
mod context;
mod facts;
mod handshakes;
mod listener;
mod login_limit;
mod metrics;
mod outgoing;
mod pace;
mod security;
mod service;
mod socket;
mod stream_errors;
mod transport;
mod web_clients;

use std::net::SocketAddr;
use std::sync::Arc;

use actix::ArbiterHandle;
use rookery_auth::Authenticator;
use rookery_delivery::{Homes, LocalSessions, SessionTransfer};
use rookery_extension::{Features, Hosts};
use rookery_lifecycle::{Clock, DrainSignal, Lease, ScopeClosed, Settings, TaskScope};
use rookery_telemetry::Registry;
use rookery_tls::CertificateStore;
use tokio::net::TcpListener;

use admission::Admission;
use handshakes::HandshakeScheduler;
use login_limit::LoginLimit;
use service::ClientService;

pub use config::{DirectTlsListener, Limits, StartTlsListener};
pub use metrics::{CloseReason, Listener, Metrics, Rejection};
pub use rookery_lifecycle::ListenError;
pub use rookery_lifecycle::proxy::{ProxyHeader, ProxyProtocol};
pub use web_clients::{WebClients, WebPlace};

/// The application protocol of client streams over TLS (XEP-0368 §3).
const ALPN: &str = "xmpp-client";

/// How the edge is set up.
#[derive(Clone, Debug)]
pub struct Config {
    /// `[listener.c2s]`
    pub starttls: StartTlsListener,
    /// `[listener.c2s_tls]`
    pub direct: DirectTlsListener,
    /// `[limits]`
    pub limits: Limits,
    /// `[session]`
    pub session: rookery_session::Config,
    /// `[stream]`
    pub stream: rookery_stream::Config,
}

/// What the edge works with.
pub struct Services {
    /// The arbiters, in the order in which the homes count them.
    pub arbiters: Vec<ArbiterHandle>,
    /// Logs clients in.
    pub authenticator: Authenticator,
    /// The certificates.
    pub certificates: Arc<CertificateStore>,
    /// The time.
    pub clock: Clock,
    /// What is announced.
    pub features: Features,
    /// Where sessions are bound.
    pub homes: Arc<dyn Homes>,
    /// Where sessions go that leave this node, if they can.
    pub session_transfer: Option<Arc<dyn SessionTransfer>>,
    /// The hosts.
    pub hosts: Hosts,
    /// Whether the node may serve anybody.
    pub lease: Lease,
    /// The host that speaks to clients which name none.
    pub default_host: String,
    /// Where metrics are registered.
    pub registry: Registry,
    /// Where connections are accepted.
    pub scope: TaskScope,
    /// When to accept no more, and to let go who has no session.
    pub drain: DrainSignal,
}

/// Everything that clients need. Who connects waits until they are let in.
#[derive(Debug)]
pub struct Clients {
    context: Arc<context::ConnectionContext>,
    starttls: (Vec<TcpListener>, Settings<ProxyProtocol>),
    direct: (Vec<TcpListener>, Settings<ProxyProtocol>),
    scope: TaskScope,
}

/// Where clients can connect, and how many are.
#[derive(Clone, Debug)]
pub struct Listening {
    /// With STARTTLS.
    pub starttls: Vec<SocketAddr>,
    /// With TLS from the start.
    pub direct: Vec<SocketAddr>,
    /// Who is believed to be a proxy, at the first and at the second.
    proxies: [Settings<ProxyProtocol>; 2],
    context: Arc<context::ConnectionContext>,
    sessions: rookery_session::NodeSessions,
    web: WebClients,
}

impl Listening {
    /// From now on these settings hold: limits at once, those of streams for connections that come. Where is listened, what is
    /// asked for there, and how many may log in at one time stay as they were.
    pub fn configure(&self, config: Config) {
        let [starttls, direct] = &self.proxies;
        starttls.set(config.starttls.proxy_protocol);
        direct.set(config.direct.proxy_protocol);
        self.context.metrics.measure_capacity(&config.limits);
        self.context.limits.set(config.limits);
        self.context.stream.set(config.stream);
        self.context.sessions.configure(config.session);
    }

    /// The way in for clients that come by HTTP.
    pub fn web(&self) -> WebClients {
        self.web.clone()
    }

    /// The sessions of the clients, for those who move them.
    pub fn local_sessions(&self) -> Arc<dyn LocalSessions> {
        Arc::new(self.sessions.clone())
    }

    /// How many connections are open now.
    pub fn connections(&self) -> usize {
        self.context.admission.connections()
    }

    /// Whether to take no more connections and logins for want of memory, from now on.
    pub fn set_short_of_memory(&self, short: bool) {
        self.context.admission.set_short_of_memory(short);
    }

    /// Whether to leave new connections to other nodes, from now on.
    pub fn set_draining(&self, draining: bool) {
        self.context.admission.set_draining(draining);
    }
}

/// Prepares everything that clients need, and listens for them.
///
/// # Errors
/// The first address that cannot be listened on.
pub fn listen(config: Config, services: Services) -> Result<Clients, ListenError> {
    let Services {
        authenticator,
        hosts,
        features,
        default_host,
        scope,
        drain,
        ..
    } = services;
    let can_resume = config.session.resumption().is_some();
    let service = ClientService::new(
        hosts,
        default_host,
        features,
        authenticator.clone(),
        can_resume,
    );
    let metrics = Metrics::register(&services.registry);
    metrics.measure_capacity(&config.limits);
    let login_limit = LoginLimit::new(config.limits.logins_in_progress, &services.registry);
    let limits = Settings::new(config.limits);
    let sessions = rookery_session::SessionContext::new(
        Arc::clone(&services.homes),
        services.session_transfer,
        config.session,
        services.clock.clone(),
        &services.registry,
    );
    let context = Arc::new(context::ConnectionContext {
        handshakes: HandshakeScheduler::new(&services.arbiters, &services.registry),
        arbiters: services.arbiters,
        admission: Admission::new(limits.clone()),
        login_limit,
        authenticator,
        clock: services.clock,
        drain,
        homes: services.homes,
        lease: services.lease,
        metrics,
        limits,
        service: Arc::new(service),
        session_metrics: Arc::clone(&sessions.metrics),
        sessions,
        stream: Settings::new(config.stream),
        policy: config.starttls.starttls,
        starttls: services.certificates.acceptor(&[]),
        direct: services.certificates.acceptor(&[ALPN]),
    });
    let bind = |addresses: &[SocketAddr], proxies| -> Result<_, ListenError> {
        Ok((listener::bind(addresses, &scope)?, Settings::new(proxies)))
    };
    let (starttls, direct) = (config.starttls, config.direct);
    Ok(Clients {
        context,
        starttls: bind(&starttls.address, starttls.proxy_protocol)?,
        direct: bind(&direct.address, direct.proxy_protocol)?,
        scope,
    })
}

impl Clients {
    /// The sessions of the clients, for those who move them.
    pub fn local_sessions(&self) -> Arc<dyn LocalSessions> {
        Arc::new(self.sessions())
    }

    fn sessions(&self) -> rookery_session::NodeSessions {
        rookery_session::NodeSessions::new(Arc::clone(&self.context.sessions))
    }

    /// Lets clients in until the drain begins.
    ///
    /// # Errors
    /// When the node is being stopped.
    pub fn let_in(self) -> Result<Listening, ScopeClosed> {
        let sessions = self.sessions();
        let proxies = [&self.starttls, &self.direct].map(|(_, proxies)| proxies.clone());
        let open = |listener, (listeners, proxies)| {
            listener::open(listener, listeners, &proxies, &self.context, &self.scope)
        };
        Ok(Listening {
            starttls: open(Listener::C2s, self.starttls)?,
            direct: open(Listener::C2sTls, self.direct)?,
            proxies,
            sessions,
            web: WebClients::new(Arc::clone(&self.context)),
            context: self.context,
        })
    }
}

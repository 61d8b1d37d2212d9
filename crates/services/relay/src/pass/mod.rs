//! The Proxy Accept Socket Service (PASS, XEP-0003): opens a public TCP port for a user, the port's
//! *owner*, and relays incoming connections (*callers*) to that user.
//!
//! One cluster node holds all ports of a service domain. They close if that node stops or drains.

mod config;
mod port;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use rookery_delivery::{
    ClusterPeerRouting, DomainService, FlowControlPermit, RejectedStanza, ResponsibleClusterNode,
    RoutedPayload, RoutedStanzas, ServiceStanza, ServiceStanzaSink, SessionRegistry,
    UnreachableReason,
};
use rookery_lifecycle::{DomainSet, TaskScope};
use rookery_stanza::{
    BareJid, Condition, IqType, Jid, Stanza, StanzaError, StanzaErrorType, StanzaType,
};
use rookery_xml::Element;
use tokio::net::TcpListener;

use crate::Socks5Relay;
use crate::discovery::ProxyDiscoIdentity;
use crate::relay::LISTENER_OPTIONS;
pub use config::ProxyAcceptSocketConfig;
use port::ProxyAcceptSocketPort;

const NAMESPACE: &str = "jabber:iq:pass";

const IDENTITY: ProxyDiscoIdentity = ProxyDiscoIdentity {
    kind: "pass",
    name: "Proxy Accept Socket Service",
    feature: NAMESPACE,
};

/// The Proxy Accept Socket Service (XEP-0003). Cheap to clone.
#[derive(Clone)]
pub struct ProxyAcceptSocketService {
    domains: DomainSet,
    state: Arc<OnceLock<Arc<ProxyAcceptSocketState>>>,
}

/// The dependencies of the service.
#[derive(Debug)]
pub struct ProxyAcceptSocketDeps {
    /// The `[listener.pass]` settings.
    pub config: ProxyAcceptSocketConfig,
    /// The XMPP domains whose users may open ports.
    pub hosts: DomainSet,
    /// The SOCKS5 relay. This service uses it to copy bytes, and so shares its rate limit and
    /// metrics.
    pub relay: Socks5Relay,
    /// The sessions of this node, with the IP addresses of their clients.
    pub clients: SessionRegistry,
    /// Routes the service's stanzas.
    pub router: Arc<dyn ServiceStanzaSink>,
    /// The other nodes of the cluster; `None` on a single node.
    pub nodes: Option<Arc<dyn ClusterPeerRouting>>,
    /// The task scope in which the service spawns one task per open TCP port and one per IQ reply.
    pub scope: TaskScope,
}

struct ProxyAcceptSocketState {
    dependencies: ProxyAcceptSocketDeps,
    /// The TCP ports that users have opened, by port number. A closed port stays here, and counts
    /// towards its owner's limit, until its last transfer ends.
    ports: Mutex<BTreeMap<u16, Arc<ProxyAcceptSocketPort>>>,
    /// The index in the port range at which the next search for a free port starts. It advances, so
    /// that a closed port is not reused at once.
    next_port: AtomicUsize,
}

// === impl ProxyAcceptSocketService ===

impl ProxyAcceptSocketService {
    /// Creates the service for these domains. It accepts no stanzas until it is opened.
    pub fn new(domains: DomainSet) -> Self {
        Self {
            domains,
            state: Arc::default(),
        }
    }

    /// Starts to accept stanzas.
    pub fn open(&self, dependencies: ProxyAcceptSocketDeps) {
        self.state.get_or_init(|| {
            Arc::new(ProxyAcceptSocketState {
                dependencies,
                ports: Mutex::default(),
                next_port: AtomicUsize::new(0),
            })
        });
    }
}

impl DomainService for ProxyAcceptSocketService {
    fn domains(&self) -> Vec<String> {
        self.domains.to_vec()
    }

    fn deliver(&self, arrived: ServiceStanza) -> Result<(), Box<RejectedStanza>> {
        let Some(state) = self.state.get() else {
            let why = UnreachableReason::NotConnected;
            return Err(Box::new(RejectedStanza {
                service_stanza: arrived,
                why,
            }));
        };
        let ServiceStanza { stanza, permit, .. } = arrived;
        state.dependencies.router.written(stanza.kind);
        if !stanza.is_request() {
            state
                .ports
                .lock()
                .values()
                .for_each(|port| port.handle_response(&stanza));
            return Ok(());
        }
        let reply = IDENTITY
            .answer(&stanza)
            .or_else(|| match state.answer(&stanza) {
                Ok(query) => Some(stanza.result_reply(Some(query))),
                Err(error) => stanza.error_reply(&error),
            });
        let replying = Arc::clone(state);
        let task = async move { replying.send(reply, permit).await };
        if let Err(error) = state.dependencies.scope.spawn("PASS reply", task) {
            tracing::debug!(%error, "reply of the Proxy Accept Socket Service (XEP-0003) not sent: cannot start a task");
        }
        Ok(())
    }

    fn placement(&self, to: &Jid) -> ResponsibleClusterNode {
        BareJid::parse(to.domain()).map_or(
            ResponsibleClusterNode::AnyNode,
            ResponsibleClusterNode::Home,
        )
    }

    /// Answers another cluster node's request for the IP address of a client that is connected to
    /// this node. `request` holds the client's full JID.
    fn answer_call(&self, _: &str, request: Bytes) -> BoxFuture<'static, Option<Bytes>> {
        let client = str::from_utf8(&request)
            .ok()
            .and_then(|it| Jid::parse(it).ok());
        let address = client.and_then(|it| self.state.get()?.dependencies.clients.address(&it));
        Box::pin(ready(address.map(|it| it.to_string().into())))
    }

    fn nodes_changed(&self) {
        let Some(state) = self.state.get() else {
            return;
        };
        let nodes = state.dependencies.nodes.as_ref();
        let has_moved = |port: &&Arc<ProxyAcceptSocketPort>| {
            nodes.is_some_and(|it| it.home(&port.domain).is_some())
        };
        state
            .ports
            .lock()
            .values()
            .filter(has_moved)
            .for_each(|port| port.expire_now());
    }
}

impl fmt::Debug for ProxyAcceptSocketService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.domains.to_vec()).finish()
    }
}

// === impl ProxyAcceptSocketState ===

impl ProxyAcceptSocketState {
    /// Handles an IQ that opens or closes a TCP port, and returns the payload of the IQ result.
    fn answer(self: &Arc<Self>, request: &Stanza) -> Result<Element, StanzaError> {
        let query = request.child("query", NAMESPACE).ok().flatten();
        let (StanzaType::Iq(IqType::Set), Some(query), Some(from), Some(to)) =
            (request.kind, query, &request.from, &request.to)
        else {
            return Err(Condition::ServiceUnavailable.into());
        };
        if !self.dependencies.hosts.contains(from.domain()) {
            return Err(Condition::Forbidden.into());
        }
        let result = Element::new("query", NAMESPACE);
        if query.child("close", NAMESPACE).is_some() {
            return self.close_port(&query, from).map(|()| result);
        }
        let number = self.open_port(&query, from, to)?;
        Ok(result.with_child(self.address_element("server", number)))
    }

    /// Opens a public TCP port for `owner`, and returns its number (XEP-0003,
    /// "Registration/Setup").
    fn open_port(
        self: &Arc<Self>,
        query: &Element,
        owner: &Jid,
        service: &Jid,
    ) -> Result<u16, StanzaError> {
        let ProxyAcceptSocketDeps { config, scope, .. } = &self.dependencies;
        let asked = query
            .child("expire", NAMESPACE)
            .map(|it| it.text().trim().parse::<u64>());
        let asked = asked.transpose().map_err(|_| Condition::BadRequest)?;
        let lifetime =
            Duration::from_secs(asked.unwrap_or(u64::MAX).min(config.max_seconds.into()));
        let domain = BareJid::parse(service.domain()).map_err(|_| Condition::JidMalformed)?;
        let mut ports = self.ports.lock();
        let is_own = |port: &&Arc<ProxyAcceptSocketPort>| port.owner.bare_str() == owner.bare_str();
        if ports.values().filter(is_own).count() >= config.max_per_account {
            return Err(StanzaError::new(Condition::ResourceConstraint)
                .with_text("this account has too many open ports"));
        }
        let none_left = || {
            let error =
                StanzaError::new(Condition::ServiceUnavailable).with_type(StanzaErrorType::Wait);
            error.with_text("no more ports are available; try again later")
        };
        // Let users open at most half of the TCP port range. The other half is needed because, for
        // each incoming connection, the user connects to a second port.
        let has_room = ports.len() < self.port_numbers().len() / 2;
        let bound = has_room.then(|| self.bind(|number| !ports.contains_key(&number)));
        let (number, listener) = bound.flatten().ok_or_else(none_left)?;
        let is_oneshot = query.child("oneshot", NAMESPACE).is_some();
        let port = Arc::new(ProxyAcceptSocketPort::new(
            number,
            owner.clone(),
            domain,
            is_oneshot,
        ));
        let task = port::serve(Arc::clone(self), Arc::clone(&port), listener, lifetime);
        scope.spawn("PASS port", task).map_err(|_| none_left())?;
        ports.insert(number, port);
        Ok(number)
    }

    /// Closes a TCP port at the request of the user who opened it (XEP-0003, "close").
    fn close_port(&self, query: &Element, requester: &Jid) -> Result<(), StanzaError> {
        let proxy = query
            .child("proxy", NAMESPACE)
            .ok_or(Condition::BadRequest)?;
        let number: Option<u16> = proxy.attribute("port").and_then(|it| it.parse().ok());
        if proxy.text().trim().parse::<IpAddr>() != Ok(self.dependencies.config.advertised()) {
            return Err(Condition::NotAllowed.into());
        }
        let ports = self.ports.lock();
        let port = number
            .and_then(|it| ports.get(&it))
            .filter(|it| it.is_open());
        let port = port.ok_or(Condition::ItemNotFound)?;
        if port.owner.bare_str() != requester.bare_str() {
            return Err(Condition::NotAuthorized.into());
        }
        port.close();
        Ok(())
    }

    fn port_numbers(&self) -> std::ops::RangeInclusive<u16> {
        let range = &self.dependencies.config.range;
        range.first().copied().unwrap_or(1)..=range.last().copied().unwrap_or(0)
    }

    /// Listens on a free port of the range.
    fn bind(&self, is_allowed: impl Fn(u16) -> bool) -> Option<(u16, TcpListener)> {
        let ProxyAcceptSocketDeps { config, scope, .. } = &self.dependencies;
        let (numbers, _runtime) = (self.port_numbers(), scope.runtime().enter());
        let start = self
            .next_port
            .fetch_add(1, Ordering::Relaxed)
            .checked_rem(numbers.len())?;
        let numbers = numbers.clone().cycle().skip(start).take(numbers.len());
        numbers.filter(|it| is_allowed(*it)).find_map(|number| {
            let listener = LISTENER_OPTIONS
                .bind(&[SocketAddr::new(config.bind, number)])
                .ok()?
                .pop()?;
            Some((number, listener))
        })
    }

    /// An element such as `<proxy port='20000'>192.0.2.1</proxy>` for one of the service's ports.
    fn address_element(&self, name: &'static str, port: u16) -> Element {
        address_element(
            name,
            SocketAddr::new(self.dependencies.config.advertised(), port),
        )
    }

    async fn send(&self, stanza: Option<Stanza>, permit: Option<FlowControlPermit>) {
        let routed = stanza.map(|it| RoutedStanzas {
            content: RoutedPayload::One(it, None),
            permit,
        });
        if let Some(accepted) = self
            .dependencies
            .router
            .submit_with_backpressure(routed.into_iter().collect())
        {
            accepted.await;
        }
    }
}

fn address_element(name: &'static str, address: SocketAddr) -> Element {
    let element = Element::new(name, NAMESPACE).with_attribute("port", address.port().to_string());
    element.with_text(address.ip().to_string())
}

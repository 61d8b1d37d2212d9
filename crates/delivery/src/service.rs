//! Services: whoever serves a domain beside the hosts, such as external components (XEP-0114).
//!
//! Each kind implements [`Service`]. A node has all of them in its [`Services`]: the homes hand over there what is for one of
//! their domains, and take from a [`ServiceInlet`] what comes from it. Where a service is only on some nodes, the routing table
//! says on which ([`ServiceDirectory`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use futures_util::future::{BoxFuture, join_all};
use rookery_stanza::{BareJid, Condition, ErrorType, IngressId, Jid, Kind, Stanza, StanzaError};

use crate::credit::Permit;
use crate::notice::Notice;
use crate::peer_message::Source;
use crate::routed::Routed;
use crate::session::SessionId;

/// A stanza on its way to such a domain, with the credit of whoever caused it.
#[derive(Clone, Debug)]
pub struct ForService {
    /// The stanza, with sender and recipient.
    pub stanza: Stanza,
    /// The credit, given back when the stanza was written.
    pub permit: Option<Permit>,
    /// What a message is recognised by when it comes once more, since a node has fallen. Of presence, the session says which one is
    /// available.
    pub ingress: Option<IngressId>,
    /// The outbox that it came from.
    pub source: Source,
}

/// Which node of a cluster handles the stanzas for an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Placement {
    /// The sender's node.
    AnyNode,
    /// The node that the routing table gives for this key.
    Home(BareJid),
    /// The node to which the component is connected.
    Connection {
        /// Whether that is this node.
        is_here: bool,
    },
}

/// Why a stanza did not reach who serves its domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreachable {
    /// It is not connected.
    Absent,
    /// It does not read what is sent to it, or went before it had read this.
    Unread,
    /// The domain is another server's, and has none, or none that this one talks with.
    NoServer,
    /// The server of the domain does not answer.
    NoAnswer,
    /// It refuses the stream or the stanza, or its certificate is not trusted.
    Refused,
    /// Too much waits for it, or for all other servers.
    Full,
    /// The server of the domain takes nothing as large (XEP-0478).
    TooLarge,
    /// It does not believe that this one speaks for the sender's domain.
    Disbelieved,
    /// The request was on a node that crashed, and may have been carried out.
    NodeDown,
}

/// A hand-over that was refused: what, and why.
#[derive(Debug)]
pub struct NotTaken {
    /// What was not taken.
    pub outward: ForService,
    /// Why.
    pub why: Unreachable,
}

/// Who has a full JID.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// No session has it.
    Nobody,
    /// This one.
    Session(SessionId),
    /// It is of another server or a component, or cannot be told now.
    Unknown,
}

/// Who serves domains beside the hosts.
pub trait Service: Send + Sync + fmt::Debug {
    /// Its domains, prepared: the same on every node, whether somebody serves them at the moment or not. The hosts tell their
    /// users of them (XEP-0030 §4).
    fn domains(&self) -> Vec<String>;

    /// Hands over a stanza for one of these domains, in order: it is taken, or refused with everything given
    /// back. What is taken is reported later, as [`written`](ServiceInlet::written) or
    /// [`returned`](ServiceInlet::returned).
    fn deliver(&self, outward: ForService) -> Result<(), Box<NotTaken>>;

    /// Which node handles the stanzas for an address of these domains.
    fn placement(&self, to: &Jid) -> Placement {
        let _ = to;
        Placement::AnyNode
    }

    /// Whether its domains have rooms that send their messages in the order of their row ids.
    fn has_rooms(&self) -> bool {
        false
    }

    /// The component of this domain has connected to another node: its stream here ends, if there is one.
    fn replaced(&self, domain: &str) {
        let _ = domain;
    }

    /// The node hands over what it has and takes nothing new; or it serves again.
    fn set_draining(&self, is_draining: bool) {
        let _ = is_draining;
    }

    /// The node stops. The future ends when the service's homes have recorded what they delivered.
    fn close(&self) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }

    /// Somebody of such a domain has written to an account that does not exist. Whether he is told so.
    fn is_told(&self, message: &Stanza) -> bool {
        let _ = message;
        true
    }

    /// Whether the operator has blocked this sender, which is on one of the service's domains.
    fn is_blocked(&self, sender: &Jid) -> bool {
        let _ = sender;
        false
    }

    /// Takes a notice from the same service on another node.
    fn notify(&self, notice: &Notice) {
        let _ = notice;
    }

    /// The nodes are others now: what has a home here may belong elsewhere, and sessions may be gone with their nodes.
    fn nodes_changed(&self) {}

    /// What was taken, was read before this moment, and still waits: it is given back. Of what cannot be given back, since a part
    /// of it may be written, the credit is returned.
    fn take_overdue(&self, before: Instant) -> Vec<ForService> {
        let _ = before;
        Vec::new()
    }
}

/// Who is told which of these domains is served from here.
pub trait ServiceDirectory: Send + Sync + fmt::Debug {
    /// Who serves a domain has connected here; this names his stream among those of the node.
    fn attached(&self, domain: &str, stream: u64);

    /// That stream is over.
    fn detached(&self, domain: &str, stream: u64);
}

/// The way in for what comes from such domains.
pub trait ServiceInlet: Send + Sync + fmt::Debug {
    /// Takes what somebody of such a domain sent, in order: each stanza with a sender of the domain, and a
    /// recipient, and by what it is recognised if it may come once more. What cannot be passed on is answered.
    fn submit(&self, batch: Vec<(Stanza, Option<IngressId>)>, permit: Permit);

    /// Takes what a service says, in order, as [`submit`](Self::submit) does. Where the homes have too much to do, the future
    /// ends when they have taken all of it.
    fn pass(&self, batch: Vec<Routed>) -> Option<BoxFuture<'static, ()>>;

    /// Which sessions have these full JIDs.
    fn bound(&self, clients: Vec<Jid>) -> BoxFuture<'static, Vec<Bound>>;

    /// Whether a domain has rooms of this server.
    fn has_rooms(&self, domain: &str) -> bool {
        let _ = domain;
        false
    }

    /// A stanza of this kind was written to who serves its domain.
    fn written(&self, kind: Kind);

    /// These stanzas were taken and not started, and their home has moved. They go back to the outboxes that sent them.
    fn not_owner(&self, batch: Vec<ForService>);

    /// These stanzas were taken and could not be written. The future ends when all that can be answered is
    /// on its way back.
    fn returned(&self, batch: Vec<ForService>, why: Unreachable) -> BoxFuture<'static, ()>;
}

/// All services of a node, by their domains. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Services {
    all: Arc<[Arc<dyn Service>]>,
    by_domain: Arc<BTreeMap<String, Arc<dyn Service>>>,
    /// Who serves all other domains, if anybody does.
    others: Option<Arc<dyn Service>>,
    /// The domains of the hosts, which no service has.
    hosts: Arc<BTreeSet<String>>,
}

// === impl ForService ===

impl ForService {
    /// A stanza that has not passed an outbox yet.
    pub fn new(stanza: Stanza, ingress: Option<IngressId>, permit: Option<Permit>) -> Self {
        Self {
            stanza,
            permit,
            ingress,
            source: Source::Here,
        }
    }

    /// Takes what was read before this moment out of `waiting`, so that it goes back to its senders. What is `under_way` cannot go
    /// back, nor can errors and results: these stay, and only their credit is returned.
    pub fn take_overdue<'a>(
        waiting: &'a mut VecDeque<Self>,
        under_way: impl Iterator<Item = &'a mut Self>,
        before: Instant,
    ) -> Vec<Self> {
        let is_overdue = |outward: &Self| {
            let permit = outward.permit.as_ref();
            permit.is_some_and(|permit| permit.since() < before)
        };
        let mut overdue = Vec::new();
        if waiting.iter().any(is_overdue) {
            let goes_back =
                |outward: &Self| is_overdue(outward) && !outward.stanza.kind.is_answer();
            let left: Vec<_>;
            (overdue, left) = waiting.drain(..).partition(goes_back);
            *waiting = left.into();
        }
        for outward in under_way.chain(waiting).filter(|it| is_overdue(it)) {
            outward.permit = None;
        }
        overdue
    }
}

// === impl Unreachable ===

impl Unreachable {
    /// What the sender is told. Most can be remedied, so the type is `wait`: who asked a service that is
    /// being restarted shall ask again, and forget nothing about it.
    pub fn error(self) -> StanzaError {
        let (condition, text) = match self {
            // RFC 6120 §8.3.3.19: it "does not currently provide the requested service".
            Self::Absent => (
                Condition::ServiceUnavailable,
                "the component is not connected",
            ),
            // RFC 6120 §8.3.3.17: it could not be reached "within a reasonable amount of time".
            Self::Unread => (
                Condition::RemoteServerTimeout,
                "the component did not read it",
            ),
            Self::TooLarge => {
                let error = StanzaError::new(Condition::PolicyViolation);
                return error.with_text("the other server takes nothing as large");
            }
            Self::NoServer => return Condition::RemoteServerNotFound.into(),
            // XEP-0220 §2.1.1.
            Self::Disbelieved => (
                Condition::InternalServerError,
                "the other server does not believe who this one is",
            ),
            Self::Refused => (
                Condition::RemoteServerTimeout,
                "the other server refuses it, or is not trusted",
            ),
            Self::Full => (
                Condition::RemoteServerTimeout,
                "too much waits for the other server",
            ),
            Self::NodeDown => (
                Condition::RemoteServerTimeout,
                "the node that had the request is down",
            ),
            Self::NoAnswer => (
                Condition::RemoteServerTimeout,
                "the other server does not answer",
            ),
        };
        let error = StanzaError::new(condition).with_type(ErrorType::Wait);
        error.with_text(text)
    }
}

// === impl Services ===

impl Services {
    /// These.
    pub fn new(services: impl IntoIterator<Item = Arc<dyn Service>>) -> Self {
        let all: Arc<[_]> = services.into_iter().collect();
        let named = |service: &Arc<dyn Service>| {
            let domains = service.domains().into_iter();
            let named: Vec<_> = domains.map(|it| (it, Arc::clone(service))).collect();
            named
        };
        let by_domain = all.iter().flat_map(named).collect();
        Self {
            by_domain: Arc::new(by_domain),
            all,
            ..Self::default()
        }
    }

    /// With somebody who serves every domain that is neither one of `hosts` nor another service's.
    #[must_use]
    pub fn with_others(mut self, others: Arc<dyn Service>, hosts: BTreeSet<String>) -> Self {
        (self.others, self.hosts) = (Some(others), Arc::new(hosts));
        self
    }

    fn of(&self, domain: &str) -> Option<&Arc<dyn Service>> {
        let others = || {
            self.others
                .as_ref()
                .filter(|_| !self.hosts.contains(domain))
        };
        self.by_domain.get(domain).or_else(others)
    }

    /// The domains of all of them.
    pub fn domains(&self) -> impl Iterator<Item = &str> {
        self.by_domain.keys().map(String::as_str)
    }

    /// Hands over a stanza to the service of its recipient's domain.
    ///
    /// # Errors
    /// With the stanza, if the service does not take it or there is none.
    pub fn deliver(&self, stanza: ForService) -> Result<(), Box<NotTaken>> {
        let to = stanza.stanza.to.as_ref();
        match to.and_then(|to| self.of(to.domain())) {
            Some(service) => service.deliver(stanza),
            None => Err(Box::new(NotTaken {
                outward: stanza,
                why: Unreachable::Absent,
            })),
        }
    }

    /// Whether this domain has rooms of this server.
    pub fn has_rooms(&self, domain: &str) -> bool {
        self.of(domain).is_some_and(|it| it.has_rooms())
    }

    /// Whether a service has this domain.
    pub fn serves(&self, domain: &str) -> bool {
        self.of(domain).is_some()
    }

    /// Which node handles the stanzas for an address.
    pub fn placement(&self, to: &Jid) -> Placement {
        let service = self.of(to.domain());
        service.map_or(Placement::AnyNode, |it| it.placement(to))
    }

    /// The node stops: see [`Service::close`].
    pub async fn close(&self) {
        join_all(self.all.iter().map(|service| service.close())).await;
    }

    /// Whether this domain is another server's.
    pub fn is_of_others(&self, domain: &str) -> bool {
        !self.by_domain.contains_key(domain) && self.of(domain).is_some()
    }

    /// Whether somebody is told that he has written to an account that does not exist.
    pub fn is_told(&self, message: &Stanza) -> bool {
        let from = message.from.as_ref();
        let service = from.and_then(|from| self.of(from.domain()));
        service.is_none_or(|service| service.is_told(message))
    }

    /// Whether the operator has blocked this sender.
    pub fn is_blocked(&self, sender: &Jid) -> bool {
        let service = self.of(sender.domain());
        service.is_some_and(|service| service.is_blocked(sender))
    }

    /// Hands a notice from another node to the federation service.
    pub fn notify(&self, notice: &Notice) {
        self.others.iter().for_each(|it| it.notify(notice));
    }

    /// The nodes are others now.
    pub fn nodes_changed(&self) {
        for service in self.all.iter().chain(&self.others) {
            service.nodes_changed();
        }
    }

    /// Who serves this domain has connected to another node.
    pub fn replaced(&self, domain: &str) {
        if let Some(service) = self.by_domain.get(domain) {
            service.replaced(domain);
        }
    }

    /// What was taken, was read before this moment, and still waits.
    pub fn take_overdue(&self, before: Instant) -> Vec<ForService> {
        let all = self.all.iter().chain(&self.others);
        let overdue = all.map(|service| service.take_overdue(before));
        overdue.flatten().collect()
    }

    /// The node hands over what it has and takes nothing new; or it serves again.
    pub fn set_draining(&self, is_draining: bool) {
        for service in self.all.iter() {
            service.set_draining(is_draining);
        }
    }
}

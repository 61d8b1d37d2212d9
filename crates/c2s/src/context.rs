//! State shared by all client connections.

use std::sync::Arc;

use actix::ArbiterHandle;
use rookery_auth::Authenticator;
use rookery_delivery::Homes;
use rookery_lifecycle::{Clock, DrainSignal, Lease, Settings};
use rookery_stanza::{Condition, Kind};
use rookery_stream::StartTls;
use rookery_tls::Acceptor;

use crate::admission::Admission;
use crate::config::Limits;
use crate::handshakes::HandshakeScheduler;
use crate::login_limit::LoginLimit;
use crate::metrics::Metrics;
use crate::service::ClientService;

/// Settings and services shared by all client connections of a node.
#[derive(Debug)]
pub(crate) struct ConnectionContext {
    /// The worker threads, in the order of the indexes that `homes` uses.
    pub(crate) arbiters: Vec<ArbiterHandle>,
    pub(crate) admission: Admission,
    pub(crate) login_limit: LoginLimit,
    pub(crate) authenticator: Authenticator,
    pub(crate) clock: Clock,
    /// Signals that the node is draining.
    pub(crate) drain: DrainSignal,
    pub(crate) homes: Arc<dyn Homes>,
    /// The node's cluster lease. Clients are served only while it is valid.
    pub(crate) lease: Lease,
    pub(crate) metrics: Metrics,
    /// Limits the CPU time of unauthenticated connections.
    pub(crate) handshakes: HandshakeScheduler,
    /// The current `[limits]` settings.
    pub(crate) limits: Settings<Limits>,
    pub(crate) service: Arc<ClientService>,
    /// State shared by all sessions.
    pub(crate) sessions: Arc<rookery_session::SessionContext>,
    pub(crate) session_metrics: Arc<rookery_session::Metrics>,
    pub(crate) stream: Settings<rookery_stream::Config>,
    /// STARTTLS policy of the plain-text listener.
    pub(crate) policy: StartTls,
    /// Creates TLS sessions after STARTTLS.
    pub(crate) starttls: Acceptor,
    /// Creates TLS sessions for direct TLS.
    pub(crate) direct: Acceptor,
}

// === impl ConnectionContext ===

impl ConnectionContext {
    /// Counts an error reply to a stanza that did not reach a session.
    pub(crate) fn answered(&self, kind: Kind, condition: Condition) {
        self.session_metrics.shared.answered(kind, condition);
    }
}

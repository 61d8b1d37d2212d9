//! State shared by all client connections.

use std::net::IpAddr;
use std::sync::Arc;

use actix::ArbiterHandle;
use rookery_auth::Authenticator;
use rookery_delivery::{AccountActors, TrafficMeter};
use rookery_lifecycle::{Clock, DrainSignal, Lease, ReloadableSettings};
use rookery_stanza::{Condition, StanzaType};
use rookery_stream::StartTlsPolicy;
use rookery_telemetry::MetricLabel as _;
use rookery_tls::ClientTlsAcceptor;

use crate::admission::{ClientConnectionLimiter, ClientConnectionSlot};
use crate::config::ClientConnectionLimits;
use crate::handshakes::HandshakeThrottle;
use crate::login_limit::{ConcurrentLoginLimit, ConcurrentLoginSlot};
use crate::metrics::{C2sMetrics, ClientListenerKind, ConnectionRejectReason};
use crate::service::C2sStreamFeatureProvider;

/// Settings and services shared by all client connections of a node.
#[derive(Debug)]
pub(crate) struct ClientConnectionContext {
    /// The worker threads (actix arbiters). Each account is assigned to one of them, by index.
    pub(crate) arbiters: Vec<ArbiterHandle>,
    pub(crate) admission: ClientConnectionLimiter,
    pub(crate) login_limit: ConcurrentLoginLimit,
    pub(crate) authenticator: Authenticator,
    pub(crate) clock: Clock,
    /// Signals that the node is draining.
    pub(crate) drain: DrainSignal,
    pub(crate) homes: Arc<dyn AccountActors>,
    /// The node's time-limited permission from the cluster quorum to serve. Clients are served only while it is valid.
    pub(crate) lease: Lease,
    pub(crate) metrics: C2sMetrics,
    /// Limits the CPU time of unauthenticated connections.
    pub(crate) handshakes: HandshakeThrottle,
    /// The current `[limits]` settings.
    pub(crate) limits: ReloadableSettings<ClientConnectionLimits>,
    pub(crate) service: Arc<C2sStreamFeatureProvider>,
    /// State shared by all sessions.
    pub(crate) sessions: Arc<rookery_session::SessionContext>,
    pub(crate) session_metrics: Arc<rookery_session::SessionMetrics>,
    pub(crate) stream: ReloadableSettings<rookery_stream::ClientStreamConfig>,
    /// STARTTLS policy of the plain-text listener.
    pub(crate) policy: StartTlsPolicy,
    /// Creates TLS sessions after STARTTLS.
    pub(crate) starttls: ClientTlsAcceptor,
    /// Creates TLS sessions for direct TLS.
    pub(crate) direct: ClientTlsAcceptor,
}

// === impl ClientConnectionContext ===

impl ClientConnectionContext {
    /// Decides about a new connection, and reports that to the metrics and the health.
    pub(crate) fn admit(
        &self,
        listener: ClientListenerKind,
        address: IpAddr,
        turn: ConcurrentLoginSlot,
    ) -> Result<ClientConnectionSlot, ConnectionRejectReason> {
        use ConnectionRejectReason as Reason;
        let (metrics, limits) = (&self.metrics, self.traffic().limits());
        let admitted = if limits
            .of(&[], Some(address))
            .is_some_and(|it| it.is_blocked())
        {
            Err(Reason::Blocked)
        } else {
            self.admission.admit(address, turn, self.clock.now())
        };
        match admitted.as_ref().map_err(|it| *it) {
            Ok(_) => {
                metrics.accepted.of(listener).increment();
                metrics.at_capacity.succeeded();
                metrics.address_limit.succeeded();
            }
            Err(reason @ (Reason::MaxConnections | Reason::Memory)) => {
                metrics.at_capacity.failed(reason.value());
            }
            Err(
                reason @ (Reason::AddressConnections
                | Reason::AddressUnauthenticated
                | Reason::AddressRate),
            ) if self.authenticator.is_shared_address(address) => {
                metrics.address_limit.failed(format_args!(
                    "{}: {}",
                    address.to_canonical(),
                    reason.value()
                ));
            }
            Err(_) => {}
        }
        admitted.inspect_err(|reason| metrics.rejected.of(listener, *reason).increment())
    }

    #[inline]
    pub(crate) fn traffic(&self) -> &TrafficMeter {
        &self.session_metrics.shared.traffic
    }

    /// Counts, in the metrics, an error reply to a client's stanza that was rejected before it reached the session.
    pub(crate) fn count_error_reply(&self, kind: StanzaType, condition: Condition) {
        self.session_metrics
            .shared
            .count_error_reply(kind, condition);
    }
}

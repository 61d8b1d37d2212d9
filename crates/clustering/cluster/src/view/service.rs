//! The gRPC service through which other nodes fetch and send sessions.

use std::sync::Arc;

use rookery_delivery::{
    DomainServices, ForwardedRequestHandler, LocalSessions, NodeId, SessionId, SessionKey,
    SessionMoveError, SessionMoveReason,
};
use rookery_routing::ClusterRoutingTable;
use rookery_stanza::{BareJid, Jid};
use rookery_wire::RpcCallerIdentity;
use rookery_wire::sessions::sessions_server::Sessions;
use rookery_wire::sessions::{
    self as wire, GiveRequest, GiveResponse, Given, RelayRequest, RelayResponse, TakeRequest, Taken,
};
use tokio::sync::SetOnce;
use tonic::{Request, Response, Status};

use super::incoming::MigratingSessions;
use super::rebalancing::RebalanceState;

/// The service name of relayed administration requests. It cannot be a domain.
pub(super) const ADMINISTRATION: &str = "@administration";

/// Handles session RPCs from other nodes. It refuses them until this node can host sessions.
#[derive(Clone, Debug, Default)]
pub struct SessionTransferService {
    local_sessions: Arc<SetOnce<Arc<dyn LocalSessions>>>,
    table: Arc<SetOnce<Arc<ClusterRoutingTable>>>,
    pub(super) arriving: Arc<MigratingSessions>,
    http_sessions: Arc<SetOnce<Arc<dyn ForwardedRequestHandler>>>,
    services: Arc<SetOnce<DomainServices>>,
    pub(super) administration: Arc<SetOnce<Arc<dyn ForwardedRequestHandler>>>,
    pub(crate) rebalancing: Arc<RebalanceState>,
}

// === impl SessionTransferService ===

impl SessionTransferService {
    /// Registers this node's sessions, so that other nodes can fetch them.
    pub(super) fn open(
        &self,
        local_sessions: Arc<dyn LocalSessions>,
        table: Arc<ClusterRoutingTable>,
    ) {
        if self.table.set(table).is_err() || self.local_sessions.set(local_sessions).is_err() {
            tracing::error!(
                "bug: this node's session registry was given to the cluster twice; the second registration is ignored"
            );
        }
    }

    /// Registers this node's services, so that other nodes can call them.
    pub(super) fn open_services(&self, services: DomainServices) {
        if self.services.set(services).is_err() {
            tracing::error!(
                "bug: the room and pubsub services were registered with the cluster twice; the second registration is ignored"
            );
        }
    }

    /// Registers this node's BOSH sessions, so that other nodes can forward HTTP requests to them.
    pub fn open_http(&self, over_http: Arc<dyn ForwardedRequestHandler>) {
        if self.http_sessions.set(over_http).is_err() {
            tracing::error!(
                "bug: the BOSH session handler was given to the cluster twice; the second registration is ignored"
            );
        }
    }
}

impl SessionTransferService {
    /// Transfers a session to the node process `to`, which has requested it.
    ///
    /// # Errors
    /// When this node cannot host sessions yet, or the request is invalid.
    pub async fn give(&self, to: u32, request: GiveRequest) -> Result<GiveResponse, Status> {
        let to = NodeId(to.into());
        let local_sessions = self.local_sessions.get();
        let local_sessions = local_sessions.ok_or_else(not_ready_status)?;
        let table = self.table.get().ok_or_else(not_ready_status)?;
        let GiveRequest { account, stream } = request;
        let account = BareJid::parse(&account)
            .map_err(|_| Status::invalid_argument("invalid account JID"))?;
        // Check this first: the session is restored before it leaves `arriving`.
        let is_arriving = self.is_arriving(&account, table);
        let given = local_sessions.hand_over(&account, &stream, to, SessionMoveReason::Resumed);
        let (given, handled) = match given.await {
            Ok(()) => (Given::Sent, 0),
            Err(SessionMoveError::Expired(handled)) => (Given::Over, handled),
            Err(SessionMoveError::NotMoved) => (Given::Stays, 0),
            // The session may still be moving to this node, so do not report it as unknown.
            Err(SessionMoveError::Unknown) if is_arriving => (Given::Stays, 0),
            Err(SessionMoveError::Unknown) => (Given::Unknown, 0),
        };
        let given = given.into();
        let table = table.applied();
        Ok(GiveResponse {
            given,
            handled,
            table,
        })
    }

    /// Whether a session of the account is moving here. The saved state of one that has ended does not count.
    pub(super) fn is_arriving(&self, account: &BareJid, table: &ClusterRoutingTable) -> bool {
        let arriving = self.arriving.of_account(account);
        let routes = table.routes(account);
        routes
            .iter()
            .any(|it| arriving.contains(&it.session_ref.session))
    }

    /// Holds the saved state of a session that is moving to this node, until the move is committed to the Raft log.
    ///
    /// # Errors
    /// When too many sessions are arriving, or the request is invalid.
    pub fn take(&self, request: TakeRequest) -> Result<(), Status> {
        self.local_sessions.get().ok_or_else(not_ready_status)?;
        let TakeRequest { jid, id, written } = request;
        let jid = Jid::parse(&jid).map_err(|_| Status::invalid_argument("invalid session JID"))?;
        let id = SessionId(id);
        if self.arriving.insert(&SessionKey { jid, id }, written) {
            Ok(())
        } else {
            Err(Status::resource_exhausted(
                "too many incoming session transfers",
            ))
        }
    }
}

#[tonic::async_trait]
impl Sessions for SessionTransferService {
    async fn give(&self, request: Request<GiveRequest>) -> Result<Response<GiveResponse>, Status> {
        let caller = request.extensions().get::<RpcCallerIdentity>();
        let to = caller
            .ok_or_else(|| Status::unauthenticated("the RPC does not identify the calling node"))?;
        let to = to.run_id;
        Self::give(self, to, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn take(&self, request: Request<TakeRequest>) -> Result<Response<Taken>, Status> {
        Self::take(self, request.into_inner())?;
        Ok(Response::new(Taken {}))
    }

    async fn rebalance(
        &self,
        request: Request<wire::RebalanceRequest>,
    ) -> Result<Response<wire::Rebalancing>, Status> {
        self.rebalancing.apply_request(request.into_inner());
        Ok(Response::new(wire::Rebalancing {}))
    }

    async fn relay(
        &self,
        request: Request<RelayRequest>,
    ) -> Result<Response<RelayResponse>, Status> {
        let RelayRequest { body, service } = request.into_inner();
        let body = if service.is_empty() {
            let over_http = self.http_sessions.get().ok_or_else(not_ready_status)?;
            over_http.answer(body).await
        } else if service == ADMINISTRATION {
            let administration = self.administration.get().ok_or_else(not_ready_status)?;
            administration.answer(body).await
        } else {
            let services = self.services.get().ok_or_else(not_ready_status)?;
            let answer = services.answer_call(&service, body).await;
            answer.ok_or_else(|| Status::unavailable("the service has no answer"))?
        };
        Ok(Response::new(RelayResponse { body }))
    }
}

fn not_ready_status() -> Status {
    Status::unavailable("this node is still starting and cannot host sessions yet")
}

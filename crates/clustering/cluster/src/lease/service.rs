//! The gRPC service for lease renewals and failure inquiries.

use std::io::ErrorKind;
use std::sync::Arc;

use rookery_lifecycle::boot_time;
use rookery_routing::{MemberId, NodeProcessId};
use rookery_wire::leases::leases_server::Leases;
use rookery_wire::leases::{InquireRequest, InquireResponse, RenewRequest, RenewResponse};
use rookery_wire::{RpcCallerIdentity, RpcIdentityInterceptor};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::{Request, Response, Status};

use super::RENEW_INTERVAL;
use super::timeout::FailureTimeout;
use crate::error::ClusterError;
use crate::member::RaftMember;

/// The gRPC service that renews other nodes' leases (their time-limited permission to serve clients), and tells the
/// leader whether this node considers a peer dead.
#[derive(Debug)]
pub(crate) struct NodeLeaseRpcService(pub(crate) Arc<RaftMember>);

// === impl NodeLeaseRpcService ===

impl NodeLeaseRpcService {
    /// Rejects an RPC that is addressed to another member id, such as a former member at this node's address.
    fn check_target<T>(&self, request: &Request<T>) -> Result<(), Status> {
        Ok(RpcIdentityInterceptor::check_target(
            self.0.identity.member,
            request.metadata(),
        )?)
    }

    /// Denies a lease to a node that is too old, and logs that once for each address in a row.
    fn refuse_unsupported_peer(&self, address: String) -> Status {
        let last = self
            .0
            .leases
            .unsupported_peer
            .lock()
            .replace(address.clone());
        let is_new = last.as_ref() != Some(&address);
        let error = ClusterError::UnsupportedPeer { address };
        if is_new {
            tracing::error!("lease refused: {error}");
        }
        // With another code, the caller would report this node as unreachable.
        Status::aborted(error.to_string())
    }
}

#[tonic::async_trait]
impl Leases for NodeLeaseRpcService {
    async fn renew(
        &self,
        request: Request<RenewRequest>,
    ) -> Result<Response<RenewResponse>, Status> {
        self.check_target(&request)?;
        let caller = request.extensions().get::<RpcCallerIdentity>().cloned();
        let caller = caller
            .ok_or_else(|| Status::unauthenticated("the RPC does not identify the calling node"))?;
        let run = NodeProcessId(caller.run_id);
        let request = request.into_inner();
        // Every supported version states its timeout.
        if request.failure_timeout_seconds == 0 {
            return Err(self.refuse_unsupported_peer(caller.address));
        }
        let failure_timeout = FailureTimeout::from_seconds(request.failure_timeout_seconds);
        let unreachable = request.unreachable.into_iter().map(NodeProcessId).collect();
        let member = &self.0;
        if member.leases.own_run.lock().is_none() {
            return Err(Status::unavailable("this node is still starting"));
        }
        let is_over = member.table.members().has_ended(run);
        let mut witness = member.leases.renewals.lock();
        let is_new = !witness.has_renewed(run);
        if is_over || !witness.renew(run, failure_timeout, unreachable, boot_time()) {
            return Err(Status::aborted(
                "lease not renewed: the calling node was declared dead",
            ));
        }
        drop(witness);
        // Record the caller's address. Followers send each other no Raft RPCs, so they learn new addresses only here.
        member.peers.record_address(caller.member, &caller.address);
        if is_new {
            member.leases.new_caller.notify_one();
        }
        let votes = member.votes();
        Ok(Response::new(RenewResponse { votes }))
    }

    async fn inquire(
        &self,
        request: Request<InquireRequest>,
    ) -> Result<Response<InquireResponse>, Status> {
        self.check_target(&request)?;
        let InquireRequest { run, give_up } = request.into_inner();
        let gone = self.0.considers_dead(NodeProcessId(run), give_up).await;
        Ok(Response::new(InquireResponse { gone }))
    }
}

// === impl RaftMember ===

impl RaftMember {
    /// Whether this voter considers a node process dead. If `give_up` is set, it also refuses that process's lease
    /// renewals from now on.
    pub(super) async fn considers_dead(&self, run: NodeProcessId, give_up: bool) -> bool {
        if !self.votes() || self.leases.own_run.lock().is_none() {
            return false;
        }
        let (is_suspect, has_asked) = {
            let mut witness = self.leases.renewals.lock();
            (
                witness.is_suspect(run, boot_time()),
                witness.has_renewed(run),
            )
        };
        let mut refused = false;
        if is_suspect {
            let answers = async { !has_asked && self.responds_to_status(run).await };
            let (is_refused, answers) = tokio::join!(self.refuses_connections(run), answers);
            if answers {
                // The node is alive, but has requested no lease yet because it is still catching up with the Raft log.
                return false;
            }
            refused = is_refused;
        }
        let mut witness = self.leases.renewals.lock();
        if give_up {
            witness.refuse_renewals(run);
        }
        witness.is_dead(run, refused, boot_time())
    }

    /// Whether the last known address of a node process refuses connections, which means that the process has exited.
    async fn refuses_connections(&self, run: NodeProcessId) -> bool {
        // Do not resolve the address through DNS: a stale answer would make a live node look dead.
        let known = self.member_and_address(run);
        let Some(socket) = known.and_then(|(_, at)| self.peers.resolver.last_known(&at)) else {
            return false;
        };
        let connected = timeout(RENEW_INTERVAL, TcpStream::connect(socket)).await;
        matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
    }

    /// Whether the node with the process id `run` responds to a status request.
    async fn responds_to_status(&self, run: NodeProcessId) -> bool {
        let Some((id, address)) = self.member_and_address(run) else {
            return false;
        };
        let status = timeout(RENEW_INTERVAL, self.peers.status(id.0, &address)).await;
        matches!(status, Ok(Some(status)) if status.member == id.0)
    }

    /// Member id and address of the node that a process belongs to.
    fn member_and_address(&self, run: NodeProcessId) -> Option<(MemberId, Arc<str>)> {
        let members = self.table.members();
        let id = members.owner(run)?;
        Some((id, Arc::clone(&members.get(id)?.address)))
    }
}

//! The gRPC services for Raft and for status requests.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, VoteRequest};
use rookery_wire::raft::append_response::Result as Appended;
use rookery_wire::raft::directory_server::Directory as DirectoryService;
use rookery_wire::raft::raft_server::Raft as RaftService;
use rookery_wire::raft::{self as wire};
use rookery_wire::{RpcCallerIdentity, RpcIdentityInterceptor, caller};
use tonic::{Request, Response, Status, Streaming};

use super::appends::{AppendEntriesLimiter, stopped};
use super::incoming::SnapshotReceiver;
use super::message::{self, MissingRaftFieldError};
use super::snapshot_file::SnapshotFileError;
use crate::member::RaftMember;

/// Handles other nodes' gRPC calls for Raft and for this node's status.
#[derive(Clone, Debug)]
pub(crate) struct RaftRpcService {
    pub(crate) member: Arc<RaftMember>,
    pub(crate) appends: AppendEntriesLimiter,
    pub(crate) incoming: SnapshotReceiver,
}

impl RaftRpcService {
    /// Checks that the RPC is addressed to this node's member id, and records the caller's address.
    ///
    /// A node that lost its disk keeps its address but gets a new member id. It must not answer Raft RPCs for the old
    /// id.
    fn check_caller<T>(&self, request: &Request<T>) -> Result<(), Status> {
        RpcIdentityInterceptor::check_target(self.member.identity.member, request.metadata())?;
        if let Some(caller) = request.extensions().get::<RpcCallerIdentity>() {
            self.member
                .peers
                .record_address(caller.member, &caller.address);
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl RaftService for RaftRpcService {
    async fn append(
        &self,
        request: Request<wire::AppendRequest>,
    ) -> Result<Response<wire::AppendResponse>, Status> {
        self.check_caller(&request)?;
        let request = request.into_inner();
        let entries = request.entries.into_iter().map(message::read_entry);
        let rpc = AppendEntriesRequest {
            vote: message::read_vote(request.vote)?,
            prev_log_id: request.previous.map(message::read_log_id),
            entries: entries.collect::<Result<_, _>>()?,
            leader_commit: request.committed.map(message::read_log_id),
        };
        let appended = self.appends.append_entries(&self.member.raft, rpc).await?;
        if !matches!(appended, AppendEntriesResponse::HigherVote(_)) {
            self.member.last_contact.record_leader_message();
        }
        let result = match appended {
            AppendEntriesResponse::Success => Appended::Success(wire::Nothing {}),
            AppendEntriesResponse::PartialSuccess(upto) => {
                Appended::Partial(wire::PartialSuccess {
                    upto: upto.as_ref().map(message::log_id),
                })
            }
            AppendEntriesResponse::Conflict => Appended::Conflict(wire::Nothing {}),
            AppendEntriesResponse::HigherVote(vote) => Appended::HigherVote(message::vote(&vote)),
        };
        let result = Some(result);
        Ok(Response::new(wire::AppendResponse { result }))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        self.check_caller(&request)?;
        let request = request.into_inner();
        let rpc = VoteRequest {
            vote: message::read_vote(request.vote)?,
            last_log_id: request.last.map(message::read_log_id),
        };
        let response = self.member.raft.vote(rpc).await.map_err(stopped)?;
        Ok(Response::new(wire::VoteResponse {
            vote: Some(message::vote(&response.vote)),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(message::log_id),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::SnapshotResponse>, Status> {
        self.check_caller(&request)?;
        let (vote, snapshot) = self.incoming.receive(request.into_inner()).await?;
        let installed = self.member.raft.install_full_snapshot(vote, snapshot);
        let response = installed.await.map_err(stopped)?;
        let vote = Some(message::vote(&response.vote));
        Ok(Response::new(wire::SnapshotResponse { vote }))
    }

    async fn propose(
        &self,
        request: Request<wire::ProposeRequest>,
    ) -> Result<Response<wire::ProposeResponse>, Status> {
        self.check_caller(&request)?;
        let traceparent = caller::traceparent(request.metadata());
        let span = self
            .member
            .tracer
            .continue_trace(traceparent, "raft.commit");
        let command = request.into_inner().command;
        let (index, answer) = self.member.append_as_leader(command).await?;
        drop(span);
        let answer = answer.encode().into();
        Ok(Response::new(wire::ProposeResponse { index, answer }))
    }

    async fn lead(
        &self,
        request: Request<wire::LeadRequest>,
    ) -> Result<Response<wire::Nothing>, Status> {
        let successor = request.into_inner().member;
        let handed_over = self.member.transfer_leadership(successor).await;
        handed_over.map_err(|error| Status::failed_precondition(error.to_string()))?;
        Ok(Response::new(wire::Nothing {}))
    }
}

#[tonic::async_trait]
impl DirectoryService for RaftRpcService {
    async fn status(
        &self,
        request: Request<wire::StatusRequest>,
    ) -> Result<Response<wire::StatusResponse>, Status> {
        let about = request.into_inner().about;
        let status = self.member.status(about);
        let stopped = || Status::unavailable("Raft is not running on this node");
        Ok(Response::new(status.ok_or_else(stopped)?))
    }

    async fn secret(
        &self,
        _: Request<wire::Nothing>,
    ) -> Result<Response<wire::SecretResponse>, Status> {
        let secret = self.member.identity.secret.0.to_vec().into();
        Ok(Response::new(wire::SecretResponse { secret }))
    }
}

impl From<MissingRaftFieldError> for Status {
    fn from(missing: MissingRaftFieldError) -> Self {
        Self::invalid_argument(missing.to_string())
    }
}

impl From<SnapshotFileError> for Status {
    fn from(error: SnapshotFileError) -> Self {
        Self::internal(error.to_string())
    }
}

//! Outgoing Raft RPCs.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use openraft::error::{
    Fatal, NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{AnyError, OptionalSend, Snapshot};
use rookery_telemetry::Histogram;
use rookery_wire::raft::append_response::Result as Appended;
use rookery_wire::raft::snapshot_chunk::Chunk;
use rookery_wire::raft::{self as wire};
use tonic::{Code, Request, Status};

use super::message::{self, MissingRaftFieldError};
use super::snapshot_file::{SnapshotFileError, SnapshotFileReader};
use super::{NodeAddress, RaftTypeConfig, Vote};
use crate::last_contact::LastRaftContact;
use crate::metrics::{ClusterMetrics, SnapshotOperation};
use crate::peers::{PeerChannels, RaftRpcClient};
use crate::rpc_metrics::RpcMethod;

/// Creates Raft clients, which connect on first use.
#[derive(Clone, Debug)]
pub(crate) struct RaftClientFactory {
    peers: PeerChannels,
    last_contact: Arc<LastRaftContact>,
    /// The leader's heartbeat interval.
    heartbeat: Duration,
    /// Duration of snapshot transfers.
    sending: Histogram,
}

/// The Raft client for one member.
#[derive(Debug)]
pub(crate) struct RaftMemberClient {
    network: RaftClientFactory,
    member: u64,
    address: String,
}

// === impl RaftClientFactory ===

impl RaftClientFactory {
    pub(crate) fn new(
        peers: &PeerChannels,
        unresponsive: &Arc<LastRaftContact>,
        heartbeat: Duration,
        metrics: &ClusterMetrics,
    ) -> Self {
        Self {
            peers: peers.clone(),
            last_contact: Arc::clone(unresponsive),
            heartbeat,
            sending: metrics
                .durations
                .snapshots
                .of(SnapshotOperation::Send)
                .clone(),
        }
    }
}

type RaftRpcError<E = RaftError<u64>> = RPCError<u64, NodeAddress, E>;

impl RaftNetworkFactory<RaftTypeConfig> for RaftClientFactory {
    type Network = RaftMemberClient;

    async fn new_client(&mut self, member: u64, address: &NodeAddress) -> RaftMemberClient {
        self.last_contact.track_follower(member);
        RaftMemberClient {
            network: self.clone(),
            member,
            address: address.0.clone(),
        }
    }
}

impl RaftMemberClient {
    fn client(&self) -> RaftRpcClient {
        self.network.peers.raft_client(self.member, &self.address)
    }

    async fn measure<T>(
        &self,
        rpc: RpcMethod,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let calls = &self.network.peers.calls;
        calls.measure(rpc, &self.address, call).await
    }

    /// Sends heartbeats during a snapshot transfer. openraft sends none then, so a voter would start an election and
    /// the transfer would restart.
    async fn send_heartbeats(&self, vote: wire::Vote) -> ! {
        let nothing_new = wire::AppendRequest {
            vote: Some(vote),
            ..wire::AppendRequest::default()
        };
        let RaftClientFactory {
            last_contact: unresponsive,
            heartbeat,
            ..
        } = &self.network;
        loop {
            let mut request = Request::new(nothing_new.clone());
            request.set_timeout(*heartbeat);
            if self.client().append(request).await.is_ok() {
                unresponsive.record_follower_reply(self.member);
            }
            tokio::time::sleep(*heartbeat).await;
        }
    }
}

impl RaftNetwork<RaftTypeConfig> for RaftMemberClient {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RaftRpcError> {
        let message = wire::AppendRequest {
            vote: Some(message::vote(&rpc.vote)),
            previous: rpc.prev_log_id.as_ref().map(message::log_id),
            entries: rpc.entries.iter().map(message::entry).collect(),
            committed: rpc.leader_commit.as_ref().map(message::log_id),
        };
        let mut request = Request::new(message);
        request.set_timeout(option.hard_ttl());
        let mut client = self.client();
        let answer = self
            .measure(RpcMethod::Append, client.append(request))
            .await;
        let response = answer.map_err(failure)?;
        self.network.last_contact.record_follower_reply(self.member);
        let result = response
            .into_inner()
            .result
            .ok_or(MissingRaftFieldError("result"));
        Ok(match result.map_err(invalid_reply)? {
            Appended::Success(_) => AppendEntriesResponse::Success,
            Appended::Partial(partial) => {
                AppendEntriesResponse::PartialSuccess(partial.upto.map(message::read_log_id))
            }
            Appended::Conflict(_) => AppendEntriesResponse::Conflict,
            Appended::HigherVote(vote) => {
                let vote = message::read_vote(Some(vote)).map_err(invalid_reply)?;
                AppendEntriesResponse::HigherVote(vote)
            }
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RaftRpcError> {
        let message = wire::VoteRequest {
            vote: Some(message::vote(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(message::log_id),
        };
        let mut request = Request::new(message);
        request.set_timeout(option.hard_ttl());
        let mut client = self.client();
        let answer = self.measure(RpcMethod::Vote, client.vote(request)).await;
        let response = answer.map_err(failure)?;
        let response = response.into_inner();
        Ok(VoteResponse {
            vote: message::read_vote(response.vote).map_err(invalid_reply)?,
            vote_granted: response.granted,
            last_log_id: response.last.map(message::read_log_id),
        })
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot<RaftTypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<RaftTypeConfig, Fatal<u64>>> {
        let unreadable =
            |error: SnapshotFileError| StreamingError::Unreachable(Unreachable::new(&error));
        let mut reader = SnapshotFileReader::open(&snapshot.snapshot.path).map_err(unreadable)?;
        let mut header = reader.header().map_err(unreadable)?;
        header.vote = Some(message::vote(&vote));
        let first = wire::SnapshotChunk {
            chunk: Some(Chunk::Header(header)),
        };
        let first = futures_util::stream::once(std::future::ready(first));
        let mut client = self
            .network
            .peers
            .dedicated_client(self.member, &self.address);
        let done = ClusterMetrics::time(&self.network.sending);
        let sent = client.install_snapshot(first.chain(frames(reader)));
        let sent = self.measure(RpcMethod::Snapshot, sent);
        tokio::select! {
            closed = cancel => Err(closed.into()),
            never = self.send_heartbeats(message::vote(&vote)) => never,
            response = sent => {
                let response = response.map_err(|status| StreamingError::Network(network(&status)))?;
                done();
                let vote = message::read_vote(response.into_inner().vote);
                let vote = vote.map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
                Ok(SnapshotResponse::new(vote))
            }
        }
    }

    /// Retries about as often as heartbeats are sent. openraft's default of 500 ms is too slow for a restarted node.
    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(Duration::from_millis(100)))
    }
}

/// Streams the frames of a snapshot file. A read error ends the stream without its end marker, and the receiver
/// rejects it.
fn frames(
    reader: SnapshotFileReader,
) -> impl futures_util::Stream<Item = wire::SnapshotChunk> + Send + 'static {
    futures_util::stream::unfold(Some((reader, 0_u64)), async |state| {
        let (mut reader, count) = state?;
        let read = tokio::task::spawn_blocking(move || (reader.frame(), reader));
        let (frame, reader) = read.await.ok()?;
        let (chunk, next) = match frame {
            Ok(Some(frame)) => (Chunk::Frame(frame), Some((reader, count + 1))),
            Ok(None) => (Chunk::End(count), None),
            Err(error) => {
                tracing::error!(%error, "a snapshot of the routing table cannot be read; its transfer fails");
                return None;
            }
        };
        let chunk = Some(chunk);
        Some((wire::SnapshotChunk { chunk }, next))
    })
}

/// Converts a gRPC error to openraft's error type. An unreachable or wrong node becomes `Unreachable`, which openraft
/// retries with backoff; it retries other errors at once.
fn failure(status: Status) -> RaftRpcError {
    match status.code() {
        Code::Unavailable
        | Code::Unauthenticated
        | Code::PermissionDenied
        | Code::FailedPrecondition => {
            RPCError::Unreachable(Unreachable::new(&AnyError::error(status.message())))
        }
        _ => RPCError::Network(network(&status)),
    }
}

fn network(status: &Status) -> NetworkError {
    NetworkError::new(&AnyError::error(status.message()))
}

fn invalid_reply(error: MissingRaftFieldError) -> RaftRpcError {
    RPCError::Network(NetworkError::new(&error))
}

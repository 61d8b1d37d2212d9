//! Channels to other nodes.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt, Stream, StreamExt};
use parking_lot::Mutex;
use rookery_routing::MemberId;
use rookery_telemetry::MetricRegistry;
use rookery_wire::forwarding::Batch;
use rookery_wire::forwarding::forwarding_client::ForwardingClient;
use rookery_wire::leases::leases_client::LeasesClient;
use rookery_wire::raft::directory_client::DirectoryClient;
use rookery_wire::raft::raft_client::RaftClient;
use rookery_wire::raft::{Nothing, ProposeRequest, ProposeResponse, StatusRequest, StatusResponse};
use rookery_wire::sessions::sessions_client::SessionsClient;
use rookery_wire::sessions::{
    GiveRequest, GiveResponse, RebalanceRequest, RelayRequest, TakeRequest,
};
use rookery_wire::{RpcCallerIdentity, RpcIdentityInterceptor};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

use crate::addresses::PeerAddressResolver;
use crate::identity::ClusterSecret;
use crate::metrics::ClusterMetrics;
use crate::peer_api::{PeerAckStream, PeerRpcClient};
use crate::rpc_metrics::{PeerRpcMetrics, RpcMethod};

/// Maximum size of a gRPC message. A Raft request of 64 entries with 256 resource binds each takes a few MiB.
pub(crate) const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Timeout of a session transfer RPC.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(15);

/// Timeout of a relayed HTTP request, which may long-poll for up to a minute.
const RELAY_TIMEOUT: Duration = Duration::from_secs(90);

/// Timeout of one short RPC, such as a Raft proposal. It is needed because a leader that cannot commit never replies.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) type RaftRpcClient = RaftClient<InterceptedService<Channel, RpcIdentityInterceptor>>;

/// One channel to each member, connected when it is needed.
#[derive(Clone, Debug)]
pub(crate) struct PeerChannels {
    caller: RpcCallerIdentity,
    pub(crate) resolver: PeerAddressResolver,
    pub(crate) calls: PeerRpcMetrics,
    /// The channel to each member, with its address.
    channels: Arc<Mutex<HashMap<u64, (String, Channel)>>>,
    /// The address that each member reported for itself when it called this node. It may be newer
    /// than the address in the Raft membership.
    reported_addresses: Arc<Mutex<HashMap<u64, String>>>,
}

/// The outgoing stream of batches. The newtype lets the compiler prove that it is `Send`.
struct OutgoingBatchStream(BoxStream<'static, Batch>);

impl Stream for OutgoingBatchStream {
    type Item = Batch;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Batch>> {
        self.0.poll_next_unpin(context)
    }
}

// === impl PeerChannels ===

impl PeerChannels {
    pub(crate) fn new(
        caller: RpcCallerIdentity,
        resolver: PeerAddressResolver,
        registry: &MetricRegistry,
    ) -> Self {
        Self {
            caller,
            resolver,
            calls: ClusterMetrics::of(registry).peers.calls,
            channels: Arc::default(),
            reported_addresses: Arc::default(),
        }
    }

    /// Returns a copy whose RPCs identify the caller as the registered node process `run_id`.
    pub(crate) fn for_run(&self, run_id: u32) -> Self {
        let mut peers = self.clone();
        peers.caller.run_id = run_id;
        peers
    }

    /// This node's advertised address.
    pub(crate) fn own_address(&self) -> &str {
        &self.caller.address
    }

    /// A client for the sessions service of a member.
    fn sessions(
        &self,
        member: MemberId,
        known: &str,
    ) -> SessionsClient<InterceptedService<Channel, RpcCallerIdentity>> {
        SessionsClient::with_interceptor(self.channel(member.0, known), self.caller.clone())
    }

    /// Returns a gRPC client for lease renewals and failure inquiries to `member`. It shares the Raft connection.
    pub(crate) fn leases(
        &self,
        member: u64,
        known: &str,
    ) -> LeasesClient<InterceptedService<Channel, RpcIdentityInterceptor>> {
        let caller = self.caller.clone();
        LeasesClient::with_interceptor(
            self.channel(member, known),
            RpcIdentityInterceptor { caller, member },
        )
    }

    /// Records the address that a member reported for itself when it called this node. This lets
    /// the leader reach a follower whose address in the Raft membership is outdated.
    pub(crate) fn record_address(&self, member: u64, address: &str) {
        let mut moved = self.reported_addresses.lock();
        if member != 0 && moved.get(&member).is_none_or(|known| known != address) {
            moved.insert(member, address.to_owned());
        }
    }

    /// A member's current address. `known` is its address in the Raft membership.
    pub(crate) fn address(&self, member: u64, known: &str) -> String {
        let moved = self.reported_addresses.lock().get(&member).cloned();
        moved.unwrap_or_else(|| known.to_owned())
    }

    /// A Raft client for a member. Its RPCs name the member id, so a different node at that address rejects them.
    pub(crate) fn raft_client(&self, member: u64, known: &str) -> RaftRpcClient {
        self.client(member, self.channel(member, known))
    }

    /// A Raft client on a separate channel, so that heartbeats do not queue behind a large transfer.
    pub(crate) fn dedicated_client(&self, member: u64, known: &str) -> RaftRpcClient {
        let address = self.address(member, known);
        self.client(member, self.dial(&address))
    }

    fn client(&self, member: u64, channel: Channel) -> RaftRpcClient {
        let caller = self.caller.clone();
        RaftClient::with_interceptor(channel, RpcIdentityInterceptor { caller, member })
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
    }

    /// Requests the status of the node at a member's address.
    pub(crate) async fn status(&self, member: u64, known: &str) -> Option<StatusResponse> {
        self.status_about(member, known, 0).await
    }

    /// Like [`status`](Self::status), and also asks whether the member `about` was removed.
    pub(crate) async fn status_about(
        &self,
        member: u64,
        known: &str,
        about: u64,
    ) -> Option<StatusResponse> {
        let mut client = DirectoryClient::new(self.channel(member, known));
        let mut request = Request::new(StatusRequest { about });
        request.set_timeout(ATTEMPT_TIMEOUT);
        let asked = client.status(request);
        let answer = self.calls.measure(RpcMethod::Status, known, asked).await;
        answer.ok().map(Response::into_inner)
    }

    /// Asks a member for the secret of the cluster.
    pub(crate) async fn secret(&self, member: u64, known: &str) -> Option<ClusterSecret> {
        let mut client = DirectoryClient::new(self.channel(member, known));
        let mut request = Request::new(Nothing {});
        request.set_timeout(ATTEMPT_TIMEOUT);
        let asked = client.secret(request);
        let answer = self
            .calls
            .measure(RpcMethod::Secret, known, asked)
            .await
            .ok()?;
        let secret = answer.into_inner().secret;
        <[u8; 32]>::try_from(&*secret).ok().map(ClusterSecret)
    }

    /// A new channel to the node of this cluster that advertises `address`.
    fn dial(&self, address: &str) -> Channel {
        let resolver = self.resolver.clone();
        let (cluster, wanted) = (self.caller.cluster.clone(), address.to_owned());
        self.resolver.dialer.channel(address, move || {
            let (resolver, cluster, wanted) = (resolver.clone(), cluster.clone(), wanted.clone());
            Box::pin(async move { resolver.locate(&cluster, &wanted).await })
        })
    }

    fn channel(&self, member: u64, known: &str) -> Channel {
        let address = self.address(member, known);
        let mut channels = self.channels.lock();
        match channels.get(&member) {
            Some((to, channel)) if *to == address => channel.clone(),
            _ => {
                let channel = self.dial(&address);
                channels.insert(member, (address, channel.clone()));
                channel
            }
        }
    }

    /// Sends a routing command to `member` as a Raft proposal, and returns its log index and
    /// result.
    pub(crate) async fn propose(
        &self,
        member: u64,
        known: &str,
        command: Bytes,
    ) -> Result<(u64, Bytes), Status> {
        let mut request = Request::new(ProposeRequest { command });
        request.set_timeout(ATTEMPT_TIMEOUT);
        let mut client = self.raft_client(member, known);
        let asked = client.propose(request);
        let response = self.calls.measure(RpcMethod::Propose, known, asked).await?;
        let ProposeResponse { index, answer } = response.into_inner();
        Ok((index, answer))
    }

    /// Forgets the channels and addresses of removed members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.reported_addresses
            .lock()
            .retain(|member, _| is_member(*member));
        let mut channels = self.channels.lock();
        channels.retain(|member, _| is_member(*member));
        self.resolver
            .retain(|address| channels.values().any(|(to, _)| to == address));
    }
}

impl PeerRpcClient for PeerChannels {
    /// Streams message batches to the node at `address`. Uses a connection of its own, so that Raft RPCs never wait
    /// behind forwarded stanzas.
    fn forward(
        &self,
        address: &str,
        messages: BoxStream<'static, Batch>,
    ) -> BoxFuture<'static, Result<PeerAckStream, Status>> {
        let channel = self.dial(address);
        let mut client = ForwardingClient::with_interceptor(channel, self.caller.clone());
        async move {
            let answers = client.forward(OutgoingBatchStream(messages)).await?;
            Ok(answers.into_inner().boxed())
        }
        .boxed()
    }

    fn request_session(
        &self,
        member: MemberId,
        address: &str,
        request: GiveRequest,
    ) -> BoxFuture<'static, Result<GiveResponse, Status>> {
        let mut client = self.sessions(member, address);
        let mut request = Request::new(request);
        request.set_timeout(TRANSFER_TIMEOUT);
        Box::pin(async move { client.give(request).await.map(Response::into_inner) })
    }

    fn send_session(
        &self,
        member: MemberId,
        address: &str,
        request: TakeRequest,
    ) -> BoxFuture<'static, Result<(), Status>> {
        let mut client = self.sessions(member, address);
        let mut request = Request::new(request);
        request.set_timeout(TRANSFER_TIMEOUT);
        Box::pin(async move { client.take(request).await.map(|_| ()) })
    }

    fn rebalance(
        &self,
        member: MemberId,
        address: &str,
        request: RebalanceRequest,
    ) -> BoxFuture<'static, Result<(), Status>> {
        let mut client = self.sessions(member, address);
        let mut request = Request::new(request);
        request.set_timeout(ATTEMPT_TIMEOUT);
        Box::pin(async move { client.rebalance(request).await.map(|_| ()) })
    }

    fn relay(
        &self,
        member: MemberId,
        address: &str,
        request: RelayRequest,
    ) -> BoxFuture<'static, Result<Bytes, Status>> {
        let mut client = self.sessions(member, address);
        let mut request = Request::new(request);
        request.set_timeout(RELAY_TIMEOUT);
        Box::pin(async move {
            let answer = client.relay(request).await?;
            Ok(answer.into_inner().body)
        })
    }
}

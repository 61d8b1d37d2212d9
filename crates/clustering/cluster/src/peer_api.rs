//! The RPCs that forward stanzas and move sessions to other nodes: `forwarding.proto` and `sessions.proto`.

use std::fmt;

use bytes::Bytes;
use futures_util::future::{BoxFuture, ready};
use futures_util::stream::BoxStream;
use rookery_routing::MemberId;
use rookery_wire::forwarding::{Batch, Progress};
use rookery_wire::sessions::{
    GiveRequest, GiveResponse, RebalanceRequest, RelayRequest, TakeRequest,
};
use tonic::Status;

/// A peer's progress reports on the messages that it receives.
pub type PeerAckStream = BoxStream<'static, Result<Progress, Status>>;

/// Client interface to the other nodes.
pub trait PeerRpcClient: Send + Sync + fmt::Debug {
    /// Sends peer messages to the node at this address.
    fn forward(
        &self,
        address: &str,
        messages: BoxStream<'static, Batch>,
    ) -> BoxFuture<'static, Result<PeerAckStream, Status>>;

    /// Asks a member to transfer a session to this node.
    fn request_session(
        &self,
        member: MemberId,
        address: &str,
        request: GiveRequest,
    ) -> BoxFuture<'static, Result<GiveResponse, Status>>;

    /// Sends a saved session to the member that will host it.
    fn send_session(
        &self,
        member: MemberId,
        address: &str,
        request: TakeRequest,
    ) -> BoxFuture<'static, Result<(), Status>>;

    /// Asks a member to move sessions away if it has many more than the others.
    fn rebalance(
        &self,
        _member: MemberId,
        _address: &str,
        _request: RebalanceRequest,
    ) -> BoxFuture<'static, Result<(), Status>> {
        Box::pin(ready(Err(Status::unimplemented(
            "rebalancing is not supported",
        ))))
    }

    /// Forwards a request to a BOSH session or a service on that member.
    fn relay(
        &self,
        _member: MemberId,
        _address: &str,
        _request: RelayRequest,
    ) -> BoxFuture<'static, Result<Bytes, Status>> {
        Box::pin(ready(Err(Status::unimplemented(
            "relayed requests are not supported",
        ))))
    }
}

//! The gRPC server for calls from other nodes.

use std::sync::Arc;

use rookery_lifecycle::TaskScope;
use rookery_wire::SameClusterInterceptor;
use rookery_wire::forwarding::forwarding_server::ForwardingServer;
use rookery_wire::leases::leases_server::LeasesServer;
use rookery_wire::raft::directory_server::DirectoryServer;
use rookery_wire::raft::raft_server::RaftServer;
use rookery_wire::sessions::sessions_server::SessionsServer;
use tokio::net::TcpListener;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::error::ClusterError;
use crate::forwarding::ForwardingService;
use crate::lease;
use crate::member::RaftMember;
use crate::node::ClusterNodeSettings;
use crate::peers::MAX_MESSAGE_BYTES;
use crate::raft::appends::AppendEntriesLimiter;
use crate::raft::incoming::SnapshotReceiver;
use crate::raft::service::RaftRpcService;
use crate::transport::{KEEP_ALIVE, incoming};
use crate::view::SessionTransferService;

/// HTTP/2 flow-control window of one stream.
const STREAM_WINDOW: u32 = 1 << 20;

/// HTTP/2 flow-control window of one connection.
const CONNECTION_WINDOW: u32 = 4 << 20;

/// Builds a server whose keepalives detect crashed peers.
pub(crate) fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
}

/// Builds the forwarding service, restricted to nodes of this cluster.
pub(crate) fn forwarding_server(
    forwarding_service: ForwardingService,
    checking: SameClusterInterceptor,
) -> InterceptedService<ForwardingServer<ForwardingService>, SameClusterInterceptor> {
    let messages =
        ForwardingServer::new(forwarding_service).max_decoding_message_size(MAX_MESSAGE_BYTES);
    InterceptedService::new(messages, checking)
}

/// Starts serving all cluster RPCs.
pub(crate) fn serve(
    member: &Arc<RaftMember>,
    listener: TcpListener,
    settings: &ClusterNodeSettings,
    forwarding_service: ForwardingService,
    sessions_service: SessionTransferService,
    scope: &TaskScope,
) -> Result<(), ClusterError> {
    let service = RaftRpcService {
        member: Arc::clone(member),
        appends: AppendEntriesLimiter::new(scope.clone()),
        incoming: SnapshotReceiver::new(&settings.directory),
    };
    let leases = lease::service::NodeLeaseRpcService(Arc::clone(member));
    let cluster = member.identity.cluster.clone();
    let raft = RaftServer::new(service.clone()).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let sessions =
        SessionsServer::new(sessions_service).max_decoding_message_size(MAX_MESSAGE_BYTES);
    let checking = SameClusterInterceptor { cluster };
    let server = server()
        .add_service(DirectoryServer::new(service))
        .add_service(InterceptedService::new(raft, checking.clone()))
        .add_service(InterceptedService::new(
            LeasesServer::new(leases),
            checking.clone(),
        ))
        .add_service(forwarding_server(forwarding_service, checking.clone()))
        .add_service(InterceptedService::new(sessions, checking));
    let tls = settings.tls.clone();
    let serving = async move {
        let served = if let Some(tls) = tls {
            Box::pin(server.serve_with_incoming(incoming(listener, tls))).await
        } else {
            let sockets = TcpIncoming::from(listener).with_nodelay(Some(true));
            Box::pin(server.serve_with_incoming(sockets)).await
        };
        if let Err(error) = served {
            tracing::error!(%error, "the cluster listener failed; other nodes cannot connect to this node until it is restarted");
        }
    };
    scope
        .spawn("cluster listener", serving)
        .map_err(|_| ClusterError::stopping())
}

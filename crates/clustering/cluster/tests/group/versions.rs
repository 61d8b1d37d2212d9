//! Tests with a peer whose version is too old.

use std::sync::Arc;

use rookery_routing::{ProtocolVersionRange, RoutingCommand, RoutingCommandResult};
use rookery_wire::RpcCallerIdentity;
use rookery_wire::leases::RenewRequest;
use rookery_wire::leases::leases_client::LeasesClient;
use rookery_wire::raft::directory_server::{Directory, DirectoryServer};
use rookery_wire::raft::{Nothing, SecretResponse, StatusRequest, StatusResponse};
use tonic::transport::Endpoint;
use tonic::transport::server::TcpIncoming;
use tonic::{Code, Request, Response, Status};

use crate::running::{new, start};

const UPGRADE_PATH: &str = "upgrade one version at a time";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_of_version_0_0_2_gets_no_lease_and_is_told_the_upgrade_path() {
    let node = new(&[]).await;
    let endpoint = Endpoint::from_shared(format!("http://{}", node.address)).unwrap();
    let caller = RpcCallerIdentity {
        cluster: node.node.cluster().to_owned(),
        member: 1000,
        run_id: 1000,
        address: "127.0.0.1:1".to_owned(),
    };
    let mut client = LeasesClient::with_interceptor(endpoint.connect().await.unwrap(), caller);
    // That version states no failure timeout.
    let refusal = client.renew(RenewRequest::default()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::Aborted);
    assert!(refusal.message().contains(UPGRADE_PATH), "{refusal}");
    node.stop().await;
}

/// A peer that only answers status requests, and names no release.
struct Peer {
    member: u64,
}

#[tonic::async_trait]
impl Directory for Peer {
    async fn status(&self, _: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        Ok(Response::new(StatusResponse {
            member: self.member,
            ..StatusResponse::default()
        }))
    }

    async fn secret(&self, _: Request<Nothing>) -> Result<Response<SecretResponse>, Status> {
        Err(Status::unimplemented("secret"))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_does_not_start_beside_a_peer_of_version_0_2_0() {
    let founder = new(&[]).await;
    let listener = TcpIncoming::bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address: Arc<str> = listener.local_addr().unwrap().to_string().into();
    let versions = ProtocolVersionRange { min: 1, max: 1 };
    let admit = RoutingCommand::Admit {
        admission: 1,
        address: Arc::clone(&address),
        versions,
    };
    let Ok(RoutingCommandResult::Admitted(member)) = founder.node.propose(&admit).await else {
        panic!("not admitted");
    };
    let peer = DirectoryServer::new(Peer { member: member.0 });
    let serving = tonic::transport::Server::builder().serve_with_incoming(peer, listener);
    let serving = async move { serving.await.unwrap() };
    founder.scope.spawn("old peer", serving).unwrap();
    let register = RoutingCommand::Register {
        member,
        nonce: 1,
        address: Arc::clone(&address),
        versions,
    };
    founder.node.propose(&register).await.unwrap();

    let started = start(tempfile::tempdir().unwrap(), &[&founder.address]).await;
    let error = started.err().expect("the node has started").to_string();
    assert!(
        error.contains(&*address) && error.contains(UPGRADE_PATH),
        "{error}"
    );
    founder.stop().await;
}

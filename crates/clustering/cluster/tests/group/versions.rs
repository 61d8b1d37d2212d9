//! Test with a peer whose version is too old.

use rookery_wire::RpcCallerIdentity;
use rookery_wire::leases::RenewRequest;
use rookery_wire::leases::leases_client::LeasesClient;
use tonic::Code;
use tonic::transport::Endpoint;

use crate::running::new;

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
    assert!(
        refusal
            .message()
            .contains("upgrade all nodes to 0.1.0 first"),
        "{refusal}"
    );
    node.stop().await;
}

//! A shared group of a directory's users on three nodes.

use rookery_testkit::{Cluster, Server};
use serde_json::json;

use super::member::Member;
use super::{change, create_sales};
use crate::administration::fixture::{column, run, until};
use crate::directories::fixture::{fast, with_push};
use crate::directories::user_service::UserService;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn pushes_presence_and_revocations_reach_all_nodes_also_after_a_drain() {
    let service = UserService::start(&["alice", "bob", "carol", "dave"]).await;
    let cluster = Cluster::start(3, service.options()).await.unwrap();
    let [first, second, third] = [0, 1, 2].map(|it| &cluster.nodes[it]);
    let dave = with_push(third, "dave", "alerts@localhost/push").await;
    dave.session.log_out().await.unwrap();
    let mut alice = Member::log_in(first, "alice").await;
    let mut bob = Member::log_in(second, "bob").await;
    let mut carol = Member::log_in(third, "carol").await;
    create_sales(first, &["alice", "bob", "carol"]).await;
    for (member, [one, other]) in [
        (&mut alice, ["bob", "carol"]),
        (&mut bob, ["alice", "carol"]),
        (&mut carol, ["alice", "bob"]),
    ] {
        member
            .until_roster(&[&format!("{one} both sales"), &format!("{other} both sales")])
            .await;
        member.until_online(one).await;
        member.until_online(other).await;
    }

    let version = carol.version();
    run(third, "node drain");
    carol.client.closed().await.unwrap();
    alice.until_offline("carol").await;
    let mut carol = Member::log_in(second, "carol").await;
    assert!(carol.is_current(&version).await);
    carol.until_online("alice").await;
    alice.until_online("carol").await;
    change(second, "set_group", "sales", json!({ "label": "Team" })).await;
    alice
        .until_roster(&["bob both Team", "carol both Team"])
        .await;
    bob.until_roster(&["alice both Team", "carol both Team"])
        .await;

    let mut phone = with_push(first, "bob", "alerts@localhost/push").await;
    service.remove("bob");
    bob.client.closed().await.unwrap();
    phone.session.closed().await.unwrap();
    alice.until_offline("bob").await;
    until_revoked(second, "bob", &phone.token).await;
    service.remove("dave");
    until_revoked(first, "dave", &dave.token).await;
    assert!(alice.sees(&mut carol).await);
}

async fn until_revoked(node: &Server, user: &str, token: &str) {
    let list = format!("device list {user}@localhost");
    until(node, &list, |it| {
        !column(&it["devices"], "kind").contains(&&json!("push"))
    })
    .await;
    fast(node, user, token).await.unwrap_err();
}

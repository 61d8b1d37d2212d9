//! Failover: the remaining nodes take over from a node that crashes or freezes and is not restarted.

use std::time::Duration;

use futures_util::future::join_all;
use rookery_testkit::{Client, Cluster, Server, ServerOptions};
use rookery_xml::Element;
use tokio::time::{Instant, sleep};

use crate::resumable_client::ResumableClient;
use crate::support::{account, body, online, options};

/// Time limit for failover after a crash. It is shorter than after a freeze, where the node may still be alive.
const CRASH_FAILOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time limit for failover after a freeze, with a margin for a loaded machine.
const FREEZE_FAILOVER_TIMEOUT: Duration = Duration::from_secs(40);

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Starts three voters, which tolerate the loss of one. The first node is the leader.
async fn three_voters() -> Cluster {
    three_voters_with(options(10, "")).await
}

async fn three_voters_with(options: ServerOptions) -> Cluster {
    let cluster = Cluster::start(3, options).await.unwrap();
    let voters = "rookery_raft_members{role=\"voter\"}";
    for node in &cluster.nodes {
        node.until_metric(voters, 3.0).await.unwrap();
    }
    cluster
}

/// Subscribes `follower` to the presence of `other`.
async fn subscribe(follower: (&mut Client, usize), other: (&mut Client, usize)) {
    let (follower, other) = (
        (follower.0, account(follower.1)),
        (other.0, account(other.1)),
    );
    let ask = format!("<presence to='{}' type='subscribe'/>", other.1);
    follower.0.send(ask).await.unwrap();
    let asks = |it: &Element| it.attribute("type") == Some("subscribe");
    other.0.until(asks).await.unwrap();
    let approve = format!("<presence to='{}' type='subscribed'/>", follower.1);
    other.0.send(approve).await.unwrap();
    let shows = |it: &Element| it.name() == "presence" && is_from(it, &other.1);
    follower.0.until(shows).await.unwrap();
}

fn is_from(stanza: &Element, account: &str) -> bool {
    let from = stanza.attribute("from").unwrap_or_default();
    from.split('/').next() == Some(account)
}

/// Logs the user in on this node, retrying until the login succeeds or the deadline passes.
async fn log_in(node: &Server, user: usize, deadline: Instant) -> Client {
    loop {
        match node.log_in(&format!("user{user}"), "again").await {
            Ok(client) => return client,
            Err(error) if Instant::now() > deadline => panic!("user{user}: {error}"),
            Err(_) => sleep(RETRY_INTERVAL).await,
        }
    }
}

/// Enables stream management acknowledgements (XEP-0198).
async fn enable_acks(client: &mut Client) {
    client
        .send("<enable xmlns='urn:xmpp:sm:3'/>")
        .await
        .unwrap();
    client.until(|it| it.name() == "enabled").await.unwrap();
}

/// Fails on an error stanza. A bounced message is acknowledged too, and would otherwise look lost.
fn assert_no_bounce(stanza: &Element) {
    assert_ne!(stanza.attribute("type"), Some("error"), "{stanza:?}");
}

/// Waits until the server has acknowledged this many stanzas.
async fn acknowledged(client: &mut Client, stanzas: &str, deadline: Instant) {
    loop {
        client.send("<r xmlns='urn:xmpp:sm:3'/>").await.unwrap();
        let is_ack = |it: &Element| {
            assert_no_bounce(it);
            it.name() == "a"
        };
        let answer = client.until(is_ack).await.unwrap();
        if answer.attribute("h") == Some(stanzas) {
            return;
        }
        assert!(Instant::now() < deadline, "{answer:?}, not {stanzas}");
        sleep(RETRY_INTERVAL).await;
    }
}

/// Checks the failover from the node of user 1: all users can log in again in time, and user 2, a subscriber on
/// another node, sees user 1 go offline.
async fn assert_failover(cluster: &Cluster, gone: usize, bob: &mut Client, within: Duration) {
    let begin = Instant::now();
    let deadline = begin + within;
    let others = [1, 2].map(|next| &cluster.nodes[(gone + next) % 3]);
    let clients = (3..10).chain([1]);
    let logins = clients.map(|user| log_in(others[user % 2], user, deadline));
    let bob_is_notified = async {
        // The lost node held the account of user 1 in memory, so another node must take it over to
        // handle this message.
        bob.tell(&account(1), "are you there?").await.unwrap();
        let leaves = |it: &Element| {
            assert_no_bounce(it);
            let from = it.attribute("from") == Some("user1@localhost/here");
            from && it.attribute("type") == Some("unavailable")
        };
        bob.until(leaves).await.unwrap();
        acknowledged(bob, "1", deadline).await;
    };
    let (mut clients, ()) = tokio::join!(join_all(logins), bob_is_notified);
    assert!(begin.elapsed() < within, "{:?}", begin.elapsed());
    let alice = clients.last_mut().unwrap();
    alice.become_available(0).await.unwrap();
    assert_eq!(body(&alice.hear().await.unwrap()), "are you there?");
    bob.tell(&account(1), "good to see you").await.unwrap();
    assert_eq!(body(&alice.hear().await.unwrap()), "good to see you");
    acknowledged(bob, "2", deadline).await;
    // `cluster status` must count only the connected clients' sessions, and none left over from failed logins.
    let sessions = format!("\nsessions  {}\n", clients.len() + 1);
    loop {
        let status = others[0].command(&["cluster", "status"]).unwrap();
        let status = String::from_utf8(status.stdout).unwrap();
        if status.contains(&sessions) && status.contains("  down ") {
            return;
        }
        assert!(Instant::now() < deadline, "{status}");
        sleep(RETRY_INTERVAL).await;
    }
}

/// Kills the node of user 1 permanently, and checks the failover.
async fn kill_and_check(gone: usize) {
    let mut cluster = three_voters().await;
    let mut alice = online(&cluster, gone, 1, "here").await;
    let mut bob = online(&cluster, (gone + 1) % 3, 2, "there").await;
    subscribe((&mut bob, 2), (&mut alice, 1)).await;
    enable_acks(&mut bob).await;
    cluster.nodes[gone].kill().unwrap();
    assert_failover(&cluster, gone, &mut bob, CRASH_FAILOVER_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_cluster_fails_over_when_a_follower_crashes() {
    kill_and_check(2).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_cluster_fails_over_when_the_leader_crashes() {
    kill_and_check(0).await;
}

/// Freezes the node of user 1 until the others have taken over, then lets it continue.
async fn freeze_and_check(mut cluster: Cluster, frozen: usize, within: Duration) {
    let mut alice = online(&cluster, frozen, 1, "here").await;
    let mut bob = online(&cluster, (frozen + 1) % 3, 2, "there").await;
    subscribe((&mut bob, 2), (&mut alice, 1)).await;
    enable_acks(&mut bob).await;
    cluster.nodes[frozen].signal("STOP").unwrap();
    assert_failover(&cluster, frozen, &mut bob, within).await;
    // The frozen node reads this message when it resumes, and must not deliver it.
    alice.tell(&account(2), "what did I miss?").await.unwrap();
    cluster.nodes[frozen].signal("CONT").unwrap();
    alice.closed().await.unwrap();
    // The resumed node exits, so that its supervisor can restart it.
    let status = cluster.nodes[frozen].exited().await.unwrap();
    assert_eq!(status.code(), Some(1));
    bob.tell(&account(2), "the last").await.unwrap();
    assert_eq!(body(&bob.hear().await.unwrap()), "the last");
    cluster.nodes[frozen].restart().await.unwrap();
    log_in(
        &cluster.nodes[frozen],
        3,
        Instant::now() + CRASH_FAILOVER_TIMEOUT,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_frozen_follower_that_was_declared_dead_exits_without_serving() {
    freeze_and_check(three_voters().await, 2, FREEZE_FAILOVER_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_frozen_leader_that_was_declared_dead_exits_without_serving() {
    freeze_and_check(three_voters().await, 0, FREEZE_FAILOVER_TIMEOUT).await;
}

async fn three_voters_with_a_short_timeout() -> Cluster {
    let mut options = options(10, "");
    options.environment.push((
        "ROOKERY_CLUSTER_FAILURE_TIMEOUT_SECONDS".to_owned(),
        "5".to_owned(),
    ));
    three_voters_with(options).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn the_cluster_fails_over_with_a_short_failure_timeout() {
    let cluster = three_voters_with_a_short_timeout().await;
    freeze_and_check(cluster, 2, FREEZE_FAILOVER_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_short_failure_timeout_shortens_the_lease_and_the_failover() {
    // With the default timeout, no node may be declared dead within its lease of 10 s, which it renews twice a second.
    const DEFAULT_LEASE_LEFT: Duration = Duration::from_millis(9500);
    let cluster = three_voters_with_a_short_timeout().await;
    let survivor = &cluster.nodes[0];
    cluster.nodes[2].signal("STOP").unwrap();
    let frozen = Instant::now();
    let dead = "rookery_cluster_nodes_declared_dead_total";
    survivor.until_metric(dead, 1.0).await.unwrap();
    assert!(
        frozen.elapsed() < DEFAULT_LEASE_LEFT,
        "{:?}",
        frozen.elapsed()
    );

    cluster.nodes[1].signal("STOP").unwrap();
    let deadline = Instant::now() + FREEZE_FAILOVER_TIMEOUT;
    while !survivor.log().contains("lease lost") {
        assert!(Instant::now() < deadline, "the lease is never lost");
        sleep(RETRY_INTERVAL).await;
    }
    assert!(survivor.log().contains("no quorum has answered for 4 s"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_resumption_from_a_frozen_node_fails_with_the_failover_and_not_by_timeout() {
    let cluster = three_voters_with_a_short_timeout().await;
    let alice = ResumableClient::start(&cluster, 2, 0).await;
    cluster.nodes[2].signal("STOP").unwrap();
    let mut client = alice.request_resumption(&cluster.nodes[1]).await;
    let answer = client.element().await.unwrap();
    assert_eq!(answer.name(), "failed");
    let timeouts = "rookery_sm_resumptions_total{origin=\"other_node\",result=\"handover_failed\"}";
    assert_eq!(cluster.nodes[1].metric(timeouts).await.unwrap(), Some(0.0));
}

/// The account is hosted on the node that has its oldest session. This test crashes that node.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn sessions_on_other_nodes_survive_a_crash_of_their_home_node() {
    let mut cluster = three_voters().await;
    let _desk = online(&cluster, 2, 1, "desk").await;
    let mut phone = online(&cluster, 0, 1, "phone").await;
    let mut bob = online(&cluster, 1, 2, "there").await;
    enable_acks(&mut bob).await;
    bob.tell(&account(1), "are you there?").await.unwrap();
    assert_eq!(body(&phone.hear().await.unwrap()), "are you there?");
    cluster.nodes[2].kill().unwrap();
    let deadline = Instant::now() + CRASH_FAILOVER_TIMEOUT;
    for number in 0..10 {
        bob.tell(&account(1), &number.to_string()).await.unwrap();
    }
    phone.tell(&account(2), "still here").await.unwrap();
    for number in 0..10 {
        assert_eq!(body(&phone.hear().await.unwrap()), number.to_string());
    }
    assert_eq!(body(&bob.hear().await.unwrap()), "still here");
    acknowledged(&mut bob, "11", deadline).await;
}

/// A bind times out about when the frozen node is declared dead, so each account changes nodes several times just then.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn logins_that_race_with_a_failover_get_their_acknowledged_messages() {
    const USERS: u32 = 60;
    let cluster = three_voters_with(options(USERS as usize + 1, "")).await;
    let users = 1..=USERS as usize;
    let _frozen = join_all(users.clone().map(|user| online(&cluster, 2, user, "here"))).await;
    let mut bob = online(&cluster, 0, 0, "there").await;
    enable_acks(&mut bob).await;
    cluster.nodes[2].signal("STOP").unwrap();
    let deadline = Instant::now() + FREEZE_FAILOVER_TIMEOUT;
    for user in users {
        bob.tell(&account(user), "are you there?").await.unwrap();
    }
    let log_in_later = async |user: u32| {
        sleep(Duration::from_millis(600) * user / USERS).await;
        log_in(&cluster.nodes[user as usize % 2], user as usize, deadline).await
    };
    let clients = join_all((1..=USERS).map(log_in_later)).await;
    acknowledged(&mut bob, &USERS.to_string(), deadline).await;
    for mut client in clients {
        client.become_available(0).await.unwrap();
        let heard = client.hear().await.map(|it| body(&it));
        assert_eq!(
            heard.ok().as_deref(),
            Some("are you there?"),
            "{}",
            client.jid()
        );
    }
}

//! Drains with enough sessions to keep the other nodes busy: every client resumes at its first attempt.

use futures_util::{StreamExt, stream};
use rookery_testkit::Server;
use tokio::time::{Duration, Instant, sleep};

use crate::resumable_client::ResumableClient;
use crate::resumption::DELIVERY_TIMEOUT;
use crate::support::{account, online, start_with};

const SESSIONS: usize = 2000;
const INITIAL: &str = "rookery_drain_sessions{phase=\"initial\"}";
const MOVED: &str = "rookery_drain_sessions_total{outcome=\"moved\"}";
const CLOSED: &str = "rookery_drain_sessions_total{outcome=\"closed\"}";

/// Reads a client's stream, and resumes it on `refuge` when its connection closes, until it has its message there.
async fn follow(mut client: ResumableClient, refuge: &Server) {
    assert!(client.listen(Instant::now() + DELIVERY_TIMEOUT).await);
    client.resume(refuge).await;
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    while client.received.is_empty() && Instant::now() < deadline {
        assert!(!client.listen(Instant::now() + Duration::from_secs(1)).await);
    }
    assert_eq!(client.received, ["hello"]);
}

async fn metric(node: &Server, name: &str) -> f64 {
    node.metric(name).await.unwrap().unwrap_or_default()
}

/// Starts a drain and cancels it. The sessions that have not moved must stay.
async fn cancel_a_drain(node: &Server) {
    node.command(&["node", "drain", "--timeout", "0"]).unwrap();
    let deadline = Instant::now() + DELIVERY_TIMEOUT;
    while metric(node, MOVED).await < 1.0 {
        assert!(Instant::now() < deadline, "{}", node.log());
        sleep(Duration::from_millis(10)).await;
    }
    assert!(node.command(&["node", "undrain"]).unwrap().status.success());
    let serving = "rookery_lifecycle_state{state=\"serving\"}";
    node.until_metric(serving, 1.0).await.unwrap();
    assert!(metric(node, "rookery_sm_streams{mode=\"resumable\"}").await > 0.0);
    assert!(metric(node, CLOSED).await < 1.0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn all_clients_resume_after_a_cancelled_drain_and_a_stop() {
    rlimit::increase_nofile_limit(u64::MAX).unwrap();
    let limits = format!(
        "[limits]\nunauthenticated_per_address = {SESSIONS}\n[shutdown]\ntimeout_seconds = 120"
    );
    let mut cluster = start_with(3, SESSIONS + 1, &limits).await;
    let logins = stream::iter(0..SESSIONS).map(|user| ResumableClient::start(&cluster, 0, user));
    let clients: Vec<_> = logins.buffered(50).collect().await;
    let mut sender = ResumableClient::start(&cluster, 1, SESSIONS).await;

    cancel_a_drain(&cluster.nodes[0]).await;
    cluster.nodes[0].signal("TERM").unwrap();
    let send = async {
        for user in 0..SESSIONS {
            sender.tell(&account(user), "hello").await;
        }
    };
    // A session that has moved without its client is on the other node half of the time, and then moves twice.
    let refuge = |user: usize| &cluster.nodes[1 + user / 2 % 2];
    let clients = stream::iter(clients.into_iter().enumerate());
    let resume = clients.for_each_concurrent(500, |(user, client)| follow(client, refuge(user)));
    tokio::join!(send, resume);
    assert!(cluster.nodes[0].exited().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn a_drain_waits_for_the_store() {
    let mut cluster = start_with(3, 1, "").await;
    let mut client = ResumableClient::start(&cluster, 0, 0).await;
    cluster.store.go_away().unwrap();
    cluster.nodes[0].signal("TERM").unwrap();
    cluster.nodes[0].until_metric(INITIAL, 1.0).await.unwrap();
    assert!(!client.listen(Instant::now() + Duration::from_secs(2)).await);
    cluster.store.come_back().unwrap();
    assert!(client.listen(Instant::now() + DELIVERY_TIMEOUT).await);
    client.resume(&cluster.nodes[1]).await;
    assert!(cluster.nodes[0].exited().await.unwrap().success());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "cluster tier"]
async fn sessions_that_cannot_resume_are_closed_in_batches_and_counted_once() {
    let cluster = start_with(3, 300, "").await;
    let logins = stream::iter(0..300).map(|user| online(&cluster, 0, user, "desk"));
    let mut clients: Vec<_> = logins.buffered(20).collect().await;
    let (node, began) = (&cluster.nodes[0], Instant::now());
    node.command(&["node", "drain", "--timeout", "0"]).unwrap();
    for client in &mut clients {
        let error = client.until(|it| it.name() == "error").await.unwrap();
        assert!(error.children().any(|it| it.name() == "system-shutdown"));
    }
    // Twelve batches have eleven pauses.
    assert!(began.elapsed() >= Duration::from_millis(550));
    // The clients do not close their side, so their sessions outlast the drain's next look for late sessions.
    assert!(node.command(&["node", "drain"]).unwrap().status.success());
    node.until_metric(CLOSED, 300.0).await.unwrap();
    node.until_metric(INITIAL, 300.0).await.unwrap();
}

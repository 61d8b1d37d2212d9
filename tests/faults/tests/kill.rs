//! `kill -9` under load: every confirmed write is present after the restart.

use rookery_testkit::Server;

use crate::workload::{self, ConfirmedLog};

/// How often the server is killed.
const ROUNDS: usize = 8;

#[tokio::test]
async fn confirmed_writes_survive_kill_9() {
    let mut server = Server::start(workload::options()).await.unwrap();
    let confirmed = ConfirmedLog::default();
    for round in 0..ROUNDS {
        // The time of the kill varies with the round and with machine load.
        confirmed.work(&mut server, 5 + round * 37 % 150).await;
        server.restart().await.unwrap();
        confirmed.assert_all_there(&server).await;
    }
    let count = confirmed.count();
    assert!(count > 1000, "only {count} writes");
}

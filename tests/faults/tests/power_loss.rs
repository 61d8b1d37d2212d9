//! Power loss under load: every confirmed write is present after the restart.

use std::fs;
use std::hash::{BuildHasher, RandomState};

use rookery_testkit::{PowerLossWritePolicy, Server, ServerOptions, SimulatedDisk};

use crate::workload::{self, ConfirmedLog};

/// How often power fails.
const ROUNDS: usize = 6;

#[tokio::test]
async fn confirmed_writes_survive_power_loss() {
    let disk = SimulatedDisk::new().unwrap();
    let options = ServerOptions {
        environment: disk.environment(),
        data: Some(disk.seen()),
        ..workload::options()
    };
    let mut server = Server::start(options).await.unwrap();
    let confirmed = ConfirmedLog::default();
    let secret = fs::read(disk.seen().join("secret")).unwrap();
    for round in 0..ROUNDS {
        confirmed.work(&mut server, 5 + round * 37 % 150).await;
        let survivors = match round % 2 {
            0 => PowerLossWritePolicy::None,
            _ => PowerLossWritePolicy::Any {
                seed: RandomState::new().hash_one(round) | 1,
            },
        };
        disk.lose_power(survivors).unwrap();
        assert_eq!(fs::read(disk.seen().join("secret")).unwrap(), secret);
        server.restart().await.unwrap();
        confirmed.assert_all_there(&server).await;
    }
    let count = confirmed.count();
    assert!(count > 500, "only {count} writes");
}

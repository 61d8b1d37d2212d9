//! Model of Raft: one ordered log of commands that all nodes share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_routing::{
    ClusterRoutingTable, MemberId, ProtocolVersionRange, RoutingCommand, RoutingCommandResult,
};
use tokio::sync::Notify;

pub(super) const VERSIONS: ProtocolVersionRange = ProtocolVersionRange { min: 1, max: 1 };

/// The simulated Raft log, with the leader's routing table. Each committed entry is applied to that table at once.
#[derive(Debug, Default)]
pub(super) struct ConsensusLog {
    log: Mutex<Vec<RoutingCommand>>,
    length: WaitableCounter,
    pub(super) table: ClusterRoutingTable,
}

/// Increasing counter that tasks can wait for. It wakes them in arrival order, so that runs are reproducible.
#[derive(Debug, Default)]
pub(super) struct WaitableCounter {
    number: AtomicUsize,
    grown: Notify,
}

// === impl ConsensusLog ===

impl ConsensusLog {
    pub(super) fn admit(&self, node: usize) -> MemberId {
        let (_, answer) = self.add(RoutingCommand::Admit {
            admission: node as u64,
            address: address(node),
            versions: VERSIONS,
        });
        match answer {
            RoutingCommandResult::Admitted(id) => id,
            answer => panic!("{answer:?}"),
        }
    }

    /// Commits an entry. Returns its index and the answer for its proposer.
    pub(super) fn add(&self, command: RoutingCommand) -> (usize, RoutingCommandResult) {
        let mut log = self.log.lock();
        log.push(command.clone());
        let index = log.len();
        let answer = self.table.apply(index as u64, command, &mut Vec::new());
        drop(log);
        self.length.set(index);
        (index, answer)
    }

    /// All entries so far.
    pub(super) fn all(&self) -> Vec<RoutingCommand> {
        self.log.lock().clone()
    }

    /// Waits for the entry at an index.
    pub(super) async fn entry(&self, index: usize) -> RoutingCommand {
        self.length.reaches(index).await;
        self.log.lock()[index - 1].clone()
    }
}

/// Returns the cluster address of a node.
pub(super) fn address(node: usize) -> Arc<str> {
    format!("node-{node}").into()
}

// === impl WaitableCounter ===

impl WaitableCounter {
    pub(super) fn get(&self) -> usize {
        self.number.load(Ordering::SeqCst)
    }

    pub(super) fn set(&self, number: usize) {
        self.number.store(number, Ordering::SeqCst);
        self.grown.notify_waiters();
    }

    pub(super) async fn reaches(&self, number: usize) {
        while self.get() < number {
            self.grown.notified().await;
        }
    }
}

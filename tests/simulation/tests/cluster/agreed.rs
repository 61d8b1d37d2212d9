//! What all nodes agree on: one entry after the other.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use rookery_routing::{Answer, Command, MemberId, Table, VersionRange};
use tokio::sync::Notify;

pub(super) const VERSIONS: VersionRange = VersionRange { min: 1, max: 1 };

/// The log, and the table of whoever leads, which has each entry at once.
#[derive(Debug, Default)]
pub(super) struct Agreed {
    log: Mutex<Vec<Command>>,
    length: Count,
    pub(super) table: Table,
}

/// A number that grows, and that others wait for. It wakes them in the order in which they came, so that a history can be
/// played again.
#[derive(Debug, Default)]
pub(super) struct Count {
    number: AtomicUsize,
    grown: Notify,
}

// === impl Agreed ===

impl Agreed {
    pub(super) fn admit(&self, node: usize) -> MemberId {
        let (_, answer) = self.add(Command::Admit {
            admission: node as u64,
            address: address(node),
            versions: VERSIONS,
        });
        match answer {
            Answer::Admitted(id) => id,
            answer => panic!("{answer:?}"),
        }
    }

    /// Adds an entry: its index, and what its proposer is answered.
    pub(super) fn add(&self, command: Command) -> (usize, Answer) {
        let mut log = self.log.lock();
        log.push(command.clone());
        let index = log.len();
        let answer = self.table.apply(index as u64, command, &mut Vec::new());
        drop(log);
        self.length.set(index);
        (index, answer)
    }

    /// All entries so far.
    pub(super) fn all(&self) -> Vec<Command> {
        self.log.lock().clone()
    }

    /// The entry at an index, when there is one.
    pub(super) async fn entry(&self, index: usize) -> Command {
        self.length.reaches(index).await;
        self.log.lock()[index - 1].clone()
    }
}

/// Where a node is reached.
pub(super) fn address(node: usize) -> Arc<str> {
    format!("node-{node}").into()
}

// === impl Count ===

impl Count {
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

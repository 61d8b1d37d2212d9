//! Raft replication of the routing table, built on openraft.
//!
//! * [`log`]: votes and entries on disk;
//! * [`machine`]: applies committed entries to the table; [`snapshot_file`]: snapshots on disk;
//! * [`network`]: outgoing RPCs; [`service`]: incoming RPCs;
//! * [`appends`]: limits the leader's `AppendEntries` requests; [`incoming`]: receives its snapshots;
//! * [`message`]: openraft's types as protobuf, on the wire and on disk.

pub(crate) mod appends;
pub(crate) mod incoming;
pub(crate) mod log;
pub(crate) mod machine;
pub(crate) mod message;
pub(crate) mod network;
pub(crate) mod service;
pub(crate) mod snapshot_file;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use openraft::{Config, SnapshotPolicy};
use rookery_routing::RoutingCommandResult;
use tokio::sync::OwnedMutexGuard;

openraft::declare_raft_types!(
    /// The type configuration of the cluster's Raft group.
    pub(crate) RaftTypeConfig:
        D = EncodedRoutingCommand,
        R = Option<RoutingCommandResult>,
        NodeId = u64,
        Node = NodeAddress,
        SnapshotData = RaftSnapshotFile,
);

/// A routing table command in encoded form. The proposer encodes it once, and each node decodes it to apply it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncodedRoutingCommand(pub(crate) Bytes);

/// A node's advertised address, as `host:port`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeAddress(pub(crate) String);

/// A snapshot of the routing table on disk, as length-prefixed frames.
#[derive(Debug)]
pub(crate) struct RaftSnapshotFile {
    pub(crate) path: PathBuf,
    /// A lock held while a received snapshot is in use, so that the next incoming snapshot cannot overwrite its file.
    pub(crate) _receive_guard: Option<OwnedMutexGuard<()>>,
}

impl From<PathBuf> for RaftSnapshotFile {
    fn from(path: PathBuf) -> Self {
        Self {
            path,
            _receive_guard: None,
        }
    }
}

pub(crate) type LogId = openraft::LogId<u64>;
pub(crate) type Vote = openraft::Vote<u64>;
pub(crate) type RaftEntry = openraft::Entry<RaftTypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, NodeAddress>;
pub(crate) type StoredMembership = openraft::StoredMembership<u64, NodeAddress>;
pub(crate) type SnapshotMeta = openraft::SnapshotMeta<u64, NodeAddress>;
pub(crate) type StorageError = openraft::StorageError<u64>;
pub(crate) type Raft = openraft::Raft<RaftTypeConfig>;
pub(crate) type RaftMetrics = openraft::RaftMetrics<u64, NodeAddress>;

/// The openraft configuration.
///
/// A log entry holds a whole batch of changes and can be large. openraft's limits count entries, not bytes, so they
/// are set low: few entries per request, frequent snapshots, and early purging.
pub(crate) fn config(heartbeat: Duration) -> Config {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "rookery".to_owned(),
        heartbeat_interval: millis(heartbeat),
        // An election begins after 10 to 12 missed heartbeats. openraft first waits for the
        // leader's lease to expire (`election_timeout_max`, 6 heartbeats), and then for the
        // election timeout (4 to 6 heartbeats).
        election_timeout_min: millis(heartbeat * 4),
        election_timeout_max: millis(heartbeat * 6),
        install_snapshot_timeout: 600_000,
        max_payload_entries: 64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(4096),
        replication_lag_threshold: 8192,
        max_in_snapshot_log_to_keep: 512,
        ..Config::default()
    }
}

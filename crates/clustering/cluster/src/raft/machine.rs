//! The Raft state machine: applies committed entries to the routing table, and takes snapshots.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageIOError,
};
use rookery_routing::snapshot::SnapshotDecoder;
use rookery_routing::{ClusterRoutingTable, RoutingCommand, RoutingCommandResult, RoutingEvent};
use rookery_telemetry::Histogram;
use rookery_wire::raft as wire;
use tokio::sync::mpsc;

use crate::metrics::{ClusterMetrics, SnapshotOperation};

use super::log::RaftLog;
use super::snapshot_file::{self, SnapshotFileError, SnapshotFileReader};
use super::{
    LogId, RaftEntry, RaftSnapshotFile, RaftTypeConfig, SnapshotMeta, StorageError,
    StoredMembership, message,
};

/// The routing events that one applied Raft log entry caused.
#[derive(Debug)]
pub struct AppliedRaftEntry {
    /// The index of the entry.
    pub index: u64,
    /// The routing events that the entry caused, such as a session move or a node going down.
    pub events: Vec<RoutingEvent>,
}

/// The routing table, with its last applied entry and the Raft membership.
#[derive(Debug)]
pub(crate) struct RoutingStateMachine {
    table: Arc<ClusterRoutingTable>,
    directory: PathBuf,
    last: Option<LogId>,
    membership: StoredMembership,
    applied: mpsc::Sender<AppliedRaftEntry>,
    metrics: ClusterMetrics,
}

/// Writes a point-in-time copy of the table to disk.
#[derive(Debug)]
pub(crate) struct RoutingSnapshotBuilder {
    snapshot: Option<rookery_routing::snapshot::RoutingTableSnapshot>,
    header: wire::SnapshotHeader,
    meta: SnapshotMeta,
    directory: PathBuf,
    duration: Histogram,
}

// === impl RoutingStateMachine ===

impl RoutingStateMachine {
    /// Restores the table from the newest snapshot in `directory`.
    pub(crate) fn open(
        table: Arc<ClusterRoutingTable>,
        directory: &Path,
        applied: mpsc::Sender<AppliedRaftEntry>,
        metrics: &ClusterMetrics,
    ) -> Result<Self, SnapshotFileError> {
        let mut machine = Self {
            table,
            directory: directory.to_owned(),
            last: None,
            membership: StoredMembership::default(),
            applied,
            metrics: metrics.clone(),
        };
        if let Some((_, reader)) = snapshot_file::newest(directory)? {
            machine.set_restored_from(restore(&machine.table, reader)?.0);
        }
        Ok(machine)
    }

    /// Checks that the Raft log has not purged entries that the restored snapshot lacks.
    pub(crate) fn check_against_log(
        self,
        log: &RaftLog,
        directory: &Path,
    ) -> Result<Self, SnapshotFileError> {
        if log.purged() > self.last {
            return Err(SnapshotFileError::Missing(directory.display().to_string()));
        }
        Ok(self)
    }

    /// Records that the table was restored from this snapshot.
    fn set_restored_from(&mut self, snapshot: SnapshotMeta) {
        self.last = snapshot.last_log_id;
        self.membership = snapshot.last_membership;
    }

    /// Applies one command. An undecodable command is fatal: skipping it would make the tables diverge.
    async fn command(
        &mut self,
        id: LogId,
        bytes: &Bytes,
    ) -> Result<RoutingCommandResult, StorageError> {
        let command = RoutingCommand::decode(bytes).map_err(|error| {
            tracing::error!(index = id.index, %error, "cannot apply a Raft log entry; Raft stops on this node");
            StorageIOError::apply(id, AnyError::new(&error))
        })?;
        let mut events = Vec::new();
        let answer = self.table.apply(id.index, command, &mut events);
        if !events.is_empty() {
            let index = id.index;
            // Ignore a send error: the event channel is closed only during shutdown.
            drop(self.applied.send(AppliedRaftEntry { index, events }).await);
        }
        Ok(answer)
    }

    fn header(&self) -> wire::SnapshotHeader {
        let index = self.last.map_or(0, |id| id.index);
        wire::SnapshotHeader {
            vote: None,
            last: self.last.as_ref().map(message::log_id),
            membership_id: self.membership.log_id().as_ref().map(message::log_id),
            membership: Some(message::membership(self.membership.membership())),
            id: format!("{index:020}"),
        }
    }
}

/// Restores a table from a snapshot, and returns the skipped events. With millions of sessions this takes seconds.
fn restore(
    table: &ClusterRoutingTable,
    mut reader: SnapshotFileReader,
) -> Result<(SnapshotMeta, Vec<RoutingEvent>), SnapshotFileError> {
    let header = reader.header()?;
    let mut restoring = SnapshotDecoder::new();
    while let Some(frame) = reader.frame()? {
        restoring.frame(&frame)?;
    }
    Ok((meta(header), table.install(restoring)?))
}

/// Converts a snapshot header to openraft's metadata.
pub(crate) fn meta(header: wire::SnapshotHeader) -> SnapshotMeta {
    let group = header.membership.map(message::read_membership);
    let group = group.unwrap_or_default();
    SnapshotMeta {
        last_log_id: header.last.map(message::read_log_id),
        last_membership: StoredMembership::new(
            header.membership_id.map(message::read_log_id),
            group,
        ),
        snapshot_id: header.id,
    }
}

impl RaftStateMachine<RaftTypeConfig> for RoutingStateMachine {
    type SnapshotBuilder = RoutingSnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.last, self.membership.clone()))
    }

    async fn apply<I>(
        &mut self,
        entries: I,
    ) -> Result<Vec<Option<RoutingCommandResult>>, StorageError>
    where
        I: IntoIterator<Item = RaftEntry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let done = ClusterMetrics::time(&self.metrics.durations.applying);
        let mut answers = Vec::new();
        for entry in entries {
            let id = entry.log_id;
            let answer = match entry.payload {
                EntryPayload::Blank => None,
                EntryPayload::Normal(command) => Some(self.command(id, &command.0).await?),
                EntryPayload::Membership(group) => {
                    self.membership = StoredMembership::new(Some(id), group);
                    None
                }
            };
            self.last = Some(id);
            answers.push(answer);
        }
        done();
        Ok(answers)
    }

    async fn get_snapshot_builder(&mut self) -> RoutingSnapshotBuilder {
        let header = self.header();
        RoutingSnapshotBuilder {
            snapshot: Some(self.table.snapshot()),
            meta: meta(header.clone()),
            header,
            directory: self.directory.clone(),
            duration: self
                .metrics
                .durations
                .snapshots
                .of(SnapshotOperation::Build)
                .clone(),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<RaftSnapshotFile>, StorageError> {
        Ok(Box::new(self.directory.join("incoming").into()))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<RaftSnapshotFile>,
    ) -> Result<(), StorageError> {
        let signature = Some(meta.signature());
        let failed = |error: SnapshotFileError| {
            StorageIOError::read_snapshot(signature.clone(), AnyError::new(&error))
        };
        let done = ClusterMetrics::time(
            self.metrics
                .durations
                .snapshots
                .of(SnapshotOperation::Install),
        );
        let (table, directory) = (Arc::clone(&self.table), self.directory.clone());
        let id = meta.snapshot_id.clone();
        let restoring = tokio::task::spawn_blocking(move || {
            let path = snapshot_file::move_into_place(&snapshot.path, &directory, &id)?;
            drop(snapshot);
            restore(&table, SnapshotFileReader::open(&path)?)
        });
        let restored = restoring.await.map_err(|error| {
            StorageIOError::read_snapshot(signature.clone(), AnyError::new(&error))
        })?;
        let (restored, events) = restored.map_err(failed)?;
        self.set_restored_from(restored);
        done();
        let index = self.last.map_or(0, |id| id.index);
        drop(self.applied.send(AppliedRaftEntry { index, events }).await);
        Ok(())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<RaftTypeConfig>>, StorageError> {
        let failed =
            |error: SnapshotFileError| StorageIOError::read_snapshot(None, AnyError::new(&error));
        let newest = snapshot_file::newest(&self.directory).map_err(failed)?;
        let Some((path, mut reader)) = newest else {
            return Ok(None);
        };
        Ok(Some(Snapshot {
            meta: meta(reader.header().map_err(failed)?),
            snapshot: Box::new(path.into()),
        }))
    }
}

impl RaftSnapshotBuilder<RaftTypeConfig> for RoutingSnapshotBuilder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<RaftTypeConfig>, StorageError> {
        let failed =
            |error: SnapshotFileError| StorageIOError::write_snapshot(None, AnyError::new(&error));
        let stopped = || {
            StorageIOError::write_snapshot(
                None,
                AnyError::error("snapshot built twice, or aborted"),
            )
        };
        let snapshot = self.snapshot.take().ok_or_else(stopped)?;
        let done = ClusterMetrics::time(&self.duration);
        let (header, directory) = (self.header.clone(), self.directory.clone());
        let written = tokio::task::spawn_blocking(move || {
            snapshot_file::write(&directory, &header, snapshot.frames())
        });
        let path = written.await.map_err(|_| stopped())?.map_err(failed)?;
        done();
        Ok(Snapshot {
            meta: self.meta.clone(),
            snapshot: Box::new(path.into()),
        })
    }
}

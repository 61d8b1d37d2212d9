//! Receives a snapshot from the leader.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::{Stream, TryStreamExt};
use openraft::Snapshot;
use rookery_wire::raft::SnapshotChunk;
use rookery_wire::raft::snapshot_chunk::Chunk;
use tokio::sync::Mutex;
use tonic::Status;

use super::message::{self, MissingRaftFieldError};
use super::snapshot_file::{self, SnapshotFileError, SnapshotFileWriter};
use super::{RaftSnapshotFile, RaftTypeConfig, Vote, machine};

/// Writes incoming snapshots to disk, one at a time.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotReceiver {
    directory: PathBuf,
    receive_lock: Arc<Mutex<()>>,
}

// === impl SnapshotReceiver ===

impl SnapshotReceiver {
    pub(crate) fn new(directory: &Path) -> Self {
        Self {
            directory: directory.to_owned(),
            receive_lock: Arc::default(),
        }
    }

    /// Writes a snapshot from the leader to disk, and returns it with the leader's Raft vote.
    ///
    /// The next call waits until the returned snapshot is dropped. Otherwise a leader that times out and resends could
    /// overwrite the file while openraft is still installing it.
    pub(crate) async fn receive(
        &self,
        mut chunks: impl Stream<Item = Result<SnapshotChunk, Status>> + Unpin,
    ) -> Result<(Vote, Snapshot<RaftTypeConfig>), Status> {
        let turn = Arc::clone(&self.receive_lock).lock_owned().await;
        let first = chunks.try_next().await?.and_then(|chunk| chunk.chunk);
        let Some(Chunk::Header(header)) = first else {
            return Err(MissingRaftFieldError("header").into());
        };
        let vote = message::read_vote(header.vote)?;
        let path = self.directory.join("incoming");
        let mut writer = SnapshotFileWriter::create(&path)?;
        let meta = machine::meta(header.clone());
        writer.chunk(Chunk::Header(header))?;
        let mut whole = false;
        while let Some(chunk) = chunks.try_next().await? {
            let chunk = chunk.chunk.ok_or(MissingRaftFieldError("piece"))?;
            whole = matches!(chunk, Chunk::End(_));
            writer.chunk(chunk)?;
        }
        if !whole {
            return Err(MissingRaftFieldError("end").into());
        }
        let (directory, id) = (self.directory.clone(), meta.snapshot_id.clone());
        // Give the snapshot file its final name before returning. openraft then purges the log
        // entries that the snapshot covers, and a crash must not lose both the entries and the
        // snapshot.
        let kept = tokio::task::spawn_blocking(move || {
            writer.finish()?;
            let path = snapshot_file::move_into_place(&path, &directory, &id)?;
            Ok::<_, SnapshotFileError>(RaftSnapshotFile {
                path,
                _receive_guard: Some(turn),
            })
        });
        let kept = kept
            .await
            .map_err(|_| Status::internal("cannot write the snapshot"))??;
        let snapshot = Box::new(kept);
        Ok((vote, Snapshot { meta, snapshot }))
    }
}

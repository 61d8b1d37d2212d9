//! Limits concurrent `AppendEntries` requests from the leader.
//!
//! openraft queues them without a bound, and a leader resends any request that is unanswered at the next heartbeat, so
//! a stalled disk would use ever more memory. Only a few requests enter openraft at once; the others wait here until
//! the leader cancels them.

use std::fmt::Display;
use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use rookery_lifecycle::TaskScope;
use tokio::sync::{Semaphore, oneshot};
use tonic::Status;

use super::{Raft, RaftTypeConfig};

/// Maximum number of `AppendEntries` requests passed to openraft at once.
///
/// Two, so that the next request is already queued when a slow disk write finishes. Otherwise
/// openraft could find its election timer expired although the leader is alive.
const MAX_CONCURRENT_APPENDS: usize = 2;

/// Maximum number of the leader's heartbeats passed to openraft at once.
///
/// The limit is high because heartbeats are small, and must keep reaching openraft while it
/// installs a snapshot and answers nothing. Without them, this node would start an election.
const MAX_CONCURRENT_HEARTBEATS: usize = 256;

/// Passes the leader's requests to openraft.
#[derive(Clone, Debug)]
pub(crate) struct AppendEntriesLimiter {
    append_slots: Arc<Semaphore>,
    heartbeat_slots: Arc<Semaphore>,
    scope: TaskScope,
}

// === impl AppendEntriesLimiter ===

impl AppendEntriesLimiter {
    /// Creates a limiter that processes requests on tasks of `scope`.
    pub(crate) fn new(scope: TaskScope) -> Self {
        Self {
            append_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_APPENDS)),
            heartbeat_slots: Arc::new(Semaphore::new(MAX_CONCURRENT_HEARTBEATS)),
            scope,
        }
    }

    /// Processes entries or a heartbeat. It runs to completion even if the leader cancels the call.
    pub(crate) async fn append_entries(
        &self,
        raft: &Raft,
        message: AppendEntriesRequest<RaftTypeConfig>,
    ) -> Result<AppendEntriesResponse<u64>, Status> {
        let is_beat = message.entries.is_empty();
        let turns = if is_beat {
            &self.heartbeat_slots
        } else {
            &self.append_slots
        };
        let turn = Arc::clone(turns).acquire_owned().await;
        let turn = turn.map_err(stopped)?;
        let (raft, (answer, answered)) = (raft.clone(), oneshot::channel());
        let taking = async move {
            let taken = raft.append_entries(message).await;
            drop(turn);
            // Sending fails if the leader has cancelled the call.
            drop(answer.send(taken));
        };
        let spawned = self.scope.spawn("entries of the log", taking);
        spawned.map_err(stopped)?;
        answered.await.map_err(stopped)?.map_err(stopped)
    }
}

/// The gRPC error for RPCs that arrive after openraft has stopped. Only a restart of the node revives it.
pub(crate) fn stopped(error: impl Display) -> Status {
    Status::unavailable(error.to_string())
}

//! Reader threads. Each has its own connection, and a read sees what was committed when it started.

use rookery_storage::StoreError;
use rookery_telemetry::Gauge;
use rusqlite::Connection;
use tokio::sync::oneshot;

use crate::failure::EmbeddedStoreError;
use crate::queue::JobReceiver;

/// A queued read, which sends its own reply.
pub(crate) type SqliteReadJob = Box<dyn FnOnce(&Connection) + Send>;

/// State of a reader thread.
pub(crate) struct SqliteReader {
    pub(crate) connection: Connection,
    /// The queue shared by all readers.
    pub(crate) jobs: JobReceiver<SqliteReadJob>,
    /// Gauge of the read queue's length.
    pub(crate) queue_length: Gauge,
}

/// Wraps `work` as a job, and returns it with the receiver of its result.
pub(crate) fn read<T: Send + 'static>(
    work: impl FnOnce(&Connection) -> Result<T, EmbeddedStoreError> + Send + 'static,
) -> (SqliteReadJob, oneshot::Receiver<Result<T, StoreError>>) {
    let (caller, answer) = oneshot::channel();
    let read = move |connection: &Connection| {
        if caller.is_closed() {
            return;
        }
        let result = work(connection).map_err(|failure| {
            tracing::error!(
                error = %failure,
                "cannot read from the store's SQLite file; the request that needed the data fails"
            );
            failure.to_store_error()
        });
        // The caller may have dropped the receiver.
        drop(caller.send(result));
    };
    (Box::new(read), answer)
}

// === impl SqliteReader ===

impl SqliteReader {
    /// Runs read jobs until the queue is closed and empty.
    pub(crate) fn run(self) {
        while let Some(read) = self.jobs.next() {
            self.queue_length.add(-1);
            read(&self.connection);
        }
    }
}

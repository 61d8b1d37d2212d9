//! Runs each statement in a task of its own, on a pooled connection.
//!
//! A statement that was sent is never cancelled. Its caller may time out, but the statement keeps its connection until
//! the server answers. So commits that wait for an absent standby cannot pile up beyond the size of the pools.

use std::sync::Arc;

use rookery_lifecycle::TaskScope;
use rookery_storage::StoreError;
use rookery_storage::metrics::StoreQueueKind;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::timeout_at;
use tokio_postgres::Row;

use crate::config::PostgresConfig;
use crate::failure::Failure;
use crate::metrics::{PostgresBackendLabel::Postgres, PostgresMetrics};
use crate::pool::ConnectionPool;
use crate::statement::Statement;

/// The connection pools. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Database {
    pub(crate) readers: ConnectionPool,
    pub(crate) writers: ConnectionPool,
    /// One task for each statement in progress.
    pub(crate) statements: TaskScope,
    /// Limits those statements to the setting `queue`.
    pub(crate) places: Arc<Semaphore>,
}

impl Database {
    /// Runs a statement. Dropping the future does not cancel it.
    pub(crate) async fn run(&self, statement: Statement) -> Result<Vec<Row>, StoreError> {
        let (pool, queue) = if statement.is_write() {
            (self.writers.clone(), StoreQueueKind::Writer)
        } else {
            (self.readers.clone(), StoreQueueKind::Readers)
        };
        let queued = self
            .metrics()
            .gauges
            .queue_length
            .of(Postgres, queue)
            .clone();
        let waiting = pool.clone();
        self.detach(&waiting, async move {
            queued.add(1);
            let rows = pool.run(&statement, pool.deadline()).await;
            queued.add(-1);
            rows
        })
        .await
    }

    /// Runs `work`, which uses `pool`, in a task of its own, and waits for its result until the retry timeout.
    pub(crate) async fn detach<T: Send + 'static>(
        &self,
        pool: &ConnectionPool,
        work: impl Future<Output = Result<T, Failure>> + Send + 'static,
    ) -> Result<T, StoreError> {
        let (place, (reply, result)) = (self.take_place().await?, oneshot::channel());
        let task = async move {
            drop(reply.send(work.await));
            drop(place);
        };
        let started = self.statements.spawn("postgres-statement", task);
        started.map_err(|error| StoreError::Rejected(error.to_string()))?;
        pool.wait(result).await
    }

    /// Waits until fewer operations are in progress than the setting `queue` allows.
    pub(crate) async fn take_place(&self) -> Result<OwnedSemaphorePermit, StoreError> {
        let place = Arc::clone(&self.places).acquire_owned();
        let place = timeout_at(self.readers.deadline(), place).await;
        let full = || StoreError::Rejected("too many statements are in progress".to_owned());
        place.ok().and_then(Result::ok).ok_or_else(full)
    }

    pub(crate) fn config(&self) -> &PostgresConfig {
        self.readers.config()
    }

    pub(crate) fn metrics(&self) -> &PostgresMetrics {
        self.readers.metrics()
    }
}

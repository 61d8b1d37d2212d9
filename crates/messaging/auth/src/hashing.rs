//! Bounded pool that hashes passwords outside the threads that serve connections.

use std::sync::Arc;

use rookery_lifecycle::TaskScope;
use rookery_telemetry::Gauge;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// Runs CPU-heavy jobs on the blocking threads of a runtime. Clones are cheap and share the limits.
#[derive(Clone, Debug)]
pub struct PasswordHashingPool {
    runtime: Handle,
    /// Semaphore that limits the running hashing jobs.
    hashers: Arc<Semaphore>,
    /// Semaphore that limits the running and queued hashing jobs together.
    queue_slots: Arc<Semaphore>,
    queue: Gauge,
}

/// Why a hashing job did not run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PasswordHashingError {
    /// The queue is full.
    #[error("the password hashing queue is full; try again later")]
    Busy,
    /// The runtime has stopped, or the job has panicked.
    #[error(
        "password hashing was interrupted: the server is stopping, or the hashing job panicked"
    )]
    Interrupted,
}

/// Guard that counts one waiting password hashing job in the queue length gauge, until the guard is dropped.
struct QueuedHashingJob(Gauge);

// === impl PasswordHashingPool ===

impl PasswordHashingPool {
    /// Creates a pool that runs up to `hashers` jobs at once on the runtime of `scope`, and queues
    /// up to `waiting` more.
    pub(crate) fn new(scope: &TaskScope, hashers: usize, waiting: usize, queue: Gauge) -> Self {
        let hashers = hashers.clamp(1, 1024);
        Self {
            runtime: scope.runtime().clone(),
            hashers: Arc::new(Semaphore::new(hashers)),
            queue_slots: Arc::new(Semaphore::new(hashers.saturating_add(waiting).min(1 << 20))),
            queue,
        }
    }

    /// Runs a job. A job that has started runs to completion even if the future is dropped.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PasswordHashingError> {
        let _place = self
            .queue_slots
            .try_acquire()
            .map_err(|_| PasswordHashingError::Busy)?;
        let queued = QueuedHashingJob::new(&self.queue);
        let hasher = Arc::clone(&self.hashers).acquire_owned().await;
        let hasher = hasher.map_err(|_| PasswordHashingError::Interrupted)?;
        drop(queued);
        let work = move || {
            let _hasher = hasher;
            work()
        };
        self.runtime
            .spawn_blocking(work)
            .await
            .map_err(|_| PasswordHashingError::Interrupted)
    }
}

// === impl QueuedHashingJob ===

impl QueuedHashingJob {
    fn new(gauge: &Gauge) -> Self {
        gauge.add(1);
        Self(gauge.clone())
    }
}

impl Drop for QueuedHashingJob {
    fn drop(&mut self) {
        self.0.add(-1);
    }
}

#[cfg(test)]
mod tests {
    use rookery_telemetry::MetricRegistry;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn full_hashing_queue_returns_busy() {
        let scope = TaskScope::new("test", Handle::current(), 1);
        let gauge = MetricRegistry::new().gauge("login_queue", "test");
        let hashing = PasswordHashingPool::new(&scope, 1, 1, gauge.clone());
        let (go, gone) = oneshot::channel::<()>();
        let mut running = Box::pin(hashing.run(move || drop(gone.blocking_recv())));
        let mut waiting = Box::pin(hashing.run(|| 2));
        // Poll each future once, so that the first job starts and the second is queued.
        tokio::select! { biased; _ = &mut running => (), () = std::future::ready(()) => () }
        tokio::select! { biased; _ = &mut waiting => (), () = std::future::ready(()) => () }
        assert_eq!(gauge.get(), 1);
        assert_eq!(hashing.run(|| 3).await, Err(PasswordHashingError::Busy));
        go.send(()).unwrap();
        assert_eq!(running.await, Ok(()));
        assert_eq!(waiting.await, Ok(2));
        assert_eq!(gauge.get(), 0);
    }
}

//! Task scopes: groups of named async tasks that are limited in number, and are cancelled and awaited together.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// Why a task was not started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TaskSpawnError {
    /// The task scope was closed, usually for shutdown.
    #[error("cannot start a background task: its task scope is closed")]
    Ended,
    /// The scope has reached its task limit.
    #[error("cannot start a background task: too many tasks of its kind are already running")]
    Full,
}

/// A bounded group of async tasks that are cancelled and awaited together. Cheap to clone; clones share the group.
#[derive(Clone, Debug)]
pub struct TaskScope {
    name: &'static str,
    limit: usize,
    running: Arc<AtomicUsize>,
    runtime: Handle,
    tasks: TaskTracker,
    cancelled: CancellationToken,
}

// === impl TaskScope ===

impl TaskScope {
    /// A scope whose tasks run on `runtime`, at most `limit` at once.
    pub fn new(name: &'static str, runtime: Handle, limit: usize) -> Self {
        Self {
            name,
            limit,
            running: Arc::default(),
            runtime,
            tasks: TaskTracker::new(),
            cancelled: CancellationToken::new(),
        }
    }

    /// Returns a handle to the same scope that spawns its tasks on `runtime`.
    ///
    /// Use it to run a task on the thread that consumes its result, which avoids waking another thread.
    #[must_use]
    pub fn on(&self, runtime: Handle) -> Self {
        Self {
            runtime,
            // Use a child cancellation token, so that tasks on different threads do not contend for
            // the lock of a single token.
            cancelled: self.cancelled.child_token(),
            ..self.clone()
        }
    }

    /// Starts a task. When the scope ends, the task is dropped at its next await.
    pub fn spawn(
        &self,
        task: &'static str,
        future: impl Future<Output = ()> + Send + 'static,
    ) -> Result<(), TaskSpawnError> {
        // Box the future to save memory. Otherwise each wrapper future would hold one or two inline
        // copies of it.
        let task = self.track(task, Box::pin(future))?;
        drop(self.tasks.spawn_on(task, &self.runtime));
        Ok(())
    }

    /// Starts a task on the current actor's thread. Use it for tasks that mostly wait for other threads.
    ///
    /// When many such tasks complete at once, the actor's thread is woken only once.
    ///
    /// # Panics
    /// When the current thread runs no actors.
    pub fn spawn_here(
        &self,
        task: &'static str,
        future: impl Future<Output = ()> + 'static,
    ) -> Result<(), TaskSpawnError> {
        let task = self.track(task, Box::pin(future))?;
        drop(self.tasks.spawn_local(task));
        Ok(())
    }

    /// Wraps a future so that it counts towards the scope's task limit, and is cancelled when the scope closes.
    fn track<F: Future<Output = ()> + Unpin>(
        &self,
        task: &'static str,
        future: F,
    ) -> Result<impl Future<Output = ()> + use<F>, TaskSpawnError> {
        if self.cancelled.is_cancelled() {
            return Err(TaskSpawnError::Ended);
        }
        let slot = RunningTaskGuard::take(&self.running, self.limit).ok_or(TaskSpawnError::Full)?;
        let cancelled = self.cancelled.clone();
        let scope = self.name;
        Ok(async move {
            let _slot = slot;
            if cancelled.run_until_cancelled(future).await.is_none() {
                tracing::debug!(scope, task, "task cancelled: its scope was closed");
            }
        })
    }

    /// How many tasks run now.
    pub fn running(&self) -> usize {
        self.running.load(Ordering::Relaxed)
    }

    /// The runtime that the tasks run on.
    pub fn runtime(&self) -> &Handle {
        &self.runtime
    }

    /// Completes when the scope cancels its tasks. A task can await this to clean up before it
    /// exits.
    pub async fn ended(&self) {
        self.cancelled.cancelled().await;
    }

    /// Waits up to `grace` for the tasks to finish by themselves, then cancels the remaining ones.
    pub async fn close(&self, grace: Duration) {
        self.tasks.close();
        if tokio::time::timeout(grace, self.tasks.wait())
            .await
            .is_err()
        {
            tracing::info!(
                scope = self.name,
                running = self.running(),
                "background tasks did not finish in time at shutdown; cancelling them"
            );
        }
        self.cancel().await;
    }

    /// Cancels all tasks, and waits until they are dropped. Use it for tasks that never finish by themselves.
    pub async fn cancel(&self) {
        self.tasks.close();
        self.cancelled.cancel();
        self.tasks.wait().await;
    }
}

/// Counts one running task towards its scope's limit, until dropped.
struct RunningTaskGuard(Arc<AtomicUsize>);

impl RunningTaskGuard {
    fn take(running: &Arc<AtomicUsize>, limit: usize) -> Option<Self> {
        if running.fetch_add(1, Ordering::Relaxed) >= limit {
            running.fetch_sub(1, Ordering::Relaxed);
            return None;
        }
        Some(Self(Arc::clone(running)))
    }
}

impl Drop for RunningTaskGuard {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn full_or_closed_scope_rejects_tasks_with_distinct_errors() {
        let scope = TaskScope::new("test", Handle::current(), 1);
        scope.spawn("first", std::future::pending()).unwrap();
        assert_eq!(scope.spawn("second", async {}), Err(TaskSpawnError::Full));
        scope.close(Duration::ZERO).await;
        assert_eq!(scope.spawn("third", async {}), Err(TaskSpawnError::Ended));
        assert_eq!(scope.running(), 0);
    }

    #[tokio::test]
    async fn a_scope_owns_its_tasks_on_every_runtime() {
        let other = tokio::runtime::Builder::new_multi_thread().build().unwrap();
        let scope = TaskScope::new("test", Handle::current(), 1);
        let there = scope.on(other.handle().clone());
        there.spawn("first", std::future::pending()).unwrap();
        assert_eq!(scope.spawn("second", async {}), Err(TaskSpawnError::Full));
        scope.close(Duration::ZERO).await;
        assert_eq!(there.spawn("third", async {}), Err(TaskSpawnError::Ended));
        assert_eq!(there.running(), 0);
        other.shutdown_background();
    }
}

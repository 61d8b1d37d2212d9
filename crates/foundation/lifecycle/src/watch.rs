//! Polls files that may change while the server runs.

use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::drain::DrainSignal;
use crate::scope::{TaskScope, TaskSpawnError};

/// How often watched files are checked. Comparing their contents detects every kind of change: writes in place,
/// renames, and the swap of a Kubernetes volume's `..data` link.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// Starts a task that periodically calls `look` to check files for changes. `look` may block.
///
/// The task stops when the node starts to drain or the scope ends.
pub fn watch_files(
    task: &'static str,
    scope: &TaskScope,
    mut drain: DrainSignal,
    look: impl Fn() + Clone + Send + 'static,
) -> Result<(), TaskSpawnError> {
    scope.spawn(task, async move {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !drain.is_draining() {
            tokio::select! {
                () = drain.draining() => break,
                _ = ticks.tick() => {}
            }
            if let Err(error) = tokio::task::spawn_blocking(look.clone()).await {
                tracing::error!(task, %error, "cannot check configuration, certificate or block list files for changes; retrying shortly");
            }
        }
    })
}

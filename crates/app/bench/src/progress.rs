//! The progress line of a running benchmark.

use std::io::{self, IsTerminal as _, Write as _};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, MissedTickBehavior, interval};

/// A live count of completed operations.
#[derive(Clone, Debug, Default)]
pub(crate) struct BenchProgress {
    done: Arc<AtomicU64>,
}

// === impl BenchProgress ===

impl BenchProgress {
    pub(crate) fn count(&self, done: u64) {
        self.done.fetch_add(done, Ordering::Relaxed);
    }

    /// Runs `work`. If standard error is a terminal, updates a progress line there every second.
    pub(crate) async fn show<T>(&self, what: &str, work: impl Future<Output = T>) -> T {
        if !io::stderr().is_terminal() {
            return work.await;
        }
        let begun = Instant::now();
        let mut last = 0;
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut work = std::pin::pin!(work);
        loop {
            tokio::select! {
                result = &mut work => {
                    write!(io::stderr(), "\r\x1b[K").unwrap_or_default();
                    return result;
                }
                _ = ticks.tick() => {
                    let done = self.done.load(Ordering::Relaxed);
                    let seconds = begun.elapsed().as_secs();
                    // A failure to write to standard error cannot be reported anywhere.
                    write!(io::stderr(), "\r{what}: {seconds} s, {done} in all, {} in the last second\x1b[K", done - last)
                        .unwrap_or_default();
                    last = done;
                }
            }
        }
    }
}

//! Thread heartbeats, which detect blocked threads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A thread without a heartbeat for this long counts as blocked.
const BLOCKED_AFTER: Duration = Duration::from_secs(15);

/// Time of each thread's last heartbeat. Cheap to clone.
#[derive(Clone, Debug)]
pub struct ThreadHeartbeats {
    started: Instant,
    // Milliseconds from the start to the last beat of each thread.
    threads: Arc<[(String, AtomicU64)]>,
}

// === impl ThreadHeartbeats ===

impl ThreadHeartbeats {
    /// Tracks these threads, each with a first heartbeat at `now`.
    pub fn new(threads: impl IntoIterator<Item = String>, now: Instant) -> Self {
        let threads = threads.into_iter().map(|name| (name, AtomicU64::new(0)));
        Self {
            started: now,
            threads: threads.collect(),
        }
    }

    /// Records a heartbeat of the thread with this index.
    pub fn beat(&self, thread: usize, now: Instant) {
        if let Some((_, last)) = self.threads.get(thread) {
            last.store(self.millis(now), Ordering::Relaxed);
        }
    }

    /// The threads without a heartbeat in the last 15 seconds.
    pub fn blocked_threads(&self, now: Instant) -> Vec<&str> {
        let (now, late) = (
            self.millis(now),
            u64::try_from(BLOCKED_AFTER.as_millis()).unwrap_or(u64::MAX),
        );
        let is_late = |last: &AtomicU64| now.saturating_sub(last.load(Ordering::Relaxed)) > late;
        let threads = self.threads.iter().filter(|(_, last)| is_late(last));
        threads.map(|(name, _)| name.as_str()).collect()
    }

    fn millis(&self, now: Instant) -> u64 {
        u64::try_from(now.duration_since(self.started).as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn thread_without_a_heartbeat_is_reported_after_15_seconds() {
        let threads = ["arbiter-0".to_owned(), "arbiter-1".to_owned()];
        let heartbeats = ThreadHeartbeats::new(threads, Instant::now());
        tokio::time::advance(BLOCKED_AFTER).await;
        assert!(heartbeats.blocked_threads(Instant::now()).is_empty());
        heartbeats.beat(1, Instant::now());
        tokio::time::advance(Duration::from_millis(1)).await;
        assert_eq!(heartbeats.blocked_threads(Instant::now()), ["arbiter-0"]);
    }
}

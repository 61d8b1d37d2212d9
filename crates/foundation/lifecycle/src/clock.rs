//! The server's clock: monotonic time for deadlines, and wall-clock time for timestamps.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::time::Instant;

/// Interval between checks for a jump of the system clock, in milliseconds. A check runs only when the time is read.
const CHECK_INTERVAL_MS: u64 = 5000;
/// If the system clock shifts by at least this many milliseconds, the server's timestamps adopt the new time.
const JUMP_THRESHOLD_MS: u64 = 100;

/// The source of monotonic and wall time, shared by all clones. Monotonic time is tokio's, so tests can pause it.
#[derive(Clone)]
pub struct Clock {
    inner: Arc<ClockState>,
}

/// A function that returns the Unix time at which the `Clock` was created, computed as the current system time minus
/// the time elapsed since then. A change in its result reveals a jump of the system clock.
type WallTimeSource = Box<dyn Fn() -> Duration + Send + Sync>;

struct ClockState {
    started: Instant,
    source: WallTimeSource,
    /// The Unix time at which this clock was created, in milliseconds. Adjusted when the system
    /// clock jumps.
    epoch: AtomicU64,
    /// Time of the next check of the system clock, in milliseconds after `started`.
    next_check: AtomicU64,
    jumps: AtomicU64,
}

// === impl Clock ===

impl Clock {
    /// Creates a clock that follows the system clock.
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place that reads the machine's clocks"
    )]
    pub fn system() -> Self {
        // Use `std`'s `Instant`, not tokio's: tests can pause tokio's clock, and `started` must
        // keep pace with the system time.
        let started = std::time::Instant::now();
        Self::with_source(move || {
            let now = SystemTime::now().duration_since(UNIX_EPOCH);
            now.unwrap_or_default().saturating_sub(started.elapsed())
        })
    }

    /// A clock with a custom wall-time source, for tests.
    ///
    /// `source` returns the Unix time at which this clock was created, according to the current wall clock. If the
    /// wall clock is set an hour ahead, it returns an hour more.
    pub fn with_source(source: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        let epoch = millis(source());
        Self {
            inner: Arc::new(ClockState {
                started: Instant::now(),
                source: Box::new(source),
                epoch: AtomicU64::new(epoch),
                next_check: AtomicU64::new(CHECK_INTERVAL_MS),
                jumps: AtomicU64::new(0),
            }),
        }
    }

    /// Monotonic time, for deadlines and durations. It stands still while the machine is suspended.
    #[expect(
        clippy::unused_self,
        reason = "a part that has no clock must not read the time"
    )]
    pub fn now(&self) -> Instant {
        Instant::now()
    }

    /// Wall time in milliseconds since the Unix epoch, for user-visible timestamps.
    ///
    /// The value advances with monotonic time, and catches up within seconds after the system clock was set or the
    /// machine was suspended. So it can jump forwards and backwards: use [`Self::now`] for durations.
    pub fn unix_millis(&self) -> u64 {
        let elapsed = millis(self.inner.started.elapsed());
        if elapsed >= self.inner.next_check.load(Relaxed) {
            self.inner.check_for_jump(elapsed);
        }
        self.inner.epoch.load(Relaxed).saturating_add(elapsed)
    }

    /// Wall time in seconds since the Unix epoch, for gauges.
    pub fn unix_seconds(&self) -> i64 {
        i64::try_from(self.unix_millis() / 1000).unwrap_or(i64::MAX)
    }

    /// Number of system clock jumps detected so far.
    pub fn jumps(&self) -> u64 {
        self.inner.jumps.load(Relaxed)
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock")
            .field("unix_millis", &self.unix_millis())
            .finish()
    }
}

// === impl ClockState ===

impl ClockState {
    /// Compares with the system clock, and adopts its time if it has jumped.
    #[cold]
    fn check_for_jump(&self, elapsed: u64) {
        self.next_check
            .store(elapsed.saturating_add(CHECK_INTERVAL_MS), Relaxed);
        let before = self.epoch.load(Relaxed);
        let now = millis((self.source)());
        // Confirm the jump with a second reading. A thread that is preempted between reading the system clock and the
        // monotonic clock sees a false jump, but will not see the same one twice.
        let again = millis((self.source)());
        if now.abs_diff(before) < JUMP_THRESHOLD_MS || now.abs_diff(again) >= JUMP_THRESHOLD_MS {
            return;
        }
        // If several threads see the jump, only one counts it.
        let followed = self.epoch.compare_exchange(before, now, Relaxed, Relaxed);
        if followed.is_ok() {
            self.jumps.fetch_add(1, Relaxed);
            let milliseconds = i128::from(now) - i128::from(before);
            tracing::warn!(
                milliseconds,
                "the system clock has jumped; timestamps follow the new time"
            );
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_700_000_000_000;

    /// Creates a test clock, and a handle with which the test makes the system time jump.
    fn clock() -> (Clock, Arc<AtomicU64>) {
        let wall = Arc::new(AtomicU64::new(START));
        let source = Arc::clone(&wall);
        let clock = Clock::with_source(move || Duration::from_millis(source.load(Relaxed)));
        (clock, wall)
    }

    async fn pass(milliseconds: u64) {
        tokio::time::advance(Duration::from_millis(milliseconds)).await;
    }

    #[tokio::test(start_paused = true)]
    async fn wall_time_advances_with_the_test_clock() {
        let clock = Clock::system();
        let before = clock.unix_millis();
        pass(60_000).await;
        assert_eq!(clock.unix_millis() - before, 60_000);
        assert_eq!(clock.jumps(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn wall_clock_jumps_are_followed_within_seconds_and_counted() {
        let (clock, wall) = clock();
        let other = clock.clone();
        let hour = 60 * 60 * 1000;
        for (count, now) in (1..).zip([START + hour, START, START - hour]) {
            wall.store(now, Relaxed);
            pass(CHECK_INTERVAL_MS).await;
            assert_eq!(clock.unix_millis(), now + count * CHECK_INTERVAL_MS);
            assert_eq!(other.unix_millis(), now + count * CHECK_INTERVAL_MS);
            assert_eq!(clock.jumps(), count);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn first_read_after_a_long_pause_reflects_a_jump() {
        let (clock, wall) = clock();
        pass(1_000_000).await;
        wall.store(START + 5000, Relaxed);
        assert_eq!(clock.unix_millis(), START + 1_005_000);
    }

    #[tokio::test(start_paused = true)]
    async fn drift_below_the_jump_threshold_is_ignored() {
        let (clock, wall) = clock();
        wall.store(START + JUMP_THRESHOLD_MS - 1, Relaxed);
        pass(CHECK_INTERVAL_MS).await;
        assert_eq!(
            (clock.unix_millis(), clock.jumps()),
            (START + CHECK_INTERVAL_MS, 0)
        );
    }

    #[tokio::test(start_paused = true)]
    async fn single_delayed_wall_clock_reading_is_not_a_jump() {
        let readings = AtomicU64::new(0);
        let clock = Clock::with_source(move || {
            let late = readings.fetch_add(1, Relaxed) == 1;
            Duration::from_millis(if late {
                START - JUMP_THRESHOLD_MS
            } else {
                START
            })
        });
        pass(CHECK_INTERVAL_MS).await;
        assert_eq!(
            (clock.unix_millis(), clock.jumps()),
            (START + CHECK_INTERVAL_MS, 0)
        );
    }
}

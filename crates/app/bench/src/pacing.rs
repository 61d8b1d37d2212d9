//! Decides when a sender sends: in a closed loop (`--in-flight`) or an open loop (`--rate`).

use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use crate::harness::MeasurementWindow;
use crate::latency::LatencyHistogram;

/// Sending delay that is attributed to the timer, whose resolution is 1 ms. A message that is sent later than this has
/// its latency measured from its scheduled send time instead of the actual one.
const TIMER_TOLERANCE: Duration = Duration::from_millis(2);

/// How the senders of a scenario pace their operations.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pacing {
    /// Each sender keeps this many operations in flight.
    Closed(u32),
    /// All senders together start this many operations per second.
    Open(u32),
}

/// The schedule of one sender.
#[derive(Debug)]
pub(crate) struct Pacer {
    schedule: Schedule,
    window: MeasurementWindow,
    /// Operations due before this time waited for the server, and not for the generator.
    blocked_until: Option<Instant>,
    /// How far the generator fell behind the schedule.
    pub(crate) late: LatencyHistogram,
}

#[derive(Clone, Copy, Debug)]
enum Schedule {
    Closed { limit: u64 },
    Open { due: Instant, period: Duration },
}

// === impl Pacing ===

impl Pacing {
    pub(crate) fn new(in_flight: u32, rate: Option<u32>) -> Self {
        rate.map_or(Self::Closed(in_flight), Self::Open)
    }

    /// Creates the schedule of one of `senders`. An open loop spreads the senders evenly over time.
    pub(crate) fn pacer(self, window: MeasurementWindow, sender: u32, senders: u32) -> Pacer {
        let schedule = match self {
            Self::Closed(limit) => Schedule::Closed {
                limit: limit.into(),
            },
            Self::Open(rate) => Schedule::Open {
                due: window.warm_up_from + Duration::from_secs(sender.into()) / rate,
                period: Duration::from_secs(senders.into()) / rate,
            },
        };
        Pacer {
            schedule,
            window,
            blocked_until: None,
            late: LatencyHistogram::new(),
        }
    }
}

impl fmt::Display for Pacing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed(in_flight) => write!(f, "closed loop, {in_flight} in flight"),
            Self::Open(rate) => write!(f, "open loop, {rate}/s"),
        }
    }
}

// === impl Pacer ===

impl Pacer {
    /// Takes the next operation if one is due, and returns the time from which its latency counts.
    pub(crate) fn take(&mut self, now: Instant, in_flight: u64) -> Option<Instant> {
        if self.is_finished(now) {
            return None;
        }
        match &mut self.schedule {
            Schedule::Closed { limit } => (in_flight < *limit).then_some(now),
            Schedule::Open { due, period } => {
                let scheduled = *due;
                let late = now.checked_duration_since(scheduled)?;
                *due += *period;
                if self.window.contains(now)
                    && self.blocked_until.is_none_or(|until| until < scheduled)
                {
                    self.late.record(late);
                }
                Some(if late > TIMER_TOLERANCE {
                    scheduled
                } else {
                    now
                })
            }
        }
    }

    /// The time from the first to the last of this many operations; zero in a closed loop.
    pub(crate) fn time_for(&self, operations: u64) -> Duration {
        let gaps = u32::try_from(operations.saturating_sub(1)).unwrap_or(u32::MAX);
        match self.schedule {
            Schedule::Closed { .. } => Duration::ZERO,
            Schedule::Open { period, .. } => period.saturating_mul(gaps),
        }
    }

    /// Records that the sender had to wait for the server until `now`.
    pub(crate) fn unblock(&mut self, now: Instant) {
        self.blocked_until = Some(now);
    }

    /// Whether the sender has started its last operation.
    pub(crate) fn is_finished(&self, now: Instant) -> bool {
        match self.schedule {
            Schedule::Closed { .. } => now >= self.window.until,
            Schedule::Open { due, .. } => due >= self.window.until,
        }
    }

    /// When the sender must wake up even if nothing arrives.
    pub(crate) fn wake_at(&self, now: Instant) -> Instant {
        match self.schedule {
            Schedule::Open { due, .. } if due < self.window.until => due,
            _ => self.window.wake_at(now),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closed_loop_sends_up_to_its_limit_until_the_window_ends() {
        let window = MeasurementWindow::one_second();
        let mut pacer = Pacing::Closed(2).pacer(window, 0, 1);
        assert_eq!(pacer.take(window.from, 1), Some(window.from));
        assert_eq!(pacer.take(window.from, 2), None);
        assert_eq!(pacer.take(window.until, 0), None);
    }

    #[test]
    fn late_open_loop_sends_its_whole_share_with_the_scheduled_times() {
        let window = MeasurementWindow::one_second();
        let mut pacer = Pacing::Open(4).pacer(window, 1, 2);
        assert_eq!(pacer.take(window.from, 0), None);
        let times = std::iter::from_fn(|| pacer.take(window.deadline, 99));
        let times: Vec<_> = times.map(|at| (at - window.from).as_millis()).collect();
        assert_eq!(times, [250, 750]);
    }
}

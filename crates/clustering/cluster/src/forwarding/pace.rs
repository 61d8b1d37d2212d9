//! Send pacing, which lets messages accumulate into batches.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Pause after a send. Timers round up to a whole millisecond, so it may last twice as long.
const SEND_PAUSE: Duration = Duration::from_millis(1);

/// Traffic is heavy if the average interval between sends is shorter than this.
const HEAVY_INTERVAL: Duration = Duration::from_millis(5);

/// Sends in quick succession that still count as light traffic.
const BURST: u32 = 4;

/// Enforces a short pause after each send to a peer in heavy traffic, so that it accumulates into large batches.
///
/// Fewer batches save CPU time, because each batch wakes three tasks. Light traffic has no pauses, because their timers
/// would wake the thread as often as the sends do.
#[derive(Debug)]
pub(super) struct SendPacer {
    pause: Pin<Box<Sleep>>,
    /// A leaky bucket: when the recent sends would end, if each took `HEAVY_INTERVAL`.
    busy_until: Instant,
}

// === impl SendPacer ===

impl SendPacer {
    /// Creates a pacer that is ready at once.
    pub(super) fn new() -> Self {
        Self {
            pause: Box::pin(tokio::time::sleep(Duration::ZERO)),
            busy_until: Instant::now(),
        }
    }

    /// Waits for the end of the pause.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.pause.as_mut().poll(context)
    }

    /// Starts a pause after a send, if traffic is heavy.
    pub(super) fn start_pause(&mut self) {
        let (now, burst) = (Instant::now(), HEAVY_INTERVAL * BURST);
        self.busy_until = self.busy_until.clamp(now, now + burst * 2) + HEAVY_INTERVAL;
        if self.busy_until > now + burst {
            self.pause.as_mut().reset(now + SEND_PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_heavy_traffic_pauses() {
        let mut pacer = SendPacer::new();
        for (interval, expected) in [(10, 0), (0, 97), (50, 0)] {
            let mut pauses = 0;
            for _ in 0..100 {
                tokio::time::advance(Duration::from_millis(interval)).await;
                let sent = Instant::now();
                pacer.start_pause();
                poll_fn(|context| pacer.poll(context)).await;
                pauses += u32::from(!sent.elapsed().is_zero());
            }
            assert_eq!(pauses, expected, "a send every {interval} ms");
        }
    }
}

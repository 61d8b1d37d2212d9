//! Send pacing, which lets messages accumulate into batches.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep};

/// Pause after a send. Timers round up to a whole millisecond, so it may last twice as long.
const SEND_PAUSE: Duration = Duration::from_millis(1);

/// Enforces a short pause after each send to a peer, so that heavy traffic accumulates into large batches.
///
/// Light traffic is sent at once. Fewer batches save CPU time, because each batch wakes three tasks.
#[derive(Debug)]
pub(super) struct SendPacer(Pin<Box<Sleep>>);

// === impl SendPacer ===

impl SendPacer {
    /// Creates a pacer that is ready at once.
    pub(super) fn new() -> Self {
        Self(Box::pin(tokio::time::sleep(Duration::ZERO)))
    }

    /// Waits for the end of the pause.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.0.as_mut().poll(context)
    }

    /// Starts a pause after a send.
    pub(super) fn start_pause(&mut self) {
        self.0.as_mut().reset(Instant::now() + SEND_PAUSE);
    }
}

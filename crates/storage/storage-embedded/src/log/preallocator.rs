//! Background preallocation of the next segment.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Duration;

use super::frame::RecordPosition;
use super::journal::SegmentFiles;
use crate::open::EmbeddedOpenError;
use crate::store::StoreThread;

/// Once a segment that was not preallocated grows to this size, the next segment is preallocated. A
/// nearly idle server never writes that much, and so never preallocates.
const EARLY_PREALLOCATION_OFFSET: u32 = 256 << 10;
/// How long preallocation sleeps after each chunk of zeros, to leave the disk to the syncs of appended messages.
const SLEEP_BETWEEN_CHUNKS: Duration = Duration::from_millis(10);

/// Preallocates the next segment file on a background thread when the current one is filling up.
pub(crate) struct SegmentPreallocator {
    segment_bytes: u32,
    /// Sends segment numbers to the preallocation thread.
    numbers: SyncSender<u32>,
    /// The number of the last segment whose preallocation was requested.
    last_requested: u32,
    ended: Arc<AtomicBool>,
}

// === impl SegmentPreallocator ===

impl SegmentPreallocator {
    /// Starts the preallocation thread, which exits soon after the returned preallocator is dropped.
    pub(crate) fn start(
        segments: Arc<SegmentFiles>,
        segment_bytes: u32,
    ) -> Result<(Self, StoreThread), EmbeddedOpenError> {
        let (numbers, asked) = sync_channel(1);
        let ended = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&ended);
        let work = move || prepare(&segments, segment_bytes, &asked, &stop);
        let thread = StoreThread::start("log-preparer", work)?;
        let preallocator = Self {
            segment_bytes,
            numbers,
            last_requested: 0,
            ended,
        };
        Ok((preallocator, thread))
    }

    /// Requests preallocation of the next segment once the current one is half full.
    ///
    /// Preallocation starts earlier if the current segment was not preallocated (`grows`). If the next segment is not
    /// ready in time, the writer creates an empty file instead, which grows with each write.
    pub(crate) fn request_if_due(&mut self, end: RecordPosition, grows: bool) {
        let next = end.segment.saturating_add(1);
        let half = self.segment_bytes / 2;
        let due = if grows {
            half.min(EARLY_PREALLOCATION_OFFSET)
        } else {
            half
        };
        if self.last_requested < next && end.offset >= due && self.numbers.try_send(next).is_ok() {
            self.last_requested = next;
        }
    }
}

impl Drop for SegmentPreallocator {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::Release);
    }
}

fn prepare(segments: &SegmentFiles, bytes: u32, numbers: &Receiver<u32>, stop: &AtomicBool) {
    for number in numbers {
        let go_on = || {
            std::thread::park_timeout(SLEEP_BETWEEN_CHUNKS);
            !stop.load(Ordering::Acquire)
        };
        if let Err(error) = segments.preallocate(number, bytes, go_on) {
            tracing::warn!(
                %error,
                "cannot preallocate the next message log segment; syncs will be slower"
            );
        }
    }
}

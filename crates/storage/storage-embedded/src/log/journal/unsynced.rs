//! Recovery from failed syncs.
//!
//! After a failed sync the kernel may mark pages clean that never reached the disk. So unsynced bytes are kept in
//! memory and written again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::log::disk::SegmentFile;

/// Maximum unsynced bytes kept in memory. At this limit the writer syncs before its next write.
const MAX_UNSYNCED_BYTES: usize = 1 << 20;

/// How long the indexer waits for the writer to sync new records before syncing them itself.
/// Records must be on disk before they are indexed, but an extra sync would delay appends.
const SYNC_GRACE_PERIOD: Duration = Duration::from_millis(250);

/// A segment file that several threads sync. The kernel reports a sync failure to only one thread; this type reports
/// the failure to all of them.
#[derive(Debug)]
pub(crate) struct SyncTrackedSegmentFile {
    file: Arc<dyn SegmentFile>,
    syncs: Mutex<SegmentSyncState>,
    /// Notified after each sync.
    done: Condvar,
}

/// The number of successful disk syncs of a segment file, and whether a failed one still needs a rewrite.
#[derive(Debug, Default)]
struct SegmentSyncState {
    /// Whether a sync has failed, and the data that the kernel may have dropped has not been written again yet.
    failed: bool,
    /// Number of successful syncs.
    count: u64,
}

/// Handle with which another thread can make sure that the writes made to a segment so far are on disk.
#[derive(Clone, Debug)]
pub(crate) struct PendingSegmentSync {
    file: Arc<SyncTrackedSegmentFile>,
    /// The segment's number of successful syncs when this handle was created. Once that number has risen, the earlier
    /// writes are on disk.
    count: u64,
}

/// A copy of the bytes at the end of the message log that no sync has covered yet.
#[derive(Debug, Default)]
pub(super) struct UnsyncedBytes {
    place: u64,
    bytes: Vec<u8>,
}

// === impl SyncTrackedSegmentFile ===

impl SyncTrackedSegmentFile {
    pub(crate) fn new(file: Arc<dyn SegmentFile>) -> Arc<Self> {
        Arc::new(Self {
            file,
            syncs: Mutex::default(),
            done: Condvar::new(),
        })
    }

    pub(super) fn file(&self) -> &dyn SegmentFile {
        &*self.file
    }

    /// Syncs the file. A failed sync may drop the unsynced data, so later syncs also fail until it is written again.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut syncs = self.syncs.lock();
        if syncs.failed {
            return Err(io::Error::other("an earlier sync of the segment failed"));
        }
        let synced = self.file.sync();
        syncs.failed = synced.is_err();
        syncs.count += u64::from(synced.is_ok());
        self.done.notify_all();
        synced
    }

    /// Returns a handle with which another thread can make all writes so far durable.
    pub(crate) fn pending_sync(self: &Arc<Self>) -> PendingSegmentSync {
        PendingSegmentSync {
            file: Arc::clone(self),
            count: self.syncs.lock().count,
        }
    }

    /// If a sync has failed, writes the unsynced bytes again, because the kernel may have dropped them.
    pub(super) fn rewrite_after_failed_sync(&self, unsynced: &UnsyncedBytes) -> io::Result<()> {
        let mut syncs = self.syncs.lock();
        if syncs.failed {
            self.file.write_at(&unsynced.bytes, unsynced.place)?;
            syncs.failed = false;
        }
        Ok(())
    }
}

// === impl PendingSegmentSync ===

impl PendingSegmentSync {
    /// Makes the pending writes durable. Waits briefly for another thread to sync the segment, and
    /// syncs it here if none does.
    pub(crate) fn sync(&self) -> io::Result<()> {
        let mut syncs = self.file.syncs.lock();
        let is_open = |syncs: &mut SegmentSyncState| syncs.count <= self.count && !syncs.failed;
        let waited = self
            .file
            .done
            .wait_while_for(&mut syncs, is_open, SYNC_GRACE_PERIOD);
        if !waited.timed_out() && !syncs.failed {
            return Ok(());
        }
        drop(syncs);
        self.file.sync()
    }
}

// === impl UnsyncedBytes ===

impl UnsyncedBytes {
    /// Appends bytes that were written at offset `place`.
    pub(super) fn add(&mut self, place: u64, bytes: &[u8]) {
        if self.bytes.is_empty() {
            self.place = place;
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Clears the in-memory copy of the unsynced bytes, which is no longer needed after a successful sync.
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
        self.bytes.shrink_to(MAX_UNSYNCED_BYTES / 16);
    }

    /// Whether the copy of the unsynced bytes has reached `MAX_UNSYNCED_BYTES`, so that the writer must sync.
    pub(super) fn is_full(&self) -> bool {
        self.bytes.len() >= MAX_UNSYNCED_BYTES
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// A segment that counts its syncs.
    #[derive(Debug, Default)]
    struct SyncCountingTestSegment(AtomicU32);

    impl SegmentFile for SyncCountingTestSegment {
        fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
            Ok(())
        }

        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Ok(0)
        }

        fn sync(&self) -> io::Result<()> {
            self.0.fetch_add(1, Ordering::Relaxed);
            Ok(())
        }

        fn size(&self) -> io::Result<u64> {
            Ok(0)
        }
    }

    #[test]
    fn a_write_covered_by_a_later_sync_is_not_synced_again() {
        let segment = Arc::new(SyncCountingTestSegment::default());
        let file = SyncTrackedSegmentFile::new(segment.clone());
        let syncs = || segment.0.load(Ordering::Relaxed);
        let written = file.pending_sync();
        file.sync().unwrap();
        written.sync().unwrap();
        assert_eq!(syncs(), 1);
        let written = file.pending_sync();
        written.sync().unwrap();
        assert_eq!(syncs(), 2, "no other sync covered this write");
    }
}

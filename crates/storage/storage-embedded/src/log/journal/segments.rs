//! Segment files: opened on demand for reads, and preallocated for the writer.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;

use super::records::READ_AHEAD;
use super::{JournalError, JournalPosition, ZEROS};
use crate::log::disk::{SegmentDirectory, SegmentFile};
use crate::log::frame::{self, HEADER_LEN, PREAMBLE_LEN, RecordHeader, RecordPosition};

/// How many segments are kept open at most.
const MAX_OPEN_SEGMENTS: usize = 256;
/// Preallocation syncs the new segment after this many bytes. The amount is small, so that each sync only briefly
/// delays the syncs of appended messages.
const PREALLOCATION_SYNC_BYTES: u64 = 256 << 10;

/// The set of segment files, shared by readers and the writer.
#[derive(Debug)]
pub(crate) struct SegmentFiles {
    disk: Arc<dyn SegmentDirectory>,
    open: Mutex<HashMap<u32, Arc<dyn SegmentFile>>>,
    /// Held while a segment file is created or renamed, so that the writer and the preallocation
    /// thread never both create the same segment.
    naming: Mutex<()>,
    /// Size of the spare file, which is preallocated with zeros to become the next segment; `None` if it is not ready.
    spare: Mutex<Option<u32>>,
    /// The number of the last segment that was preallocated.
    last_preallocated: AtomicU32,
}

// === impl SegmentFiles ===

impl SegmentFiles {
    pub(crate) fn new(disk: Arc<dyn SegmentDirectory>) -> Arc<Self> {
        Arc::new(Self {
            disk,
            open: Mutex::new(HashMap::new()),
            naming: Mutex::new(()),
            spare: Mutex::new(None),
            last_preallocated: AtomicU32::new(0),
        })
    }

    /// Syncs all records from the position `from` on. Fails if it finds a corrupt record before the end of the log.
    ///
    /// The records in the last segment are rewritten before the sync. A sync may have failed in the previous process,
    /// and the kernel writes such pages to disk only if they are written again.
    pub(crate) fn make_durable(&self, from: JournalPosition) -> Result<(), JournalError> {
        let mut records = self.records(from);
        while records.next()?.is_some() {}
        self.check_end(records.position())?;
        let end = records.position().place;
        let is_first = end.segment == from.place.segment;
        let mut place = u64::from(if is_first { from.place.offset } else { 0 });
        let file = self.get(end.segment)?;
        let mut bytes = vec![0; READ_AHEAD];
        while place < end.offset.into() {
            let read = file.read_at(&mut bytes, place)?;
            let left = usize::try_from(u64::from(end.offset) - place).unwrap_or(read);
            let again = bytes.get(..read.min(left)).unwrap_or_default();
            if again.is_empty() {
                break;
            }
            file.write_at(again, place)?;
            place += again.len() as u64;
        }
        for number in self
            .list()?
            .into_iter()
            .filter(|&number| number >= from.place.segment)
        {
            self.get(number)?.sync()?;
        }
        Ok(())
    }

    /// The numbers of all segments in order.
    pub(crate) fn list(&self) -> io::Result<Vec<u32>> {
        self.disk.list()
    }

    /// The numbers of the segments that are neither empty nor only preallocated; none if the directory is missing.
    pub(crate) fn started(&self) -> io::Result<Vec<u32>> {
        fn or_empty<T>(read: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
            match read {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
                read => read,
            }
        }
        let mut started = Vec::new();
        for number in or_empty(self.list())? {
            if or_empty(self.preamble(number))?.iter().any(|it| *it != 0) {
                started.push(number);
            }
        }
        Ok(started)
    }

    /// Returns a segment, opening it on first use.
    pub(crate) fn get(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        if let Some(file) = self.open.lock().get(&number) {
            return Ok(Arc::clone(file));
        }
        let file = self.disk.open(number)?;
        self.keep_open(number, &file);
        Ok(file)
    }

    /// Caches an open segment file. A full cache is cleared first; its files close when their readers finish.
    fn keep_open(&self, number: u32, file: &Arc<dyn SegmentFile>) {
        let mut open = self.open.lock();
        if open.len() >= MAX_OPEN_SEGMENTS {
            open.clear();
        }
        open.insert(number, Arc::clone(file));
    }

    /// Reads and verifies the body of the record at a position.
    pub(crate) fn read(&self, place: RecordPosition) -> Result<Bytes, JournalError> {
        let file = self.get(place.segment)?;
        // Most records fit into 1 KiB, and so need only one read.
        let mut bytes = vec![0; 1024];
        let read = file.read_at(&mut bytes, place.offset.into())?;
        bytes.truncate(read);
        let damaged = || JournalError::Damaged(place);
        let header = RecordHeader::from_bytes(&bytes).ok_or_else(damaged)?;
        let end = HEADER_LEN + header.length;
        if bytes.len() < end && read == 1024 {
            bytes.resize(end, 0);
            let rest = bytes.get_mut(read..).unwrap_or_default();
            file.read_at(rest, u64::from(place.offset) + read as u64)?;
        }
        let body = bytes.get(HEADER_LEN..end).ok_or_else(damaged)?;
        if !header.belongs_to(body, place) {
            return Err(damaged());
        }
        Ok(Bytes::from(bytes).slice(HEADER_LEN..end))
    }

    /// The body length of the record at a position, according to its header.
    pub(crate) fn size(&self, place: RecordPosition) -> Result<usize, JournalError> {
        let header = self.header(place)?.ok_or(JournalError::Damaged(place))?;
        Ok(header.length)
    }

    /// The header of the record at a position; `None` if it is invalid.
    pub(crate) fn header(&self, place: RecordPosition) -> io::Result<Option<RecordHeader>> {
        let mut bytes = [0; HEADER_LEN];
        let file = self.get(place.segment)?;
        let read = file.read_at(&mut bytes, place.offset.into())?;
        Ok(RecordHeader::from_bytes(
            bytes.get(..read).unwrap_or_default(),
        ))
    }

    /// Fails when there is a segment that a newer server has written.
    pub(crate) fn check_versions(&self) -> Result<(), JournalError> {
        for segment in self.list()? {
            let version = frame::version(&self.preamble(segment)?);
            if let Some(version) = version.filter(|version| *version > frame::VERSION) {
                return Err(JournalError::Newer { segment, version });
            }
        }
        Ok(())
    }

    /// The first bytes of a segment.
    fn preamble(&self, number: u32) -> io::Result<Vec<u8>> {
        let mut preamble = vec![0; PREAMBLE_LEN as usize];
        let read = self.get(number)?.read_at(&mut preamble, 0)?;
        preamble.truncate(read);
        Ok(preamble)
    }

    /// The position of a segment's first record; `None` if the writer has never started to use the segment.
    pub(crate) fn first_record_position(&self, number: u32) -> io::Result<Option<JournalPosition>> {
        let preamble = self.preamble(number)?;
        Ok(
            frame::read_preamble(&preamble, number).map(|chain| JournalPosition {
                place: RecordPosition {
                    segment: number,
                    offset: PREAMBLE_LEN,
                },
                chain,
            }),
        )
    }

    /// Preallocates a segment with `bytes` zeros, unless it exists. Stops early if `go_on` returns false.
    ///
    /// The file is filled under a temporary name, so the writer never has to wait for a half-filled segment.
    pub(crate) fn preallocate(
        &self,
        number: u32,
        bytes: u32,
        go_on: impl Fn() -> bool,
    ) -> io::Result<()> {
        let mut spare = self.spare.lock();
        if *spare != Some(bytes) {
            *spare = None;
            let filled = self
                .disk
                .create_spare()
                .and_then(|file| fill(&*file, bytes, go_on));
            if !matches!(filled, Ok(true)) {
                // Truncate the incomplete file to free its space.
                drop(self.disk.create_spare());
            }
            if !filled? {
                return Ok(());
            }
            *spare = Some(bytes);
        }
        let _naming = self.naming.lock();
        if !self.list()?.contains(&number) {
            *spare = None;
            self.disk.rename_spare(number)?;
            self.last_preallocated.store(number, Ordering::Release);
        }
        Ok(())
    }

    /// Whether this is the last segment that was preallocated.
    pub(super) fn is_preallocated(&self, number: u32) -> bool {
        self.last_preallocated.load(Ordering::Acquire) == number
    }

    /// Removes a segment. Readers that have it open can continue.
    pub(crate) fn remove(&self, number: u32) -> io::Result<()> {
        self.open.lock().remove(&number);
        self.disk.remove(number)
    }

    /// Opens the preallocated segment with this number, or creates one.
    pub(super) fn open_or_create(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        let _naming = self.naming.lock();
        if self.list()?.contains(&number) {
            // A preallocated segment gets its name by a rename. Sync the directory, because the process may have been
            // killed before that rename was durable.
            self.disk.sync_directory()?;
            return self.get(number);
        }
        let file = self.disk.create(number)?;
        self.keep_open(number, &file);
        Ok(file)
    }
}

/// Fills a file with zeros in chunks. Returns false if `go_on` stopped it.
fn fill(file: &dyn SegmentFile, bytes: u32, go_on: impl Fn() -> bool) -> io::Result<bool> {
    let mut place = 0;
    while place < u64::from(bytes) {
        file.write_at(&ZEROS, place)?;
        place += ZEROS.len() as u64;
        if place.is_multiple_of(PREALLOCATION_SYNC_BYTES) {
            file.sync()?;
            if !go_on() {
                return Ok(false);
            }
        }
    }
    file.sync()?;
    Ok(true)
}

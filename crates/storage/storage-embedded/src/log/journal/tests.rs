//! Journal recovery tests: after any fault, synced records are read back and no unwritten record appears.

use std::collections::BTreeMap;
use std::ops::Range;

use parking_lot::Mutex;
use proptest::prelude::*;

use super::*;
use crate::log::disk::SegmentDirectory;

/// An in-memory disk. Writes are visible at once, and synced writes survive a power loss.
#[derive(Debug, Default)]
struct MemoryDisk {
    files: Mutex<BTreeMap<u32, Arc<MemoryFile>>>,
}

#[derive(Debug, Default)]
struct MemoryFile {
    bytes: Mutex<MemoryFileState>,
}

#[derive(Debug, Default)]
struct MemoryFileState {
    seen: Vec<u8>,
    synced: Vec<u8>,
    /// Byte ranges that the next sync writes to the simulated disk. As on Linux, a failed sync forgets these ranges, so
    /// their data reaches the disk only if it is written again.
    dirty: Vec<Range<usize>>,
    /// Makes the next write fail after this many bytes.
    fails_after: Option<usize>,
    sync_fails: bool,
}

/// Pseudo segment number under which the in-memory disk stores the preallocated spare file.
const SPARE: u32 = u32::MAX;

impl SegmentDirectory for MemoryDisk {
    fn list(&self) -> io::Result<Vec<u32>> {
        let files = self.files.lock();
        Ok(files
            .keys()
            .copied()
            .filter(|number| *number != SPARE)
            .collect())
    }

    fn create(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        let file = Arc::new(MemoryFile::default());
        self.files.lock().insert(number, Arc::clone(&file));
        Ok(file)
    }

    fn create_spare(&self) -> io::Result<Arc<dyn SegmentFile>> {
        self.create(SPARE)
    }

    fn rename_spare(&self, number: u32) -> io::Result<()> {
        let mut files = self.files.lock();
        let spare = files.remove(&SPARE).ok_or(io::ErrorKind::NotFound)?;
        files.insert(number, spare);
        Ok(())
    }

    fn sync_directory(&self) -> io::Result<()> {
        Ok(())
    }

    fn open(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        let file = self.files.lock().get(&number).cloned();
        Ok(file.ok_or(io::ErrorKind::NotFound)?)
    }

    fn remove(&self, number: u32) -> io::Result<()> {
        self.files.lock().remove(&number);
        Ok(())
    }
}

impl SegmentFile for MemoryFile {
    fn write_at(&self, bytes: &[u8], place: u64) -> io::Result<()> {
        let mut contents = self.bytes.lock();
        let place = usize::try_from(place).unwrap();
        let failure = contents.fails_after.take();
        let written = failure.map_or(bytes.len(), |after| after.min(bytes.len()));
        if contents.seen.len() < place + written {
            contents.seen.resize(place + written, 0);
        }
        contents.seen[place..place + written].copy_from_slice(&bytes[..written]);
        contents.dirty.push(place..place + written);
        failure.map_or(Ok(()), |_| Err(io::ErrorKind::StorageFull.into()))
    }

    fn read_at(&self, bytes: &mut [u8], place: u64) -> io::Result<usize> {
        let contents = self.bytes.lock();
        let from = contents.seen.get(usize::try_from(place).unwrap()..);
        let from = from.unwrap_or_default();
        let length = from.len().min(bytes.len());
        bytes[..length].copy_from_slice(&from[..length]);
        Ok(length)
    }

    fn sync(&self) -> io::Result<()> {
        let mut contents = self.bytes.lock();
        let dirty = std::mem::take(&mut contents.dirty);
        if std::mem::take(&mut contents.sync_fails) {
            return Err(io::Error::other("injected failure"));
        }
        let MemoryFileState { seen, synced, .. } = &mut *contents;
        synced.resize(seen.len(), 0);
        for range in dirty {
            synced[range.clone()].copy_from_slice(&seen[range]);
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.bytes.lock().seen.len() as u64)
    }
}

impl MemoryDisk {
    fn file(&self, number: u32) -> Arc<MemoryFile> {
        Arc::clone(&self.files.lock()[&number])
    }

    /// Simulates a power loss. `survivors` is cycled to decide which unsynced sectors survive.
    fn lose_power(&self, survivors: &[bool]) {
        let mut survivors = survivors.iter().cycle();
        for file in self.files.lock().values() {
            let mut contents = file.bytes.lock();
            let mut left = contents.synced.clone();
            if survivors.next() == Some(&true) {
                left.resize(contents.seen.len(), 0);
            }
            for (left, seen) in left.chunks_mut(16).zip(contents.seen.chunks(16)) {
                if left.len() == seen.len() && survivors.next() == Some(&true) {
                    left.copy_from_slice(seen);
                }
            }
            contents.synced.clone_from(&left);
            contents.seen = left;
            contents.dirty.clear();
        }
    }
}

/// A journal with small segments, and the list of records written to it.
struct JournalFixture {
    disk: Arc<MemoryDisk>,
    journal: JournalWriter,
    start: JournalPosition,
    /// Records of all groups that were written successfully.
    written: Vec<(RecordPosition, Vec<u8>)>,
    /// All records ever staged, including lost ones.
    staged: Vec<(RecordPosition, Vec<u8>)>,
    /// Number of records in `written` that are synced.
    synced: usize,
    /// Counter that makes each test record unique, as message ids do in a real log.
    mark: u32,
}

const SEGMENT_BYTES: u32 = 400;

impl JournalFixture {
    fn begin() -> Self {
        let disk = Arc::new(MemoryDisk::default());
        let segments = SegmentFiles::new(disk.clone());
        let journal = JournalWriter::create(segments, SEGMENT_BYTES).unwrap();
        Self {
            start: journal.end(),
            disk,
            journal,
            written: Vec::new(),
            staged: Vec::new(),
            synced: 0,
            mark: 0,
        }
    }

    /// Stages a group of distinct records with these lengths.
    fn group(&mut self, lengths: &[usize]) -> Vec<(RecordPosition, Vec<u8>)> {
        let mut group = Vec::new();
        for length in lengths {
            self.mark += 1;
            let body: Vec<u8> = self
                .mark
                .to_le_bytes()
                .into_iter()
                .cycle()
                .take(*length)
                .collect();
            let place = self.journal.stage(&body).unwrap();
            self.staged.push((place, body.clone()));
            group.push((place, body));
        }
        group
    }

    fn append(&mut self, lengths: &[usize], sync: bool) {
        let group = self.group(lengths);
        self.journal.write().unwrap();
        if sync {
            self.journal.sync().unwrap();
        }
        self.journal.commit_staged();
        self.written.extend(group);
        if sync {
            self.synced = self.written.len();
        }
    }

    /// Appends a group whose write or sync fails.
    fn fail(&mut self, lengths: &[usize], after: Option<usize>) {
        let _group = self.group(lengths);
        let file = self.disk.file(self.journal.end().place.segment);
        match after {
            Some(_) => file.bytes.lock().fails_after = after,
            None => file.bytes.lock().sync_fails = true,
        }
        let written = self.journal.write();
        assert!(written.and_then(|()| self.journal.sync()).is_err());
        self.journal.discard_staged();
    }

    /// Simulates a process restart and returns the recovered records.
    fn reopen(&mut self) -> Vec<(RecordPosition, Vec<u8>)> {
        self.try_reopen().unwrap()
    }

    fn try_reopen(&mut self) -> Result<Vec<(RecordPosition, Vec<u8>)>, JournalError> {
        let segments = SegmentFiles::new(self.disk.clone());
        segments.make_durable(self.start)?;
        let mut found = Vec::new();
        let mut records = segments.records(self.start);
        while let Some(record) = records.next().unwrap() {
            assert_eq!(segments.read(record.place).unwrap(), record.body);
            found.push((record.place, record.body.to_vec()));
        }
        let end = records.position();
        self.journal = JournalWriter::resume(segments, SEGMENT_BYTES, end).unwrap();
        Ok(found)
    }

    /// Checks that `found` starts with all synced records, and contains only records that the test has staged. The
    /// unsynced rest is not compared, because a record lost in an earlier power loss may reappear there.
    fn compare(&self, found: &[(RecordPosition, Vec<u8>)]) -> Result<(), TestCaseError> {
        prop_assert_eq!(&found[..self.synced], &self.written[..self.synced]);
        prop_assert!(found.iter().all(|record| self.staged.contains(record)));
        Ok(())
    }

    /// Reopens the journal and checks that it recovers only written records, including all synced ones.
    fn check(&mut self) -> Result<(), TestCaseError> {
        let found = self.reopen();
        prop_assert!(
            found.len() >= self.synced,
            "{} of {}",
            found.len(),
            self.synced
        );
        prop_assert!(found.len() <= self.written.len());
        self.compare(&found)?;
        self.written = found;
        self.synced = self.written.len();
        Ok(())
    }
}

/// An operation or fault in a random test sequence.
#[derive(Clone, Debug)]
enum JournalTestStep {
    Append { lengths: Vec<usize>, sync: bool },
    WriteFails { lengths: Vec<usize>, after: usize },
    SyncFails { lengths: Vec<usize> },
    Prepare,
    Kill,
    LosePower { survivors: Vec<bool> },
}

fn event() -> impl Strategy<Value = JournalTestStep> {
    let lengths = || prop::collection::vec(4..120_usize, 1..5);
    let survivors = prop::collection::vec(any::<bool>(), 1..20);
    prop_oneof![
        6 => (lengths(), any::<bool>()).prop_map(|(lengths, sync)| JournalTestStep::Append { lengths, sync }),
        1 => (lengths(), 0..300_usize)
            .prop_map(|(lengths, after)| JournalTestStep::WriteFails { lengths, after }),
        1 => lengths().prop_map(|lengths| JournalTestStep::SyncFails { lengths }),
        1 => Just(JournalTestStep::Prepare),
        1 => Just(JournalTestStep::Kill),
        2 => survivors.prop_map(|survivors| JournalTestStep::LosePower { survivors }),
    ]
}

proptest! {
    #[test]
    fn synced_records_survive_any_sequence_of_faults(events in prop::collection::vec(event(), 1..40)) {
        let mut log = JournalFixture::begin();
        for event in events {
            match event {
                JournalTestStep::Append { lengths, sync } => log.append(&lengths, sync),
                JournalTestStep::WriteFails { lengths, after } => log.fail(&lengths, Some(after)),
                JournalTestStep::SyncFails { lengths } => log.fail(&lengths, None),
                JournalTestStep::Prepare => {
                    let next = log.journal.end().place.segment + 1;
                    log.journal.segments.preallocate(next, SEGMENT_BYTES, || true).unwrap();
                }
                // The next process may recover records of a failed group: they were written but not acknowledged.
                JournalTestStep::Kill => {
                    let found = log.reopen();
                    prop_assert!(found.starts_with(&log.written));
                    log.synced = found.len();
                    log.written = found;
                }
                JournalTestStep::LosePower { survivors } => {
                    log.disk.lose_power(&survivors);
                    let found = log.reopen();
                    prop_assert!(found.len() >= log.synced);
                    log.compare(&found)?;
                    log.synced = found.len();
                    log.written = found;
                }
            }
        }
        log.disk.lose_power(&[false]);
        log.check()?;
    }

    #[test]
    fn damage_counts_as_the_end_only_if_no_synced_record_follows(
        groups in prop::collection::vec(prop::collection::vec(4..120_usize, 1..5), 1..12),
        segment in any::<prop::sample::Index>(),
        at in any::<prop::sample::Index>(),
        damage in prop::option::of(1..=u8::MAX),
    ) {
        let mut log = JournalFixture::begin();
        let mut begins = Vec::new();
        for lengths in groups {
            log.append(&lengths, true);
            begins.push(log.written[log.written.len() - lengths.len()].0);
        }
        let last = log.journal.end().place.segment;
        let number = 1 + u32::try_from(segment.index(last as usize)).unwrap();
        let offset = {
            let file = log.disk.file(number);
            let mut contents = file.bytes.lock();
            let place = PREAMBLE_LEN as usize + at.index(contents.seen.len() - PREAMBLE_LEN as usize);
            match (damage, contents.seen.get_mut(place)) {
                (Some(bits), Some(byte)) => *byte ^= bits,
                _ => contents.seen.truncate(place),
            }
            u32::try_from(place).unwrap()
        };
        let damaged = RecordPosition { segment: number, offset };
        let end = |(at, body): &(RecordPosition, Vec<u8>)| RecordPosition {
            offset: at.offset + u32::try_from(HEADER_LEN + body.len()).unwrap(),
            ..*at
        };
        let whole = log.written.iter().filter(|record| end(record) <= damaged).count();
        let first_damaged = log.written.get(whole).map(|record| record.0);
        // Find the record groups that could reveal the damage. If the segment was truncated, only those in later
        // segments are left.
        let follows = begins.iter().filter(|begin| damage.is_some() || begin.segment > number);
        let known = first_damaged.is_some_and(|first_damaged| follows.clone().any(|begin| *begin > first_damaged));
        match log.try_reopen() {
            Ok(found) => {
                prop_assert!(!known, "{damaged:?} was mistaken for the end");
                prop_assert_eq!(&found[..], &log.written[..whole]);
            }
            Err(JournalError::Damaged(place)) => {
                prop_assert!(known, "{place:?} is the end");
                prop_assert_eq!(Some(place), first_damaged);
            }
            Err(error) => prop_assert!(false, "{error}"),
        }
    }

    #[test]
    fn random_bytes_are_never_read_as_records(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let mut log = JournalFixture::begin();
        log.disk.file(1).bytes.lock().seen.extend(bytes);
        prop_assert_eq!(log.reopen(), []);
        log.append(&[10, 20], true);
        log.check()?;
        prop_assert_eq!(log.written.len(), 2);
    }
}

#[test]
fn unsynced_records_are_rewritten_after_a_failed_sync() {
    let mut log = JournalFixture::begin();
    log.append(&[50], false);
    log.fail(&[60], None);
    log.append(&[70], true);
    log.disk.lose_power(&[false]);
    let found = log.reopen();
    assert_eq!(found, log.written);
}

#[test]
fn the_writer_notices_another_callers_failed_sync() {
    let mut log = JournalFixture::begin();
    log.append(&[50], false);
    log.disk.file(1).bytes.lock().sync_fails = true;
    assert!(log.journal.file().sync().is_err());
    assert!(
        log.journal.file().sync().is_err(),
        "syncs fail until the data is rewritten"
    );
    log.append(&[70], true);
    log.disk.lose_power(&[false]);
    assert_eq!(log.reopen(), log.written);
}

#[test]
fn leftovers_of_a_failed_group_are_not_recovered() {
    let mut log = JournalFixture::begin();
    log.fail(&[50, 60], None);
    // Overwrite the first record of the failed write with one of the same length, so that the intact second record
    // directly follows it.
    log.append(&[50], true);
    let found = log.reopen();
    assert_eq!(found, log.written);
}

#[test]
fn a_failed_group_at_the_end_of_a_segment_is_cleared_on_rotation() {
    let mut log = JournalFixture::begin();
    log.append(&[40], true);
    log.fail(&[50], None);
    log.journal
        .segments
        .preallocate(2, SEGMENT_BYTES, || true)
        .unwrap();
    log.append(&[60], true);
    let found = log.reopen();
    assert_eq!(found, log.written);
    assert_eq!(found[1].0.segment, 2);
}

#[test]
fn rewriting_part_of_a_failed_group_does_not_revive_the_rest() {
    let mut log = JournalFixture::begin();
    log.fail(&[50, 60], None);
    // Repeat the first record of the failed write byte for byte, as a repeated delivery confirmation can. The leftover
    // second record then has a valid checksum chain, but must still not be recovered.
    log.mark = 0;
    log.append(&[50], true);
    log.journal
        .segments
        .preallocate(2, SEGMENT_BYTES, || true)
        .unwrap();
    log.append(&[70], true);
    let found = log.reopen();
    assert_eq!(found, log.written);
}

#[test]
fn a_record_copied_to_another_offset_is_invalid() {
    let mut log = JournalFixture::begin();
    log.append(&[50], true);
    log.append(&[50], true);
    let (second, _) = log.written[1];
    let file = log.disk.file(1);
    let mut contents = file.bytes.lock();
    let first: Vec<u8> = contents.seen[PREAMBLE_LEN as usize..second.offset as usize].to_vec();
    let at = second.offset as usize;
    contents.seen[at..].copy_from_slice(&first);
    drop(contents);
    assert_eq!(log.reopen().len(), 1);
}

#[test]
fn the_error_gives_the_position_of_a_damaged_record() {
    let mut log = JournalFixture::begin();
    log.append(&[2000], true);
    let (place, _) = log.written[0];
    log.disk.file(1).bytes.lock().seen[1500] ^= 1;
    let error = log.journal.segments.read(place).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the record at offset 16 of message log segment 1 is damaged"
    );
}

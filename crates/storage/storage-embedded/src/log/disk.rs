//! File access behind traits, so that tests can substitute a disk that loses power.

use std::fmt;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory that holds the message log's numbered segment files.
pub(crate) trait SegmentDirectory: Send + Sync + fmt::Debug {
    /// Lists the segment numbers in ascending order.
    fn list(&self) -> io::Result<Vec<u32>>;

    /// Creates or truncates a segment. Its directory entry is durable on return.
    fn create(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>>;

    /// Creates or truncates the spare file, in which the next segment is preallocated before it gets its number.
    fn create_spare(&self) -> io::Result<Arc<dyn SegmentFile>>;

    /// Renames the spare (preallocated) file to an unused segment number. The rename is durable on return.
    fn rename_spare(&self, number: u32) -> io::Result<()>;

    /// Syncs the directory, which makes the file names of all segments durable.
    fn sync_directory(&self) -> io::Result<()>;

    /// Opens an existing segment.
    fn open(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>>;

    /// Removes a segment.
    fn remove(&self, number: u32) -> io::Result<()>;
}

/// One of the numbered files (segments) in which the message log stores its records.
pub(crate) trait SegmentFile: Send + Sync + fmt::Debug {
    /// Writes all bytes at an offset. They are durable after the next [`sync`](Self::sync).
    fn write_at(&self, bytes: &[u8], place: u64) -> io::Result<()>;

    /// Reads at an offset. Reads are short only at the end of the file.
    fn read_at(&self, bytes: &mut [u8], place: u64) -> io::Result<usize>;

    /// Syncs all writes to disk.
    fn sync(&self) -> io::Result<()>;

    /// File size in bytes.
    fn size(&self) -> io::Result<u64>;
}

/// A [`SegmentDirectory`] in a real directory.
#[derive(Debug)]
pub(crate) struct FileSystemDirectory {
    path: PathBuf,
}

/// File name prefix of segments.
const PREFIX: &str = "messages-";
/// Text that stands in place of the segment number in the name of the spare (preallocated) file.
const SPARE: &str = "next";
/// File name suffix of segments.
const SUFFIX: &str = ".log";

/// The name of the file of a segment.
pub(crate) fn file_name(number: u32) -> String {
    format!("{PREFIX}{number:010}{SUFFIX}")
}

/// Creates or truncates a file that only this user can read.
fn create_empty_file(path: &Path) -> io::Result<Arc<dyn SegmentFile>> {
    let mut options = File::options();
    options.read(true).write(true).create(true).truncate(true);
    Ok(Arc::new(options.mode(0o600).open(path)?))
}

// === impl FileSystemDirectory ===

impl FileSystemDirectory {
    /// Uses the existing directory at `path`.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    fn spare_path(&self) -> PathBuf {
        self.path.join(format!("{PREFIX}{SPARE}{SUFFIX}"))
    }

    fn sync(&self) -> io::Result<()> {
        File::open(&self.path)?.sync_all()
    }

    /// Replaces a segment's contents, and keeps the old file with the suffix `.damaged`.
    pub(crate) fn replace(&self, number: u32, bytes: &[u8]) -> io::Result<()> {
        let segment = self.segment(number);
        let repaired = self.path.join(format!("{PREFIX}repaired{SUFFIX}"));
        create_empty_file(&repaired)?.write_at(bytes, 0)?;
        File::open(&repaired)?.sync_all()?;
        let name = file_name(number);
        let kept = (0..).find_map(|count| {
            let count = if count == 0 {
                String::new()
            } else {
                format!("-{count}")
            };
            let kept = self.path.join(format!("{name}.damaged{count}"));
            (!kept.exists()).then_some(kept)
        });
        // Hard-link the old file to its `.damaged` name instead of renaming it, so that the segment is never missing.
        fs::hard_link(&segment, kept.unwrap_or_else(|| self.path.join(name)))?;
        fs::rename(repaired, segment)?;
        self.sync()
    }

    fn segment(&self, number: u32) -> PathBuf {
        self.path.join(file_name(number))
    }
}

impl SegmentDirectory for FileSystemDirectory {
    fn list(&self) -> io::Result<Vec<u32>> {
        let mut numbers = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let name = entry?.file_name();
            let number = name
                .to_str()
                .and_then(|name| name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX));
            numbers.extend(number.and_then(|number| number.parse::<u32>().ok()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn create(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        let file = create_empty_file(&self.segment(number))?;
        self.sync()?;
        Ok(file)
    }

    fn create_spare(&self) -> io::Result<Arc<dyn SegmentFile>> {
        create_empty_file(&self.spare_path())
    }

    fn rename_spare(&self, number: u32) -> io::Result<()> {
        fs::rename(self.spare_path(), self.segment(number))?;
        self.sync()
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.sync()
    }

    fn open(&self, number: u32) -> io::Result<Arc<dyn SegmentFile>> {
        let mut options = File::options();
        options.read(true).write(true);
        Ok(Arc::new(options.open(self.segment(number))?))
    }

    fn remove(&self, number: u32) -> io::Result<()> {
        fs::remove_file(self.segment(number))
    }
}

// === impl File ===

impl SegmentFile for File {
    fn write_at(&self, bytes: &[u8], place: u64) -> io::Result<()> {
        self.write_all_at(bytes, place)
    }

    fn read_at(&self, bytes: &mut [u8], place: u64) -> io::Result<usize> {
        let mut read = 0;
        while let Some(rest) = bytes.get_mut(read..).filter(|rest| !rest.is_empty()) {
            match FileExt::read_at(self, rest, place + read as u64) {
                Ok(0) => break,
                Ok(some) => read += some,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(read)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
}

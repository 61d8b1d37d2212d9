//! A simulated disk that can lose power.
//!
//! A killed process leaves its unsynced writes in the kernel's cache, where the next process finds them.
//! So the process runs under a small library (`synced.c`) that keeps a second copy of each file with only
//! the synced data. After the kill that copy replaces the file, or a mixture of both does, since a disk may
//! have written any part of the unsynced data.

use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tempfile::TempDir;

/// The unit of atomic writes.
const SECTOR: usize = 512;

/// A simulated disk: the directory that the process uses, and a copy with only the synced data. The
/// copy covers the directory and its direct subdirectories.
#[derive(Debug)]
pub struct SimulatedDisk {
    directory: TempDir,
    library: PathBuf,
    /// The injected disk faults, as environment variables for the library `synced.c`.
    faults: Vec<(String, String)>,
}

/// Which unsynced writes survive a simulated power loss.
#[derive(Clone, Copy, Debug)]
pub enum PowerLossWritePolicy {
    /// All unsynced writes are lost.
    None,
    /// A random subset of the unsynced sectors survives.
    Any {
        /// The seed that selects the sectors. Must not be 0.
        seed: u64,
    },
}

// === impl SimulatedDisk ===

impl SimulatedDisk {
    /// Creates an empty simulated disk. Needs a C compiler.
    pub fn new() -> io::Result<Self> {
        let directory = tempfile::tempdir()?;
        fs::create_dir(directory.path().join("seen"))?;
        fs::create_dir(directory.path().join("synced"))?;
        let library = directory.path().join("synced.so");
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src/synced.c");
        let built = Command::new("cc")
            .args(["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-o"])
            .args([library.as_os_str(), source.as_ref()])
            .args(["-ldl", "-lpthread"])
            .status()?;
        if built.success() {
            Ok(Self {
                directory,
                library,
                faults: Vec::new(),
            })
        } else {
            Err(io::Error::other(format!("{source} does not compile")))
        }
    }

    /// Makes the disk report success without syncing, for files whose path contains `path`.
    #[must_use]
    pub fn lying(mut self, path: &str) -> Self {
        self.faults
            .push(("TEST_UNSYNCED".to_owned(), path.to_owned()));
        self
    }

    /// Makes each sync take at least this long, in whole milliseconds.
    #[must_use]
    pub fn slow(mut self, sync: Duration) -> Self {
        let milliseconds = sync.as_millis().to_string();
        self.faults.push(("TEST_SLOW".to_owned(), milliseconds));
        self
    }

    /// Makes each sync wait, or lets them go on.
    pub fn set_stalled(&self, is_stalled: bool) -> io::Result<()> {
        if is_stalled {
            fs::write(self.stall(), "")
        } else {
            fs::remove_file(self.stall())
        }
    }

    /// Whether a sync waits for the stalled disk.
    pub fn has_waiting_sync(&self) -> bool {
        fs::metadata(self.stall()).is_ok_and(|it| it.len() > 0)
    }

    fn stall(&self) -> PathBuf {
        self.directory.path().join("stall")
    }

    /// Makes writes fail because the disk is full, or lets them succeed again.
    pub fn set_full(&self, full: bool) -> io::Result<()> {
        self.refuse_writes(full.then_some(""))
    }

    /// Makes writes fail because the file system is read-only, or lets them succeed again.
    pub fn set_read_only(&self, read_only: bool) -> io::Result<()> {
        self.refuse_writes(read_only.then_some("read-only"))
    }

    fn refuse_writes(&self, reason: Option<&str>) -> io::Result<()> {
        if let Some(reason) = reason {
            // The existence of this flag file makes writes fail. Create it by renaming, so that the
            // server never sees it without its contents.
            let new = self.full().with_extension("new");
            fs::write(&new, reason)?;
            return fs::rename(new, self.full());
        }
        match fs::remove_file(self.full()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn full(&self) -> PathBuf {
        self.directory.path().join("full")
    }

    /// The directory as the process sees it, including unsynced writes.
    pub fn seen(&self) -> PathBuf {
        self.directory.path().join("seen")
    }

    fn synced(&self) -> PathBuf {
        self.directory.path().join("synced")
    }

    /// The environment variables that make a process use this disk.
    pub fn environment(&self) -> Vec<(String, String)> {
        let variables = [
            ("LD_PRELOAD", self.library.clone()),
            ("TEST_SEEN", self.seen()),
            ("TEST_SYNCED", self.synced()),
            ("TEST_FULL", self.full()),
            ("TEST_STALL", self.stall()),
        ];
        let variables = variables.map(|(name, path)| (name.to_owned(), path.display().to_string()));
        variables.into_iter().chain(self.faults.clone()).collect()
    }

    /// Makes all current contents durable. No process may write meanwhile.
    pub fn sync(&self) -> io::Result<()> {
        fs::remove_dir_all(self.synced())?;
        fs::create_dir(self.synced())?;
        // Skip SQLite's `-shm` files, which are rebuilt at every start, and lock files, which mean
        // nothing once their process is gone.
        let kept = |name: &PathBuf| {
            let name = name.to_string_lossy();
            !name.ends_with("-shm") && !name.ends_with(".lock")
        };
        for name in names(&self.seen())?.into_iter().filter(kept) {
            let copy = self.synced().join(&name);
            fs::create_dir_all(copy.parent().unwrap_or(&copy))?;
            fs::copy(self.seen().join(&name), copy)?;
        }
        Ok(())
    }

    /// Simulates a power loss: only the surviving data remains. The process must have been killed.
    pub fn lose_power(&self, survivors: PowerLossWritePolicy) -> io::Result<()> {
        let mut left = Vec::new();
        for name in names(&self.synced())? {
            let synced = fs::read(self.synced().join(&name))?;
            let seen = fs::read(self.seen().join(&name)).unwrap_or_default();
            left.push((name, survivors.of(&seen, synced)));
        }
        for name in names(&self.seen())? {
            fs::remove_file(self.seen().join(name))?;
        }
        for (name, bytes) in left {
            fs::write(self.seen().join(name), bytes)?;
        }
        self.sync()
    }
}

/// Relative paths of the files in a directory and in its direct subdirectories.
fn names(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = PathBuf::from(entry.file_name());
        let kind = entry.file_type()?;
        if kind.is_dir() {
            let inner = names_of(&entry.path())?;
            names.extend(inner.into_iter().map(|inner| name.join(inner)));
        } else if kind.is_file() {
            names.push(name);
        }
    }
    Ok(names)
}

/// The files directly in a directory.
fn names_of(directory: &Path) -> io::Result<Vec<OsString>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.push(entry.file_name());
        }
    }
    Ok(names)
}

// === impl PowerLossWritePolicy ===

impl PowerLossWritePolicy {
    /// Computes a file's contents after a power loss. `seen` is the contents including unsynced
    /// writes, and `synced` is the contents without them.
    fn of(self, seen: &[u8], synced: Vec<u8>) -> Vec<u8> {
        let Self::Any { mut seed } = self else {
            return synced;
        };
        let mut left = synced;
        if next_bit(&mut seed) {
            left.resize(seen.len(), 0);
        }
        for (left, seen) in left.chunks_mut(SECTOR).zip(seen.chunks(SECTOR)) {
            if left.len() == seen.len() && next_bit(&mut seed) {
                left.copy_from_slice(seen);
            }
        }
        left
    }
}

/// Returns the next random bit (xorshift64*).
fn next_bit(seed: &mut u64) -> bool {
    *seed ^= *seed >> 12;
    *seed ^= *seed << 25;
    *seed ^= *seed >> 27;
    seed.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 63 == 1
}

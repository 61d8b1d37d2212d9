//! Lock file that limits a store to one process and holds that process's id.
//!
//! The kernel releases the lock when the process exits for any reason. The file itself may remain.

use std::fs::{File, TryLockError};
use std::io::{self, Seek, Write};
use std::path::{Path, PathBuf};

/// The lock on a store, held until it is dropped.
#[derive(Debug)]
pub struct StoreLock {
    file: File,
}

/// Why the lock on a store could not be taken.
#[derive(Debug)]
pub enum StoreLockError {
    /// Another process holds the lock. Contains that process's id, if it could be read.
    Held(Option<u32>),
    /// The lock file cannot be created or written.
    File(io::Error),
}

// === impl StoreLock ===

impl StoreLock {
    /// Takes the lock on the store at `store`, without waiting.
    ///
    /// # Errors
    /// Another process holds the lock, or the lock file cannot be used.
    pub fn take(store: &Path) -> Result<Self, StoreLockError> {
        let path = lock_path(store);
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false);
        let mut file = options.open(&path).map_err(StoreLockError::File)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(StoreLockError::Held(read_process_id(&path)));
            }
            Err(TryLockError::Error(error)) => return Err(StoreLockError::File(error)),
        }
        write_process_id(&mut file).map_err(StoreLockError::File)?;
        Ok(Self { file })
    }
}

impl Drop for StoreLock {
    fn drop(&mut self) {
        // Closing is not enough: a child process that another thread is starting has a copy of the descriptor.
        drop(self.file.unlock());
    }
}

fn lock_path(store: &Path) -> PathBuf {
    let mut path = store.as_os_str().to_owned();
    path.push(".lock");
    path.into()
}

/// Writes this process's id into the lock file. If that fails because the disk is full, the lock is still taken.
fn write_process_id(file: &mut File) -> io::Result<()> {
    let signed = file
        .set_len(0)
        .and_then(|()| file.rewind())
        .and_then(|()| writeln!(file, "{}", std::process::id()));
    match signed {
        Err(error) if error.kind() == io::ErrorKind::StorageFull => Ok(()),
        other => other,
    }
}

/// Reads the process id that the lock's holder wrote into the lock file.
fn read_process_id(path: &Path) -> Option<u32> {
    std::fs::read_to_string(path).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_lock_is_free_although_its_descriptor_was_copied() {
        let folder = tempfile::tempdir().unwrap();
        let store = folder.path().join("store");
        let lock = StoreLock::take(&store).unwrap();
        let _copy = lock.file.try_clone().unwrap();
        assert!(StoreLock::take(&store).is_err());
        drop(lock);
        StoreLock::take(&store).unwrap();
    }
}

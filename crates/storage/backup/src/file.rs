//! Atomic file creation: write under a temporary name, then rename.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// A file that appears atomically and that only its owner can read. It is written with the suffix `.part`, and deleted
/// on drop unless it was committed.
#[derive(Debug)]
pub struct AtomicFile {
    path: PathBuf,
    temporary_path: PathBuf,
    file: File,
    is_committed: bool,
}

// === impl AtomicFile ===

impl AtomicFile {
    /// Creates the temporary file, which replaces `path` when it is committed.
    ///
    /// # Errors
    /// The temporary file cannot be created.
    pub fn begin(path: &Path) -> io::Result<Self> {
        let mut name = path.file_name().map(OsString::from);
        let name = name.as_mut().ok_or(ErrorKind::IsADirectory)?;
        name.push(".part");
        let temporary_path = path.with_file_name(name);
        match fs::remove_file(&temporary_path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut options = OpenOptions::new();
        let file = options.write(true).create_new(true).mode(0o600);
        Ok(Self {
            path: path.to_owned(),
            file: file.open(&temporary_path)?,
            temporary_path,
            is_committed: false,
        })
    }

    /// Syncs the file and renames it to its final path.
    ///
    /// # Errors
    /// The disk has failed or is full. The file is then deleted, unless only the final directory sync failed.
    pub fn commit(mut self) -> io::Result<()> {
        self.file.sync_all()?;
        fs::rename(&self.temporary_path, &self.path)?;
        self.is_committed = true;
        let folder = self.path.parent();
        let folder = folder.filter(|folder| !folder.as_os_str().is_empty());
        File::open(folder.unwrap_or(Path::new(".")))?.sync_all()
    }
}

impl Write for AtomicFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

impl Drop for AtomicFile {
    fn drop(&mut self) {
        if !self.is_committed {
            // `drop` cannot report errors. A leftover `.part` file is removed when the same path is written again.
            drop(fs::remove_file(&self.temporary_path));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name();
        entries.map(|it| name(it).into_string().unwrap()).collect()
    }

    #[test]
    fn a_new_file_replaces_the_old_one_only_when_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("backup");
        fs::write(&path, "earlier").unwrap();
        let mut file = AtomicFile::begin(&path).unwrap();
        file.write_all(b"later").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"earlier");
        file.commit().unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"later");
        assert_eq!(names(folder.path()), ["backup"]);
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn an_abandoned_file_is_deleted() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("backup");
        fs::write(
            folder.path().join("backup.part"),
            "of a process that was killed",
        )
        .unwrap();
        let mut file = AtomicFile::begin(&path).unwrap();
        file.write_all(b"half").unwrap();
        drop(file);
        assert_eq!(names(folder.path()), [""; 0]);
        assert!(AtomicFile::begin(&folder.path().join("nowhere/backup")).is_err());
    }
}

//! Reads related files as a consistent snapshot, and keeps the last valid value loaded from them.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::error::CertificateError;

/// Maximum size of a chain, key or revocation list file, in bytes.
const MAX_FILE_BYTES: u64 = 4 * 1024 * 1024;
/// Number of retries when files change while they are being read.
const ATTEMPTS: usize = 4;
/// Assumed resolution of file timestamps, in seconds. Two writes this close together may get the same timestamp.
const TIMESTAMP_GRANULARITY: i64 = 2;

/// The contents of several files, in the order of their paths. Zeroed on drop, because one may be a private key.
#[derive(PartialEq, Eq)]
pub(crate) struct FileContents(Vec<Zeroizing<Vec<u8>>>);

/// A value loaded from files. The last valid value stays in use if the files change to invalid content.
#[derive(Debug)]
pub(crate) struct ReloadableFromFiles<T> {
    paths: Vec<PathBuf>,
    /// The files' metadata at the last read. While it is unchanged, the files are not read again.
    ///
    /// `None` forces a read. That is needed if the files were modified just before the last read,
    /// because a second write could get the same timestamp and go unnoticed.
    stamp: Option<FileMetadataStamp>,
    /// Digest of the contents last read, or `None` if that read failed.
    last_digest: Option<[u8; 32]>,
    pub(crate) value: T,
}

/// Metadata for change detection: device, inode, size and ctime (seconds, nanoseconds) of each file.
#[derive(Debug, PartialEq, Eq)]
struct FileMetadataStamp(Vec<(u64, u64, u64, i64, i64)>);

// === impl FileContents ===

impl FileContents {
    /// Reads the files until two consecutive reads agree. This avoids pairing an old certificate with a new key while
    /// the files are replaced, such as when Kubernetes updates a mounted Secret.
    pub(crate) fn read(paths: &[PathBuf]) -> Result<Self, CertificateError> {
        let mut last = Self::read_once(paths)?;
        for _ in 0..ATTEMPTS {
            let next = Self::read_once(paths)?;
            if next == last {
                return Ok(next);
            }
            last = next;
        }
        let path = paths.first().cloned().unwrap_or_default();
        Err(CertificateError::ChangedDuringRead { path })
    }

    pub(crate) fn of_texts(texts: &[&str]) -> Self {
        Self(
            texts
                .iter()
                .map(|it| Zeroizing::new(it.as_bytes().to_vec()))
                .collect(),
        )
    }

    /// The contents of the file at this index; empty if the index is out of range.
    pub(crate) fn get(&self, index: usize) -> &[u8] {
        self.0
            .get(index)
            .map(|contents| contents.as_slice())
            .unwrap_or_default()
    }

    fn read_once(paths: &[PathBuf]) -> Result<Self, CertificateError> {
        paths
            .iter()
            .map(|path| read(path))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    fn digest(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for contents in &self.0 {
            hash.update(contents.len().to_be_bytes());
            hash.update(contents.as_slice());
        }
        hash.finalize().into()
    }
}

// === impl ReloadableFromFiles ===

impl<T> ReloadableFromFiles<T> {
    /// Reads the files and builds the initial value.
    pub(crate) fn load(
        paths: Vec<PathBuf>,
        make: impl FnOnce(&[PathBuf], &FileContents) -> Result<T, CertificateError>,
    ) -> Result<Self, CertificateError> {
        let contents = FileContents::read(&paths)?;
        Ok(Self {
            value: make(&paths, &contents)?,
            last_digest: Some(contents.digest()),
            stamp: None,
            paths,
        })
    }

    /// Rebuilds the value if the files have changed, and otherwise returns `None`. An error keeps the old value and
    /// is reported once. `now` is Unix time in seconds.
    pub(crate) fn refresh(
        &mut self,
        now: i64,
        make: impl FnOnce(&[PathBuf], &FileContents) -> Result<T, CertificateError>,
    ) -> Option<Result<(), CertificateError>> {
        let stamp = FileMetadataStamp::of(&self.paths);
        if stamp.is_some() && stamp == self.stamp {
            return None;
        }
        self.stamp = stamp.filter(|stamp| stamp.is_old_enough(now));
        match FileContents::read(&self.paths) {
            Err(error) => {
                self.stamp = None;
                self.last_digest.take().map(|_| Err(error))
            }
            Ok(contents) => {
                let digest = contents.digest();
                if self.last_digest.replace(digest) == Some(digest) {
                    return None;
                }
                Some(make(&self.paths, &contents).map(|value| self.value = value))
            }
        }
    }

    /// The paths of the files that the value is loaded from.
    pub(crate) fn paths(&self) -> &[PathBuf] {
        &self.paths
    }
}

// === impl FileMetadataStamp ===

impl FileMetadataStamp {
    fn of(paths: &[PathBuf]) -> Option<Self> {
        paths
            .iter()
            .map(|path| {
                let file = path.metadata().ok()?;
                Some((
                    file.dev(),
                    file.ino(),
                    file.len(),
                    file.ctime(),
                    file.ctime_nsec(),
                ))
            })
            .collect::<Option<_>>()
            .map(Self)
    }

    /// Whether the files' timestamps are old enough that any later write is certain to change them.
    fn is_old_enough(&self, now: i64) -> bool {
        self.0
            .iter()
            .all(|(.., changed, _)| changed.saturating_add(TIMESTAMP_GRANULARITY) < now)
    }
}

fn read(path: &Path) -> Result<Zeroizing<Vec<u8>>, CertificateError> {
    let mut contents = Zeroizing::new(Vec::new());
    File::open(path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut contents))
        .map_err(|source| CertificateError::Unreadable {
            path: path.to_owned(),
            source,
        })?;
    if contents.len() as u64 > MAX_FILE_BYTES {
        return Err(CertificateError::TooLarge {
            path: path.to_owned(),
            limit: MAX_FILE_BYTES,
        });
    }
    Ok(contents)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(paths: &[PathBuf], contents: &FileContents) -> Result<String, CertificateError> {
        String::from_utf8(contents.get(0).to_vec()).map_err(|_| {
            CertificateError::ChangedDuringRead {
                path: paths[0].clone(),
            }
        })
    }

    #[test]
    fn in_place_writes_and_renames_are_detected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, "one").unwrap();
        let changed = path.metadata().unwrap().ctime();
        let mut kept = ReloadableFromFiles::load(vec![path.clone()], text).unwrap();
        for now in [changed, changed + 10] {
            assert!(kept.refresh(now, text).is_none());
            assert!(kept.refresh(now, text).is_none());
            assert_eq!(kept.stamp.is_some(), now > changed + TIMESTAMP_GRANULARITY);
            std::fs::write(&path, format!("it was written at {now}")).unwrap();
            assert!(matches!(kept.refresh(now, text), Some(Ok(()))));
            let new = directory.path().join("new");
            std::fs::write(&new, format!("renamed at {now}")).unwrap();
            std::fs::rename(&new, &path).unwrap();
            assert!(matches!(kept.refresh(now, text), Some(Ok(()))));
            assert_eq!(kept.value, format!("renamed at {now}"));
        }
    }

    #[test]
    fn deleted_file_is_reported_once() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        std::fs::write(&path, "one").unwrap();
        let mut kept = ReloadableFromFiles::load(vec![path.clone()], text).unwrap();
        std::fs::remove_file(&path).unwrap();
        assert!(matches!(kept.refresh(0, text), Some(Err(_))));
        assert!(kept.refresh(0, text).is_none());
        assert_eq!(kept.value, "one");
        std::fs::write(&path, "one").unwrap();
        assert!(matches!(kept.refresh(0, text), Some(Ok(()))));
    }
}

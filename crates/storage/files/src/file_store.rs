//! File storage in a directory or an S3-compatible bucket.

use std::io;
use std::ops::Range;
use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, TryStreamExt};
use object_store::buffered::BufWriter;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{GetRange, ObjectMeta, ObjectStore, ObjectStoreExt};
use tokio::io::AsyncWriteExt;

use crate::address::{DELETED, FileLocation, FileOwnerId, expiry, is_id};
use crate::config::S3BucketConfig;
use crate::deletions::AccountFilesDeletion;
use crate::download;
use crate::retention::{Retention, StoredFile};

/// Bytes buffered before a write: the minimum part size of an S3 multipart upload.
const MULTIPART_BYTES: usize = 5 << 20;

/// Number of parts of one multipart upload that are written concurrently.
const CONCURRENT_PARTS: usize = 2;

/// Timeout, including retries, for storage requests that a user waits for. It does not apply to the transfer of a
/// file's content.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A bulk removal of files stops after this many failures, because the whole directory or bucket is probably failing.
pub(crate) const MAX_FAILED_REMOVALS: usize = 20;

/// Age at which partial files left by a killed process are removed.
const PARTIAL_FILE_MAX_AGE: Duration = Duration::from_secs(24 * 60 * 60);

/// The directory or bucket that holds uploaded files.
#[derive(Clone, Debug)]
pub(crate) struct FileStore {
    store: Arc<dyn ObjectStore>,
    /// Set if the files are in a local directory.
    directory: Option<PathBuf>,
}

/// Why the configured file storage cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FileStoreOpenError {
    /// The directory cannot be used.
    #[error("uploads.directory: {} cannot be created or used: {source}; choose a directory that this user can write", path.display())]
    Directory {
        /// The path of the upload directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// The bucket settings are invalid.
    #[error("the settings in uploads.bucket are invalid: {0}")]
    Bucket(object_store::Error),
    /// No access key is configured for the bucket, and the environment provides no AWS credentials.
    #[error(
        "uploads.bucket.key is not set, and the environment has no workload identity: set key and secret, or provide \
         AWS_WEB_IDENTITY_TOKEN_FILE and AWS_ROLE_ARN, or AWS_CONTAINER_CREDENTIALS_FULL_URI and \
         AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    NoCredentials,
}

/// Why an upload or download failed.
#[derive(Debug, thiserror::Error)]
pub enum FileTransferError {
    /// The URL is invalid, has expired, or does not match its signature.
    #[error("the upload URL is invalid or has expired")]
    NotAllowed,
    /// A file has already been uploaded to this upload slot's URL.
    #[error("the file has already been uploaded")]
    Exists,
    /// The body's length differs from the slot's, or the upload was interrupted.
    #[error("the size of the uploaded file differs from the size requested for its upload slot")]
    Length,
    /// The quota cannot be checked, because the storage is unavailable.
    #[error("the upload directory or bucket is unavailable")]
    Unavailable,
    /// The upload would exceed the account's quota.
    #[error("the account's upload quota is exceeded")]
    Quota,
    /// The account has too many uploads waiting on this node.
    #[error("the account has too many uploads in progress")]
    Busy,
    /// The requested range is outside the file.
    #[error("the requested byte range is outside the file, which has {size} bytes")]
    OutOfRange {
        /// The size of the file.
        size: u64,
    },
    /// The directory or bucket failed.
    #[error(transparent)]
    Store(#[from] object_store::Error),
}

/// The requested byte range of a file (RFC 9110 §14.1.2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ByteRange {
    /// The whole file.
    Whole,
    /// From the first offset to the second, inclusive.
    Between(u64, u64),
    /// From this byte offset to the end of the file.
    From(u64),
    /// This many bytes at the end of the file.
    Last(u64),
}

/// An opened file, or a range of it.
pub struct OpenedFile {
    /// Size of the whole file in bytes.
    pub size: u64,
    /// The range that `bytes` covers.
    pub range: Range<u64>,
    /// When the file was written.
    pub modified: SystemTime,
    /// The file's content within `range`.
    pub bytes: BoxStream<'static, Result<Bytes, object_store::Error>>,
}

/// An account's storage usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct UploadQuotaUsage {
    pub(crate) bytes: u64,
    /// Bytes uploaded in the last 24 hours.
    pub(crate) bytes_last_day: u64,
    /// Time of the oldest upload in the last 24 hours, in seconds since the Unix epoch.
    pub(crate) oldest_upload_last_day: Option<u64>,
    /// If an account with this JID was deleted: the time, in seconds since the Unix epoch, by which all of its upload
    /// slots expire. Slots that expire at or before this time are refused.
    pub(crate) deleted: Option<u64>,
}

// === impl FileStore ===

impl FileStore {
    pub(crate) fn in_directory(path: &FilePath) -> Result<Self, FileStoreOpenError> {
        let unusable = |source| FileStoreOpenError::Directory {
            path: path.to_owned(),
            source,
        };
        std::fs::create_dir_all(path).map_err(unusable)?;
        let store = LocalFileSystem::new_with_prefix(path);
        let store = store.map_err(|error| unusable(io::Error::other(error)))?;
        Ok(Self {
            // Sync, so that an acknowledged upload survives a power loss.
            store: Arc::new(store.with_automatic_cleanup(true).with_fsync(true)),
            directory: Some(path.to_owned()),
        })
    }

    pub(crate) fn in_bucket(bucket: &S3BucketConfig) -> Result<Self, FileStoreOpenError> {
        let store = crate::open_bucket(bucket)?;
        let prefix = Path::from(bucket.prefix.as_str());
        Ok(Self {
            store: Arc::new(PrefixStore::new(store, prefix)),
            directory: None,
        })
    }

    /// Streams a file to storage. It becomes visible only when complete.
    pub(crate) async fn put<E>(
        &self,
        place: &FileLocation,
        size: u64,
        mut bytes: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(), FileTransferError> {
        let path = path(place);
        if with_timeout(self.store.head(&path)).await.is_ok() {
            return Err(FileTransferError::Exists);
        }
        let writer = BufWriter::with_capacity(Arc::clone(&self.store), path, MULTIPART_BYTES);
        let mut writer = writer.with_max_concurrency(CONCURRENT_PARTS);
        let mut taken = 0_u64;
        let outcome = loop {
            match bytes.next().await {
                Some(Ok(piece)) => {
                    taken += piece.len() as u64;
                    if taken > size {
                        break Err(FileTransferError::Length);
                    }
                    if let Err(error) = writer.put(piece).await {
                        break Err(error.into());
                    }
                }
                None if taken == size => break Ok(()),
                None | Some(Err(_)) => break Err(FileTransferError::Length),
            }
        };
        if outcome.is_err() {
            // Ignore the result of the abort: a small file has no multipart upload to abort.
            drop(writer.abort().await);
            return outcome;
        }
        Ok(writer.shutdown().await.map_err(store_error)?)
    }

    /// Finds a file with an undated name, which the sweep or a restore may have changed.
    pub(crate) async fn locate(
        &self,
        place: &FileLocation,
    ) -> Result<Option<FileLocation>, object_store::Error> {
        if !place.is_undated() {
            return Ok(None);
        }
        let files = self.files(place.owner).await?.into_iter();
        Ok(files.map(|it| it.place).find(|it| it.has_id_of(place)))
    }

    /// Opens a file, or a byte range of it; `None` if the file does not exist.
    pub(crate) async fn get(
        &self,
        place: &FileLocation,
        part: ByteRange,
    ) -> Result<Option<(StoredFile, OpenedFile)>, FileTransferError> {
        let (mut place, mut found) = (*place, self.open(place, part).await?);
        if found.is_none()
            && let Some(renamed) = self.locate(&place).await?
        {
            (place, found) = (renamed, self.open(&renamed, part).await?);
        }
        Ok(found.map(|found| {
            let modified = found.modified.duration_since(SystemTime::UNIX_EPOCH);
            let modified = modified.unwrap_or_default().as_secs();
            (StoredFile::new(place, found.size, modified), found)
        }))
    }

    async fn open(
        &self,
        place: &FileLocation,
        part: ByteRange,
    ) -> Result<Option<OpenedFile>, FileTransferError> {
        let range = match part {
            ByteRange::Whole => None,
            ByteRange::Between(first, last) => {
                Some(GetRange::Bounded(first..last.saturating_add(1)))
            }
            ByteRange::From(first) => Some(GetRange::Offset(first)),
            ByteRange::Last(count) => Some(GetRange::Suffix(count)),
        };
        let path = path(place);
        let error = match download::open(&self.store, &path, range).await {
            Ok(found) if part.starts_within(found.size) => return Ok(Some(found)),
            Ok(OpenedFile { size, .. }) => return Err(FileTransferError::OutOfRange { size }),
            Err(object_store::Error::NotFound { .. }) => return Ok(None),
            Err(error) if part == ByteRange::Whole => return Err(error.into()),
            Err(error) => error,
        };
        // `object_store` has no specific error for an unsatisfiable range, so read the file's size to distinguish that
        // from a storage failure.
        match with_timeout(self.store.head(&path)).await {
            Ok(file) if !part.starts_within(file.size) => {
                Err(FileTransferError::OutOfRange { size: file.size })
            }
            _ => Err(error.into()),
        }
    }

    /// Sums the sizes of an account's files, in total and for the 24 hours before `now` (seconds
    /// since the Unix epoch).
    pub(crate) async fn usage(
        &self,
        owner: FileOwnerId,
        now: u64,
    ) -> Result<UploadQuotaUsage, object_store::Error> {
        let folder = Path::from(owner.folder());
        let files = self.store.list(Some(&folder));
        let day = now.saturating_sub(24 * 60 * 60);
        let count = |mut usage: UploadQuotaUsage, file: ObjectMeta| async move {
            let name = file.location.filename().unwrap_or_default();
            if name.ends_with(DELETED) {
                usage.deleted = usage.deleted.max(expiry(file.location.as_ref()));
                return Ok(usage);
            }
            usage.bytes += file.size;
            let upload = StoredFile::of(&file).filter(|it| !it.place.is_imported());
            if let Some(sent) = upload.map(|it| it.uploaded).filter(|it| *it > day) {
                usage.bytes_last_day += file.size;
                usage.oldest_upload_last_day = Some(
                    usage
                        .oldest_upload_last_day
                        .map_or(sent, |since| since.min(sent)),
                );
            }
            Ok(usage)
        };
        with_timeout(files.try_fold(UploadQuotaUsage::default(), count)).await
    }

    /// The uploads of an account.
    pub(crate) async fn files(
        &self,
        owner: FileOwnerId,
    ) -> Result<Vec<StoredFile>, object_store::Error> {
        let files = self.store.list(Some(&Path::from(owner.folder())));
        let files: Vec<ObjectMeta> = with_timeout(files.try_collect()).await?;
        Ok(files.iter().filter_map(StoredFile::of).collect())
    }

    pub(crate) async fn has_files(&self) -> Result<bool, object_store::Error> {
        let is_upload = |it: ObjectMeta| std::future::ready(StoredFile::of(&it).is_some());
        self.store.list(None).try_any(is_upload).await
    }

    pub(crate) async fn has_marker(&self, name: &str) -> Result<bool, object_store::Error> {
        match with_timeout(self.store.head(&Path::from(name))).await {
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            found => found.map(|_| true),
        }
    }

    pub(crate) async fn put_marker(&self, name: &str) -> Result<(), object_store::Error> {
        let text = "Rookery takes the absence of this file for the loss of all uploads. Keep it with them.\n";
        with_timeout(self.store.put(&Path::from(name), text.into()))
            .await
            .map(drop)
    }

    /// Invalidates the upload slots of a deleted account and removes its files.
    pub(crate) async fn delete_account_files(
        &self,
        deletion: &AccountFilesDeletion,
    ) -> Result<(), object_store::Error> {
        let AccountFilesDeletion { folder, until } = deletion;
        let note = Path::from_iter([folder.clone(), format!("{until}-{DELETED}")]);
        self.store.put(&note, Bytes::new().into()).await?;
        let until = *until;
        let files = self.store.list(Some(&Path::from(folder.as_str())));
        let files = files.try_filter(move |file| {
            let name = file.location.filename().unwrap_or_default();
            // Skip files written after the deleted account's last upload slot expired. If this
            // removal is a retry, they may belong to a new account with the same JID.
            let is_later = StoredFile::of(file).is_some_and(|it| it.uploaded > until);
            std::future::ready(!name.ends_with(DELETED) && !is_later)
        });
        let paths = files.map_ok(|file| file.location).boxed();
        self.remove(paths).await.map(drop)
    }

    /// Removes expired files and returns their number. Renames those that outlive their names.
    pub(crate) async fn sweep(&self, retention: Retention) -> Result<u64, object_store::Error> {
        let store = Arc::clone(&self.store);
        let over = self.store.list(None).try_filter_map(move |object| {
            let store = Arc::clone(&store);
            async move {
                let Some(file) = StoredFile::of(&object) else {
                    let note = expiry(object.location.as_ref()).filter(|it| *it <= retention.now);
                    return Ok(note.map(|_| object.location));
                };
                if !retention.keeps(&file) {
                    return Ok(Some(object.location));
                }
                if let Some(new) = retention.new_location(&file) {
                    rename(&*store, &object.location, &path(&new)).await;
                }
                Ok(None)
            }
        });
        let removed = self.remove(over.boxed()).await?;
        if let Some(directory) = self.directory.clone() {
            let swept = tokio::task::spawn_blocking(move || remove_unfinished(&directory)).await;
            if let Ok(Err(error)) = swept {
                tracing::warn!(%error, "cannot remove the partial files of interrupted uploads");
            }
        }
        Ok(removed)
    }

    pub(crate) async fn remove_one(&self, place: &FileLocation) -> Result<(), object_store::Error> {
        self.store.delete(&path(place)).await
    }

    async fn remove(
        &self,
        paths: BoxStream<'static, Result<Path, object_store::Error>>,
    ) -> Result<u64, object_store::Error> {
        let mut results = self.store.delete_stream(paths);
        let (mut removed, mut failures) = (0, Vec::new());
        while failures.len() < MAX_FAILED_REMOVALS
            && let Some(result) = results.next().await
        {
            match result {
                Ok(_) => removed += 1,
                // Another node has already removed the file.
                Err(object_store::Error::NotFound { .. }) => {}
                // Continue after a failure, so that one undeletable file does not block the removal of the others.
                Err(error) => failures.push(error),
            }
        }
        failures.into_iter().next().map_or(Ok(removed), Err)
    }
}

// === impl ByteRange ===

impl ByteRange {
    /// Whether the range is satisfiable for a file of this size (RFC 9110 §14.1.2).
    fn starts_within(self, size: u64) -> bool {
        match self {
            Self::Whole => true,
            Self::Between(first, _) | Self::From(first) => first < size,
            Self::Last(count) => count > 0,
        }
    }
}

/// Limits a request to [`REQUEST_TIMEOUT`].
pub(crate) async fn with_timeout<T>(
    request: impl Future<Output = Result<T, object_store::Error>>,
) -> Result<T, object_store::Error> {
    let result = tokio::time::timeout(REQUEST_TIMEOUT, request).await;
    result.map_err(|_| store_error(io::ErrorKind::TimedOut.into()))?
}

pub(crate) fn store_error(error: io::Error) -> object_store::Error {
    object_store::Error::Generic {
        store: "uploads",
        source: error.into(),
    }
}

fn path(place: &FileLocation) -> Path {
    Path::from_iter([place.owner.folder(), place.file()])
}

/// Renames an upload. A failure is only logged, because the next sweep retries.
async fn rename(store: &dyn ObjectStore, from: &Path, to: &Path) {
    match store.rename(from, to).await {
        Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
        Err(error) => {
            tracing::warn!(%error, "cannot rename an upload of an earlier release; will retry");
        }
    }
}

/// Removes old partial files left by a killed process. Their names end in `#` and a number.
fn remove_unfinished(directory: &FilePath) -> io::Result<()> {
    for folder in std::fs::read_dir(directory)? {
        let folder = folder?;
        let owner = folder.file_name().to_string_lossy().into_owned();
        if !is_id(&owner) || !folder.path().is_dir() {
            continue;
        }
        for file in std::fs::read_dir(folder.path())? {
            let file = file?;
            let path = format!("{owner}/{}", file.file_name().to_string_lossy());
            let is_unfinished = path.split_once('#').is_some_and(|(path, number)| {
                expiry(path).is_some() && number.parse::<u64>().is_ok()
            });
            let age = file.metadata()?.modified()?.elapsed().unwrap_or_default();
            if is_unfinished && age > PARTIAL_FILE_MAX_AGE {
                std::fs::remove_file(file.path())?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_sweep_removes_only_what_the_server_created() {
        let id = "0123456789abcdef0123456789abcdef";
        let expired = [
            format!("{id}/5-{id}"),
            format!("{id}/5-deleted"),
            format!("{id}/99-{id}#1"),
        ];
        let kept = [
            format!("{id}/99-{id}"),
            "01-readme.txt".to_owned(),
            "backups/2-12-01-db.dump".to_owned(),
            "docs/issue#4.txt".to_owned(),
            format!("5-{id}"),
            format!("docs/5-{id}"),
            format!("copy/{id}/5-{id}"),
            format!("{id}/5-report.pdf"),
            format!("{id}/05-{id}"),
            format!("{id}/5-{id}.bak"),
            format!("{id}/notes#1"),
            format!("{}/5-{id}", id.to_uppercase()),
        ];
        let directory = tempfile::tempdir().unwrap();
        for path in expired
            .iter()
            .chain(&kept)
            .map(|name| directory.path().join(name))
        {
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            let file = std::fs::File::create(path).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }
        let file_store = FileStore::in_directory(directory.path()).unwrap();
        let retention = Retention { now: 10, days: 0 };
        assert_eq!(file_store.sweep(retention).await.unwrap(), 2);
        let exists = |name: &&String| directory.path().join(name).exists();
        assert_eq!(expired.iter().find(exists), None);
        assert_eq!(kept.iter().find(|name| !exists(name)), None);
    }
}

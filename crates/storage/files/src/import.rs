//! Copies the uploads of another server into their owners' folders.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};

use futures_util::{StreamExt as _, stream};
use rookery_stanza::BareJid;
use rookery_storage::{AccountRecordWrite, StoreError};
use tokio::fs::File;
use tokio_util::io::ReaderStream;

use crate::address::FileLocation;
use crate::backup::unavailable;
use crate::download::READ_BYTES;
use crate::file_store::FileTransferError;
use crate::files::UploadManager;
use crate::old_urls::OldUrl;

/// Number of one owner's files that are copied at a time. Each may buffer three parts of a multipart upload.
const CONCURRENT_COPIES: usize = 2;

/// An upload of another server.
#[derive(Clone, Debug)]
pub struct ImportedFile {
    /// The URL that must keep working.
    pub url: OldUrl,
    /// The local file.
    pub path: PathBuf,
    /// Its size in bytes. A stored copy of this size is not written again.
    pub size: u64,
    /// When it was uploaded, in seconds since the Unix epoch.
    pub uploaded: u64,
}

/// The result of importing one owner's files.
#[derive(Debug, Default)]
pub struct ImportedFiles {
    /// The records that the owner needs for the old URLs, one for each stored file.
    pub records: Vec<AccountRecordWrite>,
    /// The files that cannot be read.
    pub unreadable: Vec<(PathBuf, io::Error)>,
}

impl UploadManager {
    /// Makes `files` the imported files of `owner`: copies the missing ones, and removes all others. Checks no quota.
    ///
    /// # Errors
    /// The directory or bucket failed.
    pub async fn import(
        &self,
        owner: &BareJid,
        files: Vec<ImportedFile>,
    ) -> Result<ImportedFiles, StoreError> {
        let owner = self.secret.owner(owner);
        let locate =
            |it: &ImportedFile| FileLocation::imported(owner, it.url.id, 0).dated(it.uploaded);
        let mut missing: HashMap<_, _> = files.into_iter().map(|it| (locate(&it), it)).collect();
        let mut result = ImportedFiles::default();
        for stored in self.file_store.files(owner).await.map_err(unavailable)? {
            let place = stored.place;
            if let Some(file) = missing.get(&place).filter(|it| it.size == stored.size) {
                result.records.push(file.url.record(place.expires));
                missing.remove(&place);
            } else if place.is_imported() {
                match self.file_store.remove_one(&place).await {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(unavailable(error)),
                }
            }
        }
        let copies = stream::iter(missing)
            .map(|(place, file)| async move { (self.copy(&file.path, &place).await, place, file) });
        let mut copies = copies.buffer_unordered(CONCURRENT_COPIES);
        while let Some((copied, place, file)) = copies.next().await {
            match copied? {
                Ok(()) => result.records.push(file.url.record(place.expires)),
                Err(error) => result.unreadable.push((file.path, error)),
            }
        }
        Ok(result)
    }

    /// Stores a local file. The inner error is that of the source.
    async fn copy(&self, path: &Path, place: &FileLocation) -> Result<io::Result<()>, StoreError> {
        let (size, file) = match open(path).await {
            Ok(opened) => opened,
            Err(error) => return Ok(Err(error)),
        };
        let bytes = ReaderStream::with_capacity(file, READ_BYTES);
        match self.file_store.put(place, size, bytes).await {
            Ok(()) | Err(FileTransferError::Exists) => Ok(Ok(())),
            Err(FileTransferError::Length) => Ok(Err(io::Error::other(
                "a read failed, or the file changed meanwhile",
            ))),
            Err(error) => Err(unavailable(error)),
        }
    }
}

/// Opens a regular file, and returns its size with it.
async fn open(path: &Path) -> io::Result<(u64, File)> {
    let metadata = tokio::fs::metadata(path).await?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok((metadata.len(), File::open(path).await?))
}

//! Copies uploaded files to and from a backup. A restored file keeps its name, so its URL stays valid as long as the
//! server's secret is the same.

use std::fmt::Display;

use async_trait::async_trait;
use futures_util::{StreamExt, TryStreamExt};
use rookery_stanza::BareJid;
use rookery_storage::StoreError;
use rookery_storage::backup::{UploadBackupStore, UploadedFileBackup};

use crate::address::FileLocation;
use crate::file_store::{ByteRange, FileTransferError};
use crate::files::UploadManager;
use crate::retention::StoredFile;

pub(crate) fn unavailable(error: impl Display) -> StoreError {
    StoreError::Unavailable(format!("uploads: {error}"))
}

// === impl UploadManager ===

impl UploadManager {
    fn location(&self, account: &BareJid, name: &str) -> Result<FileLocation, StoreError> {
        let place = FileLocation::from_file_name(self.secret.owner(account), name);
        place.ok_or_else(|| StoreError::Corrupt(format!("{name:?} is not the name of an upload")))
    }
}

#[async_trait]
impl UploadBackupStore for UploadManager {
    async fn list(&self, account: &BareJid) -> Result<Vec<String>, StoreError> {
        let files = self.file_store.files(self.secret.owner(account)).await;
        let (files, retention) = (files.map_err(unavailable)?, self.retention());
        let files = files.iter().filter(|it| retention.keeps(it));
        Ok(files.map(|it| it.place.file()).collect())
    }

    async fn read(
        &self,
        account: &BareJid,
        name: &str,
    ) -> Result<Option<UploadedFileBackup<'static>>, StoreError> {
        let found = self
            .file_store
            .get(&self.location(account, name)?, ByteRange::Whole)
            .await;
        Ok(found
            .map_err(unavailable)?
            .map(|(file, found)| UploadedFileBackup {
                size: found.size,
                uploaded: file.uploaded,
                bytes: found.bytes.map_err(unavailable).boxed(),
            }))
    }

    async fn write(
        &self,
        account: &BareJid,
        name: &str,
        file: UploadedFileBackup<'_>,
    ) -> Result<bool, StoreError> {
        let stored = StoredFile::new(self.location(account, name)?, file.size, file.uploaded);
        let (retention, existing) = (self.retention(), self.file_store.locate(&stored.place));
        if !retention.keeps(&stored) || existing.await.map_err(unavailable)?.is_some() {
            return Ok(false);
        }
        let place = retention.restored_location(&stored);
        match self.file_store.put(&place, file.size, file.bytes).await {
            Ok(()) => Ok(true),
            Err(FileTransferError::Exists) => Ok(false),
            Err(error) => Err(unavailable(error)),
        }
    }

    async fn remove(&self, account: &BareJid, name: &str) -> Result<(), StoreError> {
        let place = self.location(account, name)?;
        let renamed = self.file_store.locate(&place).await.map_err(unavailable)?;
        let removed = self.file_store.remove_one(&renamed.unwrap_or(place)).await;
        removed.map_err(unavailable)
    }
}

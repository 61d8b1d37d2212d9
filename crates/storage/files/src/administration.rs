//! Lists and deletes uploaded files for administrators.

use rookery_stanza::BareJid;
use rookery_storage::StoreError;

use crate::address::FileLocation;
use crate::backup::unavailable;
use crate::files::UploadManager;

/// An uploaded file. Times are seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedFile {
    /// The part of the file's URL after `/upload/`, without the file's name.
    pub token: String,
    /// The size of the file.
    pub bytes: u64,
    /// When the file was uploaded.
    pub uploaded: u64,
    /// When the file expires, if it does.
    pub expires: Option<u64>,
}

impl UploadManager {
    /// Lists an account's files that have not expired, in no particular order.
    ///
    /// # Errors
    /// The directory or bucket failed.
    pub async fn files_of(&self, account: &BareJid) -> Result<Vec<UploadedFile>, StoreError> {
        self.check_not_lost().await?;
        let files = self.file_store.files(self.secret.owner(account)).await;
        let (files, retention) = (files.map_err(unavailable)?, self.retention());
        let files = files.iter().filter(|it| retention.keeps(it));
        let files = files.map(|file| UploadedFile {
            token: file.place.token(&self.secret),
            bytes: file.size,
            uploaded: file.uploaded,
            expires: retention.expiry(file),
        });
        Ok(files.collect())
    }

    /// Deletes the file with this token. Returns false if there is none, or if `owner` is set and did not upload it.
    ///
    /// # Errors
    /// The directory or bucket failed.
    pub async fn delete_file(
        &self,
        token: &str,
        owner: Option<&BareJid>,
    ) -> Result<bool, StoreError> {
        let place = FileLocation::from_token(token, &self.secret);
        let Some(place) =
            place.filter(|place| owner.is_none_or(|it| self.secret.owner(it) == place.owner))
        else {
            return Ok(false);
        };
        self.check_not_lost().await?;
        let files = self
            .file_store
            .files(place.owner)
            .await
            .map_err(unavailable)?;
        let Some(file) = files.iter().find(|it| it.place.has_id_of(&place)) else {
            return Ok(false);
        };
        self.file_store
            .remove_one(&file.place)
            .await
            .map_err(unavailable)?;
        Ok(true)
    }
}

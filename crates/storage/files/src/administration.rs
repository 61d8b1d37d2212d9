//! Lists and deletes uploaded files for administrators.

use rookery_stanza::BareJid;
use rookery_storage::StoreError;

use crate::address::{FileLocation, NEVER_EXPIRES};
use crate::backup::unavailable;
use crate::files::UploadManager;

/// An uploaded file. Times are seconds since the Unix epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadedFile {
    /// The part of the file's URL after `/upload/`, without the file's name.
    pub token: String,
    /// The size of the file.
    pub bytes: u64,
    /// When the file was stored.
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
        let files = self.file_store.files(self.secret.owner(account)).await;
        let files = files
            .map_err(unavailable)?
            .into_iter()
            .filter(|(place, _)| place.expires > self.now());
        let files = files.map(|(place, object)| UploadedFile {
            token: place.token(&self.secret),
            bytes: object.size,
            uploaded: u64::try_from(object.last_modified.timestamp()).unwrap_or_default(),
            expires: Some(place.expires).filter(|it| *it != NEVER_EXPIRES),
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
        let files = self
            .file_store
            .files(place.owner)
            .await
            .map_err(unavailable)?;
        if files.iter().all(|(it, _)| *it != place) {
            return Ok(false);
        }
        self.file_store
            .remove_one(&place)
            .await
            .map_err(unavailable)?;
        Ok(true)
    }
}

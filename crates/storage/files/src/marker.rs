//! Notices that the directory or bucket has lost its content, as when a volume is not mounted.
//!
//! Before its first file, it gets a marker file, and then the store gets a record. A record without the marker is a loss.

use std::sync::Arc;

use parking_lot::Mutex;
use rookery_stanza::BareJid;
use rookery_storage::backup::AccountExportStore;
use rookery_storage::{
    AccountDataStore, AccountRecordUpdate, AccountRecordWrite, RecordUpdateOutcome, StoreError,
    StoredEntityKind, WriteFencingToken,
};

use crate::backup::unavailable;
use crate::deletions::AccountFilesDeletion;
use crate::files::UploadManager;

/// The entity with the records of the whole server.
const SERVER: &str = "hosts.invalid";
/// The record without a name says that files have been uploaded. The others are pending deletions.
const KIND: &str = "host.upload_store";

/// The description of a loss, with its remedies.
pub const UPLOADS_LOST: &str = "the upload directory or bucket has lost its files: mount or copy them back, run \
    `rookery backup restore --only-uploads`, or continue without them with `rookery file accept-loss`";

/// The store's record that files have been uploaded.
pub(crate) struct UploadUseRecord {
    store: Arc<dyn AccountDataStore>,
    /// Whether it existed when it was last read. It is never removed.
    exists: Mutex<Option<bool>>,
}

/// Whether files have been uploaded to the server of this store.
///
/// # Errors
/// The store failed.
pub async fn has_had_uploads(store: &dyn AccountExportStore) -> Result<bool, StoreError> {
    let server = store.account(&BareJid::from_prepared(SERVER)).await?;
    Ok(server.is_some_and(|it| it.data.iter().any(|it| it.record.kind == KIND)))
}

impl UploadUseRecord {
    async fn exists(&self) -> Result<bool, StoreError> {
        if *self.exists.lock() == Some(true) {
            return Ok(true);
        }
        let server = BareJid::from_prepared(SERVER);
        let exists = !self
            .store
            .read_data(&server, KIND, Some(""))
            .await?
            .is_empty();
        let mut cached = self.exists.lock();
        *cached = (*cached).max(Some(exists));
        Ok(exists)
    }

    /// Adds or removes a record.
    async fn set(&self, name: String, exists: bool) -> Result<(), StoreError> {
        let (kind, value, terms) = (KIND, Vec::new(), Vec::new());
        let write = if exists {
            AccountRecordWrite::Put {
                kind,
                name,
                value,
                terms,
            }
        } else {
            AccountRecordWrite::Remove { kind, name }
        };
        let update = AccountRecordUpdate {
            account: BareJid::from_prepared(SERVER),
            writes: vec![write],
            limit: u64::MAX,
        };
        match self
            .store
            .update_data(update, WriteFencingToken::NONE)
            .await?
        {
            RecordUpdateOutcome::Done => Ok(()),
            _ => Err(unavailable("the store was emptied")),
        }
    }
}

impl UploadManager {
    /// Makes requests fail once the directory or bucket has lost the files that `store` knows of.
    pub fn with_loss_check(mut self, store: Arc<dyn AccountDataStore>) -> Self {
        let exists = Mutex::default();
        self.use_record = Some(Arc::new(UploadUseRecord { store, exists }));
        self
    }

    /// Whether the directory or bucket has this installation's marker.
    ///
    /// # Errors
    /// The directory or bucket failed.
    pub async fn is_marked(&self) -> Result<bool, StoreError> {
        let exists = self.file_store.has_marker(&self.secret.marker()).await;
        exists.map_err(unavailable)
    }

    /// Declares the current content of the directory or bucket complete.
    ///
    /// # Errors
    /// The directory or bucket failed.
    pub async fn mark(&self) -> Result<(), StoreError> {
        let written = self.file_store.put_marker(&self.secret.marker()).await;
        written.map_err(unavailable)?;
        self.metrics.loss.set(None::<&str>);
        Ok(())
    }

    /// Fails if the files are lost, or if that is unknown. Updates the health report.
    pub(crate) async fn check_not_lost(&self) -> Result<(), StoreError> {
        let Some(record) = &self.use_record else {
            return Ok(());
        };
        let is_lost = record.exists().await? && !self.is_marked().await?;
        let loss = is_lost.then_some(UPLOADS_LOST);
        self.metrics.loss.set(loss);
        loss.map_or(Ok(()), |it| Err(unavailable(it)))
    }

    /// Like [`Self::check_not_lost`], for requests that anyone can send: it does not keep reading the store.
    pub(crate) async fn check_not_lost_if_used(&self) -> Result<(), StoreError> {
        let exists = self.use_record.as_ref().and_then(|it| *it.exists.lock());
        if exists == Some(false) {
            return Ok(());
        }
        self.check_not_lost().await
    }

    /// Writes the marker and the record, unless there is a record.
    pub(crate) async fn record_use(&self) -> Result<(), StoreError> {
        match &self.use_record {
            Some(record) if !record.exists().await? => {
                self.mark().await?;
                let server = (BareJid::from_prepared(SERVER), StoredEntityKind::Host);
                record.store.create_entities(vec![server]).await?;
                record.set(String::new(), true).await?;
                *record.exists.lock() = Some(true);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Adds a deletion to the store's copy of the queue, or removes it.
    pub(crate) async fn share_deletion(
        &self,
        deletion: &AccountFilesDeletion,
        is_pending: bool,
    ) -> Result<(), StoreError> {
        match &self.use_record {
            Some(record) if record.exists().await? => record.set(deletion.name(), is_pending).await,
            _ => Ok(()),
        }
    }

    /// The pending deletions of all nodes.
    pub(crate) async fn shared_deletions(&self) -> Result<Vec<AccountFilesDeletion>, StoreError> {
        let Some(record) = &self.use_record else {
            return Ok(Vec::new());
        };
        let server = BareJid::from_prepared(SERVER);
        let records = record
            .store
            .read_data(&server, KIND, None)
            .await?
            .into_iter();
        Ok(records
            .filter_map(|it| AccountFilesDeletion::parse(&it.name))
            .collect())
    }

    /// Records the files of an earlier release or an import. A store without accounts stays empty, for a restore.
    pub(crate) async fn record_existing_files(&self) -> Result<(), StoreError> {
        let (Some(record), Some(accounts)) = (&self.use_record, &self.accounts) else {
            return Ok(());
        };
        if record.exists().await? || !self.file_store.has_files().await.map_err(unavailable)? {
            return Ok(());
        }
        for host in accounts.hosts.to_vec() {
            let first = record.store.list_accounts(&host, Some(""), 1).await?;
            if !first.is_empty() {
                return self.record_use().await;
            }
        }
        Ok(())
    }
}

//! The upload service: slots, quotas, uploads and downloads.

use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, ReloadableSettings};
use rookery_stanza::BareJid;
use rookery_storage::{RemovedAccountCleanup, StoreError};
use rookery_telemetry::MetricRegistry;
use tokio::sync::OwnedMutexGuard;

use crate::address::{FileLocation, FileOwnerId, SignedUploadParams, UploadUrlSecret, name_in_url};
use crate::backup::unavailable;
use crate::config::UploadsConfig;
use crate::deletions::{AccountFilesDeletion, FileDeletionQueue};
use crate::file_store::{
    ByteRange, FileStore, FileStoreOpenError, FileTransferError, MAX_FAILED_REMOVALS, OpenedFile,
    UploadQuotaUsage, with_timeout,
};
use crate::grant::{self, UploadAccounts};
use crate::host_quota::HostUploadQuotas;
use crate::marker::UploadUseRecord;
use crate::metrics::{UploadMetrics, UploadOutcome};
use crate::old_urls::OldUrlSearches;
use crate::retention::ArchiveDays;

/// Lifetime of an upload slot, in seconds (XEP-0363, "Implementation Notes").
pub(crate) const SLOT_LIFETIME_SECONDS: u64 = 300;

/// Maximum number of running or waiting uploads per account on one node. Further uploads are refused.
const MAX_UPLOADS_PER_ACCOUNT: usize = 32;

pub(crate) const DAY: u64 = 24 * 60 * 60;

/// Stores and serves uploaded files. Cheap to clone.
#[derive(Clone)]
pub struct UploadManager {
    pub(crate) config: ReloadableSettings<UploadsConfig>,
    pub(crate) archive_days: ArchiveDays,
    pub(crate) use_record: Option<Arc<UploadUseRecord>>,
    pub(crate) file_store: FileStore,
    pending: FileDeletionQueue,
    pub(crate) secret: UploadUrlSecret,
    /// Signs upload slots instead of `secret`.
    token_key: Option<ReloadableSettings<[u8; 32]>>,
    pub(crate) accounts: Option<UploadAccounts>,
    /// Per-account locks that serialise uploads.
    upload_locks: Arc<Mutex<HashMap<FileOwnerId, Arc<tokio::sync::Mutex<()>>>>>,
    clock: Clock,
    pub(crate) old_urls: Arc<OldUrlSearches>,
    pub(crate) metrics: UploadMetrics,
    pub(crate) host_quotas: Option<Arc<HostUploadQuotas>>,
    /// The maximum bytes of each component that may upload in its own name.
    pub(crate) component_quotas: Arc<HashMap<FileOwnerId, u64>>,
}

/// Dependencies of [`UploadManager`].
#[derive(Debug)]
pub struct UploadDependencies<'a> {
    /// The default upload directory. It also holds the queue of pending file deletions, even if
    /// uploads are stored in a bucket or another directory.
    pub default_directory: PathBuf,
    /// The cluster-wide key that signs upload URLs.
    pub secret: &'a [u8],
    /// The clock for slot and file expiry.
    pub clock: Clock,
    /// Where metrics are registered.
    pub registry: &'a MetricRegistry,
}

/// A client's request for an upload slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadSlotRequest {
    /// The file's name.
    pub name: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The file's content type, if the client gave one.
    pub content_type: Option<String>,
    /// The latest expiry time that the client wants, in seconds since the Unix epoch.
    pub expires: Option<u64>,
    /// The account's credential version, with which the slot ends.
    pub credential_version: u64,
}

/// The URLs of an upload slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadSlotUrls {
    /// The URL to upload to.
    pub put: String,
    /// The URL to download from.
    pub get: String,
}

/// Why a slot request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadSlotError {
    /// The file exceeds this maximum size in bytes.
    TooLarge(u64),
    /// The storage quota of the account or its host would be exceeded.
    StorageQuotaExceeded,
    /// The daily quota would be exceeded. The account can retry at this time, in seconds since the Unix epoch.
    DailyQuotaExceeded(u64),
    /// The directory or bucket is unavailable.
    Unavailable,
}

// === impl UploadManager ===

impl UploadManager {
    /// Opens the configured directory or bucket.
    ///
    /// # Errors
    /// The directory or bucket cannot be used.
    pub fn open(
        config: &UploadsConfig,
        parts: UploadDependencies<'_>,
    ) -> Result<Self, FileStoreOpenError> {
        let file_store = if config.bucket.name.is_empty() {
            FileStore::in_directory(
                config
                    .directory
                    .as_ref()
                    .unwrap_or(&parts.default_directory),
            )?
        } else {
            FileStore::in_bucket(&config.bucket)?
        };
        Ok(Self {
            config: ReloadableSettings::new(config.clone()),
            archive_days: Arc::new(|| 0),
            use_record: None,
            file_store,
            pending: FileDeletionQueue {
                directory: parts.default_directory.join("pending-deletions"),
            },
            secret: UploadUrlSecret::new(parts.secret),
            token_key: None,
            accounts: None,
            upload_locks: Arc::default(),
            clock: parts.clock,
            metrics: UploadMetrics::register(parts.registry),
            old_urls: Arc::default(),
            host_quotas: None,
            component_quotas: Arc::default(),
        })
    }

    /// Signs upload slots with a key that can be rotated. Download links do not depend on it.
    pub fn with_token_key(self, key: ReloadableSettings<[u8; 32]>) -> Self {
        Self {
            token_key: Some(key),
            ..self
        }
    }

    fn slot_key(&self) -> UploadUrlSecret {
        match &self.token_key {
            Some(key) => UploadUrlSecret::new(key.get().as_slice()),
            None => self.secret.clone(),
        }
    }

    /// Applies reloaded quota and expiry settings. The storage location does not change.
    pub fn configure(&self, config: UploadsConfig) {
        self.config.set(config);
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.unix_millis() / 1000
    }

    /// Creates an upload slot for an account. The slot's URLs start with `base`.
    ///
    /// # Errors
    /// The file is too large, a quota would be exceeded, or the storage is unavailable.
    pub async fn slot(
        &self,
        account: &BareJid,
        base: &str,
        request: UploadSlotRequest,
    ) -> Result<UploadSlotUrls, UploadSlotError> {
        let most = self.config.get().max_file_bytes;
        if request.size > most {
            self.metrics.uploads.of(UploadOutcome::TooLarge).increment();
            return Err(UploadSlotError::TooLarge(most));
        }
        let (now, owner) = (self.now(), self.secret.owner(account));
        let place = FileLocation::new(owner, now, request.expires).map_err(|error| {
            tracing::error!(%error, "upload slot not created: no random bytes available");
            UploadSlotError::Unavailable
        })?;
        self.check_quota(&place, request.size, now).await?;
        self.reserve_host_bytes(account.domain(), place, request.size)
            .await?;
        let token = place.token(&self.secret);
        let claims = SignedUploadParams {
            size: request.size,
            until: now + SLOT_LIFETIME_SECONDS,
            content_type: request.content_type.unwrap_or_default(),
            signature: String::new(),
            grant: grant::encode(account, request.credential_version, &place, &self.secret),
        };
        let claims = claims.sign(&token, &self.slot_key());
        let get = format!("{base}/upload/{token}/{}", name_in_url(&request.name));
        Ok(UploadSlotUrls {
            put: format!("{get}?{}", claims.query()),
            get,
        })
    }

    /// Checks that the account can upload `size` more bytes without exceeding a quota.
    async fn check_quota(
        &self,
        place: &FileLocation,
        size: u64,
        now: u64,
    ) -> Result<UploadQuotaUsage, UploadSlotError> {
        let usage = async {
            self.check_not_lost().await?;
            let usage = self.file_store.usage(place.owner, now).await;
            usage.map_err(unavailable)
        };
        let usage = usage.await.map_err(|error| self.refuse_upload(&error))?;
        let config = self.config.get();
        let (max_bytes, max_daily_bytes) = match self.component_quotas.get(&place.owner) {
            Some(max) => (*max, u64::MAX),
            None => (config.bytes_per_account, config.bytes_per_day),
        };
        let refused = if usage.bytes.saturating_add(size) > max_bytes {
            UploadSlotError::StorageQuotaExceeded
        } else if usage.bytes_last_day.saturating_add(size) > max_daily_bytes {
            UploadSlotError::DailyQuotaExceeded(usage.oldest_upload_last_day.unwrap_or(now) + DAY)
        } else {
            return Ok(usage);
        };
        self.metrics.uploads.of(UploadOutcome::Quota).increment();
        Err(refused)
    }

    fn refuse_upload(&self, error: &StoreError) -> UploadSlotError {
        tracing::error!(%error, "upload refused: the upload directory or bucket cannot be used");
        self.metrics.count_failure(error);
        UploadSlotError::Unavailable
    }

    /// Stores the body of a PUT request to a slot.
    ///
    /// Not cancel safe: dropping the future leaves an unfinished multipart upload in the bucket. To abort cleanly, end
    /// `bytes` with an error.
    ///
    /// # Errors
    /// Why the file was not stored.
    pub async fn receive<E>(
        &self,
        token: &str,
        claims: &SignedUploadParams,
        bytes: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(), FileTransferError> {
        let received = self.store_upload(token, claims, bytes).await;
        let outcome = match &received {
            Ok(()) => {
                self.metrics.received.add(claims.size);
                self.metrics.writes.succeeded();
                UploadOutcome::Stored
            }
            // `check_quota` has already counted these outcomes.
            Err(FileTransferError::Quota | FileTransferError::Unavailable) => return received,
            Err(FileTransferError::Store(error)) => {
                tracing::error!(%error, "upload failed: cannot write the file to the upload directory or bucket");
                self.metrics.writes.failed(error);
                UploadOutcome::Failed
            }
            Err(_) => UploadOutcome::Refused,
        };
        self.metrics.uploads.of(outcome).increment();
        received
    }

    async fn store_upload<E>(
        &self,
        token: &str,
        claims: &SignedUploadParams,
        bytes: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(), FileTransferError> {
        let now = self.now();
        let place = FileLocation::from_token(token, &self.secret);
        let place = place.filter(|_| claims.verify(token, &self.slot_key()) && now <= claims.until);
        let place = place.ok_or(FileTransferError::NotAllowed)?;
        // The quota was checked when the slot was issued. Check it again, because a client may
        // request many slots before it uses any of them.
        let _turn = self.lock_uploads(place.owner).await?;
        let usage = self.check_quota(&place, claims.size, now).await;
        let usage = usage.map_err(|refusal| match refusal {
            UploadSlotError::Unavailable => FileTransferError::Unavailable,
            _ => FileTransferError::Quota,
        })?;
        let has_version = self.check_grant(&place, &claims.grant).await?;
        let is_for_deleted_account =
            |usage: UploadQuotaUsage| !has_version && usage.deleted >= Some(claims.until);
        if is_for_deleted_account(usage) {
            return Err(FileTransferError::NotAllowed);
        }
        if let Err(error) = self.record_use().await {
            self.refuse_upload(&error);
            return Err(FileTransferError::Unavailable);
        }
        self.file_store.put(&place, claims.size, bytes).await?;
        // Check again, because the account may have been deleted or revoked during the upload.
        let grant = self.check_grant(&place, &claims.grant).await;
        if matches!(grant, Err(FileTransferError::NotAllowed))
            || is_for_deleted_account(self.file_store.usage(place.owner, now).await?)
        {
            self.file_store.remove_one(&place).await?;
            return Err(FileTransferError::NotAllowed);
        }
        Ok(())
    }

    /// Waits until the account's other uploads have finished. Allowing one upload at a time keeps the quota exact and
    /// bounds memory.
    async fn lock_uploads(
        &self,
        owner: FileOwnerId,
    ) -> Result<OwnedMutexGuard<()>, FileTransferError> {
        let turn = {
            let mut turns = self.upload_locks.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(owner).or_default())
        };
        // Count the account's running and waiting uploads by the references to its lock. The lock
        // map holds one extra reference.
        if Arc::strong_count(&turn) > MAX_UPLOADS_PER_ACCOUNT + 1 {
            return Err(FileTransferError::Busy);
        }
        Ok(turn.lock_owned().await)
    }

    /// Opens the file with this URL token, or a range of it; `None` if it does not exist or has expired.
    ///
    /// # Errors
    /// The range is outside the file, or the directory or bucket failed or has lost its files.
    pub async fn find(
        &self,
        token: &str,
        part: ByteRange,
    ) -> Result<Option<OpenedFile>, FileTransferError> {
        let Some(place) = FileLocation::from_token(token, &self.secret) else {
            return Ok(None);
        };
        let found = self.file_store.get(&place, part).await;
        match &found {
            Err(FileTransferError::Store(error)) => self.metrics.reads.failed(error),
            _ => self.metrics.reads.succeeded(),
        }
        let Some((file, opened)) = found? else {
            // Clients take 404 as final.
            let check = self.check_not_lost_if_used().await;
            return check.map_or(Err(FileTransferError::Unavailable), |()| Ok(None));
        };
        Ok(self.retention().keeps(&file).then_some(opened))
    }

    /// Removes the files of accounts that were deleted while the directory or bucket was failing.
    ///
    /// # Errors
    /// The first failure. Failed deletions stay pending.
    pub async fn retry_deletions(&self) -> io::Result<()> {
        let mut deletions = BTreeSet::from_iter(self.pending.list().await?);
        deletions.extend(self.shared_deletions().await.map_err(io::Error::other)?);
        let gauge = &self.metrics.pending_deletions;
        gauge.set(i64::try_from(deletions.len()).unwrap_or(i64::MAX));
        if !deletions.is_empty() {
            self.check_not_lost().await.map_err(io::Error::other)?;
        }
        let mut failures = Vec::new();
        for deletion in &deletions {
            match self.file_store.delete_account_files(deletion).await {
                Ok(()) => {
                    self.pending.remove(deletion).await?;
                    let removed = self.share_deletion(deletion, false).await;
                    removed.map_err(io::Error::other)?;
                    gauge.add(-1);
                }
                Err(error) => failures.push(io::Error::other(error)),
            }
            if failures.len() >= MAX_FAILED_REMOVALS {
                break;
            }
        }
        failures.into_iter().next().map_or(Ok(()), Err)
    }
}

impl fmt::Debug for UploadManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadManager")
            .field("file_store", &self.file_store)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl RemovedAccountCleanup for UploadManager {
    async fn remove_account_data(&self, account: &BareJid) -> Result<(), StoreError> {
        let deletion = AccountFilesDeletion {
            folder: self.secret.owner(account).folder(),
            until: self.now() + SLOT_LIFETIME_SECONDS,
        };
        let removal = async {
            // Lost files may come back, and are then removed.
            self.check_not_lost().await?;
            let removed = with_timeout(self.file_store.delete_account_files(&deletion)).await;
            removed.map_err(unavailable)
        };
        let Err(error) = removal.await else {
            return Ok(());
        };
        // Queue the removal instead of failing: an operator must be able to delete an abusive account while the bucket
        // is down.
        self.pending.add(&deletion).await.map_err(|queue| {
            StoreError::Unavailable(format!(
                "files: {error}; cannot queue their removal: {queue}"
            ))
        })?;
        self.share_deletion(&deletion, true).await?;
        self.metrics.pending_deletions.add(1);
        tracing::warn!(%account, %error, "cannot remove the uploads of a deleted account; will retry");
        Ok(())
    }
}

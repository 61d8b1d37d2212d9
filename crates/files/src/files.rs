//! The upload service: slots, quotas, uploads, downloads and expiry.

use std::collections::HashMap;
use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::Stream;
use parking_lot::Mutex;
use rookery_lifecycle::{Clock, ScopeClosed, Settings, TaskScope};
use rookery_stanza::BareJid;
use rookery_storage::{ExternalAccountData, StoreError};
use rookery_telemetry::Registry;
use tokio::sync::OwnedMutexGuard;

use crate::address::{Claims, FileLocation, NEVER_EXPIRES, OwnerId, Secret, name_in_url};
use crate::config::Config;
use crate::deletions::{Deletion, PendingDeletions};
use crate::file_store::{
    ByteRange, FileStore, MAX_FAILED_REMOVALS, OpenError, OpenedFile, PutError, Usage, with_timeout,
};
use crate::metrics::{Metrics, Outcome};

/// Lifetime of an upload slot, in seconds (XEP-0363, "Implementation Notes").
const SLOT_LIFETIME_SECONDS: u64 = 300;

/// Interval between scans for expired files.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// How often pending deletions are retried.
const DELETION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of running or waiting uploads per account on one node. Further uploads are refused.
const MAX_UPLOADS_PER_ACCOUNT: usize = 32;

const DAY: u64 = 24 * 60 * 60;

/// Stores and serves uploaded files. Cheap to clone.
#[derive(Clone)]
pub struct Files {
    config: Settings<Config>,
    pub(crate) file_store: FileStore,
    pending: PendingDeletions,
    pub(crate) secret: Secret,
    /// Per-account locks that serialise uploads.
    turns: Arc<Mutex<HashMap<OwnerId, Arc<tokio::sync::Mutex<()>>>>>,
    clock: Clock,
    metrics: Metrics,
}

/// Dependencies of [`Files`].
#[derive(Debug)]
pub struct FilesDependencies<'a> {
    /// The default upload directory. Pending deletions are always kept below it.
    pub usual: PathBuf,
    /// The cluster-wide key that signs upload URLs.
    pub secret: &'a [u8],
    /// The clock for slot and file expiry.
    pub clock: Clock,
    /// Where metrics are registered.
    pub registry: &'a Registry,
}

/// A client's request for an upload slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotRequest {
    /// The file's name.
    pub name: String,
    /// The file's size in bytes.
    pub size: u64,
    /// The file's content type, if the client gave one.
    pub content_type: Option<String>,
    /// The latest expiry time that the client wants, in seconds since the Unix epoch.
    pub expires: Option<u64>,
}

/// The URLs of an upload slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotUrls {
    /// The URL to upload to.
    pub put: String,
    /// The URL to download from.
    pub get: String,
}

/// Why a slot request was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotError {
    /// The file exceeds this maximum size in bytes.
    TooLarge(u64),
    /// The account's storage quota would be exceeded.
    Full,
    /// The daily quota would be exceeded. The account can retry at this time, in seconds since the Unix epoch.
    Until(u64),
    /// The directory or bucket is unavailable.
    Unavailable,
}

// === impl Files ===

impl Files {
    /// Opens the configured directory or bucket.
    ///
    /// # Errors
    /// The directory or bucket cannot be used.
    pub fn open(config: &Config, parts: FilesDependencies<'_>) -> Result<Self, OpenError> {
        let file_store = if config.bucket.name.is_empty() {
            FileStore::in_directory(config.directory.as_ref().unwrap_or(&parts.usual))?
        } else {
            FileStore::in_bucket(&config.bucket)?
        };
        Ok(Self {
            config: Settings::new(config.clone()),
            file_store,
            pending: PendingDeletions {
                directory: parts.usual.join("pending-deletions"),
            },
            secret: Secret::new(parts.secret),
            turns: Arc::default(),
            clock: parts.clock,
            metrics: Metrics::register(parts.registry),
        })
    }

    /// Applies reloaded quota and expiry settings. The storage location does not change.
    pub fn configure(&self, config: Config) {
        self.config.set(config);
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.unix_millis() / 1000
    }

    /// Creates an upload slot for an account, with URLs below `base`.
    ///
    /// # Errors
    /// The file is too large, a quota would be exceeded, or the storage is unavailable.
    pub async fn slot(
        &self,
        account: &BareJid,
        base: &str,
        request: SlotRequest,
    ) -> Result<SlotUrls, SlotError> {
        let (most, days) = {
            let config = self.config.get();
            (config.max_file_bytes, config.max_age_days)
        };
        if request.size > most {
            self.metrics.uploads.of(Outcome::TooLarge).increment();
            return Err(SlotError::TooLarge(most));
        }
        let (now, owner) = (self.now(), self.secret.owner(account));
        let place = match days {
            0 => NEVER_EXPIRES,
            days => now + u64::from(days) * DAY,
        };
        let expires = request.expires.unwrap_or(NEVER_EXPIRES).min(place);
        let place = FileLocation::new(owner, expires).map_err(|error| {
            tracing::error!(%error, "upload slot not created: no random bytes available");
            SlotError::Unavailable
        })?;
        self.check_quota(&place, request.size, now).await?;
        let token = place.token(&self.secret);
        let claims = Claims {
            size: request.size,
            until: now + SLOT_LIFETIME_SECONDS,
            content_type: request.content_type.unwrap_or_default(),
            signature: String::new(),
        };
        let claims = claims.sign(&token, &self.secret);
        let get = format!("{base}/upload/{token}/{}", name_in_url(&request.name));
        Ok(SlotUrls {
            put: format!("{get}?{}", claims.query()),
            get,
        })
    }

    /// Checks the account's quotas for `size` more bytes.
    async fn check_quota(
        &self,
        place: &FileLocation,
        size: u64,
        now: u64,
    ) -> Result<Usage, SlotError> {
        let usage = self
            .file_store
            .usage(place.owner, now)
            .await
            .map_err(|error| {
                tracing::error!(%error, "cannot read an account's upload usage");
                SlotError::Unavailable
            })?;
        let config = self.config.get();
        let refused = if usage.bytes.saturating_add(size) > config.bytes_per_account {
            SlotError::Full
        } else if usage.today.saturating_add(size) > config.bytes_per_day {
            SlotError::Until(usage.since.unwrap_or(now) + DAY)
        } else {
            return Ok(usage);
        };
        self.metrics.uploads.of(Outcome::Quota).increment();
        Err(refused)
    }

    /// Stores the body of a PUT request to a slot.
    ///
    /// Not cancel safe: dropping the future leaves uploaded parts in a bucket. To abort, end `bytes` with an error.
    ///
    /// # Errors
    /// Why the file was not stored.
    pub async fn receive<E>(
        &self,
        token: &str,
        claims: &Claims,
        bytes: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(), PutError> {
        let received = self.take(token, claims, bytes).await;
        let outcome = match &received {
            Ok(()) => {
                self.metrics.received.add(claims.size);
                Outcome::Stored
            }
            Err(PutError::Quota) => return received, // `check_quota` has already counted this outcome.
            Err(PutError::Store(error)) => {
                tracing::error!(%error, "cannot store an uploaded file");
                Outcome::Failed
            }
            Err(_) => Outcome::Refused,
        };
        self.metrics.uploads.of(outcome).increment();
        received
    }

    async fn take<E>(
        &self,
        token: &str,
        claims: &Claims,
        bytes: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(), PutError> {
        let now = self.now();
        let place = FileLocation::read(token, &self.secret);
        let place = place.filter(|_| claims.verify(token, &self.secret) && now <= claims.until);
        let place = place.ok_or(PutError::NotAllowed)?;
        // Check the quota again: a client may request many slots and use them concurrently.
        let _turn = self.turn(place.owner).await?;
        let usage = self.check_quota(&place, claims.size, now).await;
        let usage = usage.map_err(|refusal| match refusal {
            SlotError::Unavailable => PutError::Unavailable,
            _ => PutError::Quota,
        })?;
        let is_for_deleted_account = |usage: Usage| usage.deleted >= Some(claims.until);
        if is_for_deleted_account(usage) {
            return Err(PutError::NotAllowed);
        }
        self.file_store.put(&place, claims.size, bytes).await?;
        // The account may have been deleted meanwhile.
        if is_for_deleted_account(self.file_store.usage(place.owner, now).await?) {
            self.file_store.remove_one(&place).await?;
            return Err(PutError::NotAllowed);
        }
        Ok(())
    }

    /// Waits for the account's other uploads. One upload at a time keeps the quota exact and bounds memory.
    async fn turn(&self, owner: OwnerId) -> Result<OwnedMutexGuard<()>, PutError> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(owner).or_default())
        };
        // Each upload holds one reference to the lock, and the map holds one more.
        if Arc::strong_count(&turn) > MAX_UPLOADS_PER_ACCOUNT + 1 {
            return Err(PutError::Busy);
        }
        Ok(turn.lock_owned().await)
    }

    /// Opens the file with this URL token, or a range of it; `None` if it does not exist or has expired.
    ///
    /// # Errors
    /// The range is outside the file, or the directory or bucket failed.
    pub async fn find(&self, token: &str, part: ByteRange) -> Result<Option<OpenedFile>, PutError> {
        let place = FileLocation::read(token, &self.secret);
        let Some(place) = place.filter(|place| place.expires > self.now()) else {
            return Ok(None);
        };
        self.file_store.get(&place, part).await
    }

    /// Removes the files of accounts that were deleted while the directory or bucket was failing.
    ///
    /// # Errors
    /// The first failure. Failed deletions stay pending.
    pub async fn retry_deletions(&self) -> io::Result<()> {
        let deletions = self.pending.list().await?;
        let gauge = &self.metrics.pending_deletions;
        gauge.set(i64::try_from(deletions.len()).unwrap_or(i64::MAX));
        let mut failures = Vec::new();
        for deletion in &deletions {
            match self.file_store.forget(deletion).await {
                Ok(()) => {
                    self.pending.remove(deletion).await?;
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

impl fmt::Debug for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Files")
            .field("file_store", &self.file_store)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl ExternalAccountData for Files {
    async fn forget(&self, account: &BareJid) -> Result<(), StoreError> {
        let deletion = Deletion {
            folder: self.secret.owner(account).folder(),
            until: self.now() + SLOT_LIFETIME_SECONDS,
        };
        let Err(error) = with_timeout(self.file_store.forget(&deletion)).await else {
            return Ok(());
        };
        // An operator must be able to delete an abusive account while the bucket is down.
        self.pending.add(&deletion).await.map_err(|queue| {
            StoreError::Unavailable(format!(
                "files: {error}; cannot queue their removal: {queue}"
            ))
        })?;
        self.metrics.pending_deletions.add(1);
        tracing::warn!(%account, %error, "cannot remove the uploads of a deleted account; will retry");
        Ok(())
    }
}

/// Spawns the background tasks that remove expired files and retry pending deletions.
///
/// # Errors
/// When the node is being stopped.
pub fn sweep(files: Files, scope: &TaskScope) -> Result<(), ScopeClosed> {
    let retrying = files.clone();
    scope.spawn("upload deletions", async move {
        loop {
            if let Err(error) = retrying.retry_deletions().await {
                tracing::warn!(%error, "cannot remove the uploads of deleted accounts; will retry");
            }
            tokio::time::sleep(DELETION_RETRY_INTERVAL).await;
        }
    })?;
    scope.spawn("uploads", async move {
        let mut again = tokio::time::interval(SWEEP_INTERVAL);
        loop {
            again.tick().await;
            match files.file_store.sweep(files.now()).await {
                Ok(0) => {}
                Ok(removed) => {
                    files.metrics.expired.add(removed);
                    tracing::info!(removed, "removed expired uploads");
                }
                Err(error) => tracing::warn!(%error, "cannot list or remove expired uploads; check the directory or bucket and its credentials"),
            }
        }
    })
}

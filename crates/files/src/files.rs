//! What the rest of the server does with files.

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
use rookery_storage::{Belongings, StoreError};
use rookery_telemetry::Registry;
use tokio::sync::OwnedMutexGuard;

use crate::address::{Claims, FOR_EVER, Owner, Place, Secret, name_in_url};
use crate::config::Config;
use crate::deletions::{Deletion, PendingDeletions};
use crate::metrics::{Metrics, Outcome};
use crate::shelf::{
    Found, MAX_FAILED_REMOVALS, OpenError, Part, PutError, Shelf, Usage, with_timeout,
};

/// For how many seconds a file may be put where its slot is (XEP-0363, "Implementation Notes").
const SLOT: u64 = 300;

/// How often files are looked for whose time is over.
const SWEEP: Duration = Duration::from_secs(60 * 60);

/// How often pending deletions are retried.
const DELETION_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// The most uploads of one account that run or wait on a node. More are refused.
const MAX_UPLOADS_PER_ACCOUNT: usize = 32;

const DAY: u64 = 24 * 60 * 60;

/// Takes files and gives them out. Cheap to clone.
#[derive(Clone)]
pub struct Files {
    config: Settings<Config>,
    pub(crate) shelf: Shelf,
    pending: PendingDeletions,
    pub(crate) secret: Secret,
    /// The accounts whose files are being taken.
    turns: Arc<Mutex<HashMap<Owner, Arc<tokio::sync::Mutex<()>>>>>,
    clock: Clock,
    metrics: Metrics,
}

/// What files need.
#[derive(Debug)]
pub struct Parts<'a> {
    /// Where they are kept by default. Pending deletions are always kept below it.
    pub usual: PathBuf,
    /// The secret of all nodes.
    pub secret: &'a [u8],
    /// The time.
    pub clock: Clock,
    /// Where metrics are registered.
    pub registry: &'a Registry,
}

/// A file that somebody wants to send.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wish {
    /// Its name.
    pub name: String,
    /// Its bytes.
    pub size: u64,
    /// Its content type, if that was said.
    pub content_type: Option<String>,
    /// When it shall be gone at the latest, in seconds since 1970-01-01T00:00:00Z.
    pub expires: Option<u64>,
}

/// Where a file can be put, and where it is then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotUrls {
    /// For whoever sends it.
    pub put: String,
    /// For whoever gets it.
    pub get: String,
}

/// Why there is no slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Files have this many bytes at most.
    TooLarge(u64),
    /// The account has as many files as it may.
    Full,
    /// The account has sent as much as it may in a day. It may go on at this time, in seconds since 1970-01-01T00:00:00Z.
    Until(u64),
    /// The directory or bucket does not answer.
    Unavailable,
}

// === impl Files ===

impl Files {
    /// Files as the configuration wants them.
    ///
    /// # Errors
    /// The directory or bucket cannot be used.
    pub fn open(config: &Config, parts: Parts<'_>) -> Result<Self, OpenError> {
        let shelf = if config.bucket.name.is_empty() {
            Shelf::in_directory(config.directory.as_ref().unwrap_or(&parts.usual))?
        } else {
            Shelf::in_bucket(&config.bucket)?
        };
        Ok(Self {
            config: Settings::new(config.clone()),
            shelf,
            pending: PendingDeletions {
                directory: parts.usual.join("pending-deletions"),
            },
            secret: Secret::new(parts.secret),
            turns: Arc::default(),
            clock: parts.clock,
            metrics: Metrics::register(parts.registry),
        })
    }

    /// From now on these settings hold: how much there may be, and for how long. Where it is stays.
    pub fn configure(&self, config: Config) {
        self.config.set(config);
    }

    pub(crate) fn now(&self) -> u64 {
        self.clock.unix_millis() / 1000
    }

    /// Where an account can put a file, below this address.
    ///
    /// # Errors
    /// Why it cannot.
    pub async fn slot(
        &self,
        account: &BareJid,
        base: &str,
        wish: Wish,
    ) -> Result<SlotUrls, Refusal> {
        let (most, days) = {
            let config = self.config.get();
            (config.max_file_bytes, config.max_age_days)
        };
        if wish.size > most {
            self.metrics.uploads.of(Outcome::TooLarge).increment();
            return Err(Refusal::TooLarge(most));
        }
        let (now, owner) = (self.now(), self.secret.owner(account));
        let place = match days {
            0 => FOR_EVER,
            days => now + u64::from(days) * DAY,
        };
        let expires = wish.expires.unwrap_or(FOR_EVER).min(place);
        let place = Place::new(owner, expires).map_err(|error| {
            tracing::error!(%error, "the system gives no randomness");
            Refusal::Unavailable
        })?;
        self.has_room(&place, wish.size, now).await?;
        let token = place.token(&self.secret);
        let claims = Claims {
            size: wish.size,
            until: now + SLOT,
            content_type: wish.content_type.unwrap_or_default(),
            signature: String::new(),
        };
        let claims = claims.sign(&token, &self.secret);
        let get = format!("{base}/upload/{token}/{}", name_in_url(&wish.name));
        Ok(SlotUrls {
            put: format!("{get}?{}", claims.query()),
            get,
        })
    }

    /// Whether an account may have so many bytes more.
    async fn has_room(&self, place: &Place, size: u64, now: u64) -> Result<Usage, Refusal> {
        let usage = self.shelf.usage(place.owner, now).await.map_err(|error| {
            tracing::error!(%error, "the files of an account cannot be counted");
            Refusal::Unavailable
        })?;
        let config = self.config.get();
        let refused = if usage.bytes.saturating_add(size) > config.bytes_per_account {
            Refusal::Full
        } else if usage.today.saturating_add(size) > config.bytes_per_day {
            Refusal::Until(usage.since.unwrap_or(now) + DAY)
        } else {
            return Ok(usage);
        };
        self.metrics.uploads.of(Outcome::Quota).increment();
        Err(refused)
    }

    /// Takes a file at the address that was given for it.
    ///
    /// Not cancel safe: dropping the future leaves uploaded parts in a bucket. To abort, end `bytes` with an error.
    ///
    /// # Errors
    /// Why it is not there.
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
            Err(PutError::Quota) => return received, // It is counted.
            Err(PutError::Store(error)) => {
                tracing::error!(%error, "a file cannot be kept");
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
        let place = Place::read(token, &self.secret);
        let place = place.filter(|_| claims.are_true(token, &self.secret) && now <= claims.until);
        let place = place.ok_or(PutError::NotAllowed)?;
        // Somebody may have asked for many slots at once, and use them at once.
        let _turn = self.turn(place.owner).await?;
        let usage = self.has_room(&place, claims.size, now).await;
        let usage = usage.map_err(|refusal| match refusal {
            Refusal::Unavailable => PutError::Unavailable,
            _ => PutError::Quota,
        })?;
        let is_for_the_dead = |usage: Usage| usage.deleted >= Some(claims.until);
        if is_for_the_dead(usage) {
            return Err(PutError::NotAllowed);
        }
        self.shelf.put(&place, claims.size, bytes).await?;
        // The account may have been deleted meanwhile.
        if is_for_the_dead(self.shelf.usage(place.owner, now).await?) {
            self.shelf.remove_one(&place).await?;
            return Err(PutError::NotAllowed);
        }
        Ok(())
    }

    /// Waits until no other file of the account is being taken: so its quota holds, and it has the memory of one.
    async fn turn(&self, owner: Owner) -> Result<OwnedMutexGuard<()>, PutError> {
        let turn = {
            let mut turns = self.turns.lock();
            turns.retain(|_, turn| Arc::strong_count(turn) > 1);
            Arc::clone(turns.entry(owner).or_default())
        };
        // The map holds one reference.
        if Arc::strong_count(&turn) > MAX_UPLOADS_PER_ACCOUNT + 1 {
            return Err(PutError::Busy);
        }
        Ok(turn.lock_owned().await)
    }

    /// The file at an address, or a part of it; `None` if there is none (any more).
    ///
    /// # Errors
    /// The part is not there, or the directory or bucket failed.
    pub async fn find(&self, token: &str, part: Part) -> Result<Option<Found>, PutError> {
        let place = Place::read(token, &self.secret);
        let Some(place) = place.filter(|place| place.expires > self.now()) else {
            return Ok(None);
        };
        self.shelf.get(&place, part).await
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
            match self.shelf.forget(deletion).await {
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
            .field("shelf", &self.shelf)
            .finish_non_exhaustive()
    }
}

#[async_trait]
impl Belongings for Files {
    async fn forget(&self, account: &BareJid) -> Result<(), StoreError> {
        let deletion = Deletion {
            folder: self.secret.owner(account).folder(),
            until: self.now() + SLOT,
        };
        let Err(error) = with_timeout(self.shelf.forget(&deletion)).await else {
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

/// Removes expired files and retries pending deletions, as long as the scope lives.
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
        let mut again = tokio::time::interval(SWEEP);
        loop {
            again.tick().await;
            match files.shelf.sweep(files.now()).await {
                Ok(0) => {}
                Ok(removed) => {
                    files.metrics.expired.add(removed);
                    tracing::info!(removed, "files were removed whose time was over");
                }
                Err(error) => tracing::warn!(%error, "cannot list or remove expired uploads; check the directory or bucket and its credentials"),
            }
        }
    })
}

//! Limits the total size of a host's files.
//!
//! Folder names do not reveal their host, so a measurement lists the folder of each account. A node reuses a slow
//! measurement for a while, and adds the slots that it has issued since.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rookery_lifecycle::ReloadableSettings;
use rookery_stanza::BareJid;
use rookery_storage::{AccountDataStore, StoreError};
use tokio::time::{Instant, timeout};

use crate::address::FileLocation;
use crate::backup::unavailable;
use crate::files::{SLOT_LIFETIME_SECONDS, UploadManager, UploadSlotError};
use crate::metrics::UploadOutcome;

const PAGE_ACCOUNTS: usize = 1000;
const CONCURRENT_FOLDERS: usize = 32;
/// A measurement is reused for this many times its duration, unless the host's folders are listed in one round.
const REUSE_FACTOR: u32 = 20;
/// How long a slot request waits for the measurement of another one.
const LOCK_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum unmeasured slots of one account. Further requests are refused.
const MAX_SLOTS_PER_ACCOUNT: usize = 256;

pub(crate) struct HostUploadQuotas {
    max_bytes: ReloadableSettings<HashMap<String, u64>>,
    store: Arc<dyn AccountDataStore>,
    usage: Mutex<HashMap<String, Arc<tokio::sync::Mutex<HostUsage>>>>,
}

#[derive(Default)]
struct HostUsage {
    measured_bytes: u64,
    reuse_until: Option<Instant>,
    /// The slots whose files are not part of `measured_bytes`.
    slots: HashMap<FileLocation, ReservedSlot>,
}

#[derive(Clone)]
struct ReservedSlot {
    bytes: u64,
    /// In seconds since the Unix epoch.
    until: u64,
}

impl UploadManager {
    /// Sets the maximum bytes of each host that has a quota, and the store that lists their accounts.
    pub fn with_host_quotas(
        mut self,
        max_bytes: ReloadableSettings<HashMap<String, u64>>,
        store: Arc<dyn AccountDataStore>,
    ) -> Self {
        let usage = Mutex::default();
        self.host_quotas = Some(Arc::new(HostUploadQuotas {
            max_bytes,
            store,
            usage,
        }));
        self
    }

    /// Sums the sizes of the files of a host and its accounts.
    ///
    /// # Errors
    /// The store, the directory or the bucket failed.
    pub async fn host_bytes(
        &self,
        store: &dyn AccountDataStore,
        host: &str,
    ) -> Result<u64, StoreError> {
        Ok(self
            .measure(store, host, HashMap::new())
            .await?
            .measured_bytes)
    }

    /// Counts a new slot against the quota of its host, if that has one.
    pub(crate) async fn reserve_host_bytes(
        &self,
        host: &str,
        place: FileLocation,
        bytes: u64,
    ) -> Result<(), UploadSlotError> {
        let Some(quotas) = &self.host_quotas else {
            return Ok(());
        };
        let Some(max) = quotas.max_bytes.get().get(host).copied() else {
            return Ok(());
        };
        let usage = timeout(LOCK_TIMEOUT, quotas.usage_of(host).lock_owned()).await;
        let mut usage = usage.map_err(|_| self.refuse_unmeasured(host, "timed out"))?;
        if usage.reuse_until < Some(Instant::now()) {
            let measured = self
                .measure(&*quotas.store, host, usage.slots.clone())
                .await;
            *usage = measured.map_err(|error| self.refuse_unmeasured(host, &error.to_string()))?;
        }
        let reserved = usage.slots.values().map(|it| it.bytes).chain([bytes]);
        let own = usage.slots.keys().filter(|it| it.owner == place.owner);
        if reserved.fold(usage.measured_bytes, u64::saturating_add) > max
            || own.count() >= MAX_SLOTS_PER_ACCOUNT
        {
            self.metrics.uploads.of(UploadOutcome::Quota).increment();
            return Err(UploadSlotError::StorageQuotaExceeded);
        }
        let until = self.now() + SLOT_LIFETIME_SECONDS;
        usage.slots.insert(place, ReservedSlot { bytes, until });
        Ok(())
    }

    fn refuse_unmeasured(&self, host: &str, error: &str) -> UploadSlotError {
        tracing::error!(
            host,
            error,
            "upload refused: cannot measure the host's files to check its quota"
        );
        self.metrics.count_failure(error);
        UploadSlotError::Unavailable
    }

    /// Measures a host's files. Keeps those of `slots` that are neither used nor expired.
    async fn measure(
        &self,
        store: &dyn AccountDataStore,
        host: &str,
        mut slots: HashMap<FileLocation, ReservedSlot>,
    ) -> Result<HostUsage, StoreError> {
        let (began, now) = (Instant::now(), self.now());
        slots.retain(|_, slot| now <= slot.until);
        // The host itself owns the imported files of unknown uploaders.
        let own = self.files_of(&BareJid::from_prepared(host)).await?;
        let mut measured_bytes = own.iter().map(|it| it.bytes).sum();
        let (mut after, mut folders) = (String::new(), 0);
        loop {
            let page = store
                .list_accounts(host, Some(&after), PAGE_ACCOUNTS)
                .await?;
            let Some(last) = page.last() else { break };
            last.local().unwrap_or_default().clone_into(&mut after);
            folders += page.len();
            let lists = stream::iter(page).map(|it| self.file_store.files(self.secret.owner(&it)));
            let mut lists = lists.buffer_unordered(CONCURRENT_FOLDERS);
            while let Some(files) = lists.next().await {
                for file in files.map_err(unavailable)? {
                    slots.remove(&file.place);
                    measured_bytes += file.size;
                }
            }
        }
        let reuse_until =
            (folders > CONCURRENT_FOLDERS).then(|| Instant::now() + began.elapsed() * REUSE_FACTOR);
        Ok(HostUsage {
            measured_bytes,
            reuse_until,
            slots,
        })
    }
}

impl HostUploadQuotas {
    fn usage_of(&self, host: &str) -> Arc<tokio::sync::Mutex<HostUsage>> {
        let (mut usage, limited) = (self.usage.lock(), self.max_bytes.get());
        if usage.len() > limited.len() {
            usage.retain(|host, _| limited.contains_key(host));
        }
        Arc::clone(usage.entry(host.to_owned()).or_default())
    }
}
